//! The task that takes the lock when it is needed, and confirms it.
//!
//! Invariant: a caller gets only a confirmation that began after its call, and a tenure ends with
//! its chain's first error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lapin::protocol::AMQPErrorKind;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::chain::{self, Chain, STEP_TIMEOUT};
use super::journal::Journal;
use super::obstacle::Obstacle;
use super::rivals::SILENCE_MAX;
use super::state::Tenure;
use super::{CONFIRM_INTERVAL, Shared, SpendLock};
use crate::broker::connection::{random, wait_before};
use crate::broker::{Broker, BrokerError, Dialer, FailureLog, FailureReport, Link};
use crate::discovery::presence::wait_for;
use crate::identity::cluster_probe;
use crate::peers::Announcement;
use crate::peers::announcement::HEARD_ALL_AFTER;
use headcount_runtime::supervisor::Ended;
use headcount_telemetry as telemetry;

/// After this many failures, the pause between attempts stops growing, at 1.6 s.
const BACKOFF_FAILURES_MAX: u32 = 5;
/// How long an own announcement may take to come back from the broker.
const ECHO_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a rival's bid is still awaited after the own bid, since deliveries can overtake.
const BID_GRACE: Duration = Duration::from_millis(25);
/// How long a shutdown waits for the broker to store the last record, or to empty the queue.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the append of a former holder's readings may take. It is one step of the chain.
const INHERIT_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Keeper {
    shared: Arc<Shared>,
    /// A field, so that the connection can be closed after its user was cancelled.
    link: Option<Link>,
    /// A field, so that its reader is dropped only after the connection was closed.
    journal: Journal,
    tenures: u64,
    /// The failed attempts since the last tenure or demand began.
    failures: u32,
    failure_log: FailureLog,
}

impl Keeper {
    pub(super) async fn run(shared: Arc<Shared>, stopped: oneshot::Receiver<()>) -> Ended {
        let mut keeper = Self {
            shared: Arc::clone(&shared),
            link: None,
            journal: Journal::new(SpendLock::journal_of(&shared.queue)),
            tenures: 0,
            failures: 0,
            failure_log: FailureLog::default(),
        };
        tokio::select! {
            biased;
            _ = stopped => {}
            never = keeper.serve_demands() => match never {},
            never = shared.keep_reporting() => match never {},
        }
        keeper.release().await;
        Ended::Done
    }

    async fn serve_demands(&mut self) -> ! {
        loop {
            self.wait_for_demand().await;
            self.reset_backoff();
            // A dialer that is kept would count each planned connection as a reconnect.
            let mut dialer = Dialer::new(Arc::clone(&self.shared.options), "spend lock");
            while self.shared.has_demand() {
                let obstacle = self.connect_and_hold(&mut dialer).await.err();
                let others_until = Instant::now() + SILENCE_MAX;
                if let Some(obstacle) = &obstacle {
                    self.note(obstacle.clone());
                }
                self.hang_up().await;
                if obstacle.is_some_and(|obstacle| obstacle.defers_to_others()) {
                    let _ = timeout_at(others_until, self.wait_for_holder()).await;
                }
                self.back_off().await;
            }
        }
    }

    async fn wait_for_demand(&mut self) {
        let mut nodes = self.shared.nodes.clone();
        while !self.shared.has_demand() {
            tokio::select! {
                biased;
                () = self.shared.wake.notified() => {}
                Ok(()) = nodes.changed() => {}
                () = sleep(CONFIRM_INTERVAL) => {}
            }
        }
    }

    async fn wait_for_holder(&mut self) {
        let mut nodes = self.shared.nodes.clone();
        while self.shared.rivals().holder().is_none() && nodes.changed().await.is_ok() {}
    }

    /// Uses the next broker address, until the demand ends or the connection should be replaced.
    async fn connect_and_hold(&mut self, dialer: &mut Dialer) -> Result<(), Obstacle> {
        let shared = Arc::clone(&self.shared);
        let link = dialer.dial_once().await.map_err(|(_, error)| error)?;
        let link = self.link.insert(link);
        let connection = Arc::clone(&link.connection);
        let mut broker = Broker::new(Arc::clone(&shared.options), link);
        // A broker node that has lost its disk would declare a second queue.
        cluster_probe::refuse_isolated(&mut broker).await?;
        while shared.has_demand() {
            match self.prepare(&mut broker).await {
                Ok(true) => {
                    let mut chain = Chain::take(&connection, &shared.queue).await?;
                    self.inherit(&mut chain).await?;
                    return Err(self.hold(chain).await);
                }
                Ok(false) => {}
                Err(Obstacle::Broker(error)) if !is_soft(&error) || error.is_unavailable() => {
                    return Err(error.into());
                }
                Err(obstacle) => self.note(obstacle),
            }
            shared.announce(None, None);
            self.back_off().await;
        }
        Ok(())
    }

    /// Declares the queues, and returns whether this coordinator should take the lock now.
    async fn prepare(&mut self, broker: &mut Broker) -> Result<bool, Obstacle> {
        let is_released = match broker.messages(&self.shared.queue).await {
            Ok(batons) => batons.unwrap_or(0) == 0,
            // The declaration below reports a refusal.
            Err(error) if is_soft(&error) => false,
            Err(error) => return Err(error.into()),
        };
        // The cluster has spends, so a failure from here on is an outage.
        self.shared.state.lock().request(Instant::now());
        if !is_released {
            // The holder may be alive, but not heard yet.
            let listening_since = self.shared.listening.borrow().ok_or(Obstacle::Unheard)?;
            sleep_until(listening_since + HEARD_ALL_AFTER).await;
        }
        if !self.bid().await? {
            return Ok(false);
        }
        chain::declare(broker, &self.shared.queue).await?;
        self.journal.declare(broker).await?;
        Ok(self.shared.rivals().holder().is_none())
    }

    /// Announces a bid, and returns whether it is the only one. Two coordinators that took the lock
    /// at once would break each other's chains. The echo also shows that a holder would be heard.
    async fn bid(&mut self) -> Result<bool, Obstacle> {
        if self.shared.rivals().has_contender() {
            return Ok(false);
        }
        let bid = Some(random());
        self.shared.announce(None, bid);
        if !self.echo(|own| own.spend_bid == bid).await {
            return Err(Obstacle::Unheard);
        }
        sleep(BID_GRACE).await;
        Ok(!self.shared.rivals().has_contender())
    }

    /// Whether an own announcement that is `expected` comes back in time.
    async fn echo(&mut self, expected: impl Fn(&Announcement) -> bool) -> bool {
        let mut nodes = self.shared.nodes.clone();
        let life = self.shared.life;
        let echo = wait_for(&mut nodes, |nodes| {
            let mut heard = nodes.values().map(|peer| &peer.announcement);
            heard.any(|node| Some(node.life) == life && expected(node))
        });
        timeout(ECHO_TIMEOUT, echo).await.is_ok()
    }

    /// Appends the readings that a former holder may still append, so that every turn sees them.
    async fn inherit(&mut self, chain: &mut Chain<'_>) -> Result<(), Obstacle> {
        let inherited = self.journal.take_over(chain).await?;
        if inherited.is_empty() {
            return Ok(());
        }
        let starting = || Obstacle::Inheritance("this coordinator is starting".to_owned());
        let append = self.shared.append.get().ok_or_else(starting)?;
        let appended = async { Ok(timeout(INHERIT_TIMEOUT, append(inherited)).await) };
        let appended = chain.step_on(&self.shared.queue, appended).await?;
        let appended = appended.unwrap_or_else(|_| Err("the append takes too long".to_owned()));
        appended.map_err(Obstacle::Inheritance)?;
        // A tenure begins with a recent confirmation.
        chain.extend().await?;
        chain.confirm().await
    }

    /// Runs a tenure, and returns what ended it.
    async fn hold(&mut self, chain: Chain<'_>) -> Obstacle {
        self.reset_backoff();
        self.tenures += 1;
        let shared = &*self.shared;
        let now = Instant::now();
        shared.update(|state| {
            state.note_holder(Instant::now());
            (state.failure, state.other_holder) = (None, None);
            state.tenure = Some(Tenure {
                number: self.tenures,
                confirmed_at: now,
                waiting: Vec::new(),
                pledges: BTreeMap::new(),
                is_changed: false,
            });
        });
        tracing::info!("spend lock taken");
        let Err(obstacle) = keep_confirming(shared, chain, &mut self.journal).await;
        // The cluster has spends, so a successor should not wait for the next one.
        shared.update(|state| (state.tenure, state.requested_at) = (None, Some(Instant::now())));
        telemetry::count(telemetry::SPEND_LOCK_LOSSES, 1);
        tracing::warn!(error = shared.explain(&obstacle), "spend lock lost");
        obstacle
    }

    fn note(&mut self, obstacle: Obstacle) {
        if self.failures > 0 && self.failure_log.note(Instant::now()) != FailureReport::Nothing {
            let error = self.shared.explain(&obstacle);
            tracing::warn!(error, "taking the spend lock failed; retrying");
        }
        self.shared.update(|state| state.obstacle = Some(obstacle));
    }

    fn reset_backoff(&mut self) {
        self.failures = 0;
        self.failure_log.reset();
    }

    /// The jitter separates coordinators whose bids met.
    async fn back_off(&mut self) {
        self.failures = BACKOFF_FAILURES_MAX.min(self.failures + 1);
        wait_before(self.failures).await;
    }

    async fn hang_up(&mut self) {
        self.shared.announce(None, None);
        if let Some(link) = self.link.take() {
            link.close().await;
        }
        self.journal.forget_reader();
    }

    /// Lets a successor begin without waiting for this coordinator's silence.
    async fn release(&mut self) {
        let tenure = self.shared.update(|state| std::mem::take(state).tenure);
        let connection = self.link.as_ref().map(|link| &link.connection);
        if let (Some(mut tenure), Some(connection)) = (tenure, connection) {
            tracing::info!("spend lock released");
            if let Some(pledged) = tenure.next_record(false) {
                let signed_off = self.journal.sign_off(connection, &pledged);
                let _ = timeout(CLEAR_TIMEOUT, signed_off).await;
            }
            // After a longer time, the batons may be a successor's.
            if tenure.confirmed_at.elapsed() + CLEAR_TIMEOUT < SILENCE_MAX {
                let cleared = chain::clear(connection, &self.shared.queue);
                let _ = timeout(CLEAR_TIMEOUT, cleared).await;
            }
        }
        let was_connected = self.link.is_some();
        self.hang_up().await;
        if was_connected {
            self.echo(|own| !own.holds_spend_lock && own.spend_bid.is_none())
                .await;
        }
    }
}

/// Confirms the tenure for its waiting callers, and at least every [`CONFIRM_INTERVAL`]. Each
/// confirmation follows a record of the pledges that its callers have made.
async fn keep_confirming(
    shared: &Shared,
    mut chain: Chain<'_>,
    journal: &mut Journal,
) -> Result<!, Obstacle> {
    loop {
        // The claim expires, so that a process that wakes from a pause does not attract spends.
        let until = Instant::now() + CONFIRM_INTERVAL + STEP_TIMEOUT;
        shared.announce(Some(until), None);
        // Published ahead, so that callers do not wait for the baton.
        chain.extend().await?;
        let due = shared.with_tenure(|tenure| tenure.confirmed_at + CONFIRM_INTERVAL)?;
        while shared.with_tenure(|tenure| tenure.waiting.is_empty())? && Instant::now() < due {
            let _ = timeout_at(due, shared.wake.notified()).await;
        }
        let began = Instant::now();
        let callers = shared.with_tenure(|tenure| std::mem::take(&mut tenure.waiting))?;
        let is_idle = callers.is_empty();
        let trims = is_idle && journal.has_readings();
        match shared.with_tenure(|tenure| tenure.next_record(trims))? {
            Some(pledged) => journal.confirm(&mut chain, &pledged, is_idle).await?,
            None => chain.confirm().await?,
        }
        shared.with_tenure(|tenure| {
            tenure.confirmed_at = began;
            for caller in callers {
                let _ = caller.send(tenure.number);
            }
        })?;
    }
}

/// Whether the broker refused an operation, but keeps the connection.
fn is_soft(error: &BrokerError) -> bool {
    let refusal = error.refusal();
    refusal.is_some_and(|refusal| matches!(refusal.kind(), AMQPErrorKind::Soft(_)))
}

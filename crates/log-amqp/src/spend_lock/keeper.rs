//! The task that takes the lock when it is needed, and confirms it.
//!
//! Invariant: a caller gets only a confirmation that began after its call, and a tenure ends with
//! its chain's first error.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use lapin::protocol::AMQPErrorKind;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::chain::{self, Chain, STEP_TIMEOUT};
use super::obstacle::Obstacle;
use super::rivals::{Demand, SILENCE_MAX};
use super::state::Tenure;
use super::{CONFIRM_INTERVAL, Shared};
use crate::broker::connection::{random, wait_before};
use crate::broker::{Broker, BrokerError, Dialer, FailureLog, Link, Report};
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
/// How long a shutdown waits for the broker to empty the queue.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Keeper {
    shared: Arc<Shared>,
    /// A field, so that the connection can be closed after its user was cancelled.
    link: Option<Link>,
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

    async fn serve_demands(&mut self) -> Infallible {
        loop {
            self.wait_for_demand().await;
            self.reset_backoff();
            // A dialer that is kept would count each planned connection as a reconnect.
            let mut dialer = Dialer::new(Arc::clone(&self.shared.options), "spend lock");
            while self.shared.demand().is_some() {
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
        while self.shared.demand().is_none() {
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
        while let Some(demand) = shared.demand() {
            match self.prepare(&mut broker, demand).await {
                Ok(true) => {
                    let chain = Chain::take(&connection, &shared.queue).await?;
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

    /// Returns whether the queue exists, and this coordinator should take the lock now.
    async fn prepare(&mut self, broker: &mut Broker, demand: Demand) -> Result<bool, Obstacle> {
        let is_released = match broker.messages(&self.shared.queue).await {
            Ok(None) if demand == Demand::OlderCoordinator => return Ok(false),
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
        let (mut nodes, life) = (self.shared.nodes.clone(), self.shared.life);
        let echo = wait_for(&mut nodes, |nodes| {
            let mut heard = nodes.values().map(|peer| &peer.announcement);
            heard.any(|node| Some(node.life) == life && expected(node))
        });
        timeout(ECHO_TIMEOUT, echo).await.is_ok()
    }

    /// Runs a tenure, and returns what ended it.
    async fn hold(&mut self, chain: Chain<'_>) -> Obstacle {
        self.reset_backoff();
        self.tenures += 1;
        let (shared, now) = (&*self.shared, Instant::now());
        shared.update(|state| {
            state.note_holder(Instant::now());
            (state.failure, state.other_holder) = (None, None);
            state.tenure = Some(Tenure {
                number: self.tenures,
                confirmed_at: now,
                waiting: Vec::new(),
            });
        });
        tracing::info!("spend lock taken");
        let Err(obstacle) = keep_confirming(shared, chain).await;
        // The cluster has spends, so a successor should not wait for the next one.
        shared.update(|state| (state.tenure, state.requested_at) = (None, Some(Instant::now())));
        telemetry::count(telemetry::SPEND_LOCK_LOSSES, 1);
        tracing::warn!(error = shared.explain(&obstacle), "spend lock lost");
        obstacle
    }

    fn note(&mut self, obstacle: Obstacle) {
        if self.failures > 0 && self.failure_log.note(Instant::now()) != Report::Nothing {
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
    }

    /// Lets a successor begin without waiting for this coordinator's silence.
    async fn release(&mut self) {
        let tenure = self.shared.update(|state| std::mem::take(state).tenure);
        let confirmed_at = tenure.map(|tenure| tenure.confirmed_at);
        if let (Some(confirmed_at), Some(link)) = (confirmed_at, &self.link) {
            tracing::info!("spend lock released");
            // After a longer time, the batons may be a successor's.
            if confirmed_at.elapsed() + CLEAR_TIMEOUT < SILENCE_MAX {
                let cleared = chain::clear(&link.connection, &self.shared.queue);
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

/// Confirms the tenure for its waiting callers, and at least every [`CONFIRM_INTERVAL`].
async fn keep_confirming(shared: &Shared, mut chain: Chain<'_>) -> Result<Infallible, Obstacle> {
    loop {
        // The claim expires, so that a process that wakes from a pause does not attract spends.
        let until = Instant::now() + CONFIRM_INTERVAL + STEP_TIMEOUT;
        shared.announce(Some(until), None);
        // Published ahead, so that callers wait only for the get.
        chain.extend().await?;
        let due = shared.with_tenure(|tenure| tenure.confirmed_at + CONFIRM_INTERVAL)?;
        while shared.with_tenure(|tenure| tenure.waiting.is_empty())? && Instant::now() < due {
            let _ = timeout_at(due, shared.wake.notified()).await;
        }
        let began = Instant::now();
        let callers = shared.with_tenure(|tenure| std::mem::take(&mut tenure.waiting))?;
        chain.confirm().await?;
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

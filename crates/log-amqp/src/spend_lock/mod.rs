//! The lock that allows one coordinator of a cluster to decide spends: a quorum queue with a chain
//! of batons, and a journal of the readings that its holder may append
//! (docs/internals/spends.md#the-lock).
//!
//! Invariant: if the broker confirms a tenure, no other process has held the lock since that tenure
//! began. The proof is in `chain`. Clocks and announcements decide only who tries.

mod chain;
pub(crate) mod entry;
mod journal;
mod keeper;
mod obstacle;
mod rivals;
mod silence;
mod state;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::keeper::Keeper;
use self::obstacle::Obstacle;
use self::rivals::Rivals;
use self::state::{HolderFailure, Outage, SpendLockState, Tenure};
use crate::broker::BrokerNames;
use crate::discovery::presence::{Presence, SpendClaim};
use crate::options::AmqpOptions;
use crate::peers::{Announcement, Nodes};
use headcount_model::{GroupedItems, TenantName};
use headcount_runtime::supervisor::Task;
use headcount_telemetry as telemetry;

/// How often an idle holder confirms the lock, and how long a confirmation counts as recent.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// The longest reason for an outage in an announcement.
const OUTAGE_CHARS_MAX: usize = 1_000;

/// Makes readings durable, or says why that failed.
type Append = dyn Fn(GroupedItems) -> BoxFuture<'static, Result<(), String>> + Send + Sync;

/// A coordinator's handle of the lock. Dropping the handle releases the lock.
pub struct SpendLock {
    shared: Arc<Shared>,
    /// The task, which ends when the sender is dropped.
    keeper: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

struct Shared {
    options: Arc<AmqpOptions>,
    queue: String,
    /// This process's incarnation id.
    life: Option<u64>,
    nodes: watch::Receiver<Arc<Nodes>>,
    listening: watch::Receiver<Option<Instant>>,
    alarm: watch::Receiver<bool>,
    claim: watch::Sender<SpendClaim>,
    state: Mutex<SpendLockState>,
    /// Tells the keeper that `state` has work.
    wake: Notify,
    append: OnceLock<Box<Append>>,
}

impl SpendLock {
    /// The [`Announcement::spend_lock_version`] of a coordinator that uses this lock. Version 1
    /// has the same batons, but no journal.
    pub const VERSION: u8 = 2;

    /// The name of the journal that belongs to the lock's `queue`.
    pub fn journal_of(queue: &str) -> String {
        format!("{queue}.journal")
    }

    /// Prepares the lock, without connecting to the broker. All coordinators must pass the
    /// `presence` of the same partition. Must be called on a Tokio runtime.
    pub fn start(presence: &Presence) -> Self {
        let options = &presence.options;
        let layout = options.layout.as_ref();
        let prefix = layout.map_or(&options.prefix, |layout| &layout.prefix);
        let shared = Arc::new(Shared {
            queue: BrokerNames::of_prefix(prefix).spend_lock(),
            options: Arc::clone(options),
            life: presence.life,
            nodes: presence.nodes(),
            listening: presence.listening_since(),
            alarm: presence.alarm(),
            claim: presence.spend_claim.clone(),
            state: Mutex::default(),
            wake: Notify::new(),
            append: OnceLock::new(),
        });
        let (stop, stopped) = oneshot::channel();
        let keeper = Keeper::run(Arc::clone(&shared), stopped);
        let keeper = options.supervisor.spawn(Task::SpendLock, keeper);
        Self {
            shared,
            keeper: Mutex::new(Some((stop, keeper))),
        }
    }

    /// Sets how the readings that a former holder has pledged are appended. A tenure begins only
    /// after that append. Only the first call counts.
    pub fn append_with(&self, append: Box<Append>) {
        let _ = self.shared.append.set(append);
    }

    /// Replaces the readings that the turn of `tenant` may append, if `tenure` is current. After
    /// the next [confirmation](Self::confirm), they are durable before any later tenure begins,
    /// unless they are replaced again.
    pub fn pledge(&self, tenure: u64, tenant: &TenantName, readings: Option<GroupedItems>) {
        let mut state = self.shared.state.lock();
        if let Some(current) = state
            .tenure
            .as_mut()
            .filter(|current| current.number == tenure)
        {
            current.is_changed = true;
            match readings {
                Some(readings) => current.pledges.insert(tenant.clone(), readings),
                None => current.pledges.remove(tenant),
            };
        }
    }

    /// Tries to take the lock until it has a holder. [`Self::tenure`] shows a success.
    pub fn request(&self) {
        self.shared.state.lock().request(Instant::now());
        self.shared.wake.notify_one();
    }

    /// The number of the current tenure, if this process believes that it holds the lock.
    pub fn tenure(&self) -> Option<u64> {
        self.shared.with_tenure(|tenure| tenure.number).ok()
    }

    /// The number of the current tenure, if a successful confirmation began within a second.
    pub fn recent_tenure(&self) -> Option<u64> {
        let recent = self.shared.with_tenure(|tenure| {
            (tenure.confirmed_at.elapsed() < CONFIRM_INTERVAL).then_some(tenure.number)
        });
        recent.ok()?
    }

    /// Asks the broker. Returns the number of a tenure that lasted until after the call began.
    /// Concurrent callers share a request.
    pub async fn confirm(&self) -> Option<u64> {
        let shared = &self.shared;
        let (caller, confirmed) = oneshot::channel();
        let queued = shared.with_tenure(|tenure| tenure.waiting.push(caller));
        queued.ok()?;
        shared.wake.notify_one();
        confirmed.await.ok()
    }

    /// The other coordinator that announces the lock.
    pub fn other_holder(&self) -> Option<Arc<Announcement>> {
        Some(Arc::clone(&self.shared.rivals().holder()?.announcement))
    }

    /// Ends the tenure if another coordinator could take over.
    pub fn resign(&self) {
        if self.shared.rivals().has_successor() {
            self.shared.update(|state| state.tenure = None);
            self.shared.wake.notify_one();
        }
    }

    /// What keeps this coordinator from taking or confirming the lock, with the remedy.
    pub fn obstacle(&self) -> Option<String> {
        self.shared.obstacle(&self.shared.state.lock())
    }

    /// Records why a spend failed under the current holder, or with `None` that spends work.
    pub fn report(&self, failure: Option<String>) {
        if failure.is_some() || self.shared.state.lock().failure.is_some() {
            self.shared.update(|state| {
                let failure = failure.zip(self.shared.holder(state));
                let at = Instant::now();
                state.failure = failure.map(|(why, holder)| HolderFailure { why, at, holder });
            });
        }
    }

    /// Why spends cannot be decided, at this coordinator or at another.
    pub fn outage(&self) -> Option<String> {
        let shared = &self.shared;
        let mut state = self.shared.state.lock();
        match (shared.silence(&mut state), shared.obstacle(&state)) {
            (Some(silence), Some(obstacle)) => Some(format!("{silence}, but {obstacle}")),
            (Some(silence), None) => Some(silence),
            (None, _) => shared.outage(&state).or_else(|| shared.rivals().outage()),
        }
    }

    /// Releases the lock, and ignores later requests.
    pub async fn release(&self) {
        let keeper = self.keeper.lock().take();
        if let Some((stop, keeper)) = keeper {
            drop(stop);
            // The supervisor reports a panic.
            let _ = keeper.await;
        }
    }
}

impl Shared {
    fn rivals(&self) -> Rivals {
        let has_secret = self.options.secret.is_some();
        Rivals::new(&self.nodes.borrow(), self.life, has_secret, Instant::now())
    }

    /// The incarnation id of the holder, which may be this process.
    fn holder(&self, state: &SpendLockState) -> Option<u64> {
        match state.tenure {
            Some(_) => self.life,
            None => Some(self.rivals().holder()?.announcement.life),
        }
    }

    /// Applies the latest announcements to the state, and returns whether to take the lock.
    fn has_demand(&self) -> bool {
        let rivals = self.rivals();
        let mut state = self.state.lock();
        state.observe(&rivals, Instant::now());
        rivals.has_demand(state.requested_at.is_some())
    }

    /// The error is for the keeper, whose tenure only [`SpendLock::resign`] can remove.
    fn with_tenure<T>(&self, access: impl FnOnce(&mut Tenure) -> T) -> Result<T, Obstacle> {
        let mut state = self.state.lock();
        state.tenure.as_mut().map(access).ok_or(Obstacle::Resigned)
    }

    /// The announcer publishes every second, so its connection learns of an alarm without a post.
    fn has_alarm(&self) -> bool {
        *self.alarm.borrow()
    }

    /// During an alarm, any other obstacle is only a symptom.
    fn explain(&self, obstacle: &Obstacle) -> String {
        let alarm = self.has_alarm().then_some(&Obstacle::Alarm);
        let cause = alarm.unwrap_or(obstacle);
        cause.explain(&self.queue)
    }

    fn obstacle(&self, state: &SpendLockState) -> Option<String> {
        let alarm = self.has_alarm().then_some(&Obstacle::Alarm);
        Some(self.explain(alarm.or(state.obstacle.as_ref())?))
    }

    fn outage(&self, state: &SpendLockState) -> Option<String> {
        if self.has_alarm() {
            // Spends are rejected before they ask for the lock, so the state shows nothing.
            return self.obstacle(state);
        }
        let why = match state.outage(self.holder(state), Instant::now())? {
            Outage::NoHolder => "no coordinator holds the spend lock".to_owned(),
            Outage::Failed(why) => why,
        };
        Some(self.obstacle(state).unwrap_or(why))
    }

    /// Describes a holder that has fallen silent. This is not announced, because every coordinator
    /// notices the silence itself.
    fn silence(&self, state: &mut SpendLockState) -> Option<String> {
        let is_own_tenure = state.tenure.is_some();
        state.last_holder.observe(&self.rivals(), is_own_tenure);
        state.last_holder.silence(&self.nodes.borrow())
    }

    /// Changes the state, and shows the result in the metrics and to the other coordinators.
    fn update<T>(&self, change: impl FnOnce(&mut SpendLockState) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let outage = self.outage(&state);
        let is_unavailable = self.silence(&mut state).is_some() || outage.is_some();
        metrics::gauge!(telemetry::SPEND_LOCK_HELD).set(u8::from(state.tenure.is_some()));
        metrics::gauge!(telemetry::SPENDS_UNAVAILABLE).set(u8::from(is_unavailable));
        self.claim.send_if_modified(|claim| {
            let is_news = claim.outage.is_some() != outage.is_some();
            claim.outage = outage.map(|why| why.chars().take(OUTAGE_CHARS_MAX).collect());
            is_news
        });
        result
    }

    /// An outage also begins and ends by time alone.
    async fn keep_reporting(&self) -> ! {
        loop {
            self.update(|_| ());
            sleep(self.options.presence_interval).await;
        }
    }

    fn announce(&self, holds_until: Option<Instant>, bid: Option<u64>) {
        self.claim.send_if_modified(|claim| {
            let is_news = (claim.holds_until.is_some(), claim.bid) != (holds_until.is_some(), bid);
            (claim.holds_until, claim.bid) = (holds_until, bid);
            is_news
        });
    }
}

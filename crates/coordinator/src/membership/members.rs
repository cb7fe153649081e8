//! The counters that a coordinator knows, from its configuration or from discovery.
//!
//! Invariant: a name counts towards the majority as soon as it is known, whether or not its counter
//! was ever seen, and a majority of all names is also a majority of the configured ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::busy::LateCounter;
use super::condition::Condition;
use super::erased::KnownErased;
use super::lag::{LagChange, LagClock, OwnBatches};
use super::member::{Member, NoStatus};
use super::neighbours::Neighbours;
use super::queue_placement::QueuePlacement;
use headcount_model::{Growth, Partition};
use headcount_replication::is_senior_replica;
use headcount_rpc::{QueryError, Replica, Status};

/// Timeout for a counter to report which tenants grow fastest.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(1);

/// A counter, as seen by its coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterInfo {
    /// The counter's name.
    pub name: String,
    /// The partition that the counter holds; `None` if the cluster has only one.
    pub partition: Option<Partition>,
    /// Its status, or why it cannot be queried. [`QueryError::Busy`] means that the counter runs,
    /// but is late because it works through a backlog.
    pub status: Result<Status, QueryError>,
    /// The length of the counter's queue; `None` if unknown or if there is no queue.
    pub queue_messages: Option<u64>,
    /// Appended batches that it has not applied, as far as known.
    pub lag_batches: Option<u64>,
    /// The lag in milliseconds: how long batches wait in the counter's queue or in the counter,
    /// whichever is greater. Available even while the counter does not answer.
    pub lag_ms: Option<u64>,
    /// Time since its last announcement, in milliseconds.
    pub last_seen_ms_ago: Option<u64>,
    /// Its URL; `None` if it runs in the same process.
    pub url: Option<String>,
    /// The broker nodes that hold its queue, if this is monitored.
    pub placement: Option<QueuePlacement>,
    /// The counter's role in a move of its partition, if any.
    pub moving: Option<Moving>,
}

/// A replica's role in a partition move, according to this coordinator's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moving {
    /// The settings do not name the replica yet.
    Joining,
    /// The settings name replacements. The replica stops once they have all its data.
    Leaving,
}

/// What is known about a counter without querying it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportedState {
    /// Messages in its queue.
    pub queue_messages: Option<u64>,
    /// When the queue was first seen non-empty; `None` while it is empty.
    waits_since: Option<Instant>,
    /// When its last announcement was received.
    pub seen_at: Option<Instant>,
    /// Its URL.
    pub url: Option<String>,
    /// The broker nodes that hold its queue.
    pub placement: Option<QueuePlacement>,
    /// The counter's role in a move of its partition.
    pub moving: Option<Moving>,
}

/// The counters at one moment.
#[derive(Default)]
pub(crate) struct MemberSet {
    /// The configured names.
    configured: BTreeSet<String>,
    /// The counters that can be queried, by name.
    present: BTreeMap<String, Arc<Member>>,
}

impl MemberSet {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.present.values().map(Arc::as_ref)
    }

    /// The counters that answered the last poll, or were only busy.
    pub(crate) fn without_silent(&self) -> Self {
        let mut present = self.present.clone();
        present.retain(|_, member| member.condition() != Condition::Silent);
        Self {
            configured: self.configured.clone(),
            present,
        }
    }

    /// All names in order, whether or not their counters were seen.
    pub(crate) fn names(&self) -> BTreeSet<&str> {
        let present = self.present.keys();
        let names = present.chain(&self.configured);
        names.map(String::as_str).collect()
    }

    /// Whether `counters` form a quorum: more than half of all names, of the configured names, and
    /// of the names that each other coordinator configures (`others`).
    ///
    /// An acknowledged batch has a copy for every counter that its own coordinator configures, so a
    /// quorum must include a majority of each such set.
    pub(crate) fn has_majority(
        &self,
        counters: &BTreeSet<&str>,
        others: &[BTreeSet<String>],
    ) -> bool {
        let is_majority =
            |voters: &BTreeSet<&str>| voters.intersection(counters).count() > voters.len() / 2;
        let of = |names: &'_ BTreeSet<String>| -> bool {
            is_majority(&names.iter().map(String::as_str).collect())
        };
        let configured = self.configured.is_empty() || of(&self.configured);
        is_majority(&self.names()) && configured && others.iter().all(of)
    }
}

/// The current member set.
pub(crate) struct Members {
    member_set: Mutex<Arc<MemberSet>>,
    reported: Mutex<BTreeMap<String, ReportedState>>,
    lags: Mutex<BTreeMap<String, LagClock>>,
    pub own_batches: Mutex<OwnBatches>,
    /// Former counters that still receive batches. `counters` lists them even if they are not
    /// members.
    pub leaving: Mutex<Vec<String>>,
    /// Former counters that may have a queue. Until the log has checked, all former counters.
    pub former: Mutex<Vec<String>>,
    /// The counters that the latest change of the settings names. `counters` lists them too.
    pub planned: Mutex<Vec<String>>,
    /// All nodes that announce themselves.
    pub neighbours: Mutex<Neighbours>,
    /// Replaced once by the first partition's cache, so that all partitions share it.
    pub erased: Mutex<Arc<KnownErased>>,
}

impl Members {
    pub(crate) fn new(configured: Vec<String>) -> Self {
        let member_set = MemberSet {
            configured: configured.into_iter().collect(),
            present: BTreeMap::new(),
        };
        Self {
            member_set: Mutex::new(Arc::new(member_set)),
            reported: Mutex::default(),
            lags: Mutex::default(),
            own_batches: Mutex::default(),
            leaving: Mutex::default(),
            former: Mutex::default(),
            planned: Mutex::default(),
            neighbours: Mutex::default(),
            erased: Mutex::default(),
        }
    }

    pub(crate) fn member_set(&self) -> Arc<MemberSet> {
        Arc::clone(&self.member_set.lock())
    }

    /// Whether one of `counters` received every batch that a former counter's queue may hold. A
    /// coordinator that missed the move, and has since been forgotten, published nothing to the new
    /// counters.
    pub(crate) fn includes_senior_replica(&self, counters: &BTreeSet<&str>) -> bool {
        let members = self.member_set();
        let former = self.former.lock();
        let named = members.configured.len();
        let all = members.configured.iter().chain(&*former);
        let is_senior = |name: &&str| is_senior_replica(name, all.clone(), named);
        counters.iter().any(is_senior)
    }

    fn change(&self, change: impl FnOnce(&mut MemberSet)) {
        let mut member_set = self.member_set.lock();
        let mut next = MemberSet {
            configured: member_set.configured.clone(),
            present: member_set.present.clone(),
        };
        change(&mut next);
        *member_set = Arc::new(next);
    }

    pub(crate) fn set_member(&self, name: &str, replica: Arc<dyn Replica>, configured: bool) {
        self.change(|member_set| {
            if configured {
                member_set.configured.insert(name.to_owned());
            }
            let member = Arc::new(Member::new(name.to_owned(), replica));
            member_set.present.insert(name.to_owned(), member);
        });
    }

    pub(crate) fn set_configured(&self, names: &[String]) {
        self.change(|member_set| {
            member_set.configured = names.iter().cloned().collect();
        });
    }

    pub(crate) fn remove_member(&self, name: &str) {
        self.change(|member_set| {
            member_set.present.remove(name);
        });
        self.lags.lock().remove(name);
    }

    pub(crate) fn note_reported_state(&self, name: &str, note: impl FnOnce(&mut ReportedState)) {
        let mut reported = self.reported.lock();
        let state = reported.entry(name.to_owned()).or_default();
        note(state);
        state.waits_since = match state.queue_messages {
            None | Some(0) => None,
            Some(_) => state.waits_since.or_else(|| Some(Instant::now())),
        };
    }

    pub(crate) async fn counters(&self) -> Vec<CounterInfo> {
        self.counters_where(|_| true).await
    }

    pub(crate) async fn local_counters(&self) -> Vec<CounterInfo> {
        let is_local = |name: &str| self.reported_state(name).url.is_none();
        self.counters_where(is_local).await
    }

    async fn counters_where(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<CounterInfo> {
        let members = self.member_set();
        let leaving = self.leaving.lock().clone();
        let planned = self.planned.lock().clone();
        let mut names = members.names();
        names.extend(leaving.iter().chain(&planned).map(String::as_str));
        let names = names.into_iter().filter(|name| is_wanted(name));
        futures_util::future::join_all(names.map(|name| self.info(&members, name))).await
    }

    pub(crate) async fn find_counter(
        &self,
        wanted: impl Fn(&CounterInfo) -> bool,
    ) -> Result<(), Vec<CounterInfo>> {
        let members = self.member_set();
        let names = members.names().into_iter();
        let asked = names.map(|name| self.info(&members, name));
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut others = Vec::new();
        while let Some(counter) = asked.next().await {
            if wanted(&counter) {
                return Ok(());
            }
            others.push(counter);
        }
        Err(others)
    }

    /// The tenants that grow fastest: an estimate, on which nothing else depends.
    pub(crate) async fn growth(&self) -> Option<Growth> {
        let members = self.member_set();
        let asked = members
            .iter()
            .map(|member| tokio::time::timeout(GROWTH_TIMEOUT, member.replica.growth()));
        let answers = join_all(asked).await.into_iter().flatten().flatten();
        let mut answers: Vec<Growth> = answers.collect();
        answers.sort_by_key(|growth| growth.new);
        let median = answers.len().checked_sub(1)? / 2;
        Some(answers.swap_remove(median))
    }

    fn reported_state(&self, name: &str) -> ReportedState {
        let reported = self.reported.lock();
        reported.get(name).cloned().unwrap_or_default()
    }

    /// Queries the status of every counter, and notes its condition and its lag.
    pub(crate) async fn poll_statuses(&self) {
        let members = self.member_set();
        let polls = members.iter().map(async |member| {
            let status = member.status_for_maintenance().await;
            let state = self.reported_state(&member.name);
            let lag_ms = self.note_lag(&member.name, status.as_ref().ok(), &state);
            match status {
                Err(NoStatus::Late) if is_busy(member, &state, lag_ms) => {}
                Err(_) => member.note_silent(),
                Ok(_) => {}
            }
        });
        join_all(polls).await;
    }

    /// Records `status` and returns the counter's lag in milliseconds. Logs when the counter falls
    /// behind or catches up.
    fn note_lag(&self, name: &str, status: Option<&Status>, state: &ReportedState) -> Option<u64> {
        let mut lags = self.lags.lock();
        let clock = lags.entry(name.to_owned()).or_default();
        let now = Instant::now();
        if let Some(status) = status {
            clock.note(status, now);
        }
        clock.note_queue(state.queue_messages.unwrap_or(0), state.waits_since, now);
        let lag_ms = clock.lag_ms(state.waits_since, now)?;
        let own_lag_ms = |status| self.own_batches.lock().lag_ms(status, now);
        let lag_ms = lag_ms.max(status.map_or(0, own_lag_ms));
        match clock.change(lag_ms) {
            Some(LagChange::FellBehind) => tracing::warn!(
                counter = name,
                lag_ms,
                "counter lags; see its state in GET /counters, and check its disk and CPU"
            ),
            Some(LagChange::CaughtUp) => tracing::info!(counter = name, "counter has caught up"),
            None => {}
        }
        Some(lag_ms)
    }

    async fn info(&self, members: &MemberSet, name: &str) -> CounterInfo {
        let member = members.present.get(name);
        let unseen = || QueryError::Unreachable("it has not been seen yet".into());
        let status = match member {
            Some(member) => member.status().await,
            None => Err(NoStatus::Failed(unseen())),
        };
        let state = self.reported_state(name);
        let lag_ms = self.note_lag(name, status.as_ref().ok(), &state);
        let is_busy = |member: &Arc<Member>| is_busy(member, &state, lag_ms);
        let status = status.map_err(|why| match why {
            NoStatus::Late if member.is_some_and(is_busy) => QueryError::Busy,
            why => why.into(),
        });
        let is_planned = self.planned.lock().iter().any(|planned| planned == name);
        let joins = is_planned && !members.configured.contains(name);
        CounterInfo {
            name: name.to_owned(),
            partition: None,
            queue_messages: state.queue_messages,
            // The messages in a queue are the batches that its counter has not applied.
            lag_batches: state.queue_messages,
            lag_ms,
            status,
            last_seen_ms_ago: state.seen_at.map(|at| at.elapsed().as_millis() as u64),
            url: state.url,
            placement: state.placement,
            moving: state.moving.or(joins.then_some(Moving::Joining)),
        }
    }
}

/// Whether a counter whose status is late works through a backlog.
fn is_busy(member: &Member, state: &ReportedState, lag_ms: Option<u64>) -> bool {
    let counter = LateCounter {
        unheard_for: state.seen_at.map(|at| at.elapsed()),
        unanswered_for: member.unanswered_for(),
        queue_messages: state.queue_messages.unwrap_or(0),
        lag_ms: lag_ms.unwrap_or(0),
    };
    counter.is_busy()
}

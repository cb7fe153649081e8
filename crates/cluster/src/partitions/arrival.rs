//! Decides whether a node's restored stores may join their cluster.
//!
//! Invariant: no two histories are merged. A store joins only if the cluster has admitted the same
//! backup, or has no history of its own. Otherwise the store is discarded or refused. All stores of
//! a node are judged together, before any is merged, because coordinators spread an erasure or a
//! horizon from one partition to the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::layout::Parts;
use crate::remotes::Connect;
use headcount_log_amqp::{
    AmqpOptions, Announcement, HistoryCheck, HistoryVerdict, publish_barrier, survey_counters,
};
use headcount_replication::{CounterName, Requirement};
use headcount_rpc::{AllEpochs, Peer, QueryError, ReadRequirement, comes_to_hold};
use headcount_store::CommittedState;

/// The most partitions that are surveyed concurrently. Each survey opens a broker connection.
const SURVEYS_MAX: usize = 16;
/// How long a peer that is behind gets to apply the batches of a restored store.
const COVER_WAIT: Duration = Duration::from_secs(2);
/// How long the peers get to apply their queues, in each attempt.
const BARRIER_WAIT: Duration = Duration::from_secs(20);

/// A restored store that is not admitted yet.
#[derive(Clone)]
pub struct ArrivingStore {
    /// The name of the store's replica.
    pub name: CounterName,
    /// The [number](super::ClusterPart::number) of the store's partition.
    pub part: usize,
    /// When the backup began, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// The store's totals and position.
    pub committed: CommittedState,
}

/// Judges the restored stores of one node.
pub struct RestoreGate {
    amqp: AmqpOptions,
    parts: watch::Receiver<Parts>,
    connect: Connect,
    waiting: Mutex<Vec<ArrivingStore>>,
    /// The final verdicts, by replica. The lock also serializes the checks.
    verdicts: tokio::sync::Mutex<BTreeMap<CounterName, HistoryVerdict>>,
    /// The replicas whose stores the node has yet to discard.
    redundant: Mutex<Vec<CounterName>>,
    has_redundant: Notify,
}

/// The announced counters of each surveyed partition.
type Heard = BTreeMap<usize, Vec<Arc<Announcement>>>;

impl RestoreGate {
    /// `amqp` holds the cluster-wide options; `parts` tracks the settings.
    pub fn new(amqp: AmqpOptions, parts: watch::Receiver<Parts>, connect: Connect) -> Arc<Self> {
        Arc::new(Self {
            amqp,
            parts,
            connect,
            waiting: Mutex::default(),
            verdicts: tokio::sync::Mutex::default(),
            redundant: Mutex::default(),
            has_redundant: Notify::new(),
        })
    }

    /// Registers a store when its counter starts, and returns the callback through which the
    /// counter's log asks for the verdict. Counters listen for several seconds before they ask,
    /// which leaves time to register all stores.
    pub fn add(self: &Arc<Self>, store: ArrivingStore) -> HistoryCheck {
        let name = store.name.clone();
        self.waiting.lock().push(store);
        let gate = Arc::clone(self);
        HistoryCheck(Arc::new(move || {
            Arc::clone(&gate).verdict(name.clone()).boxed()
        }))
    }

    /// Waits for a replica that must discard its store, and copy a peer instead. Cancel safe.
    pub async fn next_redundant(&self) -> CounterName {
        loop {
            if let Some(name) = self.redundant.lock().pop() {
                return name;
            }
            self.has_redundant.notified().await;
        }
    }

    async fn verdict(self: Arc<Self>, name: CounterName) -> HistoryVerdict {
        let mut verdicts = self.verdicts.lock().await;
        let stores = self.waiting.lock().clone();
        if stores.iter().any(|store| store.name == name) {
            let judged = match self.judge(&stores).await {
                Ok(judged) => judged,
                Err(why) => return HistoryVerdict::Unknown(why),
            };
            self.waiting.lock().drain(..stores.len());
            for (store, verdict) in stores.into_iter().zip(judged) {
                if verdict == HistoryVerdict::Redundant {
                    self.redundant.lock().push(store.name.clone());
                    self.has_redundant.notify_one();
                }
                verdicts.insert(store.name, verdict);
            }
        }
        let unjudged = || HistoryVerdict::Unknown("its store is not registered".to_owned());
        verdicts.get(&name).cloned().unwrap_or_else(unjudged)
    }

    /// Returns a verdict for each store, or why there is none yet.
    async fn judge(&self, stores: &[ArrivingStore]) -> Result<Vec<HistoryVerdict>, String> {
        let mut heard = Heard::new();
        let own_parts = stores.iter().map(|store| store.part);
        self.survey(&mut heard, own_parts.collect()).await?;
        let mut verdicts = Vec::new();
        let mut unknown = Vec::new();
        for store in stores {
            let is_empty = store.committed.keys() == 0 && store.committed.position().is_empty();
            if is_empty || has_admitted(&heard, store) {
                verdicts.push(HistoryVerdict::Joins);
            } else if self.has_holder(store, &heard).await? {
                verdicts.push(HistoryVerdict::Redundant);
            } else {
                unknown.push(store);
            }
        }
        if unknown.is_empty() {
            return Ok(verdicts);
        }
        // Other partitions are surveyed only now, because a silent counter there blocks the
        // verdict.
        let all_parts = Vec::from_iter(0..self.parts.borrow().len());
        self.survey(&mut heard, all_parts.clone()).await?;
        let is_known = |heard: &Heard| unknown.iter().all(|store| has_admitted(heard, store));
        let all_join = vec![HistoryVerdict::Joins; stores.len()];
        if is_known(&heard) {
            return Ok(all_join);
        }
        let taken_at_ms = unknown.iter().map(|store| store.taken_at_ms).max();
        let Some(with_data) = self.first_with_history(&heard, taken_at_ms).await? else {
            return Ok(all_join);
        };
        // That data may be of the same backup, if another node has joined since the first survey.
        heard.clear();
        self.survey(&mut heard, all_parts).await?;
        if is_known(&heard) {
            return Ok(all_join);
        }
        let backups = Vec::from_iter(stores.iter().map(|store| (store.part, store.taken_at_ms)));
        match half_admitted(&heard, &backups) {
            Some(other) => Err(format!("{} is joining with the same backup", other.name)),
            None => Ok(vec![HistoryVerdict::Refused { with_data }; stores.len()]),
        }
    }

    /// Whether a complete peer has every batch of `store`. A peer that is behind first drains its
    /// queue, so that lag does not look like a fork.
    async fn has_holder(&self, store: &ArrivingStore, heard: &Heard) -> Result<bool, String> {
        let position = store.committed.position();
        let batches = position.without_history_marks().requirement();
        let peers = heard.get(&store.part).into_iter().flatten();
        let complete = peers.filter(|node| node.complete && !node.is_arriving());
        let complete = complete.map(|node| self.connect_to(node));
        let complete = complete.collect::<Result<Vec<_>, _>>()?;
        // `repartition` makes stores that have keys, but no batch that could vouch for them.
        if batches.is_empty() || complete.is_empty() {
            return Ok(false);
        }
        let holds = |peer: Arc<dyn Peer>| holds(peer, &batches);
        if first_that(&complete, holds).await.is_some() {
            return Ok(true);
        }
        let amqp = self.parts.borrow()[store.part].amqp_of_all(&self.amqp);
        let barrier = publish_barrier(amqp).await.map_err(|why| why.to_string())?;
        let after_barrier = &ReadRequirement {
            barriers: vec![barrier],
            wait: BARRIER_WAIT,
            all_epochs: AllEpochs::Omitted,
            ..ReadRequirement::default()
        };
        let has_drained =
            |peer: Arc<dyn Peer>| async move { Ok(peer.coverage(after_barrier).await?.is_full()) };
        let drained = first_that(&complete, has_drained).await;
        let drained = drained.ok_or("no complete counter has caught up with its queue")?;
        holds(Arc::clone(drained)).await.map_err(failed(&**drained))
    }

    /// The name of an admitted counter that has items, readings, voids, erasures or a horizon from
    /// another source than a backup that was taken at `taken_at_ms`.
    async fn first_with_history(
        &self,
        heard: &Heard,
        taken_at_ms: Option<u64>,
    ) -> Result<Option<String>, String> {
        let totals_only = ReadRequirement {
            all_epochs: AllEpochs::Omitted,
            ..ReadRequirement::default()
        };
        for node in admitted(heard) {
            if has_only_its_queue(node, taken_at_ms) {
                continue;
            }
            let peer = self.connect_to(node)?;
            let status = peer.status().await.map_err(failed(&*peer))?;
            let coverage = peer.coverage(&totals_only).await.map_err(failed(&*peer))?;
            if status.tenants > 0 || !status.horizon.is_none() || !coverage.taken_back.is_nothing()
            {
                return Ok(Some(node.name.clone()));
            }
        }
        Ok(None)
    }

    fn connect_to(&self, node: &Announcement) -> Result<Arc<dyn Peer>, String> {
        let name = CounterName::new(&node.name).ok_or("a counter has an invalid name")?;
        (self.connect)(name, node)
    }

    /// Surveys the partitions in `numbers` that are not in `heard` yet, and adds their counters.
    async fn survey(&self, heard: &mut Heard, mut numbers: Vec<usize>) -> Result<(), String> {
        let parts = Arc::clone(&self.parts.borrow());
        let newest = self
            .waiting
            .lock()
            .iter()
            .map(|store| store.taken_at_ms)
            .max();
        numbers.retain(|number| !heard.contains_key(number));
        for numbers in numbers.chunks(SURVEYS_MAX) {
            let each = numbers
                .iter()
                .map(|number| parts[*number].amqp_of_all(&self.amqp));
            let surveys = join_all(Vec::from_iter(each.map(survey_counters))).await;
            for (number, counters) in numbers.iter().zip(surveys) {
                let counters = counters.map_err(|why| why.to_string())?;
                // When two backups arrive together, the newer joins first and the older is checked
                // against it.
                let is_first =
                    |node: &&Arc<Announcement>| node.is_arriving() && backup_ms(node) > newest;
                if let Some(first) = counters.iter().find(is_first) {
                    return Err(format!(
                        "{} has a newer backup, and joins first",
                        first.name
                    ));
                }
                heard.insert(*number, counters);
            }
        }
        Ok(())
    }
}

async fn holds(peer: Arc<dyn Peer>, batches: &Requirement) -> Result<bool, QueryError> {
    comes_to_hold(&*peer, batches, COVER_WAIT).await
}

/// Checks all peers concurrently, and returns the first that passes.
async fn first_that<F>(
    peers: &[Arc<dyn Peer>],
    check: impl Fn(Arc<dyn Peer>) -> F,
) -> Option<&Arc<dyn Peer>>
where
    F: Future<Output = Result<bool, QueryError>>,
{
    let mut checks = FuturesUnordered::new();
    for (at, peer) in peers.iter().enumerate() {
        checks.push(check(Arc::clone(peer)).map(move |passes| (at, passes)));
    }
    while let Some((at, passes)) = checks.next().await {
        if passes == Ok(true) {
            return peers.get(at);
        }
    }
    None
}

fn admitted(heard: &Heard) -> Vec<&Announcement> {
    let all = heard.values().flatten().map(|node| &**node);
    all.filter(|node| !node.is_arriving()).collect()
}

/// Whether a counter began empty after a backup was taken, and still waits for a history. Its data
/// comes from the same posts that wait in a restored counter's queue, so it is no other history.
fn has_only_its_queue(node: &Announcement, taken_at_ms: Option<u64>) -> bool {
    // A counter that could have copied an older peer has learned that peer's id.
    let id = node.services.first().and_then(|claim| claim.service.name());
    let is_younger = id.is_some_and(|id| Some(id.began_at_ms()) > taken_at_ms);
    is_younger && !node.complete && backup_ms(node).is_none()
}

/// Whether a counter of any surveyed partition was admitted with the backup of `store`.
fn has_admitted(heard: &Heard, store: &ArrivingStore) -> bool {
    (admitted(heard).into_iter()).any(|node| backup_ms(node) == Some(store.taken_at_ms))
}

fn backup_ms(node: &Announcement) -> Option<u64> {
    node.services.first()?.backup_ms
}

/// Finds an arriving counter whose node has the same `backups` (partition and time), and is already
/// admitted with one of them. A node's stores share one verdict but announce it separately.
/// Meanwhile, if its partitions are from different backups, one would seem to be of another
/// history.
fn half_admitted<'h>(heard: &'h Heard, backups: &[(usize, u64)]) -> Option<&'h Announcement> {
    let same = backups.iter().flat_map(|(part, taken_at_ms)| {
        let counters = heard.get(part).into_iter().flatten();
        counters.filter(|counter| backup_ms(counter) == Some(*taken_at_ms))
    });
    let (arriving, admitted): (Vec<_>, Vec<_>) = same.partition(|counter| counter.is_arriving());
    let found = arriving
        .into_iter()
        .find(|counter| admitted.iter().any(|other| other.url == counter.url));
    found.map(|counter| &**counter)
}

fn failed(counter: &dyn Peer) -> impl Fn(QueryError) -> String {
    move |error| format!("{}: {error}", counter.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_log_amqp::{Role, ServiceClaim};

    /// The name encodes the counter's properties. Its first word is the node.
    fn counter(name: &&str) -> Arc<Announcement> {
        let claim = ServiceClaim {
            backup_ms: Some(if name.contains("same") { 50 } else { 40 }),
            arriving: name.contains("arriving"),
            ..ServiceClaim::default()
        };
        Arc::new(Announcement {
            role: Role::Counter,
            name: (*name).to_owned(),
            url: name.split(' ').take(1).collect(),
            services: vec![claim],
            ..Announcement::default()
        })
    }

    #[test]
    fn a_refusal_waits_only_for_a_node_that_is_half_admitted_with_the_same_backups() {
        let found = |first: &str, second: &str| {
            let heard = Heard::from([(0, vec![counter(&first)]), (1, vec![counter(&second)])]);
            half_admitted(&heard, &[(0, 40), (1, 50)]).map(|counter| counter.name.clone())
        };
        let second = "c2 same arriving";
        assert_eq!(found("c2", second).as_deref(), Some(second));
        // Two nodes with a wrong backup must not wait for each other.
        assert_eq!(found("c2 arriving", second), None);
        assert_eq!(found("c3", second), None, "another node");
        assert_eq!(found("c2 same", second), None, "another first backup");
        assert_eq!(found("c2", "c2 arriving"), None, "another second backup");
        assert_eq!(found("c2", "c2 same"), None, "admitted as a whole");
    }
}

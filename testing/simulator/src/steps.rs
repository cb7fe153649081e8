//! Checks each broker operation and each answer of a counter as it happens.
//!
//! Invariant: everything a counter announces follows from its committed state, and an answer shows
//! only items of the batches that it covers.

use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures_util::FutureExt;
use lapin::{Node, Step};
use parking_lot::Mutex;

use crate::cluster::SimCluster;
use crate::machine::RunningCounter;
use crate::spends;
use headcount_log::wire;
use headcount_model::{GroupName, ItemHash, Usage, UsageMeasure};
use headcount_replication::{AcceptanceEffect, Batch, Epoch, LossId, Requirement};
use headcount_rpc::{
    Answer, Contains, ContainsQuery, CountsQuery, Listing, Query, Replica, ScannedUsage, UsageQuery,
};
use headcount_store::StoreReader;

/// An upper bound on the losses that one incarnation of a counter reports.
const LOSSES_MAX: u64 = 1_000;

/// The batches that were ever published. Clones of a coordinator publish several with one id.
#[derive(Default)]
pub(crate) struct Published(Mutex<HashMap<Epoch, Batches>>);

type Batches = Vec<Arc<Batch>>;

/// A counter's progress since it was first seen incomplete.
pub(crate) struct Doubt {
    /// The number of snapshots ingested up to that moment.
    snapshots: u64,
    has_sent_barrier: bool,
    /// Whether the counter was new at that moment, and has reported no loss since.
    is_founder: bool,
}

/// What the checks remember of the counters.
#[derive(Default)]
pub(crate) struct Witnessed {
    /// Counters whose `started` marker was deleted. The next connect recreates the marker.
    pub unmarked: HashSet<String>,
    /// Counters that have consumed a batch from the current broker.
    pub consumers: HashSet<String>,
    /// Counters whose store an operator has adopted as the cluster's history.
    pub adopters: HashSet<String>,
    /// The accepted losses after which a counter has become complete.
    repaired: HashSet<LossId>,
}

/// The items and sightings of the batches that the last answer of a counter covered.
#[derive(Default)]
pub(crate) struct CoveredItems {
    batches: Requirement,
    items: HashMap<GroupName, HashSet<ItemHash>>,
}

impl CoveredItems {
    /// Describes anything that an answer shows beyond the covered items.
    fn excess(&self, query: &dyn Any, value: &dyn Any) -> Option<String> {
        if let Some(ContainsQuery { tenant, hash }) = query.downcast_ref()
            && let Some(Contains { counted, voided }) = value.downcast_ref()
            && (*counted || *voided)
            && !self
                .items
                .get(tenant.as_str())
                .is_some_and(|all| all.contains(hash))
        {
            return Some("an answer shows an item that it does not cover".to_owned());
        }
        if let Some((query, ScannedUsage::Usage(each))) =
            query.downcast_ref().zip(value.downcast_ref())
        {
            return self.excess_usage(query, each);
        }
        let counts = query
            .downcast_ref::<CountsQuery>()
            .zip(value.downcast_ref::<<CountsQuery as Query>::Value>());
        let counts = counts
            .into_iter()
            .flat_map(|(query, counts)| query.0.iter().zip(&counts.0));
        let page = value
            .downcast_ref::<Listing>()
            .into_iter()
            .flat_map(|page| &page.tenants);
        let mut all = counts.chain(page.map(|(tenant, count)| (tenant, count)));
        all.find_map(|(tenant, &shown)| {
            let covered = self.items.get(tenant.as_str()).map_or(0, HashSet::len) as u64;
            (shown > covered)
                .then(|| format!("an answer counts {shown} items of {tenant} and covers {covered}"))
        })
    }

    fn excess_usage(&self, query: &UsageQuery, each: &[Usage]) -> Option<String> {
        let read = query.period().quarters();
        query
            .tenants()
            .iter()
            .zip(each)
            .find_map(|(tenant, usage)| {
                let groups = tenant.sightings(read.start)..tenant.sightings(read.end);
                let covered = self
                    .items
                    .iter()
                    .filter(|(group, _)| groups.contains(group));
                let covered = covered.map(|(_, hashes)| hashes.len() as u64).sum::<u64>();
                let shown = match query.measure() {
                    UsageMeasure::Distinct => usage.sightings,
                    // Here `sightings` spans all tenants. Each new id has a sighting in the period,
                    // so `total` is a lower bound.
                    UsageMeasure::New => usage.total,
                };
                (shown > covered).then(|| {
                    format!("an answer has {shown} sightings of {tenant} and covers {covered}")
                })
            })
    }
}

impl Published {
    /// The losses of this incarnation of a counter that an operator has accepted.
    fn accepted(&self, name: &str, life: u64) -> Vec<LossId> {
        let all = self.0.lock();
        let batches = all.values().flatten();
        let acceptances: Vec<_> = batches.filter_map(|batch| batch.acceptance()).collect();
        let is_accepted = |loss: &LossId| {
            let mut effects = acceptances
                .iter()
                .map(|acceptance| acceptance.completes.of(name, *loss));
            effects.any(|effect| effect == AcceptanceEffect::Complete)
        };
        let losses = (0..LOSSES_MAX).map(|losses| LossId::new(life, losses));
        losses.filter(is_accepted).collect()
    }

    fn note(&self, batch: Batch) {
        let id = batch.id();
        let mut all = self.0.lock();
        let of_epoch = all.entry(id.epoch).or_default();
        of_epoch.push(Arc::new(batch));
    }

    /// Updates `known` to the items of the covered batches.
    fn collect(&self, covered: &Requirement, known: &mut CoveredItems) {
        if !known.batches.minus(covered).is_empty() {
            *known = CoveredItems::default();
        }
        let all = self.0.lock();
        let added = covered.minus(&known.batches);
        for (epoch, sequences) in added.iter() {
            let batches = all.get(&epoch).into_iter().flatten();
            let batches = batches.filter(|batch| sequences.contains(batch.id().sequence));
            for items in batches.flat_map(|batch| batch.tenants()) {
                // An event or a void also stores its id.
                for group in [items.tenant.clone(), items.tenant.ids()] {
                    let hashes = known.items.entry(group).or_default();
                    hashes.extend(items.hashes.iter().copied());
                }
            }
        }
        known.batches.union_with(&added);
    }
}

impl SimCluster {
    /// From now on checks each step of a counter at this node of the broker.
    pub(crate) fn watch_steps(&self, node: &Node) {
        let cluster = self.this.clone();
        node.set_witness(Arc::new(move |node, client, step| {
            if let Some(cluster) = cluster.upgrade()
                && let Err(why) = cluster.check_step(node, client, step)
            {
                cluster.world.violated(format_args!("{client}: {why}"));
            }
        }));
    }

    fn check_step(&self, node: &Node, client: &str, step: Step<'_>) -> Result<(), String> {
        if let Step::Publishes(message) = step {
            let Ok(batch) = wire::decode(message) else {
                return Ok(());
            };
            if !batch.is_barrier() {
                if spends::are_in(&batch) {
                    self.spends_sent.notify_waiters();
                }
                self.published.note(batch);
                return Ok(());
            }
        }
        let Some((name, process)) = self.process_of(client) else {
            return Ok(());
        };
        self.check_completion(&name, &process, matches!(step, Step::Publishes(_)))?;
        self.check_against_store(node, name, &process, step)
    }

    /// Checks that a counter's committed state and its markers allow the step.
    fn check_against_store(
        &self,
        node: &Node,
        name: String,
        process: &RunningCounter,
        step: Step<'_>,
    ) -> Result<(), String> {
        let committed = process.store.committed();
        let is_unmarked = || self.witnessed.lock().unmarked.contains(&name);
        match step {
            Step::CreatesQueue(queue) if queue == format!("headcount.items.0.{name}") => {
                if committed.complete() {
                    Err("it creates its queue before it has committed the loss".to_owned())
                } else {
                    Ok(())
                }
            }
            Step::CreatesExchange(marker) if marker == format!("headcount.started.{name}") => {
                let claims_history = committed.complete() && !committed.position().is_empty();
                let adopts = self.witnessed.lock().adopters.contains(&name);
                if claims_history && !is_unmarked() && !adopts {
                    Err("it starts at another broker and is still complete".to_owned())
                } else {
                    Ok(())
                }
            }
            // A generation queue has only copies of sentinels.
            Step::Acknowledges { queue, message } if queue.starts_with("headcount.items.") => {
                let batch = wire::decode(message).ok();
                let Some(batch) = batch.filter(|batch| !batch.is_barrier()) else {
                    return Ok(());
                };
                self.witnessed.lock().consumers.insert(name);
                let id = batch.id();
                let applied = committed.position().get(id.epoch);
                if applied.is_some_and(|applied| applied.sequences.contains(id.sequence)) {
                    Ok(())
                } else {
                    Err(format!("{id:?} is acknowledged and not committed"))
                }
            }
            Step::Consumes { queue } if queue.starts_with("headcount.items.") => {
                let is_marked = node.has_exchange(&format!("headcount.started.{name}"));
                if is_marked || is_unmarked() {
                    Ok(())
                } else {
                    Err("it consumes and is not marked as started".to_owned())
                }
            }
            Step::DeletesExchange(marker) if marker == format!("headcount.lost.{name}") => {
                if committed.complete() {
                    Err("a loss is forgotten before it is committed".to_owned())
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks that a counter became complete only by a first start, an operator's decision, or a
    /// snapshot taken after a barrier that followed the loss.
    fn check_completion(
        &self,
        name: &str,
        process: &RunningCounter,
        sends_barrier: bool,
    ) -> Result<(), String> {
        let mut doubt = process.doubt.lock();
        if doubt.is_none() && process.store.committed().complete() {
            return Ok(());
        }
        let Some(Ok(status)) = process.counter.status().now_or_never() else {
            return Ok(());
        };
        let mut witnessed = self.witnessed.lock();
        let is_new = status.epochs == 0 && !witnessed.consumers.contains(name);
        let since = doubt.get_or_insert(Doubt {
            snapshots: status.snapshots,
            has_sent_barrier: false,
            is_founder: is_new,
        });
        since.is_founder &= status.doubt_ms_ago.is_none();
        if !status.complete {
            since.has_sent_barrier |= sends_barrier;
            return Ok(());
        }
        let has_caught_up = since.has_sent_barrier && status.snapshots > since.snapshots;
        let is_first_start = is_new || since.is_founder;
        *doubt = None;
        let mut accepted = self.published.accepted(name, process.number).into_iter();
        // Each accepted loss justifies only one completion.
        if has_caught_up || is_first_start || accepted.any(|loss| witnessed.repaired.insert(loss)) {
            Ok(())
        } else {
            Err("it has become complete without a reason".to_owned())
        }
    }

    /// Checks that an answer shows only what it covers.
    pub(crate) fn check_cover<Q: Query>(
        &self,
        target: &RunningCounter,
        query: &Q,
        answer: &Answer<Q::Value>,
    ) {
        // The answer names the epochs that changed in this incarnation. The others are as before.
        let mut covered = answer.coverage.covered.clone();
        let position = target.store.committed().position().clone();
        for (epoch, part) in position.iter() {
            if covered.get(epoch).is_none() {
                covered.add_all(epoch, &part.sequences);
            }
        }
        let mut known = target.covered.lock();
        self.published.collect(&covered, &mut known);
        if known.excess(query, &answer.value).is_none() {
            return;
        }
        // A clone of a coordinator may have published other items under a known sequence since.
        *known = CoveredItems::default();
        self.published.collect(&covered, &mut known);
        if let Some(why) = known.excess(query, &answer.value) {
            self.world
                .violated(format_args!("{}: {why}", target.client));
        }
    }
}

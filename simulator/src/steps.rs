//! Checks at every step, not only at answers: what a counter does at the broker, and what an answer
//! contains.
//!
//! Invariant: whatever a counter makes known is implied by what it has committed, and an answer
//! shows only items of the batches that it covers.

use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use lapin::{Node, Step};
use parking_lot::Mutex;

use crate::cluster::SimCluster;
use crate::machine::RunningCounter;
use headcount_log::wire;
use headcount_model::{
    AcceptanceEffect, Batch, Epoch, ItemHash, LossId, Partition, Requirement, TenantName,
};
use headcount_rpc::{Answer, Contains, ContainsQuery, CountsQuery, Listing, Query, Replica};
use headcount_store::StoreReader;

/// One answer in this number is compared with all batches, which takes long.
const COMPARED: u64 = 8;

/// The batches that were ever published. Clones of a coordinator publish several with one id.
#[derive(Default)]
pub(crate) struct Published(Mutex<HashMap<(Partition, Epoch), Batches>>);

type Batches = Vec<Arc<Batch>>;

/// What has happened since a counter was first seen not to be complete.
pub(crate) struct Doubt {
    /// The snapshots that it had ingested then.
    snapshots: u64,
    has_sent_barrier: bool,
}

impl Published {
    /// Whether an operator has accepted some loss of this counter.
    fn accepts(&self, name: &str) -> bool {
        let all = self.0.lock();
        let mut acceptances = all
            .values()
            .flatten()
            .filter_map(|batch| batch.acceptance());
        acceptances.any(|it| {
            matches!(
                it.completes.of(name, LossId(0)),
                AcceptanceEffect::Outdated(_)
            )
        })
    }

    fn note(&self, batch: Batch) {
        let id = batch.id();
        let mut all = self.0.lock();
        let of_epoch = all.entry((id.partition, id.epoch)).or_default();
        of_epoch.push(Arc::new(batch));
    }

    /// The items of a tenant in the batches that are covered.
    fn items(&self, covered: &Requirement, tenant: &TenantName) -> HashSet<ItemHash> {
        let all = self.0.lock();
        let mut hashes: HashSet<ItemHash> = HashSet::new();
        for (partition, epoch, sequences) in covered.iter() {
            let batches = all.get(&(partition, epoch)).into_iter().flatten();
            for batch in batches.filter(|batch| sequences.contains(batch.id().sequence)) {
                let tenants = batch.tenants().iter();
                let own = tenants.filter(|items| items.tenant == *tenant);
                hashes.extend(own.flat_map(|items| items.hashes.iter().copied()));
            }
        }
        hashes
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
                self.published.note(batch);
                return Ok(());
            }
        }
        let Some((name, process)) = self.process_of(client) else {
            return Ok(());
        };
        self.check_completion(&name, &process, matches!(step, Step::Publishes(_)))?;
        let committed = process.store.committed();
        match step {
            Step::CreatesQueue(queue) if queue == format!("headcount.items.0.{name}") => {
                match committed.complete() {
                    true => Err("it creates its queue before it has committed the loss".to_owned()),
                    false => Ok(()),
                }
            }
            Step::CreatesExchange(marker) if marker == format!("headcount.started.{name}") => {
                let claims_history = committed.complete() && !committed.position().is_empty();
                match claims_history && !self.lacks_markers.load(Ordering::Relaxed) {
                    true => Err("it starts at another broker and is still complete".to_owned()),
                    false => Ok(()),
                }
            }
            Step::Acknowledges(message) => {
                let batch = wire::decode(message).ok();
                let Some(batch) = batch.filter(|batch| !batch.is_barrier()) else {
                    return Ok(());
                };
                let id = batch.id();
                // A disk that fails shows nothing.
                let Ok(applied) = committed.position().get((id.partition, id.epoch)) else {
                    return Ok(());
                };
                match applied.is_some_and(|applied| applied.sequences.contains(id.sequence)) {
                    true => Ok(()),
                    false => Err(format!("{id:?} is acknowledged and not committed")),
                }
            }
            Step::Consumes { queue } if queue.starts_with("headcount.items.") => {
                let is_marked = node.has_exchange(&format!("headcount.started.{name}"));
                match is_marked || self.lacks_markers.load(Ordering::Relaxed) {
                    true => Ok(()),
                    false => Err("it consumes and is not marked as started".to_owned()),
                }
            }
            Step::DeletesExchange(marker) if marker == format!("headcount.lost.{name}") => {
                match committed.complete() {
                    true => Err("a loss is forgotten before it is committed".to_owned()),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks that a counter has become complete only at a first start, by an operator's word, or
    /// by a snapshot after a barrier that followed its loss.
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
        let since = doubt.get_or_insert(Doubt {
            snapshots: status.snapshots,
            has_sent_barrier: false,
        });
        if !status.complete {
            since.has_sent_barrier |= sends_barrier;
            return Ok(());
        }
        let has_caught_up = since.has_sent_barrier && status.snapshots > since.snapshots;
        *doubt = None;
        match has_caught_up || status.epochs == 0 || self.published.accepts(name) {
            true => Ok(()),
            false => Err("it has become complete without a reason".to_owned()),
        }
    }

    /// Checks that an answer shows only what it covers.
    pub(crate) fn check_cover<Q: Query>(
        &self,
        target: &RunningCounter,
        query: &Q,
        answer: &Answer<Q::Value>,
    ) {
        if !self.is_compared() {
            return;
        }
        // The answer names the epochs that changed in this incarnation. The others are as before.
        let mut covered = answer.coverage.covered.clone();
        let Ok(position) = target.store.committed().position().whole() else {
            return;
        };
        for (partition, epoch, part) in position.iter() {
            if covered.get(partition, epoch).is_none() {
                covered.add_all(partition, epoch, &part.sequences);
            }
        }
        let (query, value): (&dyn Any, &dyn Any) = (query, &answer.value);
        if let Some(ContainsQuery { tenant, hash }) = query.downcast_ref()
            && value.downcast_ref() == Some(&Contains { counted: true })
            && !self.published.items(&covered, tenant).contains(hash)
        {
            self.world.violated(format_args!(
                "{}: an answer shows an item that it does not cover",
                target.client
            ));
        }
        let counts = query
            .downcast_ref::<CountsQuery>()
            .zip(value.downcast_ref::<Vec<Vec<u64>>>());
        let counts = counts
            .into_iter()
            .flat_map(|(query, counts)| query.0.iter().zip(counts));
        let page = value
            .downcast_ref::<Listing>()
            .into_iter()
            .flat_map(|page| &page.tenants);
        for (tenant, counts) in counts.chain(page.map(|(tenant, counts)| (tenant, counts))) {
            let shown = counts.iter().sum::<u64>();
            let covered = self.published.items(&covered, tenant).len() as u64;
            if shown > covered {
                self.world.violated(format_args!(
                    "{}: an answer counts {shown} items of {tenant} and covers {covered}",
                    target.client
                ));
            }
        }
    }

    fn is_compared(&self) -> bool {
        (self.world.elapsed().as_millis() as u64).is_multiple_of(COMPARED)
    }
}

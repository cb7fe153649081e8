//! Checks at every step, not only at answers: what a counter does at the broker, and what an answer
//! contains.
//!
//! Invariant: whatever a counter makes known is implied by what it has committed, and an answer
//! shows only items of the batches that it covers.

use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lapin::{Node, Step};
use parking_lot::Mutex;

use crate::cluster::SimCluster;
use crate::machine::RunningCounter;
use headcount_log::wire;
use headcount_model::{Batch, Epoch, ItemHash, Partition, Requirement, TenantName};
use headcount_rpc::{Answer, CountsQuery, Query};
use headcount_store::StoreReader;

/// One answer in this number is compared with all batches, which takes long.
const COMPARED: u64 = 8;

/// The batches that were ever published. Clones of a coordinator publish several with one id.
#[derive(Default)]
pub(crate) struct Published(Mutex<HashMap<(Partition, Epoch), Batches>>);

type Batches = Vec<Arc<Batch>>;

impl Published {
    fn note(&self, batch: Batch) {
        let id = batch.id();
        let mut all = self.0.lock();
        let of_epoch = all.entry((id.partition, id.epoch)).or_default();
        of_epoch.push(Arc::new(batch));
    }

    /// The number of items of a tenant in the batches that are covered.
    fn count(&self, covered: &Requirement, tenant: &TenantName) -> u64 {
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
        hashes.len() as u64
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
            let batch = wire::decode(message).ok();
            batch
                .into_iter()
                .for_each(|batch| self.published.note(batch));
            return Ok(());
        }
        let Some((name, process)) = self.process_of(client) else {
            return Ok(());
        };
        let committed = process.store.committed();
        match step {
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

    /// Checks that an answer counts only what it covers.
    pub(crate) fn check_cover<Q: Query>(
        &self,
        target: &RunningCounter,
        query: &Q,
        answer: &Answer<Q::Value>,
    ) {
        let (query, value): (&dyn Any, &dyn Any) = (query, &answer.value);
        let counts = query
            .downcast_ref::<CountsQuery>()
            .zip(value.downcast_ref::<Vec<Vec<u64>>>());
        let Some((CountsQuery(tenants), counts)) = counts.filter(|_| self.is_compared()) else {
            return;
        };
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
        for (tenant, counts) in tenants.iter().zip(counts) {
            let (shown, covered) = (
                counts.iter().sum::<u64>(),
                self.published.count(&covered, tenant),
            );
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

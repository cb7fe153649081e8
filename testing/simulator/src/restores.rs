//! A counter is restored from a backup of its own cluster, which has voided and erased since.
//!
//! Invariant: without `--adopt`, the backup resurrects no deleted data.

use std::sync::Arc;

use futures_util::FutureExt;

use crate::cluster::SimCluster;
use crate::hardship::BROKEN_MS;
use crate::losses::{has_batches_of, may_lose_disk};
use crate::machine::{DISK, Death};
use crate::missed_move::until;
use headcount_cluster::partitions::{ArrivingStore, RestoreGate};
use headcount_log_amqp::{AmqpOptions, HistoryCheck, HistoryVerdict};
use headcount_model::{Partition, Partitioning};
use headcount_replication::{CounterName, Epoch, Origin, Restored, Service};
use headcount_store::disk::DiskReader;
use headcount_store::disk::sim_disk::SimDisk;
use headcount_store::{Store, StoreError, StoreReader};
use tokio::sync::watch;

/// Backs a counter up, and restores it some time later.
pub(crate) async fn restore_backup(cluster: &Arc<SimCluster>, name: &str) {
    let world = &cluster.world;
    let running = cluster.running(name).filter(|_| cluster.is_whole(name));
    let Some(Ok(disk)) = running.map(|process| restored_from(&process.store)) else {
        return;
    };
    let restored = Restored {
        epoch: Epoch(world.random()),
        taken_at_ms: world.elapsed().as_millis() as u64,
        is_identified: false,
    };
    world.pause(2 * BROKEN_MS).await;
    if !may_lose_disk(cluster, name) {
        return;
    }
    cluster.note_loss(name);
    cluster.kill_counter(name, Death::Process);
    cluster.replace_disk(name, disk, Some(restored));
    world.pause(BROKEN_MS).await;
    cluster.start_counter(name);
    // Reads require a history that has joined, so wait until the other counters have it too.
    let has_spread = |other: &String| has_batches_of(cluster, other, name, None);
    until(|| cluster.is_whole(name) && cluster.names().iter().all(has_spread)).await;
}

/// A disk with the keys and the position of a store, and without its generation.
fn restored_from(source: &DiskReader) -> Result<SimDisk, StoreError> {
    let disk = SimDisk::default();
    let snapshot = source.snapshot()?;
    let mut store = disk.open(DISK)?;
    store.begin_ingest()?;
    for group in snapshot.items {
        let group = group?;
        store.ingest(&group.tenant, &group.hashes)?;
    }
    for readings in snapshot.readings {
        store.ingest_readings(&readings?)?;
    }
    store.finish_ingest(snapshot.committed.position(), true)?;
    store.close()?;
    Ok(disk)
}

impl SimCluster {
    /// Sets up the admission check of a restored counter, as a real node does. A store that does
    /// not join is replaced by an empty one: by the node, or after a refusal by the operator.
    pub(crate) fn arrive(
        self: &Arc<Self>,
        name: &CounterName,
        store: &DiskReader,
        restored: Restored,
        mut amqp: AmqpOptions,
    ) -> AmqpOptions {
        let connect = self.connect(name.as_str());
        let gate = RestoreGate::new(amqp.clone(), self.settings.subscribe(), connect);
        let HistoryCheck(check) = gate.add(ArrivingStore {
            name: name.clone(),
            part: 0,
            taken_at_ms: restored.taken_at_ms,
            committed: store.committed().clone(),
        });
        let cluster = Arc::clone(self);
        let name = name.to_string();
        let check_and_replace = move || {
            let cluster = Arc::clone(&cluster);
            let name = name.clone();
            let replace = move |verdict| match verdict {
                HistoryVerdict::Redundant | HistoryVerdict::Refused { .. } => {
                    tokio::spawn(async move {
                        cluster.kill_counter(&name, Death::Disk);
                        cluster.start_counter(&name);
                    });
                    HistoryVerdict::Redundant
                }
                other => other,
            };
            check().map(replace).boxed()
        };
        amqp.history_check = Some(HistoryCheck(Arc::new(check_and_replace)));
        amqp.origin = Some(watch::Sender::new(Origin {
            service: Service::default(),
            partition: Partition(0),
            partitioning: Partitioning::SINGLE,
            restored: Some(restored),
        }));
        amqp
    }
}

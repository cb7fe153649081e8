//! Decides which data losses are safe to inject, and injects the loss of a visible but
//! unacknowledged batch.
//!
//! Invariant: no item is lost that was acknowledged, or that an exact answer may have counted.

use std::sync::Arc;
use std::time::Duration;

use lapin::options::BasicPublishOptions;
use lapin::{BasicProperties, Connection, ConnectionProperties};

use crate::cluster::{BROKER, SimCluster};
use crate::hardship::restart;
use crate::machine::Death;
use headcount_coordinator::{Consistency, ReadOptions};
use headcount_log::wire;
use headcount_model::{ItemHash, TenantItems, TenantName};
use headcount_replication::{Batch, BatchId, Epoch};
use headcount_rpc::CountsQuery;
use headcount_store::StoreReader;

/// The time for the batch to reach its queue, and for the read that shows it.
const SHOWN_MAX: Duration = Duration::from_secs(1);

/// Whether another counter has all acknowledged data, so that `name` may lose its copy.
pub(crate) fn another_has_all(cluster: &SimCluster, name: &str) -> bool {
    let names = cluster.names().into_iter();
    let mut others = names.filter(|other| other != name && cluster.may_complete_all(other));
    others.any(|other| cluster.is_whole(&other))
}

/// Whether a counter may lose its disk: some other one has everything that was acknowledged, every
/// batch, and no fewer keys. Only an operator can give up a batch that no counter has. An exact
/// answer may have shown an item that only this counter has, because its coordinator died before
/// the other queues had the batch.
pub(crate) fn may_lose_disk(cluster: &SimCluster, name: &str) -> bool {
    may_lose(cluster, name, None)
}

/// Like `may_lose_disk`, but the batches of the epoch `lost` need not survive.
fn may_lose(cluster: &SimCluster, name: &str, lost: Option<Epoch>) -> bool {
    let names = cluster.names().into_iter();
    let mut others = names.filter(|other| other != name && cluster.may_complete_all(other));
    let Some(own) = cluster.running(name) else {
        return false;
    };
    others.any(|other| {
        cluster
            .running(&other)
            .is_some_and(|peer| cluster.has_keys_of(&peer.store, &own.store))
            && has_batches_of(cluster, &other, name, lost)
            && cluster.is_whole(&other)
    })
}

/// Whether `name` has applied all of `other`'s batches, ignoring the epoch `lost`. True if `other`
/// is down.
pub(crate) fn has_batches_of(
    cluster: &SimCluster,
    name: &str,
    other: &str,
    lost: Option<Epoch>,
) -> bool {
    let Some(other) = cluster.running(other) else {
        return true;
    };
    let theirs = other.store.committed().position().clone();
    let theirs = theirs.filtered(|epoch, _| Some(epoch) != lost);
    cluster.running(name).is_some_and(|running| {
        let ours = running.store.committed();
        ours.position().covers(&theirs.requirement())
    })
}

/// A coordinator dies when one queue has its first batch. Another one shows the batch, and the only
/// counter that has it loses its disk. Reads must become exact again without an operator. The batch
/// has only a duplicate, so no count may change.
pub(crate) async fn lose_shown_batch(cluster: &Arc<SimCluster>, name: &str, coordinator: usize) {
    let epoch = Epoch(cluster.world.random());
    let shown =
        tokio::time::timeout(SHOWN_MAX, show_batch(cluster, name, coordinator, epoch)).await;
    if shown.is_ok_and(|shown| shown.is_some()) && may_lose(cluster, name, Some(epoch)) {
        cluster.note_loss(name);
        restart(cluster, name, Death::Disk).await;
    }
}

async fn show_batch(
    cluster: &SimCluster,
    name: &str,
    coordinator: usize,
    epoch: Epoch,
) -> Option<()> {
    let items = {
        let ledger = cluster.world.ledger.lock();
        let (tenant, id) = ledger.acknowledged_items().min()?;
        TenantItems {
            tenant: TenantName::new(tenant).ok()?.into(),
            hashes: [ItemHash::of_id(id)].into(),
        }
    };
    let id = BatchId { epoch, sequence: 1 };
    let bytes = wire::encode(&Batch::new(id, 0, vec![items]));
    let uri = format!("amqp://stray:x@{BROKER}/").parse().ok()?;
    let connection = Connection::connect_uri(uri, ConnectionProperties::default())
        .await
        .ok()?;
    let channel = connection.create_channel().await.ok()?;
    cluster.world.tell(format_args!(
        "only the queue of {name} gets a batch of {epoch}"
    ));
    let queue = format!("headcount.items.0.{name}");
    let options = BasicPublishOptions::default();
    let properties = BasicProperties::default();
    channel
        .basic_publish("".into(), queue.into(), options, &bytes, properties)
        .await
        .ok()?;
    read_strong(cluster, coordinator).await.map(drop)
}

/// Sends a strong read to a coordinator. Returns whether its answer is exact, if there is one.
pub(crate) async fn read_strong(cluster: &SimCluster, coordinator: usize) -> Option<bool> {
    let strong = ReadOptions::new(Consistency::Strong, SHOWN_MAX);
    let node = cluster.coordinator(coordinator)?;
    let nobody = CountsQuery(Arc::new([]));
    let read = node.run(node.coordinator.read(&nobody, &strong)).await;
    read.ok().map(|read| read.exact)
}

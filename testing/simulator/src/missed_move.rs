//! A coordinator is paused throughout a move, and then acknowledges batches that only the older
//! counters get. The leaving counter has a full disk, and a remaining counter loses its disk.
//!
//! Invariant: the unread queue keeps the only copy, so no answer may be exact until it is read.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::hardship::NOTICED_MAX;
use crate::machine::Death;
use crate::moves::{Retirement, announce_move, begin_move};
use headcount_store::disk::sim_disk::DiskFault;

/// After this time, a counter considers a silent coordinator dead.
const ASLEEP: Duration = Duration::from_secs(12);
/// Long enough for some posts.
const STEP: Duration = Duration::from_secs(8);
/// Longer than a replaced counter waits before retiring.
const WATCHED: Duration = Duration::from_secs(80);
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Makes `coordinator` miss the move away from the counter `name`, if the cluster is healthy.
pub(crate) async fn miss_move(
    cluster: &Arc<SimCluster>,
    name: &str,
    coordinator: usize,
    coordinators: usize,
) {
    let world = &cluster.world;
    let all = cluster.names();
    let is_healthy =
        cluster.names_with_former() == all && all.iter().all(|counter| cluster.is_whole(counter));
    let Some(sleeper) = cluster.coordinator(coordinator).filter(|_| is_healthy) else {
        return;
    };
    world.tell(format_args!("{} sleeps through a move", sleeper.client));
    sleeper.supervisor.pause().begin();
    cluster.broker.disconnect(&sleeper.client);
    sleep(ASLEEP).await;
    let next = begin_move(cluster, name, &format!("n{}", world.below(1 << 20)));
    cluster.start_counter(&next);
    let has_caught_up = until(|| cluster.complete().contains_key(&next)).await;
    cluster.break_disk(name, DiskFault::FullCopying(0), 1);
    cluster.kill_counter(&next, Death::Process);
    sleeper.supervisor.pause().end();
    sleep(STEP).await;
    (0..coordinators).for_each(|coordinator| cluster.kill_coordinator(coordinator, false));
    let mut staying = all.iter().filter(|counter| *counter != name);
    if let Some(wiped) = staying.next().filter(|_| has_caught_up) {
        cluster.note_loss(wiped);
        cluster.kill_counter(wiped, Death::Disk);
        cluster.start_counter(wiped);
    }
    staying.for_each(|other| cluster.kill_counter(other, Death::Process));
    if world.happens(50) {
        cluster.kill_counter(name, Death::Process);
    }
    announce_move(cluster);
    (0..coordinators).for_each(|coordinator| cluster.start_coordinator(coordinator));
    cluster.start_counter(&next);
    sleep(WATCHED).await;
    if cluster.former.lock().get(name) != Some(&Retirement::Former) && !cluster.has_all(&next) {
        world.violated(format_args!("{name} has left batches in its queue"));
    }
    cluster.repair_disk(name);
    all.iter()
        .for_each(|counter| cluster.start_counter(counter));
    until(|| {
        cluster
            .names()
            .iter()
            .all(|counter| cluster.is_whole(counter))
    })
    .await;
}

/// Waits some time for a condition. Returns whether it holds.
pub(crate) async fn until(holds: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + 3 * NOTICED_MAX;
    while !holds() && Instant::now() < deadline {
        sleep(LOOK_INTERVAL).await;
    }
    holds()
}

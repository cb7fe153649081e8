//! The faults ("hardships") that are injected into a cluster.
//!
//! Invariant: at any time some counter holds everything that was acknowledged, on its disk or in
//! its queue. docs/reference/guarantees.md names the losses that happen otherwise.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::losses::{another_has_all, has_batches_of, lose_shown_batch, may_lose_disk};
use crate::machine::Death;
use crate::missed_move::miss_move;
use crate::operator;
use crate::plan::Plan;
use crate::{moves, restores, surroundings, twins};
use headcount_store::disk::sim_disk::DiskFault;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hardship {
    /// A counter's process is killed, and starts again.
    CounterDies,
    /// A counter's machine loses power, also in the middle of a write.
    PowerIsLost,
    /// An operation of a counter's disk fails. The process must end.
    DiskFails,
    /// A counter's disk is full for a while.
    DiskIsFull,
    /// A bit of a counter's disk flips.
    DiskRots,
    /// A counter finds an empty disk.
    DiskIsLost,
    /// A counter's disk is replaced by an older copy of it.
    DiskIsRestored,
    /// A coordinator is killed or loses power, and starts again.
    CoordinatorDies,
    /// The process of a counter or of a coordinator is paused for a while, sometimes for so long
    /// that the broker ends its connections.
    ProcessIsPaused,
    /// The broker restarts.
    BrokerRestarts,
    /// The broker comes back without its messages: empty, from exported definitions, or from an
    /// older copy of its disk.
    BrokerForgets,
    /// The broker accepts no messages for a while.
    BrokerHasAlarm,
    /// A queue is deleted with its content.
    QueueIsDeleted,
    /// A queue loses its content.
    QueueIsPurged,
    /// The items exchange, the announcements exchange or a counter's marker exchange is deleted.
    ExchangeIsDeleted,
    /// A node loses its connections to the broker.
    ConnectionsAreLost,
    /// Nothing arrives between a node and the broker for a while.
    BrokerIsCutOff,
    /// Messages from one node to another are lost for a while.
    LinkIsCut,
    /// Messages between nodes are delayed and reordered.
    NetworkIsSlow,
    /// A new counter starts before all coordinators list it.
    CounterJoins,
    /// A counter is removed for good, as `docs/cluster/repairs.md` says.
    CounterIsRemoved,
    /// A partition moves to a new counter, and the old counter retires.
    CounterIsReplaced,
    /// A second process of a counter starts, on a copy of its disk.
    CounterRunsTwice,
    /// The machine of a coordinator is cloned while it runs.
    CoordinatorIsCloned,
    /// A node of the broker has lost its messages, and answers before it has joined the others.
    BrokerNodeIsApart,
    /// A node of the broker is down. The others have everything.
    BrokerNodeIsDown,
    /// Quorum queues lack a majority of their members for a while.
    QueueLacksMajority,
    /// An unacknowledged batch is visible to a read, and then the only counter with that batch
    /// loses it.
    ShownBatchIsLost,
    /// An operator asks a counter for a backup, possibly during other faults.
    BackupIsTaken,
    /// A counter is restored from its own backup.
    BackupIsRestored,
    /// A coordinator misses a move, and only the queue of a full counter keeps its batches.
    MoveIsMissed,
}

impl Hardship {
    pub(crate) const ALL: [Self; 31] = [
        Self::CounterDies,
        Self::PowerIsLost,
        Self::DiskFails,
        Self::DiskIsFull,
        Self::DiskRots,
        Self::DiskIsLost,
        Self::DiskIsRestored,
        Self::CoordinatorDies,
        Self::ProcessIsPaused,
        Self::BrokerRestarts,
        Self::BrokerForgets,
        Self::BrokerHasAlarm,
        Self::QueueIsDeleted,
        Self::QueueIsPurged,
        Self::ExchangeIsDeleted,
        Self::ConnectionsAreLost,
        Self::BrokerIsCutOff,
        Self::LinkIsCut,
        Self::NetworkIsSlow,
        Self::CounterJoins,
        Self::CounterIsRemoved,
        Self::CounterIsReplaced,
        Self::CounterRunsTwice,
        Self::CoordinatorIsCloned,
        Self::BrokerNodeIsApart,
        Self::BrokerNodeIsDown,
        Self::QueueLacksMajority,
        Self::ShownBatchIsLost,
        Self::BackupIsTaken,
        Self::BackupIsRestored,
        Self::MoveIsMissed,
    ];

    /// The hardship with this name.
    pub(crate) fn named(name: &str) -> Result<Self, String> {
        let mut all = Self::ALL.into_iter();
        let found = all.find(|hardship| format!("{hardship:?}") == name);
        found.ok_or_else(|| format!("the hardships are {:?}", Self::ALL))
    }
}

/// The longest time that something stays broken, in milliseconds.
pub(crate) const BROKEN_MS: u64 = 8_000;
/// The maximum number of disk operations before an injected fault fires.
const OPERATIONS_MAX: u64 = 400;
/// The upper bound of the space drawn for a full disk.
pub(crate) const SPACE_BYTES_MAX: u64 = 20_000;
/// How old a disk image must be for a rollback to be detectable.
pub(crate) const COPY_AGE_MIN: Duration = Duration::from_secs(45);
/// The maximum number of counters.
const COUNTERS_MAX: usize = 5;
/// How long to wait for the consequences of a fault.
pub(crate) const NOTICED_MAX: Duration = Duration::from_secs(20);

impl Hardship {
    /// Whether this fault must not overlap others: either the operator follows a procedure, or the
    /// loss is detectable only while the other counters run.
    fn is_alone(self) -> bool {
        matches!(
            self,
            Self::BackupIsRestored
                | Self::BrokerForgets
                | Self::CounterIsRemoved
                | Self::CounterJoins
                | Self::CounterRunsTwice
                | Self::CoordinatorIsCloned
                | Self::DiskIsRestored
                | Self::DiskRots
                | Self::MoveIsMissed
                | Self::QueueIsPurged
                | Self::ShownBatchIsLost
        )
    }
}

/// Injects the plan's faults one at a time until the run is over. Concurrent calls produce
/// overlapping faults.
pub(crate) async fn inject_faults(cluster: Arc<SimCluster>, plan: &Plan) {
    let world = &cluster.world;
    let coordinators = plan.coordinators;
    let drawn = &plan.hardships;
    while !world.is_over() && !drawn.is_empty() {
        world.pause(plan.between_ms).await;
        let hardship = drawn[world.below(drawn.len() as u64) as usize];
        let (alone, beside) = if hardship.is_alone() {
            (Some(cluster.calm.write().await), None)
        } else {
            (None, Some(cluster.calm.read().await))
        };
        if world.is_over() {
            // The previous loss may not have been repaired yet.
            return;
        }
        let names = if hardship.is_alone() {
            cluster.names()
        } else {
            cluster.names_with_former()
        };
        let name = &names[world.below(names.len() as u64) as usize];
        let coordinator = world.below(coordinators as u64) as usize;
        // A lost publish could leave a visible batch only on the disk that this fault destroys.
        if hardship == Hardship::MoveIsMissed {
            cluster.broker.set_losses(0);
        }
        strike(&cluster, hardship, name, coordinator, coordinators).await;
        cluster.broker.set_losses(plan.losses_per_mille);
        drop((alone, beside));
    }
}

async fn strike(
    cluster: &Arc<SimCluster>,
    hardship: Hardship,
    name: &str,
    coordinator: usize,
    coordinators: usize,
) {
    match hardship {
        Hardship::CounterDies => restart(cluster, name, Death::Process).await,
        Hardship::PowerIsLost => break_disk(cluster, name, DiskFault::Crash).await,
        Hardship::DiskFails => break_disk(cluster, name, DiskFault::Error).await,
        Hardship::DiskIsFull => fill_disk(cluster, name).await,
        Hardship::DiskIsLost if may_lose_disk(cluster, name) => {
            cluster.note_loss(name);
            restart(cluster, name, Death::Disk).await;
        }
        Hardship::DiskRots if may_lose_disk(cluster, name) => rot_disk(cluster, name).await,
        Hardship::ShownBatchIsLost => lose_shown_batch(cluster, name, coordinator).await,
        Hardship::DiskIsRestored => restore_disk(cluster, name).await,
        Hardship::CounterIsRemoved if may_lose_disk(cluster, name) => {
            operator::remove(cluster, name, coordinators).await;
        }
        Hardship::QueueIsDeleted if another_has_all(cluster, name) => {
            cluster.note_loss(name);
            surroundings::delete_queue(cluster, name);
        }
        Hardship::QueueIsPurged if another_has_all(cluster, name) => {
            purge_queue(cluster, name).await;
        }
        Hardship::CounterRunsTwice if another_has_all(cluster, name) => {
            // The first process finds a generation at the broker that it does not know.
            cluster.note_loss(name);
            twins::run_twice(cluster, name).await;
        }
        Hardship::DiskIsLost
        | Hardship::DiskRots
        | Hardship::CounterIsRemoved
        | Hardship::CounterRunsTwice
        | Hardship::QueueIsDeleted
        | Hardship::QueueIsPurged => {}
        Hardship::CoordinatorDies => restart_coordinator(cluster, coordinator).await,
        Hardship::BackupIsTaken => operator::back_up(cluster, name).await,
        Hardship::BackupIsRestored => restores::restore_backup(cluster, name).await,
        Hardship::MoveIsMissed => miss_move(cluster, name, coordinator, coordinators).await,
        Hardship::CounterJoins => join_counter(cluster, coordinators).await,
        Hardship::CounterIsReplaced => {
            let has_room = cluster.names_with_former().len() < COUNTERS_MAX;
            // The operator looks at the state of the cluster first.
            if has_room && cluster.complete().contains_key(name) {
                moves::replace_counter(cluster, name, coordinators).await;
            }
        }
        Hardship::CoordinatorIsCloned => twins::clone_coordinator(cluster, coordinators).await,
        Hardship::BrokerNodeIsApart => surroundings::set_node_apart(cluster).await,
        Hardship::BrokerNodeIsDown => surroundings::stop_node(cluster).await,
        Hardship::QueueLacksMajority => surroundings::take_majority(cluster, name).await,
        Hardship::ProcessIsPaused => surroundings::pause_process(cluster, name, coordinator).await,
        Hardship::BrokerRestarts => surroundings::restart_broker(cluster).await,
        Hardship::BrokerForgets => surroundings::forget(cluster, coordinators).await,
        Hardship::BrokerHasAlarm => surroundings::raise_alarm(cluster).await,
        Hardship::ExchangeIsDeleted => surroundings::delete_exchange(cluster, name),
        Hardship::ConnectionsAreLost => surroundings::disconnect(cluster, name, coordinator),
        Hardship::BrokerIsCutOff => surroundings::cut_off(cluster, name, coordinator).await,
        Hardship::LinkIsCut => surroundings::cut_link(cluster, name, coordinator).await,
        Hardship::NetworkIsSlow => surroundings::slow_down(cluster).await,
    }
}

async fn restart_coordinator(cluster: &SimCluster, coordinator: usize) {
    cluster.kill_coordinator(coordinator, cluster.world.happens(50));
    cluster.world.pause(BROKEN_MS).await;
    cluster.start_coordinator(coordinator);
}

async fn fill_disk(cluster: &SimCluster, name: &str) {
    let world = &cluster.world;
    let fault = DiskFault::Full(world.below(SPACE_BYTES_MAX));
    cluster.break_disk(name, fault, world.below(OPERATIONS_MAX));
    world.pause(BROKEN_MS).await;
    cluster.repair_disk(name);
    world.tell(format_args!("{name} has space"));
}

/// Starts a counter on a disk with a flipped bit. The counter must never answer from damaged data.
/// The operator then replaces the disk.
async fn rot_disk(cluster: &Arc<SimCluster>, name: &str) {
    cluster.check_tasks();
    cluster.kill_counter(name, Death::Process);
    cluster.rot_disk(name);
    cluster.start_counter(name);
    cluster.world.pause(BROKEN_MS).await;
    cluster.note_loss(name);
    restart(cluster, name, Death::Disk).await;
}

async fn restore_disk(cluster: &Arc<SimCluster>, name: &str) {
    let copy = cluster.copy_disk(name);
    sleep(COPY_AGE_MIN).await;
    if may_lose_disk(cluster, name) {
        cluster.note_loss(name);
        cluster.kill_counter(name, Death::Process);
        cluster.replace_disk(name, copy, None);
        cluster.world.pause(BROKEN_MS).await;
        cluster.start_counter(name);
    }
}

async fn purge_queue(cluster: &Arc<SimCluster>, name: &str) {
    let world = &cluster.world;
    // Let a backlog build up in the counter's queue.
    cluster.kill_counter(name, Death::Process);
    world.pause(BROKEN_MS).await;
    if another_has_all(cluster, name) {
        surroundings::purge_queue(cluster, name);
    }
    cluster.start_counter(name);
    // Wait for the repair: the loss would go unnoticed if the next fault stopped the other
    // counters.
    let deadline = Instant::now() + NOTICED_MAX;
    let has_batches = |other: &String| has_batches_of(cluster, name, other, None);
    let is_healed = || cluster.has_all(name) && cluster.names().iter().all(has_batches);
    while !is_healed() && Instant::now() < deadline && !world.is_over() {
        sleep(Duration::from_millis(200)).await;
    }
}

async fn join_counter(cluster: &Arc<SimCluster>, coordinators: usize) {
    if cluster.names().len() < COUNTERS_MAX {
        let mut name = format!("n{}", cluster.world.below(1 << 20));
        // After a move, replica names encode their age. A plain name would count as the oldest.
        if !cluster.former.lock().is_empty() {
            name = cluster.next_replica_name(&name);
        }
        cluster.add_counter(&name);
        cluster.start_counter(&name);
        cluster.world.pause(BROKEN_MS).await;
        operator::name_all(cluster, coordinators).await;
    }
}

pub(crate) async fn restart(cluster: &Arc<SimCluster>, name: &str, death: Death) {
    cluster.check_tasks();
    cluster.kill_counter(name, death);
    cluster.world.pause(BROKEN_MS).await;
    cluster.start_counter(name);
}

/// Breaks a counter's disk at some operation, and restarts the counter after that.
async fn break_disk(cluster: &Arc<SimCluster>, name: &str, fault: DiskFault) {
    cluster.check_tasks();
    let after = cluster.world.below(OPERATIONS_MAX);
    cluster.break_disk(name, fault, after);
    let number = cluster.running(name).map(|running| running.number);
    let deadline = Instant::now() + NOTICED_MAX;
    while !cluster.has_failed(name) && Instant::now() < deadline && !cluster.world.is_over() {
        sleep(Duration::from_millis(100)).await;
    }
    // Promise 6: the process stops by itself.
    if let Some(number) = number.filter(|number| cluster.ignores_failure(name, *number)) {
        sleep(NOTICED_MAX).await;
        if cluster.ignores_failure(name, number) {
            let world = &cluster.world;
            world.violated(format_args!("{name} runs on after a failed write"));
        }
    }
    let death = match fault {
        DiskFault::Crash => Death::Power,
        _ => Death::Process,
    };
    cluster.kill_counter(name, death);
    cluster.world.pause(BROKEN_MS).await;
    cluster.start_counter(name);
}

/// Ends all faults, so that every node runs and is reachable.
pub(crate) async fn heal(cluster: &Arc<SimCluster>, coordinators: usize) {
    cluster.world.tell("all hardship ends");
    cluster.network.heal();
    cluster.broker.set_losses(0);
    cluster.broker.set_alarm(false);
    cluster.broker.set_majority(true, |_| true);
    for name in cluster.names_with_former() {
        cluster.repair_disk(&name);
        if cluster.running(&name).is_none() {
            cluster.start_counter(&name);
        }
    }
    for coordinator in 0..coordinators {
        if cluster.coordinator(coordinator).is_none() {
            cluster.start_coordinator(coordinator);
        }
    }
    sleep(Duration::from_secs(1)).await;
    let is_unproven =
        cluster.relied_on_unnamed.load(Ordering::Relaxed) && cluster.has_no_complete();
    if cluster.is_unrepaired.load(Ordering::Relaxed) || is_unproven {
        operator::repair(cluster, coordinators).await;
    }
}

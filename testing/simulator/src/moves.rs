//! Partitions that move: a new counter takes the place of another one.
//!
//! Invariant: a replaced counter retires when the product's own code decides to, and no other node
//! relies on that counter.

use std::path::Path;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, stream};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::SimCluster;
use crate::hardship::{BROKEN_MS, SPACE_BYTES_MAX};
use crate::machine::RunningCounter;
use crate::operator::name_all;
use headcount_cluster::CoordinatorNode;
use headcount_cluster::partitions::{
    self, ClusterPart, FormerReplica, Parts, Retirements, RetiringReplica, ended_dir,
    follow_changes,
};
use headcount_counter::NotHandedOver;
use headcount_log_amqp::{AmqpOptions, HeardNode, Nodes, Rename, Role};
use headcount_replication::{CounterName, Holders, is_senior_replica, is_younger_replica};
use headcount_runtime::supervisor::{Ended, Task};
use headcount_store::StoreReader;
use headcount_store::disk::sim_disk::DiskFault;

/// The longest time that a directory takes to be renamed or deleted, in milliseconds. Long, so that
/// processes die between the steps of a retirement.
const DIRECTORY_MS: u64 = 4_000;

/// As in `crates/log-amqp/src/peers/announcement.rs`.
const LIVES_FOR: Duration = Duration::from_secs(10);

/// The retirement stage of a replaced counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retirement {
    /// Still running, because other counters may need its data.
    Former,
    /// Stopped permanently. The queue may remain.
    Ended,
    /// Fully removed.
    Removed,
}

impl SimCluster {
    /// The counters that the settings name.
    pub(crate) fn names(&self) -> Vec<String> {
        let former = self.former.lock().clone();
        let mut names = self.names_with_former();
        names.retain(|name| !former.contains_key(name));
        names
    }

    /// Gives the present settings to the counters, and to the coordinators that start from now on.
    pub(crate) fn change_settings(&self) {
        let mut holders = Holders::default();
        let machines = self.counters.lock();
        let former = self.former.lock();
        for (name, machine) in machines
            .iter()
            .filter(|(name, _)| !former.contains_key(*name))
        {
            let name = CounterName::new(name);
            holders
                .present
                .extend(name.map(|name| (name, machine.since)));
        }
        for name in former.keys() {
            let since = machines.get(name).map_or(0, |machine| machine.since);
            holders
                .former
                .extend(CounterName::new(name).map(|name| (name, since)));
        }
        self.settings
            .send_replace(Arc::new([ClusterPart::undivided(holders)]));
    }

    fn next_change(&self) -> usize {
        let last = self
            .counters
            .lock()
            .values()
            .map(|machine| machine.since)
            .max();
        last.unwrap_or(0) + 1
    }

    /// The name of the replica that `counter` gets with the next change.
    pub(crate) fn next_replica_name(&self, counter: &str) -> String {
        format!("{counter}-p0-{}", self.next_change())
    }

    /// Adds the machine of a counter to the settings, as their next change.
    pub(crate) fn add_counter(&self, name: &str) {
        let since = self.next_change();
        self.counters
            .lock()
            .entry(name.to_owned())
            .or_default()
            .since = since;
        self.change_settings();
    }

    /// Whether a complete snapshot of this counter can make every other counter complete. A new
    /// replica cannot complete older replicas until its move has ended.
    pub(crate) fn may_complete_all(&self, name: &str) -> bool {
        let is_older = |other: &String| is_younger_replica(name, other);
        let former = self.former.lock().clone();
        let leaving = former
            .iter()
            .filter(|(_, stage)| **stage != Retirement::Removed);
        let named = self.names();
        let all = named.iter().chain(leaving.map(|(other, _)| other));
        is_senior_replica(name, all, named.len()) || !named.iter().any(is_older)
    }

    /// Records whether a live coordinator omits `name`, a counter that others rely on. After
    /// reconnecting, such a counter cannot prove its completeness, which may leave no counter
    /// complete.
    pub(crate) fn note_if_unnamed(&self, name: &str) {
        let Some(running) = self.running(name) else {
            return;
        };
        let omits = |heard: &HeardNode| {
            let node = &heard.announcement;
            let is_alive = heard.seen_at.elapsed() < LIVES_FOR;
            is_alive
                && node.role == Role::Coordinator
                && !node.named.iter().any(|named| named == name)
        };
        if running.presence.nodes().borrow().values().any(omits) {
            self.relied_on_unnamed.store(true, Ordering::Relaxed);
        }
    }

    /// Whether no counter, current or replaced, is a complete source for the others.
    pub(crate) fn has_no_complete(&self) -> bool {
        let mut running = self.names_with_former().into_iter();
        !running.any(|name| {
            let running = self.running(&name).filter(|_| self.may_complete_all(&name));
            running.is_some_and(|process| process.store.committed().complete())
        })
    }

    /// All counters that have a machine.
    pub(crate) fn names_with_former(&self) -> Vec<String> {
        self.counters.lock().keys().cloned().collect()
    }
}

/// Replaces the counter `name` with a new one. The coordinators get the new list by a restart or a
/// reload, before or after the new counter starts.
pub(crate) async fn replace_counter(cluster: &Arc<SimCluster>, name: &str, coordinators: usize) {
    let world = &cluster.world;
    let number = world.below(1 << 20);
    if cluster.names().len() > 1 && world.happens(25) {
        // A full disk is a common reason for a move. The fault lasts until a restart, or until all
        // faults end.
        cluster.break_disk(
            name,
            DiskFault::FullCopying(world.below(SPACE_BYTES_MAX)),
            1,
        );
    }
    let next = begin_move(cluster, name, &format!("n{number}"));
    if world.happens(50) {
        cluster.start_counter(&next);
        world.pause(BROKEN_MS).await;
    }
    match number % 4 {
        0 => name_all(cluster, coordinators).await,
        way => {
            announce_move(cluster);
            // A change must be safe even if coordinators do not wait for complete counters.
            for coordinator in (0..coordinators).filter(|_| way == 1) {
                rename_at_once(cluster, coordinator);
            }
        }
    }
    cluster.start_counter(&next);
}

/// Changes the settings so that `counter` takes the place of `name`. Returns its name as a replica.
pub(crate) fn begin_move(cluster: &SimCluster, name: &str, counter: &str) -> String {
    let next = cluster.next_replica_name(counter);
    cluster
        .world
        .tell(format_args!("{next} takes the place of {name}"));
    cluster
        .former
        .lock()
        .insert(name.to_owned(), Retirement::Former);
    cluster.add_counter(&next);
    next
}

/// Gives the present settings to the coordinators that run.
pub(crate) fn announce_move(cluster: &SimCluster) {
    cluster.world.tell("the coordinators get the new settings");
    cluster
        .reloaded
        .send_replace(cluster.settings.borrow().clone());
}

/// Switches a coordinator to the new counters before they are complete.
fn rename_at_once(cluster: &SimCluster, coordinator: usize) {
    let Some(running) = cluster.coordinator(coordinator) else {
        return;
    };
    let world = Arc::clone(&cluster.world);
    let settings = cluster.reloaded.subscribe();
    let rename = async move {
        sleep(Duration::from_secs(1)).await;
        let named = settings.borrow()[0].named();
        let client = &running.client;
        let counters = &named.counters;
        world.tell(format_args!("{client} is to name {counters:?}"));
        running.node.rename(named, Rename::Now);
        Ended::Done
    };
    running.supervisor.spawn(Task::Members, rename);
}

/// The coordinator task that applies changed settings.
pub(crate) async fn follow_settings(
    node: Arc<CoordinatorNode>,
    parts: Parts,
    reloaded: watch::Receiver<Parts>,
    amqp: AmqpOptions,
) -> ! {
    let changes = stream::unfold(reloaded, |mut reloaded| async {
        reloaded.changed().await.ok()?;
        let parts = reloaded.borrow_and_update().clone();
        Some((parts, reloaded))
    });
    follow_changes(slice::from_ref(&*node), &parts, changes, &amqp).await
}

/// The task that retires a counter once the settings replace it. `running` is `None` if the process
/// found a retirement mark at startup.
pub(crate) async fn retire(
    cluster: Arc<SimCluster>,
    name: CounterName,
    running: Option<RunningCounter>,
    amqp: AmqpOptions,
) -> Option<!> {
    let mut settings = cluster.settings.subscribe();
    let has_moved = |parts: &Parts| parts[0].former().contains(&name);
    let parts = settings.wait_for(has_moved).await.ok()?.clone();
    let dir = Path::new(name.as_str());
    let found = running
        .as_ref()
        .map_or_else(|| ended_dir(dir), |_| dir.to_owned());
    let mut own = parts[0]
        .replicas_of(&name, dir, |path| path == found)
        .into_iter();
    let own = own.find(|own| own.state != partitions::ReplicaState::Present)?;
    let former = FormerReplica::new(&own, amqp, settings);
    let mut retirements = Retirements::default();
    let disk = Disk { cluster, name };
    match running {
        Some(running) => retirements.begin(former, Retiring { running, disk }),
        None => retirements.resume(former, disk),
    }
    loop {
        let Ok(()) = retirements.step().await;
    }
}

/// The disk of a former counter.
struct Disk {
    cluster: Arc<SimCluster>,
    name: CounterName,
}

/// A replaced counter that is still running.
struct Retiring {
    running: RunningCounter,
    disk: Disk,
}

impl RetiringReplica for Retiring {
    type Data = Disk;
    type Error = !;

    fn nodes(&self) -> Nodes {
        self.running.presence.nodes().borrow().as_ref().clone()
    }

    fn check_handover(
        &self,
        successors: Vec<CounterName>,
        _: bool,
    ) -> BoxFuture<'static, Result<(), NotHandedOver>> {
        let handover = self.running.handover.clone();
        let name = self.disk.name.clone();
        let world = Arc::clone(&self.disk.cluster.world);
        let checked = async move {
            let checked = handover.verify(&successors).await;
            world.tell(format_args!("{name} leaves: {checked:?}"));
            checked
        };
        checked.boxed()
    }

    async fn end(self) -> Result<Disk, !> {
        let Self { running, disk } = self;
        drop(running);
        let cluster = &disk.cluster;
        let name = disk.name.to_string();
        cluster.stop_replica(&name);
        cluster.world.pause(DIRECTORY_MS).await;
        cluster.world.tell(format_args!("{name} has ended"));
        cluster.former.lock().insert(name, Retirement::Ended);
        Ok(disk)
    }

    async fn delete(Disk { cluster, name }: Disk) -> Result<(), !> {
        cluster
            .world
            .tell(format_args!("{name} has no queue any more"));
        cluster.removed.lock().insert(name.to_string());
        cluster.world.pause(DIRECTORY_MS).await;
        cluster.world.tell(format_args!("{name} has moved"));
        cluster
            .former
            .lock()
            .insert(name.to_string(), Retirement::Removed);
        let machine = cluster.counters.lock().remove(name.as_str());
        if let Some(process) = machine.and_then(|machine| machine.process) {
            process.retirement.abort();
        }
        Ok(())
    }
}

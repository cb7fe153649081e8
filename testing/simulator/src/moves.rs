//! Partitions that move: a new counter takes the place of another one.
//!
//! Invariant: a former counter ends by itself, as its node decides, and nobody else relies on it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::SimCluster;
use crate::hardship::BROKEN_MS;
use crate::machine::Death;
use crate::operator::name_all;
use headcount_cluster::PartitionMove;
use headcount_log_amqp::{NamedCounters, Nodes, Rename, Role, Sighting, remove_counter_unless};
use headcount_model::CounterName;
use headcount_runtime::supervisor::Supervisor;
use headcount_store::StoreReader;

/// As in `src/node/former_replica.rs`.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// As in `crates/log-amqp/src/peers/announcement.rs`.
const LIVES_FOR: Duration = Duration::from_secs(10);

/// What has become of a counter whose place another one has taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tenure {
    /// It runs on, because others may need it.
    Former,
    /// It has ended for good. Its queue may remain.
    Ended,
    /// Nothing remains of it.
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

    /// What the settings of a coordinator say about the counters.
    pub(crate) fn named(&self) -> NamedCounters {
        let former = self.former.lock().clone().into_keys();
        NamedCounters {
            counters: successors(self),
            former: former.filter_map(|name| CounterName::new(&name)).collect(),
            layout: None,
        }
    }

    /// Notes if a counter that others rely on hears a coordinator that does not name it. At its
    /// next connection it can't prove that it has everything, and then no counter may be complete.
    pub(crate) fn note_if_unnamed(&self, name: &str) {
        let Some(running) = self.running(name) else {
            return;
        };
        let omits = |it: &Sighting| {
            let (node, is_alive) = (&it.announcement, it.seen_at.elapsed() < LIVES_FOR);
            is_alive && node.role == Role::Coordinator && !node.named.iter().any(|it| it == name)
        };
        if running.presence.nodes().borrow().values().any(omits) {
            self.relied_on_unnamed.store(true, Ordering::Relaxed);
        }
    }

    /// Whether no counter is complete, not even a former one.
    pub(crate) fn has_no_complete(&self) -> bool {
        let mut running = self.names_with_former().into_iter();
        !running.any(|name| {
            self.running(&name)
                .is_some_and(|it| it.store.committed().complete())
        })
    }

    /// All counters that have a machine.
    pub(crate) fn names_with_former(&self) -> Vec<String> {
        self.counters.lock().keys().cloned().collect()
    }
}

/// Changes the counters of the cluster: a new one for `name`. The coordinators get the new names
/// before or after the new counter starts: by a restart, or while they run.
pub(crate) async fn replace_counter(cluster: &Arc<SimCluster>, name: &str, faces: usize) {
    let world = &cluster.world;
    let number = world.below(1 << 20);
    let next = format!("n{number}");
    world.tell(format_args!("{next} takes the place of {name}"));
    cluster.counters.lock().entry(next.clone()).or_default();
    cluster
        .former
        .lock()
        .insert(name.to_owned(), Tenure::Former);
    tokio::spawn(retire(Arc::clone(cluster), name.to_owned()));
    if world.happens(50) {
        cluster.start_counter(&next);
        world.pause(BROKEN_MS).await;
    }
    match number % 4 {
        0 => name_all(cluster, faces).await,
        // To wait for complete counters must not be what makes a change safe.
        way => (0..faces).for_each(|face| {
            tokio::spawn(rename(Arc::clone(cluster), face, way > 1));
        }),
    }
    cluster.start_counter(&next);
}

/// Gives the present names to a coordinator that runs, as `src/node/coordinator.rs` does if it
/// `is_patient`. One that starts has them.
async fn rename(cluster: Arc<SimCluster>, face: usize, is_patient: bool) {
    loop {
        sleep(LOOK_INTERVAL).await;
        let Some(running) = cluster.coordinator(face) else {
            return;
        };
        if running.supervisor.pause().is_on() {
            continue;
        }
        let (named, node) = (cluster.named(), &running.node);
        if is_patient && !node.is_ready_for(&named.counters) {
            node.log.rename(named, Rename::IfNeeded);
            continue;
        }
        let (client, counters, world) = (&running.client, &named.counters, &cluster.world);
        world.tell(format_args!("{client} is to name {counters:?}"));
        return node.log.rename(named, Rename::Now);
    }
}

/// Ends a former counter once nobody needs it, and removes what is left of it.
async fn retire(cluster: Arc<SimCluster>, name: String) {
    let Some(former) = CounterName::new(&name) else {
        return;
    };
    wait_until_over(&cluster, &former).await;
    cluster.former.lock().insert(name.clone(), Tenure::Ended);
    cluster.kill_counter(&name, Death::Process);
    // Its node restarts with each change of the names.
    let why_not = |nodes: &Nodes| {
        let moved = PartitionMove::new(former.clone(), successors(&cluster));
        moved.why_needed(nodes, Instant::now())
    };
    let supervisor = Supervisor::default();
    loop {
        let client = format!("{name}-at-its-end");
        let amqp = cluster.amqp(&client, &supervisor, vec![former.clone()]);
        let removed = remove_counter_unless(amqp, &former, &why_not).await;
        let is_removed = removed.is_ok();
        let world = &cluster.world;
        world.tell(format_args!("{name} has moved: {removed:?}"));
        if is_removed {
            break;
        }
        sleep(RETRY_PAUSE).await;
    }
    cluster.removed.lock().insert(name.clone());
    cluster.counters.lock().remove(&name);
    cluster.former.lock().insert(name, Tenure::Removed);
}

/// The counters that the settings name.
fn successors(cluster: &SimCluster) -> Vec<CounterName> {
    let names = cluster.names();
    let names = names.iter().filter_map(|name| CounterName::new(name));
    names.collect()
}

/// Waits until a former counter may end, which it checks every second.
async fn wait_until_over(cluster: &SimCluster, former: &CounterName) {
    let mut known: Option<(u64, Vec<String>, PartitionMove)> = None;
    let mut told = None;
    loop {
        sleep(LOOK_INTERVAL).await;
        let running = cluster.running(former.as_str());
        let Some(running) = running.filter(|it| !it.supervisor.pause().is_on()) else {
            continue;
        };
        let names = cluster.names();
        // A process that starts with other names knows nothing of the time before.
        let same = known
            .take()
            .filter(|(number, before, _)| *number == running.number && *before == names);
        let mut moved = same.map_or_else(
            || PartitionMove::new(former.clone(), successors(cluster)),
            |(.., moved)| moved,
        );
        let nodes = Arc::clone(&running.presence.nodes().borrow());
        let why = moved.why_needed(&nodes, Instant::now());
        if told.as_ref() != Some(&why) {
            let why = why.as_deref().unwrap_or("nothing, if that lasts");
            cluster.world.tell(format_args!("{former} waits: {why}"));
        }
        told = Some(why);
        if moved.is_settled(&nodes, Instant::now()) {
            let checked = running.handover.check(moved.successors(), false).await;
            cluster
                .world
                .tell(format_args!("{former} leaves: {checked:?}"));
            if checked.is_ok() {
                return;
            }
            moved.unsettle();
        }
        known = Some((running.number, names, moved));
    }
}

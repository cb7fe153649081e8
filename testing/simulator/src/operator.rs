//! The operator of a cluster: follows the manual after a loss, for an orphaned lock, for a backup,
//! and to remove a counter.
//!
//! Invariant: the operator accepts only the losses in the coordinator's plan.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::cluster::SimCluster;
use crate::contents::{acknowledged, lookup};
use crate::hardship::NOTICED_MAX;
use crate::machine::Death;
use crate::moves::Retirement;
use headcount_log_amqp::remove_counter;
use headcount_replication::CounterName;
use headcount_runtime::supervisor::Supervisor;

/// How long counters may heal by themselves.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often the operator polls the counters.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for computing a loss plan.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest that the operator tries.
const EFFORT_MAX: Duration = Duration::from_secs(120);

/// Runs `accept-loss` while no counter is complete, then at each coordinator that misses a batch,
/// since only the publisher may know of that batch. Sets `is_unrepaired` if the broker loses so
/// many messages that no plan is ready in time.
pub(crate) async fn repair(cluster: &SimCluster, coordinators: usize) {
    let is_done = try_to_repair(cluster, coordinators).await;
    cluster.is_unrepaired.store(!is_done, Ordering::Relaxed);
}

async fn try_to_repair(cluster: &SimCluster, coordinators: usize) -> bool {
    let deadline = Instant::now() + EFFORT_MAX;
    while !heals(cluster).await && Instant::now() < deadline {
        // A complete counter may not have noticed its loss yet.
        if !has_source(cluster, cluster.complete().into_keys()) {
            accept(cluster, cluster.world.below(coordinators as u64) as usize).await;
        }
    }
    for coordinator in 0..coordinators {
        while !accept(cluster, coordinator).await {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(PATIENCE).await;
        }
    }
    true
}

/// Waits for a complete counter.
async fn heals(cluster: &SimCluster) -> bool {
    let patient_until = Instant::now() + PATIENCE;
    while !has_source(cluster, cluster.proven()) && Instant::now() < patient_until {
        sleep(LOOK_INTERVAL).await;
    }
    has_source(cluster, cluster.proven())
}

/// Whether one of these complete counters can make all others complete.
fn has_source(cluster: &SimCluster, complete: impl IntoIterator<Item = String>) -> bool {
    complete
        .into_iter()
        .any(|name| cluster.may_complete_all(&name))
}

/// Accepts what a coordinator's plan lists. Returns whether nothing was missing.
async fn accept(cluster: &SimCluster, coordinator: usize) -> bool {
    let Some(node) = cluster.coordinator(coordinator) else {
        return true;
    };
    let plan = match node.coordinator.loss_plan(PLAN_TIMEOUT).await {
        Ok(plan) => plan,
        Err(error) => {
            let world = &cluster.world;
            world.tell(format_args!("operator: no plan: {error}"));
            return false;
        }
    };
    let removed = cluster.removed.lock().clone();
    if let Some(name) = plan.silent.iter().find(|name| removed.contains(*name)) {
        // The broker lost its disk before this coordinator had noticed the removal.
        delete_queues(cluster, name).await;
        return false;
    }
    // A retired counter may stay silent: the others had all its data when it retired.
    let former = cluster.former.lock().clone();
    let has_ended = |name: &String| former.get(name) == Some(&Retirement::Ended);
    if !plan.silent.iter().all(has_ended) || !plan.not_yet.is_empty() {
        // A counter that does not answer may have what the others lack.
        return false;
    }
    if plan.missing.is_empty() && has_source(cluster, cluster.complete().into_keys()) {
        return true;
    }
    let named = plan.loss_ids.iter();
    let named = named.filter_map(|(name, loss)| Some((CounterName::new(name)?, *loss)));
    let counters: Vec<_> = named.collect();
    let accepted = node.coordinator.accept_loss(&plan.missing, &counters).await;
    let accepted = accepted.map(|_| ());
    cluster.world.tell(format_args!(
        "operator: accepts {:?} at {coordinator} and completes {:?}: {accepted:?}",
        plan.missing, plan.loss_ids
    ));
    false
}

/// Deletes the founding lock and the counters' generation locks, if a lost broker node has orphaned
/// them (docs/cluster/repairs.md). The spend lock must recover without an operator.
pub(crate) fn delete_orphaned_locks(cluster: &SimCluster) {
    let counters = cluster.names_with_former().into_iter();
    let locks = counters.map(|name| format!("headcount.generation-lock.{name}"));
    for lock in locks.chain(["headcount.founding-lock".to_owned()]) {
        if cluster.broker.is_orphan(&lock) {
            let world = &cluster.world;
            world.tell(format_args!("operator: deletes the orphaned {lock}"));
            cluster.broker.delete_queue(&lock);
        }
    }
}

/// Requests a backup. The counter must either refuse or have all data acknowledged so far.
pub(crate) async fn back_up(cluster: &SimCluster, name: &str) {
    let (world, Some(running)) = (&cluster.world, cluster.running(name)) else {
        return;
    };
    let before: Vec<_> = acknowledged(&world.ledger.lock()).collect();
    world.tell(format_args!("operator: asks {name} for a backup"));
    let prepared = running.supervisor.pause().clone().hold_up(async {
        let prepared = running.backups.prepare().await;
        running.life.check().await;
        prepared
    });
    let prepared = timeout(NOTICED_MAX, prepared).await;
    world.tell(format_args!("operator: backup of {name}: {prepared:?}"));
    if !matches!(prepared, Ok(Ok(()))) {
        return;
    }
    // A store that cannot be read makes no backup.
    let has = lookup(&running.store);
    let lacks = |(group, id): &(_, String)| has(group, id) == Some(false);
    if let Some((group, id)) = before.into_iter().filter(lacks).min() {
        world.violated(format_args!("the backup of {name} lacks {group}/{id}"));
    }
}

/// Restarts the coordinators one by one, with the current list of counters.
pub(crate) async fn name_all(cluster: &SimCluster, coordinators: usize) {
    for coordinator in 0..coordinators {
        cluster.kill_coordinator(coordinator, false);
        cluster.start_coordinator(coordinator);
        sleep(LOOK_INTERVAL).await;
    }
}

/// Removes a counter: it stops, no coordinator names it any more, and its queues are deleted.
pub(crate) async fn remove(cluster: &SimCluster, name: &str, coordinators: usize) {
    cluster.kill_counter(name, Death::Process);
    cluster.counters.lock().remove(name);
    cluster.change_settings();
    cluster.removed.lock().insert(name.to_owned());
    name_all(cluster, coordinators).await;
    delete_queues(cluster, name).await;
}

/// Runs `remove-counter` until it succeeds.
async fn delete_queues(cluster: &SimCluster, name: &str) {
    let Some(counter) = CounterName::new(name) else {
        return;
    };
    let deadline = Instant::now() + EFFORT_MAX;
    while Instant::now() < deadline {
        let supervisor = Supervisor::default();
        let amqp = cluster.amqp("operator", &supervisor, Vec::new());
        let removed = remove_counter(amqp, &counter, &|_| None).await;
        let is_removed = removed.is_ok();
        cluster
            .world
            .tell(format_args!("operator: removes {name}: {removed:?}"));
        if is_removed {
            return;
        }
        sleep(PATIENCE).await;
    }
    cluster
        .world
        .violated(format_args!("{name} cannot be removed"));
}

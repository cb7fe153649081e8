//! Faults that last, and what clients see of them once they have lasted a few seconds.
//!
//! Invariant: while one counter answers, a default count is prompt, and it is exact if and only if
//! the coordinator is ready for reads. A post is prompt if and only if the coordinator is ready for
//! writes. Reads leave nothing in the queue of a counter that is down.

use std::sync::Arc;
use std::time::Duration;

use lapin::Direction;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::clients;
use crate::cluster::{RunningCoordinator, SimCluster, coordinator_name};
use crate::machine::Death;
use crate::surroundings::queue_of;
use headcount_checker::{Consistency, Read, What, api};

/// After this time, a cluster must have noticed a fault.
const NOTICE_MAX: Duration = Duration::from_secs(7);
/// The longest that a prompt request takes.
const PROMPT_MAX: Duration = Duration::from_secs(1);
/// How often each coordinator is examined during a fault, and the pause before each time.
const SAMPLES: usize = 4;
const SAMPLE_PAUSE_MAX_MS: u64 = 4_000;
const BOTH_WAYS: &[Direction] = &[Direction::ToNode, Direction::ToClient];

/// What happens to the cluster, apart from counters that go down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastingFault {
    Nothing,
    Alarm,
    BrokerStops,
    /// The broker falls silent for all coordinators.
    CoordinatorsAreCutOff,
    /// The counter that stays up still answers, but gets nothing from the broker.
    SurvivorIsCutOff,
    /// The queue of that counter confirms nothing.
    QueueLacksMajority,
    /// A coordinator needs a majority of the counters for its startup read.
    CoordinatorRestarts,
}

impl LastingFault {
    const ALL: [Self; 7] = [
        Self::Nothing,
        Self::Alarm,
        Self::BrokerStops,
        Self::CoordinatorsAreCutOff,
        Self::SurvivorIsCutOff,
        Self::QueueLacksMajority,
        Self::CoordinatorRestarts,
    ];
}

/// Breaks a cluster that is well, except for one counter, and examines its coordinators. The caller
/// must heal the cluster.
pub(crate) async fn endure(cluster: &Arc<SimCluster>, coordinators: usize) {
    let world = &cluster.world;
    let mut others = cluster.names();
    let survivor = others.remove(world.below(others.len() as u64) as usize);
    others.retain(|_| world.happens(70));
    for name in &others {
        take_down(cluster, name, coordinators);
    }
    let fault = LastingFault::ALL[world.below(LastingFault::ALL.len() as u64) as usize];
    world.tell(format_args!("for long: {fault:?}, and {others:?} are down"));
    let cut_off = begin(cluster, fault, &survivor, coordinators);
    if fault == LastingFault::QueueLacksMajority {
        // Default reads may use another counter's queue, so the time to notice begins with the
        // first barrier for all queues.
        for node in (0..coordinators).filter_map(|number| cluster.coordinator(number)) {
            read_strongly(&node).await;
        }
    }
    sleep(NOTICE_MAX).await;
    for _ in 0..SAMPLES {
        for coordinator in 0..coordinators {
            let depth = |name: &String| cluster.broker.depth(&queue_of(name));
            // Without posts, a queue still gets the sentinels of earlier ones.
            let before: usize = others.iter().map(depth).sum();
            let is_exact = examine_reads(cluster, coordinator).await;
            if fault == LastingFault::Nothing && !is_exact {
                world.violated("one complete counter and the broker give no exact answer");
            }
            if others.iter().map(depth).sum::<usize>() > before + others.len() * coordinators {
                world.violated("reads fill the queue of a counter that is down");
            }
        }
        world.pause(SAMPLE_PAUSE_MAX_MS).await;
    }
    for coordinator in 0..coordinators {
        examine_posts(cluster, coordinator, fault).await;
    }
    for client in cut_off {
        cluster.broker.cut(&client, &[]);
    }
    if fault == LastingFault::BrokerStops {
        cluster.broker.start();
    }
}

/// Kills a counter, or makes it fall silent for the coordinators while it still consumes.
fn take_down(cluster: &SimCluster, name: &str, coordinators: usize) {
    if cluster.world.happens(60) {
        cluster.check_tasks();
        cluster.kill_counter(name, Death::Process);
    } else {
        for coordinator in 0..coordinators {
            cluster.network.cut(&coordinator_name(coordinator), name);
        }
    }
}

/// Begins `fault`. Returns the clients that it cuts off from the broker.
fn begin(
    cluster: &SimCluster,
    fault: LastingFault,
    survivor: &str,
    coordinators: usize,
) -> Vec<String> {
    let broker = &cluster.broker;
    let mut cut_off = Vec::new();
    match fault {
        LastingFault::Nothing => {}
        LastingFault::Alarm => broker.set_alarm(true),
        LastingFault::BrokerStops => broker.stop(),
        LastingFault::CoordinatorsAreCutOff => {
            let running = (0..coordinators).filter_map(|number| cluster.coordinator(number));
            cut_off.extend(running.map(|node| node.client));
        }
        LastingFault::SurvivorIsCutOff => {
            cut_off.extend(cluster.process(survivor).map(|process| process.client));
        }
        LastingFault::QueueLacksMajority => {
            broker.set_majority(false, |queue| queue == queue_of(survivor));
        }
        LastingFault::CoordinatorRestarts => {
            cluster.kill_coordinator(0, false);
            cluster.start_coordinator(0);
        }
    }
    for client in &cut_off {
        broker.cut(client, BOTH_WAYS);
    }
    cut_off
}

async fn is_ready(node: &RunningCoordinator, purpose: &str) -> bool {
    let path = format!("/readyz?for={purpose}");
    node.run(node.routes.get(&path)).await.0 == 200
}

/// Sends default counts, and a strong one in between, to a coordinator that a counter has answered
/// for seconds. Returns whether they were exact.
pub(crate) async fn examine_reads(cluster: &SimCluster, coordinator: usize) -> bool {
    const COUNTS: usize = 6;
    let Some(node) = cluster.coordinator(coordinator) else {
        return false;
    };
    let mut are_exact = true;
    for _ in 0..COUNTS {
        are_exact &= examine_count(cluster, coordinator, &node).await;
        read_strongly(&node).await;
    }
    are_exact
}

/// Sends a barrier to every counter that consumes.
async fn read_strongly(node: &RunningCoordinator) {
    let strong = "/items/t0/count?consistency=strong&timeout_ms=100";
    node.run(node.routes.get(strong)).await;
}

async fn examine_count(cluster: &SimCluster, face: usize, node: &RunningCoordinator) -> bool {
    let world = &cluster.world;
    let was_ready = is_ready(node, "reads").await;
    let begun = world.ledger.lock().begin(Read {
        face,
        life: node.number,
        what: What::Counts(vec!["t0".to_owned()]),
        consistency: Consistency::Session,
        after: None,
        timeout_ms: 5_000,
    });
    let began = Instant::now();
    let (status, body) = node.run(node.routes.get("/items/t0/count")).await;
    let took = began.elapsed();
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    let Some(answer) = api::parse(&json, &begun.read.what).filter(|_| took <= PROMPT_MAX) else {
        world.violated(format_args!("a count gets {status} {json} after {took:?}"));
        return false;
    };
    if is_ready(node, "reads").await == was_ready && answer.exact != was_ready {
        world.violated(format_args!("ready for reads: {was_ready}, but {json}"));
    }
    if let Err(violation) = clients::judge(world, &begun, &answer, api::flags(&json)) {
        world.violated(violation);
    }
    answer.exact
}

async fn examine_posts(cluster: &SimCluster, coordinator: usize, fault: LastingFault) {
    let Some(node) = cluster.coordinator(coordinator) else {
        return;
    };
    let was_ready = is_ready(&node, "writes").await;
    let began = Instant::now();
    let is_acknowledged = clients::post_one(cluster, coordinator).await;
    let is_prompt = is_acknowledged && began.elapsed() <= PROMPT_MAX;
    // A queue that gets no barriers shows its fault only to a post, and then in readiness.
    let is_ready = is_ready(&node, "writes").await;
    if is_ready == was_ready && is_prompt != is_ready {
        let why = format!("ready for writes: {is_ready}, prompt: {is_prompt}, in {fault:?}");
        cluster.world.violated(why);
    }
}

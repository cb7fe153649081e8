//! Clients that spend against hard limits at all coordinators, and the last checks of their spends.
//!
//! Invariant: the checker judges every answer. Once the faults have ended, every coordinator
//! admits, repeats and refuses spends, also after the lock's holder has been taken away.

mod duels;
mod faults;
mod forwarding;
mod handovers;
mod quotas;
mod tally;

use std::future::ready;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::cluster::{RunningCoordinator, SimCluster};
use crate::plan::Plan;
use crate::run::settle;
pub(crate) use forwarding::{Forwarder, coordinator_url};
use handovers::Handover;
use headcount_checker::spends::{Exception, Outcome, SPENDING};
use headcount_checker::{ORIGIN_S, QUARTER_S};
use headcount_replication::Batch;
pub(crate) use quotas::Quotas;
use quotas::{LIMIT, METER, Spend};
pub(crate) use tally::Tally;

/// The quorum queue with the batons of the lock.
const LOCK_QUEUE: &str = "headcount.spend-lock";
const JOURNAL_QUEUE: &str = "headcount.spend-lock.journal";
const CLIENTS_PER_COORDINATOR: usize = 2;
/// All clients spend at the start of such a round, so that few spends make many races.
const ROUND_MS: u64 = 1_000;
/// How late in its round a spend may be sent: about the length of a turn.
const JITTER_MS: u64 = 30;
/// How long clients wait. Some leave during a turn, and most outlast the coordinator's timeout.
const TIMEOUTS_MS: [u64; 6] = [20, 2_000, 20_000, 20_000, 20_000, 20_000];
const LAST_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the clients and the faults of the lock until the run is over, if the plan has spends.
pub(crate) async fn work(cluster: &SimCluster, plan: &Plan) {
    if plan.has_spends {
        let clients = 0..CLIENTS_PER_COORDINATOR * plan.coordinators;
        let clients = clients.map(|number| client(cluster, plan, number % plan.coordinators));
        tokio::join!(join_all(clients), faults::inject(cluster, plan));
    }
}

fn running(cluster: &SimCluster, coordinators: usize) -> Vec<RunningCoordinator> {
    (0..coordinators)
        .filter_map(|number| cluster.coordinator(number))
        .collect()
}

/// A running coordinator that believes that it holds the lock.
fn holder(cluster: &SimCluster, coordinators: usize) -> Option<(usize, RunningCoordinator)> {
    (0..coordinators).find_map(|number| {
        let node = cluster.coordinator(number)?;
        node.spend_lock.as_ref()?.tenure()?;
        Some((number, node))
    })
}

/// Stays with one coordinator, so that a hanging holder does not collect all clients.
async fn client(cluster: &SimCluster, plan: &Plan, coordinator: usize) {
    let world = &cluster.world;
    let mut dice = world.dice();
    while !world.is_over() {
        let rest_ms = ROUND_MS - world.elapsed().as_millis() as u64 % ROUND_MS;
        sleep(Duration::from_millis(rest_ms + dice.below(JITTER_MS))).await;
        let spend = cluster.quotas.lock().draw(&mut dice);
        let limit = Duration::from_millis(dice.of(&TIMEOUTS_MS));
        let outcome = send(cluster, coordinator, spend, limit).await;
        let holder = holder(cluster, plan.coordinators).map(|(_, node)| node.client);
        cluster.quotas.lock().count(outcome, holder);
    }
}

/// Sends one attempt, and has the checker judge the answer.
async fn send(cluster: &SimCluster, coordinator: usize, spend: Spend, limit: Duration) -> Outcome {
    let world = &cluster.world;
    let Some(node) = cluster.coordinator(coordinator) else {
        return Outcome::Unknown;
    };
    // The reads of a cloned coordinator may lack acknowledged readings.
    let excuse_clones = || {
        if world.is_lenient() {
            cluster.quotas.lock().allow(spend, Exception::Loss);
        }
    };
    excuse_clones();
    let attempt = cluster.quotas.lock().attempt(spend);
    let body = stream::once(ready(Ok(Bytes::from(spend.body().to_string()))));
    let answer = timeout(limit, node.run(node.routes.post(spend.route(), body))).await;
    excuse_clones();
    let request = format!("spender at {coordinator}: {spend}");
    let Some((status, body)) = answer.ok().filter(|_| !node.life.is_over()) else {
        world.tell(format_args!("{request}: no answer"));
        return Outcome::Unknown;
    };
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    let Some(outcome) = Outcome::parse(status, &json) else {
        world.violated(format_args!("{request} gets {status} {json}"));
        return Outcome::Unknown;
    };
    match outcome {
        Outcome::Unknown => world.tell(format_args!("{request}: {}", json["detail"])),
        decided => world.tell(format_args!("{request}: {decided:?}")),
    }
    if let Err(violation) = cluster.quotas.lock().judge(spend, attempt, outcome) {
        world.violated(format_args!("{spend}: {violation}"));
    }
    outcome
}

/// Checks a cluster that has recovered from its faults.
pub(crate) async fn check_end(cluster: &SimCluster, coordinators: usize) {
    settle(cluster, async || is_settled(cluster, coordinators).await).await;
    for handover in Handover::ALL {
        if cluster.world.has_failed() {
            return;
        }
        handover.check(cluster, coordinators).await;
        settle(cluster, async || is_settled(cluster, coordinators).await).await;
    }
    cluster.check_tasks();
}

async fn is_settled(cluster: &SimCluster, coordinators: usize) -> Result<(), String> {
    for coordinator in 0..coordinators {
        decides(cluster, coordinator).await?;
    }
    verify_stored(cluster).await
}

/// Uses up a new quota of each tenant, repeats that spend, and asks for more.
async fn decides(cluster: &SimCluster, coordinator: usize) -> Result<(), String> {
    for tenant in 0..SPENDING.len() {
        let [whole, excess] = cluster.quotas.lock().of_new_quota(tenant, [LIMIT, 1]);
        for (spend, expected) in [
            (whole, Outcome::New(LIMIT)),
            (whole, Outcome::Repeat(LIMIT)),
            (excess, Outcome::Refused(LIMIT)),
        ] {
            let outcome = send(cluster, coordinator, spend, LAST_TIMEOUT).await;
            if outcome != expected {
                return Err(format!("{spend} gets {outcome:?} at {coordinator}"));
            }
        }
    }
    Ok(())
}

/// Compares the stored readings with the answers that the clients got.
async fn verify_stored(cluster: &SimCluster) -> Result<(), String> {
    let node = cluster.coordinator(0).ok_or("no coordinator")?;
    let mut readings = Vec::new();
    let to = ORIGIN_S + QUARTER_S;
    for tenant in SPENDING {
        let query = format!("meter={METER}&from={ORIGIN_S}&to={to}&consistency=strong&limit=10000");
        let path = format!("/items/{tenant}/readings?{query}");
        let (status, body) = node.run(node.routes.get(&path)).await;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let is_whole = json["exact"] == true && json["next_cursor"].is_null();
        let listed = json["readings"].as_array().filter(|_| is_whole);
        readings.extend_from_slice(listed.ok_or_else(|| format!("{path} gets {status} {json}"))?);
    }
    if let Some(name) = cluster.names().iter().find(|name| !cluster.has_all(name)) {
        return Err(format!("{name} lacks an acknowledged spend"));
    }
    let verified = cluster.quotas.lock().verify(&readings);
    verified.inspect_err(|violation| cluster.world.violated(violation))
}

/// Whether a batch has the reading of a spend.
pub(crate) fn are_in(batch: &Batch) -> bool {
    let mut tenants = batch.items().tenants();
    tenants.any(|tenant| SPENDING.contains(&tenant.as_str()))
}

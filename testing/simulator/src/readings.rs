//! Clients that post readings, correct and void them, and read their sums and lists.
//!
//! Invariant: at the end, every post is acknowledged, all stores have the same versions with
//! matching lines and summaries, and every coordinator returns the correct sum and list.

use serde_json::Value;
use tokio::time::timeout;

use crate::clients::POST_TIMEOUT;
use crate::cluster::SimCluster;
use crate::deletions::request;
use crate::plan::Plan;
use headcount_checker::READ_TURNS;
use headcount_model::ReadingBatch;
use headcount_store::StoreReader;
use headcount_store::disk::{count_orphans, is_ledger_right};

/// The longest pause between two requests of a client, in milliseconds.
const PAUSE_MS: u64 = 600;

/// Runs two clients until the run is over, if the plan has readings.
pub(crate) async fn work(cluster: &SimCluster, plan: &Plan) {
    let world = &cluster.world;
    let client = async || {
        let mut dice = world.dice();
        while !world.is_over() {
            world.pause(PAUSE_MS).await;
            let coordinator = dice.below(plan.coordinators as u64) as usize;
            let done = if dice.below(3) == 0 {
                let quarter = u32::from(plan.has_expiry && dice.below(3) > 0);
                read(cluster, coordinator, dice.below(READ_TURNS), quarter).await
            } else {
                let number = world.ledger.lock().readings.draw(&mut dice);
                // Also a late retry of any post.
                let retried = dice.below(number as u64 + 1) as usize;
                post(cluster, coordinator, number)
                    .await
                    .and(post(cluster, coordinator, retried).await)
            };
            world.tell(format_args!(
                "writer of readings at {coordinator}: {done:?}"
            ));
        }
    };
    if plan.has_readings {
        tokio::join!(client(), client());
    }
}

async fn post(cluster: &SimCluster, coordinator: usize, number: usize) -> Result<(), String> {
    let node = cluster.coordinator(coordinator).ok_or("no coordinator")?;
    let (path, body) = cluster.world.ledger.lock().readings.request(number);
    match request(&node, path, Some(body.to_string()))
        .await
        .ok_or("no answer")?
    {
        (200, _) => cluster.world.ledger.lock().readings.acknowledge(number),
        (503, json) => return Err(json["detail"].to_string()),
        (status, json) => cluster
            .world
            .violated(format_args!("{path} gets {status} {json}")),
    }
    Ok(())
}

/// Reads a period that begins with `quarter`. Only the quarter-hour 0 ever expires.
async fn read(
    cluster: &SimCluster,
    coordinator: usize,
    turn: u64,
    quarter: u32,
) -> Result<(), String> {
    let world = &cluster.world;
    let node = cluster.coordinator(coordinator).ok_or("no coordinator")?;
    let (begun, was_lenient) = (
        world.ledger.lock().readings.begin_at(turn, quarter),
        world.is_lenient(),
    );
    let answer = timeout(POST_TIMEOUT, node.run(node.routes.get(&begun.path))).await;
    let (status, body) = answer
        .ok()
        .filter(|_| !node.life.is_over())
        .ok_or("no answer")?;
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    if status == 503 || was_lenient || world.is_lenient() {
        return Err(json["detail"].to_string());
    }
    let judged = match status {
        410 => world.ledger.lock().readings.judge_refusal(&begun),
        _ => world.ledger.lock().readings.judge(&begun, &json),
    };
    judged.inspect_err(|why| world.violated(why))
}

/// Posts again what is not acknowledged, and checks every store and coordinator.
///
/// # Errors
/// Fails while the stores or coordinators have not converged.
pub(crate) async fn is_settled(cluster: &SimCluster, coordinators: usize) -> Result<(), String> {
    let open = cluster.world.ledger.lock().readings.open();
    for number in open {
        post(cluster, 0, number).await?;
    }
    for coordinator in 0..coordinators {
        for turn in 0..READ_TURNS {
            for quarter in 0..2 {
                read(cluster, coordinator, turn, quarter).await?;
            }
        }
    }
    let mut common = None;
    for name in cluster.names() {
        let store = cluster
            .running(&name)
            .ok_or(format!("{name} has ended"))?
            .store;
        let versions = store
            .snapshot()
            .and_then(|snapshot| snapshot.readings.collect::<Result<Vec<_>, _>>());
        let parts = versions.map_err(|error| error.to_string())?;
        let versions = ReadingBatch::from_iter(parts.iter().flat_map(ReadingBatch::iter));
        if !matches!(
            (is_ledger_right(&store), count_orphans(&store)),
            (Ok(true), Ok(0))
        ) {
            return Err(format!("{name} has other totals than facts"));
        } else if common
            .replace(versions)
            .is_some_and(|previous| Some(previous) != common)
        {
            return Err(format!("{name} has other readings"));
        }
    }
    Ok(())
}

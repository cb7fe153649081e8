//! An operator who raises the horizon and purges, while other clients post and read readings.
//!
//! Invariant: at the end every store has the last horizon, and a purge changes no answer.

use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::SimCluster;
use crate::deletions::request;
use crate::plan::Plan;
use headcount_checker::{HORIZONS_S, ORIGIN_S, api};
use headcount_model::Horizon;
use headcount_store::StoreReader;

/// The longest pause between two requests, in milliseconds.
const PAUSE_MS: u64 = 6_000;
/// The time that the last purge is given before it is requested again.
const PURGE_WAIT: Duration = Duration::from_secs(2);

pub(crate) fn horizon_at(time_s: u32) -> Horizon {
    Horizon::at_ms(1_000 * u64::from(time_s))
}

/// Runs the operator until the run is over, if the plan has expiry.
pub(crate) async fn work(cluster: &SimCluster, plan: &Plan) {
    let world = &cluster.world;
    while plan.has_expiry && !world.is_over() {
        world.pause(PAUSE_MS).await;
        let coordinator = world.below(plan.coordinators as u64) as usize;
        // The horizons are spread over the run. Resending an earlier one must not lower the
        // horizon.
        let due = world.elapsed().as_secs() * HORIZONS_S.len() as u64 / plan.work.as_secs();
        let number = due.saturating_sub(world.below(4) / 3) as usize;
        let done = match HORIZONS_S.get(number) {
            Some(before_s) if world.below(3) > 0 => expire(cluster, coordinator, *before_s).await,
            _ => purge(cluster, coordinator).await,
        };
        world.tell(format_args!("expiry at {coordinator}: {done:?}"));
    }
}

async fn post(cluster: &SimCluster, coordinator: usize, path: &str) -> Result<(), String> {
    let node = cluster.coordinator(coordinator).ok_or("no coordinator")?;
    let answer = request(&node, path, Some(String::new())).await;
    let (status, json) = answer.ok_or("no answer")?;
    let outcome = format!("{path} gets {status} {json}");
    match status {
        200 | 202 => return Ok(()),
        503 => {}
        _ => cluster.world.violated(&outcome),
    }
    Err(outcome)
}

async fn expire(cluster: &SimCluster, coordinator: usize, before_s: u32) -> Result<(), String> {
    let ledger = &cluster.world.ledger;
    let raise = |known: &mut u32| *known = before_s.max(*known);
    raise(&mut ledger.lock().readings.horizons.attempted_s);
    let before = api::instant(before_s - ORIGIN_S);
    // The readings have random signs, which the route would take for balances.
    let path = format!("/expire?before={before}&force=true");
    post(cluster, coordinator, &path).await?;
    raise(&mut ledger.lock().readings.horizons.acknowledged_s);
    Ok(())
}

async fn purge(cluster: &SimCluster, coordinator: usize) -> Result<(), String> {
    post(cluster, coordinator, "/purge?readings=true").await
}

/// Raises the horizon to the last one, and purges every store.
///
/// # Errors
/// Describes a condition that does not hold yet.
pub(crate) async fn finish(cluster: &SimCluster) -> Result<(), String> {
    let [.., last_s] = HORIZONS_S;
    expire(cluster, 0, last_s).await?;
    purge(cluster, 0).await?;
    sleep(PURGE_WAIT).await;
    for name in cluster.names() {
        let store = cluster
            .running(&name)
            .ok_or(format!("{name} has ended"))?
            .store;
        let horizon = store.committed().horizon();
        let progress = store.purge_progress();
        if horizon != horizon_at(last_s) || progress.running || progress.problem.is_some() {
            return Err(format!(
                "{name} has {horizon:?}, and its purge is at {progress:?}"
            ));
        }
    }
    Ok(())
}

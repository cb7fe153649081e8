//! `POST /purge`, `GET /purge`.
//!
//! Invariant: a purge changes no count. It concerns all tenants, so a key for some may neither
//! begin nor watch it.

use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::App;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::params::QueryParams;
use crate::response::{Whole, json};
use headcount_coordinator::CounterPurge;
use headcount_model::Partition;

/// The state of the last purge.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "running": true,
    "counters": [{"name": "local", "running": true, "keys_left": 120_000}],
}))]
pub(crate) struct PurgeAnswer {
    /// Whether any counter is still purging.
    running: bool,
    /// Each counter, once for each of its partitions.
    counters: Vec<PurgingCounter>,
}

/// How far a counter is with its last purge since it started.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PurgingCounter {
    /// The name of the counter.
    name: String,
    /// Only with several partitions: the one that is meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = u16, required = false, nullable = false)]
    partition: Option<Partition>,
    /// Whether files are still being rewritten or removed.
    running: bool,
    /// About how many keys are still to be read, erased or not.
    keys_left: u64,
    /// Why the purge did not begin or finish, or why its state is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    problem: Option<String>,
}

/// Begins to remove the data of all erased tenants from the counters' files.
///
/// Responds once the counters have begun; `GET /purge` reports their progress. The purge is
/// complete when none is running and none has had a `problem`, also in this response.
#[utoipa::path(
    post,
    path = "/purge",
    tag = "taking back",
    responses(
        (status = 200, description = "The counters were asked.", body = PurgeAnswer),
        super::ChangeProblems,
        super::KeyProblems,
    ),
)]
pub(crate) async fn post_purge(
    State(app): State<Arc<App>>,
    grant: Grant,
    query: QueryParams,
) -> Result<Whole, Problem> {
    check_unrestricted(&grant)?;
    query.none()?;
    let counters = app.coordinator.purge().await.map_err(Problem::of_change)?;
    tracing::info!("purge requested");
    Ok(answer(counters))
}

/// Reports how far each counter is with its last purge.
#[utoipa::path(
    get,
    path = "/purge",
    tag = "taking back",
    responses(
        (status = 200, description = "The state of the last purge.", body = PurgeAnswer),
        super::KeyProblems,
    ),
)]
pub(crate) async fn get_purge(State(app): State<Arc<App>>, grant: Grant) -> Result<Whole, Problem> {
    check_unrestricted(&grant)?;
    Ok(answer(app.coordinator.purge_progress().await))
}

fn check_unrestricted(grant: &Grant) -> Result<(), Problem> {
    match grant.restricted() {
        None => Ok(()),
        Some(_) => Err(Problem::forbidden(
            "The key is only for some tenants, and a purge concerns all of them.",
        )),
    }
}

fn answer(counters: Vec<CounterPurge>) -> Whole {
    let running = counters.iter().any(|counter| counter.progress.running);
    let counters = counters.into_iter().map(|counter| PurgingCounter {
        name: counter.name,
        partition: counter.partition,
        running: counter.progress.running,
        keys_left: counter.progress.keys_left,
        problem: counter.progress.problem,
    });
    let counters = counters.collect();
    json(&PurgeAnswer { running, counters })
}

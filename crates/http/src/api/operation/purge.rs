//! `POST /purge`, `GET /purge`.
//!
//! Invariant: a purge changes no count. A purge affects all tenants, so a key that is restricted to
//! some tenants may neither start nor watch one.

use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::openapi_types::{ChangeProblems, KeyProblems};
use crate::app::App;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::request::known::{PurgeParams, READINGS};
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

/// The progress of a counter's last purge since the counter started.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PurgingCounter {
    /// The name of the counter.
    name: String,
    /// The counter's partition; absent if the service has only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = u16, required = false, nullable = false)]
    partition: Option<Partition>,
    /// Whether files are still being rewritten or removed.
    running: bool,
    /// The approximate number of keys left to scan, erased or not.
    keys_left: u64,
    /// Why the purge did not begin or finish, or why its state is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    problem: Option<String>,
    /// Present if that problem is a lack of disk space.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    lacks_space: bool,
}

/// Begins to remove the data of all erased tenants from the counters' files.
///
/// Responds once the counters have started; `GET /purge` reports their progress. The purge is
/// complete when no counter is `running` and no response, including this one, has reported a
/// `problem`.
#[utoipa::path(
    post,
    path = "/purge",
    tag = "taking back",
    params(PurgeParams),
    responses(
        (status = 200, description = "The counters were asked.", body = PurgeAnswer),
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_purge(
    State(app): State<Arc<App>>,
    grant: Grant,
    query: QueryParams,
) -> Result<Whole, Problem> {
    grant.check_unrestricted("a purge")?;
    query.only(PurgeParams::ALL)?;
    let readings = query.flag(READINGS)?;
    let coordinator = &app.coordinator;
    let begun = if readings {
        coordinator.purge_readings().await
    } else {
        coordinator.purge().await
    };
    let counters = begun.map_err(Problem::of_change)?;
    tracing::info!(readings, "purge requested");
    Ok(answer(counters))
}

/// Reports the progress of each counter's last purge.
#[utoipa::path(
    get,
    path = "/purge",
    tag = "taking back",
    params(PurgeParams),
    responses(
        (status = 200, description = "The state of the last purge.", body = PurgeAnswer),
        (
            status = 400,
            description = "`readings` is neither true nor false.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        KeyProblems,
    ),
)]
pub(crate) async fn get_purge(
    State(app): State<Arc<App>>,
    grant: Grant,
    query: QueryParams,
) -> Result<Whole, Problem> {
    grant.check_unrestricted("a purge")?;
    let readings = query.flag(READINGS)?;
    let mut counters = app.coordinator.purge_progress().await;
    for CounterPurge { progress, .. } in &mut counters {
        if readings && !progress.readings {
            let why = "no purge of readings has finished since its start";
            progress.problem.get_or_insert_with(|| why.to_owned());
        }
    }
    Ok(answer(counters))
}

fn answer(counters: Vec<CounterPurge>) -> Whole {
    let running = counters.iter().any(|counter| counter.progress.running);
    let counters = counters.into_iter().map(|counter| PurgingCounter {
        name: counter.name,
        partition: counter.partition,
        running: counter.progress.running,
        keys_left: counter.progress.keys_left,
        problem: counter.progress.problem,
        lacks_space: counter.progress.lacks_space,
    });
    let counters = counters.collect();
    json(&PurgeAnswer { running, counters })
}

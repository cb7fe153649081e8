//! `GET /healthz`, `GET /readyz`, `GET /metrics`.
//!
//! Invariant: `/readyz?for=writes` is 200 only while posts are accepted without a wait,
//! `/readyz?for=reads` only while the coordinator has no doubt that reads are exact, and `/readyz`
//! only while both hold. Write readiness queries no remote counter, and no readiness check waits
//! for an unresponsive counter.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

use super::gauges;
use crate::api::clock;
use crate::api::openapi_types::KeyProblems;
use crate::app::App;
use crate::backlog;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::known::{FOR, ReadyParams};
use crate::request::params::QueryParams;
use crate::response::{Whole, json};
use headcount_coordinator::{CounterInfo, LogOutage, ReadDoubt};
use headcount_model::Partition;
use headcount_replication::NOT_RESTORED;
use headcount_runtime::supervisor::UnaskedEnd;

/// The paths that are served even when the limit of connections is reached.
pub(crate) const PROBES: [&str; 3] = ["/healthz", "/readyz", "/metrics"];

/// Maximum number of partitions listed in an error message.
const PARTITIONS_NAMED_MAX: usize = 16;

const BROKER_FAILED: &str = "An operation on the broker failed";

const UNHEARD: &str =
    "Posts wait up to 2 s, because other coordinators may not have heard of this one yet";

/// The status of a healthy node.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({"status": "ok"}))]
pub(crate) struct Health {
    /// Always `ok`.
    status: &'static str,
}

/// Returns 200 while the process runs.
#[utoipa::path(
    get,
    path = "/healthz",
    tag = "operation",
    responses((status = 200, description = "The process runs.", body = Health)),
    security(()),
)]
pub(crate) async fn healthz() -> Whole {
    json(&Health { status: "ok" })
}

/// What a node must be ready for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Writes,
    Reads,
    Both,
}

impl Purpose {
    pub(crate) fn parse(query: &QueryParams) -> Result<Self, Problem> {
        query.only(ReadyParams::ALL)?;
        match query.one(FOR)? {
            None => Ok(Self::Both),
            Some("writes") => Ok(Self::Writes),
            Some("reads") => Ok(Self::Reads),
            Some(_) => Err(Problem::invalid_parameter("for must be writes or reads.")),
        }
    }
}

/// Returns whether this node can accept items and answer reads.
#[utoipa::path(
    get,
    path = "/readyz",
    tag = "operation",
    params(ReadyParams),
    responses(
        (status = 200, description = "The node is ready.", body = Health),
        (
            status = 400,
            description = "The parameter is invalid.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        (
            status = 503,
            description = "The node is not ready. `detail` is the reason.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
    ),
    security(()),
)]
pub(crate) async fn readyz(
    State(app): State<Arc<App>>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    let purpose = Purpose::parse(&query)?;
    if purpose != Purpose::Reads {
        ready_for_writes(&app, &app.coordinator.local_counters().await)?;
    }
    if purpose != Purpose::Writes {
        check_running(&app)?;
        if doubts(&app).next().is_some() {
            ready_for_reads(&app, &app.coordinator.counters().await)?;
        } else {
            let found = app.coordinator.find_counter(keeps_up).await;
            found.map_err(|counters| nobody_keeps_up(counters.iter()))?;
        }
    }
    Ok(json(&Health { status: "ok" }))
}

/// Fails if the node is shutting down.
pub(crate) fn check_running(app: &App) -> Result<(), Problem> {
    if let Some(end) = app.coordinator.unasked_end() {
        return Err(task_ended(&end));
    }
    if app.coordinator.is_leaving() || !app.coordinator.is_open() {
        return Err(going_down());
    }
    Ok(())
}

/// Checks whether posts are accepted. Among `counters`, only in-process counters matter.
fn ready_for_writes(app: &App, counters: &[CounterInfo]) -> Result<(), Problem> {
    check_running(app)?;
    if app.dates_items {
        clock::check()?;
    }
    let log = app.coordinator.log_state();
    if let Some(outage) = log.outage() {
        return Err(log_is_down(app, outage));
    }
    if let Some(name) = log.lagging {
        return Err(Problem::not_ready(format!(
            "Posts are refused because the counter {name} is too far behind. See GET /counters."
        )));
    }
    if app.coordinator.delays_posts() {
        return Err(Problem::not_ready(with_refusal(UNHEARD, (app.refusal)())));
    }
    let local = counters.iter().filter(|counter| counter.url.is_none());
    match local.filter_map(problem_of).next() {
        Some(problem) => Err(Problem::not_ready(problem)),
        None => Ok(()),
    }
}

fn log_is_down(app: &App, outage: LogOutage) -> Problem {
    Problem::not_ready(match outage {
        LogOutage::Disconnected => match (app.refusal)() {
            Some(why) => format!("{BROKER_FAILED}: {why}."),
            None => "The broker cannot be reached.".to_owned(),
        },
        LogOutage::Alarm => {
            "The broker accepts no messages: it is short of memory or disk.".to_owned()
        }
        LogOutage::Unconfirmed => {
            with_refusal("The broker does not confirm messages", (app.refusal)())
        }
    })
}

/// Why default reads are not exact, for each partition where they are not.
fn doubts(app: &App) -> impl Iterator<Item = (Option<Partition>, ReadDoubt)> {
    let parts = app.coordinator.partitions().zip(app.coordinator.parts());
    parts.filter_map(|(partition, part)| Some((partition, part.doubt()?)))
}

/// Checks whether default reads are exact. Of several causes, names the most basic one.
fn ready_for_reads(app: &App, counters: &[CounterInfo]) -> Result<(), Problem> {
    check_running(app)?;
    let doubts = Vec::from_iter(doubts(app));
    let partitions_with = |wanted| {
        let affected = doubts.iter().filter(|(_, doubt)| *doubt == wanted);
        let affected = Vec::from_iter(affected.map(|(partition, _)| *partition));
        (!affected.is_empty()).then(|| for_partitions(affected.into_iter()))
    };
    if let Some(partitions) = partitions_with(ReadDoubt::NotStarted) {
        let not_yet = format!(
            "Startup read not finished{partitions}: earlier acknowledged writes are not known yet"
        );
        let detail = with_refusal(&not_yet, (app.refusal)());
        return Err(Problem::not_ready(detail + &obstacles(counters)));
    }
    if let Some(outage) = app.coordinator.log_state().outage() {
        return Err(log_is_down(app, outage));
    }
    let mut down: BTreeSet<_> = app.coordinator.partitions().collect();
    for counter in counters.iter().filter(|counter| keeps_up(counter)) {
        down.remove(&counter.partition);
    }
    if !down.is_empty() {
        let is_affected = |counter: &&CounterInfo| down.contains(&counter.partition);
        return Err(nobody_keeps_up(counters.iter().filter(is_affected)));
    }
    let why = if let Some(partitions) = partitions_with(ReadDoubt::NoRound) {
        format!("No counter that has all posts gets through its queue in time{partitions}")
    } else if let Some(partitions) = partitions_with(ReadDoubt::Uncovered) {
        format!("No counter has all acknowledged posts{partitions}")
    } else {
        return Ok(());
    };
    let obstacles = obstacles(counters);
    Err(Problem::not_ready(format!(
        "{why}.{obstacles} See GET /counters."
    )))
}

/// Sentences about the first counter that does not answer, and the first that knows of a lack.
fn obstacles(counters: &[CounterInfo]) -> String {
    let silent = counters.iter().find(|counter| counter.status.is_err());
    let silent = silent.map(|counter| format!(" The counter {} does not answer.", counter.name));
    let lacking = counters.iter().find_map(|counter| {
        let lack = counter.status.as_ref().ok()?.lack()?;
        Some(format!(
            " The counter {} may lack items: {lack}.",
            counter.name
        ))
    });
    silent.into_iter().chain(lacking).collect()
}

/// A store that waits for a backup's history may call itself complete, but then has a doubt.
fn is_complete(counter: &CounterInfo) -> bool {
    let status = counter.status.as_ref();
    status.is_ok_and(|status| status.complete && status.doubt.is_none())
}

fn is_not_restored(counter: &CounterInfo) -> bool {
    let status = counter.status.as_ref();
    status.is_ok_and(|status| status.not_restored)
}

/// Formats a suffix such as ` for partitions 0, 3`; empty if the cluster has one partition.
fn for_partitions(partitions: impl Iterator<Item = Option<Partition>>) -> String {
    let all: BTreeSet<Partition> = partitions.flatten().collect();
    let named = all.iter().take(PARTITIONS_NAMED_MAX);
    let named = Vec::from_iter(named.map(Partition::to_string)).join(", ");
    match all.len() {
        0 => String::new(),
        1 => format!(" for partition {named}"),
        2..=PARTITIONS_NAMED_MAX => format!(" for partitions {named}"),
        all => format!(
            " for partitions {named} and {} more",
            all - PARTITIONS_NAMED_MAX
        ),
    }
}

/// Whether a counter is complete and will also apply future posts. An in-process counter cannot
/// fall behind, because posts that it cannot store are never appended.
fn keeps_up(counter: &CounterInfo) -> bool {
    let has_started = counter.status.as_ref().is_ok_and(|status| !status.starting);
    is_complete(counter) && has_started && (counter.url.is_none() || problem_of(counter).is_none())
}

/// The error for when none of `counters` keeps up.
fn nobody_keeps_up<'c>(counters: impl Iterator<Item = &'c CounterInfo> + Clone) -> Problem {
    let partitions = for_partitions(counters.clone().map(|counter| counter.partition));
    let not_restored = counters.clone().find(|counter| is_not_restored(counter));
    let busy = counters.clone().find(|counter| backlog::is_busy(counter));
    let remedy = match (not_restored, busy) {
        (Some(counter), _) => format!("The counter {} is {NOT_RESTORED}", counter.name),
        (None, Some(counter)) => format!("The counter {} is busy with a backlog", counter.name),
        (None, None) => "See GET /counters".to_owned(),
    };
    let nobody =
        || format!("No complete counter answers and accepts deliveries{partitions}. {remedy}.");
    let mut complete = counters.filter(|counter| is_complete(counter));
    Problem::not_ready(complete.find_map(problem_of).unwrap_or_else(nobody))
}

/// Why a counter accepts no deliveries; `None` if it accepts them or does not answer.
fn problem_of(counter: &CounterInfo) -> Option<String> {
    let status = counter.status.as_ref().ok()?;
    let problem = status.problem.as_ref().or(status.disconnected.as_ref())?;
    let name = &counter.name;
    Some(format!(
        "The counter {name} accepts no deliveries: {problem}. Reads continue."
    ))
}

/// Returns the sentence `what`, followed by the broker's error if there is one.
pub(crate) fn with_refusal(what: &str, refusal: Option<String>) -> String {
    match refusal {
        Some(refusal) => format!("{what}. {BROKER_FAILED}: {refusal}."),
        None => format!("{what}."),
    }
}

/// Returns why posts are rejected and why reads cannot be exact. `None` means ready.
pub(crate) fn reasons(app: &App, counters: &[CounterInfo]) -> (Option<String>, Option<String>) {
    let detail = |problem: Problem| problem.kind_and_detail().1;
    let refuses_posts = ready_for_writes(app, counters).err();
    let is_inexact = ready_for_reads(app, counters).err();
    (refuses_posts.map(detail), is_inexact.map(detail))
}

/// The problem of a node that was told to shut down.
pub(crate) fn going_down() -> Problem {
    Problem::not_ready("The node is shutting down.")
}

/// The problem of a node that shuts down because one of its tasks has ended.
pub(crate) fn task_ended(end: &UnaskedEnd) -> Problem {
    Problem::not_ready(format!("The node is shutting down: {end}. See its log."))
}

/// Returns metrics in the Prometheus text format.
#[utoipa::path(
    get,
    path = "/metrics",
    tag = "operation",
    responses(
        (
            status = 200,
            description = "The metrics.",
            body = String,
            content_type = "text/plain",
        ),
        KeyProblems,
    ),
)]
pub(crate) async fn get_metrics(State(app): State<Arc<App>>) -> Response {
    let counters = app.coordinator.counters().await;
    counters.iter().for_each(gauges::report);
    gauges::report_process(&counters);
    gauges::report_backups(app.last_backup_ms(&counters), app.followed_backup_ms());
    let (refuses_posts, inexact_reason) = reasons(&app, &counters);
    gauges::report_ready(refuses_posts.is_none(), inexact_reason.is_none());
    app.coordinator.report();
    let rendered = (app.render_metrics)();
    let text = gauges::without_others(&rendered, &counters);
    metrics_text(text + &gauges::incomplete(&counters) + &gauges::key_expiry(&app.keys))
}

/// Creates the response with rendered metrics.
pub(crate) fn metrics_text(rendered: String) -> Response {
    let headers = [(
        header::CONTENT_TYPE,
        "text/plain; version=0.0.4; charset=utf-8",
    )];
    (headers, rendered).into_response()
}

#[cfg(test)]
mod tests {
    use crate::Routes;
    use crate::routing::routes::tests::{app, by_router, call};
    use headcount_coordinator::LogState;

    /// The statuses of `/readyz` without a parameter, for writes and for reads.
    async fn statuses(routes: &Routes) -> [u16; 3] {
        let mut statuses = [0; 3];
        for (status, query) in statuses.iter_mut().zip(["", "?for=writes", "?for=reads"]) {
            let path = format!("/readyz{query}");
            let answer = call(routes, "GET", &path, &[], "").await;
            *status = answer.status().as_u16();
        }
        statuses
    }

    #[tokio::test]
    async fn a_node_can_be_ready_for_writes_or_for_reads_alone() {
        let app = app().await;
        let routes = by_router(app.clone());
        let [coordinator] = app.coordinator.parts() else {
            panic!("one partition");
        };
        assert_eq!(statuses(&routes).await, [200; 3]);
        let well = LogState::default;
        let behind = Some("c".to_owned());
        for state in [
            LogState {
                connected: false,
                ..well()
            },
            LogState {
                writable: false,
                ..well()
            },
            LogState {
                confirms: false,
                ..well()
            },
            LogState {
                lagging: behind,
                ..well()
            },
        ] {
            coordinator.set_log_state(state.clone());
            let reads = if state.lagging.is_some() { 200 } else { 503 };
            assert_eq!(statuses(&routes).await, [503, 503, reads], "{state:?}");
        }
        coordinator.set_log_state(well());
        coordinator.remove_member("c");
        assert_eq!(statuses(&routes).await, [503, 200, 503], "nobody answers");
        coordinator.close();
        assert_eq!(statuses(&routes).await, [503; 3]);
    }

    #[tokio::test]
    async fn another_purpose_is_refused() {
        let routes = by_router(app().await);
        for query in ["for=both", "for=", "for=writes&for=writes", "fro=writes"] {
            let path = format!("/readyz?{query}");
            let answer = call(&routes, "GET", &path, &[], "").await;
            assert_eq!(answer.status(), 400, "{query}");
        }
    }
}

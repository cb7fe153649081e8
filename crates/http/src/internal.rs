//! The HTTP API of a counter node: the RPCs of other nodes, and probes and metrics for its
//! operator.
//!
//! Invariant: every answer states its coverage. Everything here that waits or streams is bounded. A
//! request that is meant for another counter is rejected. In a cluster with several partitions, a
//! node has a counter for each one that it holds.
//!
//! [`headcount_rpc::messages`] defines the bodies.

#[path = "internal_counts.rs"]
mod counts;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use super::auth::{self, Guard};
use super::body::{Bodies, BodyLimits};
use super::caller::Caller;
use super::error::Problem;
use super::health::Purpose;
use super::options::QueryParams;
use super::room::Client;
use super::{
    Backups, BrokerRefusal, Routes, ServedCounters, Whole, backup, framed, gauges, health,
};
use headcount_auth::{BODY_HEADER, ClusterSecret, body_hash};
use headcount_coordinator::CounterInfo;
use headcount_rpc::messages::{
    CONTAINS_PATH, COUNTER_HEADER, COUNTS_PATH, GROWTH_PATH, LIST_PATH, Message, NODE_COUNTS_PATH,
    Request as Asked, SNAPSHOT_PATH, STATUS_PATH, WAIT_MAX,
};
use headcount_rpc::{
    Answer, Answers, ContainsQuery, ListQuery, Peer, Query, QueryError, ReadRequirement, Status,
};
use headcount_runtime::supervisor::Supervisor;

/// Maximum number of concurrent snapshots. Each keeps files of the store, and reads all of it.
const SNAPSHOTS_MAX: usize = 2;

/// The state that the handlers of a counter node share.
pub struct CounterApp {
    counters: ServedCounters,
    guard: Guard,
    bodies: Bodies,
    snapshots: Arc<Semaphore>,
    render_metrics: Box<dyn Fn() -> String + Send + Sync>,
    supervisor: Supervisor,
    /// What the broker refuses at the moment.
    refusal: BrokerRefusal,
    /// Answers requests for backups.
    backups: Option<Arc<Backups>>,
}

impl CounterApp {
    /// Creates the state of the handlers for counters. If there are several, requests must name the
    /// one that is meant. Without a secret, the endpoints allow all requests.
    #[must_use]
    pub fn new(
        counters: impl Into<ServedCounters>,
        limits: BodyLimits,
        secret: Option<ClusterSecret>,
        render_metrics: Box<dyn Fn() -> String + Send + Sync>,
        supervisor: Supervisor,
    ) -> Self {
        Self {
            counters: counters.into(),
            guard: Guard::new(secret),
            bodies: Bodies::new(limits),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            render_metrics,
            supervisor,
            refusal: Box::new(|| None),
            backups: None,
        }
    }

    /// The counter that a request is meant for.
    fn meant(&self, headers: &HeaderMap) -> Result<Arc<dyn Peer>, Problem> {
        let meant = match headers.get(COUNTER_HEADER) {
            Some(name) => self.counters.named(name.as_bytes()),
            None => <[_; 1]>::try_from(self.counters.present())
                .ok()
                .map(|[only]| only),
        };
        meant.ok_or_else(|| self.misdirected())
    }

    #[cold]
    fn misdirected(&self) -> Problem {
        let counters = self.counters.present();
        let names: Vec<&str> = counters.iter().map(|counter| counter.name()).collect();
        let names = names.join(", ");
        Problem::misdirected(format!(
            "This is the counter {names}. The address that the request used is outdated."
        ))
    }

    /// The status of each counter, with its name.
    async fn statuses(&self) -> Vec<(String, Result<Status, QueryError>)> {
        let asked = self.counters.present().into_iter().map(async |counter| {
            let status = counter.status().await;
            (counter.name().to_owned(), status)
        });
        join_all(asked).await
    }

    /// Adds the endpoint from which operators get backups.
    #[must_use]
    pub fn with_backups(mut self, backups: Backups) -> Self {
        self.backups = Some(Arc::new(backups));
        self
    }

    /// Sets the function that returns what the broker refuses; `/readyz` reports it.
    #[must_use]
    pub fn with_refusal(
        mut self,
        refusal: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.refusal = Box::new(refusal);
        self
    }
}

/// The routes of a node that runs a counter.
#[must_use]
pub fn counter_routes(app: CounterApp) -> Routes {
    let backups = backup::routes(app.backups.clone());
    let guard = app.guard.clone();
    let app = Arc::new(app);
    let internal = Router::new()
        .route(COUNTS_PATH, post(counts::post_counts))
        .route(NODE_COUNTS_PATH, post(counts::post_node_counts))
        .route(CONTAINS_PATH, post(post_query::<ContainsQuery>))
        .route(LIST_PATH, post(post_query::<ListQuery>))
        .route(STATUS_PATH, get(get_status))
        .route(GROWTH_PATH, get(get_growth))
        .route(SNAPSHOT_PATH, get(get_snapshot))
        .route_layer(from_fn_with_state(guard, auth::check));
    let router = Router::new()
        .merge(internal)
        .merge(backups)
        .route("/healthz", get(health::healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(get_metrics));
    let measures = Arc::default();
    Routes::new(framed(router, &measures).with_state(app), measures)
}

async fn post_query<Q: Query>(
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem>
where
    dyn Peer: Answers<Q>,
    Asked<Q>: Message,
    Answer<Q::Value>: Message,
{
    let counter = app.meant(&headers)?;
    let mut asked: Asked<Q> = receive(&app.bodies, &headers, body).await?;
    limit_wait(&mut asked.requirement);
    let answer = counter.read(&asked.query, &asked.requirement);
    Ok(message(&caller.unless_gone(answer).await??))
}

async fn get_status(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    Ok(message(&app.meant(&headers)?.status().await?))
}

async fn get_growth(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    Ok(message(&app.meant(&headers)?.growth().await?))
}

/// Streams the counter's last commit with all its keys, at the pace of the connection. An error
/// cuts the connection, so that a partial snapshot never looks complete.
async fn get_snapshot(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let counter = app.meant(&headers)?;
    let permit = Arc::clone(&app.snapshots)
        .try_acquire_owned()
        .map_err(|_| {
            Problem::overloaded(format!(
                "The limit of {SNAPSHOTS_MAX} concurrent snapshots is reached. Retry later."
            ))
        })?;
    let frames = counter.snapshot().await?;
    let frames = frames.map(move |frame| {
        let _held = &permit;
        frame.inspect_err(|error| tracing::warn!(%error, "sending a snapshot failed"))
    });
    let headers = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((headers, Body::from_stream(frames)).into_response())
}

/// Returns whether the counter runs, accepts deliveries (`for=writes`), and is complete
/// (`for=reads`).
async fn readyz(State(app): State<Arc<CounterApp>>, query: QueryParams) -> Result<Whole, Problem> {
    let purpose = Purpose::parse(&query)?;
    if app.counters.is_empty() {
        let outside = || "it was not added to the cluster, or has left it".to_owned();
        let why = (app.refusal)().unwrap_or_else(outside);
        let why = format!("This counter holds no partition: {why}.");
        return Err(Problem::not_ready(why));
    }
    let statuses = app.statuses().await;
    if purpose != Purpose::Reads {
        ready_for_writes(&app, &statuses)?;
    }
    if purpose != Purpose::Writes {
        ready_for_reads(&app, &statuses)?;
    }
    Ok(health::healthz().await)
}

/// Returns the status of a counter that runs.
fn running<'s>(
    app: &CounterApp,
    status: &'s Result<Status, QueryError>,
) -> Result<&'s Status, Problem> {
    if let Some(end) = app.supervisor.unasked() {
        return Err(health::ends(&end));
    }
    if app.supervisor.is_leaving() {
        return Err(health::going_down());
    }
    let stopped = |error: &_| Problem::not_ready(format!("The counter does not count: {error}."));
    status.as_ref().map_err(stopped)
}

/// The counters of a node with their statuses.
type Statuses = [(String, Result<Status, QueryError>)];

fn ready_for_writes(app: &CounterApp, statuses: &Statuses) -> Result<(), Problem> {
    statuses.iter().try_for_each(|(_, status)| {
        let Status {
            name,
            problem,
            disconnected,
            ..
        } = running(app, status)?;
        match problem.as_ref().or(disconnected.as_ref()) {
            Some(problem) => Err(Problem::not_ready(format!(
                "The counter {name} accepts no deliveries: {problem}. It still answers reads with \
                 the items that it has."
            ))),
            None => Ok(()),
        }
    })
}

fn ready_for_reads(app: &CounterApp, statuses: &Statuses) -> Result<(), Problem> {
    let each = statuses.iter();
    each.map(|(_, status)| running(app, status))
        .try_for_each(|status| is_complete(app, status?))
}

fn is_complete(app: &CounterApp, status: &Status) -> Result<(), Problem> {
    if status.complete {
        return Ok(());
    }
    let (name, doubt) = (&status.name, status.doubt.as_ref());
    let doubt = doubt.map(|why| format!(": {why}")).unwrap_or_default();
    let unsure =
        format!("The counter {name} may lack items, and is catching up from its peers{doubt}");
    let told = health::with_refusal(&unsure, (app.refusal)());
    Err(Problem::not_ready(told))
}

async fn get_metrics(State(app): State<Arc<CounterApp>>) -> Response {
    let statuses = app.statuses().await;
    gauges::report_ready(
        ready_for_writes(&app, &statuses).is_ok(),
        ready_for_reads(&app, &statuses).is_ok(),
    );
    if statuses.len() > 1 {
        // Each counter's log sets it, and the last one wins.
        let mut known = statuses
            .iter()
            .filter_map(|(_, status)| status.as_ref().ok());
        let is_connected = known.all(|status| status.disconnected.is_none());
        gauges::report_connected(is_connected);
    }
    let own = statuses.into_iter().map(|(name, status)| CounterInfo {
        name,
        partition: None,
        queue_messages: None,
        lag_batches: None,
        lag_ms: status.as_ref().ok().map(|status| status.lag_ms),
        status,
        last_seen_ms_ago: None,
        url: None,
        placement: None,
        moving: None,
    });
    let own: Vec<CounterInfo> = own.collect();
    own.iter().for_each(gauges::report);
    gauges::report_process(&own);
    let incomplete = gauges::incomplete(&own);
    health::metrics_text(gauges::without_others(&(app.render_metrics)(), &own) + &incomplete)
}

/// Limits the wait of a requirement to [`WAIT_MAX`].
fn limit_wait(requirement: &mut ReadRequirement) {
    requirement.wait = requirement.wait.min(WAIT_MAX);
}

/// Receives and decodes a message.
pub(crate) async fn receive<M: Message>(
    bodies: &Bodies,
    headers: &HeaderMap,
    body: Body,
) -> Result<M, Problem> {
    // A web page cannot send this type without a CORS preflight.
    let is_json = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok()?.split(';').next())
        .is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"));
    if !is_json {
        return Err(Problem::unsupported_media_type(
            "Send JSON, with the header Content-Type: application/json.",
        ));
    }
    let (body, _room) = bodies.receive(Client::Trusted, body).await?;
    // The hash is signed, if the request is.
    let hash = headers.get(BODY_HEADER);
    if hash.is_some_and(|hash| hash.as_bytes() != body_hash(&body).as_bytes()) {
        return Err(Problem::unreadable_body(
            "The body is not the one that the request was signed for.",
        ));
    }
    M::decode(&body)
        .map_err(|error| Problem::unreadable_body(format!("The body cannot be decoded: {error}.")))
}

/// Creates the response with an encoded message.
pub(crate) fn message(message: &impl Message) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (headers, message.encode()).into_response()
}

impl From<QueryError> for Problem {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Busy => {
                Self::overloaded(format!("The query was rejected: {error}. Retry later."))
            }
            QueryError::Unreachable(_) => Self::counter_stopped(error.to_string()),
            QueryError::Store(detail) => Self::store_unreadable(detail),
        }
    }
}

#[cfg(test)]
#[path = "internal_tests.rs"]
pub(super) mod tests;

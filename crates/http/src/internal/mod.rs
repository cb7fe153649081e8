//! The HTTP API of a counter node: the RPCs of other nodes, and probes and metrics for its
//! operator.
//!
//! Invariant: every answer states its coverage. Everything here that waits or streams is bounded. A
//! request that is meant for another counter is rejected. In a cluster with several partitions, a
//! node has a counter for each one that it holds.
//!
//! [`headcount_rpc::messages`] defines the bodies.

mod read_group;
pub(crate) mod served;

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use crate::api::operation::gauges;
use crate::api::operation::health::{self, Purpose};
use crate::app::BrokerRefusal;
use crate::backup::{self, Backups};
use crate::body::message::{message, receive};
use crate::body::{Bodies, BodyLimits};
use crate::connection::auth::Guard;
use crate::connection::caller::Caller;
use crate::connection::tls::Certificate;
use crate::error::Problem;
use crate::request::grant::Needed;
use crate::request::params::QueryParams;
use crate::response::Whole;
use crate::route_table::RouteTable;
use crate::routing::routes::Routes;
use headcount_auth::ClusterSecret;
use headcount_coordinator::CounterInfo;
use headcount_replication::CounterName;
use headcount_rpc::messages::{
    COUNTER_HEADER, CountsAnswers, CountsGroup, ERASURE_PATH, Expired, GROWTH_PATH,
    NODE_COUNTS_PATH, NodeCountsGroup, Request as Asked, SNAPSHOT_PATH, STATUS_PATH, WAIT_MAX,
};
use headcount_rpc::{
    CountsQuery, ListedQuery, Peer, Query, QueryError, ReadRequirement, Status, Visitor, visit_all,
};
use headcount_runtime::supervisor::Supervisor;
use headcount_runtime::workers::{SHORT_JSON_BYTES_MAX, off_workers_if};
use read_group::post_group;
use served::ServedCounters;

/// Maximum number of concurrent snapshots. Each snapshot pins the store's files and reads them all.
const SNAPSHOTS_MAX: usize = 2;

/// The state that the handlers of a counter node share.
pub struct CounterApp {
    counters: ServedCounters,
    guard: Guard,
    bodies: Bodies,
    snapshots: Arc<Semaphore>,
    render_metrics: Box<dyn Fn() -> String + Send + Sync>,
    supervisor: Supervisor,
    /// Returns the broker's current error, if any.
    refusal: BrokerRefusal,
    /// Answers requests for backups.
    backups: Option<Arc<Backups>>,
    certificate: Option<Certificate>,
}

impl CounterApp {
    /// Creates the state of the handlers. With several counters, each request must name its target.
    /// Without a secret, the endpoints allow all requests.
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
            certificate: None,
        }
    }

    /// The counter that a request is meant for.
    fn target_counter(&self, headers: &HeaderMap) -> Result<Arc<dyn Peer>, Problem> {
        let target_counter = match headers.get(COUNTER_HEADER) {
            Some(name) => self.counters.named(name.as_bytes()),
            None => <[_; 1]>::try_from(self.counters.present())
                .ok()
                .map(|[only]| only),
        };
        target_counter.ok_or_else(|| self.misdirected())
    }

    /// The counter that a query of a group is meant for.
    fn named_counter(&self, name: &CounterName) -> Result<Arc<dyn Peer>, QueryError> {
        let absent = || QueryError::Unreachable(format!("{name} is not at this address any more"));
        self.counters
            .named(name.as_str().as_bytes())
            .ok_or_else(absent)
    }

    #[cold]
    fn misdirected(&self) -> Problem {
        let counters = self.counters.present();
        let names: Vec<&str> = counters.iter().map(|counter| counter.name()).collect();
        Problem::misdirected(misdirected_detail(&names))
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
    pub fn with_backups(mut self, backups: Backups) -> Self {
        self.backups = Some(Arc::new(backups));
        self
    }

    /// Sets the node's certificate, whose expiry is part of each counter's status.
    pub fn with_certificate(mut self, certificate: Option<Certificate>) -> Self {
        self.certificate = certificate;
        self
    }

    /// Sets the callback that returns the broker's current error, for `/readyz`.
    pub fn with_refusal(
        mut self,
        refusal: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        self.refusal = Box::new(refusal);
        self
    }
}

/// Adds the routes of each query.
struct QueryRoutes<'g> {
    table: RouteTable<Arc<CounterApp>>,
    guard: &'g Guard,
}

impl Visitor for QueryRoutes<'_> {
    fn visit<Q: ListedQuery>(self) -> Self {
        let Self { mut table, guard } = self;
        // Counts arrive in a form of their own.
        if Q::PATH != CountsQuery::PATH {
            table = table.signed(guard, Method::POST, Q::PATH, post_query::<Q>);
        }
        if let Some(grouping) = Q::GROUPING {
            let handler = move |app, caller, headers, body| {
                post_group::<Q>(grouping, app, caller, headers, body)
            };
            table = table.signed(guard, Method::POST, grouping.path, handler);
        }
        Self { table, guard }
    }
}

/// The routes of a node that runs a counter.
pub fn counter_routes(app: CounterApp) -> Routes {
    let guard = &app.guard;
    let table = RouteTable::new(Default::default());
    let table = visit_all(QueryRoutes { table, guard })
        .table
        .signed(guard, Method::POST, CountsQuery::PATH, post_counts)
        .signed(guard, Method::POST, NODE_COUNTS_PATH, post_node_counts)
        .signed(guard, Method::POST, ERASURE_PATH, post_erasure)
        .signed(guard, Method::GET, STATUS_PATH, get_status)
        .signed(guard, Method::GET, GROWTH_PATH, get_growth)
        .signed(guard, Method::GET, SNAPSHOT_PATH, get_snapshot)
        .plain(Needed::Nothing, Method::GET, "/healthz", health::healthz)
        .plain(Needed::Nothing, Method::GET, "/readyz", readyz)
        .plain(Needed::Nothing, Method::GET, "/metrics", get_metrics);
    Routes::new(backup::routes(table, app.backups.clone()), Arc::new(app))
}

async fn post_query<Q: ListedQuery>(
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let counter = app.target_counter(&headers)?;
    let mut asked: Asked<Q> = receive(&app.bodies, &headers, body).await?;
    limit_wait(&mut asked.requirement);
    let answer = asked.query.ask(&*counter, &asked.requirement);
    match caller.unless_gone(answer).await? {
        Err(QueryError::Expired(expired_before)) => Ok(message(&Expired { expired_before })),
        answer => {
            let answer = answer?;
            let response = message(&answer);
            // Freeing a large answer takes milliseconds too.
            let is_long = response.body().size_hint().lower() > SHORT_JSON_BYTES_MAX as u64;
            off_workers_if(is_long, || drop(answer));
            Ok(response)
        }
    }
}

async fn post_erasure(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let counter = app.target_counter(&headers)?;
    let request = receive(&app.bodies, &headers, body).await?;
    Ok(message(&counter.erasure(request).await?))
}

async fn get_status(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    Ok(message(&Status {
        certificate_expires_ms: app.certificate.as_ref().and_then(Certificate::expires_ms),
        needs_keys: app.backups.as_deref().is_some_and(Backups::needs_keys),
        last_backup_ms: app.backups.as_deref().and_then(Backups::last_ms),
        ..app.target_counter(&headers)?.status().await?
    }))
}

async fn get_growth(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    Ok(message(&app.target_counter(&headers)?.growth().await?))
}

/// Streams the counter's last commit with all its keys, at the pace of the connection. An error
/// cuts the connection, so that a partial snapshot never looks complete.
async fn get_snapshot(
    State(app): State<Arc<CounterApp>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let counter = app.target_counter(&headers)?;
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

/// Returns whether the counter runs, accepts deliveries (`for=writes`), and is complete and passes
/// barriers (`for=reads`).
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

/// Returns a counter's status, or an error if the counter has stopped or the node is shutting down.
fn running<'s>(
    app: &CounterApp,
    status: &'s Result<Status, QueryError>,
) -> Result<&'s Status, Problem> {
    if let Some(end) = app.supervisor.unasked() {
        return Err(health::task_ended(&end));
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
        .try_for_each(|status| can_be_exact(app, status?))
}

fn can_be_exact(app: &CounterApp, status: &Status) -> Result<(), Problem> {
    // Without the broker, the counter still answers with what it has.
    let is_starting = status.starting && status.disconnected.is_none();
    if status.complete && !is_starting {
        return Ok(());
    }
    let name = &status.name;
    let why = match &status.doubt {
        Some(doubt) => format!("The counter {name} may lack items: {doubt}"),
        None if is_starting => {
            format!("The counter {name} is starting, and listens for the coordinators")
        }
        None => format!("The counter {name} may lack items, and is catching up from its peers"),
    };
    let detail = health::with_refusal(&why, (app.refusal)());
    Err(Problem::not_ready(detail))
}

async fn get_metrics(State(app): State<Arc<CounterApp>>) -> Response {
    let statuses = app.statuses().await;
    gauges::report_ready(
        ready_for_writes(&app, &statuses).is_ok(),
        ready_for_reads(&app, &statuses).is_ok(),
    );
    if statuses.len() > 1 {
        // Each counter's log overwrites the same gauge, so set it to the combined state.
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

impl From<QueryError> for Problem {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Busy => {
                Self::overloaded(format!("The query was rejected: {error}. Retry later."))
            }
            QueryError::Expired(horizon) => Self::expired(horizon),
            QueryError::Unknown => Self::older_counter(error.to_string()),
            QueryError::Unreachable(_) => Self::counter_stopped(error.to_string()),
            QueryError::Store(detail) => Self::store_unreadable(detail),
        }
    }
}

pub(super) async fn post_counts(
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let counter = app.target_counter(&headers)?;
    let CountsGroup(mut group) = receive(&app.bodies, &headers, body).await?;
    let answers = group.iter_mut().map(|Asked { query, requirement }| {
        limit_wait(requirement);
        counter.read(query, requirement)
    });
    respond(CountsAnswers(caller.unless_gone(join_all(answers)).await?))
}

pub(super) async fn post_node_counts(
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let NodeCountsGroup(group) = receive(&app.bodies, &headers, body).await?;
    let answers = group.into_iter().map(async |(name, mut asked)| {
        let counter = app.named_counter(&name)?;
        limit_wait(&mut asked.requirement);
        counter.read(&asked.query, &asked.requirement).await
    });
    respond(CountsAnswers(caller.unless_gone(join_all(answers)).await?))
}

fn respond(answers: CountsAnswers) -> Result<Response, Problem> {
    // Within a group, the response cannot distinguish a busy counter from an unreachable one. For a
    // single query it can, and queries that wait long are sent alone.
    match answers.0.as_slice() {
        [Err(busy @ QueryError::Busy)] => Err(busy.clone().into()),
        _ => Ok(message(&answers)),
    }
}

/// Explains why a node whose running counters are `names` cannot answer for another counter.
fn misdirected_detail(names: &[&str]) -> String {
    if names.is_empty() {
        return "No counter runs here yet: this node is starting, or has no partition.".to_owned();
    }
    format!(
        "This is the counter {}. The address that the request used is outdated.",
        names.join(", ")
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use axum::http::StatusCode;
    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use futures_util::{FutureExt, stream};
    use http_body_util::BodyExt;
    use serde_json::Value;

    use super::*;
    use crate::routing::routes::tests::call;
    use headcount_auth::{Asker, RequestHead};
    use headcount_counter::{CounterTask, LocalCounter};
    use headcount_log::{Deliveries, Delivery, DeliveryError, DeliveryTag, LocalLog, local};
    use headcount_rpc::{
        Answering, Answers, ErasureReply, ErasureRequest, Replica, SnapshotStream,
    };
    use headcount_runtime::supervisor::{Ended, Task};
    use headcount_store::Store;
    use headcount_store::memory::{MemoryReader, MemoryStore};

    pub(crate) const SECRET: &str = "0123456789abcdef";
    pub(crate) const LIMITS: BodyLimits = BodyLimits {
        body_bytes_max: 1 << 20,
        bodies_bytes_max: 1 << 20,
        body_timeout: Duration::from_secs(30),
    };

    /// A counter with endless snapshots, which counts their frames.
    struct Endless {
        inside: LocalCounter<MemoryReader>,
        frames: Arc<AtomicUsize>,
    }

    impl<Q: Query> Answers<Q> for Endless
    where
        LocalCounter<MemoryReader>: Answers<Q>,
    {
        fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
            self.inside.read(query, requirement)
        }
    }

    impl Replica for Endless {
        fn growth(&self) -> BoxFuture<'_, Result<headcount_model::Growth, QueryError>> {
            std::future::ready(Ok(Default::default())).boxed()
        }

        fn erasure(&self, _: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
            std::future::ready(Ok(ErasureReply::default())).boxed()
        }

        fn name(&self) -> &str {
            self.inside.name()
        }

        fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
            self.inside.status()
        }
    }

    impl Peer for Endless {
        fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
            let frames = Arc::clone(&self.frames);
            let frame = move || {
                frames.fetch_add(1, Ordering::Relaxed);
                Ok(Bytes::from(vec![0; 1_000]))
            };
            std::future::ready(Ok(stream::repeat_with(frame).boxed())).boxed()
        }
    }

    /// A log whose deliveries cannot be decoded.
    struct Unreadable;

    impl Deliveries for Unreadable {
        async fn next(&mut self) -> Result<Option<Delivery>, DeliveryError> {
            Err(DeliveryError::Undecodable {
                queue: "q".into(),
                detail: "version 99".into(),
            })
        }

        fn commit_delay_max(&self) -> Duration {
            Duration::ZERO
        }

        fn refuse(&mut self, _: DeliveryTag, _: &str) -> bool {
            false
        }

        async fn acknowledge(&mut self, _: DeliveryTag) {}
    }

    struct Node {
        routes: Routes,
        frames: Arc<AtomicUsize>,
        log: Option<LocalLog>,
        supervisor: Supervisor,
    }

    impl Node {
        fn start(complete: bool, secret: Option<&str>) -> Self {
            let (log, deliveries) = local();
            Self {
                log: Some(log),
                ..Self::over(deliveries, complete, secret)
            }
        }

        fn over(deliveries: impl Deliveries, complete: bool, secret: Option<&str>) -> Self {
            let mut store = MemoryStore::default();
            store.set_complete(complete);
            store.commit().expect("commits");
            let (task, inside) = CounterTask::new("c1".into(), 1, store, deliveries);
            tokio::spawn(task.run());
            let frames = Arc::<AtomicUsize>::default();
            let counter = Endless {
                inside,
                frames: Arc::clone(&frames),
            };
            let secret = secret.map(|text| ClusterSecret::new(text).expect("allowed"));
            let render = Box::new(|| "metrics\n".to_owned());
            let supervisor = Supervisor::default();
            let app = CounterApp::new(
                vec![Arc::new(counter) as Arc<dyn Peer>],
                LIMITS,
                secret,
                render,
                supervisor.clone(),
            );
            Self {
                routes: counter_routes(app),
                supervisor,
                frames,
                log: None,
            }
        }

        async fn get(&self, path: &str, headers: &[(&str, &str)]) -> Response {
            call(&self.routes, "GET", path, headers, "").await
        }

        async fn until_unready(&self) -> Response {
            let ready = async {
                loop {
                    let answer = self.get("/readyz", &[]).await;
                    if answer.status() != StatusCode::OK {
                        return answer;
                    }
                    tokio::task::yield_now().await;
                }
            };
            let waited = tokio::time::timeout(Duration::from_secs(30), ready).await;
            waited.expect("it stops")
        }

        async fn post(&self, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
            call(&self.routes, "POST", path, headers, body).await
        }
    }

    /// Fetches the node's challenge, and then sends a request that is signed with [`SECRET`].
    pub(crate) async fn call_signed(
        routes: &Routes,
        method: &str,
        path: &str,
        body: &str,
    ) -> Response {
        // The node refuses a number that the same id has used before.
        let id = getrandom::u64().expect("random");
        let asker = Asker::new(ClusterSecret::new(SECRET).expect("allowed"), id);
        let refused = call(routes, method, path, &[], "").await;
        let challenge = refused.headers()["www-authenticate"].as_bytes();
        assert!(asker.learn(challenge, id));
        let (signature, _) = asker.sign(&RequestHead {
            method,
            target: path,
            counter: b"",
            body: b"",
        });
        let headers = [JSON, ("authorization", signature.as_str())];
        call(routes, method, path, &headers, body).await
    }

    pub(crate) async fn text(response: Response) -> String {
        let bytes = response
            .into_body()
            .collect()
            .await
            .expect("whole")
            .to_bytes();
        String::from_utf8(bytes.to_vec()).expect("UTF-8")
    }

    pub(crate) async fn problem(response: Response) -> (u16, String) {
        let status = response.status().as_u16();
        assert_eq!(
            response.headers()["content-type"],
            "application/problem+json"
        );
        let json: Value = serde_json::from_str(&text(response).await).expect("JSON");
        assert!(
            json["detail"]
                .as_str()
                .is_some_and(|detail| !detail.is_empty())
        );
        let kind = json["type"].as_str().expect("a type");
        (
            status,
            kind.rsplit(':').next().unwrap_or_default().to_owned(),
        )
    }

    pub(crate) const JSON: (&str, &str) = ("content-type", "application/json");
    const NO_QUERY: &str = r#"{"requirements":[],"queries":[]}"#;

    #[tokio::test]
    async fn without_the_secret_nothing_between_nodes_answers() {
        let node = Node::start(true, Some(SECRET));
        let wrong = ("authorization", "Bearer 0123456789abcdef");
        for headers in [&[JSON][..], &[JSON, wrong]] {
            for path in [STATUS_PATH, SNAPSHOT_PATH] {
                let refused = node.get(path, headers).await;
                let challenge = refused.headers()["www-authenticate"]
                    .to_str()
                    .expect("text");
                assert!(challenge.starts_with("Headcount-MAC "), "{challenge}");
                assert_eq!(problem(refused).await, (401, "unauthorized".into()));
            }
            for path in [
                CountsQuery::PATH,
                NODE_COUNTS_PATH,
                "/internal/v1/node/reports",
                "/internal/v1/node/list",
                "/internal/v1/node/meters",
                "/internal/v1/contains",
                "/internal/v1/list",
                "/internal/v1/usage",
                "/internal/v1/meters",
            ] {
                let refused = node.post(path, headers, NO_QUERY).await;
                assert_eq!(problem(refused).await, (401, "unauthorized".into()));
            }
        }
        assert_eq!(
            call_signed(&node.routes, "GET", STATUS_PATH, "")
                .await
                .status(),
            StatusCode::OK
        );
        let counts = call_signed(&node.routes, "POST", CountsQuery::PATH, NO_QUERY).await;
        assert_eq!(text(counts).await, r#"{"covers":[],"answers":[]}"#);
        for open in ["/healthz", "/readyz", "/metrics"] {
            assert_eq!(node.get(open, &[]).await.status(), StatusCode::OK, "{open}");
        }

        let open = Node::start(true, None);
        assert_eq!(
            open.get(STATUS_PATH, &[wrong]).await.status(),
            StatusCode::OK
        );
    }

    #[tokio::test]
    async fn invalid_requests_are_refused_with_a_problem() {
        let node = Node::start(true, None);
        let other = [(COUNTER_HEADER, "c2")];
        assert_eq!(
            problem(node.get(STATUS_PATH, &other).await).await,
            (421, "misdirected".into())
        );
        let own = [(COUNTER_HEADER, "c1")];
        assert_eq!(node.get(STATUS_PATH, &own).await.status(), StatusCode::OK);
        assert_eq!(
            problem(node.post(CountsQuery::PATH, &[], NO_QUERY).await).await,
            (415, "unsupported-media-type".into())
        );
        for (path, body) in [
            (CountsQuery::PATH, "{}"),
            ("/internal/v1/contains", ""),
            ("/internal/v1/list", "["),
        ] {
            let refused = node.post(path, &[JSON], body).await;
            assert_eq!(problem(refused).await, (400, "unreadable-body".into()));
        }
        let long = "x".repeat(LIMITS.body_bytes_max + 1);
        let refused = node.post(CountsQuery::PATH, &[JSON], &long).await;
        assert_eq!(problem(refused).await, (413, "body-too-large".into()));
        assert_eq!(
            problem(node.get("/internal/v1/none", &[]).await).await,
            (404, "not-found".into())
        );
        assert_eq!(
            problem(node.get(CountsQuery::PATH, &[]).await).await,
            (405, "method-not-allowed".into())
        );
    }

    #[tokio::test]
    async fn ready_is_a_counter_that_runs_and_is_complete() {
        let mut node = Node::start(true, None);
        assert_eq!(node.get("/readyz", &[]).await.status(), StatusCode::OK);
        let metrics = text(node.get("/metrics", &[]).await).await;
        assert!(metrics.starts_with("metrics\n"), "{metrics}");
        drop(node.log.take());
        let stopped = problem(node.until_unready().await).await;
        assert_eq!(stopped, (503, "not-ready".into()));
        assert_eq!(
            problem(node.get(STATUS_PATH, &[]).await).await,
            (503, "counter-stopped".into())
        );
        assert_eq!(node.get("/healthz", &[]).await.status(), StatusCode::OK);

        let without = Node::start(true, None);
        let task = without.supervisor.spawn(Task::AntiEntropy, async {
            std::panic::panic_any("oh") as Ended
        });
        task.await.expect("joined");
        let answer = text(without.get("/readyz", &[]).await).await;
        assert!(
            answer.contains("the task anti-entropy panicked: oh"),
            "{answer}"
        );

        let leaving = Node::start(true, None);
        leaving.supervisor.leave();
        let refused = problem(leaving.get("/readyz", &[]).await).await;
        assert_eq!(refused, (503, "not-ready".into()));
        let asked = leaving.get(STATUS_PATH, &[]).await;
        assert_eq!(asked.status(), StatusCode::OK, "it still answers");

        let halted = Node::over(Unreadable, true, None);
        let told = text(halted.until_unready().await).await;
        assert!(
            told.contains("not-ready") && told.contains("skip-poison"),
            "{told}"
        );
        let asked = halted.get(STATUS_PATH, &[]).await;
        assert_eq!(asked.status(), StatusCode::OK);
        assert!(text(asked).await.contains(r#""problem":"#));

        let incomplete = Node::start(false, None);
        let (status, kind) = problem(incomplete.get("/readyz", &[]).await).await;
        assert_eq!((status, kind.as_str()), (503, "not-ready"));
    }

    #[tokio::test]
    async fn only_a_few_snapshots_are_sent_at_once_and_no_faster_than_they_are_taken() {
        let node = Node::start(true, None);
        let mut first = node.get(SNAPSHOT_PATH, &[]).await;
        assert_eq!(first.headers()["content-type"], "application/octet-stream");
        let second = node.get(SNAPSHOT_PATH, &[]).await;
        let third = node.get(SNAPSHOT_PATH, &[]).await;
        assert_eq!(problem(third).await, (503, "overloaded".into()));
        for taken in 1..=5 {
            let frame = first.body_mut().frame().await.expect("a frame");
            assert_eq!(
                frame.expect("intact").into_data().expect("data").len(),
                1_000
            );
            assert!(node.frames.load(Ordering::Relaxed) <= taken + 1);
        }
        drop(second);
        assert_eq!(node.get(SNAPSHOT_PATH, &[]).await.status(), StatusCode::OK);
    }

    #[test]
    fn a_node_without_counters_says_that_it_is_starting() {
        assert!(misdirected_detail(&[]).contains("is starting"));
        assert!(misdirected_detail(&["c1"]).starts_with("This is the counter c1."));
    }
}

//! The entry point of requests. The most frequent requests, posts and the count of a tenant, take a
//! fast path to their handlers; all others go through the router.
//!
//! Invariant: a response does not depend on the path that its request took.
//!
//! The router boxes, clones and matches in several layers, which is about half of all allocations
//! of a post (docs/adr/0013-past-the-router.md).

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Instant;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use http_body_util::Either;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::time::sleep;
use tracing::{Level, Span};

use super::error_log::{ErrorLog, RequestInfo, given_id};
use super::request_metrics::{RequestMetrics, Series};
use super::{framed, methods};
use crate::api::health::PROBES;
use crate::api::post::{self, Posted};
use crate::api::{counts, events, items};
use crate::app::App;
use crate::connection::audit::without_voided_id;
use crate::connection::caller::{Audited, Caller};
use crate::connection::drain_body;
use crate::dashboard;
use crate::error::Problem;
use crate::request::grant::{Grant, Needed};
use crate::request::headers::{Headers, is_other_page, is_own_page};
use crate::request::origin::Foreign;
use crate::request::params::{QueryParams, path_segment};
use crate::response::{ResponseBody, SERVER, Whole};
use crate::route_table::{Fast, RouteIndex, RouteTable};
use headcount_runtime::supervisor::Ended;
use headcount_telemetry::traced;

/// The routes of a node; cheap to clone.
#[derive(Clone)]
pub struct Routes {
    // A single `Arc`, so that a request changes only one reference count.
    inner: Arc<Inner>,
}

struct Inner {
    fast_path: Option<FastPath>,
    index: RouteIndex,
    router: TowerToHyperService<Router>,
    error_log: Arc<ErrorLog>,
    measures: Arc<RequestMetrics>,
}

/// The routes of the fast path.
struct FastPath {
    app: Arc<App>,
    items: Series,
    events: Series,
    counts: Series,
}

/// A browser takes a response for what its type says (Fetch, §3.6).
const NO_SNIFFING: HeaderValue = HeaderValue::from_static("nosniff");

/// What a response is at one moment says nothing about the next.
const NOT_STORED: HeaderValue = HeaderValue::from_static("no-store");

impl Routes {
    /// Creates routes that all go through the router.
    pub(crate) fn new<S: Clone + Send + Sync + 'static>(table: RouteTable<S>, state: S) -> Self {
        Self::over(None, table, state, Arc::default())
    }

    /// Creates the routes of a coordinator. Some take the fast path; the router has those as well.
    pub(crate) fn of_coordinator(table: RouteTable<Arc<App>>, app: Arc<App>) -> Self {
        let measures = Arc::default();
        let fast_path = FastPath {
            app: Arc::clone(&app),
            items: Series::new(&measures, items::ITEMS_ROUTE, "POST"),
            events: Series::new(&measures, events::EVENTS_ROUTE, "POST"),
            counts: Series::new(&measures, counts::COUNT_ROUTE, "GET"),
        };
        Self::over(Some(fast_path), table, app, measures)
    }

    fn over<S: Clone + Send + Sync + 'static>(
        fast_path: Option<FastPath>,
        table: RouteTable<S>,
        state: S,
        measures: Arc<RequestMetrics>,
    ) -> Self {
        let (router, index) = table.split();
        let router = TowerToHyperService::new(framed(router, &measures).with_state(state));
        Self {
            inner: Arc::new(Inner {
                fast_path,
                index,
                router,
                error_log: Arc::default(),
                measures,
            }),
        }
    }

    /// Whether clients show who they are: by API keys, or at a counter by signatures.
    pub(crate) fn know_clients(&self) -> bool {
        self.inner
            .fast_path
            .as_ref()
            .is_none_or(|fast_path| fast_path.app.keys.are_needed())
    }

    /// Records what the dashboard shows, until the last request is answered.
    pub fn record(&self) -> impl Future<Output = Ended> + Send + 'static {
        let app = self.inner.fast_path.as_ref();
        let app = app.map_or_else(Weak::new, |fast_path| Arc::downgrade(&fast_path.app));
        async {
            dashboard::record(app).await;
            Ended::Done
        }
    }

    /// Answers a request of `caller`.
    ///
    /// Parts and body are passed by reference until they are read: passed by value, they would be
    /// copied in each function.
    pub(crate) async fn answer<B>(
        self,
        request: Request<B>,
        caller: Caller,
    ) -> Result<Response<ResponseBody>, Infallible>
    where
        B: HttpBody<Data = Bytes, Error: Display + Into<axum::BoxError>> + Send + Unpin + 'static,
    {
        let (mut parts, body) = request.into_parts();
        let mut body = Some(body);
        let _answering = caller.answering();
        let heads = Headers::of(&parts.headers);
        let waits_to_continue = heads.waits_to_continue;
        let mut info = RequestInfo {
            id: given_id(&heads),
            method: parts.method.clone(),
            route: None,
            address: caller.address(),
            audited: None,
        };
        let mut response = match caller.check(&heads, parts.version) {
            Ok(foreign) => {
                let span = self.request_span(&mut info, &parts);
                let asking = (&mut parts, &mut body);
                traced(span, || self.let_in(asking, foreign, &caller, &mut info)).await
            }
            Err(problem) => {
                if let Some(fast_path) = &self.inner.fast_path {
                    caller.note_grant(None, &fast_path.app.keys);
                }
                self.refuse(problem, &info.method)
            }
        };
        if let Some(left) = body.filter(|left| !left.is_end_stream()) {
            // Boxed because it is rare: unboxed, it would enlarge the future of every request.
            let settled = drain_body::settle(left, waits_to_continue, &mut response, &caller);
            Box::pin(settled).await;
        }
        if let Some(mut audited) = info.audited.take() {
            audited.voids = response.extensions_mut().remove();
            audited.answered(response.status());
        }
        self.inner.error_log.finish(&mut response, info);
        if let Some(delay) = caller.delay(response.status()) {
            // Boxed because it is rare.
            Box::pin(sleep(delay)).await;
        }
        if caller.ends() {
            drain_body::close_after(&mut response);
        }
        let headers = response.headers_mut();
        headers.insert(header::SERVER, HeaderValue::from_static(SERVER));
        // Names of tenants may look like HTML.
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFFING);
        // Without it, a cache may keep a count for as long as it likes (RFC 9111 §4.2.2).
        headers.entry(header::CACHE_CONTROL).or_insert(NOT_STORED);
        Ok(response)
    }

    /// Answers a request that is refused before it reaches a route, and counts it.
    fn refuse(&self, problem: Problem, method: &Method) -> Response<ResponseBody> {
        let response = problem.refused().into_response().map(Either::Right);
        let measures = &self.inner.measures;
        measures.count_refused(method, response.status().as_u16());
        response
    }

    /// The span of a request. Its id leads to the batches of its items; a request without an id
    /// gets one.
    fn request_span(&self, info: &mut RequestInfo, parts: &Parts) -> Span {
        if !tracing::enabled!(Level::DEBUG) {
            return Span::none();
        }
        let id = info
            .id
            .get_or_insert_with(|| self.inner.error_log.make_id());
        let hidden = without_voided_id(parts);
        let path = hidden.as_deref().unwrap_or(parts.uri.path());
        let request_id = id.to_str().unwrap_or_default();
        tracing::debug_span!("request", request_id, method = %parts.method, path)
    }

    /// Answers a request that passed the access check. The unread rest of its body stays in `body`.
    async fn let_in<B>(
        &self,
        (parts, body): (&mut Parts, &mut Option<B>),
        foreign: Foreign,
        caller: &Caller,
        info: &mut RequestInfo,
    ) -> Response<ResponseBody>
    where
        B: HttpBody<Data = Bytes, Error: Display + Into<axum::BoxError>> + Send + Unpin + 'static,
    {
        let (route, tenant) = self.inner.index.find(&parts.method, parts.uri.path());
        let grant = match self.grant(route.needed, &mut parts.headers, &foreign, caller) {
            Ok(grant) => grant,
            Err(problem) => {
                if let (Some(fast_path), Some(Fast::Items | Fast::Events)) =
                    (&self.inner.fast_path, route.fast)
                {
                    fast_path.app.flagged.denied(&problem);
                }
                let mut response = self.refuse(problem, &info.method);
                methods::share(&mut response, foreign);
                return response;
            }
        };
        info.audited = audited(&grant, route.needed, parts, caller);
        let (Some(fast_path), Some(fast), Some(to_read), false, None) = (
            &self.inner.fast_path,
            route.fast,
            &mut *body,
            caller.only_probes(),
            &foreign,
        ) else {
            parts.extensions.insert(grant);
            return Box::pin(self.by_router((parts, body), route.needed, foreign, caller)).await;
        };
        let started = Instant::now();
        let headers = std::mem::take(&mut parts.headers);
        let (series, posted) = match fast {
            Fast::Items => (&fast_path.items, Some(Posted::Items)),
            Fast::Events => (&fast_path.events, Some(Posted::Events)),
            Fast::Count => (&fast_path.counts, None),
        };
        let query = parts.uri.query().unwrap_or_default();
        let answer = match posted.map(|posted| posted.with(query)) {
            Some(asked) => {
                // The path also refers to the buffer of the connection, which must be free for
                // reuse.
                parts.uri = Uri::default();
                let answer = post::post(&fast_path.app, &grant, asked, headers, to_read).await;
                if answer.is_ok() {
                    *body = None;
                }
                answer
            }
            None => {
                let by = (caller, &grant);
                fast_path.count(by, headers, tenant, query).await
            }
        };
        let response = match answer {
            Ok(whole) => whole.map(Either::Left),
            Err(problem) => problem.into_response().map(Either::Right),
        };
        series.note(response.status(), started.elapsed());
        info.route = Some(series.route());
        response
    }

    /// What the API key of a request allows.
    fn grant(
        &self,
        needed: Needed,
        headers: &mut HeaderMap,
        foreign: &Foreign,
        caller: &Caller,
    ) -> Result<Grant, Problem> {
        if foreign.is_some() && !is_own_page(headers) {
            headers.remove(header::COOKIE);
        }
        match &self.inner.fast_path {
            // The operator decides who reaches the listener for probes.
            Some(fast_path) if !caller.probes() => {
                let grant = Grant::of(&fast_path.app.keys, needed, headers, caller.address());
                caller.note_grant(grant.as_ref().ok(), &fast_path.app.keys);
                grant
            }
            _ => Ok(Grant::default()),
        }
    }

    /// Answers a request that does not take the fast path.
    async fn by_router<B>(
        &self,
        (parts, kept): (&mut Parts, &mut Option<B>),
        needed: Needed,
        foreign: Foreign,
        caller: &Caller,
    ) -> Response<ResponseBody>
    where
        B: HttpBody<Data = Bytes, Error: Display + Into<axum::BoxError>> + Send + Unpin + 'static,
    {
        let only_probes = caller.only_probes();
        if only_probes && !PROBES.contains(&parts.uri.path()) {
            return caller.why_only_probes().into_response().map(Either::Right);
        }
        if let Some(answer) = methods::preflight(parts, &foreign) {
            return answer.map(Either::Left);
        }
        if needed.takes_back()
            && let Err(problem) = self.check_page(parts, &foreign, caller)
        {
            let mut response = self.refuse(problem, &parts.method);
            methods::share(&mut response, foreign);
            return response;
        }
        let (nothing, ()) = Request::new(()).into_parts();
        let mut parts = std::mem::replace(parts, nothing);
        parts.extensions.insert(caller.clone());
        let asks_methods = parts.method == Method::OPTIONS;
        let (body, back) = drain_body::lend(kept.take());
        let request = Request::from_parts(parts, Body::new(body));
        let answered = self.inner.router.call(request).await;
        let mut response = answered.unwrap_or_else(|never| match never {});
        if asks_methods {
            response = methods::allowed(response);
        }
        let mut response = response.map(Either::Right);
        methods::share(&mut response, foreign);
        *kept = back.lock().take();
        response
    }

    /// Checks that a request which takes something back is not that of a foreign page.
    fn check_page(&self, parts: &Parts, foreign: &Foreign, caller: &Caller) -> Result<(), Problem> {
        if foreign.is_some() || is_other_page(&parts.headers) {
            return Err(Problem::foreign_origin(
                "Pages of other origins can't void, erase, reopen or purge, even if cors-origins \
                 names them. Use the dashboard, or send the request from a server.",
            ));
        }
        // Such a page would have no key.
        let app = self.inner.fast_path.as_ref().map(|it| &it.app);
        let has_keys = app.is_some_and(|app| app.keys.are_needed());
        match !has_keys && caller.may_be_rebound(&Headers::of(&parts.headers)) {
            true => Err(Problem::foreign_host(
                "Without API keys, a page can void, erase, reopen or purge only under localhost, \
                 an IP address, or a name without a dot. Add its name to the setting hosts.",
            )),
            false => Ok(()),
        }
    }
}

/// What the audit log will have about a request.
fn audited(grant: &Grant, needed: Needed, parts: &Parts, caller: &Caller) -> Option<Box<Audited>> {
    if caller.audit_log().is_none() || !(grant.is_admin() || needed.takes_back()) {
        return None;
    }
    let who = match grant.key() {
        Some(key) => format!("key {}", key.name),
        None => "anonymous".to_owned(),
    };
    let path = without_voided_id(parts).unwrap_or_else(|| parts.uri.to_string());
    Some(Box::new(Audited::new(caller, who, &parts.method, path)))
}

impl FastPath {
    async fn count(
        &self,
        by: (&Caller, &Grant),
        headers: HeaderMap,
        tenant: &str,
        query: &str,
    ) -> Result<Whole, Problem> {
        // The order of the extractors, so that both paths report the same error.
        let tenant = path_segment(tenant)?;
        let query = QueryParams::parse(query)?;
        counts::count(&self.app, by, headers, &tenant, &query).await
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use axum::http::header::CONTENT_LENGTH;
    use http_body_util::BodyExt;

    use super::*;
    use crate::BodyLimits;
    use crate::app::HttpLimits;
    use crate::routing::table;
    use headcount_coordinator::{AdmissionLimits, Coordinator, CoordinatorOptions};
    use headcount_counter::CounterTask;
    use headcount_log::local;
    use headcount_model::{BarrierEpochs, Entropy, Epoch, Partitioning};
    use headcount_runtime::supervisor::{Ended, Supervisor, Task};
    use headcount_store::memory::MemoryStore;
    use headcount_store::{Store, StoreShape};

    const BODY_BYTES_MAX: usize = 200;
    const LONG: Duration = Duration::from_secs(30);

    pub(crate) async fn app() -> Arc<App> {
        watched_app(&Supervisor::default()).await
    }

    async fn watched_app(supervisor: &Supervisor) -> Arc<App> {
        let shape = StoreShape {
            partitioning: Partitioning::SINGLE,
        };
        let mut store = MemoryStore::new(shape);
        store.set_complete(true);
        store.commit().expect("commits");
        let (log, deliveries) = local();
        let (task, counter) = CounterTask::new("c".into(), 1, store, deliveries);
        tokio::spawn(task.run());
        let options = CoordinatorOptions {
            batch_bytes_max: 1 << 20,
            admission: AdmissionLimits {
                waiting_bytes_max: 1 << 20,
                waiting_posts_max: 10,
            },
            accept_timeout: LONG,
            strong_reads_max: 1,
            floor_sent_epochs_max: CoordinatorOptions::FLOOR_SENT_EPOCHS_MAX,
        };
        let coordinator = Coordinator::new(
            Epoch(1),
            BarrierEpochs::new(Epoch(2), Entropy::default),
            Partitioning::SINGLE,
            &log,
            vec!["c".into()],
            options,
            supervisor,
        );
        coordinator.set_member("c", Arc::new(counter), false);
        coordinator.start(LONG).await.expect("starts");
        let limits = HttpLimits {
            items_max: 2,
            bodies: BodyLimits {
                body_bytes_max: BODY_BYTES_MAX,
                bodies_bytes_max: 1 << 20,
                body_timeout: LONG,
            },
        };
        let app = App::new(coordinator, limits, Box::new(String::new));
        Arc::new(app)
    }

    pub(crate) fn by_router(app: Arc<App>) -> Routes {
        Routes::new(table(&app), app)
    }

    /// Sends a request.
    pub(crate) async fn call(
        routes: &Routes,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> axum::response::Response {
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request
            .body(Body::from(body.to_owned()))
            .expect("a request");
        let answered = routes.clone().answer(request, Caller::default()).await;
        let response = answered.unwrap_or_else(|never| match never {});
        response.map(Body::new)
    }

    /// Sends a request and returns the comparable parts of its response: without the content
    /// length, which the HTTP library adds, and without the token, which differs for each post.
    async fn seen(
        routes: &Routes,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, Vec<(String, String)>, String) {
        let mut response = call(routes, method, path, headers, body).await;
        response.headers_mut().remove(CONTENT_LENGTH);
        let headers = response.headers().iter();
        let headers = headers.map(|(name, value)| (name.to_string(), format!("{value:?}")));
        let mut headers: Vec<_> = headers.collect();
        headers.sort();
        let status = response.status().as_u16();
        let bytes = response.into_body().collect().await.expect("whole");
        let mut text = String::from_utf8(bytes.to_bytes().to_vec()).expect("UTF-8");
        if let Some(token) = text.find("\"token\":") {
            text.truncate(token);
        }
        (status, headers, text)
    }

    /// Requests without a body, for the fast path, for the router only, and for no route.
    const REQUESTS: [(&str, &str); 28] = [
        ("GET", "/items/a%2Fb/count"),
        ("GET", "/items/%C3%A9/count?consistency=strong"),
        ("GET", "/items/é/count"),
        (
            "GET",
            "/items/nobody/count?consistency=eventual&timeout_ms=0",
        ),
        ("GET", "/items/%ff/count"),
        ("GET", "/items/%2e/count"),
        ("GET", "/items/a%00/count"),
        ("GET", "/items/a/count?timeout_ms=x"),
        ("GET", "/items/a/count?x=%ff"),
        ("GET", "/items/%ff/count?timeout_ms=x"),
        ("GET", "/items/%zz/count"),
        ("GET", "/items/100%/count"),
        ("GET", "/items/a/count?consistancy=strong"),
        ("GET", "/items/a/count?timeout_ms=1&timeout_ms=1"),
        ("GET", "/items/a/count?after=%"),
        ("GET", "/items//count"),
        ("GET", "/items/count"),
        ("GET", "/items/a/b/count"),
        ("GET", "/items/a/count/"),
        ("HEAD", "/items/a%2Fb/count"),
        ("PUT", "/items"),
        ("GET", "/items"),
        ("POST", "/items/"),
        ("GET", "/events"),
        ("OPTIONS", "/events"),
        ("POST", "/events/"),
        ("DELETE", "/items/a/count"),
        ("OPTIONS", "/items/a/count"),
    ];

    /// The headers of every answer to a post.
    const HEADERS: &[&str] = &[
        "cache-control",
        "content-type",
        "server",
        "x-content-type-options",
    ];

    #[tokio::test]
    async fn an_answer_does_not_tell_which_way_its_request_took() {
        let app = app().await;
        let through = by_router(Arc::clone(&app));
        let past = Routes::of_coordinator(table(&app), app);
        let long = "x".repeat(BODY_BYTES_MAX + 1);
        let item = r#"{"id":"5","tenant":"a/b"}"#;
        let three = format!("[{item},{item},{item}]");
        let ndjson = ("content-type", "application/x-ndjson");
        let zipped = ("content-encoding", "gzip");
        let posts: [(&[(&str, &str)], &str); 10] = [
            (&[], item),
            (
                &[],
                r#"[{"id":"6","tenant":"a/b"},{"id":"5","tenant":"é"}]"#,
            ),
            (&[], "[]"),
            (&[ndjson], item),
            (&[zipped], item),
            (&[("content-type", "text/plain")], item),
            (&[], "{"),
            (&[], r#"{"id":5.5,"tenant":""}"#),
            (&[], &three),
            (&[], &long),
        ];
        for (headers, body) in posts {
            for path in [
                "/items",
                "/items?partial=true",
                "/items?x=1",
                "/items?partial=%",
                "/events",
                "/events?partial=true",
                "/events?x=1",
            ] {
                let [one, other] = [&past, &through];
                let mut past = seen(one, "POST", path, headers, body).await;
                let through = seen(other, "POST", path, headers, body).await;
                // Items that were new in the first post are duplicates in the second.
                past.2 = past.2.replace("\"new\":1", "\"new\":0");
                past.2 = past.2.replace("\"new\":2", "\"new\":0");
                assert_eq!(past, through, "{path} {body}");
            }
        }
        let (status, headers, _) =
            seen(&past, "POST", "/items", &[("x-of-request", "1")], item).await;
        let names: Vec<&str> = headers.iter().map(|(name, _)| &**name).collect();
        assert_eq!((status, &names[..]), (200, HEADERS), "none of the request");
        for (method, path) in REQUESTS {
            let [one, other] = [&past, &through];
            let past = seen(one, method, path, &[], "").await;
            let through = seen(other, method, path, &[], "").await;
            assert_eq!(past, through, "{method} {path}");
        }
    }

    #[tokio::test]
    async fn a_node_is_not_ready_from_the_moment_that_a_task_ends_unasked() {
        let supervisor = Supervisor::default();
        let app = watched_app(&supervisor).await;
        let routes = by_router(app);
        let (status, _, text) = seen(&routes, "GET", "/readyz", &[], "").await;
        assert_eq!(status, 200, "{text}");
        let task = supervisor.spawn(Task::Maintenance, async {
            Ended::GaveUp("no reason".into())
        });
        task.await.expect("joined");
        let (status, _, text) = seen(&routes, "GET", "/readyz", &[], "").await;
        assert_eq!(status, 503);
        assert!(
            text.contains("the task maintenance gave up: no reason"),
            "{text}"
        );
    }

    /// Errors of all kinds are problems, whichever layer detects them.
    #[tokio::test]
    async fn every_error_is_a_problem() {
        let routes = by_router(app().await);
        for (method, path, expected) in [
            ("GET", "/docs/%ff", 400),
            ("GET", "/docs/%zz", 400),
            ("GET", "/docs/none", 404),
            ("GET", "/nowhere%", 400),
            ("GET", "/nowhere", 404),
            ("GET", "/items/%ff/ids/1", 400),
            ("GET", "/items/a/ids/%4", 400),
            ("GET", "/tenants?offset=5", 400),
            ("GET", "/counts?tenants=a", 400),
            ("GET", "/items/a/ids/1?exact=true", 400),
            ("POST", "/items?dry_run=1", 400),
            ("DELETE", "/docs/index.html", 405),
        ] {
            let response = call(&routes, method, path, &[], "[]").await;
            let kind = response.headers().get("content-type");
            let kind = kind.and_then(|kind| kind.to_str().ok());
            let seen = (response.status().as_u16(), kind);
            assert_eq!(seen, (expected, Some("application/problem+json")), "{path}");
        }
        for path in ["/healthz?x=1", "/metrics?name=y", "/counters?z"] {
            let response = call(&routes, "GET", path, &[], "").await;
            assert_eq!(response.status(), 200, "{path} takes no parameters");
        }
    }

    #[tokio::test]
    async fn only_posts_and_counts_go_past_the_router() {
        let (_, index) = table(&*app().await).split();
        let fast = |method, path| {
            let (route, tenant) = index.find(&method, path);
            route.fast.map(|fast| (fast, tenant))
        };
        assert_eq!(fast(Method::POST, "/items"), Some((Fast::Items, "")));
        assert_eq!(fast(Method::POST, "/events"), Some((Fast::Events, "")));
        let count = fast(Method::GET, "/items/a%2Fb/count");
        assert_eq!(count, Some((Fast::Count, "a%2Fb")));
        for (method, path) in [
            (Method::GET, "/items"),
            (Method::POST, "/items/"),
            (Method::POST, "/voids"),
            (Method::POST, "/items/a/count"),
            (Method::HEAD, "/items/a/count"),
            (Method::GET, "/items/count"),
            (Method::GET, "/items/a/b/count"),
            (Method::GET, "/items/a/ids/count"),
        ] {
            assert_eq!(fast(method, path), None, "{path}");
        }
    }

    #[tokio::test]
    async fn only_pages_and_probes_need_no_key() {
        let table = table(&*app().await);
        let open = "GET /, DELETE /dashboard/session, GET /dashboard/{name}, GET /docs, \
                    GET /docs/, GET /docs/{*path}, GET /healthz, GET /openapi.json, GET /readyz";
        assert_eq!(table.open().join(", "), open);
        let (_, index) = table.split();
        let needed = |method, path| index.find(&method, path).0.needed;
        let metrics = Needed::One(headcount_keys::Scope::Metrics);
        assert_eq!(needed(Method::HEAD, "/metrics"), metrics);
        assert_eq!(needed(Method::HEAD, "/dashboard/live"), metrics);
        assert_eq!(needed(Method::OPTIONS, "/items"), Needed::Nothing);
        for path in ["/Items", "//items", "/metrics/", "/healthz/x", "/tenant"] {
            assert_eq!(needed(Method::GET, path), Needed::Any, "{path}");
        }
        assert_eq!(needed(Method::POST, "/items/a/count"), Needed::Any);
    }
}

//! The routes of a node: access checks, the router, and the post-processing of every response.
//!
//! Invariant: no request reaches a handler without its checks of host, origin and key.

use std::fmt::Display;
use std::sync::{Arc, Weak};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use http_body_util::Either;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::time::sleep;
use tracing::{Level, Span};

use super::error_log::{ErrorLog, RequestInfo, given_id};
use super::request_metrics::RequestMetrics;
use super::{methods, with_common_layers};
use crate::api::operation::health::PROBES;
use crate::app::App;
use crate::connection::audit::without_voided_id;
use crate::connection::caller::{Audited, Caller};
use crate::connection::drain_body;
use crate::dashboard;
use crate::error::Problem;
use crate::request::grant::{Grant, Needed};
use crate::request::headers::{Headers, is_other_page, is_own_page};
use crate::request::origin::Foreign;
use crate::response::{ResponseBody, SERVER};
use crate::route_table::{Fast, RouteIndex, RouteProperties, RouteTable};
use headcount_runtime::supervisor::Ended;
use headcount_telemetry::traced;

/// The routes of a node; cheap to clone.
#[derive(Clone)]
pub struct Routes {
    // A single `Arc`, so that a request changes only one reference count.
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    /// `None` unless the node runs a coordinator.
    pub(super) app: Option<Arc<App>>,
    pub(super) index: RouteIndex,
    router: TowerToHyperService<Router>,
    error_log: Arc<ErrorLog>,
    pub(super) measures: Arc<RequestMetrics>,
}

impl Routes {
    /// Creates routes that need no API keys, and have no fast path.
    pub(crate) fn new<S: Clone + Send + Sync + 'static>(table: RouteTable<S>, state: S) -> Self {
        Self::over(None, table, state)
    }

    /// Creates the routes of a coordinator.
    pub(crate) fn of_coordinator(table: RouteTable<Arc<App>>, app: Arc<App>) -> Self {
        Self::over(Some(Arc::clone(&app)), table, app)
    }

    fn over<S: Clone + Send + Sync + 'static>(
        app: Option<Arc<App>>,
        table: RouteTable<S>,
        state: S,
    ) -> Self {
        let (router, index) = table.split();
        let measures = Arc::default();
        let router =
            TowerToHyperService::new(with_common_layers(router, &measures).with_state(state));
        Self {
            inner: Arc::new(Inner {
                app,
                index,
                router,
                error_log: Arc::default(),
                measures,
            }),
        }
    }

    /// Whether clients authenticate: with API keys at a coordinator, or with signatures at a
    /// counter.
    pub(crate) fn know_clients(&self) -> bool {
        let app = self.inner.app.as_ref();
        app.is_none_or(|app| app.keys.are_needed())
    }

    /// Records what the dashboard shows, until the last request is answered.
    pub fn record(&self) -> impl Future<Output = Ended> + Send + 'static {
        let app = self.inner.app.as_ref();
        let app = app.map_or_else(Weak::new, Arc::downgrade);
        async {
            dashboard::record(app).await;
            Ended::Done
        }
    }

    /// Answers a request of `caller`.
    pub(crate) async fn answer<B>(
        self,
        request: Request<B>,
        caller: Caller,
    ) -> Result<Response<ResponseBody>, !>
    where
        B: HttpBody<Data = Bytes, Error: Display + Into<axum::BoxError>> + Send + Unpin + 'static,
    {
        let (parts, body) = request.into_parts();
        let (body, unread) = drain_body::lend(body);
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
                let body = Body::new(body);
                traced(span, || {
                    self.authorize_and_route(parts, body, foreign, &caller, &mut info)
                })
                .await
            }
            Err(problem) => {
                drop(body);
                if let Some(app) = &self.inner.app {
                    caller.note_grant(None, &app.keys);
                }
                self.refuse(problem, &info.method)
            }
        };
        let unread = unread.lock().take();
        if let Some(left) = unread.filter(|left| !left.is_end_stream()) {
            drain_body::settle(left, waits_to_continue, &mut response, &caller).await;
        }
        self.finish(&mut response, info, &caller).await;
        Ok(response)
    }

    /// Logs a response, delays a repeated rejection, and adds the common headers.
    pub(super) async fn finish(
        &self,
        response: &mut Response<ResponseBody>,
        mut info: RequestInfo,
        caller: &Caller,
    ) {
        if let Some(mut audited) = info.audited.take() {
            audited.voids = response.extensions_mut().remove();
            audited.answered(response.status());
        }
        self.inner.error_log.finish(response, info);
        if let Some(delay) = caller.delay(response.status()) {
            sleep(delay).await;
        }
        if caller.ends() {
            drain_body::close_after(response);
        }
        for (name, value) in self.common_headers() {
            response.headers_mut().entry(name).or_insert(value);
        }
    }

    /// The headers of every response that does not set them itself.
    pub(crate) fn common_headers(&self) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
        let fixed = [
            (header::SERVER, SERVER),
            // Prevents MIME sniffing, because a tenant's name may look like HTML (Fetch, §3.6).
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            // Without it, a cache may keep a count for as long as it likes (RFC 9111 §4.2.2).
            (header::CACHE_CONTROL, "no-store"),
        ];
        let app = self.inner.app.as_ref();
        let service = app.and_then(|app| crate::service_id::header(&app.service.borrow()));
        let fixed = fixed.map(|(name, value)| (name, HeaderValue::from_static(value)));
        fixed.into_iter().chain(service)
    }

    /// Answers a request that is refused before it reaches a route, and counts it.
    pub(super) fn refuse(&self, problem: Problem, method: &Method) -> Response<ResponseBody> {
        let response = problem.refused().into_response().map(Either::Right);
        let measures = &self.inner.measures;
        measures.count_refused(method, response.status().as_u16());
        response
    }

    /// Creates a request's tracing span, and generates a request id if needed. The id links the
    /// request to the batches that carry its items.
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

    /// Answers a request that passed the access check.
    async fn authorize_and_route(
        &self,
        mut parts: Parts,
        body: Body,
        foreign: Foreign,
        caller: &Caller,
        info: &mut RequestInfo,
    ) -> Response<ResponseBody> {
        let (route, _) = self.inner.index.find(&parts.method, parts.uri.path());
        if foreign.is_some() && !is_own_page(&parts.headers) {
            parts.headers.remove(header::COOKIE);
        }
        let grant = match self.grant(route, &parts.headers, caller) {
            Ok(grant) => grant,
            Err(problem) => {
                let mut response = self.refuse(problem, &info.method);
                methods::share(&mut response, foreign);
                return response;
            }
        };
        let path = || without_voided_id(&parts).unwrap_or_else(|| parts.uri.to_string());
        info.audited = audited(&grant, route.needed, caller, &parts.method, path);
        parts.extensions.insert(grant);
        let answer = self.by_router(parts, body, route.needed, foreign, caller);
        answer.await
    }

    /// What the API key of a request allows.
    pub(super) fn grant(
        &self,
        route: RouteProperties,
        headers: &HeaderMap,
        caller: &Caller,
    ) -> Result<Grant, Problem> {
        // The probe listener needs no key: the operator controls who can reach it.
        let Some(app) = self.inner.app.as_ref().filter(|_| !caller.probes()) else {
            return Ok(Grant::default());
        };
        let grant = Grant::of(&app.keys, route.needed, headers, caller.address());
        caller.note_grant(grant.as_ref().ok(), &app.keys);
        if let (Err(problem), Some(Fast::Items | Fast::Events | Fast::Readings)) =
            (&grant, route.fast)
        {
            app.flagged.denied(problem);
        }
        grant
    }

    /// Passes a request with its grant to the router.
    async fn by_router(
        &self,
        mut parts: Parts,
        body: Body,
        needed: Needed,
        foreign: Foreign,
        caller: &Caller,
    ) -> Response<ResponseBody> {
        let only_probes = caller.only_probes();
        if only_probes && !PROBES.contains(&parts.uri.path()) {
            return caller.why_only_probes().into_response().map(Either::Right);
        }
        if let Some(answer) = methods::preflight(&parts, &foreign) {
            return answer.map(Either::Left);
        }
        if needed.is_delete()
            && let Err(problem) = self.check_page(&parts, &foreign, caller)
        {
            let mut response = self.refuse(problem, &parts.method);
            methods::share(&mut response, foreign);
            return response;
        }
        parts.extensions.insert(caller.clone());
        let asks_methods = parts.method == Method::OPTIONS;
        let request = Request::from_parts(parts, body);
        let answered = self.inner.router.call(request).await;
        let mut response = answered.unwrap_or_else(|never| match never {});
        if asks_methods {
            response = methods::allowed(response);
        }
        let mut response = response.map(Either::Right);
        methods::share(&mut response, foreign);
        response
    }

    /// Rejects a void, erasure, reopening or purge that comes from a cross-origin page.
    fn check_page(&self, parts: &Parts, foreign: &Foreign, caller: &Caller) -> Result<(), Problem> {
        if foreign.is_some() || is_other_page(&parts.headers) {
            return Err(Problem::foreign_origin(
                "Pages of other origins can't void, erase, reopen, purge or expire, even if \
                 cors-origins names them. Use the dashboard, or send the request from a server.",
            ));
        }
        // With API keys, DNS rebinding is harmless: the attacker's page has no key.
        let app = self.inner.app.as_ref();
        let has_keys = app.is_some_and(|app| app.keys.are_needed());
        if !has_keys && caller.may_be_rebound(&Headers::of(&parts.headers)) {
            Err(Problem::foreign_host(
                "Without API keys, a page can void, erase, reopen, purge or expire only under \
                 localhost, an IP address, or a name without a dot. Add its name to the setting \
                 hosts.",
            ))
        } else {
            Ok(())
        }
    }
}

/// Starts the audit entry of a request, if the request must be audited.
pub(super) fn audited(
    grant: &Grant,
    needed: Needed,
    caller: &Caller,
    method: &Method,
    path: impl FnOnce() -> String,
) -> Option<Box<Audited>> {
    if caller.audit_log().is_none() || !(grant.is_admin() || needed.is_delete()) {
        return None;
    }
    let who = match grant.key() {
        Some(key) => format!("key {}", key.name),
        None => "anonymous".to_owned(),
    };
    Some(Box::new(Audited::new(caller, who, method, path())))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use http_body_util::BodyExt;

    use super::*;
    use crate::BodyLimits;
    use crate::app::HttpLimits;
    use crate::routing::table;
    use headcount_coordinator::{AdmissionLimits, Coordinator, CoordinatorOptions};
    use headcount_counter::CounterTask;
    use headcount_log::local;
    use headcount_replication::{BarrierEpochs, Entropy, Epoch};
    use headcount_runtime::supervisor::{Ended, Supervisor, Task};
    use headcount_store::Store;
    use headcount_store::memory::MemoryStore;

    pub(crate) const BODY_BYTES_MAX: usize = 200;
    const LONG: Duration = Duration::from_secs(30);

    pub(crate) async fn app() -> Arc<App> {
        watched_app(&Supervisor::default()).await
    }

    async fn watched_app(supervisor: &Supervisor) -> Arc<App> {
        let mut store = MemoryStore::default();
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

    async fn readiness(routes: &Routes) -> (u16, String) {
        let response = call(routes, "GET", "/readyz", &[], "").await;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.expect("whole");
        (status, String::from_utf8_lossy(&body.to_bytes()).into())
    }

    #[tokio::test]
    async fn a_node_is_not_ready_from_the_moment_that_a_task_ends_unasked() {
        let supervisor = Supervisor::default();
        let app = watched_app(&supervisor).await;
        let routes = by_router(app);
        let (status, text) = readiness(&routes).await;
        assert_eq!(status, 200, "{text}");
        let task = supervisor.spawn(Task::Maintenance, async {
            Ended::GaveUp("no reason".into())
        });
        task.await.expect("joined");
        let (status, text) = readiness(&routes).await;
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
    async fn only_pages_and_probes_need_no_key() {
        let table = table(&*app().await);
        let open = "GET /, DELETE /dashboard/session, GET /dashboard/{name}, GET /docs, \
                    GET /docs/, GET /docs/{*path}, GET /healthz, GET /openapi.json, GET /readyz";
        assert_eq!(table.open().join(", "), open);
        let (_, index) = table.split();
        let needed = |method, path| index.find(&method, path).0.needed;
        let metrics = Needed::One(headcount_keys::KeyScope::Metrics);
        assert_eq!(needed(Method::HEAD, "/metrics"), metrics);
        assert_eq!(needed(Method::HEAD, "/dashboard/live"), metrics);
        assert_eq!(needed(Method::OPTIONS, "/items"), Needed::Nothing);
        for path in ["/Items", "//items", "/metrics/", "/healthz/x", "/tenant"] {
            assert_eq!(needed(Method::GET, path), Needed::Any, "{path}");
        }
        assert_eq!(needed(Method::POST, "/items/a/count"), Needed::Any);
    }
}

//! The entry point of requests. The two most frequent requests, `POST /items` and the count of a
//! tenant, take a fast path to their handlers; all others go through the router.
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
use http_body_util::{Either, Full};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use tokio::time::sleep;
use tracing::{Level, Span};

use super::access::Foreign;
use super::audit::Audited;
use super::caller::Caller;
use super::dashboard;
use super::error::Problem;
use super::error_log::{ErrorLog, RequestInfo, given_id};
use super::grant::Grant;
use super::heads::Heads;
use super::health::PROBES;
use super::measure::{Measures, Series};
use super::methods;
use super::options::{QueryParams, path_segment};
use super::{App, Whole, counts, items, unread};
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
    router: TowerToHyperService<Router>,
    error_log: Arc<ErrorLog>,
    measures: Arc<Measures>,
}

/// The routes of the fast path.
struct FastPath {
    app: Arc<App>,
    posts: Series,
    counts: Series,
}

/// The body of a response: one buffer, or the body that the router returns.
pub(super) type ResponseBody = Either<Full<Bytes>, Body>;

/// The value of the header `Server` of every response.
pub(super) const SERVER: &str = "headcount";

/// A browser takes a response for what its type says (Fetch, §3.6).
const NO_SNIFFING: HeaderValue = HeaderValue::from_static("nosniff");

/// What a response is at one moment says nothing about the next.
const NOT_STORED: HeaderValue = HeaderValue::from_static("no-store");

/// A request that takes the fast path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FastRoute<'r> {
    PostItems,
    /// The count of a tenant, which is still percent-encoded.
    GetCount(&'r str),
}

impl<'r> FastRoute<'r> {
    fn of(method: &Method, path: &'r str) -> Option<Self> {
        if method == Method::POST {
            return (path == items::ITEMS_ROUTE).then_some(Self::PostItems);
        }
        let tenant = path.strip_prefix("/items/")?.strip_suffix("/count")?;
        let one_segment = !tenant.is_empty() && !tenant.contains('/');
        (method == Method::GET && one_segment).then_some(Self::GetCount(tenant))
    }
}

impl Routes {
    /// Creates routes that all go through the router.
    pub(super) fn new(router: Router, measures: Arc<Measures>) -> Self {
        Self::over(None, router, measures)
    }

    /// Creates the routes of a coordinator. Some take the fast path; the router has those as well.
    pub(super) fn of_coordinator(app: Arc<App>, measures: Arc<Measures>, router: Router) -> Self {
        let posts = Series::new(&measures, items::ITEMS_ROUTE, "POST");
        let counts = Series::new(&measures, counts::COUNT_ROUTE, "GET");
        Self::over(Some(FastPath { app, posts, counts }), router, measures)
    }

    fn over(fast_path: Option<FastPath>, router: Router, measures: Arc<Measures>) -> Self {
        let router = TowerToHyperService::new(router);
        Self {
            inner: Arc::new(Inner {
                fast_path,
                router,
                error_log: Arc::default(),
                measures,
            }),
        }
    }

    /// Whether clients show who they are: by API keys, or at a counter by signatures.
    pub(super) fn know_clients(&self) -> bool {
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
    pub(super) async fn answer<B>(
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
        let heads = Heads::of(&parts.headers);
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
            let settled = unread::settle(left, waits_to_continue, &mut response, &caller);
            Box::pin(settled).await;
        }
        if let Some(audited) = info.audited.take() {
            audited.answered(response.status());
        }
        self.inner.error_log.finish(&mut response, info);
        if let Some(delay) = caller.delay(response.status()) {
            // Boxed because it is rare.
            Box::pin(sleep(delay)).await;
        }
        if caller.ends() {
            unread::close_after(&mut response);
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
        let (request_id, path) = (id.to_str().unwrap_or_default(), parts.uri.path());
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
        let grant = match self.grant(parts, &foreign, caller) {
            Ok(grant) => grant,
            Err(problem) => {
                let mut response = self.refuse(problem, &info.method);
                methods::share(&mut response, foreign);
                return response;
            }
        };
        info.audited = audited(&grant, parts, caller);
        let known = FastRoute::of(&parts.method, parts.uri.path());
        let (Some(fast_path), Some(known), Some(to_read), false, None) = (
            &self.inner.fast_path,
            known,
            &mut *body,
            caller.only_probes(),
            &foreign,
        ) else {
            parts.extensions.insert(grant);
            return Box::pin(self.by_router((parts, body), foreign, caller)).await;
        };
        let started = Instant::now();
        let headers = std::mem::take(&mut parts.headers);
        let (series, answer) = match known {
            FastRoute::PostItems => {
                let partial = match parts.uri.query() {
                    None => Ok(false),
                    Some(query) => {
                        QueryParams::parse(query).and_then(|query| items::partial(&query))
                    }
                };
                // The path also refers to the buffer of the connection, which must be free for
                // reuse.
                parts.uri = Uri::default();
                let answer = match partial {
                    Ok(partial) => {
                        items::post(&fast_path.app, &grant, partial, headers, to_read).await
                    }
                    Err(problem) => Err(problem),
                };
                if answer.is_ok() {
                    *body = None;
                }
                (&fast_path.posts, answer)
            }
            FastRoute::GetCount(tenant) => {
                let query = parts.uri.query().unwrap_or_default();
                let answer = fast_path
                    .count((caller, &grant), headers, tenant, query)
                    .await;
                (&fast_path.counts, answer)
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
        parts: &mut Parts,
        foreign: &Foreign,
        caller: &Caller,
    ) -> Result<Grant, Problem> {
        if foreign.is_some() && !dashboard::is_own_page(&parts.headers) {
            parts.headers.remove(header::COOKIE);
        }
        match &self.inner.fast_path {
            // The operator decides who reaches the listener for probes.
            Some(fast_path) if !caller.probes() => {
                let grant = Grant::of(&fast_path.app.keys, parts, caller.address());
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
        let (nothing, ()) = Request::new(()).into_parts();
        let mut parts = std::mem::replace(parts, nothing);
        parts.extensions.insert(caller.clone());
        let asks_methods = parts.method == Method::OPTIONS;
        let (body, back) = unread::lend(kept.take());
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
}

/// What the audit log will have about a request.
fn audited(grant: &Grant, parts: &Parts, caller: &Caller) -> Option<Box<Audited>> {
    let name = grant.admin().filter(|_| caller.audit_log().is_some())?;
    let who = format!("key {name}");
    let path = parts.uri.to_string();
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
#[path = "fast_path_tests.rs"]
pub(super) mod tests;

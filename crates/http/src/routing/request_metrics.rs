//! Counts and times requests by route, never by path, which contains tenants and ids.
//!
//! Invariant: the number of series depends only on the routes, methods and statuses in use, not on
//! the number of requests.
//!
//! The handles of each series are looked up once: a look-up by labels costs more than parsing an
//! item.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use metrics::{Counter, Histogram};
use parking_lot::RwLock;

use headcount_telemetry as telemetry;

/// The route label of requests that match no route.
pub(crate) const NO_ROUTE: &str = "none";

/// Handles by route.
type Routes = HashMap<Box<str>, Handles>;

/// The handles of all known series, by method and status, then by route.
#[derive(Default)]
pub(crate) struct RequestMetrics(RwLock<HashMap<(&'static str, u16), Routes>>);

#[derive(Clone)]
struct Handles {
    requests: Counter,
    seconds: Histogram,
}

/// The series of one route and method, with cached handles for status 200.
pub(crate) struct Series {
    measures: Arc<RequestMetrics>,
    route: &'static str,
    method: &'static str,
    ok: OnceLock<Handles>,
}

impl Series {
    pub(crate) fn new(
        measures: &Arc<RequestMetrics>,
        route: &'static str,
        method: &'static str,
    ) -> Self {
        Self {
            measures: Arc::clone(measures),
            route,
            method,
            ok: OnceLock::new(),
        }
    }

    pub(crate) fn route(&self) -> &'static str {
        self.route
    }

    /// Records a request and its duration.
    pub(crate) fn note(&self, status: StatusCode, took: Duration) {
        let find = || self.measures.of(self.route, self.method, status.as_u16());
        match status {
            StatusCode::OK => self.ok.get_or_init(find).note(took),
            _ => find().note(took),
        }
    }
}

impl Handles {
    fn note(&self, took: Duration) {
        self.seconds.record(took);
        self.requests.increment(1);
    }
}

impl RequestMetrics {
    /// Counts a request that reached no route.
    pub(crate) fn count_refused(&self, method: &Method, status: u16) {
        let refused = self.of(NO_ROUTE, method_label(method), status);
        refused.requests.increment(1);
    }

    fn of(&self, route: &str, method: &'static str, status: u16) -> Handles {
        if let Some(known) = self
            .0
            .read()
            .get(&(method, status))
            .and_then(|routes| routes.get(route))
        {
            return known.clone();
        }
        let handles = Handles {
            requests: metrics::counter!(
                telemetry::REQUESTS,
                "route" => route.to_owned(),
                "method" => method,
                "status" => status.to_string(),
            ),
            seconds: metrics::histogram!(
                telemetry::REQUEST_SECONDS,
                "route" => route.to_owned(),
                "method" => method,
            ),
        };
        let mut series = self.0.write();
        let routes = series.entry((method, status)).or_default();
        routes.insert(route.into(), handles.clone());
        handles
    }
}

/// Counts and times a request.
pub(crate) async fn measure(
    State(measures): State<Arc<RequestMetrics>>,
    request: Request,
    next: Next,
) -> Response {
    let started = Instant::now();
    let asks_methods = request.method() == Method::OPTIONS;
    let method = method_label(request.method());
    let matched = request.extensions().get::<MatchedPath>().cloned();
    let mut response = next.run(request).await;
    let route = matched.as_ref().map_or(NO_ROUTE, MatchedPath::as_str);
    let status = match response.status() {
        // Record the status that the client sees after `methods::allowed`.
        StatusCode::METHOD_NOT_ALLOWED if asks_methods => StatusCode::NO_CONTENT,
        status => status,
    };
    let handles = measures.of(route, method, status.as_u16());
    handles.note(started.elapsed());
    if response.status().is_server_error()
        && let Some(matched) = matched
    {
        // `ErrorLog` logs the route.
        response.extensions_mut().insert(matched);
    }
    response
}

/// Returns the label of a method. Clients can send any method, but the number of labels must stay
/// small.
fn method_label(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "HEAD" => "HEAD",
        "POST" => "POST",
        "PUT" => "PUT",
        "DELETE" => "DELETE",
        "OPTIONS" => "OPTIONS",
        "PATCH" => "PATCH",
        _ => "other",
    }
}

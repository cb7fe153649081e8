//! The HTTP layer: the public API of a coordinator and the internal API of a counter.
//!
//! Invariant: only this crate knows about HTTP servers and status codes, and it contains no
//! counting logic.

#![cfg_attr(
    test,
    allow(
        clippy::disallowed_methods,
        reason = "tests start the tasks that they test"
    )
)]

mod access;
mod audit;
mod auth;
mod backup;
mod body;
mod caller;
mod connection;
mod counters;
mod counts;
mod dashboard;
mod docs;
mod error;
mod error_log;
mod fast_path;
#[cfg(fuzzing)]
pub mod fuzzing;
mod gauges;
mod grant;
mod growth;
mod heads;
mod health;
#[cfg(feature = "test-util")]
mod in_process;
mod internal;
mod item_schema;
mod items;
mod loss;
mod measure;
mod media;
mod methods;
mod mislabelled;
mod options;
mod permits;
mod rejections;
mod room;
mod served;
mod server;
mod serving;
mod tenants;
mod timer;
mod tls;
mod unpack;
mod unparsed;
mod unread;
mod zstd_frames;

pub use access::AccessLimits;
pub use audit::AuditLog;
pub use backup::{BackupSecret, BackupStore, BackupStores, Backups, WriteSecret};
pub use body::BodyLimits;
pub use fast_path::Routes;
pub use internal::{CounterApp, counter_routes};
pub use served::ServedCounters;
pub use server::{Endpoint, PROBE_CONNECTIONS, ServerLimits, serve};
pub use tls::{Certificate, CertificateError};

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, HeaderValue, Response, header};
use bytes::Bytes;
use http_body_util::Full;
use serde::Serialize;
use utoipa::{IntoParams, IntoResponses, OpenApi};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::auth::Guard;
use self::body::Bodies;
use self::dashboard::Live;
use self::error::{PROBLEM_JSON, Problem, to_json};
use self::grant::Grant;
use self::measure::{Measures, measure};
use self::unpack::Unpackers;
use headcount_auth::ClusterSecret;
use headcount_coordinator::PartitionedCoordinator;
use headcount_keys::Keys;

/// The media type of JSON.
const JSON: &str = "application/json";

/// Limits on requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HttpLimits {
    /// Maximum number of items in one request.
    pub items_max: usize,
    /// Size and time limits of bodies.
    pub bodies: BodyLimits,
}

/// The state that the handlers of a coordinator share.
pub struct App {
    coordinator: PartitionedCoordinator,
    limits: HttpLimits,
    bodies: Bodies,
    unpackers: Unpackers,
    /// Guards the endpoint with which operators accept losses, if there is one.
    loss: Option<Guard>,
    /// Answers requests for backups.
    backups: Option<Arc<Backups>>,
    /// The API keys that requests need, if there are any.
    keys: Keys,
    /// What the broker refuses at the moment.
    refusal: BrokerRefusal,
    /// The promise that the counters' queues do not keep.
    caveat: Option<&'static str>,
    render_metrics: Box<dyn Fn() -> String + Send + Sync>,
    live: Live,
}

/// Returns what the broker refuses at the moment, if anything.
type BrokerRefusal = Box<dyn Fn() -> Option<String> + Send + Sync>;

impl App {
    /// Creates the state of the handlers for a coordinator.
    #[must_use]
    pub fn new(
        coordinator: impl Into<PartitionedCoordinator>,
        limits: HttpLimits,
        render_metrics: Box<dyn Fn() -> String + Send + Sync>,
    ) -> Self {
        // Makes the metric appear with 0, so that its first increase is visible.
        Problem::count_bodies_in_flight(0);
        Self {
            coordinator: coordinator.into(),
            limits,
            bodies: Bodies::new(limits.bodies),
            unpackers: Unpackers::default(),
            keys: Keys::default(),
            refusal: Box::new(|| None),
            caveat: None,
            loss: None,
            backups: None,
            render_metrics,
            live: Live::default(),
        }
    }

    /// Sets the promise that the counters' queues do not keep; `/counters` reports it.
    #[must_use]
    pub fn with_caveat(self, caveat: Option<&'static str>) -> Self {
        Self { caveat, ..self }
    }

    /// Sets the function that returns what the broker refuses; `/readyz` reports it.
    #[must_use]
    pub fn with_refusal(
        self,
        refusal: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            refusal: Box::new(refusal),
            ..self
        }
    }

    /// Sets the API keys that requests need.
    #[must_use]
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    /// Creates a JSON response that may be large: a client that does not take it holds memory.
    fn large_answer(&self, grant: &Grant, value: &impl Serialize) -> Result<Whole, Problem> {
        let answer = self.bodies.hold(grant.client(), to_json(value))?;
        Ok(whole(HeaderMap::new(), answer))
    }

    /// Adds the endpoint from which operators get backups.
    #[must_use]
    pub fn with_backups(self, backups: Backups) -> Self {
        Self {
            backups: Some(Arc::new(backups)),
            ..self
        }
    }

    /// Adds the endpoint with which operators accept losses. Its requests must present `secret`;
    /// without a secret, all requests are allowed.
    #[must_use]
    pub fn with_loss_acceptance(self, secret: Option<ClusterSecret>) -> Self {
        Self {
            loss: Some(Guard::new(secret)),
            ..self
        }
    }
}

/// The problems with which any read can be answered.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
enum ReadProblems {
    /// A parameter is invalid.
    #[response(status = 400, content_type = PROBLEM_JSON)]
    Invalid(Problem),
    /// No counter can answer in time, or too many reads are waiting. Retry.
    #[response(status = 503, content_type = PROBLEM_JSON)]
    Unavailable(Problem),
}

/// The problems with which a request that needs an API key can be answered, if the service has
/// keys.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
enum KeyProblems {
    /// The API key is missing, wrong, revoked or expired.
    #[response(status = 401, content_type = PROBLEM_JSON)]
    Missing(Problem),
    /// The API key does not allow this, or not for this tenant.
    #[response(status = 403, content_type = PROBLEM_JSON)]
    Forbidden(Problem),
    #[response(
        status = 429,
        description = "The API key has used more than it may use in a second.",
        content_type = PROBLEM_JSON,
        headers(("Retry-After" = String, description = "Seconds to wait before the retry.")),
    )]
    Limited(Problem),
}

/// The options of a read.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(
    dead_code,
    reason = "used only for the OpenAPI description; `options` parses the parameters"
)]
struct ReadParams {
    /// The `token` of a response to `POST /items`. An exact answer includes the items of that
    /// request.
    #[param(nullable = false, min_length = 28, pattern = "^[A-Za-z0-9_-]+$")]
    after: Option<String>,
    /// What an answer must include to be exact. `session` (default): every item that this
    /// coordinator acknowledged before, and nothing less than its earlier answers. `strong`: every
    /// item that any coordinator acknowledged before. `eventual`: no requirement; the answer is
    /// what is known immediately, and is never exact.
    #[param(inline, nullable = false)]
    consistency: Option<ConsistencyParam>,
    /// Maximum time to wait for an exact answer, in milliseconds; 5,000 by default. After that, the
    /// answer is what is known, with `exact` false; a `strong` read fails with 503.
    #[param(minimum = 0, maximum = 30_000, nullable = false)]
    timeout_ms: Option<u64>,
}

#[derive(utoipa::ToSchema)]
#[schema(rename_all = "lowercase")]
#[expect(
    dead_code,
    reason = "used only for the OpenAPI description; `options` parses the parameter"
)]
enum ConsistencyParam {
    Session,
    Strong,
    Eventual,
}

/// The routes of a node that runs a coordinator.
#[must_use]
pub fn routes(app: App) -> Routes {
    let (app, measures) = (Arc::new(app), Arc::default());
    let router = router(Arc::clone(&app), &measures);
    Routes::of_coordinator(app, measures, router)
}

/// The public API. The description of a route is where its handler is.
fn api() -> OpenApiRouter<Arc<App>> {
    OpenApiRouter::with_openapi(docs::Description::openapi())
        .routes(routes!(items::post_items))
        .routes(routes!(items::get_item))
        .routes(routes!(counts::get_count))
        .routes(routes!(counts::get_counts))
        .routes(routes!(tenants::get_tenants))
        .routes(routes!(growth::get_growing))
        .routes(routes!(counters::get_counters))
        .routes(routes!(health::healthz))
        .routes(routes!(health::readyz))
        .routes(routes!(health::get_metrics))
}

fn router(app: Arc<App>, measures: &Arc<Measures>) -> Router {
    let (router, description) = api().split_for_parts();
    let router = router
        .merge(docs::routes(&description))
        .merge(dashboard::routes())
        .merge(loss::routes(app.loss.as_ref()))
        .merge(backup::routes(app.backups.clone()));
    framed(router, measures).with_state(app)
}

/// Adds what every node has: answers to unknown paths and methods, the check of paths, and the
/// metrics of requests.
fn framed<S: Clone + Send + Sync + 'static>(
    router: Router<S>,
    measures: &Arc<Measures>,
) -> Router<S> {
    router
        .method_not_allowed_fallback(async || {
            Problem::method_not_allowed("The header Allow lists the methods of this resource.")
        })
        .fallback(async || Problem::not_found())
        .layer(axum::middleware::from_fn(options::check_path))
        .layer(axum::middleware::from_fn_with_state(
            Arc::clone(measures),
            measure,
        ))
}

/// A response with a body of one buffer.
type Whole = Response<Full<Bytes>>;

/// Creates a JSON response that reuses the memory of `headers`, which it clears. If `headers` is
/// the map of the request, this avoids a new map, which is the largest allocation of a small
/// request.
fn json_in(headers: HeaderMap, value: &impl Serialize) -> Whole {
    whole(headers, to_json(value))
}

/// Creates a response from serialized JSON, like [`json_in`].
fn whole(mut headers: HeaderMap, written: Bytes) -> Whole {
    headers.clear();
    let json = HeaderValue::from_static(JSON);
    headers.insert(header::CONTENT_TYPE, json);
    let mut response = Response::new(written.into());
    *response.headers_mut() = headers;
    response
}

fn json(value: &impl Serialize) -> Whole {
    json_in(HeaderMap::new(), value)
}

//! The handlers of a coordinator's routes, and their OpenAPI description.
//!
//! Invariant: the description of a route is where its handler is.

mod by_query;
mod clock;
mod cohorts;
pub(crate) mod counters;
pub(crate) mod counts;
pub(crate) mod docs;
pub(crate) mod erasure;
pub(crate) mod event_schema;
pub(crate) mod events;
mod flagged;
pub(crate) mod gauges;
pub(crate) mod growth;
pub(crate) mod health;
pub(crate) mod item_schema;
pub(crate) mod items;
pub(crate) mod loss;
mod meter_reads;
mod meters;
pub(crate) mod post;
pub(crate) mod purge;
mod reading_body;
mod reading_list;
mod reading_lookup;
mod reading_schema;
pub(crate) mod readings;
pub(crate) mod tenants;
mod unknown_names;
pub(crate) mod usage;
mod validity;
pub(crate) mod voids;

use std::sync::Arc;

use utoipa::{IntoParams, IntoResponses, OpenApi};
use utoipa_axum::routes;

use crate::app::App;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Needed;
use crate::route_table::{Fast, RouteTable};
use headcount_keys::Scope;

/// The problems with which any read can be answered.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum ReadProblems {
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
pub(crate) enum KeyProblems {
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

/// The problems with which a change that has no body can be answered.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum ChangeProblems {
    /// A parameter is invalid.
    #[response(status = 400, content_type = PROBLEM_JSON)]
    Invalid(Problem),
    /// The request was rejected, has failed, or its outcome is unknown. Send it again.
    #[response(status = 503, content_type = PROBLEM_JSON)]
    Unavailable(Problem),
}

/// The tenant in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct TenantParam {
    /// The tenant, percent-encoded.
    #[param(
        min_length = 1,
        max_length = 256,
        pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$",
        example = "asd"
    )]
    tenant: String,
}

/// An item's id.
#[derive(utoipa::ToSchema)]
#[schema(
    min_length = 1,
    max_length = 512,
    pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$"
)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
struct IdText(String);

/// The id in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct IdParam {
    /// The item's id, percent-encoded.
    #[param(inline, example = "5")]
    id: IdText,
}

/// A token.
#[derive(utoipa::ToSchema)]
#[schema(min_length = 28, pattern = "^[A-Za-z0-9_,-]+$")]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
struct TokenText(String);

/// The tokens that a write merges with its own.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct HeldParam {
    /// Up to 128 tokens of earlier writes, with commas between them. The response then has `after`:
    /// fewer tokens that stand for these and for this write. It lacks that if one is invalid.
    #[param(rename = "Headcount-After", nullable = false)]
    after: Option<String>,
}

/// The options of a read.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(
    dead_code,
    reason = "used only for the OpenAPI description; `options` parses the parameters"
)]
pub(crate) struct ReadParams {
    /// The `token` of a response to a post, a void or an erasure. An exact answer includes the
    /// effect of that request. Up to 128 tokens can be given: repeat the parameter, or put commas
    /// between them.
    #[param(inline, nullable = false, max_items = 128)]
    after: Option<Vec<TokenText>>,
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
pub(crate) enum ConsistencyParam {
    Session,
    Strong,
    Eventual,
}

/// The public API.
pub(crate) fn public_routes() -> RouteTable<Arc<App>> {
    let [write, read, delete, metrics] =
        [Scope::Write, Scope::Read, Scope::Delete, Scope::Metrics].map(Needed::One);
    RouteTable::new(docs::Description::openapi())
        .fast(write, Fast::Items, routes!(items::post_items))
        .fast(write, Fast::Events, routes!(events::post_events))
        .fast(read, Fast::Count, routes!(counts::get_count))
        .described(read, routes!(items::get_item))
        .described(read, routes!(counts::get_counts))
        .described(read, routes!(tenants::get_tenants))
        .described(read, routes!(usage::get_usage))
        .described(read, routes!(usage::get_all_usage))
        .described(read, routes!(cohorts::get_cohorts))
        .fast(write, Fast::Readings, routes!(readings::post_readings))
        .described(read, routes!(reading_lookup::get_reading))
        .described(read, routes!(reading_lookup::get_readings_by_id))
        .described(read, routes!(reading_list::get_readings))
        .described(read, routes!(meters::get_meters))
        .described(read, routes!(meters::get_meter))
        .described(read, routes!(meters::get_meter_run))
        .described(read, routes!(meters::get_all_meters))
        .described(read, routes!(growth::get_growing))
        .described(read, routes!(by_query::get_item_by_query))
        .described(read, routes!(by_query::get_usage_by_query))
        .described(read, routes!(by_query::get_cohorts_by_query))
        .described(read, routes!(by_query::get_reading_by_query))
        .described(read, routes!(by_query::get_readings_by_query))
        .described(read, routes!(by_query::get_meters_by_query))
        .described(read, routes!(by_query::get_meter_by_query))
        .described(delete, routes!(readings::void_reading))
        .described(delete, routes!(readings::post_reading_voids))
        .described(delete, routes!(voids::void_item))
        .described(delete, routes!(voids::post_voids))
        .described(delete, routes!(erasure::erase_growing))
        .described(delete, routes!(erasure::erase_tenant))
        .described(delete, routes!(erasure::reopen_tenant))
        .described(delete, routes!(by_query::erase_by_query))
        .described(delete, routes!(by_query::reopen_by_query))
        .described(delete, routes!(purge::post_purge))
        .described(delete, routes!(purge::get_purge))
        .described(metrics, routes!(counters::get_counters))
        .described(metrics, routes!(health::get_metrics))
        .described(Needed::Any, routes!(flagged::get_flagged))
        .described(Needed::Nothing, routes!(health::healthz))
        .described(Needed::Nothing, routes!(health::readyz))
}

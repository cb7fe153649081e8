//! `POST /readings`, `POST /readings/voids`, `DELETE /items/{tenant}/readings/{id}`.
//!
//! Invariant: readings have the same guarantees and limits as events, but a separate id namespace.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;

use crate::api::ids::items::{PostProblems, ServiceProblems};
use crate::api::ids::voids::void_one;
use crate::api::openapi_types::{ChangeProblems, HeldParam, IdParam, KeyProblems, TenantParam};
use crate::api::post::event_schema::CloudEvent;
use crate::api::post::item_schema::{Item, ItemOrItems};
use crate::api::post::reading_schema::{Reading, ReadingOrReadings};
use crate::api::post::{Accepted, Post};
use crate::app::App;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::known::{ReadingVoidsParams, ReadingsParams};
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;
use headcount_model::{GroupedItems, PostKind};

/// Adds readings: amounts with a time, for sums by period and dimension.
///
/// Behaves like `POST /events`, except that readings are not included in their tenant's count. For
/// each id and meter, the version with the greatest `revision` counts. Ties go to the earliest
/// time, then the smallest values, then the smallest dimensions. So a retry is harmless, and a
/// greater revision corrects a reading.
///
/// To post existing JSON or NDJSON records unchanged, map their fields with `values` and the other
/// field parameters. CloudEvents require `values`; in binary mode the body is the event's `data`.
#[utoipa::path(
    post,
    path = PostKind::Readings.path(),
    tag = "meters",
    params(HeldParam, ReadingsParams),
    request_body(
        description = "One reading, an array of readings or, in NDJSON, one reading per line; or \
            CloudEvents.",
        content(
            (ReadingOrReadings = "application/json"),
            (
                Vec<Reading> = "application/x-ndjson",
                example = "{\"id\":\"5\",\"tenant\":\"asd\",\"values\":{\"cost\":2}}\n",
            ),
            (CloudEvent = "application/cloudevents+json"),
            (Vec<CloudEvent> = "application/cloudevents-batch+json"),
        ),
    ),
    responses(
        (
            status = 200,
            description = "All readings are accepted and durable; with `partial`, all valid ones.",
            body = Accepted,
        ),
        PostProblems,
        ServiceProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_readings(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, PostKind::Readings);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

/// Voids readings by id: removes all their revisions from all meters, permanently.
///
/// Behaves like `POST /voids`. Items with the same ids are not affected.
#[utoipa::path(
    post,
    path = PostKind::ReadingVoids.path(),
    tag = "taking back",
    params(HeldParam, ReadingVoidsParams),
    request_body(
        description = "One item, an array of items or, in NDJSON, one item per line.",
        content(
            (ItemOrItems = "application/json"),
            (Vec<Item> = "application/x-ndjson", example = "{\"id\":\"5\",\"tenant\":\"asd\"}\n"),
        ),
    ),
    responses(
        (
            status = 200,
            description = "All voids are durable; with `partial`, all valid ones.",
            body = Accepted,
        ),
        PostProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_reading_voids(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, PostKind::ReadingVoids);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

/// Voids the id of one reading, as `POST /readings/voids` does.
#[utoipa::path(
    delete,
    path = "/items/{tenant}/readings/{id}",
    tag = "taking back",
    params(TenantParam, IdParam, HeldParam),
    responses(
        (status = 200, description = "The void is durable.", body = Accepted),
        (
            status = 422,
            description = "The tenant is erased.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn void_reading(
    State(app): State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    PathParams((name, id)): PathParams<(String, String)>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    query.none()?;
    let id = (grant.tenant(&name)?, id.as_str());
    void_one(&app, &grant, earlier, id, GroupedItems::into_reading_voids).await
}

//! `POST /readings`, `POST /readings/voids`, `GET` and `DELETE /items/{tenant}/readings/{id}`.
//!
//! Invariant: a reading has the promises and limits of an event, and an id that no item shares.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use serde::Serialize;
use utoipa::ToSchema;

use super::event_schema::CloudEvent;
use super::item_schema::{Item, ItemOrItems};
use super::items::PostProblems;
use super::meter_reads::MeterReads;
use super::post::{Accepted, Post, Posted};
use super::reading_list::UtcTime;
use super::reading_schema::{Reading, ReadingOrReadings};
use super::voids::void_one;
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::params::{ITEM_PARAMS, PathParams, QueryParams, item_hash};
use crate::request::post_query::{FieldParams, MappingParams, TimeParams};
use crate::response::Whole;
use headcount_model::{Decimal, GroupName, MeterQuestion, Version};

/// The route of posts of readings.
pub(crate) const READINGS_ROUTE: &str = "/readings";

/// What counts of an id in one meter.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Counting<'a> {
    /// A decimal number without an exponent.
    #[schema(value_type = String)]
    value: Decimal,
    /// Its time, in UTC.
    #[schema(value_type = String, format = DateTime)]
    time: UtcTime,
    /// Its revision.
    revision: u64,
    /// Its dimensions.
    #[schema(value_type = BTreeMap<String, String>)]
    dimensions: BTreeMap<&'a str, &'a str>,
}

/// What counts of an id.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReadingAnswer<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The id.
    id: &'a str,
    /// Whether it is voided, and so never counts.
    voided: bool,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// By meter; empty for an id that is unknown or voided.
    meters: BTreeMap<String, Counting<'a>>,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// Adds readings: amounts with a time, for sums by period and dimension.
///
/// Everything said of `POST /events` holds here, but readings are not in the count of their tenant.
/// For each id and meter the greatest `revision` counts, then the earliest time, then the least
/// values, then the least dimensions. So a retry is harmless, and a greater revision corrects.
///
/// With `values` or a parameter that names a field, JSON and NDJSON are taken as they are.
/// CloudEvents need `values`; in binary mode the body is their `data`.
#[utoipa::path(
    post,
    path = READINGS_ROUTE,
    tag = "meters",
    params(
        super::HeldParam,
        FieldParams,
        TimeParams,
        MappingParams,
        (
            "partial" = Option<bool>,
            Query,
            description = "If `true`, the valid readings of the body are accepted, and `errors` in \
                the response lists all others, as for `POST /items`.",
        ),
    ),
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
        super::KeyProblems,
    ),
)]
pub(crate) async fn post_readings(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, Posted::Readings);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

/// Voids the ids of readings: they leave all meters for ever, whatever their revision.
///
/// Everything said of `POST /voids` holds here. Items with the same ids are left alone.
#[utoipa::path(
    post,
    path = "/readings/voids",
    tag = "taking back",
    params(
        super::HeldParam,
        FieldParams,
        (
            "partial" = Option<bool>,
            Query,
            description = "If `true`, the valid ids of the body are voided, and `errors` in the \
                response lists all others, as for `POST /items`.",
        ),
    ),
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
        super::KeyProblems,
    ),
)]
pub(crate) async fn post_reading_voids(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, Posted::ReadingVoids);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

/// Voids the id of one reading, as `POST /readings/voids` does.
#[utoipa::path(
    delete,
    path = "/items/{tenant}/readings/{id}",
    tag = "taking back",
    params(super::TenantParam, super::IdParam, super::HeldParam),
    responses(
        (status = 200, description = "The void is durable.", body = Accepted),
        (
            status = 422,
            description = "The tenant is erased.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        super::ChangeProblems,
        super::KeyProblems,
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
    let group = GroupName::of_readings(grant.tenant(&name)?.tenant(), &Version::void());
    void_one(&app, &grant, earlier, group, &id).await
}

/// Returns what counts of a reading in each meter, for disputes.
#[utoipa::path(
    get,
    path = "/items/{tenant}/readings/{id}",
    tag = "meters",
    params(super::TenantParam, super::IdParam, super::ReadParams),
    responses(
        (status = 200, description = "What counts of the id.", body = ReadingAnswer),
        super::ReadProblems,
        super::KeyProblems,
    ),
)]
pub(crate) async fn get_reading(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams((name, id)): PathParams<(String, String)>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(ITEM_PARAMS)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let question = MeterQuestion::Versions(grant.tenant(&name)?, item_hash(&id)?);
    let reads = MeterReads {
        app: &app,
        caller: &caller,
        grant: &grant,
    };
    let read = reads.ask(question, options).await?;
    let versions = &read.value.versions;
    let meters = versions.counting().map(|(meter, version)| {
        let parts = version.parts();
        let counting = Counting {
            value: parts.value(meter).unwrap_or_default(),
            time: UtcTime(parts.time_ms),
            revision: parts.revision,
            dimensions: parts.dimensions().collect(),
        };
        (meter.to_owned(), counting)
    });
    let answer = ReadingAnswer {
        tenant: &name,
        id: &id,
        voided: versions.is_void(),
        meters: meters.collect(),
        erased: versions.is_empty() && app.is_erased(&name).await,
        exact: read.exact,
    };
    app.large_answer(&grant, &answer)
}

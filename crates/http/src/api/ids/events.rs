//! `POST /events`.
//!
//! Invariant: an event is an item with a time, and has the same guarantees and limits.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;

use super::items::{PostProblems, ServiceProblems};
use crate::api::openapi_types::{HeldParam, KeyProblems};
use crate::api::post::event_schema::{CloudEvent, Event, EventOrEvents};
use crate::api::post::{Accepted, Post};
use crate::app::App;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::EventsParams;
use crate::response::Whole;
use headcount_model::PostKind;

/// Counts events: items with a time, for usage by period.
///
/// Behaves like `POST /items`, and each event's id is also included in its tenant's count. An event
/// without `time` is timestamped by the coordinator, so a retry may fall into a later period.
///
/// CloudEvents 1.0 are accepted in structured, batched and binary mode. In binary mode the
/// attributes are the headers `ce-specversion`, `ce-type`, `ce-source`, `ce-id`, `ce-subject` and
/// `ce-time`, percent-encoded; the body may then have any type, and is ignored.
///
/// To post existing JSON or NDJSON records unchanged, describe them with `id_field`,
/// `tenant_field`, `time_field`, `tenant` or `tz`. A `value` field is then ignored. These
/// parameters are not allowed with the CloudEvents media types.
#[utoipa::path(
    post,
    path = PostKind::Events.path(),
    tag = "items",
    params(HeldParam, EventsParams),
    request_body(
        description = "One event, an array of events or, in NDJSON, one event per line; or \
            CloudEvents.",
        content(
            (EventOrEvents = "application/json"),
            (
                Vec<Event> = "application/x-ndjson",
                example = "{\"id\":\"5\",\"tenant\":\"asd\",\"time\":1746100800}\n",
            ),
            (CloudEvent = "application/cloudevents+json"),
            (Vec<CloudEvent> = "application/cloudevents-batch+json"),
        ),
    ),
    responses(
        (
            status = 200,
            description = "All events are accepted and durable; with `partial`, all valid events.",
            body = Accepted,
        ),
        PostProblems,
        ServiceProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_events(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, PostKind::Events);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

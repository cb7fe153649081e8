//! `POST /items`, `GET /items/{tenant}/ids/{id}`.
//!
//! Invariant: only an item's `id` and `tenant` are read. Any other field is allowed.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use serde::Serialize;
use utoipa::{IntoResponses, ToSchema};

use super::counts;
use crate::api::openapi_types::{HeldParam, IdParam, KeyProblems, ReadProblems, TenantParam};
use crate::api::post::item_schema::{Item, ItemOrItems};
use crate::api::post::{Accepted, Post};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::request::known::{ItemsParams, ReadParams};
use crate::request::params::{PathParams, QueryParams, item_hash};
use crate::response::{Whole, json};
use headcount_model::PostKind;
use headcount_rpc::ContainsQuery;

/// The error responses of a post.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum PostProblems {
    /// The body is not JSON or cannot be decompressed, or a parameter is invalid.
    #[response(status = 400, content_type = PROBLEM_JSON)]
    Unreadable(Problem),
    /// The body arrived too slowly.
    #[response(status = 408, content_type = PROBLEM_JSON)]
    Slow(Problem),
    /// The body is too large, before or after decompression, or has too many items.
    #[response(status = 413, content_type = PROBLEM_JSON)]
    TooLarge(Problem),
    #[response(
        status = 415,
        description = "The body is neither JSON nor NDJSON, or has a content encoding that the \
            response header Accept-Encoding does not list.",
        content_type = PROBLEM_JSON,
    )]
    Unsupported(Problem),
    /// Some items are invalid, or their tenant is erased. No items were accepted.
    #[response(status = 422, content_type = PROBLEM_JSON, example = json!({
        "type": "urn:headcount:problem:invalid-items",
        "title": "Some items are not valid",
        "status": 422,
        "detail": "No items were accepted. Fix the items listed in `errors` and resend the \
            request.",
        "errors": [{
            "index": 1,
            "pointer": "/1/id",
            "detail": "id must be a string or an integer, not null",
            "code": "invalid",
        }],
    }))]
    Invalid(Problem),
    #[response(
        status = 503,
        description = "The request was rejected (overload, full disk, …), or its outcome is \
            unknown; `type` says which. Post the same items again.",
        content_type = PROBLEM_JSON,
        headers(("Retry-After" = String, description = "Seconds to wait before the retry.")),
    )]
    Unavailable(Problem),
}

/// The error of a post that names its service.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) enum ServiceProblems {
    /// This is not the service that the parameter `service` names. No items were accepted.
    #[response(status = 409, content_type = PROBLEM_JSON)]
    Other(Problem),
}

/// Whether an item is counted.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "tenant": "asd",
    "id": "5",
    "counted": true,
    "voided": false,
    "exact": true,
}))]
pub(crate) struct ItemAnswer {
    /// The tenant of the item.
    tenant: String,
    /// The id of the item.
    id: String,
    /// Whether the item is counted.
    counted: bool,
    /// Whether the id is voided: then it is not counted, even if it is posted again.
    voided: bool,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// Counts items, each once.
///
/// Responds once all items are durable. If one item is invalid, no items are accepted, unless
/// `partial` is set. It is always safe to post the same ids again. Do so after a 503, or if you
/// get no response.
///
/// The body may be compressed, with `Content-Encoding: gzip` or `zstd`; the size limit applies
/// before and after decompression. JSON may also be sent as `text/json` or as any type that ends in
/// `+json`, and NDJSON as `application/ndjson`, `jsonl`, `x-jsonl`, `jsonlines` or `x-jsonlines`.
#[utoipa::path(
    post,
    path = PostKind::Items.path(),
    tag = "items",
    params(HeldParam, ItemsParams),
    request_body(
        description = "One item, an array of items or, in NDJSON, one item per line without \
            brackets and commas.",
        content(
            (ItemOrItems = "application/json"),
            (
                Vec<Item> = "application/x-ndjson",
                example = "{\"id\":\"5\",\"tenant\":\"asd\"}\n{\"id\":\"6\",\"tenant\":\"asd\"}\n",
            ),
        ),
    ),
    responses(
        (
            status = 200,
            description = "All items are accepted and durable; with `partial`, all valid items.",
            body = Accepted,
        ),
        PostProblems,
        ServiceProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_items(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, PostKind::Items);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

/// Returns whether an item is counted.
#[utoipa::path(
    get,
    path = "/items/{tenant}/ids/{id}",
    tag = "items",
    params(TenantParam, IdParam, ReadParams),
    responses(
        (status = 200, description = "Whether the item is counted.", body = ItemAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_item(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams((name, id)): PathParams<(String, String)>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    let item = || {
        let tenant = grant.tenant(&name)?;
        let hash = item_hash(&id)?;
        Ok(ContainsQuery { tenant, hash })
    };
    let (_, read) = counts::read(&app, &caller, &query, ReadParams::ALL, item).await?;
    let erased = !read.value.counted && app.is_erased(&name).await;
    Ok(json(&ItemAnswer {
        tenant: name,
        id,
        counted: read.value.counted,
        voided: read.value.voided,
        erased,
        exact: read.exact,
    }))
}

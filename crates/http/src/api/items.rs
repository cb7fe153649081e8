//! `POST /items`, `GET /items/{tenant}/ids/{id}`.
//!
//! Invariant: a post is answered with 200 only if its accepted items are durable.

use std::fmt::Display;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::HeaderMap;
use bytes::Bytes;
use serde::Serialize;
use utoipa::{IntoResponses, ToSchema};

use super::counts;
use super::item_schema::{Item, ItemOrItems};
use crate::app::App;
use crate::body::decompress::unpack;
use crate::body::media::{self, Packing};
use crate::body::memory_budget::{BodyPermit, Client};
use crate::body::sniff;
use crate::connection::caller::Caller;
use crate::error::{PROBLEM_JSON, Problem, to_json};
use crate::request::grant::{Grant, unauthorized};
use crate::request::params::{ITEM_PARAMS, POST_PARAMS, PathParams, QueryParams};
use crate::response::{Whole, json, whole};
use headcount_model::{ItemHash, Token, check_item_id};
use headcount_parse::{Format, Invalid, ItemError, Items};
use headcount_rpc::ContainsQuery;

/// The route of posts.
pub(crate) const ITEMS_ROUTE: &str = "/items";

/// Maximum size of a body that is parsed on the thread that received it, in bytes. A longer one
/// would block other requests on that thread for more than about a millisecond.
const PARSE_INLINE_BYTES_MAX: usize = 64 * 1024;

/// The response to a post.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "accepted": 1,
    "new": 1,
    "token": "AQ8vWw0sYI8tqJd3uQx8a1kAAAEAAAAAAAAAk2c1Ow",
}))]
pub(crate) struct Accepted {
    /// The number of items in the request or, with `partial`, of valid items. Duplicates are
    /// included: they are a success like other items.
    accepted: usize,
    /// The number of items that were counted for the first time. If concurrent requests contain the
    /// same new id, only one of them reports it as new. Absent with RabbitMQ, where the number is
    /// not known when the response is sent, and for an API key that may not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    new: Option<u64>,
    /// Pass it as `after` to a read on any coordinator, and an exact answer includes these items.
    /// Absent only if `partial` was set and no item was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = String, required = false, nullable = false)]
    token: Option<Token>,
    /// Only with `partial`: the errors of all items that were not accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    errors: Option<Vec<ItemError>>,
}

/// The problems with which a post can be answered.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
enum PostProblems {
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
    /// Some items are invalid. No items were accepted.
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

/// Whether an item is counted.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({"tenant": "asd", "id": "5", "counted": true, "exact": true}))]
pub(crate) struct ItemAnswer {
    /// The tenant of the item.
    tenant: String,
    /// The id of the item.
    id: String,
    /// Whether the item is counted.
    counted: bool,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// How a body is parsed.
#[derive(Clone, Copy)]
struct ParseOptions {
    format: Format,
    packing: Option<Packing>,
    partial: bool,
    items_max: usize,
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
    path = ITEMS_ROUTE,
    tag = "items",
    params(
        (
            "partial" = Option<bool>,
            Query,
            description = "If `true`, the valid items of the body are accepted, and `errors` in \
                the response lists all other items. A line of NDJSON that is not JSON is one of \
                those. A JSON document with a syntax error is rejected as a whole.",
        ),
    ),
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
        super::KeyProblems,
    ),
)]
pub(crate) async fn post_items(
    State(app): State<Arc<App>>,
    grant: Grant,
    query: QueryParams,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    post(&app, &grant, partial(&query)?, headers, body).await
}

/// Whether the valid items of a body count without the others.
pub(crate) fn partial(query: &QueryParams) -> Result<bool, Problem> {
    query.only(POST_PARAMS)?;
    query.flag("partial")
}

/// Handles a post, from the fast path or the router.
pub(crate) async fn post<B>(
    app: &App,
    grant: &Grant,
    partial: bool,
    mut headers: HeaderMap,
    body: B,
) -> Result<Whole, Problem>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
{
    // A key that is over its limit must not cost the parsing of a body.
    grant.take_items(0)?;
    let client = grant.client();
    let (items, permit) = receive_items(app, (client, partial), &mut headers, body).await?;
    // The key may have been revoked while the body arrived.
    if !grant.is_valid(&app.keys) {
        return Err(unauthorized());
    }
    grant.check_all(items.tenants.iter().map(|items| items.tenant.tenant()))?;
    grant.take_items(items.count)?;
    // The coordinator has its own limit for what waits.
    let held = (!items.left_out.is_empty()).then_some(permit);
    let written = app.coordinator.write(items.tenants).await;
    let receipt = written.inspect_err(|error| {
        if error.is_rejection() {
            grant.give_back(items.count);
        }
    })?;
    let answer = Accepted {
        accepted: items.count,
        // It tells whether ids were counted before.
        new: receipt.new.filter(|_| grant.may_read()),
        token: (!partial || items.count > 0).then_some(receipt.token),
        errors: partial.then_some(items.left_out),
    };
    let json = match held {
        Some(permit) => permit.hold(to_json(&answer)),
        None => to_json(&answer),
    };
    Ok(whole(headers, json))
}

/// Receives and parses a body. The returned [`BodyPermit`] is held until the items wait under the
/// coordinator's own limit and, if there are errors to report, until the response is sent.
///
/// Headers and body refer to the buffer of the connection, which cannot be reused before they are
/// dropped. So they are dropped before the items wait.
async fn receive_items<B>(
    app: &App,
    (client, partial): (Client, bool),
    headers: &mut HeaderMap,
    body: B,
) -> Result<(Items, BodyPermit), Problem>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
{
    let (format, packing) = media::of(headers)?;
    let options = ParseOptions {
        format,
        packing,
        partial,
        items_max: app.limits.items_max,
    };
    let (body, mut permit) = app.bodies.receive(client, body).await?;
    headers.clear();
    if options.packing.is_none() && body.len() <= PARSE_INLINE_BYTES_MAX {
        return Ok((options.parse(&body, &mut permit)?, permit));
    }
    let limits = app.limits.bodies;
    let unpacker = match options.packing {
        Some(_) if !permit.may_wait() => return Err(Problem::bodies_in_flight()),
        // Boxed because it is rare: unboxed, it would enlarge the future of every request.
        Some(_) => Some(Box::pin(app.decompressors.permit(client, limits)).await?),
        None => None,
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "one body; its request awaits it and handles a panic"
    )]
    let parsed = tokio::task::spawn_blocking(move || {
        // The closure owns the permit: if the client disconnects, the permit is held as long as the
        // body is.
        let items = match options.packing {
            None => options.parse(&body, &mut permit),
            Some(packing) => {
                let unpacked = unpack(packing, &body, limits.body_bytes_max, &mut permit);
                drop((unpacker, body));
                unpacked.and_then(|body| options.parse(&body, &mut permit))
            }
        };
        items.map(|items| (items, permit))
    })
    .await;
    parsed.unwrap_or_else(|_| {
        Err(Problem::not_ready(
            "The node is shutting down. No items were accepted. Resend the request.",
        ))
    })
}

impl ParseOptions {
    fn parse(self, body: &[u8], permit: &mut BodyPermit) -> Result<Items, Problem> {
        let mut has_room = |bytes| permit.take(bytes);
        let invalid = match self.partial {
            true => Invalid::IsLeftOut(&mut has_room),
            false => Invalid::RefusesAll,
        };
        match headcount_parse::parse(self.format, body, self.items_max, invalid) {
            Ok(items) if items.left_out.is_empty() => Ok(items),
            faulty => sniff::explain(faulty, self.format, body),
        }
    }
}

/// Returns whether an item is counted.
#[utoipa::path(
    get,
    path = "/items/{tenant}/ids/{id}",
    tag = "items",
    params(
        (
            "tenant" = String,
            Path,
            description = "The tenant, percent-encoded.",
            min_length = 1,
            max_length = 256,
            pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$",
            example = "asd",
        ),
        (
            "id" = String,
            Path,
            description = "The item's id, percent-encoded.",
            min_length = 1,
            max_length = 512,
            pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$",
            example = "5",
        ),
        super::ReadParams,
    ),
    responses(
        (status = 200, description = "Whether the item is counted.", body = ItemAnswer),
        super::ReadProblems,
        super::KeyProblems,
    ),
)]
pub(crate) async fn get_item(
    State(app): State<Arc<App>>,
    (caller, grant): (Caller, Grant),
    PathParams((name, id)): PathParams<(String, String)>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    let item = || {
        let tenant = grant.tenant(&name)?;
        check_item_id(&id)
            .map_err(|error| Problem::invalid_parameter(format!("The id {error}.")))?;
        let hash = ItemHash::of_id(&id);
        Ok(ContainsQuery { tenant, hash })
    };
    let (_, read) = counts::read(&app, &caller, &query, ITEM_PARAMS, item).await?;
    Ok(json(&ItemAnswer {
        tenant: name,
        id,
        counted: read.value,
        exact: read.exact,
    }))
}

//! `POST /voids`, `DELETE /items/{tenant}/ids/{id}`.
//!
//! Invariant: a void has the same guarantees and limits as an item, and never has a time.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;

use super::items::PostProblems;
use crate::api::openapi_types::{ChangeProblems, HeldParam, IdParam, KeyProblems, TenantParam};
use crate::api::post::item_schema::{Item, ItemOrItems};
use crate::api::post::{Accepted, Post};
use crate::app::App;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::known::VoidsParams;
use crate::request::params::{PathParams, QueryParams, item_hash};
use crate::response::{Whole, json};
use headcount_model::{GroupedItems, PostKind, TenantItems, TenantName};
use headcount_parse::{ERASED, ItemError, ParseError};

/// Voids ids: removes them from the count and from every period, permanently.
///
/// An item and its void may arrive in either order. Bodies and limits are the same as for
/// `POST /items`. Responds once all voids are durable. Posting them again is always safe.
#[utoipa::path(
    post,
    path = PostKind::Voids.path(),
    tag = "taking back",
    params(HeldParam, VoidsParams),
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
            description = "All voids are durable; with `partial`, all valid ones.",
            body = Accepted,
        ),
        PostProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_voids(
    State(app): State<Arc<App>>,
    grant: Grant,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, Problem> {
    let post = Post::new(&app, &grant, PostKind::Voids);
    post.answer(&query.unwrap_or_default(), headers, body).await
}

/// Voids one id, as `POST /voids` does.
#[utoipa::path(
    delete,
    path = "/items/{tenant}/ids/{id}",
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
pub(crate) async fn void_item(
    State(app): State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    PathParams((name, id)): PathParams<(String, String)>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    query.none()?;
    let id = (grant.tenant(&name)?, id.as_str());
    void_one(&app, &grant, earlier, id, GroupedItems::into_voids).await
}

/// Writes the void of one id, of the kind that `into_void` makes.
pub(crate) async fn void_one(
    app: &App,
    grant: &Grant,
    earlier: HeldTokens,
    (tenant, id): (TenantName, &str),
    into_void: fn(GroupedItems) -> GroupedItems,
) -> Result<Whole, Problem> {
    let void = TenantItems {
        tenant: tenant.into(),
        hashes: [item_hash(id)?].into(),
    };
    if app
        .coordinator
        .erased()
        .is_some_and(|erased| erased.hides(&void.tenant))
    {
        let error = ItemError {
            index: 0,
            pointer: "/tenant".to_owned(),
            detail: format!("tenant {ERASED}"),
            code: ItemError::TENANT_ERASED,
        };
        return Err(ParseError::Invalid(vec![error]).into());
    }
    grant.take_items(1)?;
    let written = app
        .coordinator
        .write_from(grant.sender(), into_void(vec![void].into()))
        .await;
    let receipt = written.inspect_err(|error| {
        if error.is_rejection() {
            grant.give_back(1);
        }
    })?;
    Ok(json(&Accepted::one(receipt.token, earlier)))
}

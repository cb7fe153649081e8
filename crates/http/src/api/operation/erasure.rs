//! `DELETE /tenants/{tenant}`, `POST /tenants/{tenant}/reopen`.
//!
//! Invariant: a dry run changes nothing. Once started, a reopening continues even if the client
//! disconnects.

use std::panic::resume_unwind;
use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use tokio::sync::Semaphore;
use utoipa::{IntoResponses, ToSchema};

use crate::api::openapi_types::{ChangeProblems, HeldParam, KeyProblems, TenantParam};
use crate::app::App;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::known::{DRY_RUN, EraseParams};
use crate::request::params::{PathParams, QueryParams};
use crate::response::{Whole, json};
use headcount_coordinator::{EraseError, WriteError};
use headcount_replication::Token;

/// Maximum number of tenants that a process reopens at a time.
const REOPENINGS_MAX: usize = 64;

static REOPENINGS: Semaphore = Semaphore::const_new(REOPENINGS_MAX);

/// The limit of erased names is reached (`too-many-erased`), or the tenant is being reopened
/// (`reopening`).
#[derive(IntoResponses)]
#[response(status = 409, content_type = PROBLEM_JSON)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct EraseConflict(Problem);

/// The service is a cluster (`in-cluster`), or an earlier request for this tenant has not ended
/// (`reopening`).
#[derive(IntoResponses)]
#[response(status = 409, content_type = PROBLEM_JSON)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct ReopenConflict(Problem);

/// The response to an erasure, or to its dry run.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "tenant": "asd",
    "erased": true,
    "token": "AQ8vWw0sYI8tqJd3uQx8a1kAAAEAAAAAAAAAk2c1Ow",
}))]
pub(crate) struct EraseAnswer {
    /// The tenant.
    tenant: String,
    /// Whether the tenant is erased. Only a dry run can return `false`.
    erased: bool,
    /// Pass this token as `after` to a read on any coordinator, and an exact answer includes the
    /// erasure. Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = String, required = false, nullable = false)]
    token: Option<Token>,
    /// The tokens of the `Headcount-After` header, merged with `token`. Use them in place of both.
    /// Absent without that header.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<String>, required = false, nullable = false)]
    after: Option<Vec<Token>>,
    /// Only in a dry run: whether this service can reopen names. A cluster cannot.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    can_reopen: Option<bool>,
}

/// The response to a reopening.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({"tenant": "asd", "reopened": true}))]
pub(crate) struct ReopenAnswer {
    /// The tenant.
    tenant: String,
    /// `false` if the tenant was not erased, in which case nothing has changed.
    reopened: bool,
}

/// Erases a tenant with all its items, events and voids.
///
/// Afterwards, reads of the tenant return 0 and `erased`, lists omit the tenant, and its items are
/// rejected as invalid. Responds once the erasure is durable, and every live coordinator refuses
/// the tenant. The request is idempotent; repeat it after a 503. Compaction eventually removes the
/// tenant's data from the files, and `POST /purge` does so immediately.
#[utoipa::path(
    delete,
    path = "/tenants/{tenant}",
    tag = "taking back",
    params(TenantParam, EraseParams, HeldParam),
    responses(
        (status = 200, description = "The tenant's state.", body = EraseAnswer),
        EraseConflict,
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn erase_tenant(
    State(app): State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    PathParams(name): PathParams<String>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    query.only(EraseParams::ALL)?;
    let tenant = grant.tenant(&name)?;
    if query.flag(DRY_RUN)? {
        let erased = app.is_erased(&name).await;
        return Ok(json(&EraseAnswer {
            tenant: name,
            erased,
            token: None,
            after: None,
            can_reopen: Some(app.coordinator.is_alone()),
        }));
    }
    let receipt = app.coordinator.erase(&tenant).await?;
    tracing::info!(%tenant, "tenant erased");
    if let Some(notices) = &app.erasure_notices {
        let spread = app.coordinator.spread_erasure(tenant, &*notices.client);
        spread.await?;
    }
    Ok(json(&EraseAnswer {
        tenant: name,
        erased: true,
        after: earlier.merged_with(&receipt.token),
        token: Some(receipt.token),
        can_reopen: None,
    }))
}

/// Erases the tenant whose name is `growing`.
///
/// This is `DELETE /tenants/{tenant}` for the one name that collides with `GET /tenants/growing`.
#[utoipa::path(
    delete,
    path = "/tenants/growing",
    tag = "taking back",
    params(EraseParams, HeldParam),
    responses(
        (status = 200, description = "The tenant's state.", body = EraseAnswer),
        EraseConflict,
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn erase_growing(
    app: State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    query: QueryParams,
) -> Result<Whole, Problem> {
    erase_tenant(app, grant, earlier, PathParams("growing".to_owned()), query).await
}

/// Reopens an erased tenant, which then starts without items and voids.
///
/// Only a standalone service can reopen a tenant; a cluster cannot. The service first runs a purge,
/// which may take minutes and continues if the client disconnects.
#[utoipa::path(
    post,
    path = "/tenants/{tenant}/reopen",
    tag = "taking back",
    params(TenantParam),
    responses(
        (status = 200, description = "The tenant accepts items.", body = ReopenAnswer),
        ReopenConflict,
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn reopen_tenant(
    State(app): State<Arc<App>>,
    grant: Grant,
    PathParams(name): PathParams<String>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    query.none()?;
    let tenant = grant.tenant(&name)?;
    let permit = REOPENINGS.try_acquire().map_err(|_| {
        Problem::overloaded("Too many tenants are being reopened. Resend the request later.")
    })?;
    #[expect(
        clippy::disallowed_methods,
        reason = "it has a permit, and ends with its purge or when the coordinator is closed"
    )]
    let task = tokio::spawn(async move {
        let _permit = permit;
        let reopened = app.coordinator.reopen(&tenant).await;
        match &reopened {
            Ok(true) => tracing::info!(%tenant, "tenant reopened"),
            Ok(false) | Err(EraseError::InCluster | EraseError::Reopening) => {}
            Err(error) => tracing::warn!(%tenant, %error, "reopening did not finish"),
        }
        reopened
    });
    let reopened = match task.await {
        Ok(reopened) => reopened?,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => return Err(WriteError::Closed.into()),
    };
    Ok(json(&ReopenAnswer {
        tenant: name,
        reopened,
    }))
}

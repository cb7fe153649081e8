//! `GET /tenants/growing`: the tenants with the most new items and readings of the last minutes.
//!
//! Invariant: the answer says whether its numbers are estimates.

use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::openapi_types::KeyProblems;
use crate::app::App;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::Grant;
use crate::response::{Whole, json};
use headcount_model::Growth;

/// The tenants that grow fastest.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "tenants": [{"tenant": "asd", "new": 1_200}],
    "new": 5_000,
    "seconds": 240,
    "approximate": true,
}))]
pub(crate) struct GrowingAnswer {
    /// Up to 20 tenants, the fastest first.
    tenants: Vec<GrowingTenant>,
    /// The new items and readings of all tenants.
    new: u64,
    /// The length of the measurement window, which ends now, in seconds; at most 300.
    seconds: u64,
    /// Whether the per-tenant numbers are estimated from a sample.
    approximate: bool,
}

/// The growth of one tenant.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GrowingTenant {
    /// The name of the tenant.
    tenant: String,
    /// The number of the tenant's new items and readings.
    new: u64,
}

/// Lists the tenants with the most new items and readings of the last minutes.
///
/// The numbers are estimates if there are many items: a tenant that has 1 % of all new items is
/// found reliably, one that has 0.01 % is not.
#[utoipa::path(
    get,
    path = "/tenants/growing",
    tag = "operation",
    responses(
        (status = 200, description = "The tenants that grow fastest.", body = GrowingAnswer),
        (
            status = 503,
            description = "No counter answers.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        KeyProblems,
    ),
)]
pub(crate) async fn get_growing(
    State(app): State<Arc<App>>,
    grant: Grant,
) -> Result<Whole, Problem> {
    if grant.restricted().is_some() {
        return Err(Problem::forbidden(
            "The key is only for some tenants, and this compares all of them.",
        ));
    }
    let growth = app.coordinator.growth().await;
    let growth = growth.ok_or_else(|| Problem::no_counter("No counter answers. Retry later."))?;
    Ok(json(&GrowingAnswer::from(growth)))
}

impl From<Growth> for GrowingAnswer {
    fn from(growth: Growth) -> Self {
        let tenants = growth.tenants.into_iter().map(|tenant| GrowingTenant {
            tenant: tenant.tenant.to_string(),
            new: tenant.new,
        });
        Self {
            tenants: tenants.collect(),
            new: growth.new,
            seconds: growth.seconds,
            approximate: growth.approximate,
        }
    }
}

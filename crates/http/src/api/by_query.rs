//! The routes under `/tenant`, which take tenant, id and meter from the query string.
//!
//! Invariant: each route responds exactly like its counterpart with path parameters.
//!
//! A proxy may decode and normalize a path, so that `%2Facme` arrives as `acme`. Proxies leave the
//! query string unchanged, and if a proxy drops it, these routes reject the request. Counts and
//! voids need no alias, because `GET /counts` and `POST /voids` have no names in the path.

use std::sync::Arc;

use axum::extract::State;
use utoipa::IntoParams;

use super::ids::cohorts::{CohortsAnswer, get_cohorts};
use super::ids::items::{self, ItemAnswer};
use super::ids::usage::{self, MeasureParams, PeriodParams, SinceParam, UsageAnswer};
use super::metering::meters::{self, MeterResponse, MetersAnswer};
use super::metering::reading_list::{self, ListParams, ReadingsAnswer};
use super::metering::reading_lookup::{self, ReadingAnswer};
use super::openapi_types::{
    ChangeProblems, ExpiredPeriod, HeldParam, IdText, KeyProblems, ReadParams, ReadProblems,
};
use super::operation::erasure::{
    self, EraseAnswer, EraseConflict, EraseParams, ReopenAnswer, ReopenConflict,
};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::meter_query::{NameText, SelectionParams, TopParam};
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;

/// The tenant in a query.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
struct TenantQuery {
    /// The tenant.
    #[param(inline, example = "asd")]
    tenant: super::ids::counts::TenantText,
}

/// The id in a query.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
struct IdQuery {
    /// The item's id.
    #[param(inline, example = "5")]
    id: IdText,
}

/// The meter in a query.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
struct MeterInQuery {
    /// The meter.
    #[param(inline, example = "cost")]
    meter: NameText,
}

/// Returns whether an item is counted, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/ids/{id}`.
#[utoipa::path(
    get,
    path = "/tenant/item",
    tag = "items",
    params(TenantQuery, IdQuery, ReadParams),
    responses(
        (status = 200, description = "Whether the item is counted.", body = ItemAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_item_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = (query.take("tenant")?, query.take("id")?);
    items::get_item(app, caller, grant, PathParams(names), query).await
}

/// Returns the usage of a tenant, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/usage`.
#[utoipa::path(
    get,
    path = "/tenant/usage",
    tag = "counts",
    params(TenantQuery, PeriodParams, MeasureParams, ReadParams),
    responses(
        (status = 200, description = "The usage of the tenant.", body = UsageAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_usage_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    usage::get_usage(app, caller, grant, PathParams(query.take("tenant")?), query).await
}

/// Returns the cohorts of a tenant, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/cohorts`.
#[utoipa::path(
    get,
    path = "/tenant/cohorts",
    tag = "counts",
    params(TenantQuery, PeriodParams, ReadParams),
    responses(
        (status = 200, description = "The cohorts of the tenant.", body = CohortsAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_cohorts_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    get_cohorts(app, caller, grant, PathParams(query.take("tenant")?), query).await
}

/// Returns the effective values of a reading, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/readings/{id}`.
#[utoipa::path(
    get,
    path = "/tenant/reading",
    tag = "meters",
    params(TenantQuery, IdQuery, ReadParams),
    responses(
        (status = 200, description = "The effective values.", body = ReadingAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_reading_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = (query.take("tenant")?, query.take("id")?);
    reading_lookup::get_reading(app, caller, grant, PathParams(names), query).await
}

/// Lists the readings of a tenant, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/readings`.
#[utoipa::path(
    get,
    path = "/tenant/readings",
    tag = "meters",
    params(TenantQuery, ListParams, ReadParams),
    responses(
        (status = 200, description = "A page of the tenant's readings.", body = ReadingsAnswer),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_readings_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    reading_list::get_readings(app, caller, grant, PathParams(query.take("tenant")?), query).await
}

/// Lists the meters of a tenant, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/meters`.
#[utoipa::path(
    get,
    path = "/tenant/meters",
    tag = "meters",
    params(TenantQuery, ReadParams),
    responses(
        (status = 200, description = "The meters of the tenant.", body = MetersAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_meters_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = query.take("tenant")?;
    meters::get_meters(app, caller, grant, PathParams(names), query).await
}

/// Returns a meter of a tenant, for names that a proxy would change in a path.
///
/// This is `GET /items/{tenant}/meters/{meter}`.
#[utoipa::path(
    get,
    path = "/tenant/meter",
    tag = "meters",
    params(
        TenantQuery, MeterInQuery, PeriodParams, SelectionParams, ReadParams, TopParam, SinceParam,
    ),
    responses(
        (status = 200, description = "The meter of the tenant.", body = MeterResponse),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_meter_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = (query.take("tenant")?, query.take("meter")?);
    meters::get_meter(app, caller, grant, PathParams(names), query).await
}

/// Erases a tenant, for names that a proxy would change in a path.
///
/// This is `DELETE /tenants/{tenant}`.
#[utoipa::path(
    delete,
    path = "/tenant",
    tag = "taking back",
    params(TenantQuery, EraseParams, HeldParam),
    responses(
        (status = 200, description = "The tenant's state.", body = EraseAnswer),
        EraseConflict,
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn erase_by_query(
    app: State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    erasure::erase_tenant(
        app,
        grant,
        earlier,
        PathParams(query.take("tenant")?),
        query,
    )
    .await
}

/// Reopens an erased tenant, for names that a proxy would change in a path.
///
/// This is `POST /tenants/{tenant}/reopen`.
#[utoipa::path(
    post,
    path = "/tenant/reopen",
    tag = "taking back",
    params(TenantQuery),
    responses(
        (status = 200, description = "The tenant accepts items.", body = ReopenAnswer),
        ReopenConflict,
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn reopen_by_query(
    app: State<Arc<App>>,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    erasure::reopen_tenant(app, grant, PathParams(query.take("tenant")?), query).await
}

//! `GET /items/{tenant}/count`, `GET /counts`.
//!
//! Invariant: every count is returned with a flag that says whether it is exact.

use std::sync::Arc;

use axum::extract::State;
use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::openapi_types::{KeyProblems, LongQueryProblems, ReadProblems, TenantParam};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::json::to_json;
use crate::request::grant::Grant;
use crate::request::known::{CountsParams, Param, ReadParams, TENANTS};
use crate::request::params::{PathParams, QueryParams};
use crate::response::{Whole, whole};
use headcount_coordinator::{Read, ReadOptions};
use headcount_model::{Partition, TenantName};
use headcount_rpc::{CountsQuery, ListedQuery};

/// The route of one tenant's count.
pub(crate) const COUNT_ROUTE: &str = "/items/{tenant}/count";

/// The count of a tenant.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({"tenant": "asd", "count": 3, "exact": true}))]
pub(crate) struct CountAnswer<'t> {
    /// The tenant.
    tenant: &'t str,
    /// The number of distinct ids that were accepted and are not voided; 0 for an unknown tenant.
    count: u64,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// Whether the count includes everything that the read requires.
    exact: bool,
    /// The partitions whose items are missing, because none of their counters answered in time.
    /// Only present if the service has several partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false, value_type = Vec<u16>)]
    missing_partitions: Vec<Partition>,
}

/// A tenant and its count.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TenantCount {
    /// The name of the tenant.
    pub tenant: String,
    /// The number of distinct ids that were accepted and are not voided.
    pub count: u64,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
}

/// The counts of several tenants, all read at one moment (in each partition, if there are several).
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({"counts": [{"tenant": "asd", "count": 3}], "exact": true}))]
pub(crate) struct CountsAnswer {
    /// The counts, in the order of the request.
    counts: Vec<TenantCount>,
    /// Whether the counts include everything that the read requires.
    exact: bool,
    /// The partitions whose items are missing, because none of their counters answered in time.
    /// Only present if the service has several partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false, value_type = Vec<u16>)]
    missing_partitions: Vec<Partition>,
}

/// Parses and runs a read, and returns the query with its result. Rejects parameters that are not
/// in `known`. The callback `query` parses the route's own parameters.
pub(crate) async fn read<Q: ListedQuery>(
    app: &App,
    caller: &Caller,
    params: &QueryParams,
    known: &[&Param],
    query: impl FnOnce() -> Result<Q, Problem>,
) -> Result<(Q, Read<Q::Value>), Problem> {
    params.only(known)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let query = query()?;
    let read = read_with(app, caller, &query, options).await?;
    Ok((query, read))
}

/// Runs a query, and cancels it if the client disconnects.
pub(crate) fn read_with<'a, Q: ListedQuery>(
    app: &'a App,
    caller: &'a Caller,
    query: &'a Q,
    options: ReadOptions,
) -> impl Future<Output = Result<Read<Q::Value>, Problem>> + 'a {
    let read = move |options| async move { app.coordinator.read(query, &options).await };
    caller.read(options, read)
}

/// Returns the count of a tenant: the number of distinct ids that were accepted and are not voided.
#[utoipa::path(
    get,
    path = COUNT_ROUTE,
    tag = "counts",
    params(TenantParam, ReadParams),
    responses(
        (status = 200, description = "The count of the tenant.", body = CountAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_count(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(name): PathParams<String>,
    query: QueryParams,
) -> Result<Whole, Problem> {
    count(&app, &caller, &grant, &name, &query).await.map(whole)
}

/// Reads the count of a tenant as JSON, for the fast path and the router.
pub(crate) async fn count(
    app: &App,
    caller: &Caller,
    grant: &Grant,
    name: &str,
    query: &QueryParams,
) -> Result<Bytes, Problem> {
    let tenant = || Ok(CountsQuery(Arc::new([grant.tenant(name)?])));
    let (_, read) = read(app, caller, query, ReadParams::ALL, tenant).await?;
    let count = read.value.0.first().copied().unwrap_or(0);
    let erased = count == 0 && app.is_erased(name).await;
    let answer = CountAnswer {
        tenant: name,
        count,
        erased,
        exact: read.exact,
        missing_partitions: read.missing,
    };
    Ok(to_json(&answer))
}

/// Returns the counts of several tenants, all read at one moment.
///
/// With several partitions, the read is atomic per partition, not across partitions.
#[utoipa::path(
    get,
    path = "/counts",
    tag = "counts",
    params(CountsParams),
    responses(
        (
            status = 200,
            description = "The counts of the tenants, in the order of the request.",
            body = CountsAnswer,
        ),
        LongQueryProblems,
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_counts(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    query: QueryParams,
) -> Result<Whole, Problem> {
    let tenants = || {
        let max = TENANTS.max;
        let tenants = query.all(TENANTS).take(max + 1);
        let tenants = tenants.map(|name| grant.tenant(name));
        let tenants: Arc<[TenantName]> = tenants.collect::<Result<_, _>>()?;
        if tenants.is_empty() || tenants.len() > max {
            return Err(Problem::invalid_parameter(format!(
                "A request must have 1 to {max} tenants: ?tenant=a&tenant=b."
            )));
        }
        Ok(CountsQuery(tenants))
    };
    let (CountsQuery(tenants), read) =
        read(&app, &caller, &query, CountsParams::ALL, tenants).await?;
    let erased = if read.value.0.contains(&0) {
        app.coordinator.learn_erased().await
    } else {
        None
    };
    let counts = tenants.iter().zip(read.value.0);
    let counts = counts.map(|(name, count)| TenantCount {
        erased: count == 0 && erased.is_some() && app.coordinator.is_erased(name.as_str()),
        ..row(name, count)
    });
    let missing_partitions = read.missing;
    let answer = CountsAnswer {
        counts: counts.collect(),
        exact: read.exact,
        missing_partitions,
    };
    app.large_answer(&grant, &answer)
}

pub(crate) fn row(name: &TenantName, count: u64) -> TenantCount {
    TenantCount {
        tenant: name.to_string(),
        count,
        erased: false,
    }
}

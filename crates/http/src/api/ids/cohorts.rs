//! `GET /items/{tenant}/cohorts`.
//!
//! Invariant: all cohorts are read at one moment in each partition.

use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use super::usage::{key_name, read_one, schedule};
use crate::api::openapi_types::{KeyProblems, ReadProblems, TenantParam};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::CohortsParams;
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;
use headcount_model::{COHORTS_MAX, Partition, UsageKind, UsageMeasure};
use headcount_rpc::UsageQuery;

/// The ids that are new in a bucket.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Cohort<'a> {
    /// The start of the bucket, with the time zone's offset.
    #[schema(format = DateTime)]
    from: &'a str,
    /// The end of the bucket, exclusive.
    #[schema(format = DateTime)]
    to: &'a str,
    /// How many of the cohort's ids were seen 0, 1, 2, … buckets later, up to the end of the
    /// period. The first number is the size of the cohort.
    active: Vec<u64>,
}

/// The cohorts of a tenant.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "tenant": "asd",
    "tz": "UTC",
    "cohorts": [
        {"from": "2025-05-01T00:00:00Z", "to": "2025-06-01T00:00:00Z", "active": [10, 4]},
        {"from": "2025-06-01T00:00:00Z", "to": "2025-07-01T00:00:00Z", "active": [7]},
    ],
    "exact": true,
}))]
pub(crate) struct CohortsAnswer<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The time zone.
    tz: &'a str,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// One cohort per bucket, in order, including empty cohorts.
    cohorts: Vec<Cohort<'a>>,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
    /// The partitions whose events are missing, because none of their counters answered in time.
    /// Only present if the service has several partitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false, value_type = Vec<u16>)]
    missing_partitions: Vec<Partition>,
    /// Warnings that the buckets may differ from what the request intended; absent if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<&'a str>,
}

/// Returns the retention of a tenant: how many of each bucket's new ids were seen again later.
///
/// An id belongs to the cohort of its earliest event, as in `measure=new`. An id that was first
/// seen before `from` belongs to no cohort. The period may have at most 100 buckets.
#[utoipa::path(
    get,
    path = "/items/{tenant}/cohorts",
    tag = "counts",
    params(TenantParam, CohortsParams),
    responses(
        (status = 200, description = "The cohorts of the tenant.", body = CohortsAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_cohorts(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(name): PathParams<String>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(CohortsParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let tenant = grant.tenant(&name)?;
    let schedule = schedule(&params)?;
    let buckets = schedule.period().buckets();
    let query = UsageQuery::of(tenant, schedule.period().clone(), UsageMeasure::Distinct);
    let query = query.asked_by(key_name(&grant)).shaped(UsageKind::Cohorts);
    let query = query.ok_or_else(|| {
        Problem::invalid_parameter(format!(
            "The period has {buckets} buckets, and cohorts may have {COHORTS_MAX}: use a longer \
             step, or a shorter range."
        ))
    })?;
    let read = read_one(&app, &caller, &query, options).await?;
    let boundaries = schedule.boundaries();
    let mut counts = read.value.buckets.into_iter();
    let cohorts = boundaries.array_windows().enumerate();
    let cohorts = cohorts.map(|(at, [from, to])| Cohort {
        from,
        to,
        active: counts.by_ref().take(buckets - at).collect(),
    });
    let answer = CohortsAnswer {
        tenant: &name,
        tz: schedule.zone_name(),
        erased: read.value.total == 0 && app.is_erased(&name).await,
        cohorts: cohorts.collect(),
        exact: read.exact,
        missing_partitions: read.missing,
        warnings: Vec::from_iter(schedule.warning()),
    };
    app.large_answer(&grant, &answer)
}

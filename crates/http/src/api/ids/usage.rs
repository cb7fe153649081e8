//! `GET /items/{tenant}/usage`, `GET /usage`.
//!
//! Invariant: the buckets and the total of a tenant are read at one moment in each partition. A
//! page is exact only if its list of tenants and their usage both are.

use std::collections::BTreeSet;
use std::num::NonZero;
use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use super::counts::read_with;
use super::tenants;
use crate::api::clock;
use crate::api::openapi_types::{KeyProblems, ReadProblems, TenantParam};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::{self, AllUsageParams, UsageParams};
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;
use headcount_calendar::{Asked, Resolution, Schedule};
use headcount_coordinator::{Read, ReadOptions};
use headcount_model::{Partition, Period, TenantName, Usage, UsageKind, UsageMeasure};
use headcount_rpc::{ScannedUsage, Share, UsageQuery};
use headcount_runtime::clock::now_ms;

/// One time bucket of a period.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Bucket<'a> {
    /// The start of the bucket, with the time zone's offset.
    #[schema(format = DateTime)]
    from: &'a str,
    /// The end of the bucket, exclusive.
    #[schema(format = DateTime)]
    to: &'a str,
    /// The number of ids in the bucket or, with `window`, in the window that ends with the bucket.
    count: u64,
}

/// The usage of a tenant.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "tenant": "asd",
    "measure": "distinct",
    "tz": "UTC",
    "total": 3,
    "buckets": [{"from": "2025-05-01T00:00:00Z", "to": "2025-06-01T00:00:00Z", "count": 3}],
    "exact": true,
}))]
pub(crate) struct UsageAnswer<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The measure.
    measure: &'a str,
    /// The length of the rolling window, in steps; absent without the `window` parameter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    window: Option<u16>,
    /// The time zone.
    tz: &'a str,
    /// The number of ids in the whole period, each counted once. For `distinct`, this is not the
    /// sum of the buckets.
    total: u64,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// All buckets in order, including empty ones.
    buckets: Vec<Bucket<'a>>,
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

/// A tenant and its usage.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TenantUsage<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The number of ids in the whole period, each counted once.
    total: u64,
    /// All buckets in order, including empty ones.
    buckets: Vec<Bucket<'a>>,
}

/// A page of tenants with their usage.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UsagePage<'a> {
    /// `distinct` or `new`.
    measure: &'a str,
    /// The length of the rolling window, in steps; absent without the `window` parameter.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    window: Option<u16>,
    /// The time zone.
    tz: &'a str,
    /// The tenants, in ascending order of the bytes of their names.
    tenants: Vec<TenantUsage<'a>>,
    /// Pass this value as `cursor` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    next_cursor: Option<String>,
    /// Whether the page includes everything that the read requires.
    exact: bool,
    /// The partitions whose events are missing, because none of their counters answered in time.
    /// Only present if the service has several partitions.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(required = false, value_type = Vec<u16>)]
    missing_partitions: BTreeSet<Partition>,
    /// Warnings that the buckets may differ from what the request intended; absent if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<&'a str>,
}

/// Returns how many ids a tenant has in a period, and in each of its buckets.
///
/// Only events count: items without a time are in no period.
#[utoipa::path(
    get,
    path = "/items/{tenant}/usage",
    tag = "counts",
    params(TenantParam, UsageParams),
    responses(
        (status = 200, description = "The usage of the tenant.", body = UsageAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_usage(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(name): PathParams<String>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(UsageParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let tenant = grant.tenant(&name)?;
    let question = Question::parse(&params)?;
    let query = question.query(vec![tenant], &grant)?;
    let read = read_one(&app, &caller, &query, options).await?;
    let usage = read.value;
    let schedule = &question.schedule;
    let erased = usage.total == 0 && app.is_erased(&name).await;
    let boundaries = schedule.boundaries();
    let answer = UsageAnswer {
        tenant: &name,
        measure: question.measure.as_str(),
        window: question.window.map(NonZero::get),
        tz: schedule.zone_name(),
        total: usage.total,
        erased,
        buckets: buckets(&boundaries, &usage),
        exact: read.exact,
        missing_partitions: read.missing,
        warnings: Vec::from_iter(schedule.warning()),
    };
    app.large_answer(&grant, &answer)
}

/// Returns the usage of all tenants in a period, in pages.
///
/// Lists the same tenants as `GET /tenants`, including tenants without events in the period. A page
/// has at most 1,000 tenants and 100,000 buckets. Pass `to`, so that all pages cover the same
/// period.
#[utoipa::path(
    get,
    path = "/usage",
    tag = "counts",
    params(AllUsageParams),
    responses(
        (status = 200, description = "A page of tenants with their usage.", body = UsagePage),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_all_usage(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(AllUsageParams::ALL)?;
    let mut options = params.read_options(app.coordinator.partitioning())?;
    let question = Question::parse(&params)?;
    let schedule = &question.schedule;
    let measure = question.measure;
    let mut range = tenants::range(&params)?;
    range.limit = range.limit.min(UsageQuery::tenants_max(&question.period));
    let share = key_name(&grant).map_or(Share::Listing, Share::Key);
    let admitted = app
        .coordinator
        .admit_read(share, measure.into(), &mut options);
    let _permit = caller.unless_gone(admitted).await??;
    let mut page = tenants::page(&app, &caller, &grant, range, &mut options).await?;
    let names = page.tenants.into_iter().map(|(name, _)| name).collect();
    let query = question.query(names, &grant)?;
    let read = read(&app, &caller, &query, options).await?;
    page.missing_partitions.extend(read.missing);
    let boundaries = schedule.boundaries();
    let each = query.tenants().iter().zip(&read.value);
    let each = each.map(|(tenant, usage)| TenantUsage {
        tenant: tenant.as_str(),
        total: usage.total,
        buckets: buckets(&boundaries, usage),
    });
    let answer = UsagePage {
        measure: measure.as_str(),
        window: question.window.map(NonZero::get),
        tz: schedule.zone_name(),
        tenants: each.collect(),
        next_cursor: page.next_cursor,
        exact: page.exact && read.exact,
        missing_partitions: page.missing_partitions,
        warnings: Vec::from_iter(schedule.warning()),
    };
    app.large_answer(&grant, &answer)
}

pub(crate) fn key_name(grant: &Grant) -> Option<String> {
    grant.key_name().map(str::to_owned)
}

/// The parsed period, `measure` and `window`.
struct Question {
    schedule: Schedule,
    measure: UsageMeasure,
    window: Option<NonZero<u16>>,
    /// The buckets to read. With a window, they start before the requested period.
    period: Period,
}

impl Question {
    fn parse(params: &QueryParams) -> Result<Self, Problem> {
        let measure = params.one(known::USAGE_MEASURE)?;
        let Some(measure) = measure.map_or(Some(UsageMeasure::default()), UsageMeasure::named)
        else {
            let names = Vec::from_iter(UsageMeasure::ALL.iter().map(|measure| measure.as_str()))
                .join(" or ");
            return Err(Problem::invalid_parameter(format!(
                "measure must be {names}."
            )));
        };
        let window = params.one(known::WINDOW)?.map(str::parse).transpose();
        let window = window.map_err(|_| {
            Problem::invalid_parameter(format!(
                "window must be a number of steps from 1 to {}, like step=day&window=30.",
                known::WINDOW.max
            ))
        })?;
        if window.is_some() && measure != UsageMeasure::Distinct {
            return Err(Problem::invalid_parameter(
                "window needs measure=distinct. An id is new in one bucket only, so add those up.",
            ));
        }
        let schedule = schedule(params)?;
        let period = match window {
            Some(window) => schedule.period_with(window),
            None => Ok(schedule.period().clone()),
        };
        Ok(Self {
            period: period.map_err(|error| Problem::invalid_parameter(format!("{error}.")))?,
            schedule,
            measure,
            window,
        })
    }

    fn query(&self, tenants: Vec<TenantName>, grant: &Grant) -> Result<UsageQuery, Problem> {
        let shape = self.window.map_or(UsageKind::Plain, UsageKind::Rolling);
        UsageQuery::new(tenants, self.period.clone(), self.measure)
            .and_then(|query| query.asked_by(key_name(grant)).shaped(shape))
            .ok_or_else(|| Problem::no_counter("a counter listed tenants wrongly"))
    }
}

/// Parses the period of a read of events.
pub(super) fn schedule(params: &QueryParams) -> Result<Schedule, Problem> {
    schedule_at(Resolution::Quarter, params)
}

/// Like [`schedule`], with the given resolution.
pub(crate) fn schedule_at(
    resolution: Resolution,
    params: &QueryParams,
) -> Result<Schedule, Problem> {
    let missing = || Problem::invalid_parameter("from is missing: add one like from=2025-05-01.");
    let from = params.one(known::FROM)?.ok_or_else(missing)?;
    schedule_from(from, resolution, params)
}

/// Like [`schedule_at`], with an explicit `from`.
pub(crate) fn schedule_from(
    from: &str,
    resolution: Resolution,
    params: &QueryParams,
) -> Result<Schedule, Problem> {
    let invalid = |error: &dyn std::error::Error| Problem::invalid_parameter(format!("{error}."));
    let zone = params.zone()?;
    let step = params.one(known::STEP)?.map(str::parse).transpose();
    let asked = Asked {
        from,
        to: params.one(known::TO)?,
        step: step.map_err(|error| invalid(&error))?,
        zone: zone.as_ref(),
    };
    if asked.to.is_none() {
        clock::check()?;
    }
    let now = (now_ms() / 1000) as i64;
    let schedule = Schedule::new(resolution, asked, now);
    let schedule = match params.one(known::SINCE)? {
        Some(since) => schedule.and_then(|whole| whole.since(since)),
        None => schedule,
    };
    schedule.map_err(|error| invalid(&error))
}

/// Runs a single-tenant usage query, within the concurrency limit of the query's share.
pub(super) async fn read_one(
    app: &App,
    caller: &Caller,
    query: &UsageQuery,
    mut options: ReadOptions,
) -> Result<Read<Usage>, Problem> {
    let share = query.share();
    let lane = query.measure().into();
    let admitted = app.coordinator.admit_read(share, lane, &mut options);
    let _permit = caller.unless_gone(admitted).await??;
    let read = read(app, caller, query, options).await?;
    let none = || Usage::none_in(query.period(), query.shape());
    Ok(read.map(|mut each| each.pop().unwrap_or_else(none)))
}

async fn read(
    app: &App,
    caller: &Caller,
    query: &UsageQuery,
    options: ReadOptions,
) -> Result<Read<Vec<Usage>>, Problem> {
    let read = read_with(app, caller, query, options).await?;
    match read.value {
        ScannedUsage::Usage(value) => Ok(Read {
            value,
            exact: read.exact,
            missing: read.missing,
        }),
        ScannedUsage::TooLarge {
            sightings,
            sightings_max,
        } => Err(Problem::scan_too_large(format!(
            "A counter would read about {sightings} events and ids, and may read {sightings_max}. \
             Ask for a shorter period, a smaller window or a smaller page. Cohorts also read all \
             ids of a tenant, unless they begin before its first event."
        ))),
    }
}

fn buckets<'a>(boundaries: &'a [String], usage: &Usage) -> Vec<Bucket<'a>> {
    let each = boundaries.array_windows().zip(&usage.buckets);
    each.map(|([from, to], &count)| Bucket { from, to, count })
        .collect()
}

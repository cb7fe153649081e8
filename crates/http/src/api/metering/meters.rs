//! `GET /meters` and `GET /meters/{meter}`, and the same below `/items/{tenant}`.
//!
//! Invariant: numbers are decimal strings, so that no JSON parser rounds them. A tenant's total
//! appears on exactly one page of live totals, and limits apply after merging the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use bytes::Bytes;
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};

use super::rows::{MeterRows, with_rows};
use crate::api::ids::tenants::spans;
use crate::api::ids::usage::schedule_at;
use crate::api::openapi_types::{ExpiredPeriod, KeyProblems, ReadProblems, TenantParam};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::json::to_json;
use crate::request::grant::Grant;
use crate::request::known::{self, AllMetersParams, MeterReadParams, ReadParams, RunParams};
use crate::request::meter_query::{self, Ranked, page_of};
use crate::request::params::{PathParams, QueryParams};
use crate::request::text_schemas::NameText;
use crate::response::Whole;
use headcount_calendar::{Resolution, Schedule};
use headcount_coordinator::plan::Reserved;
use headcount_model::{
    BucketAggregate, Decimal, MeterPageQuery, MeterQuestion, PageEnd, Partition, TenantCells,
    TenantSpan,
};
use headcount_rpc::sizes::{SHORT_ROWS_MAX, has_many_names, is_long, rows_of_tenant};
use headcount_runtime::workers::off_workers_if;

/// The meter in a path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(super) struct MeterParam {
    /// The meter: a name in the `values` of readings, percent-encoded.
    #[param(inline, example = "cost")]
    meter: NameText,
}

/// One time bucket of a period.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MeterBucket<'a> {
    /// The start of the bucket, with the time zone's offset.
    #[schema(format = DateTime)]
    from: &'a str,
    /// The end of the bucket, exclusive.
    #[schema(format = DateTime)]
    to: &'a str,
    /// A decimal number without an exponent; null for `max` and `latest` of an empty bucket.
    #[schema(value_type = Option<String>, required)]
    value: Option<Decimal>,
}

/// A measure of a set of readings, in total and by bucket.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Measured<'a> {
    /// The measure over the whole period, in the same format as a bucket's `value`.
    #[schema(value_type = Option<String>, required)]
    total: Option<Decimal>,
    /// All buckets in order, including empty ones.
    buckets: Vec<MeterBucket<'a>>,
}

/// The readings that share some dimensions.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MeterGroup<'a> {
    /// The group's value for each dimension in `by`; null if its readings lack the dimension.
    #[schema(value_type = BTreeMap<String, Option<String>>)]
    dimensions: BTreeMap<&'a str, Option<&'a str>>,
    #[serde(flatten)]
    measured: Measured<'a>,
}

/// The fields that all responses about a meter share.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MeterFrame<'a> {
    /// The meter.
    meter: &'a str,
    /// The measure.
    measure: &'a str,
    /// Only with `distinct`: the dimension whose values are counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    of: Option<&'a str>,
    /// The time zone.
    tz: &'a str,
    /// Pass this value as `cursor` to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    next_cursor: Option<String>,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
    /// The partitions whose readings are missing, because none of their counters answered in time.
    /// Only present if the service has several partitions.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schema(required = false, value_type = Vec<u16>)]
    missing_partitions: BTreeSet<Partition>,
    /// Warnings that the buckets, the meter or a dimension may differ from what the request
    /// intended; absent if none. Only the first page warns about unknown names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<&'a str>,
}

/// A meter of a tenant. On every page, `total` and `buckets` cover all groups.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = MeterAnswer)]
pub(crate) struct MeterResponse<'a> {
    /// The tenant.
    tenant: &'a str,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    #[serde(flatten)]
    measured: Measured<'a>,
    /// Only with `by`: the groups that have a reading in the period, sorted bytewise with null
    /// first, or ranked with `top`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    groups: Option<Vec<MeterGroup<'a>>>,
    #[serde(flatten)]
    frame: MeterFrame<'a>,
}

/// A tenant's live totals.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TenantMeter<'a> {
    /// The tenant.
    tenant: &'a str,
    /// `true` if the tenant's total, buckets and first groups were on an earlier page; otherwise
    /// absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    continued: bool,
    /// The measure over the whole period; null for `max` and `latest` without readings.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, value_type = Option<String>)]
    total: Option<Option<Decimal>>,
    /// All buckets in order, including empty ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    buckets: Option<Vec<MeterBucket<'a>>>,
    /// Only with `by`: the tenant's groups on this page.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    groups: Option<Vec<MeterGroup<'a>>>,
}

/// A page of the tenants that have a meter.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MeterRun<'a> {
    /// The tenants, in ascending order of the bytes of their names, or ranked with `top`.
    tenants: Vec<TenantMeter<'a>>,
    #[serde(flatten)]
    frame: MeterFrame<'a>,
}

/// A meter, and what its readings can be grouped by.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MeterNames {
    /// The meter.
    meter: String,
    /// The names of the dimensions that any of its readings has, ascending.
    #[schema(value_type = Vec<String>)]
    dimensions: BTreeSet<String>,
}

/// The meters of a tenant.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MetersAnswer<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The meters in which any reading counts, ascending.
    meters: Vec<MeterNames>,
    /// `true` if there are more than 100,000 names, of which some are left out; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    truncated: bool,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// The meters of all selected tenants together.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AllMetersAnswer {
    /// The meters in which any reading counts, ascending.
    meters: Vec<MeterNames>,
    /// `true` if there are more than 100,000 names, of which some are left out; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    truncated: bool,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// Converts the cells of a page into response types.
pub(super) struct Writer<'a> {
    asked: &'a MeterPageQuery,
    schedule: &'a Schedule,
    boundaries: Vec<String>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(asked: &'a MeterPageQuery, schedule: &'a Schedule) -> Self {
        Self {
            asked,
            schedule,
            boundaries: schedule.boundaries(),
        }
    }

    /// `end` is where the page ends.
    pub(super) fn frame<T>(&self, held: &'a Reserved<T>, end: Option<&PageEnd>) -> MeterFrame<'a> {
        let read = &held.read;
        let unknown = held.unknown.iter().map(String::as_str);
        MeterFrame {
            meter: &self.asked.meter,
            measure: self.asked.aggregate.as_str(),
            of: self.asked.distinct.as_ref().map(|of| &*of.name),
            tz: self.schedule.zone_name(),
            next_cursor: end.map(PageEnd::cursor),
            exact: read.exact,
            missing_partitions: read.missing.iter().copied().collect(),
            warnings: self.schedule.warning().into_iter().chain(unknown).collect(),
        }
    }

    pub(super) fn measured(&'a self, cells: &[BucketAggregate]) -> Measured<'a> {
        let aggregate = self.asked.aggregate;
        let each = self.boundaries.array_windows().enumerate();
        let bucket = |(at, [from, to]): (usize, &'a [String; 2])| MeterBucket {
            from,
            to,
            value: aggregate.value(cells.get(at..=at).unwrap_or_default()),
        };
        Measured {
            total: aggregate.value(cells),
            buckets: each.map(bucket).collect(),
        }
    }

    /// A placeholder for the groups, which [`Self::with_groups`] fills.
    pub(super) fn groups(&self) -> Option<Vec<MeterGroup<'a>>> {
        (!self.asked.by.is_empty()).then(Vec::new)
    }

    /// Serializes `answer` with the groups of `cells`.
    pub(super) fn with_groups(
        &self,
        answer: &impl Serialize,
        cells: Option<&TenantCells>,
    ) -> Bytes {
        let Some(cells) = cells.filter(|_| !self.asked.by.is_empty()) else {
            return to_json(answer);
        };
        let rows = MeterRows::new(self.asked, &self.boundaries);
        off_workers_if(rows_of_tenant(cells) > SHORT_ROWS_MAX, || {
            rows.with_groups(answer, &cells.groups)
        })
    }
}

/// Returns a measure of a tenant's meter, such as its sum or its number of distinct users.
///
/// An unknown meter has no readings.
#[utoipa::path(
    get,
    path = "/items/{tenant}/meters/{meter}",
    tag = "meters",
    params(TenantParam, MeterParam, MeterReadParams),
    responses(
        (status = 200, description = "The meter of the tenant.", body = MeterResponse),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_meter(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams((name, meter)): PathParams<(String, String)>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(MeterReadParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let tenant = grant.tenant(&name)?;
    let schedule = schedule_at(Resolution::Millisecond, &params)?;
    let spans = vec![TenantSpan::One(tenant.clone())];
    let mut asked = page_of(spans, &meter, &schedule, &params)?;
    asked.limits.0 = 1;
    if (asked.after.as_ref()).is_some_and(|end| end.tenant != tenant || end.group.is_none()) {
        return Err(meter_query::wrong_cursor());
    }
    let planner = app.planner(&grant);
    let writer = Writer::new(&asked, &schedule);
    let (folded, held);
    let (cells, frame) = if let Some(top) = meter_query::top(&params, &asked, Ranked::Groups)? {
        let read = |options| planner.top_groups(&asked, top, options);
        folded = caller.plan(options, read).await?;
        (folded.read.value.as_ref(), writer.frame(&folded, None))
    } else {
        let read = |options| planner.meter(&asked, options);
        held = caller.plan(options, read).await?;
        let page = &held.read.value.page;
        let frame = writer.frame(&held, page.end.as_ref());
        (page.tenants.get(&tenant), frame)
    };
    let erased = cells.is_none() && app.is_erased(&name).await;
    off_workers_if(cells.map_or(0, rows_of_tenant) > SHORT_ROWS_MAX, || {
        let answer = MeterResponse {
            tenant: &name,
            erased,
            measured: writer.measured(cells.map_or(&[], |cells| &cells.buckets)),
            groups: writer.groups(),
            frame,
        };
        app.large_json(&grant, writer.with_groups(&answer, cells))
    })
}

/// Returns the live totals of all tenants that have a meter, in pages.
///
/// Includes tenants without readings in the period. A page has at most 1,000 tenants and 100,000
/// buckets. Pass `to`, so that all pages cover the same period.
#[utoipa::path(
    get,
    path = "/meters/{meter}",
    tag = "meters",
    params(MeterParam, RunParams),
    responses(
        (status = 200, description = "A page of tenants with their meter.", body = MeterRun),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_meter_run(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(meter): PathParams<String>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(RunParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let schedule = schedule_at(Resolution::Millisecond, &params)?;
    let least = meter_query::at_least(&params)?;
    let spans = spans(&grant, params.text(known::PREFIX)?.unwrap_or_default());
    let asked = page_of(spans, &meter, &schedule, &params)?;
    let planner = app.planner(&grant);
    let writer = Writer::new(&asked, &schedule);
    let rows = MeterRows::new(&asked, &writer.boundaries);
    if let Some(top) = meter_query::top(&params, &asked, Ranked::Tenants)? {
        let read = |options| planner.top_tenants(&asked, top, least, options);
        let folded = caller.plan(options, read).await?;
        let answer = MeterRun {
            tenants: Vec::new(),
            frame: writer.frame(&folded, None),
        };
        let ranked = &folded.read.value;
        let buckets = ranked.len() * asked.period.buckets();
        let json = off_workers_if(buckets > SHORT_ROWS_MAX, || {
            with_rows(&answer, "tenants", ranked, |json, (name, cells)| {
                rows.write_tenant(json, name, cells, None);
            })
        });
        return app.large_json(&grant, json);
    }
    let read = |options| planner.run(&asked, least, options);
    let held = caller.plan(options, read).await?;
    let page = &held.read.value.page;
    let answer = MeterRun {
        tenants: Vec::new(),
        frame: writer.frame(&held, page.end.as_ref()),
    };
    let json = off_workers_if(is_long(page), || rows.with_tenants(&answer, page));
    app.large_json(&grant, json)
}

/// Lists the meters of a tenant, with the names of their dimensions.
#[utoipa::path(
    get,
    path = "/items/{tenant}/meters",
    tag = "meters",
    params(TenantParam, ReadParams),
    responses(
        (status = 200, description = "The meters of the tenant.", body = MetersAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_meters(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(name): PathParams<String>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(ReadParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let question = MeterQuestion::Names(grant.tenant(&name)?);
    let planner = app.planner(&grant);
    let read = |options| planner.ask(question, options);
    let read = caller.plan(options, read).await?;
    let truncated = read.value.has_more_names;
    let exact = read.exact;
    answer_with_names(&app, &grant, read.value.names, |meters| MetersAnswer {
        tenant: &name,
        meters,
        truncated,
        exact,
    })
}

/// Lists the meters that any tenant has, with the names of their dimensions.
#[utoipa::path(
    get,
    path = "/meters",
    tag = "meters",
    params(AllMetersParams),
    responses(
        (status = 200, description = "The meters of the tenants.", body = AllMetersAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_all_meters(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(AllMetersParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let prefix = params.text(known::METERS_PREFIX)?.unwrap_or_default();
    let planner = app.planner(&grant);
    let question = MeterQuestion::NamesIn(spans(&grant, prefix));
    let read = |options| planner.ask(question, options);
    let read = caller.plan(options, read).await?;
    let truncated = read.value.has_more_names;
    let exact = read.exact;
    answer_with_names(&app, &grant, read.value.names, |meters| AllMetersAnswer {
        meters,
        truncated,
        exact,
    })
}

/// Responds with the `answer` that has these meters and their dimensions. A long list is converted,
/// serialized and freed off the workers.
fn answer_with_names<A: Serialize>(
    app: &App,
    grant: &Grant,
    names: BTreeMap<String, BTreeSet<String>>,
    answer: impl FnOnce(Vec<MeterNames>) -> A,
) -> Result<Whole, Problem> {
    off_workers_if(has_many_names(&names), || {
        let meters = names.into_iter();
        let meters = meters.map(|(meter, dimensions)| MeterNames { meter, dimensions });
        app.large_answer(grant, &answer(meters.collect()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::{Aggregate, GroupCells, JsonWriter, Period, Quarter, TenantName};

    #[test]
    fn tenants_are_written_as_their_schema_serializes() {
        let [first, second] = ["a", "b\""].map(|name| TenantName::new(name).unwrap());
        let asked = MeterPageQuery {
            tenants: Vec::new(),
            meter: "m".to_owned(),
            aggregate: Aggregate::Max,
            distinct: None,
            period: Period::new(vec![Quarter::FIRST, Quarter::LAST]).unwrap(),
            instants_ms: Vec::new(),
            by: vec!["user".to_owned(), "model\\".to_owned()],
            filter: Default::default(),
            subset: headcount_model::Subset::Usage,
            after: Some(PageEnd::after(first.clone())),
            limits: (2, 2),
            top: None,
        };
        let rows = MeterRows::new(&asked, &["1", "2", "3"].map(String::from));
        let total = Decimal::value("-0.25").ok();
        let cells = vec![None, total.map(|value| (0, value))];
        let groups = GroupCells::from_iter([("\0\n", &cells); 2]);
        let empty = GroupCells::default();
        let bucket = |from, to, value| MeterBucket { from, to, value };
        let buckets = || vec![bucket("1", "2", None), bucket("2", "3", total)];
        let group = |_| MeterGroup {
            dimensions: [("user", None), ("model\\", Some("\n"))].into(),
            measured: Measured {
                total,
                buckets: buckets(),
            },
        };
        for (tenant, continued) in [(first, true), (second, false)] {
            for groups in [None, Some(&empty), Some(&groups)] {
                let expected = TenantMeter {
                    tenant: tenant.as_str(),
                    continued,
                    total: (!continued).then_some(total),
                    buckets: (!continued).then(buckets),
                    groups: groups.map(|groups| groups.iter().map(group).collect()),
                };
                let mut written = Vec::new();
                rows.write_tenant(&mut JsonWriter::new(&mut written), &tenant, &cells, groups);
                assert_eq!(to_json(&expected), written);
            }
        }
    }
}

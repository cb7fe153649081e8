//! The parameters of reads, as builders, and the query strings that they become.
//!
//! Invariant: the fields are private, so a new parameter breaks no program. A read that takes a
//! struct such as `MeterRequest` converts it into its builder, so both send the same request.

use super::error::ClientError;
use super::meters::{MeterPage, MeterRequest, PAGE_LIMIT_MAX, check_names, where_params};
use super::public::CountsRequest;
use super::rankings::Ranking;
use super::reading_list::ReadingsRequest;
use super::tenants::TenantsRequest;
use super::usage::{Query, UsageRequest};

/// The parameters that have a value.
fn given<const N: usize>(params: [(&'static str, Option<String>); N]) -> Query {
    let params = params.into_iter();
    params
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

/// A period, and what to count in it.
///
/// ```
/// let may = headcount_client::UsageParams::new("2025-05-01").to("2025-06-01").step("day");
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct UsageParams {
    base: UsageRequest,
    window: Option<u32>,
}

impl From<&UsageRequest> for UsageParams {
    fn from(request: &UsageRequest) -> Self {
        Self {
            base: request.clone(),
            window: None,
        }
    }
}

impl UsageParams {
    /// A period that begins at `from`: a date in the time zone, or an instant.
    pub fn new(from: impl Into<String>) -> Self {
        Self::from(&UsageRequest {
            from: from.into(),
            ..UsageRequest::default()
        })
    }

    /// Sets the exclusive end; by default the end of the current quarter-hour.
    pub fn to(mut self, end: impl Into<String>) -> Self {
        self.base.to = Some(end.into());
        self
    }

    /// Divides the period into buckets: `15m`, `hour`, `day`, `week`, `month` or `year`.
    pub fn step(mut self, step: impl Into<String>) -> Self {
        self.base.step = Some(step.into());
        self
    }

    /// Sets an IANA time zone; by default the offset of the beginning, or else UTC.
    pub fn tz(mut self, zone: impl Into<String>) -> Self {
        self.base.tz = Some(zone.into());
        self
    }

    /// Sets the measure: `distinct` (the default) or `new` for ids; `sum` (the default), `count`,
    /// `max`, `latest` or `digest` for a meter.
    pub fn measure(mut self, measure: impl Into<String>) -> Self {
        self.base.measure = Some(measure.into());
        self
    }

    /// Lets each bucket count the ids of the `steps` steps that end with the bucket. That needs a
    /// step and the measure `distinct`. Meters and cohorts have no windows.
    pub fn window(mut self, steps: u32) -> Self {
        self.window = Some(steps);
        self
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.base.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.base.after = Some(token.into());
        self
    }

    pub(super) fn query(&self) -> Query {
        let base = self.base.clone();
        given([
            ("from", Some(base.from)),
            ("to", base.to),
            ("step", base.step),
            ("tz", base.tz),
            ("measure", base.measure),
            ("consistency", base.consistency),
            ("after", base.after),
            ("window", self.window.map(|steps| steps.to_string())),
        ])
    }
}

/// A read of one meter.
///
/// ```
/// use headcount_client::{MeterParams, UsageParams};
///
/// let dearest_models = MeterParams::new("cost", UsageParams::new("2025-05-01"))
///     .filter("region", "eu")
///     .by("model")
///     .top(10);
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct MeterParams {
    pub(super) meter: String,
    period: UsageParams,
    by: Vec<String>,
    filters: Vec<(String, String)>,
    limit: Option<usize>,
    of: Option<String>,
    top: Option<usize>,
}

impl From<&MeterRequest> for MeterParams {
    fn from(request: &MeterRequest) -> Self {
        Self {
            by: request.by.clone(),
            filters: request.filters.clone(),
            limit: request.limit,
            ..Self::new(&request.meter, (&request.period).into())
        }
    }
}

impl MeterParams {
    /// Reads `meter` in `period`, which may lie between any instants.
    pub fn new(meter: impl Into<String>, period: UsageParams) -> Self {
        Self {
            meter: meter.into(),
            period,
            by: Vec::new(),
            filters: Vec::new(),
            limit: None,
            of: None,
            top: None,
        }
    }

    /// Adds a dimension to group by.
    pub fn by(mut self, dimension: impl Into<String>) -> Self {
        self.by.push(dimension.into());
        self
    }

    /// Selects readings whose dimension has this text: OR within a name, AND between names. An
    /// empty text asks for a missing dimension.
    pub fn filter(mut self, name: impl Into<String>, text: impl Into<String>) -> Self {
        self.filters.push((name.into(), text.into()));
        self
    }

    /// Sets the maximum number of tenants, and of groups, in a page; by default as many as
    /// possible. Rankings and totals have no pages, and ignore the limit.
    pub fn limit(mut self, rows: usize) -> Self {
        self.limit = Some(rows);
        self
    }

    /// Counts the distinct values of a dimension. The period's measure must be absent or
    /// `distinct`.
    pub fn distinct(mut self, dimension: impl Into<String>) -> Self {
        self.of = Some(dimension.into());
        self
    }

    /// Returns only the greatest groups, from 1 to 1,000, greatest first and in a single page. A
    /// read by tenant ranks the tenants instead, and then takes no [`by`](Self::by).
    pub fn top(mut self, rows: usize) -> Self {
        self.top = Some(rows);
        self
    }

    /// Pins an open-ended period to the end that `page` used.
    pub fn keep_period_of(&mut self, page: &MeterPage) {
        page.pin(&mut self.period.base.to);
    }

    pub(super) fn ranked(request: &MeterRequest, ranking: &Ranking) -> Self {
        Self {
            of: ranking.of.clone(),
            ..Self::from(request).top(ranking.top)
        }
    }

    pub(super) fn with_top(request: &MeterRequest, top: Option<usize>) -> Self {
        Self {
            top,
            ..request.into()
        }
    }

    /// The parameters that pages, rankings and totals have in common.
    pub(super) fn query(&self) -> Result<Query, ClientError> {
        let filtered = self.filters.iter().map(|(name, _)| name);
        check_names(self.by.iter().chain([&self.meter]).chain(filtered))?;
        let implies_distinct = self.of.is_some() && self.period.base.measure.is_none();
        let mut query = self.period.query();
        query.extend(given([
            ("measure", implies_distinct.then(|| "distinct".to_owned())),
            ("of", self.of.clone()),
            ("by", (!self.by.is_empty()).then(|| self.by.join(","))),
            ("top", self.top.map(|rows| rows.to_string())),
        ]));
        query.extend(where_params(&self.filters));
        Ok(query)
    }

    /// The parameters of the page at `cursor`.
    pub(super) fn page_query(&self, cursor: Option<&str>) -> Result<Query, ClientError> {
        let limit = self.limit.unwrap_or(PAGE_LIMIT_MAX);
        let mut query = self.query()?;
        query.extend(given([
            ("cursor", cursor.map(str::to_owned)),
            ("limit", self.top.is_none().then(|| limit.to_string())),
        ]));
        Ok(query)
    }
}

/// Which readings to list. By default all, the oldest first.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct ReadingsParams {
    base: ReadingsRequest,
}

impl From<&ReadingsRequest> for ReadingsParams {
    fn from(request: &ReadingsRequest) -> Self {
        Self {
            base: request.clone(),
        }
    }
}

impl ReadingsParams {
    /// Sets the beginning, the API's `from`: a date in the time zone, or any instant.
    pub fn start(mut self, start: impl Into<String>) -> Self {
        self.base.from = Some(start.into());
        self
    }

    /// Sets the exclusive end. With a beginning, the default is the end of the quarter-hour in
    /// which a page is read.
    pub fn to(mut self, end: impl Into<String>) -> Self {
        self.base.to = Some(end.into());
        self
    }

    /// Sets the IANA time zone of the beginning and the end.
    pub fn tz(mut self, zone: impl Into<String>) -> Self {
        self.base.tz = Some(zone.into());
        self
    }

    /// Adds a meter. Only readings with a value in one of the added meters are listed, and only
    /// with those values.
    pub fn meter(mut self, meter: impl Into<String>) -> Self {
        self.base.meters.push(meter.into());
        self
    }

    /// Selects readings whose dimension has this text: OR within a name, AND between names. An
    /// empty text asks for a missing dimension.
    pub fn filter(mut self, name: impl Into<String>, text: impl Into<String>) -> Self {
        self.base.filters.push((name.into(), text.into()));
        self
    }

    /// Lists the newest first.
    pub fn descending(mut self) -> Self {
        self.base.descending = true;
        self
    }

    /// Sets the maximum number of entries in a page; by default 10,000.
    pub fn limit(mut self, entries: usize) -> Self {
        self.base.limit = Some(entries);
        self
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.base.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.base.after = Some(token.into());
        self
    }

    pub(super) fn query(&self, cursor: Option<&str>) -> Result<Query, ClientError> {
        let base = self.base.clone();
        let dimensions = base.filters.iter().map(|(name, _)| name);
        check_names(base.meters.iter().chain(dimensions))?;
        let order = if base.descending { "desc" } else { "asc" };
        let limit = base.limit.unwrap_or(PAGE_LIMIT_MAX);
        let mut query = given([
            ("order", Some(order.to_owned())),
            ("limit", Some(limit.to_string())),
            ("from", base.from),
            ("to", base.to),
            ("tz", base.tz),
            ("consistency", base.consistency),
            ("after", base.after),
            ("cursor", cursor.map(str::to_owned)),
        ]);
        query.extend(base.meters.into_iter().map(|meter| ("meter", meter)));
        query.extend(where_params(&base.filters));
        Ok(query)
    }
}

/// Which page of tenants to list. By default the first page of all tenants.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TenantsParams {
    pub(super) base: TenantsRequest,
}

impl From<&TenantsRequest> for TenantsParams {
    fn from(request: &TenantsRequest) -> Self {
        Self {
            base: request.clone(),
        }
    }
}

impl TenantsParams {
    /// Lists only the tenants that begin with `prefix`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.base.prefix = Some(prefix.into());
        self
    }

    /// Continues at the `next_cursor` of the previous page.
    pub fn cursor(mut self, cursor: impl Into<String>) -> Self {
        self.base.cursor = Some(cursor.into());
        self
    }

    /// Sets the maximum number of tenants instead of the coordinator's default.
    pub fn limit(mut self, tenants: usize) -> Self {
        self.base.limit = Some(tenants);
        self
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.base.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.base.after = Some(token.into());
        self
    }

    pub(super) fn query(&self) -> Query {
        let base = self.base.clone();
        given([
            ("prefix", base.prefix),
            ("cursor", base.cursor),
            ("limit", base.limit.map(|tenants| tenants.to_string())),
            ("consistency", base.consistency),
            ("after", base.after),
        ])
    }
}

/// A read of counts.
#[derive(Debug, Clone)]
#[must_use]
pub struct CountsParams {
    pub(super) base: CountsRequest,
}

impl From<&CountsRequest> for CountsParams {
    fn from(request: &CountsRequest) -> Self {
        Self {
            base: request.clone(),
        }
    }
}

impl CountsParams {
    /// Reads the counts of these tenants.
    pub fn new(tenants: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let base = CountsRequest {
            tenants: tenants.into_iter().map(Into::into).collect(),
            ..CountsRequest::default()
        };
        Self { base }
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.base.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.base.after = Some(token.into());
        self
    }

    /// The parameters of the request for `some` of the tenants.
    pub(super) fn query(&self, some: &[String]) -> Query {
        let mut query = Query::from_iter(some.iter().map(|tenant| ("tenant", tenant.clone())));
        query.extend(given([
            ("consistency", self.base.consistency.clone()),
            ("after", self.base.after.clone()),
        ]));
        query
    }
}

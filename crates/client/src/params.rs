//! The parameters of reads, as builders, and the query strings that they become.
//!
//! Invariant: the fields are private, so a new parameter breaks no program.

use super::error::ClientError;
use super::reading::check_name;

/// The greatest `limit` of a meter and of a list. Each page of groups scans the whole period, so
/// pages should be few. The service makes them smaller if its memory requires that.
const PAGE_LIMIT_MAX: usize = 10_000;

/// The parameters of a read. A name may repeat.
pub(super) type QueryPairs = Vec<(&'static str, String)>;

/// Validates meter and dimension names. A comma or colon would change the query's meaning.
fn check_names<'n>(mut names: impl Iterator<Item = &'n String>) -> Result<(), ClientError> {
    let checked = names.try_for_each(|name| check_name(name));
    checked.map_err(|detail| ClientError::refused(400, detail))
}

pub(super) fn where_params(filters: &[(String, String)]) -> QueryPairs {
    let param = |(name, text): &(String, String)| ("where", format!("{name}:{text}"));
    filters.iter().map(param).collect()
}

/// The parameters that have a value.
fn given<const N: usize>(params: [(&'static str, Option<String>); N]) -> QueryPairs {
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
    from: String,
    pub(super) to: Option<String>,
    step: Option<String>,
    tz: Option<String>,
    measure: Option<String>,
    consistency: Option<String>,
    after: Option<String>,
    window: Option<u32>,
}

impl UsageParams {
    /// A period that begins at `from`: a date in the time zone, or an instant.
    pub fn new(from: impl Into<String>) -> Self {
        Self {
            from: from.into(),
            to: None,
            step: None,
            tz: None,
            measure: None,
            consistency: None,
            after: None,
            window: None,
        }
    }

    /// Sets the exclusive end; by default the end of the current quarter-hour.
    pub fn to(mut self, end: impl Into<String>) -> Self {
        self.to = Some(end.into());
        self
    }

    /// Divides the period into buckets: `15m`, `hour`, `day`, `week`, `month` or `year`.
    pub fn step(mut self, step: impl Into<String>) -> Self {
        self.step = Some(step.into());
        self
    }

    /// Sets an IANA time zone; by default the offset of the beginning, or else UTC.
    pub fn tz(mut self, zone: impl Into<String>) -> Self {
        self.tz = Some(zone.into());
        self
    }

    /// Sets the measure: `distinct` (the default) or `new` for ids; `sum` (the default), `count`,
    /// `max`, `latest` or `digest` for a meter.
    pub fn measure(mut self, measure: impl Into<String>) -> Self {
        self.measure = Some(measure.into());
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
        self.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.after = Some(token.into());
        self
    }

    pub(super) fn query(&self) -> QueryPairs {
        given([
            ("from", Some(self.from.clone())),
            ("to", self.to.clone()),
            ("step", self.step.clone()),
            ("tz", self.tz.clone()),
            ("measure", self.measure.clone()),
            ("consistency", self.consistency.clone()),
            ("after", self.after.clone()),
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
    pub(super) period: UsageParams,
    by: Vec<String>,
    filters: Vec<(String, String)>,
    limit: Option<usize>,
    of: Option<String>,
    top: Option<usize>,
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

    /// The parameters that pages, rankings and totals have in common.
    pub(super) fn query(&self) -> Result<QueryPairs, ClientError> {
        let filtered = self.filters.iter().map(|(name, _)| name);
        check_names(self.by.iter().chain([&self.meter]).chain(filtered))?;
        let implies_distinct = self.of.is_some() && self.period.measure.is_none();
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
    pub(super) fn page_query(&self, cursor: Option<&str>) -> Result<QueryPairs, ClientError> {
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
    from: Option<String>,
    to: Option<String>,
    tz: Option<String>,
    meters: Vec<String>,
    filters: Vec<(String, String)>,
    descending: bool,
    limit: Option<usize>,
    consistency: Option<String>,
    after: Option<String>,
}

impl ReadingsParams {
    /// Sets the beginning, the API's `from`: a date in the time zone, or any instant.
    pub fn start(mut self, start: impl Into<String>) -> Self {
        self.from = Some(start.into());
        self
    }

    /// Sets the exclusive end. With a beginning, the default is the end of the quarter-hour in
    /// which a page is read.
    pub fn to(mut self, end: impl Into<String>) -> Self {
        self.to = Some(end.into());
        self
    }

    /// Sets the IANA time zone of the beginning and the end.
    pub fn tz(mut self, zone: impl Into<String>) -> Self {
        self.tz = Some(zone.into());
        self
    }

    /// Adds a meter. Only readings with a value in one of the added meters are listed, and only
    /// with those values.
    pub fn meter(mut self, meter: impl Into<String>) -> Self {
        self.meters.push(meter.into());
        self
    }

    /// Selects readings whose dimension has this text: OR within a name, AND between names. An
    /// empty text asks for a missing dimension.
    pub fn filter(mut self, name: impl Into<String>, text: impl Into<String>) -> Self {
        self.filters.push((name.into(), text.into()));
        self
    }

    /// Lists the newest first.
    pub fn descending(mut self) -> Self {
        self.descending = true;
        self
    }

    /// Sets the maximum number of entries in a page; by default 10,000.
    pub fn limit(mut self, entries: usize) -> Self {
        self.limit = Some(entries);
        self
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.after = Some(token.into());
        self
    }

    pub(super) fn query(&self, cursor: Option<&str>) -> Result<QueryPairs, ClientError> {
        let dimensions = self.filters.iter().map(|(name, _)| name);
        check_names(self.meters.iter().chain(dimensions))?;
        let order = if self.descending { "desc" } else { "asc" };
        let limit = self.limit.unwrap_or(PAGE_LIMIT_MAX);
        let mut query = given([
            ("order", Some(order.to_owned())),
            ("limit", Some(limit.to_string())),
            ("from", self.from.clone()),
            ("to", self.to.clone()),
            ("tz", self.tz.clone()),
            ("consistency", self.consistency.clone()),
            ("after", self.after.clone()),
            ("cursor", cursor.map(str::to_owned)),
        ]);
        query.extend(self.meters.iter().map(|meter| ("meter", meter.clone())));
        query.extend(where_params(&self.filters));
        Ok(query)
    }
}

/// Which page of tenants to list. By default the first page of all tenants.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TenantsParams {
    prefix: Option<String>,
    pub(super) cursor: Option<String>,
    limit: Option<usize>,
    consistency: Option<String>,
    after: Option<String>,
}

impl TenantsParams {
    /// Lists only the tenants that begin with `prefix`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = Some(prefix.into());
        self
    }

    /// Continues at the `next_cursor` of the previous page.
    pub fn cursor(mut self, cursor: impl Into<String>) -> Self {
        self.cursor = Some(cursor.into());
        self
    }

    /// Sets the maximum number of tenants instead of the coordinator's default.
    pub fn limit(mut self, tenants: usize) -> Self {
        self.limit = Some(tenants);
        self
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.after = Some(token.into());
        self
    }

    pub(super) fn query(&self) -> QueryPairs {
        given([
            ("prefix", self.prefix.clone()),
            ("cursor", self.cursor.clone()),
            ("limit", self.limit.map(|tenants| tenants.to_string())),
            ("consistency", self.consistency.clone()),
            ("after", self.after.clone()),
        ])
    }
}

/// A read of counts.
#[derive(Debug, Clone)]
#[must_use]
pub struct CountsParams {
    pub(super) tenants: Vec<String>,
    consistency: Option<String>,
    after: Option<String>,
}

impl CountsParams {
    /// Reads the counts of these tenants.
    pub fn new(tenants: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            tenants: tenants.into_iter().map(Into::into).collect(),
            consistency: None,
            after: None,
        }
    }

    /// Sets `session`, `strong` or `eventual` instead of the coordinator's default.
    pub fn consistency(mut self, consistency: impl Into<String>) -> Self {
        self.consistency = Some(consistency.into());
        self
    }

    /// Sets a token that the answer must cover to be exact.
    pub fn after(mut self, token: impl Into<String>) -> Self {
        self.after = Some(token.into());
        self
    }

    /// The parameters of the request for `some` of the tenants.
    pub(super) fn query(&self, some: &[String]) -> QueryPairs {
        let mut query = QueryPairs::from_iter(some.iter().map(|tenant| ("tenant", tenant.clone())));
        query.extend(given([
            ("consistency", self.consistency.clone()),
            ("after", self.after.clone()),
        ]));
        query
    }
}

//! `GET /items/{tenant}/readings`: the readings behind a total.
//!
//! Invariant: an entry has the format of a posted reading, and contains only the values that count.
//! So a list adds up to the meter's sum and count, and posting the list elsewhere reproduces both.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use super::rows::with_entries;
use crate::api::ids::usage::schedule_from;
use crate::api::openapi_types::{ExpiredPeriod, KeyProblems, ReadProblems, TenantParam};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::{Problem, utc_or_null};
use crate::request::grant::Grant;
use crate::request::known::{self, ListParams};
use crate::request::meter_query;
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;
use headcount_calendar::{Resolution, UtcTime};
use headcount_model::{
    ENTRIES_BYTES_MAX, EntryKey, Horizon, ListOf, Order, Partition, Quarter, TenantName,
};
use headcount_rpc::sizes::SHORT_ROWS_MAX;
use headcount_runtime::workers::off_workers_if;

/// The default number of entries per page.
const LIMIT_DEFAULT: usize = 1_000;
/// A date that precedes every reading, in every time zone.
pub(crate) const BEGINNING: &str = "1969-01-01";

/// An effective version of a reading. If an id's meters were posted in different versions, the id
/// has one entry per version.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ListedReading<'a> {
    /// The reading's id; null if only the id's hash is stored.
    #[schema(required)]
    id: Option<&'a str>,
    /// The reading's time, in UTC.
    #[schema(value_type = String, format = DateTime)]
    time: UtcTime,
    /// The reading's revision.
    revision: u64,
    /// By meter, the values that count, as decimal numbers without an exponent.
    #[schema(value_type = BTreeMap<String, String>)]
    values: BTreeMap<&'a str, &'a str>,
    /// The reading's dimensions.
    #[schema(value_type = BTreeMap<String, String>)]
    dimensions: BTreeMap<&'a str, &'a str>,
}

/// A page of a tenant's readings.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReadingsAnswer<'a> {
    /// The tenant.
    tenant: &'a str,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// Only without `from`, after an expiry: the horizon at which the list begins, in UTC.
    #[serde(
        skip_serializing_if = "Horizon::is_none",
        serialize_with = "utc_or_null"
    )]
    #[schema(required = false, value_type = String, format = DateTime)]
    expired_before: Horizon,
    /// The readings, sorted by time. The order within a millisecond is stable.
    #[schema(value_type = Vec<ListedReading>)]
    readings: Vec<ListedReading<'a>>,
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
    /// Warnings that the period may differ from what the request intended; absent if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<&'a str>,
}

/// Returns the period in Unix milliseconds, with an optional warning.
pub(super) fn period(params: &QueryParams) -> Result<(Range<u64>, Option<&'static str>), Problem> {
    let from = params.one(known::LIST_FROM)?;
    let to = params.one(known::LIST_TO)?;
    if from.or(to).is_none() {
        return params.zone().map(|_| (0..Quarter::LAST.start_ms(), None));
    }
    let schedule = schedule_from(from.unwrap_or(BEGINNING), Resolution::Millisecond, params)?;
    let boundaries = schedule.boundaries_ms();
    Ok((boundaries[0]..boundaries[1], schedule.warning()))
}

/// The query for the first page.
pub(super) fn list_of(
    tenant: TenantName,
    times_ms: Range<u64>,
    params: &QueryParams,
) -> Result<ListOf, Problem> {
    let order = match params.one(known::ORDER)? {
        None | Some("asc") => Order::Asc,
        Some("desc") => Order::Desc,
        Some(_) => return Err(Problem::invalid_parameter("order must be asc or desc.")),
    };
    let limit = params.number(known::LIST_LIMIT)?;
    Ok(ListOf {
        tenant,
        times_ms,
        meters: meter_query::meters(params)?,
        filter: meter_query::filter(params)?,
        order,
        after: None,
        limit: limit.unwrap_or(LIMIT_DEFAULT),
        bytes_max: ENTRIES_BYTES_MAX,
    })
}

/// Lists the readings behind a total, in pages.
///
/// Without concurrent writes, the list adds up to a meter's sum and count for the same period and
/// `where`. Pages are read at different moments, but an entry that does not change appears on
/// exactly one page.
#[utoipa::path(
    get,
    path = "/items/{tenant}/readings",
    tag = "meters",
    params(TenantParam, ListParams),
    responses(
        (status = 200, description = "A page of the tenant's readings.", body = ReadingsAnswer),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_readings(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(name): PathParams<String>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(ListParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let tenant = grant.tenant(&name)?;
    let (times_ms, warning) = period(&params)?;
    let mut asked = list_of(tenant, times_ms, &params)?;
    if let Some(cursor) = params.one(known::CURSOR)? {
        let after = EntryKey::of_cursor(cursor, asked.order);
        asked.after = Some(after.ok_or_else(meter_query::wrong_cursor)?);
    }
    let planner = app.planner(&grant);
    let (held, expired_before) = if params.one(known::LIST_FROM)?.is_some() {
        let read = |options| planner.list(&asked, options);
        (caller.plan(options, read).await?, Horizon::NONE)
    } else {
        let read = |options| planner.list_from_horizon(&asked, options);
        caller.plan(options, read).await?
    };
    let read = &held.read;
    let page = &read.value.list;
    let answer = ReadingsAnswer {
        tenant: &name,
        erased: page.is_blank() && app.is_erased(&name).await,
        expired_before,
        readings: Vec::new(),
        next_cursor: page.end.as_ref().map(|end| end.cursor(asked.order)),
        exact: read.exact,
        missing_partitions: read.missing.iter().copied().collect(),
        warnings: Vec::from_iter(warning),
    };
    let json = off_workers_if(page.entries.len() > SHORT_ROWS_MAX, || {
        let json = with_entries(&answer, &held.read.value.list.entries);
        // Freeing the entries takes long too.
        drop(held);
        json
    });
    app.large_json(&grant, json)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::to_json;
    use headcount_model::{ItemHash, ListEntry, Version};

    #[test]
    fn entries_are_written_as_their_schema_serializes() {
        let characters: String = ('\u{1}'..='é').collect();
        let dimensions = [("d\\", &*characters), ("e", "plain")];
        let mut values = [("a\"", (-1).into()), ("b", 2.into())];
        let version = Version::new((3, 1_007), &mut values, &mut dimensions.to_vec()).unwrap();
        let ids = [None, Some("x"), Some("\0"), Some(&*characters)];
        let entries = ids.map(|id| ListEntry {
            hash: ItemHash::of_id("x"),
            id: id.map(Box::from),
            version: version.clone(),
        });
        let mut answer = ReadingsAnswer {
            tenant: r#""readings":[]"#,
            erased: false,
            expired_before: Horizon::NONE,
            readings: Vec::new(),
            next_cursor: None,
            exact: true,
            missing_partitions: BTreeSet::new(),
            warnings: vec!["late"],
        };
        let written = with_entries(&answer, &entries);
        answer.readings.extend(ids.map(|id| ListedReading {
            id,
            time: UtcTime(1_007),
            revision: 3,
            values: [("a\"", "-1"), ("b", "2")].into(),
            dimensions: dimensions.into(),
        }));
        assert_eq!(written, to_json(&answer));
    }
}

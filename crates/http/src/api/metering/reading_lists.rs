//! `GET /readings`: the readings of many tenants, for those that are too small for a request each.
//!
//! Invariant: all pages together have what the lists of the key's tenants have, in their order.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use super::reading_list::{ListedReading, list_of, period};
use super::rows::with_lists;
use crate::api::ids::tenants::spans;
use crate::api::openapi_types::{ExpiredPeriod, KeyProblems, ReadProblems};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::{Problem, utc_or_null};
use crate::request::grant::Grant;
use crate::request::known::{self, ListsParams};
use crate::request::meter_query::wrong_cursor;
use crate::request::params::QueryParams;
use crate::response::Whole;
use headcount_model::{Horizon, ListsOf, Partition, TenantLists, TenantName};
use headcount_rpc::sizes::SHORT_ROWS_MAX;
use headcount_runtime::workers::off_workers_if;

/// The readings of one tenant in a page.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TenantReadings<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The readings, sorted by time.
    #[schema(value_type = Vec<ListedReading>)]
    readings: Vec<ListedReading<'a>>,
    /// Only if the tenant may have further readings, which the next page begins with. This is a
    /// `cursor` for the tenant's own list.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    next_cursor: Option<String>,
}

/// A page of many tenants' readings.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AllReadingsAnswer<'a> {
    /// Only without `from`, after an expiry: the horizon at which the lists begin, in UTC.
    #[serde(
        skip_serializing_if = "Horizon::is_none",
        serialize_with = "utc_or_null"
    )]
    #[schema(required = false, value_type = String, format = DateTime)]
    expired_before: Horizon,
    /// The tenants that have readings in this page, sorted by name.
    #[schema(value_type = Vec<TenantReadings>)]
    tenants: Vec<TenantReadings<'a>>,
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

/// Lists the readings of all tenants that the key may read, in pages.
///
/// A page has the tenants in the order of their names, each with the entries of its own list.
#[utoipa::path(
    get,
    path = "/readings",
    tag = "meters",
    params(ListsParams),
    responses(
        (status = 200, description = "A page of the readings.", body = AllReadingsAnswer),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_all_readings(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(ListsParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let (times_ms, warning) = period(&params)?;
    let first = (params.one(known::FIRST_TENANT)?)
        .map_or(Ok(TenantName::least()), TenantName::new)
        .map_err(|why| Problem::invalid_parameter(format!("first_tenant {why}.")))?;
    let mut list = list_of(first, times_ms, &params)?;
    if let Some(cursor) = params.one(known::CURSOR)? {
        let (tenant, key) = TenantLists::of_cursor(cursor, list.order).ok_or_else(wrong_cursor)?;
        (list.tenant, list.after) = (tenant, Some(key));
    }
    let order = list.order;
    let tenants = spans(&grant, params.text(known::PREFIX)?.unwrap_or_default());
    let asked = ListsOf { tenants, list };
    let has_start = params.one(known::LIST_FROM)?.is_some();
    let planner = app.planner(&grant);
    let read = |options| planner.lists(&asked, has_start, options);
    let (held, expired_before) = caller.plan(options, read).await?;
    let read = &held.read;
    let lists = &read.value.lists;
    let answer = AllReadingsAnswer {
        expired_before,
        tenants: Vec::new(),
        next_cursor: lists.cursor(order),
        exact: read.exact,
        missing_partitions: read.missing.iter().copied().collect(),
        warnings: Vec::from_iter(warning),
    };
    let entries: usize = lists.0.values().map(|page| page.entries.len()).sum();
    let json = off_workers_if(entries > SHORT_ROWS_MAX, || {
        let json = with_lists(&answer, &held.read.value.lists, order);
        // Freeing the entries takes long too.
        drop(held);
        json
    });
    app.large_json(&grant, json)
}

//! `GET /meters/{meter}/total`: a meter, added up over tenants.
//!
//! Invariant: a total includes exactly the tenants in the same key's live totals.

use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use super::meters::{Measured, MeterFrame, MeterGroup, MeterParam, Writer};
use crate::api::ids::tenants::spans;
use crate::api::ids::usage::schedule_at;
use crate::api::openapi_types::{ExpiredPeriod, KeyProblems, ReadProblems};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::{self, TotalParams};
use crate::request::meter_query::{self, Ranked, page_of};
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;
use headcount_calendar::Resolution;

/// A meter of all selected tenants together. `total` and `buckets` cover all groups.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MeterTotal<'a> {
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

/// Returns the total of a meter over all tenants that the key may read.
///
/// Erased tenants are left out. A total has at most 10,000 groups and 100,000 buckets of groups,
/// before `top` applies. The service reads the tenants in pages, at different moments, and answers
/// `scan-too-large` after 60 s.
#[utoipa::path(
    get,
    path = "/meters/{meter}/total",
    tag = "meters",
    params(MeterParam, TotalParams),
    responses(
        (status = 200, description = "The total of the tenants.", body = MeterTotal),
        ReadProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
pub(crate) async fn get_meter_total(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams(meter): PathParams<String>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    // First, so that `measure=distinct&of=user` is not reported as an unknown parameter.
    let measure = params.one(known::TOTAL_MEASURE)?;
    if !matches!(measure, None | Some("sum" | "count")) {
        return Err(Problem::invalid_parameter(
            "The measure of a total must be sum or count. Read other measures for each tenant.",
        ));
    }
    params.only(TotalParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let schedule = schedule_at(Resolution::Millisecond, &params)?;
    let prefix = params.text(known::TOTAL_PREFIX)?.unwrap_or_default();
    let asked = page_of(spans(&grant, prefix), &meter, &schedule, &params)?;
    let top = meter_query::top(&params, &asked, Ranked::Groups)?;
    let planner = app.planner(&grant);
    let read = |options| planner.total(&asked, top, options);
    let folded = caller.plan(options, read).await?;
    let writer = Writer::new(&asked, &schedule);
    let answer = MeterTotal {
        measured: writer.measured(&folded.read.value.buckets),
        groups: writer.groups(),
        frame: writer.frame(&folded, None),
    };
    app.large_json(
        &grant,
        writer.with_groups(&answer, Some(&folded.read.value)),
    )
}

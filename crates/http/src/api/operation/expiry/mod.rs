//! `POST /expire`, `GET /expire`.
//!
//! Invariant: the horizon that an expiry reports is durable in every partition. A 4xx and a dry run
//! change nothing. Without `force`, the horizon rises only after a check of the balances.

mod balances;

use std::sync::Arc;

use axum::extract::State;
use jiff::tz::TimeZone;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::clock;
use crate::api::openapi_types::{ChangeProblems, HeldParam, KeyProblems, ReadProblems};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::{PROBLEM_JSON, Problem, utc_or_null};
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::known::{BEFORE, EXPIRE_DRY_RUN, ExpireParams, FORCE, ReadParams};
use crate::request::params::QueryParams;
use crate::response::{Whole, json};
use headcount_calendar::{Numbers, TimeError, UtcTime, event_quarter, parse_instant_ms};
use headcount_coordinator::{PartitionedCoordinator, ReadError, ReadOptions};
use headcount_model::Horizon;
use headcount_replication::Token;
use headcount_runtime::clock::now_ms;

/// The least age of a horizon. A mistyped year must not expire the readings that arrive now.
const AGE_DAYS_MIN: u64 = 7;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The response to an expiry, or to its dry run.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "expired_before": "2025-05-31T22:00:00Z",
    "token": "AQ8vWw0sYI8tqJd3uQx8a1kAAAEAAAAAAAAAk2c1Ow",
}))]
pub(crate) struct ExpireAnswer {
    /// The resulting horizon, in UTC: `before`, unless the horizon was later already.
    #[serde(serialize_with = "utc_or_null")]
    #[schema(value_type = String, format = DateTime)]
    expired_before: Horizon,
    /// Pass this token as `after` to a read on any coordinator, and an exact answer includes the
    /// expiry. Absent in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = String, required = false, nullable = false)]
    token: Option<Token>,
    /// The tokens of the `Headcount-After` header, merged with `token`. Use them in place of both.
    /// Absent without that header.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<String>, required = false, nullable = false)]
    after: Option<Vec<Token>>,
}

/// The service's horizon.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({"expired_before": "2025-05-31T22:00:00Z", "exact": true}))]
pub(crate) struct HorizonAnswer {
    /// The instant before which readings have expired, in UTC; null if there was no expiry.
    #[serde(serialize_with = "utc_or_null")]
    #[schema(value_type = Option<String>, format = DateTime, required)]
    expired_before: Horizon,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// Parses and checks `before`. An error continues the sentence "before …".
fn parse_horizon(text: &str, zone: Option<&TimeZone>, now_ms: u64) -> Result<Horizon, String> {
    let latest_ms = now_ms.saturating_sub(AGE_DAYS_MIN * DAY_MS);
    let checked = parse_instant_ms(text, Numbers::Plain, zone).and_then(|time_ms| {
        event_quarter(time_ms.div_euclid(1_000), (now_ms / 1_000).cast_signed())?;
        Ok(time_ms.cast_unsigned())
    });
    Err(match checked {
        Ok(time_ms) if time_ms <= latest_ms => return Ok(Horizon::at_ms(time_ms)),
        Ok(_) | Err(TimeError::Late) => format!(
            "must be at least {AGE_DAYS_MIN} days ago: {} or earlier",
            UtcTime(latest_ms / 1_000 * 1_000)
        ),
        Err(TimeError::NoOffset) => "needs an offset, or the time zone of your billing periods \
            as tz, such as UTC or Europe/Berlin"
            .to_owned(),
        Err(TimeError::Form) => "must be a date like 2025-06-01 with tz, or an instant like \
            2025-06-01T00:00:00Z (in a URL, write + as %2B)"
            .to_owned(),
        Err(TimeError::Early) => "must be a date or an instant from 1980 on".to_owned(),
        Err(error @ TimeError::Impossible) => error.to_string(),
    })
}

/// The later of `asked` and the service's horizon.
async fn resulting_horizon(
    coordinator: &PartitionedCoordinator,
    asked: Horizon,
    options: &ReadOptions,
) -> Result<Horizon, ReadError> {
    let read = coordinator.horizon(options).await?;
    read.exact
        .then_some(read.value.max(asked))
        .ok_or(ReadError::NotCovered)
}

/// Raises the horizon. Reads after the write, because a counter that has applied the write has also
/// applied the earlier expiries of other coordinators.
async fn raise(
    coordinator: &PartitionedCoordinator,
    asked: Horizon,
    options: &ReadOptions,
) -> Result<(Horizon, Token), Problem> {
    let mut receipt = coordinator
        .expire(asked)
        .await
        .map_err(Problem::of_change)?;
    tracing::info!(before = %UtcTime(asked.ms()), "readings expired");
    let unconfirmed = |error: &dyn std::error::Error| {
        Problem::outcome_unknown(format!(
            "The expiry is durable, but the resulting horizon is not confirmed: {error}. Resend \
             the request, or see GET /counters."
        ))
    };
    let horizon = resulting_horizon(coordinator, asked, options).await;
    let horizon = horizon.map_err(|error| unconfirmed(&error))?;
    if horizon > asked {
        // An interrupted expiry may have left the later horizon in only some partitions.
        receipt = coordinator
            .expire(horizon)
            .await
            .map_err(|error| unconfirmed(&error))?;
    }
    Ok((horizon, receipt.token))
}

/// Expires the readings of all tenants before a time. This cannot be undone.
///
/// The service's horizon only rises. Periods that begin earlier get 410, and a retry of an expired
/// reading still never counts. Items, events and voids stay. The service does not know what you
/// have billed: close and finalize the expiring periods first. Unless `force` is true, the request
/// is refused if a negative sum or a carried balance would expire without a carry.
///
/// Responds once the horizon is durable in every partition. The request is idempotent; repeat it
/// after a 503. The readings stay in the files until `POST /purge?readings=true`. The API key needs
/// the scope `delete` for all tenants.
#[utoipa::path(
    post,
    path = "/expire",
    tag = "taking back",
    params(ExpireParams, HeldParam),
    responses(
        (status = 200, description = "The resulting horizon.", body = ExpireAnswer),
        (
            status = 409,
            description = "A balance would be lost, or there is too much to check.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        ChangeProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn post_expire(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    earlier: HeldTokens,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    grant.check_unrestricted("an expiry")?;
    query.only(ExpireParams::ALL)?;
    let before = query.take(BEFORE)?;
    let is_dry_run = query.flag(EXPIRE_DRY_RUN)?;
    let is_forced = query.flag(FORCE)?;
    clock::check()?;
    let asked = parse_horizon(&before, query.zone()?.as_ref(), now_ms())
        .map_err(|why| Problem::invalid_parameter(format!("before {why}. Nothing was changed.")))?;
    let coordinator = &app.coordinator;
    let options = query.read_options(coordinator.partitioning())?;
    // Dry runs with many dates would tell a key that may not read when credits were bought.
    if !is_forced && (!is_dry_run || grant.may_read()) {
        let planner = app.planner(&grant);
        let check = |options| balances::check(planner, asked, options);
        caller.plan(options.clone(), check).await?;
    }
    if is_dry_run {
        return Ok(json(&ExpireAnswer {
            expired_before: resulting_horizon(coordinator, asked, &options).await?,
            token: None,
            after: None,
        }));
    }
    let (expired_before, token) = raise(coordinator, asked, &options).await?;
    Ok(json(&ExpireAnswer {
        expired_before,
        after: earlier.merged_with(&token),
        token: Some(token),
    }))
}

/// Returns the horizon: the instant before which readings have expired.
#[utoipa::path(
    get,
    path = "/expire",
    tag = "taking back",
    params(ReadParams),
    responses(
        (status = 200, description = "The horizon.", body = HorizonAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_expire(
    State(app): State<Arc<App>>,
    caller: Caller,
    query: QueryParams,
) -> Result<Whole, Problem> {
    query.only(ReadParams::ALL)?;
    let coordinator = &app.coordinator;
    let options = query.read_options(coordinator.partitioning())?;
    let horizon = move |options| async move { coordinator.horizon(&options).await };
    let read = caller.plan(options, horizon).await?;
    Ok(json(&HorizonAnswer {
        expired_before: read.value,
        exact: read.exact,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_horizon_is_from_1980_to_seven_days_ago() {
        let june_8_ms = 1_749_340_800_000;
        for (text, is_allowed) in [
            ("1969-12-31T23:59:59Z", false),
            ("1979-12-31T23:59:59.999Z", false),
            ("1980-01-01T00:00:00Z", true),
            ("2025-06-01T00:00:00Z", true),
            ("2025-06-01T00:00:00.001Z", false),
        ] {
            assert_eq!(
                parse_horizon(text, None, june_8_ms).is_ok(),
                is_allowed,
                "{text}"
            );
        }
    }
}

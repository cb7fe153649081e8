//! Both ends of `POST /internal/v1/spend`, by which a spend reaches the holder of the lock.
//!
//! Invariant: a forwarded spend is never forwarded again. Only the coordinator that the client
//! asked checks the API key, charges its rate, counts the spend in the metrics, and chooses whether
//! the id is stored as text.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use utoipa::PartialSchema;

use super::problems::{erased, expired, undecided};
use crate::app::{App, KeyBackend};
use crate::body::message::{message, receive};
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::Param;
use crate::request::params::QueryParams;
use crate::route_table::RouteTable;
use headcount_coordinator::spend::{Decided, Forwarded, Holder, SpendError};
use headcount_rpc::ForwardError;
use headcount_rpc::messages::{ForwardedSpend, SPEND_PATH, SpendAnswer};

const KEEPS_ID: &Param = &Param::new(ForwardedSpend::KEEPS_ID_PARAM, bool::schema);

/// Adds the route for forwarded spends, if the node is part of a cluster.
pub(crate) fn routes(table: RouteTable<Arc<App>>, app: &App) -> RouteTable<Arc<App>> {
    match &app.forwarding {
        Some(forwarding) => table.signed(&forwarding.guard, Method::POST, SPEND_PATH, decide),
        None => table,
    }
}

async fn decide(
    State(app): State<Arc<App>>,
    query: QueryParams,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let mut spend: ForwardedSpend = receive(&app.bodies, &headers, body).await?;
    spend.keeps_id = match query.one(KEEPS_ID)? {
        Some(_) => query.flag(KEEPS_ID)?,
        // The sender runs release 0.7.
        None => app.keeps_reading_ids,
    };
    let tenant = spend.tenant.clone();
    let backend = KeyBackend {
        app: Arc::clone(&app),
        grant: Grant::forwarded(spend.key.as_deref()),
    };
    let outcome = app.spends.spend(&app.coordinator, backend, spend.into());
    let outcome = outcome.await;
    if app.is_erased(tenant.as_str()).await {
        return Ok(message(&SpendAnswer::Erased));
    }
    Ok(message(&match outcome {
        Ok(decided) => SpendAnswer::Decided(decided.to_message()),
        Err(SpendError::NoHolder(_)) => SpendAnswer::NotHolder,
        Err(error) => {
            let problem = undecided(error);
            let (kind, detail) = problem.kind_and_detail();
            let failed = SpendAnswer::Failed { kind, detail };
            problem
                .expired_before()
                .map_or(failed, SpendAnswer::Expired)
        }
    }))
}

/// Sends a spend to `holder`.
pub(super) async fn send(app: &App, holder: Holder, spend: ForwardedSpend) -> Forwarded<Problem> {
    let Some(forwarding) = &app.forwarding else {
        return Forwarded::Declined("this node is not part of a cluster".to_owned());
    };
    let unknown = |cause: &str| {
        let why = app.spends.report_unreachable(&holder, cause);
        Problem::outcome_unknown(format!(
            "The reading may count or not: {why}. Resend the request; no reading counts twice."
        ))
    };
    let outcome = match forwarding.client.forward(&holder.url, &spend).await {
        Ok(SpendAnswer::Decided(answer)) => Decided::from_message(&spend, &answer)
            .ok_or_else(|| unknown("the response does not match the request")),
        Ok(SpendAnswer::Erased) => Err(erased()),
        Ok(SpendAnswer::Expired(horizon)) => Err(expired(horizon)),
        Ok(SpendAnswer::Failed { kind, detail }) => Err(Problem::relayed(&kind, detail)),
        Ok(SpendAnswer::NotHolder) => {
            return Forwarded::Declined("that coordinator does not hold the lock".to_owned());
        }
        Err(ForwardError::NotTaken(why)) => return Forwarded::Declined(why),
        Err(ForwardError::Unknown(why)) => Err(unknown(&why)),
    };
    Forwarded::Answered(outcome.map_err(SpendError::Forward))
}

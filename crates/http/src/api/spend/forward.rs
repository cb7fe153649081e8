//! `POST /internal/v1/spend`, by which a spend reaches the holder of the lock.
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

use super::problems::undecided;
use crate::app::App;
use crate::body::message::{message, receive};
use crate::error::Problem;
use crate::request::known::Param;
use crate::request::params::QueryParams;
use crate::route_table::RouteTable;
use headcount_coordinator::spend::{SpendError, Spender};
use headcount_rpc::messages::{ForwardedSpend, SPEND_PATH, SpendAnswer};

const KEEPS_ID: &Param = &Param::new(ForwardedSpend::KEEPS_ID_PARAM, bool::schema);

/// Adds the route for forwarded spends, if the node is part of a cluster.
pub(crate) fn routes(table: RouteTable<Arc<App>>, app: &App) -> RouteTable<Arc<App>> {
    match &app.forwarded_spends {
        Some(guard) => table.signed(guard, Method::POST, SPEND_PATH, decide),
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
    spend.keeps_id = query.flag(KEEPS_ID)?;
    let tenant = spend.tenant.clone();
    let spender = Spender::forwarded(spend.key.clone());
    let outcome = app.spends.spend(spender, spend.into()).await;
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

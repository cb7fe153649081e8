//! `POST /internal/v1/erased`, by which a coordinator learns of another's erasure.
//!
//! Invariant: after the response, this coordinator refuses the tenant's posts and spends.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Method, header};
use axum::response::Response;

use crate::app::App;
use crate::body::message::{message, receive};
use crate::error::Problem;
use crate::route_table::RouteTable;
use headcount_rpc::ErasureNotice;
use headcount_rpc::messages::ERASED_PATH;

/// Adds the route for notices, if the node is part of a cluster.
pub(crate) fn routes(table: RouteTable<Arc<App>>, app: &App) -> RouteTable<Arc<App>> {
    match &app.erasure_notices {
        Some(notices) => table.signed(&notices.guard, Method::POST, ERASED_PATH, note),
        None => table,
    }
}

async fn note(
    State(app): State<Arc<App>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    // Without a secret, the pages that cors-origins names would pass the guard.
    if headers.contains_key(header::ORIGIN) {
        return Err(Problem::foreign_origin("Only coordinators use this path."));
    }
    let notice: ErasureNotice = receive(&app.bodies, &headers, body).await?;
    app.coordinator.note_erasure(&notice.tenant)?;
    Ok(message(&notice))
}

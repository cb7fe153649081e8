//! The routes of a node while it converts its store at startup.
//!
//! Invariant: only `/healthz` succeeds. Every other request gets 503, so that its client retries.

use axum::http::Method;
use utoipa::openapi::OpenApi;

use super::routes::Routes;
use crate::api::operation::health::healthz;
use crate::error::Problem;
use crate::request::grant::Needed;
use crate::route_table::RouteTable;

/// Routes that pass liveness probes, so that a supervisor does not kill a node during a long
/// startup.
pub fn converting_routes() -> Routes {
    let not_yet = async || {
        Problem::not_ready(
            "The node converts its store, once; its log shows the progress. Nothing was accepted. \
             Resend the request later.",
        )
    };
    let mut table = RouteTable::new(OpenApi::default())
        .plain(Needed::Nothing, Method::GET, "/healthz", healthz)
        .plain(Needed::Nothing, Method::GET, "/", not_yet);
    for method in [Method::GET, Method::POST, Method::DELETE] {
        table = table.plain(Needed::Nothing, method, "/{*path}", not_yet);
    }
    Routes::new(table, ())
}

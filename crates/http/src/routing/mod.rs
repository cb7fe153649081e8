//! Dispatches requests to their handlers, and post-processes every response.
//!
//! Invariant: the fast path answers as the router would.

pub(crate) mod converting;
pub(crate) mod error_log;
pub(crate) mod fast_path;
#[cfg(feature = "test-util")]
pub(crate) mod in_process;
pub(crate) mod methods;
pub(crate) mod request_metrics;
pub(crate) mod routes;

use std::sync::Arc;

use axum::Router;

use crate::api::operation::{erasure_notices, loss};
use crate::api::spend::forward;
use crate::api::{docs, public_routes};
use crate::app::App;
use crate::error::Problem;
use crate::route_table::RouteTable;
use crate::{backup, dashboard};
use request_metrics::{RequestMetrics, measure};
use routes::Routes;

/// The routes of a node that runs a coordinator.
pub fn routes(app: App) -> Routes {
    Routes::of_coordinator(table(&app), Arc::new(app))
}

pub(crate) fn table(app: &App) -> RouteTable<Arc<App>> {
    let table = dashboard::routes(docs::routes(public_routes()));
    let table = loss::routes(table, app.loss.as_ref());
    let table = erasure_notices::routes(table, app);
    let table = forward::routes(table, app);
    backup::routes(table, app.backups.clone())
}

/// Adds the layers that all nodes share: 404 and 405 fallbacks, path validation and request
/// metrics.
fn with_common_layers<S: Clone + Send + Sync + 'static>(
    router: Router<S>,
    measures: &Arc<RequestMetrics>,
) -> Router<S> {
    router
        .method_not_allowed_fallback(async || {
            Problem::method_not_allowed("The header Allow lists the methods of this resource.")
        })
        .fallback(async || Problem::not_found())
        .layer(axum::middleware::from_fn(
            crate::request::params::check_path,
        ))
        .layer(axum::middleware::from_fn_with_state(
            Arc::clone(measures),
            measure,
        ))
}

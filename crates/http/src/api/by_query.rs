//! The routes under `/tenant`, which take tenant, id and meter from the query string.
//!
//! Invariant: each route responds exactly like its counterpart with path parameters.
//!
//! A proxy may decode and normalize a path, so that `%2Facme` arrives as `acme`. Proxies leave the
//! query string unchanged, and if a proxy drops it, these routes reject the request. Counts and
//! voids need no alias, because `GET /counts` and `POST /voids` have no names in the path.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::{self, MethodRouter};
use utoipa::openapi::RefOr;
use utoipa::openapi::path::{Operation, ParameterIn};
use utoipa_axum::router::UtoipaMethodRouter;
use utoipa_axum::routes;

use super::ids::{cohorts, items, usage};
use super::metering::{meters, reading_list, reading_lookup};
use super::operation::erasure;
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::held_tokens::HeldTokens;
use crate::request::known::{ID, METER, TENANT};
use crate::request::params::{PathParams, QueryParams};
use crate::response::Whole;

type Route = UtoipaMethodRouter<Arc<App>>;

/// Declares an alias of the read `$original`, whose path has the parameters `$name`.
macro_rules! read {
    ($path:literal, $module:ident::$original:ident($($name:ident),+)) => {{
        let handler =
            async |app: State<Arc<App>>, caller: Caller, grant: Grant, mut query: QueryParams| {
                let names = PathParams(($(query.take($name)?),+));
                $module::$original(app, caller, grant, names, query).await
            };
        let id = concat!(stringify!($original), "_by_query");
        alias_of(routes!($module::$original), $path, id, routing::get(handler))
    }};
}

/// The aliases that need the scope `read`.
pub(super) fn reads() -> Vec<Route> {
    vec![
        read!("/tenant/item", items::get_item(TENANT, ID)),
        read!("/tenant/usage", usage::get_usage(TENANT)),
        read!("/tenant/cohorts", cohorts::get_cohorts(TENANT)),
        read!("/tenant/reading", reading_lookup::get_reading(TENANT, ID)),
        read!("/tenant/readings", reading_list::get_readings(TENANT)),
        read!("/tenant/meters", meters::get_meters(TENANT)),
        read!("/tenant/meter", meters::get_meter(TENANT, METER)),
    ]
}

/// The aliases that need the scope `delete`.
pub(super) fn erasures() -> Vec<Route> {
    let (erasure, reopening) = (
        routes!(erasure::erase_tenant),
        routes!(erasure::reopen_tenant),
    );
    vec![
        alias_of(erasure, "/tenant", "erase_by_query", routing::delete(erase)),
        alias_of(
            reopening,
            "/tenant/reopen",
            "reopen_by_query",
            routing::post(reopen),
        ),
    ]
}

/// Serves `handler` at `path`, with an OpenAPI operation derived from the route `original`.
fn alias_of(original: Route, path: &str, id: &str, handler: MethodRouter<Arc<App>>) -> Route {
    let (schemas, mut paths, _) = original;
    for (original_path, mut item) in std::mem::take(&mut paths.paths) {
        for (method, operation) in [
            ("GET", &mut item.get),
            ("POST", &mut item.post),
            ("DELETE", &mut item.delete),
        ] {
            let Some(operation) = operation else { continue };
            operation.operation_id = Some(id.to_owned());
            operation.description = Some(format!(
                "This is `{method} {original_path}`, for names that a proxy would change in a path."
            ));
            move_names_to_query(operation);
        }
        paths.paths.insert(path.to_owned(), item);
    }
    (schemas, paths, handler)
}

/// Replaces each path parameter by the query parameter of the same name.
fn move_names_to_query(operation: &mut Operation) {
    let names = [TENANT, ID, METER].map(|param| param.to_openapi());
    for parameter in operation.parameters.iter_mut().flatten() {
        if let RefOr::T(parameter) = parameter
            && let Some(in_query) = names.iter().find(|query| query.name == parameter.name)
            && parameter.parameter_in == ParameterIn::Path
        {
            parameter.clone_from(in_query);
        }
    }
}

async fn erase(
    app: State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    erasure::erase_tenant(app, grant, earlier, PathParams(query.take(TENANT)?), query).await
}

async fn reopen(
    app: State<Arc<App>>,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    erasure::reopen_tenant(app, grant, PathParams(query.take(TENANT)?), query).await
}

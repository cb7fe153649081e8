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

/// Declares an alias of the route of `$original`. The handler's name is the operation id.
macro_rules! alias {
    ($method:ident $path:literal, $handler:ident, $module:ident::$original:ident) => {
        alias_of(
            routes!($module::$original),
            $path,
            stringify!($handler),
            routing::$method($handler),
        )
    };
}

/// The aliases that need the scope `read`.
pub(super) fn reads() -> Vec<Route> {
    vec![
        alias!(get "/tenant/item", get_item_by_query, items::get_item),
        alias!(get "/tenant/usage", get_usage_by_query, usage::get_usage),
        alias!(get "/tenant/cohorts", get_cohorts_by_query, cohorts::get_cohorts),
        alias!(get "/tenant/reading", get_reading_by_query, reading_lookup::get_reading),
        alias!(get "/tenant/readings", get_readings_by_query, reading_list::get_readings),
        alias!(get "/tenant/meters", get_meters_by_query, meters::get_meters),
        alias!(get "/tenant/meter", get_meter_by_query, meters::get_meter),
    ]
}

/// The aliases that need the scope `delete`.
pub(super) fn erasures() -> Vec<Route> {
    vec![
        alias!(delete "/tenant", erase_by_query, erasure::erase_tenant),
        alias!(post "/tenant/reopen", reopen_by_query, erasure::reopen_tenant),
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

async fn get_item_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = (query.take(TENANT)?, query.take(ID)?);
    items::get_item(app, caller, grant, PathParams(names), query).await
}

async fn get_usage_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    usage::get_usage(app, caller, grant, PathParams(query.take(TENANT)?), query).await
}

async fn get_cohorts_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    cohorts::get_cohorts(app, caller, grant, PathParams(query.take(TENANT)?), query).await
}

async fn get_reading_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = (query.take(TENANT)?, query.take(ID)?);
    reading_lookup::get_reading(app, caller, grant, PathParams(names), query).await
}

async fn get_readings_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    reading_list::get_readings(app, caller, grant, PathParams(query.take(TENANT)?), query).await
}

async fn get_meters_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = query.take(TENANT)?;
    meters::get_meters(app, caller, grant, PathParams(names), query).await
}

async fn get_meter_by_query(
    app: State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    let names = (query.take(TENANT)?, query.take(METER)?);
    meters::get_meter(app, caller, grant, PathParams(names), query).await
}

async fn erase_by_query(
    app: State<Arc<App>>,
    grant: Grant,
    earlier: HeldTokens,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    erasure::erase_tenant(app, grant, earlier, PathParams(query.take(TENANT)?), query).await
}

async fn reopen_by_query(
    app: State<Arc<App>>,
    grant: Grant,
    mut query: QueryParams,
) -> Result<Whole, Problem> {
    erasure::reopen_tenant(app, grant, PathParams(query.take(TENANT)?), query).await
}

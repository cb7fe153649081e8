//! The handlers of a coordinator's routes, and their OpenAPI description.
//!
//! Invariant: each route is described next to its handler.
//!
//! A module imports only from the rows above its own:
//!
//! | module | subject |
//! |---|---|
//! | `clock`, `openapi_types` | the clock check, and shared parts of the description |
//! | `post` | the pipeline of all posts, and the schemas of their bodies |
//! | `ids` | items, events, voids, counts and usage |
//! | `metering` | readings and meters |
//! | `spend` | readings with limits |
//! | `operation` | health, metrics, cluster state, erasure, expiry and purges |
//! | `void_lookups` | what `headcount void` asks before it voids |
//! | `by_query`, `docs` | the aliases under `/tenant`, and the API page |

mod by_query;
mod clock;
pub(crate) mod docs;
pub(crate) mod ids;
pub(crate) mod metering;
mod openapi_types;
pub(crate) mod operation;
pub(crate) mod post;
pub(crate) mod spend;
mod void_lookups;

use std::sync::Arc;

use axum::http::Method;
use utoipa::OpenApi;
use utoipa_axum::routes;

use self::ids::{cohorts, counts, events, items, tenants, usage, voids};
use self::metering::{meter_total, meters, reading_list, reading_lists, reading_lookup, readings};
use self::operation::{counters, erasure, expiry, flagged, growth, health, purge};
use self::void_lookups::{ITEMS_ROUTE, READINGS_ROUTE, look_up_items, look_up_readings};
use crate::app::App;
use crate::request::grant::Needed;
use crate::route_table::{Fast, RouteTable};
use headcount_keys::KeyScope;

/// The public API.
pub(crate) fn public_routes() -> RouteTable<Arc<App>> {
    let [write, read, delete, metrics] = [
        KeyScope::Write,
        KeyScope::Read,
        KeyScope::Delete,
        KeyScope::Metrics,
    ]
    .map(Needed::One);
    RouteTable::new(docs::Description::openapi())
        .fast(write, Fast::Items, routes!(items::post_items))
        .fast(write, Fast::Events, routes!(events::post_events))
        .fast(read, Fast::Count, routes!(counts::get_count))
        .described(read, routes!(items::get_item))
        .described(read, routes!(counts::get_counts))
        .described(read, routes!(tenants::get_tenants))
        .described(read, routes!(usage::get_usage))
        .described(read, routes!(usage::get_all_usage))
        .described(read, routes!(cohorts::get_cohorts))
        .fast(write, Fast::Readings, routes!(readings::post_readings))
        .fast(write, Fast::Spend, spend::route())
        .fast(write, Fast::Reserve, spend::reserve_route())
        .described(read, routes!(reading_lookup::get_reading))
        .described(read, routes!(reading_lookup::get_readings_by_id))
        .described(read, routes!(reading_list::get_readings))
        .described(read, routes!(reading_lists::get_all_readings))
        .described(read, routes!(meters::get_meters))
        .described(read, routes!(meters::get_meter))
        .described(read, routes!(meters::get_meter_run))
        .described(read, routes!(meter_total::get_meter_total))
        .described(read, routes!(meters::get_all_meters))
        .described(read, routes!(growth::get_growing))
        .all_described(read, by_query::reads())
        .plain(read, Method::POST, ITEMS_ROUTE, look_up_items)
        .plain(read, Method::POST, READINGS_ROUTE, look_up_readings)
        .described(delete, routes!(readings::void_reading))
        .described(delete, routes!(readings::post_reading_voids))
        .described(delete, routes!(voids::void_item))
        .described(delete, routes!(voids::post_voids))
        .described(delete, routes!(erasure::erase_growing))
        .described(delete, routes!(erasure::erase_tenant))
        .described(delete, routes!(erasure::reopen_tenant))
        .all_described(delete, by_query::erasures())
        .described(delete, routes!(expiry::post_expire))
        .described(read, routes!(expiry::get_expire))
        .described(delete, routes!(purge::post_purge))
        .described(delete, routes!(purge::get_purge))
        .described(metrics, routes!(counters::get_counters))
        .described(metrics, routes!(health::get_metrics))
        .described(Needed::Any, routes!(flagged::get_flagged))
        .described(Needed::Nothing, routes!(health::healthz))
        .described(Needed::Nothing, routes!(health::readyz))
}

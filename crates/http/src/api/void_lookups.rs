//! `POST /voids/look-up`, `POST /readings/voids/look-up`: what `headcount void` asks first.
//!
//! Invariant: these routes change nothing, and need the scope `read`. Ids travel in the body,
//! because an id that is voided may name a person, and URLs are logged.
//!
//! Only the command uses the routes, so the OpenAPI description omits them. Both take the
//! parameters of a read, and answer in the order of the request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ids::counts::read_with;
use super::ids::usage::key_name;
use super::metering::reading_lookup::{LookupSelection, by_id};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::known::ReadParams;
use crate::request::params::{QueryParams, item_hash};
use crate::response::Whole;
use headcount_coordinator::PermitLane;
use headcount_model::{AskedItems, ItemHash, ItemState, Quarter, TenantName};
use headcount_rpc::ItemsQuery;
use headcount_runtime::workers::{SHORT_JSON_BYTES_MAX, off_workers_if};

pub(super) const ITEMS_ROUTE: &str = "/voids/look-up";
pub(super) const READINGS_ROUTE: &str = "/readings/voids/look-up";

/// Maximum number of items in a look-up.
const ITEMS_MAX: usize = 10_000;
/// Maximum number of items that a worker hashes and sorts itself.
const SHORT_ITEMS_MAX: usize = 256;

#[derive(Deserialize)]
struct AskedItem {
    tenant: String,
    id: String,
    /// The Unix seconds of the events that the caller knows of. Without them, no events are read.
    times: Option<Vec<i64>>,
}

#[derive(Deserialize)]
struct AskedReadings {
    /// Pairs of a tenant and an id.
    ids: Vec<(String, String)>,
    /// For an id that has too many meters for one answer: the last one so far, and how many more.
    #[serde(default)]
    after: String,
    limit: Option<usize>,
}

#[derive(Serialize)]
struct FoundItem {
    counted: bool,
    voided: bool,
    erased: bool,
    /// The start, in Unix seconds, of a quarter-hour with an event but none of the asked times.
    #[serde(skip_serializing_if = "Option::is_none")]
    other_event: Option<i64>,
}

#[derive(Serialize)]
struct ItemsAnswer {
    items: Vec<FoundItem>,
    exact: bool,
}

fn decode<T: DeserializeOwned + Send>(body: &[u8]) -> Result<T, Problem> {
    let is_long = body.len() > SHORT_JSON_BYTES_MAX;
    off_workers_if(is_long, || serde_json::from_slice(body))
        .map_err(|error| Problem::unreadable_body(format!("The body cannot be decoded: {error}.")))
}

/// The items to ask for, and their keys in the order of the request.
fn checked(
    items: Vec<AskedItem>,
    grant: &Grant,
) -> Result<(AskedItems, Vec<(TenantName, ItemHash)>), Problem> {
    if !(1..=ITEMS_MAX).contains(&items.len()) {
        return Err(Problem::invalid_parameter(format!(
            "A look-up must have 1 to {ITEMS_MAX} items."
        )));
    }
    let mut asked = AskedItems::new();
    let mut order = Vec::new();
    for item in items {
        let tenant = grant.tenant(&item.tenant)?;
        let hash = item_hash(&item.id)?;
        let expected = item.times.map(|times| {
            Vec::from_iter(BTreeSet::from_iter(times.into_iter().map(Quarter::nearest)))
        });
        asked
            .entry(tenant.clone())
            .or_default()
            .insert(hash, expected);
        order.push((tenant, hash));
    }
    Ok((asked, order))
}

pub(super) async fn look_up_items(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    params: QueryParams,
    body: Body,
) -> Result<Whole, Problem> {
    params.only(ReadParams::ALL)?;
    let mut options = params.read_options(app.coordinator.partitioning())?;
    let (body, _room) = app.bodies.receive(grant.client(), body).await?;
    let items: Vec<AskedItem> = decode(&body)?;
    let is_long = items.len() > SHORT_ITEMS_MAX;
    let (items, order) = off_workers_if(is_long, || checked(items, &grant))?;
    let key = key_name(&grant);
    let query = ItemsQuery { items, key };
    let admitted = app
        .coordinator
        .admit_read(query.share(), PermitLane::Scans, &mut options);
    let _permit = caller.unless_gone(admitted).await??;
    let read = read_with(&app, &caller, &query, options).await?;
    let has_unknown_tenant = read.value.items.len() < query.items.len();
    let has_erased = has_unknown_tenant && app.coordinator.learn_erased().await.is_some();
    let is_erased = |tenant: &TenantName| has_erased && app.coordinator.is_erased(tenant.as_str());
    let erased = BTreeMap::from_iter(query.items.keys().map(|name| (name, is_erased(name))));
    off_workers_if(is_long, || {
        let items = order.iter().map(|(tenant, hash)| {
            let state = read.value.state(tenant, hash);
            FoundItem {
                counted: state.is_some_and(|state| state != ItemState::Voided),
                voided: state == Some(ItemState::Voided),
                erased: erased[tenant],
                other_event: match state {
                    Some(ItemState::CountedWith(quarter)) => Some(quarter.start_seconds()),
                    _ => None,
                },
            }
        });
        let items = items.collect();
        let exact = read.exact;
        app.large_answer(&grant, &ItemsAnswer { items, exact })
    })
}

pub(super) async fn look_up_readings(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    params: QueryParams,
    body: Body,
) -> Result<Whole, Problem> {
    params.only(ReadParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let (body, _room) = app.bodies.receive(grant.client(), body).await?;
    let asked: AskedReadings = decode(&body)?;
    let ids = Vec::from_iter(asked.ids.iter().map(|(tenant, id)| (&**tenant, &**id)));
    let selection = LookupSelection {
        after: asked.after,
        limit: asked.limit,
        omits_dimensions: true,
        ..LookupSelection::default()
    };
    by_id(&app, &caller, &grant, &ids, &selection, options).await
}

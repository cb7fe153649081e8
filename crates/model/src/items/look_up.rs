//! The look-up of many items at once, which shows what voids of them would take back.
//!
//! Invariant: answers merge by their maximum, so a void or an event that any answer has is kept.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ItemHash, Quarter, TenantName};

/// The quarter-hours in which the caller expects an id's events, ascending. With `None`, the id's
/// events are not read.
pub type ExpectedEvents = Option<Vec<Quarter>>;

/// The items to look up.
pub type AskedItems = BTreeMap<TenantName, BTreeMap<ItemHash, ExpectedEvents>>;

/// What a store has of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ItemState {
    /// The id counts.
    Counted,
    /// The id counts, and has an event in this quarter-hour, which the caller does not expect.
    CountedWith(Quarter),
    /// The id is voided.
    Voided,
}

/// The states of the asked items that a store has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundItems {
    /// By tenant and id. Unknown ids and erased tenants are absent.
    pub items: BTreeMap<TenantName, BTreeMap<ItemHash, ItemState>>,
}

impl FoundItems {
    /// Records a state, unless the item has a greater one.
    pub fn note(&mut self, tenant: &TenantName, hash: ItemHash, state: ItemState) {
        let of_tenant = self.items.entry(tenant.clone()).or_default();
        let known = of_tenant.entry(hash).or_insert(state);
        *known = state.max(*known);
    }

    /// Adds the answer of another partition or replica.
    pub fn merged(mut self, other: &Self) -> Self {
        for (tenant, ids) in &other.items {
            for (hash, state) in ids {
                self.note(tenant, *hash, *state);
            }
        }
        self
    }

    /// The state of an item; `None` if it is unknown.
    pub fn state(&self, tenant: &TenantName, hash: &ItemHash) -> Option<ItemState> {
        self.items.get(tenant)?.get(hash).copied()
    }
}

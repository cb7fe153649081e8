//! A spend, its limits, and how many spends of a tenant may wait.
//!
//! Invariant: a spend's size includes everything that a client can make large.

use std::sync::Arc;

use headcount_model::{Decimal, ItemHash, LimitMeasure, Quarter, Scope, TenantName, Version};

/// The most spends of one tenant that wait for a turn.
pub(super) const WAITING_MAX: usize = 1_024;
/// The most memory of these spends, so that one tenant cannot use up the budget of all posts.
pub(super) const WAITING_BYTES_MAX: usize = 8 << 20;
/// The most spends of a turn. Each admitted reading is compared with each total of the turn.
pub(super) const TURN_SPENDS_MAX: usize = 128;
/// The approximate memory of a spend, a scope or a filter's set, each with its names.
const PART_BYTES: usize = 512;
/// The approximate memory of a filter's value, without its text.
const VALUE_BYTES: usize = 64;

/// The approximate memory of a scope.
pub(super) fn scope_bytes(scope: &Scope) -> usize {
    let values = scope.filter.values().flatten();
    let values: usize = values.map(|text| VALUE_BYTES + text.len()).sum();
    (1 + scope.filter.len()) * PART_BYTES + values
}

/// The greatest amount that a spend may raise a total to.
#[derive(Debug, Clone)]
pub struct Limit {
    pub(super) scope: Arc<Scope>,
    pub(super) max: Decimal,
}

impl Limit {
    /// `max` may be reached.
    pub fn new(scope: Scope, max: Decimal) -> Self {
        let scope = Arc::new(scope);
        Self { scope, max }
    }

    /// Whether `other` is a balance whose purchases also lower the total of this cap. A balance is
    /// a sum without an end that must not rise above 0.
    pub fn is_lifted_by(&self, other: &Self) -> bool {
        let (cap, balance, zero) = (&self.scope, &other.scope, Decimal::default());
        let is_balance = other.max <= zero && balance.bounds_ms[1] >= Quarter::LAST.start_ms();
        let are_sums = cap.measure == LimitMeasure::Sum && balance.measure == LimitMeasure::Sum;
        let matches_purchases = || {
            let of_balance = |name| balance.filter.get(name);
            (cap.filter.iter())
                .all(|(name, all)| of_balance(name).is_some_and(|it| it.is_subset(all)))
        };
        is_balance
            && self.max > zero
            && are_sums
            && cap.meter == balance.meter
            && matches_purchases()
    }
}

/// A reading with its limits.
#[derive(Debug, Clone)]
pub struct Spend {
    pub(super) tenant: TenantName,
    pub(super) id: String,
    pub(super) keeps_id: bool,
    pub(super) hash: ItemHash,
    pub(super) version: Version,
    pub(super) limits: Vec<Limit>,
}

impl Spend {
    /// `version` must have revision 0. A limit in which it does not count never refuses it.
    pub fn new(tenant: TenantName, id: String, version: Version, limits: Vec<Limit>) -> Self {
        let hash = ItemHash::of_id(&id);
        Self {
            tenant,
            id,
            keeps_id: true,
            hash,
            version,
            limits,
        }
    }

    /// Sets whether the id is stored as text, which is the default, or only as a hash. Spends that
    /// share a turn may differ in this, because they may come from different coordinators.
    pub fn keeping_id(self, keeps_id: bool) -> Self {
        Self { keeps_id, ..self }
    }

    /// The tenant.
    pub fn tenant(&self) -> &TenantName {
        &self.tenant
    }

    /// The approximate memory of the spend while it waits.
    pub(super) fn bytes(&self) -> usize {
        let limits: usize = self
            .limits
            .iter()
            .map(|limit| scope_bytes(&limit.scope))
            .sum();
        PART_BYTES + limits + self.id.len() + self.version.as_str().len()
    }
}

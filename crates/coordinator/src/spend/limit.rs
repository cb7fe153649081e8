//! A spend, its limits, and how many spends of a tenant may wait.
//!
//! Invariant: a spend's size includes everything that a client can make large.

use std::sync::Arc;

use headcount_model::{
    Decimal, Horizon, ItemHash, LimitMeasure, Quarter, Scope, Subset, TenantName, Version,
};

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
pub struct SpendLimit {
    pub(super) scope: Arc<Scope>,
    pub(super) max: Decimal,
}

impl SpendLimit {
    /// `max` may be reached.
    pub fn new(scope: Scope, max: Decimal) -> Self {
        let scope = Arc::new(scope);
        Self { scope, max }
    }

    /// Whether this is a sum without a period. After an expiry it begins at the `horizon`, and a
    /// sum that must not rise above 0 is a balance wherever it begins.
    fn is_balance(&self, horizon: Horizon) -> bool {
        let [from_ms, to_ms] = self.scope.bounds_ms;
        self.scope.measure == LimitMeasure::Sum
            && to_ms >= Quarter::LAST.start_ms()
            && (from_ms <= horizon.ms() || self.max <= Decimal::ZERO)
    }

    /// Whether this is a cap that the purchases for the balance `other` must not lift.
    fn is_cap_beside(&self, other: &Self, horizon: Horizon) -> bool {
        let cap = &self.scope;
        let balance = &other.scope;
        // Of two sums of the same readings, the greater maximum could otherwise never be reached.
        let is_lifetime_cap = || cap.filter == balance.filter && self.max > other.max;
        cap.measure == LimitMeasure::Sum
            && cap.meter == balance.meter
            && other.is_balance(horizon)
            && (!self.is_balance(horizon) || is_lifetime_cap())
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
    pub(super) limits: Vec<SpendLimit>,
}

impl Spend {
    /// `version` must have revision 0, and may be an estimate. A limit in which it does not count
    /// never refuses it.
    pub fn new(tenant: TenantName, id: String, version: Version, limits: Vec<SpendLimit>) -> Self {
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

    /// For each limit, whether it is about other readings, and so never refuses the spend.
    pub fn skipped_limits(&self) -> Vec<bool> {
        let reading = self.version.parts();
        let limits = self.limits.iter();
        limits.map(|it| it.scope.check(reading).is_err()).collect()
    }

    /// Lets each cap beside a balance count only positive amounts, and the other limits all
    /// amounts. Returns whether a limit has changed.
    pub(super) fn mark_caps(&mut self, horizon: Horizon) -> bool {
        let mut has_changed = false;
        for at in 0..self.limits.len() {
            let limit = &self.limits[at];
            let is_cap = (self.limits.iter()).any(|other| limit.is_cap_beside(other, horizon));
            let subset = if is_cap {
                Subset::Positive
            } else {
                Subset::All
            };
            if limit.scope.subset != subset {
                Arc::make_mut(&mut self.limits[at].scope).subset = subset;
                has_changed = true;
            }
        }
        has_changed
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

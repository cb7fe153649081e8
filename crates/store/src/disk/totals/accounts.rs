//! What the cache keeps across tenants: the entries' memory, their order of eviction, and the
//! evicted tables that wait to be freed.
//!
//! Invariant: each entry has one place in the order, and `bytes` is the sum of all charges.

use std::collections::BTreeMap;

use super::policy::{Budget, EvictionRank};
use super::running_total::RunningTotal;
use headcount_model::TenantName;

/// What the accounts hold for one entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct AccountedBytes {
    pub(super) rank: EvictionRank,
    pub(super) bytes: usize,
}

/// Evicted tables. Dropping this frees them, which may take milliseconds.
#[derive(Default)]
pub(super) struct Evicted {
    totals: Vec<RunningTotal>,
    pub(super) bytes: usize,
}

impl Evicted {
    pub(super) fn push(&mut self, total: RunningTotal) {
        self.bytes += total.bytes();
        self.totals.push(total);
    }
}

pub(super) struct Accounts {
    pub(super) budget: Budget,
    pub(super) evicted: Evicted,
    bytes: usize,
    order: BTreeMap<EvictionRank, TenantName>,
    clock: u64,
}

impl Accounts {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            evicted: Evicted::default(),
            bytes: 0,
            order: BTreeMap::new(),
            clock: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Advances the clock, and returns the new tick.
    pub(super) fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// The entry that is evicted next; `None` while the cache has room.
    pub(super) fn victim(&self) -> Option<(&EvictionRank, &TenantName)> {
        if self.bytes <= self.budget.eviction_bytes() {
            return None;
        }
        self.order.first_key_value()
    }

    pub(super) fn add(&mut self, tenant: TenantName, charge: AccountedBytes) {
        self.bytes += charge.bytes;
        let other = self.order.insert(charge.rank, tenant);
        assert!(other.is_none(), "two entries must not have the same rank");
    }

    pub(super) fn remove(&mut self, charge: AccountedBytes) -> TenantName {
        self.subtract(charge.bytes);
        #[expect(clippy::expect_used, reason = "an assertion on the accounts")]
        (self.order.remove(&charge.rank)).expect("each entry must have its place in the order")
    }

    pub(super) fn change(&mut self, before: AccountedBytes, after: AccountedBytes) {
        if before.rank == after.rank {
            self.subtract(before.bytes);
            self.bytes += after.bytes;
        } else {
            let tenant = self.remove(before);
            self.add(tenant, after);
        }
    }

    fn subtract(&mut self, bytes: usize) {
        assert!(bytes <= self.bytes, "only charged bytes can be released");
        self.bytes -= bytes;
    }

    /// The number of entries.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }
}

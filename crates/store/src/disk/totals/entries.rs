//! The entries of all tenants: the state of the cache, without locks, clocks or metrics.
//!
//! Invariant: no call evicts more than [`EVICTIONS_MAX`] entries of other tenants, except that a
//! commit may do so for each [`LINES_PER_STEP`] of its changes. Only a commit that would
//! otherwise exceed the budget frees evicted tables itself.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::Request;
use super::accounts::{Accounts, Evicted};
use super::policy::{Budget, CommitCredit};
use super::tenant::{CachedTotal, Tenant};
use headcount_model::{MeterPageQuery, ReadingBatch, TenantName};

/// The most entries that are evicted at once: about a millisecond's work, and at least 256 KiB.
pub(super) const EVICTIONS_MAX: usize = if cfg!(test) { 16 } else { 512 };
/// A commit checks the budget after this many changes of a tenant.
const LINES_PER_STEP: usize = 64;

pub(super) struct Entries {
    /// No tenant's list is empty.
    tenants: BTreeMap<TenantName, Vec<CachedTotal>>,
    accounts: Accounts,
}

impl Entries {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            tenants: BTreeMap::new(),
            accounts: Accounts::new(budget),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.accounts.bytes()
    }

    pub(super) fn bytes_with_evicted(&self) -> usize {
        self.accounts.bytes() + self.accounts.evicted.bytes
    }

    /// Whether [`Self::take_excess`] has anything to do.
    pub(super) fn is_reclaim_due(&self) -> bool {
        self.accounts.victim().is_some() || self.accounts.evicted.bytes > 0
    }

    /// Reads or changes the entries of a tenant, which may have none yet.
    pub(super) fn edit<T>(
        &mut self,
        name: &TenantName,
        edit: impl FnOnce(&mut Tenant<'_>) -> T,
    ) -> T {
        let entries = self.tenants.entry(name.clone()).or_default();
        let accounts = &mut self.accounts;
        let edited = edit(&mut Tenant {
            name,
            entries,
            accounts,
        });
        if entries.is_empty() {
            self.tenants.remove(name);
        }
        edited
    }

    /// The first tenant with entries, or the next one after `previous`.
    pub(super) fn next_tenant(&self, previous: Option<&TenantName>) -> Option<TenantName> {
        let start = previous.map_or(Bound::Unbounded, Bound::Excluded);
        let mut later = self
            .tenants
            .range::<TenantName, _>((start, Bound::Unbounded));
        later.next().map(|(name, _)| name.clone())
    }

    /// Removes all entries of a tenant.
    pub(super) fn remove(&mut self, name: &TenantName) {
        self.edit(name, |tenant| tenant.retain(|_| false));
    }

    /// The first tenants of a page that have an entry for `request`.
    pub(super) fn tenants(&self, query: &MeterPageQuery, request: &Request<'_>) -> Vec<TenantName> {
        let (tenants_max, _) = query.limits();
        let spanned = query.tenants.iter().flat_map(|span| {
            let from = (Bound::Included(query.start_in(span)), Bound::Unbounded);
            (self.tenants.range::<str, _>(from)).take_while(|(name, _)| span.has(name.as_str()))
        });
        let serves = |entry: &CachedTotal| entry.total.distance(request).is_some();
        let served = spanned.filter(|(_, entries)| entries.iter().any(serves));
        (served.take(tenants_max).map(|(name, _)| name.clone())).collect()
    }

    /// Adds the lines of a commit.
    pub(super) fn commit(&mut self, lines: &[&ReadingBatch]) {
        if self.tenants.is_empty() {
            return;
        }
        let mut buffer = String::new();
        let of_tenants = (lines.iter()).flat_map(|it| it.series().map(|own| (it.chunk(), own)));
        let full_credit = CommitCredit::new(of_tenants.clone().count());
        for (chunk, (tenant, rows)) in of_tenants {
            let name = &TenantName::from(tenant);
            let mut credit = full_credit;
            for start in rows.clone().step_by(LINES_PER_STEP) {
                let step = (start..rows.end.min(start + LINES_PER_STEP)).map(|at| chunk.row(at));
                let has_grown = self.tenants.contains_key(name)
                    && self.edit(name, |tenant| tenant.add(step, &mut credit, &mut buffer));
                if has_grown && self.bytes_with_evicted() > self.accounts.budget.bytes_max() {
                    // The memory limit cannot wait for the commit's end. Freeing costs less than
                    // the allocations that have led here.
                    drop(self.take_excess());
                }
            }
        }
    }

    /// Evicts some entries if the cache is full. Returns all evicted tables that are not freed yet.
    pub(super) fn take_excess(&mut self) -> Evicted {
        for _ in 0..EVICTIONS_MAX {
            let Some((&rank, name)) = self.accounts.victim() else {
                break;
            };
            self.edit(&name.clone(), |tenant| tenant.evict_ranked(rank));
        }
        std::mem::take(&mut self.accounts.evicted)
    }

    /// The number of a tenant's tables that a line of this time updates.
    #[cfg(test)]
    pub(super) fn tables_updated_at(&self, name: &TenantName, time_ms: u64) -> usize {
        let entries = self.tenants.get(name).into_iter().flatten();
        (entries.filter(|entry| entry.total.is_updated_at(time_ms))).count()
    }

    /// Asserts the invariants of the accounts and of each tenant.
    #[cfg(test)]
    pub(super) fn assert_consistent(&self) {
        for entries in self.tenants.values() {
            let bytes: usize = entries.iter().map(|entry| entry.total.bytes()).sum();
            assert!(bytes <= self.accounts.budget.share_bytes);
            let tables = entries.iter().filter(|it| it.total.is_active()).count();
            assert!(!entries.is_empty());
            assert!(tables.max(entries.len() - tables) <= super::policy::TABLES_MAX);
            assert!(entries.is_sorted_by(|one, next| one.total.end_ms() >= next.total.end_ms()));
        }
        let entries = || self.tenants.values().flatten();
        let bytes: usize = entries().map(|entry| entry.total.bytes()).sum();
        assert_eq!(bytes, self.accounts.bytes());
        assert_eq!(entries().count(), self.accounts.len());
    }
}

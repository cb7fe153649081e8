//! The running totals of a store, as its reads and commits share them: the lock, the metrics, and
//! the permit for a large seeding.
//!
//! Invariant: snapshots are taken and commits are added under the lock of the committed state.
//! Whoever has released that lock calls [`TotalsCache::reclaim`], to free evicted tables.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use metrics::Counter;
use parking_lot::Mutex;

use super::entries::Entries;
use super::pagings::Pagings;
use super::policy::Budget;
use super::running_total::ScannedMove;
use super::tenant::Tenant;
use super::{Request, Seeding, SeedingPermit, TableSnapshot};
use headcount_model::{ErasedTenants, Horizon, MeterPageQuery, ReadingBatch, TenantName};
use headcount_telemetry::{self as telemetry, GaugeShare};

struct State {
    entries: Entries,
    gauge: GaugeShare,
}

/// See the module documentation, and [the policy](super::policy).
pub(crate) struct TotalsCache {
    budget: Budget,
    is_permit_taken: AtomicBool,
    state: Mutex<State>,
    /// They share the memory of a large seeding, which removes them.
    pub(crate) pagings: Pagings,
    /// A copy of [`Entries::is_reclaim_due`] that needs no lock.
    is_reclaim_due: AtomicBool,
    hits: Counter,
    misses: Counter,
}

impl TotalsCache {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let lookups = |result| metrics::counter!(telemetry::ROLLUP_LOOKUPS, "result" => result);
        let budget = Budget::new(bytes_max);
        Arc::new(Self {
            budget,
            is_permit_taken: AtomicBool::new(false),
            state: Mutex::new(State {
                entries: Entries::new(budget),
                gauge: GaugeShare::of(telemetry::ROLLUP_BYTES),
            }),
            pagings: Pagings::default(),
            is_reclaim_due: AtomicBool::new(false),
            hits: lookups("hit"),
            misses: lookups("miss"),
        })
    }

    /// The limit of a tenant, and of the one large table that is being seeded.
    pub(crate) fn share_bytes(&self) -> usize {
        self.budget.share_bytes
    }

    /// A claim that does not hold the permit yet.
    pub(crate) fn permit(&self) -> SeedingPermit<'_> {
        SeedingPermit::new(&self.is_permit_taken)
    }

    fn locked<T>(&self, edit: impl FnOnce(&mut Entries) -> T) -> T {
        let State { entries, gauge } = &mut *self.state.lock();
        let edited = edit(entries);
        gauge.set(entries.bytes() as f64);
        (self.is_reclaim_due).store(entries.is_reclaim_due(), Ordering::Relaxed);
        edited
    }

    fn edit<T>(&self, tenant: &TenantName, edit: impl FnOnce(&mut Tenant<'_>) -> T) -> T {
        self.locked(|all| all.edit(tenant, edit))
    }

    /// Takes the snapshots for the numbered requests of one read.
    ///
    /// An expiry does not visit the cache. The tables that it has cut are removed here, before they
    /// can serve a read, or by [`Self::purge`].
    pub(crate) fn snapshots<'q>(
        &self,
        tenant: &TenantName,
        horizon: Horizon,
        requests: impl IntoIterator<Item = (usize, Request<'q>)>,
        seeding: Seeding,
    ) -> Vec<TableSnapshot> {
        let found = self.edit(tenant, |tenant| {
            tenant.retain(|total| total.is_unexpired(horizon));
            tenant.read(requests, seeding)
        });
        self.hits.increment(found.hits);
        self.misses.increment(found.misses);
        found.snapshots
    }

    /// The first tenants of a page that have an entry for `request`.
    pub(crate) fn tenants(&self, query: &MeterPageQuery, request: &Request<'_>) -> Vec<TenantName> {
        self.state.lock().entries.tenants(query, request)
    }

    /// Records a whole scan that a table would have saved.
    pub(crate) fn note_scan(&self, tenant: &TenantName, request: &Request<'_>) {
        self.edit(tenant, |tenant| tenant.note_scan(request));
        self.reclaim();
    }

    /// Completes the move of a snapshot.
    pub(crate) fn arrive(
        &self,
        tenant: &TenantName,
        snapshot: &TableSnapshot,
        scanned: ScannedMove,
    ) {
        // If the entry is gone, the rows are freed here, after the lock.
        let mut scanned = Some(scanned);
        self.edit(tenant, |tenant| tenant.arrive(snapshot, &mut scanned));
    }

    /// Ends the move of a snapshot whose scan has exceeded a tenant's share.
    pub(crate) fn note_oversized(&self, tenant: &TenantName, snapshot: &TableSnapshot) {
        self.edit(tenant, |tenant| tenant.note_oversized(snapshot));
    }

    /// Adds the lines of a commit, and drops the tenants that the commit erases.
    pub(crate) fn commit(&self, lines: &[&ReadingBatch], erased: &ErasedTenants) {
        self.locked(|all| {
            all.commit(lines);
            erased.iter().for_each(|tenant| all.remove(tenant));
        });
        lines.iter().for_each(|lines| self.pagings.commit(lines));
        self.pagings.remove(|tenant| erased.hides(tenant));
    }

    /// Drops the entries of these tenants, whose lines have changed without [`Self::commit`].
    pub(crate) fn remove(&self, tenants: &BTreeSet<TenantName>) {
        self.locked(|all| tenants.iter().for_each(|tenant| all.remove(tenant)));
        self.pagings.remove(|tenant| tenants.contains(tenant));
    }

    /// Removes the texts of expired and cancelled lines. The lock is held for one tenant at a time,
    /// and never while a table is copied.
    pub(crate) fn purge(&self, horizon: Horizon) {
        self.pagings.remove(|_| true);
        let mut previous = None;
        while let Some(name) = self.locked(|all| all.next_tenant(previous.as_ref())) {
            let rewrites = self.edit(&name, |tenant| {
                tenant.retain(|total| total.is_unexpired(horizon));
                tenant.begin_rewrites()
            });
            for rewrite in rewrites {
                let new = Arc::new(rewrite.run());
                self.edit(&name, |tenant| tenant.end_rewrite(&rewrite, &new));
            }
            self.reclaim();
            previous = Some(name);
        }
    }

    /// Drops all entries, also those that are being seeded. Dropping the result frees them.
    pub(crate) fn clear(&self) -> impl Sized + use<> {
        self.pagings.remove(|_| true);
        self.locked(|all| std::mem::replace(all, Entries::new(self.budget)))
    }

    #[cfg(test)]
    pub(super) fn assert_consistent(&self) {
        self.state.lock().entries.assert_consistent();
    }

    /// See [`Entries::tables_updated_at`].
    #[cfg(test)]
    pub(super) fn tables_updated_at(&self, tenant: &TenantName, time_ms: u64) -> usize {
        self.state.lock().entries.tables_updated_at(tenant, time_ms)
    }

    pub(crate) fn is_reclaim_due(&self) -> bool {
        self.is_reclaim_due.load(Ordering::Relaxed)
    }

    /// Evicts a bounded number of entries if the cache is full, and frees all evicted tables.
    pub(crate) fn reclaim(&self) {
        self.pagings.reclaim();
        if self.is_reclaim_due() {
            drop(self.locked(Entries::take_excess));
        }
    }

    /// Makes room for a table that has just arrived. A large table needs many steps, between which
    /// other requests get the lock. The permit covers the table's memory meanwhile.
    pub(crate) fn make_room(&self, permit: &SeedingPermit<'_>) {
        self.reclaim();
        while permit.is_held() && self.is_reclaim_due() {
            self.reclaim();
        }
    }
}

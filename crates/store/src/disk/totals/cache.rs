//! The running totals of a store: which tables are admitted, and which are evicted.
//!
//! Invariant: the entries stay within the cache's limit, and a tenant's tables within half of it.
//! Snapshots are taken and commits are added under the lock of the committed state.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use metrics::Counter;
use parking_lot::Mutex;

use super::entry::{BACKOFF_SCANS_MAX, Entry};
use super::table::Table;
use super::{Request, TableSnapshot};
use crate::disk::chunk::record::StagedChange;
use headcount_model::{ErasedTenants, MeterPageQuery, TenantName};
use headcount_telemetry::{self as telemetry, GaugeShare};

/// The least and the greatest share of a tenant. Offsets in a table have 32 bits.
const SHARE_BYTES: [usize; 2] = [64 << 10, 2 << 30];
/// The most entries of a tenant. Entries without a table displace at most a quarter of them.
const ENTRIES_MAX: usize = 64;
/// Beyond this many overlapping periods, as with a period per user, their entries are crowded.
const OVERLAPS_MAX: usize = 5;
/// An unread table is dropped after this many changes, or later if seeding would cost more.
const UNREAD_MIN: i64 = if cfg!(test) { 5_000 } else { 1 << 20 };

/// The entry that is nearest to a request. If there is none and `creates`, a new entry.
fn find<'e>(
    own: &'e mut Vec<Entry>,
    request: &Request<'_>,
    creates: bool,
) -> Option<&'e mut Entry> {
    let rank = |at: usize| Some((own[at].distance(request)?, !own[at].is_active(), at));
    if let Some((.., at)) = (0..own.len()).filter_map(rank).min() {
        return own.get_mut(at);
    } else if !creates {
        return None;
    } else if own.len() >= ENTRIES_MAX {
        own.remove(victim(own)?);
    }
    let filters = own.iter().filter(|it| !it.subject.filter.is_empty());
    let has_many_filters = request.fixed().next().is_some() && filters.count() >= ENTRIES_MAX / 2;
    let is_crowded = mark_crowd(own, request) || has_many_filters;
    own.reserve_exact(1);
    own.push(Entry::new(request, is_crowded));
    own.last_mut()
}

/// Of the less recently read entries, the one that is cheapest to seed again. By age alone, the
/// past minutes of a rate limit would displace a monthly quota that is read more rarely.
fn victim(own: &[Entry]) -> Option<usize> {
    let spares_tables = own.iter().filter(|it| !it.is_active()).count() >= ENTRIES_MAX / 4;
    let mut all: Vec<_> = own.iter().enumerate().collect();
    all.sort_by_key(|(_, it)| (spares_tables && it.is_active(), it.used));
    let older = all.into_iter().take(ENTRIES_MAX / 2);
    older.min_by_key(|(_, it)| it.lines()).map(|(at, _)| at)
}

/// Whether too many periods of the request's subject share an instant. If so, marks their entries.
fn mark_crowd(own: &mut [Entry], request: &Request<'_>) -> bool {
    let Range { start, end } = request.period;
    let mut crowd: Vec<_> = own.iter_mut().collect();
    crowd.retain(|it| it.period.start < end && request.is_served_by(&it.subject));
    let instant = crowd.iter().map(|it| it.period.start).fold(start, u64::max);
    crowd.retain(|it| instant < it.period.end);
    let is_crowded = crowd.len() >= OVERLAPS_MAX;
    crowd.iter_mut().for_each(|it| it.is_crowded |= is_crowded);
    is_crowded
}

fn bytes_of(own: &[Entry]) -> usize {
    own.iter().map(Entry::bytes).sum()
}

struct State {
    tenants: BTreeMap<TenantName, Vec<Entry>>,
    clock: u64,
    bytes: usize,
    share_bytes: usize,
    gauge: GaugeShare,
}

impl State {
    /// Edits a tenant's entries at a new time of the clock, and then enforces the limits.
    fn edit(&mut self, tenant: &TenantName, edit: impl FnOnce(&mut Vec<Entry>, u64)) {
        let own = self.tenants.entry(tenant.clone()).or_default();
        let large_bytes = self.share_bytes / ENTRIES_MAX;
        let is_large = |entry: &Entry| entry.is_active() && entry.bytes() > large_bytes;
        (self.bytes, self.clock) = (self.bytes - bytes_of(own), self.clock + 1);
        edit(own, self.clock);
        // Crowded tables, and large ones that were read only once, must not displace other limits.
        let worth = |it: &Entry| (!it.is_crowded && (it.is_reused() || !is_large(it)), it.used);
        let rank = |it: &Entry| {
            let is_crowded = it.is_crowded && it.is_active();
            (
                it.bytes() <= self.share_bytes,
                !is_crowded,
                !is_large(it),
                worth(it),
            )
        };
        while bytes_of(own) > self.share_bytes {
            match (0..own.len()).min_by_key(|at| rank(&own[*at])) {
                Some(at) if is_large(&own[at]) => own[at].evict(),
                at => _ = own.remove(at.unwrap_or(0)),
            }
        }
        self.bytes += bytes_of(own);
        if own.is_empty() {
            self.tenants.remove(tenant);
        }
        if self.bytes > 2 * self.share_bytes {
            self.evict_oldest(is_large, worth);
        }
        self.gauge.set(self.bytes as f64);
    }

    /// Leaves a sixteenth of the cache free, so that this is rare. A large table leaves its entry
    /// behind, which delays its return.
    fn evict_oldest(
        &mut self,
        is_large: impl Fn(&Entry) -> bool,
        worth: impl Fn(&Entry) -> (bool, u64),
    ) {
        let mut all: Vec<_> = self.tenants.values_mut().flatten().collect();
        all.sort_by_key(|entry| worth(entry));
        for entry in all {
            if self.bytes <= self.share_bytes / 8 * 15 {
                break;
            }
            (self.bytes, entry.used) = (self.bytes - entry.bytes(), 0);
            if is_large(entry) {
                entry.evict();
                (self.bytes, entry.used) = (self.bytes + entry.bytes(), self.clock);
            }
        }
        self.tenants.retain(|_, own| {
            own.retain(|entry| entry.used > 0);
            own.shrink_to_fit();
            !own.is_empty()
        });
    }
}

/// An LRU cache of running totals.
pub(crate) struct TotalsCache {
    /// The limit of a tenant, and of the one large table that is being seeded.
    pub(crate) share_bytes: usize,
    pub(crate) seeding: Mutex<()>,
    state: Mutex<State>,
    /// The misses and the hits.
    lookups: [Counter; 2],
}

impl TotalsCache {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        let lookups = |result| metrics::counter!(telemetry::ROLLUP_LOOKUPS, "result" => result);
        let share_bytes = (bytes_max / 2).clamp(SHARE_BYTES[0], SHARE_BYTES[1]);
        Arc::new(Self {
            share_bytes,
            seeding: Mutex::new(()),
            state: Mutex::new(State {
                tenants: BTreeMap::new(),
                clock: 0,
                bytes: 0,
                share_bytes,
                gauge: GaugeShare::of(telemetry::ROLLUP_BYTES),
            }),
            lookups: ["miss", "hit"].map(lookups),
        })
    }

    /// Takes snapshots for numbered requests. An eager read seeds tables that no scan has missed.
    pub(crate) fn snapshot<'q>(
        &self,
        tenant: &TenantName,
        requests: impl IntoIterator<Item = (usize, Request<'q>)>,
        is_eager: bool,
    ) -> Vec<TableSnapshot> {
        let mut snapshots = Vec::<TableSnapshot>::new();
        self.state.lock().edit(tenant, |own, now| {
            for (at, request) in requests {
                let entry = find(own, &request, is_eager);
                let is_hit = entry.as_ref().is_some_and(|entry| entry.table.is_some());
                self.lookups[usize::from(is_hit)].increment(1);
                let Some(entry) = entry else { continue };
                (entry.used, entry.unread) = (now, 0);
                match (snapshots.iter_mut()).find(|it| Arc::ptr_eq(&it.subject, &entry.subject)) {
                    Some(snapshot) => snapshot.requests.push(at),
                    None => snapshots.extend(entry.snapshot(&request.period, at)),
                }
            }
        });
        snapshots
    }

    /// The first tenants of a page that have an entry for `request`.
    pub(crate) fn tenants(&self, query: &MeterPageQuery, request: &Request<'_>) -> Vec<TenantName> {
        let state = self.state.lock();
        let all = query.tenants.iter().flat_map(|span| {
            let from = (Bound::Included(query.start_in(span)), Bound::Unbounded);
            (state.tenants.range::<str, _>(from)).take_while(|(name, _)| span.has(name.as_str()))
        });
        let found = all.filter(|(_, own)| own.iter().any(|it| it.distance(request).is_some()));
        (found.take(query.limits().0).map(|(name, _)| name.clone())).collect()
    }

    /// Records a whole scan that a table would have saved.
    pub(crate) fn note_scan(&self, tenant: &TenantName, request: &Request<'_>) {
        self.state.lock().edit(tenant, |own, now| {
            if let Some(entry) = find(own, request, true).filter(|entry| !entry.is_active()) {
                (entry.used, entry.scans_left) = (now, entry.scans_left.saturating_sub(1));
                entry.period = request.period.clone();
            }
        });
    }

    /// Ends a move with its seed and its edges; `None` if they exceeded a tenant's share.
    pub(crate) fn finish(
        &self,
        of: &TenantName,
        snapshot: &TableSnapshot,
        by: Option<(Option<Table>, Table)>,
    ) {
        let Some(target) = &snapshot.target else {
            return;
        };
        self.state.lock().edit(of, |own, now| {
            let entry = (own.iter_mut()).find(|it| Arc::ptr_eq(&it.subject, &snapshot.subject));
            let Some(entry) = entry else { return };
            entry.used = now;
            if let Some((seed, edges)) = by {
                return entry.arrive(target, seed, edges);
            }
            entry.backoff_scans = BACKOFF_SCANS_MAX;
            entry.evict();
        });
    }

    /// Adds the lines of a commit, and drops the tenants that the commit erases.
    pub(crate) fn commit(&self, changes: &[StagedChange], erased: &ErasedTenants) {
        let (mut state, mut key) = (self.state.lock(), String::new());
        let changes = if state.bytes > 0 { changes } else { &[] };
        for changes in changes.chunk_by(|one, next| one.id().0 == next.id().0) {
            let (tenant, _) = changes[0].id();
            if !(state.tenants.get(tenant)).is_some_and(|own| own.iter().any(Entry::is_active)) {
                continue;
            }
            state.edit(tenant, |own, _| {
                own.retain_mut(|entry| {
                    entry.unread += changes.len() as i64;
                    entry.unread <= UNREAD_MIN.max(entry.lines() / 2)
                });
                for change in changes {
                    change.each_line(|line, sign| {
                        own.iter_mut().for_each(|it| it.add(line, sign, &mut key));
                    });
                }
            });
        }
        (erased.iter()).for_each(|tenant| state.edit(tenant, |own, _| own.clear()));
    }

    /// Drops all entries, also those that are being seeded.
    pub(crate) fn clear(&self) {
        let mut state = self.state.lock();
        (state.tenants, state.bytes) = (BTreeMap::new(), 0);
        state.gauge.set(0.0);
    }
}

//! The pagings in progress: reads of a tenant's groups, page by page, that no running total serves.
//! Each may keep the groups that one of its pages has read ahead for the next ones.
//!
//! Invariant: no commit since a paging began has changed a line of its meter and period before
//! [`Paging::unchanged_until_ms`]. So all reads that found the paging see the same such lines.
//!
//! Commits do not update what was read ahead. A tenant's new lines are mostly recent, so a page
//! reads ahead only among the older ones, and each page scans the rest. After a change to an old
//! line, the rest is long, so the paging is begun anew.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::slice::Slice;
use super::wide_lists::WideLists;
use headcount_model::{
    Aggregate, BucketAggregate, ChunkRow, MeterPageQuery, PageEnd, ReadingBatch, TenantName,
};

/// The most pagings of a store.
const PAGINGS_MAX: usize = 16;
/// A paging is abandoned once this many readings were committed since its last page.
const IDLE_READINGS_MAX: u64 = 1 << 20;
/// A page of another paging counts as this many readings.
const PAGE_READINGS: u64 = IDLE_READINGS_MAX / 64;
/// How long before the earliest changed line a paging stops reading ahead. The margin grows by the
/// factor whenever a line is earlier still, so that a backfill wastes only a few scans.
const MARGIN_MS_MIN: u64 = 60_000;
const MARGIN_FACTOR: u64 = 8;

/// The totals of the lines from the period's start to `end_ms`.
pub(crate) struct Ahead {
    pub(crate) end_ms: u64,
    /// The tenant's buckets.
    pub(crate) buckets: Vec<BucketAggregate>,
    pub(crate) slice: Slice,
    pub(crate) order: Vec<u32>,
}

struct Kept {
    ahead: Option<Arc<Ahead>>,
    margin_ms: u64,
}

/// See the module documentation.
pub(crate) struct Paging {
    tenant: TenantName,
    /// The query without what differs between its pages.
    subject: MeterPageQuery,
    period: Range<u64>,
    unchanged_until_ms: AtomicU64,
    idle_readings: AtomicU64,
    /// The pages that needed a long scan, also of the pagings that this one has replaced.
    long_scans: AtomicU64,
    is_spoiled: AtomicBool,
    kept: Mutex<Kept>,
}

impl Paging {
    fn unchanged_until_ms(&self) -> u64 {
        self.unchanged_until_ms.load(Ordering::Relaxed)
    }

    /// What was read ahead, unless a commit has changed its lines.
    pub(crate) fn ahead(&self) -> Option<Arc<Ahead>> {
        let mut kept = self.kept.lock();
        let ahead = kept.ahead.clone()?;
        if ahead.end_ms <= self.unchanged_until_ms() {
            return Some(ahead);
        }
        (kept.ahead, kept.margin_ms) = (None, kept.margin_ms.saturating_mul(MARGIN_FACTOR));
        None
    }

    /// The times that commits will probably leave alone. The range may be empty.
    pub(crate) fn settled_times(&self) -> Range<u64> {
        match self.unchanged_until_ms() {
            end if end == self.period.end => self.period.clone(),
            changed => self.period.start..changed.saturating_sub(self.kept.lock().margin_ms),
        }
    }

    /// Replaces what was read ahead, and returns the former.
    pub(crate) fn keep(&self, ahead: Option<Arc<Ahead>>) -> Option<Arc<Ahead>> {
        std::mem::replace(&mut self.kept.lock().ahead, ahead)
    }

    /// Makes all further pages scan.
    pub(crate) fn stop_reading_ahead(&self) {
        self.unchanged_until_ms.store(0, Ordering::Relaxed);
    }

    /// Notes that a page has scanned many more lines than it has groups. A new paging may do
    /// better, but not during a backfill, so the attempts become rarer.
    pub(crate) fn note_long_scan(&self) {
        let scans = 1 + self.long_scans.fetch_add(1, Ordering::Relaxed);
        (self.is_spoiled).fetch_or(scans > 1 && scans.is_power_of_two(), Ordering::Relaxed);
    }

    /// Notes that the last page was read.
    pub(crate) fn end(&self) {
        self.add_idle(IDLE_READINGS_MAX);
    }

    fn add_idle(&self, readings: u64) {
        self.idle_readings.fetch_add(readings, Ordering::Relaxed);
    }

    fn idle_readings(&self) -> u64 {
        self.idle_readings.load(Ordering::Relaxed)
    }

    fn bytes(&self) -> usize {
        let of = |ahead: &Ahead| ahead.slice.bytes() + size_of_val(&ahead.buckets[..]);
        self.kept.lock().ahead.as_deref().map_or(0, of)
    }

    fn note_changes<'l>(&self, lines: impl Iterator<Item = ChunkRow<'l>>) {
        let mut unchanged = self.period.start..self.unchanged_until_ms();
        for line in lines {
            if unchanged.contains(&line.time_ms) && line.value(&self.subject.meter).is_some() {
                unchanged.end = line.time_ms;
            }
        }
        (self.unchanged_until_ms).fetch_min(unchanged.end, Ordering::Relaxed);
    }
}

/// The pagings of a store.
#[derive(Default)]
pub(crate) struct Pagings {
    of_groups: Mutex<Vec<Arc<Paging>>>,
    pub(crate) wide_lists: WideLists,
}

impl Pagings {
    /// The paging that a page continues, unless a table serves the tenant of its cursor. If there
    /// is none, begins one for the next page, so that a read of two pages reads nothing ahead. Call
    /// this while the committed state is locked.
    pub(crate) fn resume(
        &self,
        asked: &MeterPageQuery,
        has_table: impl Fn(&TenantName) -> bool,
    ) -> Option<Arc<Paging>> {
        let PageEnd { tenant, group } = asked.after.as_ref()?;
        if group.is_none() || asked.aggregate == Aggregate::Distinct || has_table(tenant) {
            return None;
        }
        let subject = MeterPageQuery {
            tenants: Vec::new(),
            after: None,
            limits: (0, 0),
            ..asked.clone()
        };
        let mut all = self.of_groups.lock();
        all.iter().for_each(|other| other.add_idle(PAGE_READINGS));
        let is_same = |it: &Arc<Paging>| it.tenant == *tenant && it.subject == subject;
        let mut long_scans = None;
        if let Some(at) = all.iter().position(is_same) {
            if !all[at].is_spoiled.load(Ordering::Relaxed) {
                all[at].idle_readings.store(0, Ordering::Relaxed);
                return Some(Arc::clone(&all[at]));
            }
            long_scans = Some(all.swap_remove(at).long_scans.load(Ordering::Relaxed));
        } else if all.len() == PAGINGS_MAX {
            let empty = (0..all.len()).filter(|at| all[*at].bytes() == 0);
            let idlest = empty.max_by_key(|at| all[*at].idle_readings())?;
            all.swap_remove(idlest);
        }
        let boundaries_ms = asked.boundaries_ms();
        let period = *boundaries_ms.first()?..*boundaries_ms.last()?;
        let paging = Arc::new(Paging {
            tenant: tenant.clone(),
            subject,
            unchanged_until_ms: period.end.into(),
            period,
            idle_readings: 0.into(),
            long_scans: long_scans.unwrap_or(0).into(),
            is_spoiled: false.into(),
            kept: Mutex::new(Kept {
                ahead: None,
                margin_ms: MARGIN_MS_MIN,
            }),
        });
        all.push(Arc::clone(&paging));
        long_scans.map(|_| paging)
    }

    /// The memory of all that was read ahead.
    pub(crate) fn bytes(&self) -> usize {
        self.of_groups
            .lock()
            .iter()
            .map(|paging| paging.bytes())
            .sum()
    }

    /// Notes the lines of a commit.
    pub(super) fn commit(&self, lines: &ReadingBatch) {
        self.wide_lists.commit(lines);
        let all = self.of_groups.lock();
        if all.is_empty() {
            return;
        }
        all.iter().for_each(|it| it.add_idle(lines.len() as u64));
        for (tenant, rows) in lines.series() {
            for paging in all
                .iter()
                .filter(|it| it.tenant.as_str() == tenant.as_str())
            {
                paging.note_changes(rows.clone().map(|at| lines.chunk().row(at)));
            }
        }
    }

    /// Removes the pagings of some tenants.
    pub(crate) fn remove(&self, is_removed: impl Fn(&TenantName) -> bool) {
        self.wide_lists.remove(&is_removed);
        self.remove_where(|paging| is_removed(&paging.tenant));
    }

    /// Removes the pagings that have ended or were abandoned.
    pub(super) fn reclaim(&self) {
        self.remove_where(|paging| paging.idle_readings() >= IDLE_READINGS_MAX);
    }

    fn remove_where(&self, is_removed: impl Fn(&Paging) -> bool) {
        let removed = Vec::from_iter(
            self.of_groups
                .lock()
                .extract_if(.., |paging| is_removed(paging)),
        );
        // Freed after the lock, for which commits wait.
        drop(removed);
    }
}

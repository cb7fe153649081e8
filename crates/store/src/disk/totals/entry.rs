//! One running total: how commits update it, and how reads seed it and move its period.
//!
//! Invariant: `table` plus `recent` is the sum of the period's lines as of the last commit. A move
//! changes neither before its scan is complete, so a read may be abandoned at any point.
//!
//! A read scans the difference between two periods in its snapshot, while the [`Move`] collects
//! that difference from later commits. Seeding is a move from the empty period.

use std::ops::Range;
use std::sync::{Arc, Weak};

use super::table::{Table, Totals, key_of};
use super::{Request, Subject};
use headcount_model::{Labels, VersionParts};

/// How far a bound of a read may be ahead of an entry without a table, and with one. The first is
/// short, so that different periods do not pass as one. The second lets a window jump by a day.
const AHEAD_MS_MAX: [u64; 2] = [3_600_000, 25 * 3_600_000];
/// How far a bound may be behind: enough for spends out of order. Longer windows get own tables.
const BEHIND_MS_MAX: u64 = 30_000;
/// Beyond this many recent rows, a table that reads still use is copied.
const RECENT_ROWS_MAX: u32 = if cfg!(test) { 2 } else { 4_096 };
/// The memory of an entry, with its tenant's share of the map, and of each text of its subject.
const ENTRY_BYTES: usize = 464;
const TEXT_BYTES: usize = 48;
/// The scans before a crowded entry gets its table.
const CROWDED_SCANS: u32 = 8;
/// The most scans between two attempts to seed a table.
pub(super) const BACKOFF_SCANS_MAX: u32 = 256;

/// A read's snapshot of an entry.
pub(crate) struct TableSnapshot {
    pub(crate) subject: Arc<Subject>,
    /// `None` if the read must seed the table.
    pub(crate) table: Option<Arc<Table>>,
    pub(crate) recent: Option<Box<Table>>,
    pub(crate) covered: Range<u64>,
    /// The period to which this read moves the entry.
    pub(crate) target: Option<Arc<Range<u64>>>,
    /// The indexes of the requests that the entry serves.
    pub(crate) requests: Vec<usize>,
}

struct Move {
    /// Dangles once the read is abandoned.
    target: Weak<Range<u64>>,
    later: Table,
}

pub(super) struct Entry {
    pub(super) subject: Arc<Subject>,
    pub(super) period: Range<u64>,
    pub(super) table: Option<Arc<Table>>,
    /// The changes that wait while reads use the table.
    recent: Option<Box<Table>>,
    moving: Option<Box<Move>>,
    /// The table before its last copy. There is no further copy while reads still use this one.
    former: Weak<Table>,
    /// Whether this is one of many similar entries, as with a period per user.
    pub(super) is_crowded: bool,
    /// The scans before a missing table is seeded, now and after the next eviction.
    pub(super) scans_left: u32,
    pub(super) backoff_scans: u32,
    /// The reads that the present table has served.
    hits: u32,
    /// The cache's clock at the last read, and the tenant's changes since then.
    pub(super) used: u64,
    pub(super) unread: i64,
}

impl Entry {
    pub(super) fn new(request: &Request<'_>, is_crowded: bool) -> Self {
        Self {
            subject: Arc::new(request.subject()),
            period: request.period.clone(),
            table: None,
            recent: None,
            moving: None,
            former: Weak::new(),
            is_crowded,
            scans_left: if is_crowded { CROWDED_SCANS } else { 0 },
            backoff_scans: 1,
            hits: 0,
            used: 0,
            unread: 0,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let (of, later) = (&self.subject, self.moving.as_ref().map(|to| &to.later));
        let texts = of.filter.values().flatten().chain(&of.names);
        let texts = (texts.chain([&of.meter])).map(|text| TEXT_BYTES + text.len());
        let tables = [self.table.as_deref(), self.recent.as_deref(), later].into_iter();
        ENTRY_BYTES + texts.sum::<usize>() + tables.flatten().map(Table::bytes).sum::<usize>()
    }

    /// The lines that a new seeding would scan, at least.
    pub(super) fn lines(&self) -> i64 {
        self.table.as_ref().map_or(0, |table| table.all.count)
    }

    /// Whether commits must update the entry.
    pub(super) fn is_active(&self) -> bool {
        self.table.is_some() || self.moving.is_some()
    }

    /// Whether reads have come back for the table, before or after an eviction.
    pub(super) fn is_reused(&self) -> bool {
        self.hits > 0 || self.backoff_scans > 1
    }

    /// The milliseconds that a read would scan; `None` if the entry is of no use to the read.
    pub(super) fn distance(&self, request: &Request<'_>) -> Option<u64> {
        let ahead_ms = AHEAD_MS_MAX[usize::from(self.table.is_some())];
        let gap = |own: u64, its: u64| {
            let near = own.saturating_sub(BEHIND_MS_MAX)..=own.saturating_add(ahead_ms);
            near.contains(&its).then(|| own.abs_diff(its))
        };
        let Range { start, end } = request.period;
        let edges = gap(self.period.start, start)? + gap(self.period.end, end)?;
        (edges < end - start && request.is_served_by(&self.subject)).then_some(edges)
    }

    /// `None` without a table, if seeding is not due or another read is seeding.
    pub(super) fn snapshot(
        &mut self,
        period: &Range<u64>,
        request: usize,
    ) -> Option<TableSnapshot> {
        self.moving.take_if(|to| to.target.strong_count() == 0);
        let (mut covered, mut is_due) = (period.start..period.start, true);
        if let Some(table) = &mut self.table {
            let is_free = Arc::strong_count(table) == 1;
            let may_copy = self.former.strong_count() == 0;
            let is_ripe = |rows: &mut Box<Table>| may_copy && rows.len() > RECENT_ROWS_MAX;
            if let Some(rows) = self.recent.take_if(|rows| is_free || is_ripe(rows)) {
                if !is_free {
                    self.former = Arc::downgrade(table);
                }
                Arc::make_mut(table).add_all(&rows, 1);
            }
            if self.recent.is_none() && table.is_sparse() {
                let mut dense = Table::default().counting(self.subject.counted);
                dense.add_all(table, 1);
                *table = Arc::new(dense);
            }
            self.hits = self.hits.saturating_add(1);
            covered = self.period.clone();
            is_due = period.start > covered.start || period.end > covered.end;
        } else if self.scans_left > 0 || self.moving.is_some() {
            return None;
        } else {
            self.period = period.clone();
        }
        let target = (is_due && self.moving.is_none()).then(|| Arc::new(period.clone()));
        if let Some(target) = &target {
            let (target, later) = (Arc::downgrade(target), Table::default());
            self.moving = Some(Box::new(Move { target, later }));
        }
        Some(TableSnapshot {
            subject: Arc::clone(&self.subject),
            table: self.table.clone(),
            recent: self.recent.clone(),
            covered,
            target,
            requests: vec![request],
        })
    }

    /// Adds a committed line.
    pub(super) fn add(&mut self, line: VersionParts<'_>, sign: i64, buffer: &mut String) {
        let (of, time_ms) = (&self.subject, &line.time_ms);
        let is_covered = self.table.is_some() && self.period.contains(time_ms);
        let target = self.moving.as_ref().and_then(|to| to.target.upgrade());
        let is_moved = target.is_some_and(|target| target.contains(time_ms) != is_covered);
        let text = |name: &String| Labels::of(line.labels).dimension(name);
        if (is_covered || is_moved)
            && let Some(value) = line.value(&of.meter)
            && (of.filter.iter()).all(|(name, allowed)| allowed.contains(text(name)))
        {
            let key = key_of(buffer, of.names.iter().map(text));
            let added = Totals::new(1, value).signed(sign);
            if let Some(to) = self.moving.as_mut().filter(|_| is_moved) {
                (to.later).add(key, added.signed(if is_covered { -1 } else { 1 }));
            }
            if let Some(table) = self.table.as_mut().filter(|_| is_covered) {
                let table = Arc::get_mut(table);
                (table.unwrap_or_else(|| self.recent.get_or_insert_default())).add(key, added);
            }
        }
    }

    /// Completes the move to `target`, unless the entry was evicted meanwhile.
    pub(super) fn arrive(&mut self, target: &Range<u64>, seed: Option<Table>, mut edges: Table) {
        if let Some(to) = (self.moving).take_if(|to| std::ptr::eq(to.target.as_ptr(), target)) {
            edges.add_all(&to.later, 1);
            self.recent.iter().for_each(|rows| edges.add_all(rows, 1));
            self.recent = (edges.len() > 0).then(|| Box::new(edges));
            self.table = self.table.take().or(seed.map(Arc::new));
            self.period = target.clone();
        }
    }

    /// Drops the table. Tables that keep displacing each other are seeded ever more rarely.
    pub(super) fn evict(&mut self) {
        (self.table, self.recent, self.moving) = (None, None, None);
        if std::mem::take(&mut self.hits) > BACKOFF_SCANS_MAX {
            self.backoff_scans = 1;
        }
        self.scans_left = self.backoff_scans;
        self.backoff_scans = BACKOFF_SCANS_MAX.min(4 * self.backoff_scans);
    }
}

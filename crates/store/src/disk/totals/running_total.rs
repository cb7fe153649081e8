//! One running total: how commits update it, and how reads seed it and move its period.
//!
//! Invariant: `table` plus `recent` is the sum of the period's lines as of the last commit. A move
//! changes neither before its scan is complete, so a read may be abandoned at any point.
//!
//! A read scans the difference between two periods in its snapshot, while the [`Move`] collects
//! that difference from later commits. Seeding is a move from the empty period.

use std::ops::Range;
use std::sync::{Arc, Weak};

use super::policy::{Unread, gap_ms};
use super::table::{CountAndSum, Table, key_of};
use super::{Request, Subject};
use headcount_model::{ChunkRow, Horizon};

/// Beyond this many recent rows, a table that reads still use is copied.
const RECENT_ROWS_MAX: u32 = if cfg!(test) { 2 } else { 4_096 };
/// The memory of an entry, with its part of the cache's maps, and of each text of its subject.
const ENTRY_BYTES: usize = 528;
const TEXT_BYTES: usize = 48;

/// A read's snapshot of a running total.
pub(crate) struct TableSnapshot {
    pub(crate) subject: Arc<Subject>,
    /// `None` if the read must seed the table.
    pub(crate) table: Option<Arc<Table>>,
    pub(crate) recent: Option<Box<Table>>,
    pub(crate) covered: Range<u64>,
    /// The period to which this read moves the table.
    pub(crate) target: Option<Arc<Range<u64>>>,
    /// The indexes of the requests that the table serves.
    pub(crate) requests: Vec<usize>,
}

/// What the read of a [`TableSnapshot`] has scanned for its move.
pub(crate) struct ScannedMove {
    /// The new table, if the move is a seeding.
    pub(crate) seed: Option<Table>,
    /// The rest of the difference between the two periods.
    pub(crate) edges: Table,
}

/// The rows of a running total, which a purge rewrites outside the cache's lock.
pub(super) struct Rewrite {
    table: Arc<Table>,
    recent: Box<Table>,
}

impl Rewrite {
    /// The sum of the table and its recent rows, without empty rows.
    pub(super) fn run(&self) -> Table {
        self.table.plus_without_empty_rows(&self.recent)
    }
}

struct Move {
    target: Range<u64>,
    /// The [`TableSnapshot::target`] of the read. Dangles once the read is abandoned.
    read: Weak<Range<u64>>,
    later: Table,
}

pub(super) struct RunningTotal {
    pub(super) subject: Arc<Subject>,
    pub(super) period: Range<u64>,
    table: Option<Arc<Table>>,
    /// The changes that wait while reads use the table.
    recent: Option<Box<Table>>,
    moving: Option<Box<Move>>,
    /// The table before its last copy. There is no further copy while reads still use this one.
    former: Weak<Table>,
    pub(super) unread: Unread,
}

impl RunningTotal {
    /// A running total without a table.
    pub(super) fn new(subject: Arc<Subject>, period: Range<u64>) -> Self {
        Self {
            subject,
            period,
            table: None,
            recent: None,
            moving: None,
            former: Weak::new(),
            unread: Unread::default(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        let of = &self.subject;
        let later = self.moving.as_ref().map(|to| &to.later);
        let texts = of.filter.values().flatten().chain(&of.names);
        let texts = (texts.chain([&of.meter])).map(|text| TEXT_BYTES + text.len());
        let tables = [self.table.as_deref(), self.recent.as_deref(), later].into_iter();
        ENTRY_BYTES + texts.sum::<usize>() + tables.flatten().map(Table::bytes).sum::<usize>()
    }

    pub(super) fn has_table(&self) -> bool {
        self.table.is_some()
    }

    /// Whether there is a table, or one is being seeded.
    pub(super) fn is_active(&self) -> bool {
        self.table.is_some() || self.moving.is_some()
    }

    /// No line from this time on changes the total.
    pub(super) fn end_ms(&self) -> u64 {
        let target_end = self.moving.as_ref().map_or(0, |to| to.target.end);
        let table_end = self.table.as_ref().map_or(0, |_| self.period.end);
        table_end.max(target_end)
    }

    fn reset_unread(&mut self) {
        let tables = [self.table.as_deref(), self.recent.as_deref()].into_iter();
        let lines: i64 = tables.flatten().map(|rows| rows.all.count).sum();
        self.unread = Unread {
            held_lines: lines.max(0) as u64,
            ..Unread::default()
        };
    }

    pub(super) fn is_source_of(&self, snapshot: &TableSnapshot) -> bool {
        Arc::ptr_eq(&self.subject, &snapshot.subject)
    }

    /// Whether the present move belongs to the read of this snapshot.
    pub(super) fn is_moved_by(&self, snapshot: &TableSnapshot) -> bool {
        let both = self.moving.as_ref().zip(snapshot.target.as_ref());
        both.is_some_and(|(to, target)| std::ptr::eq(to.read.as_ptr(), Arc::as_ptr(target)))
    }

    /// The milliseconds that a read would scan; `None` if the total is of no use to the read.
    pub(super) fn distance(&self, request: &Request<'_>) -> Option<u64> {
        let Range { start, end } = request.period;
        let edges = gap_ms(self.period.start, start)? + gap_ms(self.period.end, end)?;
        (edges < end - start && request.is_served_by(&self.subject)).then_some(edges)
    }

    /// Takes a snapshot. Also begins a move to `period` if that is ahead, or a seeding if there is
    /// no table. `None` while another read is seeding.
    pub(super) fn begin_read(
        &mut self,
        period: &Range<u64>,
        request: usize,
    ) -> Option<TableSnapshot> {
        self.moving.take_if(|to| to.read.strong_count() == 0);
        self.reset_unread();
        let covered = if self.has_table() {
            self.merge_recent();
            self.period.clone()
        } else if self.moving.is_some() {
            return None;
        } else {
            self.period = period.clone();
            period.start..period.start
        };
        let is_ahead = period.start > covered.start || period.end > covered.end;
        let target = (is_ahead && self.moving.is_none()).then(|| Arc::new(period.clone()));
        if let Some(target) = &target {
            self.moving = Some(Box::new(Move {
                target: period.clone(),
                read: Arc::downgrade(target),
                later: Table::default(),
            }));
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

    /// Adds the recent rows to the table if no read uses it, or to a copy if they are many.
    fn merge_recent(&mut self) {
        let Some(table) = &mut self.table else { return };
        let is_free = Arc::strong_count(table) == 1;
        let may_copy = self.former.strong_count() == 0;
        let is_due = |rows: &mut Box<Table>| is_free || may_copy && rows.len() > RECENT_ROWS_MAX;
        if let Some(rows) = self.recent.take_if(is_due) {
            if !is_free {
                self.former = Arc::downgrade(table);
            }
            Arc::make_mut(table).add_all(&rows, 1);
        }
        if self.recent.is_none() && may_copy && table.is_sparse() {
            *table = Arc::new(table.without_empty_rows());
        }
    }

    /// Whether the period has no expired part. The lines before the horizon can no longer be
    /// scanned, so a table that includes them cannot be moved either.
    pub(super) fn is_unexpired(&self, horizon: Horizon) -> bool {
        self.period.start >= horizon.ms()
    }

    /// Begins to remove the keys of cancelled lines, for a purge. Abandons a move, whose scan may
    /// have such keys. `None` if the table needs no rewrite.
    pub(super) fn begin_rewrite(&mut self) -> Option<Rewrite> {
        self.moving = None;
        let table = self.table.as_ref()?;
        if !table.has_empty_rows() && self.recent.is_none() {
            return None;
        }
        // No read copies the table until the rewrite has ended.
        self.former = Arc::downgrade(table);
        Some(Rewrite {
            table: Arc::clone(table),
            recent: self.recent.clone().unwrap_or_default(),
        })
    }

    pub(super) fn is_rewritten_by(&self, rewrite: &Rewrite) -> bool {
        (self.table.as_ref()).is_some_and(|table| Arc::ptr_eq(table, &rewrite.table))
    }

    /// Replaces the [old table](Self::is_rewritten_by) by the [new one](Rewrite::run).
    pub(super) fn end_rewrite(&mut self, rewrite: &Rewrite, new: &Arc<Table>) {
        self.table = Some(Arc::clone(new));
        let mut recent = self.recent.take().unwrap_or_default();
        recent.add_all(&rewrite.recent, -1);
        let recent = recent.without_empty_rows();
        self.recent = (recent.len() > 0).then(|| Box::new(recent));
    }

    /// Whether a line of this time belongs into the table, and whether into the move.
    fn takes(&self, time_ms: u64) -> (bool, bool) {
        let is_covered = self.table.is_some() && self.period.contains(&time_ms);
        let moving = self.moving.as_ref().filter(|to| to.read.strong_count() > 0);
        let is_moved = moving.is_some_and(|to| to.target.contains(&time_ms) != is_covered);
        (is_covered, is_moved)
    }

    /// Whether a line of this time causes upkeep.
    pub(super) fn is_updated_at(&self, time_ms: u64) -> bool {
        self.takes(time_ms) != (false, false)
    }

    /// Adds a committed line. Returns the *upkeep*: how many meters and dimensions of the line were
    /// looked up.
    pub(super) fn add(&mut self, line: &ChunkRow<'_>, buffer: &mut String) -> u64 {
        let of = &self.subject;
        let (is_covered, is_moved) = self.takes(line.time_ms);
        if !is_covered && !is_moved {
            return 0;
        }
        let Some(value) = line.value(&of.meter) else {
            self.unread.skipped_lines += u64::from(is_covered);
            return 1;
        };
        let labels = line.labels();
        let text = |name: &String| labels.dimension(name);
        let passes = (of.filter.iter()).all(|(name, allowed)| allowed.contains(text(name)));
        if passes && of.subset.has(&of.meter, line) {
            let key = key_of(buffer, of.names.iter().map(text));
            let added = CountAndSum::new(1, value).signed(line.count);
            if let Some(to) = self.moving.as_mut().filter(|_| is_moved) {
                (to.later).add(key, added.signed(if is_covered { -1 } else { 1 }));
            }
            if let Some(table) = self.table.as_mut().filter(|_| is_covered) {
                let table = Arc::get_mut(table);
                (table.unwrap_or_else(|| self.recent.get_or_insert_default())).add(key, added);
                self.unread.taken_lines += 1;
            }
        } else {
            self.unread.skipped_lines += u64::from(is_covered);
        }
        (1 + of.names.len() + of.filter.len()) as u64
    }

    /// Completes the present move with what [its read](Self::is_moved_by) has scanned.
    pub(super) fn arrive(&mut self, ScannedMove { seed, mut edges }: ScannedMove) {
        let Some(to) = self.moving.take() else { return };
        edges.add_all(&to.later, 1);
        self.recent.iter().for_each(|rows| edges.add_all(rows, 1));
        self.recent = (edges.len() > 0).then(|| Box::new(edges));
        self.table = self.table.take().or(seed.map(Arc::new));
        self.period = to.target;
        self.reset_unread();
    }

    /// Takes the table and its move, and leaves the subject and the period.
    pub(super) fn take_table(&mut self) -> Self {
        let unseeded = Self::new(Arc::clone(&self.subject), self.period.clone());
        std::mem::replace(self, unseeded)
    }
}

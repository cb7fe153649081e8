//! The policy of the cache of running totals, as pure functions.
//!
//! Invariant: the policy decides only what a read costs, never what the read returns.
//!
//! 1. A table serves the periods whose bounds are up to 25 hours ahead of its own, or 30 seconds
//!    behind. An entry without a table follows such periods too.
//! 2. A tenant may use half of the cache, 64 tables and 64 entries without one, and beyond that
//!    evicts its own.
//! 3. Eviction takes the least recently read entry of the first [`Class`] that has one: superseded
//!    periods, tables on probation, and all others. Reads end a probation. A table in use then
//!    outranks every table that was read longer ago.
//! 4. An overlapping period gets its table only after 8 scans.
//! 5. An evicted large table is seeded again after one scan, and after up to 256 if it keeps being
//!    evicted or never fits.
//! 6. A commit drops a table that is [not worth its upkeep](is_worth_its_upkeep), and the least
//!    recently read tables that exceed the [`CommitCredit`].

use std::ops::Range;

/// The most tables of a tenant, and the most entries without a table.
pub(super) const TABLES_MAX: usize = 64;
/// How far a bound of a read may be ahead of an entry, so that a window can jump by a day.
const AHEAD_MS_MAX: u64 = 25 * 3_600_000;
/// How far a bound may be behind: enough for spends out of order. Longer windows get own tables.
const BEHIND_MS_MAX: u64 = 30_000;
/// The least and the greatest share of a tenant. Offsets in a table have 32 bits.
const SHARE_BYTES_MIN: usize = 64 << 10;
const SHARE_BYTES_MAX: usize = 2 << 30;
/// A period with this many [rivals](are_rivals) is *overlapping*, as when each user's month
/// begins on another day. Such tables could fill the cache with many copies of the same rows.
pub(super) const RIVALS_MIN: usize = 5;
/// A period is no longer a rival once its rivals have been read this often without it. Otherwise a
/// limit with only a start would become overlapping in its sixth month.
const RIVAL_READS_MAX: u32 = 128;
/// The scans before an overlapping period gets its table.
const OVERLAPPING_SCANS: u32 = 8;
/// The reads that end the probation of an overlapping period, and of a large table.
const OVERLAPPING_PROBATION_READS: u32 = 16;
const LARGE_PROBATION_READS: u32 = 2;
/// The most scans between two attempts to seed a table.
const BACKOFF_SCANS_MAX: u32 = 256;
/// The [upkeep](super::running_total::RunningTotal::add) that each line of a commit may cause: as
/// much as eight limits for each user, which about doubles the cost of the line.
pub(super) const LINE_UPKEEP_MAX: u64 = 16;
/// The further upkeep of a commit, about 30 ms. The commit's tenants share it.
pub(super) const COMMIT_UPKEEP_MAX: u64 = 256 << 10;
/// A tenant's least share of that. A few spends can then update all their tenant's tables, whatever
/// else is in their commit.
const TENANT_UPKEEP_MIN: u64 = 2 << 10;
/// The lines that any table may take without a read, in about 2 ms.
const UNREAD_LINES_MIN: u64 = 8 << 10;
/// Skipping this many lines costs a table about as much as taking one.
const SKIPS_PER_LINE: u64 = 16;
/// How many of a tenant's most recently read tables may take more, and how many times as much. A
/// usual plan's limits need up to four tables, which must survive a busy day without a spend.
pub(super) const LATEST_TABLES: usize = 4;
const LATEST_TABLES_FACTOR: u64 = 64;

/// The milliseconds that a read must scan to move a bound from `covered` to `wanted`; `None` if
/// that is too far.
pub(super) fn gap_ms(covered: u64, wanted: u64) -> Option<u64> {
    let near = covered.saturating_sub(BEHIND_MS_MAX)..=covered.saturating_add(AHEAD_MS_MAX);
    near.contains(&wanted).then(|| covered.abs_diff(wanted))
}

/// What a table has cost since its last read.
#[derive(Clone, Copy, Default)]
pub(super) struct Unread {
    /// The lines that the table had at that read.
    pub(super) held_lines: u64,
    /// The later lines of its period that the table took, and those of other meters or values.
    pub(super) taken_lines: u64,
    pub(super) skipped_lines: u64,
}

/// Whether commits should keep updating a table. Adding a line costs about as much as scanning it,
/// so a table is dropped once it has taken more lines since its last read than it had then.
/// `is_latest` is whether the table is among the tenant's [`LATEST_TABLES`].
pub(super) fn is_worth_its_upkeep(unread: Unread, is_latest: bool) -> bool {
    let lines = unread.taken_lines + unread.skipped_lines / SKIPS_PER_LINE;
    let factor = if is_latest { LATEST_TABLES_FACTOR } else { 1 };
    lines <= (unread.held_lines.max(UNREAD_LINES_MIN)).saturating_mul(factor)
}

/// The upkeep that a tenant may still cause in a commit. All other tenants wait for that commit.
#[derive(Clone, Copy)]
pub(super) struct CommitCredit(u64);

impl CommitCredit {
    /// The credit of one of the commit's `tenants`.
    pub(super) fn new(tenants: usize) -> Self {
        Self(TENANT_UPKEEP_MIN.max(COMMIT_UPKEEP_MAX / tenants.max(1) as u64))
    }

    /// Pays for the upkeep of one line. Returns `false` if the credit was too small.
    pub(super) fn pay(&mut self, upkeep: u64) -> bool {
        let left = (self.0 + LINE_UPKEEP_MAX).checked_sub(upkeep);
        self.0 = left.unwrap_or(0);
        left.is_some()
    }
}

/// The memory limits of a cache.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    /// The limit of a tenant.
    pub(super) share_bytes: usize,
}

impl Budget {
    pub(super) fn new(bytes_max: usize) -> Self {
        let share_bytes = (bytes_max / 2).clamp(SHARE_BYTES_MIN, SHARE_BYTES_MAX);
        Self { share_bytes }
    }

    /// The limit of all entries, including evicted ones that are not freed yet.
    pub(super) fn bytes_max(self) -> usize {
        self.share_bytes.saturating_mul(2)
    }

    /// Eviction begins here. The last sixteenth lets tables grow under a lock, and others be
    /// evicted and freed after its release.
    pub(super) fn eviction_bytes(self) -> usize {
        self.bytes_max() / 16 * 15
    }

    /// Whether seeding a table costs much more than a scan. A tenant's share holds all its tables
    /// if none is large.
    pub(super) fn is_large(self, bytes: usize) -> bool {
        bytes > self.share_bytes / TABLES_MAX
    }
}

/// The classes of entries, in the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A [later period](supersedes) of the same subject was read since: yesterday's quota.
    Superseded,
    /// A table that is large or overlapping, and has had few reads, such as a report's.
    OnProbation,
    /// All others, including the entries without a table.
    Ordinary,
}

/// An entry's place in the order of eviction: the least rank goes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EvictionRank {
    class: Class,
    /// A tick of the cache's clock. No two entries have the same.
    last_read: u64,
}

/// Whether a read of the period `read` suggests that a period of the same subject is over.
pub(super) fn supersedes(read: &Range<u64>, other: &Range<u64>) -> bool {
    other.end <= read.start
}

/// Whether two periods of one subject look like the same limit for different users: they overlap,
/// and have about the same length. So the days of many time zones are no rivals of their month.
pub(super) fn are_rivals(one: &Range<u64>, other: &Range<u64>) -> bool {
    let length = one.end - one.start;
    let other_length = other.end - other.start;
    let do_overlap = one.start < other.end && other.start < one.end;
    do_overlap && length.max(other_length) / 3 < length.min(other_length)
}

/// What the policy remembers of an entry. It can outlive the entry's table.
pub(super) struct UseHistory {
    last_read: u64,
    reads: u32,
    is_superseded: bool,
    is_overlapping: bool,
    /// The reads of the entry's rivals since its own last read.
    rival_reads: u32,
    /// The reads that the present table has served.
    hits: u32,
    /// The scans before a missing table is seeded.
    scans_left: u32,
    /// `scans_left` after the next eviction.
    backoff_scans: u32,
}

impl UseHistory {
    /// The history of an entry that a read creates.
    pub(super) fn new(now: u64, is_overlapping: bool) -> Self {
        Self {
            last_read: now,
            reads: 1,
            is_superseded: false,
            is_overlapping,
            rival_reads: 0,
            hits: 0,
            scans_left: if is_overlapping { OVERLAPPING_SCANS } else { 0 },
            backoff_scans: 1,
        }
    }

    /// Whether a table of this entry would be on probation.
    pub(super) fn is_on_probation(&self, is_large: bool) -> bool {
        self.is_overlapping && self.reads < OVERLAPPING_PROBATION_READS
            || is_large && self.reads < LARGE_PROBATION_READS
    }

    /// An entry without a table is ordinary: in a cache that is full of abandoned tables, it must
    /// live until its reads have ended its probation.
    pub(super) fn rank(&self, has_table: bool, is_large: bool) -> EvictionRank {
        let class = if self.is_superseded {
            Class::Superseded
        } else if has_table && self.is_on_probation(is_large) {
            Class::OnProbation
        } else {
            Class::Ordinary
        };
        let last_read = self.last_read;
        EvictionRank { class, last_read }
    }

    pub(super) fn last_read(&self) -> u64 {
        self.last_read
    }

    pub(super) fn is_read_since(&self, tick: u64) -> bool {
        self.last_read > tick
    }

    pub(super) fn is_superseded(&self) -> bool {
        self.is_superseded
    }

    /// Whether the entry was read recently enough to count as a rival.
    pub(super) fn is_recent(&self) -> bool {
        self.rival_reads < RIVAL_READS_MAX
    }

    /// Whether a read may seed the entry's missing table.
    pub(super) fn may_seed(&self) -> bool {
        self.scans_left == 0
    }

    /// Notes any read but the first.
    pub(super) fn note_read(&mut self, now: u64, is_overlapping: bool, is_hit: bool) {
        self.reads = self.reads.saturating_add(1);
        (self.is_superseded, self.is_overlapping) = (false, is_overlapping);
        if is_overlapping && self.reads == OVERLAPPING_PROBATION_READS {
            // Evictions during the probation say nothing about the time after it.
            (self.scans_left, self.backoff_scans) = (0, 1);
        }
        self.last_read = now;
        self.rival_reads = 0;
        self.hits = self.hits.saturating_add(is_hit.into());
    }

    /// Notes the read of a rival. If that rival is overlapping, so is this entry.
    pub(super) fn note_rival_read(&mut self, is_overlapping: bool) {
        self.rival_reads += 1;
        self.is_overlapping |= is_overlapping;
    }

    pub(super) fn note_superseded(&mut self) {
        self.is_superseded = true;
    }

    /// Notes a whole scan that the table would have saved.
    pub(super) fn note_scan(&mut self) {
        self.scans_left = self.scans_left.saturating_sub(1);
    }

    /// Notes that the entry has lost its table. Tables that keep displacing each other are
    /// seeded ever more rarely. The entry counts as just read, or it would be the next victim.
    pub(super) fn note_evicted(&mut self, now: u64) {
        if std::mem::take(&mut self.hits) > BACKOFF_SCANS_MAX {
            self.backoff_scans = 1;
        }
        self.last_read = now;
        self.scans_left = self.backoff_scans;
        self.backoff_scans = BACKOFF_SCANS_MAX.min(4 * self.backoff_scans);
    }

    /// Notes that the entry's table alone exceeds a tenant's share.
    pub(super) fn note_oversized(&mut self) {
        self.scans_left = BACKOFF_SCANS_MAX;
    }
}

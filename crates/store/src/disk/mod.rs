//! The durable store: a storage engine for one large set of items, each with its tenant. Almost all
//! of its queries are membership tests.
//!
//! Invariant: after any crash the store opens at the last commit that returned, or at the complete
//! commit that was in flight. A file with content that no crash can explain is rejected with its
//! name and offset, and never repaired.
//!
//! # Overview
//!
//! A log-structured merge tree (O'Neil et al., 1996) without updates. A key is in exactly one
//! memtable or run, and rows (`ledger`, `meters`) combine in any order, so memtables and runs need
//! no ordering. A key is the name of a tenant and the hash of an item. Sightings (event times),
//! voids (tombstones of ids) and marks (tombstones of erased tenants) are keys too, under [names of
//! their own](headcount_model::GroupName). Only the keys of erased tenants are ever removed.
//!
//! No list of tenants exists besides the keys, so neither memory nor the work of a flush grows with
//! the number of tenants. A memtable numbers its own tenants, which makes its keys short. A run is
//! ordered by name. A tenant's count in a run is the difference of two ranks in that order
//! (`counts`), and its whole count is the sum over memtables and runs. Counts that were read last
//! are kept in memory (`count_cache`). A recount ([`verify`](super::verify)) proves that the counts
//! are equal to the set.
//!
//! ```text
//!  insert ──► absent from staged keys, memtable, frozen memtable and runs? ──► staged keys
//!  staged keys ── commit ──► journal ──► memtable ── full ──► frozen memtable
//!  frozen memtable ── flush: sorted, with index and filter ──► runs ── compaction ──► runs
//! ```
//!
//! # Files
//!
//! | file | content | format |
//! |---|---|---|
//! | `journal-N` | the commits since the checkpoint, one record each | `journal`, `record` |
//! | `run-N` | ascending keys and rows, with indexes and filter | `run` |
//! | `checkpoint-N` | totals, position, completeness | `checkpoint` |
//! | `epochs-N` | old epochs, up to release 0.11 | `cold_epochs` |
//! | `GENERATION` | the generation that the queue on the broker holds too | `generation` |
//! | `journal-spare.tmp` | a flushed segment that becomes the next segment | `journal` |
//! | `room-reserve.tmp` | reserved space for a flush on a full disk | `disk_space` |
//! | `room-last.tmp` | reserved space for erasures, purges and backups | `last_reserve` |
//! | `DISCARDED` | nothing; the next opening makes a new store | `discard` |
//! | `MANIFEST` | runs, checkpoint, epochs, and the first segment after them | `manifest` |
//!
//! Every file is little-endian, has a version at its start, and is covered by checksums: CRC-32
//! (IEEE), which detects every burst error of up to 32 bits. A file number is never used again once
//! a manifest contained it.
//!
//! # Commit
//!
//! The store writes one record with the tenants that are new in the memtable, applied batches and
//! keys over existing bytes
//! (an older segment, or zeros) and syncs it. It then checks that the journal still has its name
//! and that the directory is still at its path. Then it makes keys and counts visible to readers,
//! under one lock. The record does not contain counts: they follow from the keys. One commit is in
//! flight at a time.
//!
//! When the memtable would overflow (or its segment is [`DiskOptions::segment_bytes_max`] long, or
//! its tenants take as much memory as its keys may), the store freezes it and starts a new memtable
//! and a new segment: a segment corresponds to exactly one memtable. A background thread writes the
//! frozen keys as a run and the committed state at the time of the freeze as a checkpoint, syncs
//! both, replaces the manifest, and keeps the segment as space for a later one. It also makes the
//! next memtable, so that no commit waits for its memory.
//!
//! **Backpressure:** at most one memtable is frozen. A commit that fills the next one before the
//! flush ends waits for it, and a flush waits while there are 64 runs. So memory and the number of
//! runs are bounded, and a disk that is too slow slows commits down.
//!
//! # Lookup
//!
//! A lookup checks the memtable, the frozen memtable, each run from the newest to the oldest, and
//! last the staged keys. The filter of a run (12 bits per key, if memory allows) rules out about
//! 199 of 200 absent keys. For the other keys, the index in memory gives the only block of 4 KiB
//! that can contain the key; the store reads and checks that block. New items, the common case,
//! cost a few cache misses per run and one block read per run for about one key in two hundred.
//! Duplicates cost one block read, from the page cache if the block is cached.
//!
//! A whole batch is looked up at once, one memtable or run after the other. The lookups in one of
//! them do not depend on each other, so the processor waits for many cache misses at the same time.
//! That includes the searches in an index (`search`). Large filters are in huge pages.
//!
//! # Ledger
//!
//! Beside its keys, a run has the rows of the `ledger`: each id's earliest quarter-hour, and the
//! number of such ids by tenant and quarter-hour. The rows are derived from sightings and voids. A
//! commit derives them, a compaction combines them, and a mark hides them like keys. A snapshot has
//! none: an ingest derives them from the keys that it gets, and recovery from the keys of a store
//! of an earlier release (`first_ledger`). Both sort these keys by id (`sorter`).
//!
//! # Readings
//!
//! A reading (a version of an id's meter values) has a key, and rows in columnar `chunk`s: a record
//! by id, and lines (signed entries) by time, with summaries (`meters`). A commit that supersedes
//! more data than fits in memory, such as a large void, is made as an ingest. Recovery converts the
//! readings of release 0.4 (`first_lines`).
//!
//! # Filters
//!
//! Filters of full size take 1.5 bytes per key. During a compaction the filters of its inputs and
//! of its output are in memory at the same time. All filters share one budget: before a run is
//! written, other filters are *folded* to half their size, or dropped, until the new filter fits
//! (`filters`, `budget`). A filter of half the size lets about one absent key in ten pass; a run
//! without a filter lets every key pass. Each such key costs a block read, but never changes an
//! answer. With at least 3.75 bytes of the budget per key, filters are never folded. With less, new
//! items cost more reads, at most one per run. Small runs keep their filters longest. The filters
//! of large runs omit sightings (`head`).
//!
//! # Compaction
//!
//! See `tiers`: four runs of a tier become one run of the next, or eight in a store of readings.
//! With n keys and flushes of m keys, a fanout of four leaves at most about 3·log₄(n/m) runs (plus
//! the inputs of running compactions), and rewrites a key log₄(n/m) times.
//!
//! A compaction streams: it needs memory for some blocks of each input, and for the index and
//! filter of its output in addition to those of the inputs. Smaller compactions preempt larger
//! ones. Readers hold references to the runs that they read; after the last one, the compaction
//! thread removes an obsolete run, and frees its space in slices.
//!
//! # Deletion
//!
//! A count is a tenant's ids less its voids. A mark hides all other keys of its tenant from its
//! commit on: readers skip them, totals exclude them, and inserts and ingests drop new ones. A
//! flush leaves them out, and so does a compaction once the mark is in a run. Recovery reads the
//! erased names and the totals from the runs (`kinds`), and compares the ids with the checkpoint.
//!
//! A `purge` starts a fresh segment, flushes, removes the old segments, and rewrites each run with
//! hidden keys. It needs space for the surviving keys of one run, and may use both reserves
//! (`purge_space`). A reopening, which makes the name usable again, then rewrites the runs with the
//! mark, and replaces them in one manifest update.
//!
//! # Ingest
//!
//! An ingest adds another store's snapshot while commits continue. It writes the keys that the
//! store does not have to ingest runs that no manifest contains (`ingest_keys`). It sorts one
//! memtable's worth of keys at a time, so it needs memory for one more memtable. To finish
//! (`ingest`), the store commits the write batch and flushes the memtable. Then it streams the keys
//! of the ingest runs into one run, without the keys that commits added since. It writes a
//! checkpoint of the combined committed state, and **one manifest** that contains both. The journal
//! is empty at that moment and no commit gets a number, so recovery does not know about ingests:
//! before the manifest the store is the old one with all commits, after it the combined one. The
//! next opening removes files that no manifest contains.
//!
//! An ingest runs on the writer's thread, so commits wait while it writes, merges or removes its
//! runs. In a cluster posts do not, because the queues take the batches.
//!
//! The finish blocks commits, but not readers. It takes about as long as a compaction of the ingest
//! runs, plus lookups for their keys. In a store that catches up, nearly all keys are known and
//! therefore not in the ingest runs. In a store that joins, there are few runs to look them up in.
//! Until the finish ends, the ingested keys take their disk space twice.
//!
//! # Recovery
//!
//! The manifest gives the runs, the checkpoint and the first segment. Recovery replays the records
//! of the segments over them. A record that fails its checks is a *torn tail* if no valid record
//! follows: a crash leaves such a record. If a valid record follows, or a later segment starts
//! beyond it, the record was committed, and the store refuses to open. Records contain the random
//! salt of their segment, so neither older bytes nor a client's text in a torn record can pass as a
//! record. Recovery writes and syncs the last record again before it becomes visible, because the
//! process that wrote it may have died before the sync. Recovery cannot distinguish a torn write
//! from later damage that reaches to the last commit of the journal with nothing valid after it.
//!
//! An opening reads the indexes of all runs, and their smallest filters up to
//! [`DiskOptions::opening_filter_bytes_max`]. The background reads the others: 3 s for a billion
//! keys, from a cold disk. Until then new items cost a block of each of these runs.
//!
//! Any failed write, sync or check poisons the store: it acknowledges nothing afterwards, and only
//! opening it again, from the state on disk, clears the error. There is one exception.
//!
//! # Full disk
//!
//! A write or an allocation that finds no space *before* the sync of its commit is undone without
//! poisoning the store, because no durable state depends on it yet. A commit erases the header of
//! its record, so that recovery does not take the record for a commit, and drops the write batch. A
//! flush, a compaction or an ingest removes the files that it made. Then the store is *full*: it
//! commits only marks, answers from the state that it has, and resumes when there is space again
//! (`disk_space`). An error from a sync, also for lack of space, always poisons the store, because
//! it is unknown what was written.
//!
//! A purge and a backup of a full store cannot wait for a flush. They make one run of both
//! memtables (`unflushed`): the purge on disk (`purge_journal`), the backup in memory. Such purges
//! may add 16 runs to the run limit, and the run takes memory in addition to the memory limit.
//!
//! # Costs
//!
//! A key takes about 14 bytes of disk, and a tenant about 10 more in each run that has keys of it.
//! An id with a time has a row of about 13, and a total takes 3. docs/operating/sizing.md covers
//! readings. A compaction needs the disk space of its inputs a second time until it ends.
//! Memtables, filters and the counts that were read last take [`DiskOptions::memory_bytes_max`],
//! independent of the number of keys. The names in memtables, and while they are sorted, take at
//! most half of that in addition, and the indexes 24 to 60 bytes per block of up to 340 keys.
//!
//! # Limits
//!
//! | what | limit of one store |
//! |---|---|
//! | ids | none but the disk: 96 bits of hash each, up to 18 bytes with filter and index |
//! | tenants | none but the disk: a name in each run; their number is exact up to 16384 |
//! | epochs | none: all are in memory and in each checkpoint |
//! | a segment of the journal | 64 MiB and one commit, which has at most 256 MiB |
//! | runs | 64, then commits wait; one run may have all items |
//! | open files | 160 |
//! | disk during a compaction | its inputs once more: up to 8 runs, at worst the whole store |
//! | disk while a large tenant's pointers are sorted | 16 bytes each |
//! | disk while a snapshot enters | the items that the store lacks, twice |
//!
//! # Tests
//!
//! All file operations go through `Files`. The tests replace it with a simulated disk. At a crash,
//! it keeps any subset of the sectors of unsynced writes and of the unsynced names of files and
//! directories. The tests inject a crash, an error or a full disk at every operation of a history,
//! and a crash at an operation after the disk became full. The contract suite is in `tests/store`.

mod backup;
pub(crate) mod chunk;
mod engine;
mod files;
#[cfg(feature = "test-util")]
pub mod fuzzing;
mod ledger;
mod legacy;
pub(crate) mod memtable;
pub(crate) mod meters;
mod repair;
mod run;
#[cfg(any(test, feature = "test-util"))]
mod sample;
mod scan;
#[cfg(any(test, feature = "test-util"))]
pub mod sim_disk;
mod sorter;
pub(crate) mod totals;

pub use backup::{
    BACKUP_KEYS_FILE, BackupCheck, BackupDir, BackupEncoder, BackupError, BackupLabel,
    BackupSummary, FollowedDir, RestoredDir, StoreHead, StoredBackup,
};
pub use engine::reader::DiskReader;
pub use engine::recovery::{check_space_to_convert, is_converted_at_start};
pub use engine::writer::DiskStore;
pub use files::discard::discard;
pub use repair::examine::{Examination, examine};
pub use repair::ledger_check::is_ledger_right;
pub use repair::lost_readings::lost_readings;
pub use repair::orphans::count_orphans;
pub use repair::salvage::{Salvaged, salvage};

use std::time::Duration;

/// Limits of a [`DiskStore`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskOptions {
    /// Memory limit in bytes. Up to half is for keys that are not in a run yet: two memtables, each
    /// with at most the keys of one segment, and a sorted copy during a flush. An open ingest needs
    /// as much as a memtable and its copy in addition to the limit. A sixteenth, and at most
    /// 12 MiB, is for the counts that were read last. The rest is for the filters of the runs.
    pub memory_bytes_max: usize,
    /// Size in bytes at which a journal segment ends even if its memtable is not full.
    pub segment_bytes_max: u64,
    /// Bytes of filters that an opening reads. It leaves the others to the background.
    pub opening_filter_bytes_max: u64,
    /// Number of bytes that the journal fills with zeros ahead of its records.
    pub journal_ahead_bytes: u64,
    /// Interval at which a full store checks whether the disk has space again.
    pub space_check_interval: Duration,
}

/// Two memtables of 917504 keys: about a second of heavy traffic between flushes, with little
/// memory. Filters of 12 bits per key for 20 million keys, even during a compaction of all of them.
pub(crate) const MEMORY_BYTES_MAX_DEFAULT: usize = 128 << 20;
/// It bounds what a start replays, and thereby the size of a memtable: 3.7 million keys.
pub(crate) const SEGMENT_BYTES_MAX_DEFAULT: u64 = 64 << 20;
/// As much as a start may replay. Filters of a billion keys would take seconds.
pub(crate) const OPENING_FILTER_BYTES_MAX_DEFAULT: u64 = 64 << 20;
/// A few dozen commits of 1000 items between two extensions of the journal.
pub(crate) const JOURNAL_AHEAD_BYTES_DEFAULT: u64 = 1 << 20;
/// Short enough that the store resumes soon after space was freed, and long enough that the checks
/// cost almost nothing.
pub(crate) const SPACE_CHECK_INTERVAL_DEFAULT: Duration = Duration::from_millis(500);

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            memory_bytes_max: MEMORY_BYTES_MAX_DEFAULT,
            segment_bytes_max: SEGMENT_BYTES_MAX_DEFAULT,
            opening_filter_bytes_max: OPENING_FILTER_BYTES_MAX_DEFAULT,
            journal_ahead_bytes: JOURNAL_AHEAD_BYTES_DEFAULT,
            space_check_interval: SPACE_CHECK_INTERVAL_DEFAULT,
        }
    }
}

/// Maximum size of a key in a run in bytes, including its share of filter and index, if tenants
/// have more than a few keys.
const RUN_KEY_BYTES_MAX: u64 = 18;

/// Bytes that a flush writes in addition to its keys: the blocks of a small run, a manifest, a
/// checkpoint of a few hundred tenants.
const FLUSH_BYTES: u64 = 32 * 1024;

/// Upper limit for the number of files that a store has open: its runs, those of an open ingest,
/// the outputs of compactions, the journal, the manifest and others.
pub const FILES_MAX: usize = engine::background::flush::RUNS_MAX
    + engine::ingest_keys::RUNS_MAX
    + 2 * meters::spill::RUNS_MAX
    + 32;

/// Minimum number of slots of a memtable.
const MEMTABLE_SLOTS_MIN: usize = 16;

/// Minimum memory for the tenants of a memtable, in bytes: a thousand with short names.
const TENANTS_BYTES_MIN: usize = 64 * 1024;

/// Maximum memory for the counts that were read last: some ten thousand tenants. The cache is
/// cleared as a whole, and readers wait meanwhile.
const COUNTS_BYTES_MAX: usize = 12 << 20;

/// The granularity of a suggested memory limit.
const MEMORY_STEP_BYTES: usize = 16 << 20;

/// Bytes per slot: one slot in each of two memtables, and its hash in the sorted copy.
const MEMTABLES_SLOT_BYTES: usize = 2 * memtable::SLOT_BYTES + headcount_model::ITEM_HASH_BYTES;

impl DiskOptions {
    /// Number of keys and rows of a full memtable. A single commit with more gets its own memtable
    /// that exceeds the limit: the caller must bound the size of a commit.
    fn memtable_keys_max(&self) -> usize {
        self.memtable_slots() / 8 * 7
    }

    /// Number of slots of a memtable: a power of two. A memtable grows when it is more than seven
    /// eighths full. More slots than a segment has room for would never be used.
    fn memtable_slots(&self) -> usize {
        let by_memory = self.memory_bytes_max / 2 / MEMTABLES_SLOT_BYTES;
        let by_segment = self.segment_bytes_max / (super::KEY_BYTES as u64) * 8 / 7;
        let slots = by_memory.min(usize::try_from(by_segment).unwrap_or(usize::MAX));
        (slots.max(MEMTABLE_SLOTS_MIN) + 1).next_power_of_two() / 2
    }

    /// Memory of the tenants of a memtable, in bytes: as much as its keys take, in addition to the
    /// limit. With more tenants it is flushed before it has all its keys.
    fn tenants_bytes_max(&self) -> usize {
        let keys_bytes = self.memtable_keys_max() * super::KEY_BYTES;
        keys_bytes.max(TENANTS_BYTES_MIN)
    }

    /// Memory of the readings of a memtable while it is flushed, in bytes, in addition to the
    /// limit.
    fn meters_bytes_max(&self) -> usize {
        2 * self.memtable_keys_max() * super::KEY_BYTES
    }

    /// Memory for the versions that one commit's readings supersede. A commit that needs more is
    /// written as an ingest.
    fn displaced_bytes_max(&self) -> usize {
        self.meters_bytes_max() / 2
    }

    /// Size of the reserve in bytes: the size of a flush of a full memtable and of a new segment,
    /// but at most [`engine::shared::disk_space::RESERVE_BYTES_MAX`].
    fn reserve_bytes(&self) -> u64 {
        let run_bytes = self.memtable_keys_max() as u64 * RUN_KEY_BYTES_MAX;
        let bytes = run_bytes.saturating_add(self.journal_ahead_bytes + FLUSH_BYTES);
        bytes.min(engine::shared::disk_space::RESERVE_BYTES_MAX)
    }

    /// Size of the last reserve in bytes: half for the marks of some thousand erasures, and half
    /// for the small run and the checkpoint of their purge.
    fn last_reserve_bytes(&self) -> u64 {
        self.journal_ahead_bytes.min(JOURNAL_AHEAD_BYTES_DEFAULT) / 2 + FLUSH_BYTES
    }

    /// Memory for running totals, in bytes, in addition to the limit. Seeding a table can take half
    /// as much again.
    fn totals_bytes_max(&self) -> usize {
        self.memory_bytes_max / 3
    }

    /// Memory for the counts that were read last, in bytes.
    fn counts_bytes_max(&self) -> usize {
        (self.memory_bytes_max / 16).min(COUNTS_BYTES_MAX)
    }

    /// The smallest memory limit that gives `ids` ids full-size filters, if the current limit gives
    /// the filters less than half of what they need. Many new ids then cost a read of each large
    /// run.
    fn memory_wanted(&self, ids: u64) -> Option<u64> {
        // A full compaction holds the old filters, the new filter and a folded copy.
        let needed = run::filter::full_bytes(ids).saturating_mul(5) / 2;
        let suffices = |&memory_bytes_max: &usize| {
            Self {
                memory_bytes_max,
                ..*self
            }
            .filters_bytes_max()
                >= needed
        };
        let first = usize::try_from(needed)
            .ok()?
            .next_multiple_of(MEMORY_STEP_BYTES);
        let mut limits = (first..).step_by(MEMORY_STEP_BYTES);
        let is_short = self.filters_bytes_max() < needed / 2;
        is_short
            .then(|| limits.find(suffices))
            .flatten()
            .map(|limit| limit as u64)
    }

    /// Memory for the filters of all runs, in bytes: the part of the limit that memtables and
    /// counts do not use, which is at least seven sixteenths.
    fn filters_bytes_max(&self) -> u64 {
        self.filters_bytes_of(self.memory_bytes_max)
    }

    /// The filter budget under another memory limit, if memtables and counts keep their current
    /// sizes.
    fn filters_bytes_of(&self, memory_bytes_max: usize) -> u64 {
        let used = self.memtable_slots() * MEMTABLES_SLOT_BYTES + self.counts_bytes_max();
        memory_bytes_max.saturating_sub(used) as u64
    }
}

#[cfg(test)]
mod tests;

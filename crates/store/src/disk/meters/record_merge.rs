//! A merge of one tenant's records with the first versions that are stored only as lines.
//!
//! Invariant: each id is yielded once, ascending by hash, with all its rows. Memory has one
//! window, and what [`Segments`] need.
//!
//! Lines are sorted by time, so first versions are collected for one *window* of hashes at a time.
//! If a tenant needs several windows, its first versions are sorted in a temporary file. One
//! segment is sorted before each window, so that a snapshot never falls silent. Until the sort has
//! ended, or if the disk has no room for it, windows follow the pointers.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::first_versions::{FirstVersionSearch, FirstVersions};
use super::merge::{BLOCKS_AHEAD, ChunkMerge, MergedRows};
use super::segments::Segments;
use crate::StoreError;
use crate::disk::chunk::pointers::{hashes_of, prefix_of, sort_key};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::excerpt::Excerpt;
use crate::disk::run::Run;
use crate::disk::sorter::Scratch;
use headcount_model::{Chunk, ChunkRow, Order, TenantName};

/// The memory of a window's rows. Tests reach several windows.
const WINDOW_BYTES_MAX: usize = if cfg!(test) { 32 << 10 } else { 12 << 20 };
/// The same during a sort, when each row may cost a read of the disk.
const INTERIM_BYTES_MAX: usize = if cfg!(test) { 2 << 10 } else { 128 << 10 };
/// About the memory of a row in a window.
const ROW_BYTES: usize = 192;

/// Where a tenant's windows come from.
enum Source {
    /// Pointers, while one window may be enough.
    Pointers,
    Segments(Segments),
    /// Pointers, because there is no temporary file.
    Unsorted,
}

impl Source {
    fn window_bytes_max(&self) -> usize {
        match self {
            Self::Segments(segments) if !segments.has_ended() => INTERIM_BYTES_MAX,
            _ => WINDOW_BYTES_MAX,
        }
    }

    /// The runs are read again in any case, so an error of theirs is not lost.
    fn without_file(error: &StoreError) -> Self {
        tracing::warn!(%error, "cannot sort a tenant's readings on disk; the read takes longer");
        Self::Unsorted
    }
}

/// A tenant's first versions whose hashes have some prefixes.
pub(super) struct HashWindow {
    tenant: TenantName,
    prefixes: RangeInclusive<u32>,
    rows: Arc<Chunk>,
    source: Source,
}

impl HashWindow {
    /// The prefixes that the next window should try; `None` after the last.
    fn following(&self) -> Option<RangeInclusive<u32>> {
        let start = self.prefixes.end().checked_add(1)?;
        let has_room = self.rows.memory_bytes() < self.source.window_bytes_max() / 2;
        let width = (start - self.prefixes.start()).saturating_mul(1 + u32::from(has_room));
        Some(start..=start.saturating_add(width - 1))
    }
}

/// See the module documentation.
pub(super) struct RecordMerge<'r> {
    records: ChunkMerge<'r>,
    /// Only lists the tenants that have lines.
    lines: ChunkMerge<'r>,
    in_runs: FirstVersions<'r>,
    runs: &'r [Arc<Run>],
    memory: &'r [Excerpt],
    scratch: &'r Scratch,
    end_ms: u64,
    /// The present window. A later merge of the same sources can take it over.
    pub(super) window: Option<HashWindow>,
}

impl<'r> RecordMerge<'r> {
    /// Creates a merge with the first versions before `end_ms`. It yields no rows before a seek.
    pub(super) fn new(
        runs: &'r [Arc<Run>],
        memory: &'r [Excerpt],
        scratch: &'r Scratch,
        end_ms: u64,
    ) -> Self {
        let has_any = |run: &&Arc<Run>| {
            end_ms > 0 && run.has_first_versions && run.rows.times_ms().start < end_ms
        };
        let with_lines = runs.iter().filter(has_any);
        Self {
            records: ChunkMerge::new(ChunkKind::Record, runs, memory, BLOCKS_AHEAD),
            lines: ChunkMerge::new(ChunkKind::Line, with_lines.clone(), &[], 1),
            in_runs: FirstVersions::new(with_lines),
            runs,
            memory,
            scratch,
            end_ms,
            window: None,
        }
    }

    /// See [`ChunkMerge::tenant_after`].
    pub(super) fn tenant_after(
        &mut self,
        tenant: Option<&TenantName>,
    ) -> Result<Option<TenantName>, StoreError> {
        let with_records = self.records.tenant_after(tenant)?;
        let with_lines = self.lines.tenant_after(tenant)?;
        Ok(with_records.into_iter().chain(with_lines).min())
    }

    /// Seeks to `key` in a tenant's ids.
    pub(super) fn seek(&mut self, tenant: &TenantName, key: SortKey) -> Result<(), StoreError> {
        let prefix = prefix_of(key.hash);
        let fits =
            |window: &HashWindow| window.tenant == *tenant && window.prefixes.contains(&prefix);
        if self.end_ms > 0 && !self.window.as_ref().is_some_and(fits) {
            self.read_window(tenant, prefix..=u32::MAX)?;
        }
        self.records.seek(tenant, key, Order::Asc)?;
        if let Some(window) = &self.window {
            self.records.add_rows(Arc::clone(&window.rows), key);
        }
        Ok(())
    }

    /// The next id with its rows.
    pub(super) fn next(&mut self) -> Result<Option<(SortKey, MergedRows<'_>)>, StoreError> {
        while let Some(window) = &self.window
            && let Some(prefixes) = window.following()
        {
            let tenant = &window.tenant;
            let start = sort_key(*prefixes.start());
            if self.records.peek()?.is_some_and(|key| key < start) {
                break;
            }
            let tenant = tenant.clone();
            self.read_window(&tenant, prefixes)?;
            self.seek(&tenant, start)?;
        }
        self.records.next()
    }

    /// Reads the window of `prefixes`, or of as many of the first ones as fit.
    fn read_window(
        &mut self,
        tenant: &TenantName,
        mut prefixes: RangeInclusive<u32>,
    ) -> Result<(), StoreError> {
        let former = self.window.take().filter(|window| window.tenant == *tenant);
        let mut source = former.map_or(Source::Pointers, |window| window.source);
        if let Source::Segments(segments) = &mut source
            && let Err(error) =
                segments.sort_next(self.runs, (tenant, self.end_ms), WINDOW_BYTES_MAX)
        {
            source = Source::without_file(&error);
        }
        let mut rows = Chunk::default();
        while !self.collect((tenant, &prefixes), &mut source, &mut rows)? {
            prefixes = *prefixes.start()..=prefixes.start().midpoint(*prefixes.end());
            rows = Chunk::default();
            if matches!(source, Source::Pointers) {
                let begun = Segments::new(self.scratch).map(Source::Segments);
                source = begun.unwrap_or_else(|error| Source::without_file(&error));
            }
        }
        ChunkKind::Record.sort(&mut rows);
        self.window = Some(HashWindow {
            tenant: tenant.clone(),
            prefixes,
            rows: Arc::new(rows),
            source,
        });
        Ok(())
    }

    /// Appends the first versions with these prefixes to `rows`. Returns whether they fit.
    fn collect(
        &mut self,
        (tenant, prefixes): (&TenantName, &RangeInclusive<u32>),
        source: &mut Source,
        rows: &mut Chunk,
    ) -> Result<bool, StoreError> {
        let bytes_max = if prefixes.start() == prefixes.end() {
            usize::MAX
        } else {
            source.window_bytes_max()
        };
        let search = FirstVersionSearch {
            tenant,
            hashes: hashes_of(prefixes),
            end_ms: self.end_ms,
            pointers_max: bytes_max / ROW_BYTES,
        };
        let mut take = |row: &ChunkRow<'_>| {
            rows.push(row);
            rows.memory_bytes() <= bytes_max
        };
        let sorted = match source {
            Source::Segments(segments) if segments.has_ended() => {
                Some(segments.each(prefixes, &mut take))
            }
            _ => None,
        };
        let fits = match sorted {
            Some(Ok(fits)) => fits,
            failed => {
                if let Some(Err(error)) = failed {
                    *source = Source::without_file(&error);
                }
                // The rows that were taken already may come again, which a union ignores.
                self.in_runs.each(&search, |_| true, &mut take)?
            }
        };
        if !fits {
            return Ok(false);
        }
        let is_wanted = |row: &ChunkRow<'_>| {
            row.is_first && row.time_ms < search.end_ms && prefixes.contains(&prefix_of(row.hash))
        };
        let in_memory = self.memory.iter();
        let mut in_memory = in_memory.flat_map(|excerpt| excerpt.sorted(tenant, ChunkKind::Line));
        Ok(in_memory.all(|lines| lines.rows().filter(is_wanted).all(|row| take(&row))))
    }
}

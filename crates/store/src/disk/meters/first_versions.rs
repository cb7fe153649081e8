//! Finds the first versions of ids in runs, by their hashes. A run stores them only as lines, which
//! are sorted by time.
//!
//! Invariant: a search finds every first version in its range of hashes, even one whose line
//! another run cancels. That does no harm, because a record is the union of its versions.
//!
//! A small tenant's few lines are searched one by one. Other tenants have
//! [pointers], which give the times to look at.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::StoreError;
use crate::disk::chunk::pointers::{self, ForPointers, prefix_of};
use crate::disk::chunk::rows::{ForLookups, Searchable};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::run::Run;
use crate::disk::run::block::number;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::disk::run::chunk_rows::Bounds;
use crate::disk::run::merge_iter::hash_of;
use headcount_model::{ChunkRow, ItemHash, TenantName};

/// The decoded chunks that are kept, usually in at most 3 MiB. A retried post has its readings in a
/// few neighbouring chunks, but looks them up in the order of their hashes.
const RECENT_MAX: usize = 24;
/// About one chunk of lines.
const BLOCKS_AHEAD: u64 = 2;

/// Takes a first version. Returns whether the search goes on.
pub(super) type Take<'t> = &'t mut dyn FnMut(&ChunkRow<'_>) -> bool;

struct RunReaders<'r> {
    pointers: ChunkReader<'r, ForPointers>,
    lines: ChunkReader<'r, ForLookups>,
    /// The hashes of the present tenant's lines, once a search has found them in a shared chunk.
    hashes: Vec<ItemHash>,
}

/// A chunk of lines, with the index of its run's readers.
struct Recent {
    run: usize,
    bounds: Bounds,
    lines: Arc<Searchable>,
}

/// See the module documentation. It is cheapest if the tenants ascend.
pub(super) struct FirstVersions<'r> {
    runs: Vec<RunReaders<'r>>,
    /// The tenant of the recent chunks.
    tenant: Option<TenantName>,
    recent: VecDeque<Recent>,
    times_ms: Vec<u64>,
}

impl<'r> FirstVersions<'r> {
    pub(super) fn new(runs: impl IntoIterator<Item = &'r Arc<Run>>) -> Self {
        let readers = |run: &'r Arc<Run>| RunReaders {
            pointers: ChunkReader::new(run, ChunkKind::Pointer, &ForPointers, 1),
            lines: ChunkReader::new(run, ChunkKind::Line, &ForLookups, BLOCKS_AHEAD),
            hashes: Vec::new(),
        };
        let runs = runs.into_iter().filter(|run| run.has_first_versions);
        Self {
            runs: runs.map(readers).collect(),
            tenant: None,
            recent: VecDeque::new(),
            times_ms: Vec::new(),
        }
    }

    /// Passes on the first versions that `search` describes, in no order, from the runs that
    /// satisfy `may_have`. Returns `false` if it stopped before the end.
    pub(super) fn each(
        &mut self,
        search: &FirstVersionSearch<'_>,
        may_have: impl Fn(&Run) -> bool,
        take: Take<'_>,
    ) -> Result<bool, StoreError> {
        if self.tenant.as_ref() != Some(search.tenant) {
            self.tenant = Some(search.tenant.clone());
            self.recent.clear();
            self.runs.iter_mut().for_each(|run| run.hashes.clear());
        }
        for run in 0..self.runs.len() {
            if may_have(self.runs[run].lines.run) && !self.each_in(run, search, take)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn each_in(
        &mut self,
        run: usize,
        search: &FirstVersionSearch<'_>,
        take: Take<'_>,
    ) -> Result<bool, StoreError> {
        let RunReaders {
            pointers,
            lines,
            hashes,
        } = &mut self.runs[run];
        let prefixes = prefix_of(*search.hashes.start())..=prefix_of(*search.hashes.end());
        let key = pointers::sort_key(*prefixes.start());
        let Some((first, _)) = pointers.seek_rows(search.tenant, key)? else {
            let Some((shared, rows)) = lines.seek_shared(search.tenant)? else {
                return Ok(true);
            };
            if hashes.is_empty() {
                hashes.extend(rows.clone().map(|at| shared.hash(at)));
            }
            let is_wanted = |(at, hash): &(usize, ItemHash)| {
                search.hashes.contains(hash) && shared.time_ms(*at) < search.end_ms
            };
            let found = Vec::from_iter(rows.zip(hashes.iter().copied()).filter(is_wanted));
            return self.pass_on(run, &shared, &found, take);
        };
        self.times_ms.clear();
        let mut next = Some(first);
        while let Some(chunk) = next.take() {
            let (times, may_go_on) = chunk.times_of(&prefixes);
            let early = times.iter().filter(|time_ms| **time_ms < search.end_ms);
            self.times_ms.extend(early);
            if self.times_ms.len() > search.pointers_max {
                return Ok(false);
            } else if may_go_on {
                next = pointers.next()?;
            }
        }
        self.times_ms.sort_unstable();
        self.times_ms.dedup();
        self.follow(run, search, take)
    }

    /// Looks at `times_ms` in the lines, and decodes each chunk once.
    fn follow(
        &mut self,
        run: usize,
        search: &FirstVersionSearch<'_>,
        take: Take<'_>,
    ) -> Result<bool, StoreError> {
        let &least = search.hashes.start();
        let &greatest = search.hashes.end();
        let mut next = 0;
        let mut hash = least;
        let mut found = Vec::new();
        while let Some(&time_ms) = self.times_ms.get(next) {
            let (lines, bounds) = self.chunk(run, search.tenant, SortKey { time_ms, hash })?;
            found.clear();
            while let Some(&time_ms) = self.times_ms.get(next)
                && bounds.contains(SortKey { time_ms, hash })
            {
                lines.find_lines(time_ms, hash..=greatest, &mut found);
                // The lines of one millisecond may continue in the next chunk.
                let cut = |last: &SortKey| last.time_ms == time_ms && last.hash < greatest;
                match bounds.last.filter(cut) {
                    Some(last) => hash = hash_of(number(last.hash) + 1),
                    None => (next, hash) = (next + 1, least),
                }
            }
            if !self.pass_on(run, &lines, &found, take)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The chunk of lines whose bounds contain `key`. The tenant must have pointers.
    fn chunk(
        &mut self,
        run: usize,
        tenant: &TenantName,
        key: SortKey,
    ) -> Result<(Arc<Searchable>, Bounds), StoreError> {
        let mut recent = self.recent.iter();
        if let Some(known) = recent.find(|known| known.run == run && known.bounds.contains(key)) {
            return Ok((Arc::clone(&known.lines), known.bounds));
        }
        let reader = &mut self.runs[run].lines;
        let found = reader.seek_rows(tenant, key)?.zip(reader.bounds());
        let found = found.filter(|(_, bounds)| bounds.contains(key));
        let ((lines, _), bounds) = found.ok_or_else(|| reader.bad_chunk())?;
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(Recent {
            run,
            bounds,
            lines: Arc::clone(&lines),
        });
        Ok((lines, bounds))
    }

    /// Passes on those of the lines `found` that are first versions.
    fn pass_on(
        &self,
        run: usize,
        lines: &Searchable,
        found: &[(usize, ItemHash)],
        take: Take<'_>,
    ) -> Result<bool, StoreError> {
        let mut hashes = found.iter();
        let mut goes_on = true;
        let read = lines.each_row(found.iter().map(|(at, _)| *at), |row| {
            if let Some(&(_, hash)) = hashes.next().filter(|_| row.is_first && goes_on) {
                goes_on = take(&ChunkRow { hash, ..*row });
            }
        });
        read.ok_or_else(|| self.runs[run].lines.bad_chunk())?;
        Ok(goes_on)
    }
}

/// Which first versions are wanted.
pub(super) struct FirstVersionSearch<'s> {
    pub(super) tenant: &'s TenantName,
    pub(super) hashes: RangeInclusive<ItemHash>,
    /// Only those before this time.
    pub(super) end_ms: u64,
    /// The search stops at a run in which it would follow more pointers.
    pub(super) pointers_max: usize,
}

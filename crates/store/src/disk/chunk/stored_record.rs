//! The stored rows of one id, from which a lookup builds the whole record, and a commit only the
//! part that its readings can change.
//!
//! Invariant: readings change the same lines and versions in that part as in the whole record.
//!
//! An id can have any number of meters, and is *wide* if a memtable or run has more than
//! [`NARROW_ROWS_MAX`] rows of it. A reading competes only with the versions that count in its own
//! meters. The lines of those rivals depend on which of their other meters they count in. So the
//! part has the winners of both sets of meters, which two passes over the rows find. For a void, it
//! has a plain list of all entries instead of the second set. A reservation's trace decides which
//! versions are listed, so an id that has one, or gets one, is read whole.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};

use super::entries::Entries;
use super::record::ReadingRecord;
use super::rows::{NARROW_ROWS_MAX, Searchable};
use headcount_model::{Chunk, ChunkRow, Horizon, ItemHash, NO_HASH, Version, meters_of};

/// Rows of a wide id, which share the chunks that they are in.
#[derive(Clone)]
enum WideRows {
    Memtable(Vec<(Arc<Chunk>, usize)>),
    /// The rows are known to be well-formed.
    Run(Arc<Searchable>, Range<usize>),
}

impl WideRows {
    fn each(&self, mut take: impl FnMut(&ChunkRow<'_>)) {
        match self {
            Self::Memtable(rows) => rows.iter().for_each(|(chunk, at)| take(&chunk.row(*at))),
            Self::Run(chunk, rows) => _ = chunk.each_row(rows.clone(), take),
        }
    }
}

/// See the module documentation.
#[derive(Clone, Default)]
pub(crate) struct StoredRecord {
    /// The union of the rows that are not in `wide`.
    pub(crate) narrow: ReadingRecord,
    wide: Vec<WideRows>,
}

impl StoredRecord {
    pub(crate) fn is_empty(&self) -> bool {
        self.narrow.versions.is_empty() && !self.is_wide()
    }

    pub(crate) fn is_wide(&self) -> bool {
        !self.wide.is_empty()
    }

    /// Adds rows of a memtable without reading them.
    pub(crate) fn add_wide(&mut self, rows: Vec<(Arc<Chunk>, usize)>) {
        if !rows.is_empty() {
            self.wide.push(WideRows::Memtable(rows));
        }
    }

    /// Adds the rows with `hash` in a run's chunk, or in a part of it; `None` if it is malformed.
    pub(crate) fn add_chunk(
        &mut self,
        chunk: Arc<Searchable>,
        part: Option<Range<usize>>,
        hash: ItemHash,
    ) -> Option<()> {
        let rows = chunk.rows_of(part, hash);
        if rows.len() <= NARROW_ROWS_MAX {
            return chunk.each_row(rows, |row| self.narrow.add_row(row));
        }
        chunk.each_row(rows.clone(), |_| {})?;
        self.wide.push(WideRows::Run(chunk, rows));
        Some(())
    }

    pub(crate) fn absorb(&mut self, other: &Self) {
        self.narrow.absorb(&other.narrow);
        self.wide.extend_from_slice(&other.wide);
    }

    pub(crate) fn into_whole(self) -> ReadingRecord {
        let mut record = self.narrow;
        for rows in &self.wide {
            rows.each(|row| record.add_row(row));
        }
        record
    }

    /// As much of the record as is needed to accept `incoming` versions, each with its id text.
    #[inline]
    pub(crate) fn into_part_for<'i>(
        self,
        incoming: impl Iterator<Item = (Version, &'i str)>,
        horizon: Horizon,
    ) -> ReadingRecord {
        if self.is_wide() {
            self.select(&Vec::from_iter(incoming), horizon)
        } else {
            self.narrow
        }
    }

    #[cold]
    fn select(mut self, incoming: &[(Version, &str)], horizon: Horizon) -> ReadingRecord {
        let posted = HashSet::<_>::from_iter(incoming.iter().flat_map(|(new, _)| new.meters()));
        self.add_winners(posted.iter().copied());
        if self.narrow.versions.is_void() {
            return self.narrow;
        }
        if self.narrow.has_provisional() || incoming.iter().any(|(new, _)| new.is_provisional()) {
            return self.into_whole();
        }
        if incoming.iter().any(|(new, _)| new.is_void()) {
            return self.with_all_entries();
        }
        let changes_all_lines =
            |(new, id): &(Version, &str)| self.narrow.yields_to_id(id) && !horizon.expires(new);
        if incoming.iter().any(changes_all_lines) {
            return self.into_whole();
        }
        let rivals = (posted.iter()).filter_map(|meter| self.narrow.versions.in_meter(meter));
        let rivals = HashSet::<_>::from_iter(rivals.cloned());
        let others = rivals.iter().flat_map(Version::meters);
        let others = Vec::from_iter(others.filter(|meter| !posted.contains(meter)));
        if !others.is_empty() {
            self.add_winners(others.into_iter());
        }
        self.narrow.is_partial = true;
        self.narrow
    }

    fn with_all_entries(mut self) -> ReadingRecord {
        let mut all = Chunk::default();
        let mut buffer = Vec::new();
        for version in self.narrow.versions.unordered() {
            all.push(&ChunkRow::new(NO_HASH, "", version, &mut buffer));
        }
        for rows in &self.wide {
            rows.each(|row| all.push(row));
        }
        self.narrow.all_entries = Some(Arc::new(Entries::of(all)));
        self.narrow
    }

    /// Adds the first wide row of each of `meters` to `narrow`. Also adds what concerns the whole
    /// id: its text, its void, its provisional versions, and any one version, which shows that the
    /// id is known.
    fn add_winners<'m>(&mut self, meters: impl Iterator<Item = &'m str>) {
        let record = &mut self.narrow;
        let mut candidates = Chunk::default();
        let mut winners =
            HashMap::<&str, Option<usize>>::from_iter(meters.map(|meter| (meter, None)));
        let mut visit = |row: &ChunkRow<'_>| {
            let concerns_all = row.shape.is_empty() || row.precedence().is_provisional();
            if concerns_all || record.versions.is_empty() {
                record.add_row(row);
            }
            record.add_id(row.id);
            if winners.is_empty() {
                return;
            }
            let own = candidates.len();
            let mut has_won = false;
            let beats = |at: usize| at < own && row.cmp_versions(&candidates.row(at)).is_lt();
            for meter in meters_of(row.shape) {
                if let Some(winner) = winners.get_mut(meter)
                    && winner.is_none_or(beats)
                {
                    (*winner, has_won) = (Some(own), true);
                }
            }
            if has_won {
                candidates.push(row);
            }
        };
        self.wide.iter().for_each(|rows| rows.each(&mut visit));
        for at in BTreeSet::from_iter(winners.into_values().flatten()) {
            record.add_row(&candidates.row(at));
        }
    }
}

//! Deletes a follower's superseded backups.
//!
//! Invariant: an index is deleted before its files. Superseded files stay for a while, unless they
//! may have purged text, because a program that has listed the directory may yet copy them.

use std::collections::{BTreeMap, BTreeSet};

use super::super::dir::{DAMAGED, is_of_backup};
use super::super::index::{self, BackupIndex};
use super::super::journal_copy;
use crate::StoreError;
use crate::fs::vfs::Files;

/// How long superseded files stay.
const AGE_MS_MAX: u64 = 60 * 60 * 1_000;
/// Their most bytes are this multiple of the backup's, but at least [`BYTES_MIN`]. So they can hold
/// the inputs of a compaction of the whole store.
const BYTES_FACTOR: u64 = 2;
const BYTES_MIN: u64 = if cfg!(test) { 64 << 10 } else { 256 << 20 };
const INDEXES_MAX: usize = 512;

/// Remembers the sizes of files, each of which costs a request on a network mount.
#[derive(Default)]
pub(super) struct Superseded(BTreeMap<String, u64>);

/// The lineage and the segment of each copy of the journal, with its name.
type Copies<'n> = BTreeMap<(u64, u64), &'n String>;

/// The names of the runs, the checkpoint and the journal of `index`.
fn files_of(index: &BackupIndex, copies: &Copies<'_>) -> impl Iterator<Item = String> {
    let first = index.manifest.first_segment;
    let journal = index.following.into_iter().flat_map(move |it| {
        let own = copies.range((it.lineage, first)..=(it.lineage, u64::MAX));
        own.map(|(_, name)| (*name).clone())
    });
    index.files().map(|file| file.name()).chain(journal)
}

impl Superseded {
    pub(super) fn note_growth(&mut self, name: &str) {
        self.0.remove(name);
    }

    fn size(&mut self, files: &dyn Files, name: &str) -> u64 {
        let read = || files.open_file(name).and_then(|it| it.len()).unwrap_or(0);
        *self.0.entry(name.to_owned()).or_insert_with(read)
    }

    /// Keeps the first `needed` of `indexes`, those that are young enough unless the disk
    /// `is_full`, and what was received for the `latest` index of the store.
    pub(super) fn remove(
        &mut self,
        files: &dyn Files,
        indexes: &mut Vec<(String, BackupIndex)>,
        (needed, is_full): (usize, bool),
        latest: Option<&BackupIndex>,
    ) -> Result<(), StoreError> {
        let mut names = files.names()?;
        // Indexes sort first.
        names.sort_unstable();
        let copies = names
            .iter()
            .filter_map(|it| Some((journal_copy::of_name(it)?, it)));
        let copies = Copies::from_iter(copies);
        let mark = |index: &BackupIndex| index.following.map(|it| it.purge_mark);
        let now_ms = latest.map_or(0, |index| index.taken_at_ms);
        let mut used = BTreeSet::new();
        let mut bytes = 0;
        let mut bytes_max = 0;
        let mut kept = 0;
        for (at, (name, index)) in indexes.iter().enumerate() {
            let own = Vec::from_iter(files_of(index, &copies).filter(|it| !used.contains(it)));
            bytes += own.iter().map(|it| self.size(files, it)).sum::<u64>();
            if at == 0 {
                bytes_max = bytes + BYTES_MIN.max(BYTES_FACTOR * bytes);
            }
            let successor = &indexes[at.saturating_sub(1)].1;
            let is_spared = !is_full
                && at < INDEXES_MAX
                && bytes <= bytes_max
                && mark(index) == mark(successor)
                && now_ms.saturating_sub(successor.taken_at_ms) < AGE_MS_MAX;
            if at >= needed.max(1) && !is_spared {
                break;
            }
            used.extend(own.into_iter().chain([name.clone()]));
            kept += 1;
        }
        indexes.truncate(kept);
        used.extend(latest.into_iter().flat_map(|it| files_of(it, &copies)));
        used.extend(used.contains(index::NAME).then(|| index::SPARE.to_owned()));
        let is_unused = |name: &&String| {
            let of = name.strip_prefix(DAMAGED).unwrap_or(name);
            (is_of_backup(of) || of == index::SPARE) && !used.contains(of)
        };
        for name in names.iter().filter(is_unused) {
            files.remove_if_there(name)?;
            self.0.remove(name);
            if name.starts_with(index::NAME) {
                files.sync_names()?;
            }
        }
        Ok(())
    }
}

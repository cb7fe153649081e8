//! Point lookups of an id's record (its text and versions) in memtables and runs.
//!
//! Invariant: a lookup finds all the id's stored rows that may count.
//!
//! No memtable or run older than the one with the id's key has rows of its record, and a run's
//! filter covers the ids of all its records and first versions. So a retry or a correction reads
//! about one chunk of pointers and one of lines.

use std::sync::Arc;

use super::first_versions::{FirstVersionSearch, FirstVersions};
use crate::StoreError;
use crate::disk::chunk::rows::ForLookups;
use crate::disk::chunk::stored_record::StoredRecord;
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::disk::memtable::Memtable;
use crate::disk::run::Run;
use crate::disk::run::chunk_reader::ChunkReader;
use crate::disk::run::filter::Fingerprint;
use crate::util::hash::{STORED_SEEDS, name_hash};
use headcount_model::{GroupName, ItemHash, TenantName};

fn fingerprint(ids: &GroupName, hash: ItemHash) -> Fingerprint {
    Fingerprint::of(name_hash(ids.as_str(), STORED_SEEDS), &hash)
}

fn passes_filter(run: &Run, fingerprint: Fingerprint) -> bool {
    (run.filter.read().as_ref()).is_none_or(|filter| filter.may_contain(fingerprint))
}

/// Whether any of `runs` may have rows of the record of an id. Does not read the disk.
pub(super) fn may_have(runs: &[Arc<Run>], tenant: &TenantName, hash: ItemHash) -> bool {
    let id = fingerprint(&GroupName::of_reading_ids(tenant.tenant()), hash);
    (runs.iter()).any(|run| run.has_chunks && passes_filter(run, id))
}

/// See the module documentation. Lookups are cheapest in ascending order.
pub(crate) struct RecordLookup<'r> {
    records: Vec<ChunkReader<'r, ForLookups>>,
    first_versions: FirstVersions<'r>,
}

impl<'r> RecordLookup<'r> {
    pub(crate) fn new(runs: &'r [Arc<Run>]) -> Self {
        let runs = runs.iter().rev().filter(|run| run.has_chunks);
        let reader = |run: &'r Arc<Run>| ChunkReader::new(run, ChunkKind::Record, &ForLookups, 1);
        Self {
            records: runs.clone().map(reader).collect(),
            first_versions: FirstVersions::new(runs),
        }
    }

    /// The record of an id. `memtables` has the newest first.
    pub(crate) fn find(
        &mut self,
        memtables: &[&Memtable],
        tenant: &TenantName,
        hash: ItemHash,
    ) -> Result<StoredRecord, StoreError> {
        let ids = GroupName::of_reading_ids(tenant.tenant());
        let mut record = StoredRecord::default();
        for memtable in memtables {
            memtable.meters.add_record(tenant, hash, &mut record);
            if memtable.contains(&ids, &hash) {
                return Ok(record);
            }
        }
        let fingerprint = fingerprint(&ids, hash);
        for reader in &mut self.records {
            if passes_filter(reader.run, fingerprint)
                && let Some((chunk, part)) =
                    reader.seek_rows(tenant, SortKey { time_ms: 0, hash })?
            {
                let added = record.add_chunk(chunk, part, hash);
                added.ok_or_else(|| reader.bad_chunk())?;
            }
        }
        // A void outranks every version.
        if !record.narrow.versions.is_void() {
            let search = FirstVersionSearch {
                tenant,
                hashes: hash..=hash,
                end_ms: u64::MAX,
                pointers_max: usize::MAX,
            };
            let may_have = |run: &Run| passes_filter(run, fingerprint);
            self.first_versions.each(&search, may_have, &mut |row| {
                record.narrow.add_row(row);
                true
            })?;
        }
        Ok(record)
    }
}

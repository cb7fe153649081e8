//! Checks a store's ledger (each id's earliest quarter-hour, and their totals) against its keys.
//!
//! Invariant: it writes nothing into the store's directory. Both sides are sums of a random hash of
//! each row, so they depend neither on the order of rows nor on how a total is divided among runs.

use std::ops::Range;
use std::sync::Arc;

use super::meters_check::are_meters_right;
use crate::StoreError;
use crate::disk::DiskReader;
use crate::disk::ledger::derive::{ALL_HASHES, LedgerKeys};
use crate::disk::memtable::ledger::Ledger;
use crate::disk::memtable::view::MemtableView;
use crate::disk::run::row::RunRow;
use crate::disk::run::row_merge::RowMerge;
use crate::disk::run::section::is_of_readings;
use crate::disk::sorter::{HashSorter, Scratch};
use crate::state::earliest::Earliest;
use crate::util::hash::{fold, name_hash, random};

/// An order-independent checksum of rows.
#[derive(Clone, Copy)]
struct Digest {
    seeds: (u64, u64),
    sum: u64,
}

impl Digest {
    fn add(&mut self, tenant: &str, row: RunRow) {
        let of_tenant = name_hash(tenant, self.seeds);
        let of_row = match row {
            RunRow::Id(hash, earliest) => {
                let [a, b, c, d, tail @ ..] = hash.0;
                let head =
                    u64::from(u32::from_le_bytes([a, b, c, d])) << 32 | u64::from(earliest.0);
                fold(head ^ of_tenant, u64::from_le_bytes(tail) ^ self.seeds.0)
            }
            RunRow::Total(quarter, ids) => {
                let of_one = fold(u64::from(quarter.number()) ^ of_tenant, self.seeds.1 | 1);
                (of_one | 1).wrapping_mul(ids.cast_unsigned())
            }
        };
        self.sum = self.sum.wrapping_add(of_row);
    }

    /// Adds the rows that the ids in `slice` should have. Without space to sort them, processes
    /// each half of `slice` separately.
    fn add_facts(
        &mut self,
        facts: &LedgerKeys<'_>,
        slice: &Range<u128>,
        sorter: &dyn Fn() -> HashSorter,
    ) -> Result<(), StoreError> {
        let mut digest = *self;
        let mut sorting = sorter();
        let added = facts.each_id(slice, &mut sorting, |tenant, ids| {
            for id in ids {
                let tenant = tenant.as_str();
                let fact = Earliest(id.tag());
                digest.add(tenant, RunRow::Id(id.hash(), fact));
                Earliest::NONE
                    .yields_to(fact, |at, ids| digest.add(tenant, RunRow::Total(at, ids)));
            }
            Ok(())
        });
        let middle = slice.start.midpoint(slice.end);
        if sorting.has_failed() && slice.start < middle {
            drop(sorting);
            self.add_facts(facts, &(slice.start..middle), sorter)?;
            return self.add_facts(facts, &(middle..slice.end), sorter);
        }
        *self = digest;
        added
    }
}

/// Whether the ledger and meters of the last commit match its sightings, voids and records. A store
/// of an earlier release has no ledger, and passes. The check sorts a tenant's sightings in the
/// system's temporary directory, 16 bytes each, and is slower without that space.
///
/// # Errors
/// When the disk cannot be read.
pub fn is_ledger_right(reader: &DiskReader) -> Result<bool, StoreError> {
    let shared = &reader.shared;
    if shared.manifest.lock().derived.is_none() {
        return Ok(true);
    }
    let mut recent = Ledger::default();
    let (version, views, meters, erased, horizon) = {
        let committed = shared.committed.read();
        let version = shared.version();
        version
            .memtables()
            .for_each(|memtable| recent.absorb(&memtable.read().ledger));
        let views = Vec::from_iter(version.memtables().map(MemtableView::of));
        let meters = version
            .memtables()
            .map(|memtable| memtable.read().meters.excerpt(committed.erased()));
        let meters = Vec::from_iter(meters);
        (
            version,
            views,
            meters,
            Arc::clone(committed.erased()),
            committed.horizon(),
        )
    };
    let seeds = (random(), random());
    let [mut derived, mut stored] = [Digest { seeds, sum: 0 }; 2];
    let facts = LedgerKeys {
        sources: &|| version.sources(&views),
        erased: &erased,
        progress: &|_| {},
    };
    let sorter = || HashSorter::new(Scratch::of_system(), shared.options.memtable_keys_max());
    derived.add_facts(&facts, &ALL_HASHES, &sorter)?;
    let mut merged = RowMerge::from(&[], &version.runs, &[])?;
    while let Some((key, value)) = merged.row().filter(|(key, _)| !is_of_readings(key)) {
        let (tenant, row) = RunRow::decode(key, value).ok_or_else(|| merged.bad_row())?;
        let tenant = &*String::from_utf8_lossy(tenant);
        let later = match row {
            RunRow::Id(hash, _) => recent
                .take(tenant, &hash)
                .map(|earliest| RunRow::Id(hash, earliest)),
            RunRow::Total(..) => None,
        };
        if !erased.contains(tenant) {
            stored.add(tenant, later.map_or(row, |later| row.combined(later)));
        }
        merged.advance()?;
    }
    for (group, row) in recent.rows().filter(|(group, _)| !erased.hides(group)) {
        stored.add(group.as_str(), row);
    }
    let lacks_lines = shared.manifest.lock().lines_derived.is_none();
    Ok(derived.sum == stored.sum
        && (lacks_lines || are_meters_right(&version.runs, meters, &erased, horizon)?))
}

//! Staging: finds the keys of an insert that are absent from the store, and stages them.
//!
//! Invariant: a staged key is in no memtable and no run, and is staged once.

use std::sync::Arc;

use super::DiskStore;
use crate::disk::engine::shared::metrics::timed;
use crate::disk::memtable::Memtable;
use crate::disk::run::lookup::AskedTenant;
use crate::state::tenants::TenantTable;
use crate::{Key, StoreError, TenantNumber};
use headcount_model::{NewBits, TenantItems, item_count, only_erases};
use headcount_telemetry as telemetry;

/// Stands for the number of a tenant that a memtable does not have. No key has it.
const UNKNOWN: TenantNumber = TenantNumber(u32::MAX);

impl DiskStore {
    /// See [`Store::insert_all`](crate::Store::insert_all).
    pub(super) fn insert_keys(
        &mut self,
        items: &[TenantItems],
        marks: Option<&mut NewBits>,
    ) -> Result<u64, StoreError> {
        let added = self.stage(items)?;
        if let Some(marks) = marks {
            let count = item_count(items);
            match added {
                0 => {}
                // The common case, since few items are duplicates.
                all if all == count as u64 => marks.mark_first(count),
                _ => self.mark_fresh(items, marks),
            }
        }
        Ok(added)
    }

    /// Stages those of `items` that are neither committed nor staged. Returns their number.
    ///
    /// All keys are looked up in one memtable or run before the next. The lookups of one loop do
    /// not depend on each other, so the processor waits for many cache misses at the same time.
    fn stage(&mut self, items: &[TenantItems]) -> Result<u64, StoreError> {
        if !items.is_empty() && self.only_erases != Some(false) {
            self.only_erases = Some(only_erases(items));
        }
        let mut fresh = std::mem::take(&mut self.fresh);
        fresh.clear();
        let groups = || items.iter().filter(|group| !group.hashes.is_empty());
        let tenants: Vec<_> = groups()
            .map(|group| AskedTenant::new(&group.tenant))
            .collect();
        let committed = || Arc::clone(self.shared.committed.read().erased());
        let erased = self.erased_before.get_or_insert_with(committed);
        for (place, group) in (0..).zip(groups()) {
            if self.staged.drops(erased, &group.tenant) {
                if group.tenant.is_ids() {
                    telemetry::count(telemetry::ITEMS_ERASED, group.hashes.len() as u64);
                }
                continue;
            }
            let keys = group.hashes.iter();
            fresh.extend(keys.map(|hash| Key::new(TenantNumber(place), hash)));
        }
        self.remove_committed(&tenants, &mut fresh)?;
        let version = self.shared.version();
        let memtable = version.memtable.read();
        self.number(&memtable.tenants, &tenants, &mut fresh)?;
        let staged_keys = &mut self.staged_keys;
        staged_keys.reserve(fresh.len());
        fresh.retain(|key| staged_keys.insert(*key));
        self.staged.count_keys(&fresh);
        drop(memtable);
        let added = fresh.len() as u64;
        self.fresh = fresh;
        Ok(added)
    }

    /// Removes the committed keys from `keys`, whose numbers are indexes into `tenants`. Keeps the
    /// numbers of the tenants in the memtable in `self.numbers`.
    pub(crate) fn remove_committed(
        &mut self,
        tenants: &[AskedTenant<'_>],
        keys: &mut Vec<Key>,
    ) -> Result<(), StoreError> {
        let version = self.shared.version();
        if let Some(frozen) = &version.frozen {
            remove_in(&frozen.read(), tenants, keys, &mut self.numbers);
        }
        remove_in(&version.memtable.read(), tenants, keys, &mut self.numbers);
        if keys.is_empty() || version.runs.is_empty() {
            return Ok(());
        }
        let newest_first = version.runs.iter().rev().map(|run| &**run);
        let lookups = &mut self.lookups;
        timed(&self.shared.metrics.lookups, || {
            lookups.remove_known(tenants, keys, newest_first)
        })
    }

    /// Gives keys the numbers that their tenants have in the memtable. New tenants get the next
    /// ones.
    fn number(
        &mut self,
        committed: &TenantTable,
        tenants: &[AskedTenant<'_>],
        keys: &mut [Key],
    ) -> Result<(), StoreError> {
        for key in keys {
            let place = key.tenant().0 as usize;
            if self.numbers[place] == UNKNOWN {
                let name = tenants[place].name;
                self.numbers[place] = self.staged.number_or_new(committed, name)?;
            }
            *key = key.with(self.numbers[place]);
        }
        Ok(())
    }

    /// Marks those of `items` that were absent. `items` must be those of the last insert.
    ///
    /// The absent keys are in `fresh`, in the order of the items. A repeated key is fresh at its
    /// first occurrence only.
    fn mark_fresh(&self, items: &[TenantItems], marks: &mut NewBits) {
        let mut fresh = self.fresh.iter().peekable();
        let groups = items.iter().filter(|group| !group.hashes.is_empty());
        let mut place = 0;
        for (group, number) in groups.zip(&self.numbers) {
            for hash in &group.hashes {
                let key = Key::new(*number, hash);
                if fresh.next_if(|next| **next == key).is_some() {
                    marks.mark(place);
                }
                place += 1;
            }
        }
    }
}

/// Removes the keys of `memtable` from `keys`. Fills `numbers` with the numbers of the tenants.
fn remove_in(
    memtable: &Memtable,
    tenants: &[AskedTenant<'_>],
    keys: &mut Vec<Key>,
    numbers: &mut Vec<TenantNumber>,
) {
    let names = tenants.iter().map(|tenant| tenant.name);
    memtable.tenants.numbers(names, UNKNOWN, numbers);
    let numbered = |key: &Key| key.with(numbers[key.tenant().0 as usize]);
    memtable.keys.remove_from(keys, numbered);
}

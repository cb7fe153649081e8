//! A memtable's part of the ledger: earliest times of ids, and totals of new ids per quarter-hour.
//!
//! Invariant: an id has a row here only if its time is earlier than in all older memtables and
//! runs. The totals are deltas: what this memtable's commits have added and subtracted.

use std::collections::BTreeMap;
use std::ops::Range;

use hashbrown::HashMap;

use super::sorting::sort_keys;
use crate::disk::run::row::RunRow;
use crate::disk::run::writer::RunWriter;
use crate::state::earliest::{Earliest, facts};
use crate::state::tenants::{TENANT_BYTES, long_name_bytes};
use crate::{Key, StoreError, TenantNumber};
use headcount_model::{ErasedTenants, GroupName, ItemHash, Quarter};

/// Memory of a total in bytes, in a tree whose nodes are half full.
const TOTAL_BYTES: usize = 36;

/// See the module documentation. The ledger has its own tenant numbers, because the memtable may
/// hold no ids of a tenant that has rows here.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    names: Vec<GroupName>,
    numbers: HashMap<GroupName, TenantNumber>,
    names_bytes: usize,
    ids: HashMap<Key, Earliest>,
    totals: BTreeMap<(TenantNumber, Quarter), i64>,
}

impl Ledger {
    /// Adds the keys of a commit, whose tenant numbers index `groups`. For each sighting or void
    /// among them (see [`facts`]), `older` has the id's earliest time in older memtables and runs.
    /// It is empty if no id has such a time.
    pub(crate) fn apply(&mut self, groups: &[GroupName], keys: &[Key], older: &[Earliest]) {
        let mut older = older.iter().copied();
        for (tenant, fact, keys) in facts(keys, |number| groups.get(number.0 as usize)) {
            // Add the tenant lazily: a group whose ids were all seen earlier, as is usual for
            // active users, stores nothing.
            let mut number = self.number(tenant.as_str());
            let mut added = 0;
            for key in keys {
                let known = older.next().unwrap_or(Earliest::NONE);
                if known <= fact {
                    continue;
                }
                let number = *number.get_or_insert_with(|| self.add_tenant(tenant.into()));
                let earliest = self.ids.entry(key.with(number)).or_insert(known);
                let add = |quarter, ids| {
                    if Earliest::at(quarter) == fact {
                        added += ids
                    } else {
                        *self.totals.entry((number, quarter)).or_default() += ids
                    }
                };
                if earliest.yields_to(fact, add) {
                    *earliest = fact;
                }
            }
            if let (Some(number), Some(quarter), 1..) = (number, fact.quarter(), added) {
                *self.totals.entry((number, quarter)).or_default() += added;
            }
        }
    }

    /// Adds the rows of another ledger.
    pub(crate) fn absorb(&mut self, other: &Self) {
        let number = |name: &GroupName| {
            let known = self.number(name.as_str());
            known.unwrap_or_else(|| self.add_tenant(name.clone()))
        };
        let numbers = Vec::from_iter(other.names.iter().map(number));
        for (key, earliest) in &other.ids {
            let key = key.with(numbers[key.tenant().0 as usize]);
            let least = self.ids.entry(key).or_insert(*earliest);
            *least = (*least).min(*earliest);
        }
        for ((number, quarter), ids) in &other.totals {
            let key = (numbers[number.0 as usize], *quarter);
            *self.totals.entry(key).or_default() += ids;
        }
    }

    pub(crate) fn number(&self, tenant: &str) -> Option<TenantNumber> {
        self.numbers.get(tenant).copied()
    }

    fn add_tenant(&mut self, name: GroupName) -> TenantNumber {
        let number = TenantNumber(self.names.len() as u32);
        self.names_bytes += 2 * TENANT_BYTES + long_name_bytes(&name);
        self.names.push(name.clone());
        self.numbers.insert(name, number);
        number
    }

    pub(crate) fn earliest(&self, number: TenantNumber, hash: &ItemHash) -> Option<Earliest> {
        self.ids.get(&Key::new(number, hash)).copied()
    }

    /// Removes the row of an id, and returns its value.
    pub(crate) fn take(&mut self, tenant: &str, hash: &ItemHash) -> Option<Earliest> {
        self.ids.remove(&Key::new(self.number(tenant)?, hash))
    }

    /// The totals of a tenant in a range of time.
    pub(crate) fn totals(
        &self,
        tenant: &str,
        Range { start, end }: Range<Quarter>,
    ) -> impl Iterator<Item = (Quarter, i64)> {
        let of_tenant = self
            .number(tenant)
            .map(|number| self.totals.range((number, start)..(number, end)));
        of_tenant
            .into_iter()
            .flatten()
            .map(|((_, quarter), ids)| (*quarter, *ids))
    }

    /// All rows, in any order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&GroupName, RunRow)> {
        let ids = self
            .ids
            .iter()
            .map(|(key, earliest)| (key.tenant(), RunRow::Id(key.hash(), *earliest)));
        let totals = self
            .totals
            .iter()
            .map(|((of, at), ids)| (*of, RunRow::Total(*at, *ids)));
        ids.chain(totals)
            .map(|(number, row)| (&self.names[number.0 as usize], row))
    }

    /// Appends the rows that `erased` does not hide to a run.
    pub(crate) fn write(
        &self,
        run: &mut RunWriter,
        erased: &ErasedTenants,
    ) -> Result<(), StoreError> {
        // A tenant has totals only if it has ids.
        let ids = sort_keys(&self.names, &Vec::from_iter(self.ids.keys().copied()));
        for (name, hashes) in ids.groups().filter(|(name, _)| !erased.hides(name)) {
            let tenant = name.as_str().as_bytes();
            let number = self.numbers[name];
            for hash in hashes {
                run.push_row(tenant, RunRow::Id(*hash, self.ids[&Key::new(number, hash)]))?;
            }
            for ((_, at), ids) in self
                .totals
                .range((number, Quarter::FIRST)..=(number, Quarter::LAST))
            {
                run.push_row(tenant, RunRow::Total(*at, *ids))?;
            }
        }
        Ok(())
    }

    /// The number of rows. In a run, a row takes about as much space as a key.
    pub(crate) fn len(&self) -> usize {
        self.ids.len() + self.totals.len()
    }

    /// Memory of its tenants, in bytes.
    pub(crate) fn names_bytes(&self) -> usize {
        self.names_bytes
    }

    /// All its memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.names_bytes + self.ids.allocation_size() + self.totals.len() * TOTAL_BYTES
    }
}

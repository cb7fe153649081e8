//! The write batch: the changes that a store has staged since its last commit, except the keys
//! themselves.
//!
//! Invariant: the numbers of new tenants continue those of the memtable, in order and without gaps.

use hashbrown::HashMap;

use headcount_model::{ErasedTenants, GroupName, Horizon, ReadingBatch};
use headcount_replication::BatchId;

use super::key_totals::KeyTotals;
use super::tenants::TenantTable;
use crate::{Key, StoreError, TenantNumber};

/// The most memory that staged readings keep between commits.
const READINGS_BYTES_KEPT: usize = 2 << 20;

/// Changes that the next commit makes: tenants that are new in the memtable, added counts, applied
/// batches.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteBatch {
    tenants: Vec<GroupName>,
    numbers: HashMap<GroupName, TenantNumber>,
    added: Vec<(TenantNumber, u64)>,
    /// The first versions of new ids. Each is a line, and its id's whole record.
    pub(crate) firsts: ReadingBatch,
    /// The other readings that change a record, in their order. They follow `firsts`.
    pub(crate) readings: ReadingBatch,
    records: Vec<(BatchId, u32)>,
    complete: Option<bool>,
    erased: ErasedTenants,
    horizon: Horizon,
}

impl WriteBatch {
    /// Returns the number of a tenant that `committed` does not have. A new tenant gets the next
    /// one.
    ///
    /// # Errors
    /// [`StoreError::TenantsExhausted`] when all numbers are taken.
    pub(crate) fn number_or_new(
        &mut self,
        committed: &TenantTable,
        group: &GroupName,
    ) -> Result<TenantNumber, StoreError> {
        if let Some(number) = self.numbers.get(group) {
            return Ok(*number);
        }
        let next = committed.len() + self.tenants.len();
        let number = TenantNumber(u32::try_from(next).map_err(|_| StoreError::TenantsExhausted)?);
        self.tenants.push(group.clone());
        self.erased.extend(group.erased());
        self.horizon = self.horizon.max(group.horizon().unwrap_or_default());
        self.numbers.insert(group.clone(), number);
        Ok(number)
    }

    /// The number of a group in `committed`, or among the new ones.
    pub(crate) fn number(&self, group: &str, committed: &TenantTable) -> Option<TenantNumber> {
        committed
            .number(group)
            .or_else(|| self.numbers.get(group).copied())
    }

    /// The name of the group with this number, committed or new.
    pub(crate) fn name<'t>(
        &'t self,
        number: TenantNumber,
        committed: &'t TenantTable,
    ) -> Option<&'t GroupName> {
        name_of(number, committed, &self.tenants)
    }

    /// Gives the tenants of `keys`, which are those of the write batch, the numbers that they have
    /// in an empty memtable. Their present numbers are those in `committed`.
    pub(crate) fn renumber(&mut self, committed: &TenantTable, keys: &mut [Key]) {
        let staged = std::mem::take(&mut self.tenants);
        self.numbers.clear();
        let mut numbers = HashMap::new();
        let mut renumber = |number: &mut TenantNumber| {
            let next = TenantNumber(numbers.len() as u32);
            let present = *number;
            *number = *numbers.entry(present).or_insert_with(|| {
                let name = name_of(present, committed, &staged);
                self.tenants.extend(name.cloned());
                next
            });
        };
        for key in keys {
            let mut number = key.tenant();
            renumber(&mut number);
            *key = key.with(number);
        }
        for (number, _) in &mut self.added {
            renumber(number);
        }
        let numbers = self.tenants.iter().cloned().zip((0..).map(TenantNumber));
        self.numbers.extend(numbers);
    }

    /// Adds to a tenant's count.
    #[inline]
    pub(crate) fn add(&mut self, number: TenantNumber, added: u64) {
        match self.added.last_mut() {
            _ if added == 0 => {}
            Some((last, sum)) if *last == number => *sum += added,
            _ => self.added.push((number, added)),
        }
    }

    /// Adds keys to the counts of their tenants.
    pub(crate) fn count_keys(&mut self, keys: &[Key]) {
        for key in keys {
            self.add(key.tenant(), 1);
        }
    }

    /// All staged readings, in their order.
    pub(crate) fn all_readings(&self) -> [&ReadingBatch; 2] {
        [&self.firsts, &self.readings]
    }

    pub(crate) fn has_readings(&self) -> bool {
        self.all_readings().iter().any(|it| !it.is_empty())
    }

    /// Whether any staged reading [is provisional](ReadingBatch::has_provisional).
    pub(crate) fn has_provisional(&self) -> bool {
        self.all_readings().iter().any(|it| it.has_provisional())
    }

    /// Records an applied batch.
    pub(crate) fn record(&mut self, id: BatchId, checksum: u32) {
        self.records.push((id, checksum));
    }

    /// Sets whether the store is complete.
    pub(crate) fn set_complete(&mut self, complete: bool) {
        self.complete = Some(complete);
    }

    /// New tenants, in order of their numbers, which continue those of the memtable.
    pub(crate) fn tenants(&self) -> &[GroupName] {
        &self.tenants
    }

    /// Added counts, in any order. Several entries of one tenant add up.
    pub(crate) fn added(&self) -> impl Iterator<Item = (TenantNumber, u64)> {
        self.added.iter().copied()
    }

    /// Added counts with the names of the tenants, which `committed` has by now.
    pub(crate) fn added_by_name<'t>(
        &'t self,
        committed: &'t TenantTable,
    ) -> impl Iterator<Item = (&'t GroupName, u64)> {
        let name = |number: TenantNumber| committed.names().get(number.0 as usize);
        self.added()
            .filter_map(move |(number, added)| Some((name(number)?, added)))
    }

    /// The totals of the added keys. Their groups must already be in `committed`.
    pub(crate) fn added_totals(&self, committed: &TenantTable) -> KeyTotals {
        if committed.has_other_kinds() {
            KeyTotals::of(self.added_by_name(committed))
        } else {
            // With only ids, there is no need to check the kind of each group.
            KeyTotals::of_ids(self.added().map(|(_, added)| added).sum())
        }
    }

    /// The tenants that this batch erases.
    pub(crate) fn erased(&self) -> &ErasedTenants {
        &self.erased
    }

    /// The greatest horizon that this batch adds.
    pub(crate) fn horizon(&self) -> Horizon {
        self.horizon
    }

    /// Whether inserts drop the keys of a group, because its tenant is erased here or in
    /// `committed`. That includes a second mark.
    #[inline]
    pub(crate) fn drops(&self, committed: &ErasedTenants, group: &GroupName) -> bool {
        let has =
            |erased: &ErasedTenants| !erased.is_empty() && erased.contains(group.tenant().as_str());
        (has(committed) || has(&self.erased)) && group.horizon().is_none()
    }

    /// Applied batches with their checksums, in the order in which they were applied.
    pub(crate) fn records(&self) -> &[(BatchId, u32)] {
        &self.records
    }

    /// The new completeness, if it changes.
    pub(crate) fn complete(&self) -> Option<bool> {
        self.complete
    }

    /// Whether the write batch is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.added.is_empty()
            && !self.has_readings()
            && self.records.is_empty()
            && self.complete.is_none()
    }

    /// Empties the write batch. Its memory is kept for the next one.
    pub(crate) fn clear(&mut self) {
        self.tenants.clear();
        self.numbers.clear();
        self.added.clear();
        for readings in [&mut self.firsts, &mut self.readings] {
            readings.clear();
            if readings.memory_bytes() > READINGS_BYTES_KEPT {
                readings.shrink_to_fit();
            }
        }
        self.records.clear();
        self.complete = None;
        self.erased = ErasedTenants::default();
        self.horizon = Horizon::NONE;
    }
}

/// The name of a tenant, which is in the memtable or among the `staged` ones.
fn name_of<'t>(
    number: TenantNumber,
    committed: &'t TenantTable,
    staged: &'t [GroupName],
) -> Option<&'t GroupName> {
    let names = committed.names();
    let at = number.0 as usize;
    let new = || staged.get(at.checked_sub(names.len())?);
    names.get(at).or_else(new)
}

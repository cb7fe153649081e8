//! Verification of counts: counts the stored items of every tenant and compares the result with the
//! stored count.
//!
//! Invariant: it only reads. Memory does not depend on the number of tenants, unless their counts
//! are wrong.

use crate::util::hash::{STORED_SEEDS, fold, name_hash};
use crate::{GroupCount, Snapshot, StoreError, StoreReader};
use headcount_model::{
    GroupKind, GroupName, Horizon, ItemHash, Partition, Partitioning, ReadingBatch, TenantItems,
    reading_name,
};

/// A tenant with a stored count that is not the number of its stored items.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The name of the group. Use [`GroupName::tenant`] to get its tenant.
    pub tenant: GroupName,
    /// The stored count.
    pub stored: u64,
    /// The number of stored items.
    pub recounted: u64,
}

/// The result of a recount.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recount {
    /// Number of tenants with items or readings.
    pub tenants: u64,
    /// Number of items: the ids less the voids.
    pub items: u64,
    /// Number of ids read, voided or not. Those of erased tenants are not read.
    pub ids: u64,
    /// Number of voids read.
    pub voids: u64,
    /// Number of marks read.
    pub marks: u64,
    /// Number of keys of horizons read.
    pub horizons: u64,
    /// The greatest of these horizons.
    pub horizon: Horizon,
    /// Number of sightings read, which are not items.
    pub sightings: u64,
    /// Number of ids of readings, voided or not.
    pub reading_ids: u64,
    /// A checksum of all keys and readings, to compare stores: the sum of a hash of each. It
    /// depends neither on their order nor on how they are divided among partitions, so it leaves
    /// out marks and horizons. An expired reading counts as its stub, purged or not.
    pub checksum: u64,
    /// Number of items that belong to another partition than the store's.
    pub misplaced: u64,
    /// Number of keys that lack their id. A recount leaves it to
    /// [`count_orphans`](crate::disk::count_orphans), which reads them once more.
    pub orphans: u64,
    /// Whether the totals of new ids or meters differ from the keys and records that they are
    /// derived from. A recount leaves that to [`is_ledger_right`](crate::disk::is_ledger_right).
    pub is_ledger_wrong: bool,
    /// All tenants with a difference, ascending.
    pub differences: Vec<Difference>,
}

impl Recount {
    /// Whether nothing is wrong.
    pub fn is_right(&self) -> bool {
        self.differences.is_empty()
            && self.misplaced == 0
            && self.orphans == 0
            && !self.is_ledger_wrong
    }

    /// Number of keys of all kinds that were read.
    pub fn keys(&self) -> u64 {
        self.ids + self.reading_ids + self.sightings + self.voids + self.marks + self.horizons
    }

    /// Adds items that were read from the store of `partition`.
    pub fn add(
        &mut self,
        items: &TenantItems,
        (partition, partitioning): (Partition, Partitioning),
    ) {
        let tenant = items.tenant.as_str();
        let of_name = name_hash(tenant, STORED_SEEDS);
        let of_tenant = partitioning.of_tenant(tenant);
        let kind = items.tenant.kind();
        let keys = items.hashes.len() as u64;
        self.horizon = self.horizon.max(items.tenant.horizon().unwrap_or_default());
        match kind {
            GroupKind::Horizon => self.horizons += keys,
            GroupKind::Mark => self.marks += keys,
            GroupKind::Voids => self.voids += keys,
            GroupKind::Sightings => self.sightings += keys,
            GroupKind::ReadingIds => self.reading_ids += keys,
            GroupKind::Ids => self.ids += keys,
        }
        self.items = self.ids.saturating_sub(self.voids);
        for hash in &items.hashes {
            self.misplaced += u64::from(of_tenant.of(hash) != partition);
            if !matches!(kind, GroupKind::Horizon | GroupKind::Mark) {
                self.add_to_checksum(of_name, hash);
            }
        }
    }

    /// Like [`Self::add`], for readings.
    pub fn add_readings(
        &mut self,
        readings: &ReadingBatch,
        (partition, partitioning): (Partition, Partitioning),
    ) {
        for (tenant, row) in readings.iter() {
            let of_tenant = partitioning.of_tenant(tenant.as_str());
            self.misplaced += u64::from(of_tenant.of(&row.hash) != partition);
            let name = reading_name(tenant, &row);
            self.add_to_checksum(name_hash(&name, STORED_SEEDS), &row.hash);
        }
    }

    fn add_to_checksum(&mut self, of_name: u64, hash: &ItemHash) {
        let [a, b, c, d, rest @ ..] = hash.0;
        let head = u64::from(u32::from_le_bytes([a, b, c, d]));
        let of_key = fold(head ^ of_name, u64::from_le_bytes(rest));
        self.checksum = self.checksum.wrapping_add(of_key);
    }
}

/// Recounts every tenant of the reader's last commit.
///
/// # Errors
/// When the disk cannot be read. For a damaged file, the error has the path and the offset.
pub fn recount(reader: &impl StoreReader) -> Result<Recount, StoreError> {
    recount_part(reader, (Partition(0), Partitioning::SINGLE))
}

/// Does the same as [`recount`] for a store that has one partition of a service.
///
/// # Errors
/// The same as those of `recount`.
pub fn recount_part(
    reader: &impl StoreReader,
    part: (Partition, Partitioning),
) -> Result<Recount, StoreError> {
    let Snapshot {
        committed,
        mut items,
        readings,
        counts,
    } = reader.snapshot()?;
    let mut counts = counts()?;
    let mut report = Recount::default();
    let second_pass = (committed.reading_ids() > 0).then(|| (reader.snapshot()?.counts)());
    let mut tenants = TenantTally::new(second_pass.transpose()?.into_iter().flatten());
    let mut next_items = items.next().transpose()?;
    let mut stored = counts.next().transpose()?;
    while next_items.is_some() || stored.is_some() {
        // The next tenant that has items or a count.
        let of_items = next_items.as_ref().map(|items| &items.tenant);
        let of_counts = stored.as_ref().map(|(group, _)| group);
        let Some(group) = of_items.into_iter().chain(of_counts).min().cloned() else {
            break;
        };
        let mut recounted = 0;
        while let Some(keys) = next_items.take_if(|items| items.tenant == group) {
            report.add(&keys, part);
            recounted += keys.hashes.len() as u64;
            next_items = items.next().transpose()?;
        }
        let mut known = 0;
        if let Some((_, count)) = stored.take_if(|(known, _): &mut GroupCount| *known == group) {
            known = count;
            stored = counts.next().transpose()?;
        }
        report.tenants += u64::from(tenants.is_new(&group)?);
        if known != recounted {
            report.differences.push(Difference {
                tenant: group,
                stored: known,
                recounted,
            });
        }
    }
    for some in readings {
        report.add_readings(&some?, part);
    }
    Ok(report)
}

/// Finds each tenant once among ascending groups, in constant memory. All groups of readings sort
/// before all groups of ids, so a second pass over the groups finds the tenants that have both.
pub(crate) struct TenantTally<I> {
    second_pass: I,
    /// The last group of the second pass.
    reached: Option<GroupName>,
    has_readings: bool,
}

impl<I: Iterator<Item = Result<GroupCount, StoreError>>> TenantTally<I> {
    pub(crate) fn new(second_pass: I) -> Self {
        Self {
            second_pass,
            reached: None,
            has_readings: false,
        }
    }

    /// Whether `group` is its tenant's first group of reading ids or item ids.
    pub(crate) fn is_new(&mut self, group: &GroupName) -> Result<bool, StoreError> {
        if group.kind() == GroupKind::ReadingIds {
            self.has_readings = true;
            return Ok(true);
        }
        if !(self.has_readings && group.is_ids()) {
            return Ok(group.is_ids());
        }
        let readings = Some(GroupName::of_reading_ids(group.tenant()));
        while self.reached < readings
            && let Some((next, _)) = self.second_pass.next().transpose()?
        {
            self.reached = Some(next);
        }
        Ok(self.reached != readings)
    }
}

/// The most items sampled per group.
const SAMPLED_MAX: usize = 256;

/// The probability of mistaking a store for a finer partition is below `2^-CERTAINTY_BITS`.
const CERTAINTY_BITS: f64 = 64.0;

/// Detects a store whose items all fall into one partition of a finer partitioning, and are too
/// many for that to be chance. Such a store lacks the rest of the partition that it claims to hold.
///
/// # Errors
/// When the disk cannot be read.
pub fn finer_part(
    reader: &impl StoreReader,
    partitioning: Partitioning,
) -> Result<Option<(Partition, Partitioning)>, StoreError> {
    let finer = (partitioning.count() + 1..).map_while(Partitioning::new);
    let mut candidates = Vec::from_iter(finer.map(|partitioning| (None, partitioning)));
    let mut sampled = 0;
    for group in reader.snapshot()?.items {
        let group = group?;
        let sample = group
            .hashes
            .iter()
            .step_by(group.hashes.len() / SAMPLED_MAX + 1);
        // An id's other keys always share its partition, so they are not independent samples.
        if matches!(group.kind(), GroupKind::Ids | GroupKind::ReadingIds) {
            sampled += sample.len();
        }
        candidates.retain_mut(|(partition, finer)| {
            let of_tenant = finer.of_tenant(group.tenant.as_str());
            let mut found = sample.clone().map(|hash| of_tenant.of(hash));
            found.all(|actual| actual == *partition.get_or_insert(actual))
        });
        if candidates.is_empty() {
            break;
        }
    }
    Ok(candidates.pop().and_then(|(partition, finer)| {
        let bits = (f64::from(finer.count()) / f64::from(partitioning.count())).log2();
        (sampled as f64 * bits > CERTAINTY_BITS).then_some((partition?, finer))
    }))
}

#[cfg(test)]
mod tests {
    use headcount_model::{ItemHash, Quarter, TenantName};

    use super::*;

    #[test]
    fn a_recount_keeps_sightings_apart_from_items() {
        let name = TenantName::new("a").expect("valid");
        let groups = [name.sightings(Quarter::LAST), name.into()];
        let mut found = Recount::default();
        for (group, ids) in groups.into_iter().zip([&["1"][..], &["1", "2"]]) {
            let hashes = ids.iter().map(|id| ItemHash::of_id(id)).collect();
            let whole = (Partition(0), Partitioning::SINGLE);
            found.add(
                &TenantItems {
                    tenant: group,
                    hashes,
                },
                whole,
            );
        }
        assert_eq!((found.items, found.sightings), (2, 1));
    }
}

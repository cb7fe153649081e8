//! The readings of any tenants, in their order of arrival: of a post, a batch or a commit.
//!
//! Invariant: a row that has the text of an id has that text's hash, and a void has no text. Files
//! store either the text or the hash, so a mismatch would corrupt their sort order.

use std::ops::Range;

use smallvec::SmallVec;

use super::chunk::wide;
use super::dictionary::Dictionary;
use crate::items::name_order::each_ascending;
use crate::{
    CheckedTenant, Chunk, ChunkRow, ITEM_HASH_BYTES, ItemHash, Precedence, Version, meters_of,
};

/// Rows of readings, each with its tenant.
#[derive(Debug, Clone, Default)]
pub struct ReadingBatch {
    pub(super) chunk: Chunk,
    /// For each row, the number of its tenant.
    pub(super) owners: Vec<u32>,
    /// Numbers the tenants in the order of their first rows.
    tenants: Dictionary,
    names: String,
}

/// What a reading costs.
#[derive(Debug, Clone, Copy)]
pub struct ReadingSize {
    /// The most bytes that it takes in an [encoded](ReadingBatch::encode) batch.
    pub bytes: usize,
    /// About half the peak memory needed to commit it, in bytes. This can be thousands of times its
    /// size in a post. Excludes the id, which the size of a request body already limits.
    pub weight: usize,
    /// Whether it is a void or has a revision, and so is meant to replace a stored reading.
    pub replaces: bool,
}

/// The rows of a batch, tenant by tenant.
pub struct RowsByTenant<'b> {
    /// Ascending, each with its part of `indexes`.
    tenants: SmallVec<(CheckedTenant<'b>, Range<u32>), 1>,
    indexes: SmallVec<u32, 4>,
}

impl<'b> RowsByTenant<'b> {
    /// Each tenant, ascending, with the ascending indexes of its rows.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (CheckedTenant<'b>, &[u32])> {
        (self.tenants.iter()).map(|(tenant, range)| (*tenant, &self.indexes[wide(range)]))
    }
}

impl ReadingBatch {
    /// A batch without readings.
    pub const fn new() -> Self {
        Self {
            chunk: Chunk::new(),
            owners: Vec::new(),
            tenants: Dictionary::new(),
            names: String::new(),
        }
    }

    /// The number of readings.
    #[inline]
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether there are no readings.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// The rows, without their tenants.
    #[inline]
    pub fn chunk(&self) -> &Chunk {
        &self.chunk
    }

    /// The reading with this index.
    #[inline]
    pub fn get(&self, at: usize) -> (CheckedTenant<'_>, ChunkRow<'_>) {
        (self.tenant(self.owners[at] as usize), self.chunk.row(at))
    }

    /// All readings, in their order.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (CheckedTenant<'_>, ChunkRow<'_>)> {
        (0..self.len()).map(|at| self.get(at))
    }

    #[inline]
    fn tenant(&self, number: usize) -> CheckedTenant<'_> {
        CheckedTenant(&self.names[wide(self.tenants.range(number))])
    }

    #[inline]
    pub(super) fn tenant_bytes(&self, number: u32) -> &[u8] {
        &self.names.as_bytes()[wide(self.tenants.range(number as usize))]
    }

    /// The distinct tenants, in the order of their first rows.
    pub fn tenants(&self) -> impl ExactSizeIterator<Item = CheckedTenant<'_>> {
        (0..self.tenants.len()).map(|number| self.tenant(number))
    }

    /// For each reading, the index of its tenant among the [tenants](Self::tenants).
    pub(crate) fn owners(&self) -> &[u32] {
        &self.owners
    }

    /// Each series of adjacent rows that have the same tenant.
    pub fn series(&self) -> impl Iterator<Item = (CheckedTenant<'_>, Range<usize>)> + Clone {
        self.owners.chunk_by(u32::eq).scan(0, |end, alike| {
            let start = std::mem::replace(end, *end + alike.len());
            Some((self.tenant(alike[0] as usize), start..*end))
        })
    }

    /// Sorts the indexes of the rows by tenant.
    pub fn by_tenant(&self) -> RowsByTenant<'_> {
        let mut counts = SmallVec::<u32, 4>::from_iter(self.tenants().map(|_| 0));
        for owner in &self.owners {
            counts[*owner as usize] += 1;
        }
        let names = SmallVec::<_, 1>::from_iter(self.tenants().map(CheckedTenant::as_str));
        let mut tenants = SmallVec::with_capacity(names.len());
        let mut next_places = counts.clone();
        let mut end = 0;
        each_ascending(&names, |same| {
            let number = same[0];
            next_places[number] = end;
            end += counts[number];
            tenants.push((self.tenant(number), next_places[number]..end));
        });
        let mut indexes = SmallVec::from_iter(self.owners.iter().map(|_| 0));
        for (index, owner) in (0..).zip(&self.owners) {
            let place = &mut next_places[*owner as usize];
            indexes[*place as usize] = index;
            *place += 1;
        }
        RowsByTenant { tenants, indexes }
    }

    /// The size of each reading.
    pub fn sizes(&self) -> impl Iterator<Item = ReadingSize> {
        let meters = self.chunk.shapes().map(|shape| meters_of(shape).count());
        let meters = SmallVec::<_, 2>::from_iter(meters);
        let slots = self.chunk.slots().iter().enumerate();
        slots.map(move |(at, slot)| self.size(at, meters[slot.shape as usize]))
    }

    /// The size of a reading that has so many `meters`. Reads no text.
    #[inline]
    pub(super) fn size(&self, at: usize, meters: usize) -> ReadingSize {
        /// The most bytes of the numbers and lengths in an encoded row.
        const NUMBERS_BYTES: usize = 36;
        /// Half the memory of a version or a line, excluding labels and amounts.
        const ROW_BYTES: usize = 80;
        let slot = &self.chunk.slots()[at];
        let tenant = self.tenants.range(self.owners[at] as usize);
        let labels = tenant.len() + self.chunk.shape_bytes(slot.shape).len() + slot.texts.len();
        let amounts = slot.amounts.len();
        ReadingSize {
            bytes: NUMBERS_BYTES + labels + slot.id.len().max(ITEM_HASH_BYTES) + amounts,
            weight: (1 + meters) * (ROW_BYTES + labels + 2 * amounts),
            replaces: meters == 0 || slot.revision > 0,
        }
    }

    /// The bytes that it has allocated.
    pub fn memory_bytes(&self) -> usize {
        self.chunk.memory_bytes()
            + self.owners.capacity() * size_of::<u32>()
            + self.tenants.memory_bytes()
            + self.names.capacity()
    }

    /// Whether any reading [is provisional](Version::is_provisional).
    pub fn has_provisional(&self) -> bool {
        let may_be = |shape: &str| {
            let (_, names) = shape.split_once('/').unwrap_or_default();
            Precedence::of(0, names).is_provisional()
        };
        self.chunk.shapes().any(may_be)
            && (self.chunk.rows()).any(|row| row.precedence().is_provisional())
    }

    /// Appends a row, which must be valid.
    #[inline]
    pub fn push(&mut self, tenant: CheckedTenant<'_>, row: &ChunkRow<'_>) {
        let name = tenant.as_str();
        let previous = self.owners.last().copied();
        let same = previous.filter(|number| self.tenant_bytes(*number) == name.as_bytes());
        let owner = same.unwrap_or_else(|| self.tenants.intern(&mut self.names, name) as u32);
        self.owners.push(owner);
        self.chunk.push(row);
    }

    /// Appends a version. `id` must be valid or empty, and is dropped unless it has `hash`.
    pub fn add(&mut self, tenant: CheckedTenant<'_>, hash: ItemHash, id: &str, version: &Version) {
        let has_id = !id.is_empty() && !version.is_void() && ItemHash::of_id(id) == hash;
        let id = if has_id { id } else { "" };
        self.push(tenant, &ChunkRow::new(hash, id, version, &mut Vec::new()));
    }

    /// Makes room for as many more readings as `other` has.
    pub fn reserve_for(&mut self, other: &Self) {
        self.chunk.reserve_for(&other.chunk);
        self.owners.reserve(other.len());
    }

    /// Frees the room for further readings.
    pub fn shrink_to_fit(&mut self) {
        self.chunk.shrink_to_fit();
        self.owners.shrink_to_fit();
        self.tenants.shrink_to_fit();
        self.names.shrink_to_fit();
    }

    /// Removes all readings, and keeps the memory.
    pub fn clear(&mut self) {
        self.chunk.clear();
        self.owners.clear();
        self.tenants.clear();
        self.names.clear();
    }
}

impl PartialEq for ReadingBatch {
    fn eq(&self, other: &Self) -> bool {
        let [one, other] =
            [self, other].map(|batch| batch.iter().map(|(tenant, row)| (tenant.as_str(), row)));
        one.eq(other)
    }
}

impl Eq for ReadingBatch {}

impl<'r> Extend<(CheckedTenant<'r>, ChunkRow<'r>)> for ReadingBatch {
    fn extend<I: IntoIterator<Item = (CheckedTenant<'r>, ChunkRow<'r>)>>(&mut self, readings: I) {
        (readings.into_iter()).for_each(|(tenant, row)| self.push(tenant, &row));
    }
}

impl<'r> FromIterator<(CheckedTenant<'r>, ChunkRow<'r>)> for ReadingBatch {
    fn from_iter<I: IntoIterator<Item = (CheckedTenant<'r>, ChunkRow<'r>)>>(readings: I) -> Self {
        let mut batch = Self::new();
        batch.extend(readings);
        batch
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Decimal, TenantName};

    /// Batches with voids, missing ids, long dimensions, and more tenants and shapes than a
    /// dictionary lists.
    pub(crate) fn batches() -> impl Strategy<Value = ReadingBatch> {
        let amount = "-?[0-2](\\.[05]{1,2})?|9{21}".prop_map(|text| Decimal::value(&text));
        let values = prop::collection::btree_map("[aé]{1,2}", amount, 0..4);
        let texts = prop::collection::btree_map("[aé]{1,2}", "[,/\u{1}]|é{256}", 0..4);
        let rank = (prop_oneof![0..2_u64, Just(i64::MAX as u64)], 0..1_u64 << 41);
        let reading = ("t[a-fé]{0,2}", 0..12_u8, any::<bool>(), rank, values, texts);
        prop::collection::vec(reading, 0..40).prop_map(|readings| {
            let mut batch = ReadingBatch::new();
            for (tenant, id, has_id, rank, values, texts) in readings {
                let values = values
                    .into_iter()
                    .filter_map(|(name, it)| Some((name, it.ok()?)));
                let mut values = Vec::from_iter(values);
                let version = Version::new(rank, &mut values, &mut Vec::from_iter(texts));
                let tenant = TenantName::new(&tenant).expect("valid");
                let id = format!("é{id}");
                let text = if has_id { &id } else { "another" };
                let version = version.unwrap_or_else(|_| Version::void());
                batch.add(tenant.tenant(), ItemHash::of_id(&id), text, &version);
            }
            batch
        })
    }

    proptest! {
        #[test]
        fn rows_by_tenant_are_a_stable_sort(batch in batches()) {
            let mut expected = Vec::from_iter(batch.iter().map(|it| it.0.as_str()).zip(0..));
            expected.sort_by_key(|(tenant, _)| *tenant);
            let sorted = batch.by_tenant();
            let found = sorted.iter().flat_map(|(tenant, indexes)| {
                indexes.iter().map(move |index| (tenant.as_str(), *index))
            });
            prop_assert_eq!(Vec::from_iter(found), expected);
            prop_assert_eq!(sorted.iter().len(), batch.tenants().len());
        }

        #[test]
        fn an_id_is_kept_only_with_its_hash(batch in batches()) {
            for (_, row) in batch.iter().filter(|(_, row)| !row.id.is_empty()) {
                prop_assert!(!row.is_void() && ItemHash::of_id(row.id) == row.hash);
            }
        }
    }
}

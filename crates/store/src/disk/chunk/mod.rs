//! A chunk: a few hundred rows of readings. Memtables and runs both use chunks for records
//! (versions by id), lines (signed entries by time) and summaries (sums of lines). A chunk belongs
//! to one tenant, unless small tenants share it in a run (`sharers`).
//!
//! Invariant: a row has one amount per meter and one text per dimension of its shape (the names of
//! its meters and dimensions). A summary has several amounts per meter.
//!
//! In memory a [`Chunk`] is a list of rows, which commits and merges append to. On disk it has one
//! column per dimension (`dimensions`, `codec`), and a query decodes only the columns that it names
//! (`projection`).

pub(crate) mod amounts;
pub(crate) mod codec;
mod dictionary;
pub(crate) mod dimensions;
pub(crate) mod entries;
mod legacy;
mod numbers;
pub(crate) mod pointers;
pub(crate) mod projection;
pub(crate) mod record;
pub(crate) mod rows;
pub(crate) mod sharers;
pub(crate) mod stored_record;
pub(crate) mod summary;
pub(crate) mod texts;

use std::cmp::Ordering;
use std::ops::Range;

use self::dictionary::Dictionary;
use headcount_model::{
    Decimal, ITEM_ID_CHARS_MAX, ItemHash, Labels, Precedence, Version, VersionParts, names_in,
    texts_in,
};

/// The maximum size of an id.
const ID_BYTES_MAX: usize = 4 * ITEM_ID_CHARS_MAX;
/// Rows share the texts of their dimensions if these are equal and at least this long. The search
/// costs more than copying a shorter text, such as eight short values with a UUID and a trace id.
const SHARED_BYTES_MIN: usize = 192;

/// The hash of rows that have none, or whose hash was not decoded.
pub(crate) const NO_HASH: ItemHash = ItemHash([0; _]);

/// What the rows of a chunk are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkKind {
    /// Versions, sorted by the hash of their id.
    Record,
    /// List entries with a sign (+1 adds, -1 cancels), sorted by time and hash.
    Line,
    /// [Sums of lines](summary), sorted by time.
    Summary,
    /// [The times of first versions](pointers), sorted by hash. Only runs have them.
    Pointer,
}

/// The sort key of a row. Records sort by hash alone, so their `time_ms` is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SortKey {
    pub(crate) time_ms: u64,
    pub(crate) hash: ItemHash,
}

impl Ord for SortKey {
    /// The same order as `#[derive(Ord)]`, without calling `memcmp`.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let numbers = |key: &Self| {
            let [head @ .., a, b, c, d] = key.hash.0;
            (
                key.time_ms,
                u64::from_be_bytes(head),
                u32::from_be_bytes([a, b, c, d]),
            )
        };
        numbers(self).cmp(&numbers(other))
    }
}

impl PartialOrd for SortKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl SortKey {
    pub(crate) const MIN: Self = Self::first_at(0);

    pub(crate) const fn first_at(time_ms: u64) -> Self {
        Self {
            time_ms,
            hash: NO_HASH,
        }
    }

    pub(crate) const fn last_at(time_ms: u64) -> Self {
        Self {
            time_ms,
            hash: ItemHash([u8::MAX; _]),
        }
    }

    #[inline]
    pub(crate) fn of(kind: ChunkKind, time_ms: u64, hash: ItemHash) -> Self {
        let time_ms = if kind == ChunkKind::Record {
            0
        } else {
            time_ms
        };
        Self { time_ms, hash }
    }
}

/// The meters of a shape.
#[inline]
pub(crate) fn meters_of(shape: &str) -> impl Iterator<Item = &str> + Clone {
    names_in(shape.split_once('/').unwrap_or_default().0)
}

/// The dimension names of a shape.
#[inline]
pub(crate) fn names_of(shape: &str) -> impl Iterator<Item = &str> + Clone {
    names_in(shape.split_once('/').unwrap_or_default().1)
}

/// A row of a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChunkRow<'c> {
    pub(crate) hash: ItemHash,
    /// Empty if only the hash is known.
    pub(crate) id: &'c str,
    /// The names of its meters and dimensions: `meters/names`. Empty for a void.
    pub(crate) shape: &'c str,
    /// The values of its dimensions; see [`headcount_model::texts_in`].
    pub(crate) texts: &'c str,
    pub(crate) revision: u64,
    pub(crate) time_ms: u64,
    /// Its packed [`amounts`].
    pub(crate) amounts: &'c [u8],
    /// 1, or -1 for a line that cancels another; in a summary, the sum of its lines' counts.
    pub(crate) count: i64,
    /// Whether this line is the first version of its id, and so also a row of the id's record.
    pub(crate) is_first: bool,
}

impl<'c> ChunkRow<'c> {
    /// Builds the row of a version. Overwrites `buffer` with the packed amounts.
    #[inline]
    pub(crate) fn new(
        hash: ItemHash,
        id: &'c str,
        version: &'c Version,
        buffer: &'c mut Vec<u8>,
    ) -> Self {
        Self::of_parts(hash, id, version.parts(), buffer)
    }

    /// Like `new`, for the parts of a version.
    #[inline]
    fn of_parts(
        hash: ItemHash,
        id: &'c str,
        parts: VersionParts<'c>,
        buffer: &'c mut Vec<u8>,
    ) -> Self {
        buffer.clear();
        for value in parts.amounts() {
            amounts::put(buffer, value);
        }
        Self {
            hash,
            id,
            shape: parts.shape(),
            texts: parts.texts,
            revision: parts.revision,
            time_ms: parts.time_ms,
            amounts: buffer,
            count: 1,
            is_first: false,
        }
    }

    /// The order of the rows' [versions](Version), without building them. Neither may be a void.
    fn cmp_versions(&self, other: &ChunkRow<'_>) -> Ordering {
        (other.precedence().cmp(&self.precedence()))
            .then(self.time_ms.cmp(&other.time_ms))
            .then_with(|| self.values().cmp(other.values()))
            .then_with(|| self.dimensions().cmp(other.dimensions()))
    }

    #[inline]
    pub(crate) fn labels(&self) -> Labels<'c> {
        let (meters, names) = self.shape.split_once('/').unwrap_or_default();
        Labels {
            meters,
            names,
            texts: self.texts,
        }
    }

    fn precedence(&self) -> Precedence {
        Precedence::of(self.revision, self.labels().names)
    }

    fn values(&self) -> impl Iterator<Item = (&str, Decimal)> {
        meters_of(self.shape).zip(amounts::all(self.amounts))
    }

    fn dimensions(&self) -> impl Iterator<Item = (&str, &str)> {
        names_of(self.shape).zip(texts_in(self.texts))
    }

    pub(crate) fn version(&self) -> Version {
        let values = amounts::all(self.amounts);
        Version::from_shape(
            (self.shape, self.texts),
            self.revision,
            self.time_ms,
            values,
        )
    }

    /// The version with only the meters that satisfy `is_kept`; `None` if no meter does.
    #[inline]
    pub(crate) fn version_in(
        &self,
        is_kept: impl Fn(&str) -> bool,
        buffer: &mut String,
    ) -> Option<Version> {
        let labels = (self.shape, self.texts);
        let rank = (self.revision, self.time_ms);
        Version::from_shape_in(labels, rank, amounts::all(self.amounts), is_kept, buffer)
    }
}

/// A row whose texts and amounts are ranges in its chunk.
#[derive(Debug, Clone)]
struct Slot {
    hash: ItemHash,
    /// An index of the chunk's shapes.
    shape: u32,
    time_ms: u64,
    revision: u64,
    count: i64,
    is_first: bool,
    amounts: Range<u32>,
    id: Range<u32>,
    texts: Range<u32>,
}

/// See the module documentation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chunk {
    slots: Vec<Slot>,
    /// The distinct shapes, and the distinct long dimensions.
    shapes: Dictionary,
    shared: Dictionary,
    /// Shapes, dimensions and ids.
    texts: String,
    amounts: Vec<u8>,
}

#[inline]
fn wide(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

impl Chunk {
    pub(crate) fn with_capacity(rows: usize, text_bytes: usize, amount_bytes: usize) -> Self {
        Self {
            slots: Vec::with_capacity(rows),
            texts: String::with_capacity(text_bytes),
            amounts: Vec::with_capacity(amount_bytes),
            ..Self::default()
        }
    }

    /// An empty chunk with room for as many similar rows as this one has.
    pub(crate) fn successor(&self) -> Self {
        let with_slack = |bytes: usize| bytes + bytes / 16;
        Self::with_capacity(
            self.len(),
            with_slack(self.texts.len()),
            with_slack(self.amounts.len()),
        )
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The bytes of its texts and amounts.
    #[inline]
    pub(crate) fn content_bytes(&self) -> usize {
        self.texts.len() + self.amounts.len()
    }

    /// The bytes that it has allocated.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.slots.capacity() * size_of::<Slot>()
            + self.shapes.memory_bytes()
            + self.shared.memory_bytes()
            + self.texts.capacity()
            + self.amounts.capacity()
    }

    #[inline]
    pub(crate) fn row(&self, at: usize) -> ChunkRow<'_> {
        let slot = &self.slots[at];
        ChunkRow {
            hash: slot.hash,
            id: &self.texts[wide(&slot.id)],
            shape: self.shape(slot.shape as usize),
            texts: &self.texts[wide(&slot.texts)],
            revision: slot.revision,
            time_ms: slot.time_ms,
            amounts: &self.amounts[wide(&slot.amounts)],
            count: slot.count,
            is_first: slot.is_first,
        }
    }

    pub(crate) fn rows(&self) -> impl DoubleEndedIterator<Item = ChunkRow<'_>> {
        (0..self.len()).map(|at| self.row(at))
    }

    #[inline]
    pub(crate) fn key(&self, kind: ChunkKind, at: usize) -> SortKey {
        SortKey::of(kind, self.slots[at].time_ms, self.slots[at].hash)
    }

    #[inline]
    pub(crate) fn time_ms(&self, at: usize) -> u64 {
        self.slots[at].time_ms
    }

    /// The sort keys of the lines that are first versions.
    pub(crate) fn first_versions(&self) -> impl Iterator<Item = SortKey> {
        let first = self.slots.iter().filter(|slot| slot.is_first);
        first.map(|slot| SortKey::of(ChunkKind::Line, slot.time_ms, slot.hash))
    }

    /// Its distinct shapes.
    fn shapes(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        (0..self.shapes.len()).map(|index| self.shape(index))
    }

    #[inline]
    fn shape(&self, index: usize) -> &str {
        &self.texts[wide(self.shapes.range(index))]
    }

    /// The signed number of values in a chunk of lines.
    pub(crate) fn values(&self) -> i64 {
        let meters =
            numbers::Short::from_iter(self.shapes().map(|shape| meters_of(shape).count() as i64));
        let values = |slot: &Slot| slot.count.wrapping_mul(meters[slot.shape as usize]);
        self.slots.iter().map(values).fold(0, i64::wrapping_add)
    }

    /// The number of leading rows whose keys satisfy `is_before`. The chunk must be sorted.
    pub(crate) fn partition_point(
        &self,
        kind: ChunkKind,
        is_before: impl Fn(SortKey) -> bool,
    ) -> usize {
        self.partition_point_in(0..self.len(), kind, is_before)
    }

    /// The first of the sorted `rows` whose key does not satisfy `is_before`, or their end.
    pub(crate) fn partition_point_in(
        &self,
        rows: Range<usize>,
        kind: ChunkKind,
        is_before: impl Fn(SortKey) -> bool,
    ) -> usize {
        let key = |slot: &Slot| SortKey::of(kind, slot.time_ms, slot.hash);
        rows.start + self.slots[rows].partition_point(|slot| is_before(key(slot)))
    }

    #[inline]
    pub(crate) fn push(&mut self, row: &ChunkRow<'_>) {
        let shape = self.index_of(row.shape);
        let texts = self.share_texts(row.texts);
        let id = self.push_text(row.id);
        let start = self.amounts.len() as u32;
        self.amounts.extend_from_slice(row.amounts);
        self.slots.push(Slot {
            hash: row.hash,
            shape,
            time_ms: row.time_ms,
            revision: row.revision,
            count: row.count,
            is_first: row.is_first,
            amounts: start..self.amounts.len() as u32,
            id,
            texts,
        });
    }

    #[inline]
    fn push_text(&mut self, text: &str) -> Range<u32> {
        let start = self.texts.len() as u32;
        self.texts.push_str(text);
        start..self.texts.len() as u32
    }

    /// Stores the dimensions of the next row, unless another row has the same long ones.
    #[inline]
    fn share_texts(&mut self, texts: &str) -> Range<u32> {
        if texts.len() < SHARED_BYTES_MIN {
            return self.push_text(texts);
        }
        let index = self.shared.intern(&mut self.texts, texts);
        self.shared.range(index).clone()
    }

    /// The index of `shape`, added if absent. Most rows have the shape of the previous row.
    #[inline]
    fn index_of(&mut self, shape: &str) -> u32 {
        let previous = self.slots.last().map(|slot| slot.shape);
        let same = previous.filter(|index| self.shape(*index as usize) == shape);
        same.unwrap_or_else(|| self.shapes.intern(&mut self.texts, shape) as u32)
    }

    /// Computes the hashes of the rows that have an id.
    fn hash_ids(&mut self) {
        let named = self.slots.iter().filter(|slot| !slot.id.is_empty());
        let hashes = ItemHash::of_ids(named.map(|slot| &self.texts[wide(&slot.id)]));
        let named = self.slots.iter_mut().filter(|slot| !slot.id.is_empty());
        named.zip(hashes).for_each(|(slot, hash)| slot.hash = hash);
    }

    pub(crate) fn is_sorted(&self, kind: ChunkKind) -> bool {
        (self.slots).is_sorted_by_key(|slot| SortKey::of(kind, slot.time_ms, slot.hash))
    }

    pub(crate) fn sort(&mut self, kind: ChunkKind) {
        (self.slots).sort_unstable_by_key(|slot| SortKey::of(kind, slot.time_ms, slot.hash));
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.slots.shrink_to_fit();
        self.shapes.shrink_to_fit();
        self.shared.shrink_to_fit();
        self.texts.shrink_to_fit();
        self.amounts.shrink_to_fit();
    }

    pub(crate) fn clear(&mut self) {
        self.slots.clear();
        self.shapes.clear();
        self.shared.clear();
        self.texts.clear();
        self.amounts.clear();
    }
}

//! A chunk: a list of rows in three buffers, for their slots, their texts and their amounts.
//!
//! Invariant: shapes are numbered in the order of their first rows, and each is stored once.

use std::ops::Range;

use super::dictionary::Dictionary;
use crate::{ChunkRow, ItemHash};

/// Rows share the texts of their dimensions if these are equal and at least this long. The search
/// costs more than copying a shorter text, such as eight short values with a UUID and a trace id.
const SHARED_BYTES_MIN: usize = 192;

/// The part of a row that has a fixed size. For its fields, see [`ChunkRow`].
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "the fields are those of a row")]
pub struct Slot {
    pub hash: ItemHash,
    /// An index of the chunk's [shapes](Chunk::shapes).
    pub shape: u32,
    pub time_ms: u64,
    pub revision: u64,
    pub count: i64,
    pub is_first: bool,
    pub(super) amounts: Range<u32>,
    pub(super) id: Range<u32>,
    pub(super) texts: Range<u32>,
}

/// A list of rows, which can be appended to and sorted.
#[derive(Debug, Clone, Default)]
pub struct Chunk {
    slots: Vec<Slot>,
    /// The distinct shapes, and the distinct long dimensions.
    shapes: Dictionary,
    shared: Dictionary,
    /// Shapes, dimensions and ids.
    texts: String,
    amounts: Vec<u8>,
}

#[inline]
pub(super) fn wide(range: &Range<u32>) -> Range<usize> {
    range.start as usize..range.end as usize
}

impl Chunk {
    pub(super) const fn new() -> Self {
        Self {
            slots: Vec::new(),
            shapes: Dictionary::new(),
            shared: Dictionary::new(),
            texts: String::new(),
            amounts: Vec::new(),
        }
    }

    /// An empty chunk with room for this much.
    pub fn with_capacity(rows: usize, text_bytes: usize, amount_bytes: usize) -> Self {
        let mut chunk = Self::new();
        chunk.slots.reserve_exact(rows);
        chunk.texts.reserve_exact(text_bytes);
        chunk.amounts.reserve_exact(amount_bytes);
        chunk
    }

    /// Makes room for as many more rows as `other` has, with their texts and amounts.
    pub fn reserve_for(&mut self, other: &Self) {
        let with_slack = |bytes: usize| bytes + bytes / 16;
        self.slots.reserve(other.len());
        self.texts.reserve(with_slack(other.texts.len()));
        self.amounts.reserve(with_slack(other.amounts.len()));
    }

    /// The number of rows.
    #[inline]
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Whether there are no rows.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The bytes of its texts and amounts. Beyond `u32::MAX`, rows cannot be read back.
    #[inline]
    pub fn content_bytes(&self) -> usize {
        self.texts.len() + self.amounts.len()
    }

    /// The bytes that it has allocated.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.slots.capacity() * size_of::<Slot>()
            + self.shapes.memory_bytes()
            + self.shared.memory_bytes()
            + self.texts.capacity()
            + self.amounts.capacity()
    }

    /// The slots of its rows, which are cheaper to read than whole rows.
    #[inline]
    pub fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// The row with this index.
    #[inline]
    pub fn row(&self, at: usize) -> ChunkRow<'_> {
        let slot = &self.slots[at];
        ChunkRow {
            hash: slot.hash,
            id: self.id_of(slot),
            shape: self.shape(slot.shape as usize),
            texts: self.texts_of(slot),
            revision: slot.revision,
            time_ms: slot.time_ms,
            amounts: self.amounts_of(slot),
            count: slot.count,
            is_first: slot.is_first,
        }
    }

    /// All rows, in their order.
    pub fn rows(&self) -> impl DoubleEndedIterator<Item = ChunkRow<'_>> {
        (0..self.len()).map(|at| self.row(at))
    }

    /// The id of one of its slots.
    #[inline]
    pub fn id_of(&self, slot: &Slot) -> &str {
        &self.texts[wide(&slot.id)]
    }

    /// The values of the dimensions of one of its slots.
    #[inline]
    pub fn texts_of(&self, slot: &Slot) -> &str {
        &self.texts[wide(&slot.texts)]
    }

    /// A text of one of its slots. Cutting a `str` would first read the bytes at both ends.
    #[inline]
    pub(super) fn bytes_at(&self, range: &Range<u32>) -> &[u8] {
        &self.texts.as_bytes()[wide(range)]
    }

    /// The packed amounts of one of its slots.
    #[inline]
    pub fn amounts_of(&self, slot: &Slot) -> &[u8] {
        &self.amounts[wide(&slot.amounts)]
    }

    /// Its distinct shapes.
    pub fn shapes(&self) -> impl ExactSizeIterator<Item = &str> + Clone {
        (0..self.shapes.len()).map(|index| self.shape(index))
    }

    /// The bytes of the shape with this index.
    #[inline]
    pub(super) fn shape_bytes(&self, index: u32) -> &[u8] {
        self.bytes_at(self.shapes.range(index as usize))
    }

    /// The shape with this index.
    #[inline]
    pub fn shape(&self, index: usize) -> &str {
        &self.texts[wide(self.shapes.range(index))]
    }

    /// Appends a row.
    #[inline]
    pub fn push(&mut self, row: &ChunkRow<'_>) {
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
        let same = previous.filter(|index| self.shape_bytes(*index) == shape.as_bytes());
        same.unwrap_or_else(|| self.shapes.intern(&mut self.texts, shape) as u32)
    }

    /// Computes the hashes of the rows that have an id. Many at once are several times cheaper.
    pub fn hash_ids(&mut self) {
        let named = self.slots.iter().filter(|slot| !slot.id.is_empty());
        let hashes = ItemHash::of_ids(named.map(|slot| self.id_of(slot)));
        let named = self.slots.iter_mut().filter(|slot| !slot.id.is_empty());
        named.zip(hashes).for_each(|(slot, hash)| slot.hash = hash);
    }

    /// Sorts the rows. Rows with equal keys end up in any order.
    pub fn sort_by_key<K: Ord>(&mut self, key: impl FnMut(&Slot) -> K) {
        self.slots.sort_unstable_by_key(key);
    }

    /// Frees the room for further rows.
    pub fn shrink_to_fit(&mut self) {
        self.slots.shrink_to_fit();
        self.shapes.shrink_to_fit();
        self.shared.shrink_to_fit();
        self.texts.shrink_to_fit();
        self.amounts.shrink_to_fit();
    }

    /// Removes all rows, and keeps the memory.
    pub fn clear(&mut self) {
        self.slots.clear();
        self.shapes.clear();
        self.shared.clear();
        self.texts.clear();
        self.amounts.clear();
    }
}

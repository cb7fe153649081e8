//! The on-disk encoding of a chunk.
//!
//! Invariant: no input causes a panic, and what is allocated is bounded by the input's length. The
//! run's version and the checksums of its blocks cover these bytes.
//!
//! Numbers are LEB128, signed ones zigzag. The columns follow each other:
//!
//! | column | content |
//! |---|---|
//! | head | the number of rows; 1 if there are revisions, plus 2 if there are counts |
//! | dictionary | a list of texts: the distinct labels |
//! | labels | for each row, an index of the dictionary |
//! | times | for each row, the signed difference from the time before, in milliseconds |
//! | revisions, counts | for each row; left out if all are 0, or all are 1 |
//! | amounts | their length in bytes, then the [packed amounts](super::amounts) of each row |
//! | ids | not in summaries. A list of texts: for each row its id, or an empty one |
//! | hashes | not in summaries. 12 bytes for each row without an id; other hashes are recomputed |
//!
//! A list of texts is a sequence of NUL-terminated strings. It is stored as its plain length, its
//! compressed length (0 if uncompressed), and the zstd frame or the plain bytes. Ids come last, so
//! sums can skip them.

use std::cell::RefCell;
use std::ops::Range;

use zstd::bulk::{Compressor, Decompressor};

use super::{Chunk, Kind, NO_HASH, Slot, amounts, wide};
use crate::util::bytes::{Cursor, put_signed, put_varint};
use headcount_model::{ITEM_ID_CHARS_MAX, ItemHash, Labels, VERSION_BYTES_MAX, names_in};

const HAS_REVISIONS: u64 = 1;
const HAS_COUNTS: u64 = 2;
/// The minimum size of an encoded row: its dictionary index and its time.
const ROW_BYTES_MIN: usize = 2;
/// The maximum size of an id in a list of texts.
const ID_BYTES_MAX: usize = 4 * ITEM_ID_CHARS_MAX + 1;
/// A shorter list of texts is not worth a call of zstd.
const COMPRESSED_BYTES_MIN: usize = 128;
/// The fastest level that has entropy coding, which is all that random ids gain from.
const ZSTD_LEVEL: i32 = 1;

thread_local! {
    /// Reused, because creating a decompressor takes longer than decompressing a chunk.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Which columns of a chunk to decode. Each variant includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Columns {
    /// What sums need.
    Numbers,
    /// What [`Chunk::rows_of`] needs: ids, and the hashes of rows without one.
    Ids,
    /// What merges need: all hashes.
    Hashes,
}

/// Encodes chunks, and keeps its buffers between them.
#[derive(Default)]
pub(crate) struct Encoder {
    compressor: Option<Compressor<'static>>,
    plain: Vec<u8>,
    frame: Vec<u8>,
}

impl Encoder {
    /// Appends a chunk to `out`.
    pub(crate) fn encode(&mut self, chunk: &Chunk, kind: Kind, out: &mut Vec<u8>) {
        let slots = &chunk.slots;
        let has_revisions = slots.iter().any(|it| it.revision != 0);
        let has_counts = slots.iter().any(|it| it.count != 1);
        put_varint(out, slots.len() as u64);
        put_varint(
            out,
            u64::from(has_revisions) * HAS_REVISIONS + u64::from(has_counts) * HAS_COUNTS,
        );
        self.put_texts((0..chunk.labels_len()).map(|it| chunk.labels(it)), out);
        slots
            .iter()
            .for_each(|it| put_varint(out, it.labels.into()));
        let mut before = 0_u64;
        for slot in slots {
            put_signed(out, slot.time_ms.wrapping_sub(before).cast_signed().into());
            before = slot.time_ms;
        }
        if has_revisions {
            slots.iter().for_each(|it| put_varint(out, it.revision));
        }
        if has_counts {
            slots.iter().for_each(|it| put_signed(out, it.count.into()));
        }
        put_varint(out, chunk.amounts.len() as u64);
        for slot in slots {
            out.extend_from_slice(&chunk.amounts[wide(&slot.amounts)]);
        }
        if kind != Kind::Summary {
            self.put_texts(slots.iter().map(|it| &chunk.texts[wide(&it.id)]), out);
            for slot in slots.iter().filter(|it| it.id.is_empty()) {
                out.extend_from_slice(&slot.hash.0);
            }
        }
    }

    fn put_texts<'t>(&mut self, texts: impl Iterator<Item = &'t str>, out: &mut Vec<u8>) {
        self.plain.clear();
        for text in texts {
            self.plain.extend_from_slice(text.as_bytes());
            self.plain.push(0);
        }
        put_varint(out, self.plain.len() as u64);
        let frame_bytes = self.compress().filter(|it| *it < self.plain.len());
        put_varint(out, frame_bytes.unwrap_or(0) as u64);
        out.extend_from_slice(frame_bytes.map_or(&self.plain, |_| &self.frame));
    }

    /// Compresses `plain` into `frame`, and returns the frame's length. `None` if the input is
    /// short or zstd fails (out of memory, say): the caller then stores the plain bytes.
    fn compress(&mut self) -> Option<usize> {
        (self.plain.len() >= COMPRESSED_BYTES_MIN).then_some(())?;
        if self.compressor.is_none() {
            self.compressor = Compressor::new(ZSTD_LEVEL).ok();
        }
        self.frame.clear();
        (self.frame).reserve(zstd::zstd_safe::compress_bound(self.plain.len()));
        let compressor = self.compressor.as_mut()?;
        compressor
            .compress_to_buffer(&self.plain, &mut self.frame)
            .ok()
    }
}

/// Decodes a chunk, which has at least one row; `None` if the bytes are malformed.
pub(crate) fn decode(bytes: &[u8], kind: Kind, columns: Columns) -> Option<Chunk> {
    let (mut cursor, mut chunk) = (Cursor::new(bytes), Chunk::default());
    let rows = length(&mut cursor).filter(|it| (1..=bytes.len() / ROW_BYTES_MIN).contains(it))?;
    let flags = cursor.varint()?;
    let labels = take_texts(&mut cursor, rows * VERSION_BYTES_MAX, &mut chunk.texts)?;
    chunk.dictionary = labels.into_iter().map(|range| (0, range)).collect();
    chunk.slots.reserve_exact(rows);
    for _ in 0..rows {
        chunk.slots.push(Slot {
            hash: NO_HASH,
            labels: length(&mut cursor).filter(|it| *it < chunk.dictionary.len())? as u32,
            time_ms: 0,
            revision: 0,
            count: 1,
            amounts: 0..0,
            id: 0..0,
        });
    }
    let mut time_ms = 0_u64;
    for slot in &mut chunk.slots {
        time_ms = time_ms.wrapping_add_signed(cursor.signed_64()?);
        slot.time_ms = time_ms;
    }
    for slot in chunk
        .slots
        .iter_mut()
        .take_while(|_| flags & HAS_REVISIONS != 0)
    {
        slot.revision = cursor.varint()?;
    }
    for slot in chunk
        .slots
        .iter_mut()
        .take_while(|_| flags & HAS_COUNTS != 0)
    {
        slot.count = cursor.signed_64()?;
    }
    take_amounts(&mut cursor, &mut chunk)?;
    if kind != Kind::Summary && columns >= Columns::Ids {
        take_ids(&mut cursor, &mut chunk, columns)?;
    }
    Some(chunk)
}

#[inline]
fn length(cursor: &mut Cursor<'_>) -> Option<usize> {
    u32::try_from(cursor.varint()?).ok().map(|it| it as usize)
}

fn take_amounts(cursor: &mut Cursor<'_>, chunk: &mut Chunk) -> Option<()> {
    let bytes = length(cursor).and_then(|it| cursor.take(it))?;
    let meters = |index| names_in(Labels::of(chunk.labels(index)).meters).count();
    let meters = Vec::from_iter((0..chunk.labels_len()).map(meters));
    let mut start = 0;
    for slot in &mut chunk.slots {
        let end = start + amounts::length(&bytes[start..], meters[slot.labels as usize])?;
        slot.amounts = start as u32..end as u32;
        start = end;
    }
    chunk.amounts = bytes.to_vec();
    (start == bytes.len()).then_some(())
}

fn take_ids(cursor: &mut Cursor<'_>, chunk: &mut Chunk, columns: Columns) -> Option<()> {
    let ids = take_texts(cursor, chunk.len() * ID_BYTES_MAX, &mut chunk.texts)?;
    (ids.len() == chunk.len()).then_some(())?;
    for (slot, id) in chunk.slots.iter_mut().zip(ids) {
        if id.is_empty() {
            slot.hash = ItemHash(cursor.array()?);
        }
        slot.id = id;
    }
    if columns == Columns::Hashes {
        let named = chunk.slots.iter().filter(|it| !it.id.is_empty());
        let hashes = ItemHash::of_ids(named.map(|it| &chunk.texts[wide(&it.id)]));
        let named = chunk.slots.iter_mut().filter(|it| !it.id.is_empty());
        named.zip(hashes).for_each(|(slot, hash)| slot.hash = hash);
    }
    (cursor.remaining() == 0).then_some(())
}

/// Appends a list of texts to `texts`, and returns their ranges there.
fn take_texts(
    cursor: &mut Cursor<'_>,
    bytes_max: usize,
    texts: &mut String,
) -> Option<Vec<Range<u32>>> {
    let bytes = length(cursor).filter(|it| *it <= bytes_max)?;
    let unpacked;
    let plain = match length(cursor)? {
        0 => cursor.take(bytes)?,
        frame_bytes => {
            let frame = cursor.take(frame_bytes)?;
            unpacked = DECOMPRESSOR.with_borrow_mut(|it| it.decompress(frame, bytes).ok())?;
            &unpacked
        }
    };
    let offset = texts.len();
    u32::try_from(offset + plain.len()).ok()?;
    texts.push_str(str::from_utf8(plain).ok()?);
    let mut start = offset as u32;
    let ranges = memchr::memchr_iter(0, plain).map(|at| {
        let end = (offset + at) as u32;
        std::mem::replace(&mut start, end + 1)..end
    });
    Some(ranges.collect())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::chunk::ChunkRow;
    use headcount_model::{Decimal, Version};

    fn version() -> impl Strategy<Value = Version> {
        let values = prop::collection::btree_map("[a-c]", any::<i64>(), 1..3);
        let dimensions = prop::collection::btree_map("[de]", "[é/\u{1}]{0,3}|x{500}", 0..3);
        let numbers = (prop_oneof![Just(0), 0..1_u64 << 63], 0..1_u64 << 42);
        let version = (numbers, values, dimensions).prop_map(|(numbers, values, dimensions)| {
            let amount = |units| Decimal::value(&format!("{units}e-9")).expect("valid");
            let mut values = Vec::from_iter(values.into_iter().map(|it| (it.0, amount(it.1))));
            Version::new(numbers, &mut values, &mut Vec::from_iter(dimensions)).expect("valid")
        });
        prop_oneof![9 => version, 1 => Just(Version::void())]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn a_chunk_survives_the_round_trip_and_damage_causes_no_panic(
            rows in prop::collection::vec((version(), "|[0-9a-f]{32}|é{1,300}", -1..2_i64), 1..40),
            (at, byte) in (any::<prop::sample::Index>(), any::<u8>()),
        ) {
            let (mut chunk, mut buffer, mut bytes) = (Chunk::default(), Vec::new(), Vec::new());
            for (version, id, count) in &rows {
                let row = ChunkRow::new(ItemHash::of_id(id), id, version, &mut buffer);
                chunk.push(&ChunkRow { count: *count, ..row });
            }
            Encoder::default().encode(&chunk, Kind::Line, &mut bytes);
            let decoded = decode(&bytes, Kind::Line, Columns::Hashes).expect("decoded");
            prop_assert!(decoded.rows().eq(chunk.rows()));
            prop_assert!(decoded.rows().map(|it| it.version()).eq(rows.into_iter().map(|it| it.0)));
            let cut = &bytes[..at.index(bytes.len())];
            prop_assert!(decode(cut, Kind::Line, Columns::Ids).is_none());
            *at.get_mut(&mut bytes) = byte;
            let damaged = decode(&bytes, Kind::Line, Columns::Hashes);
            damaged.iter().flat_map(Chunk::rows).for_each(|it| _ = it.version().parts());
        }
    }
}

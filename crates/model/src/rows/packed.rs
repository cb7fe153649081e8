//! The encoding of a [`ReadingBatch`] in a batch of the log and in a record of the journal. Both
//! add a version and a checksum.
//!
//! Invariant: only valid readings decode, and no allocation depends on an unchecked length.
//!
//! Numbers are LEB128. A text is its length in bytes, and then UTF-8. The first number counts the
//! readings, and each of them has these fields:
//!
//! | field | content |
//! |---|---|
//! | tenant | its number, in order of first appearance; at that appearance, also its text |
//! | shape | the same; `meters/names`, or empty for a void |
//! | id | a text; if that is empty, the 12 bytes of the hash follow |
//! | revision, time | numbers; the time is in Unix milliseconds |
//! | dimensions | a text, in which each value follows the character whose code is its length |
//! | amounts | one for each meter; see [`amounts`] |
//!
//! A void ends after its id, which is empty.

use super::amounts;
use crate::reading::draft::check_rank;
use crate::{
    CheckedTenant, ChunkRow, Decimal, ItemHash, Malformed, NO_HASH, ReadingBatch, Version,
    check_dimension, check_item_id, meters_of, names_of, put_varint, take_varint, texts_in,
};

impl ReadingBatch {
    /// The most bytes of an encoding besides those of its [readings](crate::ReadingSize::bytes).
    pub const OVERHEAD_BYTES: usize = 5;

    /// Appends the encoding to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        /// The usual bytes of a row's numbers and lengths.
        const NUMBERS_BYTES: usize = 16;
        let chunk = &self.chunk;
        out.reserve(chunk.content_bytes() + NUMBERS_BYTES * self.len());
        put_varint(out, self.len() as u64);
        let mut tenants = 0;
        let mut shapes = 0;
        for (slot, owner) in chunk.slots().iter().zip(&self.owners) {
            let shape = chunk.shape_bytes(slot.shape);
            put_entry(out, *owner, &mut tenants, self.tenant_bytes(*owner));
            put_entry(out, slot.shape, &mut shapes, shape);
            let id = chunk.bytes_at(&slot.id);
            put_text(out, id);
            if id.is_empty() {
                out.extend_from_slice(&slot.hash.0);
            }
            if !shape.is_empty() {
                put_varint(out, slot.revision);
                put_varint(out, slot.time_ms);
                put_text(out, chunk.bytes_at(&slot.texts));
                out.extend_from_slice(chunk.amounts_of(slot));
            }
        }
    }

    /// Decodes what [`Self::encode`] appends, and advances `bytes` past it.
    ///
    /// # Errors
    /// If the bytes end early, or a reading is not valid.
    pub fn decode(bytes: &mut &[u8]) -> Result<Self, Malformed> {
        decode(bytes).ok_or(Malformed("invalid readings"))
    }
}

#[inline]
fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    put_varint(out, text.len() as u64);
    out.extend_from_slice(text);
}

/// Appends the number of an entry, and its text unless it is among the `known` ones.
#[inline]
fn put_entry(out: &mut Vec<u8>, number: u32, known: &mut u32, text: &[u8]) {
    put_varint(out, number.into());
    if number == *known {
        put_text(out, text);
        *known += 1;
    }
}

#[inline]
fn take_text<'b>(bytes: &mut &'b [u8]) -> Option<&'b str> {
    let length = usize::try_from(take_varint(bytes)?).ok()?;
    str::from_utf8(bytes.split_off(..length)?).ok()
}

/// Decodes what [`put_entry`] appends. `check` validates a text at its first appearance.
#[inline]
fn take_entry<'b, T: Copy>(
    bytes: &mut &'b [u8],
    known: &mut Vec<T>,
    check: impl FnOnce(&'b str) -> Option<T>,
) -> Option<T> {
    let number = usize::try_from(take_varint(bytes)?).ok()?;
    if number == known.len() {
        known.push(check(take_text(bytes)?)?);
    }
    known.get(number).copied()
}

/// A valid shape, with the numbers of its meters and dimensions.
#[derive(Clone, Copy)]
struct Shape<'b> {
    text: &'b str,
    meters: usize,
    dimensions: usize,
}

impl<'b> Shape<'b> {
    /// A shape is valid if a version with its names has that shape.
    fn checked(text: &'b str) -> Option<Self> {
        let mut values = Vec::from_iter(meters_of(text).map(|meter| (meter, Decimal::ZERO)));
        let mut dimensions = Vec::from_iter(names_of(text).map(|name| (name, "any")));
        let version = Version::new((0, 0), &mut values, &mut dimensions);
        let is_valid = text.is_empty() || version.ok()?.parts().shape() == text;
        is_valid.then_some(Self {
            text,
            meters: values.len(),
            dimensions: dimensions.len(),
        })
    }

    /// Whether `texts` has a valid value for each dimension, and nothing else.
    fn takes(self, texts: &str) -> bool {
        let mut bytes = 0;
        let is_valid = |text: &&str| !text.is_empty() && check_dimension(text).is_ok();
        let valid = texts_in(texts).take_while(is_valid).inspect(|text| {
            bytes += char::from_u32(text.len() as u32).map_or(0, char::len_utf8) + text.len();
        });
        valid.count() == self.dimensions && bytes == texts.len()
    }
}

fn decode(bytes: &mut &[u8]) -> Option<ReadingBatch> {
    let mut batch = ReadingBatch::new();
    let mut tenants = Vec::new();
    let mut shapes = Vec::new();
    let mut packed = Vec::new();
    for _ in 0..take_varint(bytes)? {
        let tenant = take_entry(bytes, &mut tenants, |name| CheckedTenant::new(name).ok())?;
        let shape = take_entry(bytes, &mut shapes, Shape::checked)?;
        let mut row = ChunkRow::void(NO_HASH);
        row.shape = shape.text;
        row.id = take_text(bytes)?;
        if row.id.is_empty() {
            let (hash, rest) = bytes.split_first_chunk()?;
            (row.hash, *bytes) = (ItemHash(*hash), rest);
        } else if row.is_void() || check_item_id(row.id).is_err() {
            return None;
        }
        if !row.is_void() {
            row.revision = take_varint(bytes)?;
            row.time_ms = take_varint(bytes)?;
            check_rank(row.revision, row.time_ms).ok()?;
            row.texts = take_text(bytes).filter(|texts| shape.takes(texts))?;
            // Packed anew, because rows are compared by these bytes.
            packed.clear();
            for _ in 0..shape.meters {
                let value = amounts::take(bytes).filter(|value| value.is_value())?;
                amounts::put(&mut packed, value);
            }
            row.amounts = &packed;
        }
        batch.push(tenant, &row);
    }
    batch.chunk.hash_ids();
    Some(batch)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::rows::batch::tests::batches;

    fn encoded(batch: &ReadingBatch) -> Vec<u8> {
        let mut bytes = Vec::new();
        batch.encode(&mut bytes);
        bytes
    }

    proptest! {
        #[test]
        fn a_batch_survives_the_round_trip_within_its_size(batch in batches()) {
            let bytes = encoded(&batch);
            let bytes_max: usize = batch.sizes().map(|size| size.bytes).sum();
            prop_assert!(bytes.len() <= ReadingBatch::OVERHEAD_BYTES + bytes_max);
            let mut rest = &bytes[..];
            prop_assert_eq!(ReadingBatch::decode(&mut rest), Ok(batch));
            prop_assert!(rest.is_empty());
        }

        #[test]
        fn damaged_bytes_decode_only_to_valid_readings(
            batch in batches(),
            at: prop::sample::Index,
            byte: u8,
        ) {
            let mut bytes = encoded(&batch);
            *at.get_mut(&mut bytes) = byte;
            for (_, row) in ReadingBatch::decode(&mut &bytes[..]).unwrap_or_default().iter() {
                let version = Version::read(row.version().as_str()).expect("valid");
                let mut buffer = Vec::new();
                prop_assert_eq!(ChunkRow::new(row.hash, row.id, &version, &mut buffer), row);
            }
        }
    }

    #[test]
    fn the_encoding_never_changes() {
        let mut batch = ReadingBatch::new();
        for name in ["\x12t\x01m/d/\x01x/1,5,-0.5\x00a", "\x12t\x01"] {
            let added = batch.add_named(name, [ItemHash::of_id("a")]);
            added.expect("valid");
        }
        let reading = b"\x02\x00\x01t\x00\x03m/d\x01a\x01\x05\x02\x01x\x01\x5b";
        let void = b"\x00\x01\x00\x00";
        let expected = [&reading[..], void, &ItemHash::of_id("a").0].concat();
        assert_eq!(encoded(&batch), expected);
    }
}

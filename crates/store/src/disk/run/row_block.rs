//! A block of a run with [rows](super::row) in ascending order.
//!
//! Invariant: a row block is also a valid, empty [block of keys](super::block). So code that checks
//! or salvages blocks need not know about rows.
//!
//! Layout: the header of a block of keys, with 0 groups and then the number of rows (u16); the
//! rows; zeros. Keys and values are prefix-compressed against the previous row. The short form, for
//! a key and value of unchanged lengths, is one byte and the two suffixes: the high nibble is the
//! key suffix's length (never 0), and the low nibble is the value suffix's. The long form is a zero
//! byte, then for the key and for the value: the shared prefix's length, the suffix's length
//! (LEB128 each), and the suffix. So an id takes about 13 bytes.

use super::block::{BLOCK_BYTES, checksum, common};
use crate::util::bytes::ByteCursor;
use headcount_model::put_varint;

const HEAD_BYTES: usize = 8;
/// The offset of the number of rows.
const ROWS_AT: usize = 6;
/// The longest key or value suffix in the short form.
const SHORT_BYTES_MAX: usize = 15;

/// The maximum overhead of the long form: its zero byte and its four lengths.
const LENGTHS_BYTES_MAX: usize = 9;

/// Builds a block from ascending rows.
#[derive(Default)]
pub(crate) struct RowBlockBuilder {
    bytes: Vec<u8>,
    rows: u16,
    /// The key and value of the last row, even if that row is in the previous block.
    key: Vec<u8>,
    value: Vec<u8>,
}

impl RowBlockBuilder {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(crate) fn last_key(&self) -> &[u8] {
        &self.key
    }

    /// The value size that is guaranteed to fit in the block with this key.
    pub(crate) fn room(&self, key: &[u8]) -> usize {
        let (used, shared) = if self.is_empty() {
            (HEAD_BYTES, 0)
        } else {
            (self.bytes.len(), common(&self.key, key))
        };
        BLOCK_BYTES.saturating_sub(used + LENGTHS_BYTES_MAX + key.len() - shared)
    }

    /// Appends the next row; returns `false` if it does not fit. A row always fits an empty block.
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> bool {
        if self.is_empty() {
            self.bytes.resize(HEAD_BYTES, 0);
        }
        let begin = self.bytes.len();
        let shared = |last: &[u8], next| {
            if self.is_empty() {
                0
            } else {
                common(last, next)
            }
        };
        let parts = [
            key.split_at(shared(&self.key, key)),
            value.split_at(shared(&self.value, value)),
        ];
        let [(_, key_end), (_, value_end)] = parts;
        let is_alike =
            !self.is_empty() && (key.len(), value.len()) == (self.key.len(), self.value.len());
        if is_alike
            && (1..=SHORT_BYTES_MAX).contains(&key_end.len())
            && value_end.len() <= SHORT_BYTES_MAX
        {
            self.bytes
                .push((key_end.len() << 4 | value_end.len()) as u8);
            self.bytes.extend_from_slice(key_end);
            self.bytes.extend_from_slice(value_end);
        } else {
            self.bytes.push(0);
            for (shared, part) in parts {
                put_varint(&mut self.bytes, shared.len() as u64);
                put_varint(&mut self.bytes, part.len() as u64);
                self.bytes.extend_from_slice(part);
            }
        }
        if self.bytes.len() > BLOCK_BYTES {
            self.bytes.truncate(begin);
            return false;
        }
        self.rows += 1;
        key.clone_into(&mut self.key);
        value.clone_into(&mut self.value);
        true
    }

    /// Appends the finished block to `out` and starts the next one.
    pub(crate) fn finish(&mut self, run: u64, block: u64, out: &mut Vec<u8>) {
        self.bytes.resize(BLOCK_BYTES, 0);
        self.bytes[ROWS_AT..HEAD_BYTES].copy_from_slice(&self.rows.to_le_bytes());
        let crc = checksum(run, block, &self.bytes[4..]);
        self.bytes[..4].copy_from_slice(&crc.to_le_bytes());
        out.append(&mut self.bytes);
        self.rows = 0;
    }
}

/// A cursor in a block, with the key and value of the last row read.
#[derive(Default)]
pub(crate) struct RowCursor {
    at: usize,
    left: u16,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

impl RowCursor {
    /// Moves before the first row of a block.
    pub(crate) fn rewind(&mut self, block: &[u8]) {
        let rows = block.get(ROWS_AT..).and_then(<[u8]>::first_chunk);
        (self.at, self.left) = (
            HEAD_BYTES,
            rows.map_or(0, |bytes| u16::from_le_bytes(*bytes)),
        );
        self.key.clear();
        self.value.clear();
    }

    /// Reads the next row of the same block. Returns whether there is one; `None` if the bytes
    /// cannot be decoded.
    #[inline]
    pub(crate) fn next(&mut self, block: &[u8]) -> Option<bool> {
        let Some(left) = self.left.checked_sub(1) else {
            return Some(false);
        };
        let mut cursor = ByteCursor::new(block.get(self.at..)?);
        match usize::from(cursor.u8()?) {
            0 => {
                for part in [&mut self.key, &mut self.value] {
                    let shared = usize::try_from(cursor.varint()?).ok();
                    part.truncate(shared.filter(|shared| *shared <= part.len())?);
                    let bytes = usize::try_from(cursor.varint()?).ok()?;
                    part.extend_from_slice(cursor.take(bytes)?);
                }
            }
            head => {
                for (part, bytes) in [(&mut self.key, head >> 4), (&mut self.value, head & 0xf)] {
                    let kept = part.len().checked_sub(bytes)?;
                    part[kept..].copy_from_slice(cursor.take(bytes)?);
                }
            }
        }
        (self.at, self.left) = (block.len() - cursor.remaining(), left);
        Some(true)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::run::block::{DecodedKeys, is_intact};

    const KEYS: &str = "[ab]{3}|[ab]{17,19}|a{300}";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn rows_survive_the_round_trip_and_other_bytes_cause_no_panic(
            rows in prop::collection::btree_map(KEYS, "[xy]{0,2}|x{16}y?", 1..400),
            at in HEAD_BYTES..64,
            byte: u8,
        ) {
            let mut builder = RowBlockBuilder::default();
            let mut block = Vec::new();
            let rows = rows.into_iter().map(|(key, value)| (key.into_bytes(), value.into_bytes()));
            let rows = Vec::from_iter(rows.take_while(|(key, value)| builder.push(key, value)));
            builder.finish(7, 3, &mut block);
            prop_assert!(is_intact(&block, 7, 3));
            prop_assert_eq!(DecodedKeys::default().append(&block), Some(()));
            let read = |block: &[u8]| {
                let mut cursor = RowCursor::default();
                let mut read = Vec::new();
                cursor.rewind(block);
                while cursor.next(block)? {
                    read.push((cursor.key.clone(), cursor.value.clone()));
                }
                Some(read)
            };
            prop_assert_eq!(read(&block), Some(rows));
            block[at] = byte;
            read(&block);
        }
    }
}

//! How [chunks](crate::disk::chunk) are stored in the rows of a run.
//!
//! Invariant: the chunks of one tenant and kind partition the sort key space, so a seek finds the
//! only chunk for a key. Rows with equal sort keys are in one chunk.
//!
//! A key is the [section](super::section), the tenant, a zero byte, the kind (`r`, `l` or `s`), and
//! the chunk's upper bound: its last sort key (time as a big-endian u64, then the hash), or 0xFF
//! for the tenant's last chunk. The value is a length prefix (LEB128), the previous chunk's last
//! sort key (a byte 1 and the key, or a byte 0), and the [encoded](crate::disk::chunk::codec)
//! chunk. A value that overflows its block is split into pieces. Each later piece is a row whose
//! key is the chunk's key plus the piece number, a big-endian u32.

use super::section::Section;
use crate::disk::chunk::codec::{Decoder, Encoder};
use crate::disk::chunk::dimensions::SplitChunk;
use crate::disk::chunk::{Kind, SortKey};
use crate::util::bytes::{Cursor, put_varint};
use headcount_model::{ITEM_HASH_BYTES, ItemHash};

/// A sentinel greater than the first byte of any encoded time or piece number.
pub(crate) const BEYOND: u8 = 0xff;
const SORT_KEY_BYTES: usize = size_of::<u64>() + ITEM_HASH_BYTES;

impl Kind {
    pub(crate) fn section(self) -> Section {
        match self {
            Self::Record => Section::Records,
            Self::Line | Self::Summary => Section::Lines,
        }
    }

    /// The key prefix of a tenant's chunks of this kind.
    pub(crate) fn prefix(self, tenant: &str) -> Vec<u8> {
        let mut key = self.section().prefix(&[tenant]);
        key.push(match self {
            Self::Record => b'r',
            Self::Line => b'l',
            Self::Summary => b's',
        });
        key
    }
}

pub(crate) fn put_sort_key(out: &mut Vec<u8>, key: SortKey) {
    out.extend_from_slice(&key.time_ms.to_be_bytes());
    out.extend_from_slice(&key.hash.0);
}

fn take_sort_key(cursor: &mut Cursor<'_>) -> Option<SortKey> {
    Some(SortKey {
        time_ms: u64::from_be_bytes(cursor.array()?),
        hash: ItemHash(cursor.array()?),
    })
}

/// The range of sort keys that a chunk covers. `None` means unbounded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Bounds {
    /// The exclusive lower bound.
    pub(crate) after: Option<SortKey>,
    /// The inclusive upper bound.
    pub(crate) last: Option<SortKey>,
}

impl Bounds {
    pub(crate) fn contains(&self, key: SortKey) -> bool {
        self.after < Some(key) && self.last.is_none_or(|last| key <= last)
    }
}

/// A chunk as the key and value of a row, before splitting into pieces or after reassembly.
#[derive(Default)]
pub(crate) struct StoredChunk {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

impl StoredChunk {
    pub(crate) fn encode(
        tenant: &str,
        kind: Kind,
        chunk: &SplitChunk<'_>,
        bounds: Bounds,
        encoder: &mut Encoder,
    ) -> Self {
        let mut key = kind.prefix(tenant);
        match bounds.last {
            Some(last) => put_sort_key(&mut key, last),
            None => key.push(BEYOND),
        }
        let mut content = Vec::with_capacity(chunk.chunk.content_bytes() + 128);
        content.push(bounds.after.is_some().into());
        bounds.after.inspect(|key| put_sort_key(&mut content, *key));
        encoder.encode(chunk, kind, &mut content);
        let mut value = Vec::with_capacity(content.len() + size_of::<u32>());
        put_varint(&mut value, content.len() as u64);
        value.extend_from_slice(&content);
        Self { key, value }
    }

    /// Whether `rest`, a row key without the prefix of its kind, belongs to a chunk's first piece.
    pub(crate) fn begins_at(rest: &[u8]) -> bool {
        rest == [BEYOND] || rest.len() == SORT_KEY_BYTES
    }

    /// Starts reassembling a chunk from its first piece.
    pub(crate) fn restart(&mut self, key: &[u8], value: &[u8]) {
        key.clone_into(&mut self.key);
        value.clone_into(&mut self.value);
    }

    /// The key of a continuation piece. These are numbered from 1.
    pub(crate) fn piece_key(key: &[u8], number: u32) -> Vec<u8> {
        [key, &number.to_be_bytes()].concat()
    }

    /// Whether it has all its pieces.
    pub(crate) fn is_whole(&self) -> bool {
        let mut cursor = Cursor::new(&self.value);
        cursor
            .varint()
            .is_some_and(|bytes| bytes <= cursor.remaining() as u64)
    }

    /// Decodes the chunk and its bounds; `None` if invalid. `prefix_bytes` is the length of the
    /// key's prefix.
    pub(crate) fn decode<D: Decoder>(
        &self,
        prefix_bytes: usize,
        kind: Kind,
        decoder: &D,
    ) -> Option<(D::Output, Bounds)> {
        let last = match self.key.get(prefix_bytes..)? {
            [BEYOND] => None,
            key => Some(take_sort_key(&mut Cursor::new(key))?),
        };
        let mut cursor = Cursor::new(&self.value);
        cursor.varint()?;
        let after = if cursor.bool()? {
            Some(take_sort_key(&mut cursor)?)
        } else {
            None
        };
        let chunk = decoder.decode(cursor.take(cursor.remaining())?, kind)?;
        // Bounds that do not advance would make a backward read loop.
        last.is_none_or(|last| after < Some(last))
            .then_some((chunk, Bounds { after, last }))
    }
}

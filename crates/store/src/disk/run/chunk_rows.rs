//! How [chunks](crate::disk::chunk) are stored in the rows of a run.
//!
//! Invariant: the chunks of one tenant and kind partition the sort key space, so a seek finds the
//! only chunk for a key. Rows with equal sort keys are in one chunk.
//!
//! A key is the [section](super::section), the tenant, a zero byte, the kind (`r`, `l`, `s`, or `t`
//! for pointers), and the chunk's upper bound: its last sort key (time as a big-endian u64, then
//! the hash), or 0xFF for the tenant's last chunk. The value is a length prefix (LEB128), the
//! previous chunk's last sort key (a byte 1 and the key, or a byte 0), and the
//! [encoded](crate::disk::chunk::codec) chunk. A value that overflows its block is split into
//! pieces. Each later piece is a row whose key is the chunk's key plus the piece number, a
//! big-endian u32.
//!
//! A shared chunk has all records or all lines of some consecutive tenants, so no other row lies
//! between them, and a seek for any of them finds it. Its key has its last tenant, `z` and 0xFF.
//! Its value is a length prefix and [the tenants with their rows](crate::disk::chunk::sharers).

use super::section::{SEPARATOR, Section, split, tenant_of};
use crate::disk::chunk::codec::{Decoder, Encoder};
use crate::disk::chunk::dimensions::SplitChunk;
use crate::disk::chunk::sharers::{self, Sharers};
use crate::disk::chunk::{ChunkKind, SortKey};
use crate::util::bytes::ByteCursor;
use headcount_model::{ITEM_HASH_BYTES, ItemHash, TenantName, put_varint};

/// A sentinel greater than the first byte of any encoded time or piece number.
pub(crate) const BEYOND: u8 = 0xff;
/// Follows the tenant in the key of a shared chunk, and sorts after every kind.
const SHARED: [u8; 3] = [SEPARATOR, b'z', BEYOND];
const CONTENT_BYTES_USUAL: usize = 16 << 10;
const SORT_KEY_BYTES: usize = size_of::<u64>() + ITEM_HASH_BYTES;

impl ChunkKind {
    pub(crate) fn section(self) -> Section {
        match self {
            Self::Record => Section::Records,
            Self::Line | Self::Summary | Self::Pointer => Section::Lines,
        }
    }

    /// The key prefix of a tenant's chunks of this kind.
    pub(crate) fn prefix(self, tenant: &str) -> Vec<u8> {
        let mut key = self.section().prefix(&[tenant]);
        key.push(match self {
            Self::Record => b'r',
            Self::Line => b'l',
            Self::Summary => b's',
            Self::Pointer => b't',
        });
        key
    }

    /// Whether `key` belongs to the first piece of a shared chunk of this kind.
    #[inline]
    pub(crate) fn is_shared(self, key: &[u8]) -> bool {
        matches!(self, Self::Record | Self::Line)
            && self.section().has(key)
            && split(key).1 == SHARED
    }
}

pub(crate) fn put_sort_key(out: &mut Vec<u8>, key: SortKey) {
    out.extend_from_slice(&key.time_ms.to_be_bytes());
    out.extend_from_slice(&key.hash.0);
}

fn take_sort_key(cursor: &mut ByteCursor<'_>) -> Option<SortKey> {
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
    /// One tenant's chunk, whose rows `encode` appends.
    pub(crate) fn new(
        tenant: &TenantName,
        kind: ChunkKind,
        bounds: Bounds,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Self {
        let mut key = kind.prefix(tenant.as_str());
        match bounds.last {
            Some(last) => put_sort_key(&mut key, last),
            None => key.push(BEYOND),
        }
        Self::with_content(key, |content| {
            content.push(bounds.after.is_some().into());
            bounds.after.inspect(|key| put_sort_key(content, *key));
            encode(content);
        })
    }

    /// A shared chunk; `None` if it has no tenants.
    pub(crate) fn shared(
        sharers: &Sharers,
        kind: ChunkKind,
        chunk: &SplitChunk<'_>,
        encoder: &mut Encoder,
    ) -> Option<Self> {
        let last = sharers.last()?.0.as_str().as_bytes();
        let key = [&[kind.section() as u8], last, &SHARED].concat();
        Some(Self::with_content(key, |content| {
            encoder.put_sharers(sharers, content);
            encoder.encode(chunk, kind, content);
        }))
    }

    fn with_content(key: Vec<u8>, put: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut content = Vec::with_capacity(CONTENT_BYTES_USUAL);
        put(&mut content);
        let mut value = Vec::with_capacity(content.len() + size_of::<u32>());
        put_varint(&mut value, content.len() as u64);
        value.extend_from_slice(&content);
        Self { key, value }
    }

    /// The tenants and the encoded rows of a shared chunk; `None` if invalid.
    pub(crate) fn split_shared(&self) -> Option<(Sharers, &[u8])> {
        let mut cursor = ByteCursor::new(&self.value);
        cursor.varint()?;
        let (sharers, encoded) = sharers::split(cursor.take(cursor.remaining())?)?;
        let last = sharers.last()?.0.as_str().as_bytes();
        (last == tenant_of(&self.key)).then_some((sharers, encoded))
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
        let mut cursor = ByteCursor::new(&self.value);
        cursor
            .varint()
            .is_some_and(|bytes| bytes <= cursor.remaining() as u64)
    }

    /// Decodes the chunk and its bounds; `None` if invalid. `prefix_bytes` is the length of the
    /// key's prefix.
    pub(crate) fn decode<D: Decoder>(
        &self,
        prefix_bytes: usize,
        kind: ChunkKind,
        decoder: &D,
    ) -> Option<(D::Output, Bounds)> {
        let last = match self.key.get(prefix_bytes..)? {
            [BEYOND] => None,
            key => Some(take_sort_key(&mut ByteCursor::new(key))?),
        };
        let mut cursor = ByteCursor::new(&self.value);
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

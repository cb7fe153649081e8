//! One row of readings, borrowed from its chunk.
//!
//! Invariant: a row has one amount per meter and one text per dimension of its *shape*, which is
//! the names of its meters and dimensions. Only a store's summaries have several amounts per meter.

use std::cmp::Ordering;

use super::amounts;
use crate::reading::split_at;
use crate::{Decimal, ItemHash, Labels, Precedence, Subset, Version, names_in, texts_in};

/// The hash of rows that have none, or whose hash is not computed yet.
pub const NO_HASH: ItemHash = ItemHash([0; _]);

/// Splits a shape into its meters and its dimension names. A reading may have 16 long meters, so
/// the search is vectorized.
#[inline]
pub fn split_shape(shape: &str) -> (&str, &str) {
    let at = memchr::memchr(b'/', shape.as_bytes());
    at.map_or(("", ""), |at| (&shape[..at], &shape[at + 1..]))
}

/// The meters of a shape.
#[inline]
pub fn meters_of(shape: &str) -> impl Iterator<Item = &str> + Clone {
    names_in(split_shape(shape).0)
}

/// The number of [`meters_of`] a shape.
#[inline]
pub fn meter_count(shape: &str) -> usize {
    let (meters, _) = split_shape(shape);
    memchr::memchr_iter(b',', meters.as_bytes()).count() + usize::from(!meters.is_empty())
}

/// The dimension names of a shape.
#[inline]
pub fn names_of(shape: &str) -> impl Iterator<Item = &str> + Clone {
    names_in(split_shape(shape).1)
}

/// A row of a [`Chunk`](crate::Chunk).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkRow<'c> {
    /// The hash of its id.
    pub hash: ItemHash,
    /// Empty if only the hash is known.
    pub id: &'c str,
    /// The names of its meters and dimensions: `meters/names`. Empty for a void.
    pub shape: &'c str,
    /// The values of its dimensions; see [`texts_in`].
    pub texts: &'c str,
    /// The revision.
    pub revision: u64,
    /// The time, in Unix milliseconds.
    pub time_ms: u64,
    /// Its packed [`amounts`].
    pub amounts: &'c [u8],
    /// 1, or -1 for a line that cancels another; in a summary, the sum of its lines' counts.
    pub count: i64,
    /// Whether a store has found the row to be the first version of its id.
    pub is_first: bool,
}

impl Subset {
    /// Like [`Self::has_entry`], for a row.
    #[inline]
    pub fn has(self, meter: &str, row: &ChunkRow<'_>) -> bool {
        let entry = || (row.revision, row.labels());
        self.is_all() || self.has_entry(meter, entry(), amounts::all(row.amounts))
    }
}

impl<'c> ChunkRow<'c> {
    /// The row that voids an id.
    pub const fn void(hash: ItemHash) -> Self {
        Self {
            hash,
            id: "",
            shape: "",
            texts: "",
            revision: 0,
            time_ms: 0,
            amounts: &[],
            count: 1,
            is_first: false,
        }
    }

    /// Builds the row of a version. Overwrites `buffer` with the packed amounts.
    #[inline]
    pub fn new(hash: ItemHash, id: &'c str, version: &'c Version, buffer: &'c mut Vec<u8>) -> Self {
        let parts = version.parts();
        buffer.clear();
        for value in parts.amounts() {
            amounts::put(buffer, value);
        }
        Self {
            id,
            shape: parts.shape(),
            texts: parts.texts,
            revision: parts.revision,
            time_ms: parts.time_ms,
            amounts: buffer,
            ..Self::void(hash)
        }
    }

    /// Whether the row voids its id.
    #[inline]
    pub fn is_void(&self) -> bool {
        self.shape.is_empty()
    }

    /// The order of the rows' [versions](Version), without building them. Neither may be a void.
    pub fn cmp_versions(&self, other: &ChunkRow<'_>) -> Ordering {
        (other.precedence().cmp(&self.precedence()))
            .then(self.time_ms.cmp(&other.time_ms))
            .then_with(|| self.values().cmp(other.values()))
            .then_with(|| self.dimensions().cmp(other.dimensions()))
    }

    /// Its meters and dimensions.
    #[inline]
    pub fn labels(&self) -> Labels<'c> {
        let (meters, names) = split_at(self.shape, b'/').unwrap_or_default();
        Labels {
            meters,
            names,
            texts: self.texts,
        }
    }

    /// What decides first between its version and another.
    #[inline]
    pub fn precedence(&self) -> Precedence {
        Precedence::of(self.revision, self.labels().names)
    }

    /// The value for `meter`, if any.
    #[inline]
    pub fn value(&self, meter: &str) -> Option<Decimal> {
        let index = meters_of(self.shape).position(|name| name == meter)?;
        Some(amounts::nth(self.amounts, index))
    }

    fn values(&self) -> impl Iterator<Item = (&str, Decimal)> {
        meters_of(self.shape).zip(amounts::all(self.amounts))
    }

    fn dimensions(&self) -> impl Iterator<Item = (&str, &str)> {
        names_of(self.shape).zip(texts_in(self.texts))
    }

    /// Its version.
    pub fn version(&self) -> Version {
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
    pub fn version_in(
        &self,
        is_kept: impl Fn(&str) -> bool,
        buffer: &mut String,
    ) -> Option<Version> {
        let labels = (self.shape, self.texts);
        let rank = (self.revision, self.time_ms);
        Version::from_shape_in(labels, rank, amounts::all(self.amounts), is_kept, buffer)
    }
}

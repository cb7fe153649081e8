//! Queries and pages for listing the readings behind a total.
//!
//! Invariant: entries are ordered by time, then by the hash of their id, then by their first meter.
//! That order needs no state, so it is the same on every replica. A merged page ends at the
//! earliest end of the partitions' pages.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use super::Version;
use crate::{ItemHash, TenantName};

/// Maximum number of entries in a page.
pub const ENTRIES_MAX: usize = 10_000;
/// A page ends once its ids and versions reach this many bytes.
pub const ENTRIES_BYTES_MAX: usize = 4 << 20;

/// The direction of a list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// The oldest first.
    #[default]
    Asc,
    /// The newest first.
    Desc,
}

impl Order {
    /// Reverses an ascending comparison if the order is descending.
    #[inline]
    pub fn of(self, ascending: Ordering) -> Ordering {
        match self {
            Self::Asc => ascending,
            Self::Desc => ascending.reverse(),
        }
    }
}

/// A list entry: a version of a reading, reduced to the meters in which it counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListEntry {
    /// The hash of the reading's id.
    pub hash: ItemHash,
    /// The reading's id, if the store has its text.
    pub id: Option<Box<str>>,
    /// The version.
    pub version: Version,
}

impl ListEntry {
    /// The entry's sort key.
    pub fn key(&self) -> EntryKey {
        EntryKey {
            time_ms: self.version.parts().time_ms,
            hash: self.hash,
            meter: self.version.meters().next().map(str::to_owned),
        }
    }

    /// The size that counts towards [`ListOf::bytes_max`].
    pub fn bytes(&self) -> usize {
        self.version.as_str().len() + self.id.as_deref().map_or(0, str::len)
    }
}

/// The sort key of a list entry, also used as a cursor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryKey {
    /// Unix time, in milliseconds.
    pub time_ms: u64,
    /// The hash of the id.
    pub hash: ItemHash,
    /// The entry's first meter. `None` sorts after all entries with the same id and time.
    pub meter: Option<String>,
}

impl EntryKey {
    /// A key that precedes every entry in `order`.
    pub fn before_all(order: Order) -> Self {
        let (time_ms, byte) = match order {
            Order::Asc => (0, 0),
            Order::Desc => (u64::MAX, u8::MAX),
        };
        Self {
            time_ms,
            hash: ItemHash([byte; _]),
            meter: None,
        }
    }

    /// Compares two keys in list order.
    pub fn compare(&self, other: &Self, order: Order) -> Ordering {
        let of_ids = order.of((self.time_ms, self.hash).cmp(&(other.time_ms, other.hash)));
        of_ids
            .then_with(|| self.meter.is_none().cmp(&other.meter.is_none()))
            .then_with(|| order.of(self.meter.cmp(&other.meter)))
    }

    /// Encodes the key as a URL-safe cursor: the order (u8), the time (u64, big-endian), the hash
    /// and the meter, in base64url.
    pub fn cursor(&self, order: Order) -> String {
        let meter = self.meter.as_deref().unwrap_or_default().as_bytes();
        let time = self.time_ms.to_be_bytes();
        BASE64URL_NOPAD.encode(&[&[order as u8][..], &time, &self.hash.0, meter].concat())
    }

    /// Decodes a [cursor](Self::cursor); `None` if it is malformed or was made for the other order.
    pub fn of_cursor(cursor: &str, order: Order) -> Option<Self> {
        let bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
        let (time, rest) = bytes.strip_prefix(&[order as u8])?.split_first_chunk()?;
        let (hash, meter) = rest.split_first_chunk()?;
        let meter = str::from_utf8(meter).ok()?;
        Some(Self {
            time_ms: u64::from_be_bytes(*time),
            hash: ItemHash(*hash),
            meter: (!meter.is_empty()).then(|| meter.to_owned()),
        })
    }
}

/// A query for a page of a tenant's readings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListOf {
    /// The tenant.
    pub tenant: TenantName,
    /// The period, in Unix milliseconds.
    pub times_ms: Range<u64>,
    /// The meters whose values are listed. An empty set selects all meters.
    pub meters: BTreeSet<String>,
    /// The allowed values of each filtered dimension. A missing dimension matches the empty string.
    pub filter: BTreeMap<String, BTreeSet<String>>,
    /// The direction.
    pub order: Order,
    /// The end of the previous page.
    pub after: Option<EntryKey>,
    /// Maximum number of entries.
    pub limit: usize,
    /// The page ends after this many bytes, but not before its first entry.
    pub bytes_max: usize,
}

impl ListOf {
    /// The query to send to each of `partitions` partitions. Ids are spread evenly, so with a
    /// margin of four standard deviations the merged page is rarely short.
    pub fn for_each_of(&self, partitions: usize) -> Self {
        let mean = self.limit.div_ceil(partitions);
        Self {
            limit: self.limit.min(mean + 4 * mean.isqrt() + 8),
            bytes_max: self.bytes_max.min(2 * self.bytes_max / partitions),
            ..self.clone()
        }
    }
}

/// The answer to [`ListOf`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPage {
    /// The entries, in order.
    pub entries: Vec<ListEntry>,
    /// The key up to which the page is complete; `None` on the last page.
    pub end: Option<EntryKey>,
}

impl EntryPage {
    /// Whether the page is empty and no page follows.
    pub fn is_blank(&self) -> bool {
        self.entries.is_empty() && self.end.is_none()
    }

    /// Merges the pages of several partitions.
    pub fn merge(mut pages: Vec<Self>, order: Order) -> Self {
        if pages.len() == 1 {
            return pages.pop().unwrap_or_default();
        }
        let ends = pages.iter_mut().filter_map(|page| page.end.take());
        let end = ends.min_by(|one, other| one.compare(other, order));
        let all = pages.into_iter().flat_map(|page| page.entries);
        let mut all = Vec::from_iter(all.map(|entry| (entry.key(), entry)));
        all.retain(|(key, _)| {
            end.as_ref()
                .is_none_or(|end| key.compare(end, order).is_le())
        });
        all.sort_by(|(one, _), (other, _)| one.compare(other, order));
        Self {
            entries: all.into_iter().map(|(_, entry)| entry).collect(),
            end,
        }
    }

    /// Ends the page after `limit` entries.
    pub fn truncate(&mut self, limit: usize) {
        if self.entries.len() > limit {
            self.entries.truncate(limit);
            self.end = self.entries.last().map(ListEntry::key);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_cursor_survives_the_round_trip_in_its_own_order(
            (time_ms, hash, meter) in (any::<u64>(), any::<[u8; 12]>(), prop::option::of(".+")),
            other: String,
        ) {
            let key = EntryKey { time_ms, hash: ItemHash(hash), meter };
            let cursor = key.cursor(Order::Desc);
            prop_assert_eq!(EntryKey::of_cursor(&cursor, Order::Desc), Some(key));
            prop_assert_eq!(EntryKey::of_cursor(&cursor, Order::Asc), None);
            let _ = EntryKey::of_cursor(&other, Order::Asc);
        }
    }
}

//! The sections of a run's rows that hold readings: shapes (counts per meter and dimension names),
//! records (versions by id) and lines (signed entries by time).
//!
//! Invariant: their keys start with a byte that never occurs in UTF-8, so they sort after the
//! [ledger rows](super::row), section by section.
//!
//! A key is its section, the tenant, and a zero byte. Then:
//!
//! | section | rest of the key | value |
//! |---|---|---|
//! | 0xF9, shapes | meter, a zero byte, names of dimensions | a signed count (zigzag LEB128) |
//! | 0xFD, records | see [`super::chunk_rows`] | a chunk of records |
//! | 0xFE, lines | the same | a chunk of lines, of their summaries or of pointers to them |
//!
//! Release 0.4 used 0xF8 for [records](super::legacy_records), and 0xF9 to 0xFC for totals.

use crate::util::bytes::ByteCursor;
use headcount_model::{names_in, put_signed};

/// Terminates the tenant name, which has no control characters.
pub(crate) const SEPARATOR: u8 = 0;

/// See the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Section {
    LegacyRecords = 0xf8,
    Shapes = 0xf9,
    Records = 0xfd,
    Lines = 0xfe,
}

impl Section {
    /// The sections that this release writes.
    pub(crate) const ALL: [Self; 3] = [Self::Shapes, Self::Records, Self::Lines];

    /// Whether `key` belongs to this section.
    #[inline]
    pub(crate) fn has(self, key: &[u8]) -> bool {
        key.first() == Some(&(self as u8))
    }

    /// The prefix of this section's keys that start with `fields`.
    pub(crate) fn prefix(self, fields: &[&str]) -> Vec<u8> {
        let mut key = Vec::with_capacity(64);
        key.push(self as u8);
        for field in fields {
            key.extend_from_slice(field.as_bytes());
            key.push(SEPARATOR);
        }
        key
    }
}

/// Whether a row belongs to the readings, not to the ledger.
#[inline]
pub(crate) fn is_of_readings(key: &[u8]) -> bool {
    key.first() >= Some(&(Section::LegacyRecords as u8))
}

/// The smallest key after all keys that begin with `prefix`, which must end with a separator.
pub(crate) fn past(mut prefix: Vec<u8>) -> Vec<u8> {
    prefix.pop();
    prefix.push(SEPARATOR + 1);
    prefix
}

/// Splits a key or a key prefix at the end of its tenant.
#[inline]
pub(crate) fn split(key: &[u8]) -> (&[u8], &[u8]) {
    let end = key.iter().position(|byte| *byte == SEPARATOR);
    key.split_at(end.unwrap_or(key.len()))
}

/// The tenant of a row of any kind.
#[inline]
pub(crate) fn tenant_of(key: &[u8]) -> &[u8] {
    split(&key[usize::from(is_of_readings(key))..]).0
}

/// The key of the shape row for a tenant, a meter and a list of dimension names.
pub(crate) fn shape_key(tenant: &str, meter: &str, names: &str) -> Vec<u8> {
    let mut key = Vec::new();
    put_shape_key(&mut key, tenant, meter, names);
    key
}

/// Overwrites `key` with a [`shape_key`].
#[inline]
pub(crate) fn put_shape_key(key: &mut Vec<u8>, tenant: &str, meter: &str, names: &str) {
    key.clear();
    key.push(Section::Shapes as u8);
    for part in [tenant, meter] {
        key.extend_from_slice(part.as_bytes());
        key.push(SEPARATOR);
    }
    key.extend_from_slice(names.as_bytes());
}

/// The keys of the shape rows that count a line whose shape is `meters/names`.
pub(crate) fn shape_keys(tenant: &str, shape: &str) -> impl Iterator<Item = Vec<u8>> {
    let (meters, names) = shape.split_once('/').unwrap_or_default();
    names_in(meters).map(move |meter| shape_key(tenant, meter, names))
}

/// Decodes the value of a shape.
pub(crate) fn shape_count(value: &[u8]) -> Option<i64> {
    let mut cursor = ByteCursor::new(value);
    let count = cursor.signed().filter(|_| cursor.remaining() == 0)?;
    count.try_into().ok()
}

/// Adds the shape count `other` to `value`; `None` if either is invalid.
pub(super) fn add_shapes(value: &mut Vec<u8>, other: &[u8]) -> Option<()> {
    let both = shape_count(value)?.wrapping_add(shape_count(other)?);
    value.clear();
    put_signed(value, both.into());
    Some(())
}

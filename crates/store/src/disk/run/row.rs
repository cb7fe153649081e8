//! The encoding and the merge operator of ledger rows: the earliest time of each id, and the total
//! of new ids per quarter-hour.
//!
//! Invariant: keys sort by tenant, then by kind, then by hash or time, so the rows of a tenant are
//! adjacent. Combining is commutative and associative.
//!
//! | row | key | value |
//! |---|---|---|
//! | an id | the tenant, 0x00, `e`, the hash | its earliest quarter-hour; empty if it is voided |
//! | a total | the tenant, 0x00, `t`, the quarter-hour | a signed number of ids (zigzag LEB128) |
//!
//! A quarter-hour is its number in three bytes, big-endian so that it sorts.

use super::section::{self, SEPARATOR, Section, split};
use crate::state::earliest::Earliest;
use crate::util::bytes::ByteCursor;
use headcount_model::{ItemHash, Quarter, put_signed};

const ID: u8 = b'e';
const TOTAL: u8 = b't';

/// A row without its tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunRow {
    Id(ItemHash, Earliest),
    Total(Quarter, i64),
}

impl RunRow {
    /// Overwrites `key` with the row's key.
    #[inline]
    pub(crate) fn put_key(self, tenant: &[u8], key: &mut Vec<u8>) {
        key.clear();
        key.extend_from_slice(tenant);
        match self {
            Self::Id(hash, _) => {
                key.extend_from_slice(&[SEPARATOR, ID]);
                key.extend_from_slice(&hash.0);
            }
            Self::Total(quarter, _) => {
                key.extend_from_slice(&[SEPARATOR, TOTAL]);
                put_quarter(key, quarter);
            }
        }
    }

    /// Appends its value.
    #[inline]
    pub(crate) fn put_value(self, value: &mut Vec<u8>) {
        match self {
            Self::Id(_, earliest) => {
                if let Some(quarter) = earliest.quarter() {
                    put_quarter(value, quarter);
                }
            }
            Self::Total(_, ids) => put_signed(value, ids.into()),
        }
    }

    /// Returns the tenant and the row; `None` if the bytes are malformed.
    #[inline]
    pub(crate) fn decode<'k>(key: &'k [u8], value: &[u8]) -> Option<(&'k [u8], Self)> {
        let (tenant, rest) = split(key);
        let row = match rest {
            [SEPARATOR, ID, hash @ ..] => {
                let earliest = match value {
                    [] => Earliest::VOID,
                    _ => Earliest::at(quarter(value)?),
                };
                Self::Id(ItemHash(hash.try_into().ok()?), earliest)
            }
            [SEPARATOR, TOTAL, time @ ..] => {
                let mut cursor = ByteCursor::new(value);
                let ids = cursor
                    .signed()
                    .filter(|_| cursor.remaining() == 0)?
                    .try_into()
                    .ok()?;
                Self::Total(quarter(time)?, ids)
            }
            _ => return None,
        };
        Some((tenant, row))
    }

    /// Merges two rows with the same key: the minimum of times, or the sum of totals.
    pub(crate) fn combined(self, other: Self) -> Self {
        match (self, other) {
            (Self::Id(hash, one), Self::Id(_, other)) => Self::Id(hash, one.min(other)),
            (Self::Total(at, one), Self::Total(_, other)) => {
                Self::Total(at, one.wrapping_add(other))
            }
            (Self::Id(..), Self::Total(..)) | (Self::Total(..), Self::Id(..)) => self,
        }
    }
}

/// Merges `other` into `value`, for a shape or a ledger row; `None` if either value is invalid.
#[inline]
pub(crate) fn combine(key: &[u8], value: &mut Vec<u8>, other: &[u8]) -> Option<()> {
    if Section::Shapes.has(key) {
        return section::add_shapes(value, other);
    }
    let both = RunRow::decode(key, value)?
        .1
        .combined(RunRow::decode(key, other)?.1);
    value.clear();
    both.put_value(value);
    Some(())
}

/// Whether a row is a total or a shape count of 0, and can be dropped. No id row has this value.
#[inline]
pub(crate) fn is_blank(value: &[u8]) -> bool {
    value == [0]
}

/// The quarter-hour of a total.
#[inline]
pub(crate) fn quarter_of(key: &[u8]) -> Option<Quarter> {
    match split(key).1 {
        [SEPARATOR, TOTAL, time @ ..] if !section::is_of_readings(key) => quarter(time),
        _ => None,
    }
}

#[inline]
pub(crate) fn put_quarter(out: &mut Vec<u8>, quarter: Quarter) {
    out.extend_from_slice(&quarter.number().to_be_bytes()[1..]);
}

#[inline]
pub(crate) fn quarter(bytes: &[u8]) -> Option<Quarter> {
    let [a, b, c] = bytes.try_into().ok()?;
    Quarter::new(u32::from_be_bytes([0, a, b, c]))
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn row() -> impl Strategy<Value = RunRow> {
        let quarter = || {
            let number = prop_oneof![0..600_u32, 0..=Quarter::LAST.number()];
            number.prop_map(|number| Quarter::new(number).expect("valid"))
        };
        let earliest = prop_oneof![Just(Earliest::VOID), quarter().prop_map(Earliest::at)];
        let ids = prop_oneof![1..200_i64, any::<i64>().prop_map(|ids| ids | 1)];
        prop_oneof![
            (any::<[u8; 12]>(), earliest)
                .prop_map(|(hash, earliest)| RunRow::Id(ItemHash(hash), earliest)),
            (quarter(), ids).prop_map(|(at, ids)| RunRow::Total(at, ids)),
        ]
    }

    proptest! {
        #[test]
        fn rows_survive_the_round_trip(tenant in "[a é]{1,9}", row in row()) {
            let mut key = Vec::new();
            let mut value = Vec::new();
            row.put_key(tenant.as_bytes(), &mut key);
            row.put_value(&mut value);
            prop_assert_eq!(RunRow::decode(&key, &value), Some((tenant.as_bytes(), row)));
            prop_assert_eq!(RunRow::decode(&key[..key.len() - 1], &value), None);
        }
    }
}

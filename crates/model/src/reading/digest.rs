//! The digest of a meter: the sum of its list entries' hashes, modulo 2^96
//! (docs/guides/meters.md#digests).
//!
//! Invariant: an entry's hash never changes between releases, because summaries and books store
//! digests.
//!
//! The hash is XXH3, because every compaction hashes each value again. A cryptographic hash would
//! gain little: any sum of 96-bit hashes can be forged by choosing many entries.

use std::ops::{Add, AddAssign, Neg};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use crate::Decimal;

const MASK: u128 = (1 << 96) - 1;

/// The sum of the hashes of list entries, modulo 2^96. The digest of no entries is 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Decimal", into = "Decimal")]
pub struct Digest(u128);

impl Digest {
    /// The digest itself, or its inverse if `sign` is negative.
    #[inline]
    pub fn signed(self, sign: i64) -> Self {
        if sign < 0 { -self } else { self }
    }
}

impl Add for Digest {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        Self((self.0 + other.0) & MASK)
    }
}

impl AddAssign for Digest {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Neg for Digest {
    type Output = Self;

    #[inline]
    fn neg(self) -> Self {
        Self(self.0.wrapping_neg() & MASK)
    }
}

impl From<Decimal> for Digest {
    /// Reduces a whole number modulo 2^96.
    #[inline]
    fn from(number: Decimal) -> Self {
        Self(number.parts().0.cast_unsigned() & MASK)
    }
}

impl From<Digest> for Decimal {
    #[inline]
    fn from(digest: Digest) -> Self {
        Self::from_parts(digest.0.cast_signed(), 0).unwrap_or_default()
    }
}

/// Hashes list entries. The value is the last field, so an entry's meters share the other fields.
#[derive(Debug, Default)]
pub struct EntryHasher {
    text: String,
    shared_bytes: usize,
}

impl EntryHasher {
    /// Starts an entry. `id` is empty if unknown, and `dimensions` ascend by name.
    #[inline]
    pub fn start<'d>(
        &mut self,
        id: &str,
        (revision, time_ms): (u64, u64),
        dimensions: impl Iterator<Item = (&'d str, &'d str)>,
    ) {
        let mut digits = itoa::Buffer::new();
        self.text.clear();
        self.push_field(id);
        self.push_field(digits.format(time_ms));
        self.push_field(digits.format(revision));
        for (name, text) in dimensions {
            self.push_field(name);
            self.push_field(text);
        }
        self.shared_bytes = self.text.len();
    }

    #[inline]
    fn push_field(&mut self, field: &str) {
        self.text.push_str(field);
        self.text.push('\0');
    }

    /// The digest of the current entry, for a meter in which the entry has `value`.
    pub fn digest(&mut self, value: Decimal) -> Digest {
        self.text.truncate(self.shared_bytes);
        let _ = value.write_to(&mut self.text);
        Digest(XxHash3_128::oneshot(self.text.as_bytes()) & MASK)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(id: &str, rank: (u64, u64), dimensions: &[(&str, &str)], value: &str) -> Digest {
        let mut hasher = EntryHasher::default();
        hasher.start(id, rank, dimensions.iter().copied());
        let _other_meter = hasher.digest(7.into());
        hasher.digest(Decimal::value(value).expect("valid"))
    }

    /// The expected numbers come from the reference implementation of XXH3.
    #[test]
    fn the_test_vectors_of_the_manual_hold() {
        let dimensions = [("model", "large"), ("user", "ann")];
        let named = digest("req-1", (0, 1_746_100_800_000), &dimensions, "0.01250");
        let unnamed = digest("", (3, 1_746_100_800_250), &[], "-820");
        let long = digest(&"é".repeat(200), (0, 0), &[], "1");
        for (found, expected) in [
            (named, "49310079070403267963424396396"),
            (unnamed, "27020255411546611611068748382"),
            (long, "60248696162821084229531531976"),
            (named + unnamed + long, "57350868130506626210480726418"),
        ] {
            assert_eq!(Decimal::from(found).to_string(), expected);
        }
        assert_eq!(named + long + -named, long);
        assert_eq!(Digest::from(-Decimal::from(long)), -long);
    }
}

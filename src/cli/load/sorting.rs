//! What the checks across rows share: the place of a row, and the fields of sorted records.
//!
//! Invariant: numbers are big-endian, so that records sort by them.

use std::io;

use headcount_model::Decimal;

/// The bits of an amount's fraction, which is below 10^12.
const FRACTION_BITS: u32 = 40;

/// The value of a reading, for [`SortedFields::amount`].
pub(super) fn amount_bytes(value: Decimal) -> [u8; 16] {
    let (whole, fraction) = value.parts();
    (whole << FRACTION_BITS | i128::from(fraction)).to_be_bytes()
}

/// Where a row is. Arguments and files are numbered in the order in which they are read.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowPlace {
    pub argument: u32,
    pub file: u32,
    pub line: u64,
}

impl RowPlace {
    pub(super) fn to_bytes(self) -> [u8; 16] {
        let file = u64::from(self.argument) << 32 | u64::from(self.file);
        (u128::from(file) << 64 | u128::from(self.line)).to_be_bytes()
    }
}

/// The unread part of a sorted record.
pub(super) struct SortedFields<'r>(pub &'r [u8]);

impl<'r> SortedFields<'r> {
    pub(super) fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let (array, rest) = self
            .0
            .split_first_chunk()
            .ok_or(io::ErrorKind::InvalidData)?;
        self.0 = rest;
        Ok(*array)
    }

    pub(super) fn place(&mut self) -> io::Result<RowPlace> {
        Ok(RowPlace {
            argument: u32::from_be_bytes(self.array()?),
            file: u32::from_be_bytes(self.array()?),
            line: u64::from_be_bytes(self.array()?),
        })
    }

    pub(super) fn amount(&mut self) -> io::Result<Decimal> {
        let both = i128::from_be_bytes(self.array()?);
        let fraction = both as u64 & ((1 << FRACTION_BITS) - 1);
        Ok(Decimal::from_parts(both >> FRACTION_BITS, fraction)
            .ok_or(io::ErrorKind::InvalidData)?)
    }

    /// A text up to a zero byte or the end. Names have no zero byte.
    pub(super) fn text(&mut self) -> io::Result<&'r str> {
        let mut parts = self.0.splitn(2, |byte| *byte == 0);
        let text = parts.next().unwrap_or_default();
        self.0 = parts.next().unwrap_or_default();
        str::from_utf8(text).map_err(io::Error::other)
    }
}

/// Two rows that can't both be loaded as they are.
pub(super) struct Clash {
    /// The later row, and the earlier one.
    pub places: [RowPlace; 2],
    /// The message, before and after the place of the earlier row.
    pub words: [String; 2],
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extreme_values_are_read_again() {
        for text in ["0", "0.000000000001", "99999999999999999999.999999999999"] {
            let value = Decimal::value(text).expect("valid");
            for value in [value, -value] {
                assert_eq!(
                    SortedFields(&amount_bytes(value)).amount().ok(),
                    Some(value)
                );
            }
        }
    }
}

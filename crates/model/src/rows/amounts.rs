//! The packed encoding of a row's amounts: its decimal values, one per meter.
//!
//! Invariant: an amount has one encoding, so rows are compared and copied without being decoded.
//!
//! An amount is a zigzag LEB128 of twice its floor, plus 1 if it has a fraction. The fraction
//! follows as a LEB128 of 16 times its digits plus the number of its trailing zeros.

use crate::{Decimal, put_signed, put_varint, take_signed, take_varint};

/// Powers of 10.
const POWERS: [u64; 16] = {
    let mut powers = [1; 16];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = 10 * powers[at - 1];
        at += 1;
    }
    powers
};

/// Appends an amount.
#[inline]
pub fn put(out: &mut Vec<u8>, amount: Decimal) {
    let (whole, mut digits) = amount.parts();
    let mut zeros = 0;
    put_signed(out, whole << 1 | i128::from(digits != 0));
    if digits != 0 {
        while digits % 10 == 0 {
            (digits, zeros) = (digits / 10, zeros + 1);
        }
        put_varint(out, digits << 4 | zeros);
    }
}

#[inline]
pub(super) fn take(bytes: &mut &[u8]) -> Option<Decimal> {
    let doubled = take_signed(bytes)?;
    let packed = match doubled & 1 {
        0 => 0,
        _ => take_varint(bytes)?,
    };
    let fraction = (packed >> 4).checked_mul(POWERS[packed as usize & 0xf])?;
    Decimal::from_parts(doubled >> 1, fraction)
}

/// The length of the first `count` amounts; `None` if there are fewer.
#[inline]
fn length(bytes: &[u8], count: usize) -> Option<usize> {
    let after_varint =
        |at: usize| Some(at + 1 + bytes.get(at..)?.iter().position(|byte| *byte < 0x80)?);
    let mut at = 0;
    for _ in 0..count {
        // Zigzag keeps the sign in bit 0, and inverts the other bits of a negative number.
        let first = *bytes.get(at)?;
        let has_fraction = u64::from((first ^ first >> 1) & 1);
        // Most amounts end within eight bytes. Finding the end by a mask spares a mispredicted
        // branch for each varint.
        let word = bytes[at..].first_chunk().copied().map(u64::from_le_bytes);
        let ends = word.map_or(0, |word| !word & 0x8080_8080_8080_8080);
        at = match ends & ends.wrapping_sub(has_fraction) {
            0 if has_fraction == 1 => after_varint(after_varint(at)?)?,
            0 => after_varint(at)?,
            ends => at + 1 + ends.trailing_zeros() as usize / 8,
        };
    }
    Some(at)
}

/// Splits off the first `count` amounts; `None` if there are fewer.
#[inline]
pub fn split_off<'b>(bytes: &mut &'b [u8], count: usize) -> Option<&'b [u8]> {
    bytes.split_off(..length(bytes, count)?)
}

/// Decodes the amount with this index, and advances past it; `None` if there are fewer.
#[inline]
pub fn take_nth(bytes: &mut &[u8], index: usize) -> Option<Decimal> {
    *bytes = &bytes[length(bytes, index)?..];
    take(bytes)
}

/// The amount with this index; 0 if the bytes are damaged.
#[inline]
pub fn nth(mut bytes: &[u8], index: usize) -> Decimal {
    take_nth(&mut bytes, index).unwrap_or_default()
}

/// All amounts, up to the first that is damaged.
#[inline]
pub fn all(mut bytes: &[u8]) -> impl Iterator<Item = Decimal> {
    std::iter::from_fn(move || take(&mut bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decimal() -> impl Strategy<Value = Decimal> {
        let whole = prop_oneof![-2..2_i128, -10_i128.pow(37)..10_i128.pow(37)];
        let fraction =
            (0..1_000_u64, 0..10_u32).prop_map(|(digits, zeros)| digits * 10_u64.pow(zeros));
        (whole, fraction)
            .prop_map(|(whole, fraction)| Decimal::from_parts(whole, fraction).expect("valid"))
    }

    proptest! {
        #[test]
        fn amounts_survive_the_round_trip(amounts in prop::collection::vec(decimal(), 0..5)) {
            let mut bytes = Vec::new();
            amounts.iter().for_each(|amount| put(&mut bytes, *amount));
            prop_assert_eq!(&Vec::from_iter(all(&bytes)), &amounts);
            prop_assert_eq!(length(&bytes, amounts.len()), Some(bytes.len()));
            prop_assert_eq!(length(&bytes, amounts.len() + 1), None);
            for (index, amount) in amounts.iter().enumerate() {
                prop_assert_eq!(nth(&bytes, index), *amount);
            }
        }
    }
}

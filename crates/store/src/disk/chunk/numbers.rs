//! A column of unsigned integers, bit-packed relative to their minimum (frame of reference).
//!
//! Invariant: no input causes a panic.
//!
//! Layout: the minimum (LEB128), a width (u8), then each number's difference from the minimum.
//! Differences have `width` bits each, least significant first, and the last byte is padded. Equal
//! numbers have width 0. If an outlier makes LEB128 shorter, the width is 255 and the differences
//! are LEB128. The reader knows the number of values.

use crate::util::bytes::{Cursor, put_varint};

/// The widest packed number: with the bits of an unfinished byte, it must fit in a `u64`.
const WIDTH_MAX: u32 = 56;
const VARINTS: u8 = u8::MAX;

fn width_of(number: u64) -> u32 {
    u64::BITS - number.leading_zeros()
}

pub(super) fn put(out: &mut Vec<u8>, numbers: &[u64]) {
    let least = numbers.iter().copied().min().unwrap_or(0);
    let differences = || numbers.iter().map(|number| number - least);
    let width = width_of(differences().fold(0, |all, difference| all | difference));
    let varint_bits = |difference| 8 * width_of(difference | 1).div_ceil(7) as usize;
    let packed_bits = width as usize * numbers.len();
    put_varint(out, least);
    if width > WIDTH_MAX || width > 8 && packed_bits > differences().map(varint_bits).sum() {
        out.push(VARINTS);
        return differences().for_each(|difference| put_varint(out, difference));
    }
    out.push(width as u8);
    let (mut pending, mut bits) = (0_u64, 0);
    for difference in differences().take_while(|_| width > 0) {
        (pending, bits) = (pending | difference << bits, bits + width);
        while bits >= 8 {
            out.push(pending as u8);
            (pending, bits) = (pending >> 8, bits - 8);
        }
    }
    out.extend((bits > 0).then_some(pending as u8));
}

/// Decodes a column of `count` numbers; `None` if the bytes are malformed.
pub(super) fn take(cursor: &mut Cursor<'_>, count: usize) -> Option<Vec<u64>> {
    let mut numbers = vec![cursor.varint()?; count];
    match cursor.u8()? {
        0 => {}
        VARINTS => {
            for number in &mut numbers {
                *number = number.wrapping_add(cursor.varint()?);
            }
        }
        width => {
            let width = Some(usize::from(width)).filter(|width| *width <= WIDTH_MAX as usize)?;
            // With the padding, each number is one unaligned load.
            let padded = [
                cursor.take((count * width).div_ceil(8))?,
                &[0; size_of::<u64>()],
            ]
            .concat();
            for (index, number) in numbers.iter_mut().enumerate() {
                let bit = index * width;
                let word = u64::from_le_bytes(*padded[bit / 8..].first_chunk()?);
                *number = number.wrapping_add(word >> (bit % 8) & ((1 << width) - 1));
            }
        }
    }
    Some(numbers)
}

/// Decodes a LEB128 length or count.
#[inline]
pub(super) fn length(cursor: &mut Cursor<'_>) -> Option<usize> {
    u32::try_from(cursor.varint()?)
        .ok()
        .map(|length| length as usize)
}

/// Decodes a length, and takes that many bytes.
#[inline]
pub(super) fn take_bytes<'b>(cursor: &mut Cursor<'b>) -> Option<&'b [u8]> {
    length(cursor).and_then(|bytes| cursor.take(bytes))
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_of_every_width_survive_the_round_trip(
            random in prop::collection::vec(any::<u64>(), 0..40),
            (base, shift, outlier) in (any::<u64>(), 0..=64_u32, any::<Option<u64>>()),
        ) {
            let near = |number: &u64| base.saturating_add(number.checked_shr(shift).unwrap_or(0));
            let numbers = Vec::from_iter(random.iter().map(near).chain(outlier));
            let mut bytes = Vec::new();
            put(&mut bytes, &numbers);
            let mut cursor = Cursor::new(&bytes);
            prop_assert_eq!(take(&mut cursor, numbers.len()), Some(numbers));
            prop_assert_eq!(cursor.remaining(), 0);
        }
    }
}

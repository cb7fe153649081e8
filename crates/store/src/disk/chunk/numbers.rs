//! A column of unsigned integers, bit-packed relative to their minimum (frame of reference).
//!
//! Invariant: no input causes a panic.
//!
//! Layout: the minimum (LEB128), a width (u8), then each number's difference from the minimum.
//! Differences have `width` bits each, least significant first, and the last byte is padded. Equal
//! numbers have width 0. If an outlier makes LEB128 shorter, the width is 255 and the differences
//! are LEB128. The reader knows the number of values.

use smallvec::SmallVec;

use crate::util::bytes::ByteCursor;
use headcount_model::put_varint;

/// A column that needs no allocation if it is short. A small tenant's chunks have a few rows, and
/// allocating their columns would cost more than decoding them.
pub(crate) type Short<T> = SmallVec<T, SHORT_ROWS_MAX>;
pub(super) const SHORT_ROWS_MAX: usize = 8;

/// A column of equal values. Collecting them would push one after the other.
#[inline]
pub(super) fn filled<T: Copy>(value: T, rows: usize) -> Short<T> {
    match [value; SHORT_ROWS_MAX].get(..rows) {
        Some(few) => few.into(),
        None => vec![value; rows].into(),
    }
}

/// The widest packed number: with the bits of an unfinished byte, it must fit in a `u64`.
const WIDTH_MAX: u32 = 56;
const VARINTS: u8 = u8::MAX;

pub(super) fn put(out: &mut Vec<u8>, numbers: &[u64]) {
    let least = numbers.iter().copied().min().unwrap_or(0);
    let differences = || numbers.iter().map(|number| number - least);
    let width = u64::bit_width(differences().fold(0, |all, difference| all | difference));
    let varint_bits = |difference| 8 * u64::bit_width(difference | 1).div_ceil(7) as usize;
    let packed_bits = width as usize * numbers.len();
    put_varint(out, least);
    if width > WIDTH_MAX || width > 8 && packed_bits > differences().map(varint_bits).sum() {
        out.push(VARINTS);
        return differences().for_each(|difference| put_varint(out, difference));
    }
    out.push(width as u8);
    let mut pending = 0_u64;
    let mut bits = 0;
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
#[inline]
pub(super) fn take(cursor: &mut ByteCursor<'_>, count: usize) -> Option<Short<u64>> {
    take_as(cursor, count, |number| number)
}

/// Like `take`, and converts each number.
#[inline]
pub(super) fn take_as<T: Copy>(
    cursor: &mut ByteCursor<'_>,
    count: usize,
    convert: impl Fn(u64) -> T,
) -> Option<Short<T>> {
    let least = cursor.varint()?;
    let mut numbers = filled(convert(least), count);
    match cursor.u8()? {
        0 => {}
        VARINTS => {
            for number in &mut numbers {
                *number = convert(least.wrapping_add(cursor.varint()?));
            }
        }
        width => {
            let width = Some(usize::from(width)).filter(|width| *width <= WIDTH_MAX as usize)?;
            let packed = cursor.take((count * width).div_ceil(8))?;
            for (index, number) in numbers.iter_mut().enumerate() {
                let bit = index * width;
                let difference = first_word(&packed[bit / 8..]) >> (bit % 8) & ((1 << width) - 1);
                *number = convert(least.wrapping_add(difference));
            }
        }
    }
    Some(numbers)
}

/// Like `take`, for lengths or indexes, which must be less than `bound`.
#[inline]
pub(super) fn take_below(
    cursor: &mut ByteCursor<'_>,
    count: usize,
    bound: usize,
) -> Option<Short<usize>> {
    let numbers = take_as(cursor, count, |number| {
        number.try_into().unwrap_or(usize::MAX)
    })?;
    numbers
        .iter()
        .all(|number| *number < bound)
        .then_some(numbers)
}

/// Up to eight bytes as a little-endian number.
#[inline]
fn first_word(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => bytes
            .iter()
            .rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    }
}

/// Decodes a LEB128 length or count.
#[inline]
pub(super) fn length(cursor: &mut ByteCursor<'_>) -> Option<usize> {
    u32::try_from(cursor.varint()?)
        .ok()
        .map(|length| length as usize)
}

/// Decodes a length, and takes that many bytes.
#[inline]
pub(super) fn take_bytes<'b>(cursor: &mut ByteCursor<'b>) -> Option<&'b [u8]> {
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
            let mut cursor = ByteCursor::new(&bytes);
            prop_assert_eq!(take(&mut cursor, numbers.len()), Some(numbers.into()));
            prop_assert_eq!(cursor.remaining(), 0);
        }
    }
}

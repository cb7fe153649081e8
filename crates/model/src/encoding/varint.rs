//! Integers in LEB128: seven bits per byte, least significant first. A signed integer has its sign
//! as the lowest bit (zigzag).
//!
//! Invariant: no input causes a panic. Each `take` advances its bytes past the integer.

/// Appends an unsigned integer.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push((value as u8 & 0x7f) | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed integer.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i128) {
    let mut zigzag = (value << 1 ^ value >> 127).cast_unsigned();
    while zigzag >= 0x80 {
        out.push((zigzag as u8 & 0x7f) | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

/// Decodes what [`put_varint`] appends.
#[inline]
pub fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    if let Some((&byte, rest)) = bytes.split_first()
        && byte < 0x80
    {
        *bytes = rest;
        return Some(u64::from(byte));
    }
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        let bits = u64::from(byte & 0x7f);
        if shift == 63 && bits > 1 {
            return None;
        }
        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Decodes what [`put_signed`] appends.
#[inline]
pub fn take_signed(bytes: &mut &[u8]) -> Option<i128> {
    let all = *bytes;
    take_signed_64(bytes).map(i128::from).or_else(|| {
        *bytes = all;
        take_wide_signed(bytes)
    })
}

/// Like [`take_signed`], for a number that fits in 64 bits.
#[inline]
pub fn take_signed_64(bytes: &mut &[u8]) -> Option<i64> {
    let zigzag = take_varint(bytes)?;
    Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

#[cold]
fn take_wide_signed(bytes: &mut &[u8]) -> Option<i128> {
    let mut zigzag = 0_u128;
    for shift in (0..128).step_by(7) {
        let byte = *bytes.split_off_first()?;
        zigzag |= u128::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
        }
    }
    None
}

//! Reads full-width digits and signs.
//!
//! Invariant: no other character changes. Unicode's compatibility forms would make `10²` into 102.

/// The ASCII character for a full-width one, as East Asian keyboards type digits and signs.
pub(crate) fn narrow(letter: char) -> char {
    match letter {
        '！'..='～' => char::from_u32(u32::from(letter) - 0xfee0).unwrap_or(letter),
        _ => letter,
    }
}

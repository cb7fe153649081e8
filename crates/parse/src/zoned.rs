//! Times that end with a zone in brackets (RFC 9557), as Java and JavaScript's Temporal write them.
//!
//! Invariant: the offset alone fixes the instant, as in `headcount load`. A time that has a zone
//! but no offset is an error, so that the zone is never ignored where it matters.

use headcount_calendar::{TimeError, parse_time};

/// Removes the brackets of a time like `2025-05-01T14:00+02:00[Europe/Berlin]`.
#[inline]
pub(crate) fn without_zone(text: &str) -> Result<&str, TimeError> {
    match text.strip_suffix(']') {
        None => Ok(text),
        Some(text) => before_brackets(text),
    }
}

/// `text` lacks its last bracket.
fn before_brackets(text: &str) -> Result<&str, TimeError> {
    let (time, notes) = text.split_once('[').ok_or(TimeError::Form)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"/_+:=!.-".contains(&byte);
    let is_note = |note: &str| !note.is_empty() && note.bytes().all(is_allowed);
    if !notes.split("][").all(is_note) {
        return Err(TimeError::Form);
    }
    parse_time(time).map(|_| time)
}

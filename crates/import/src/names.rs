//! Looks up a column or a field by name.
//!
//! Invariant: an exact match wins over a case-insensitive match.

use headcount_model::BYTE_ORDER_MARK;

/// Where a name is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NamePosition {
    Nowhere,
    At(usize),
    Twice,
}

/// Whether `cell` equals `name`, ignoring case and a byte order mark, which concatenated files have
/// in mid-stream.
#[inline]
pub(crate) fn is_named(cell: &[u8], name: &str) -> bool {
    let cell = cell
        .strip_prefix(BYTE_ORDER_MARK.as_bytes())
        .unwrap_or(cell)
        .trim_ascii();
    if name.is_ascii() {
        return cell.eq_ignore_ascii_case(name.trim_ascii().as_bytes());
    }
    let lower = name.chars().flat_map(char::to_lowercase);
    str::from_utf8(cell).is_ok_and(|cell| cell.chars().flat_map(char::to_lowercase).eq(lower))
}

pub(crate) fn find<'a>(
    names: impl Iterator<Item = &'a [u8]> + Clone,
    wanted: &str,
) -> NamePosition {
    fn only(matches: impl Iterator<Item = bool>) -> NamePosition {
        let mut places = matches.enumerate().filter(|(_, is_match)| *is_match);
        match (places.next(), places.next()) {
            (None, _) => NamePosition::Nowhere,
            (Some((at, _)), None) => NamePosition::At(at),
            _ => NamePosition::Twice,
        }
    }
    match only(names.clone().map(|name| name == wanted.as_bytes())) {
        NamePosition::Nowhere => only(names.map(|name| is_named(name, wanted))),
        found => found,
    }
}

/// The names in a list such as `Date,Time`.
pub(crate) fn parts(wanted: &str) -> impl Iterator<Item = &str> + Clone {
    wanted.split(',').map(str::trim)
}

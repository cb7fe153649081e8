//! What a time says about its own zone: an offset, a name, or an abbreviation.
//!
//! Invariant: an abbreviation is accepted only if the zone of `--tz` uses it at that time. `CST`
//! and `IST` each have three meanings.

use std::fmt;

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

/// The lengths of abbreviations in the zone database.
const LETTERS_MIN: usize = 3;
const LETTERS_MAX: usize = 6;
const UTC_NAMES: [&str; 4] = ["Z", "UT", "UTC", "GMT"];

/// A zone abbreviation such as `PDT`, padded with spaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Abbreviation([u8; LETTERS_MAX]);

impl Abbreviation {
    fn new(letters: &str) -> Option<Self> {
        let mut bytes = [b' '; LETTERS_MAX];
        let kept = bytes.get_mut(..letters.len())?;
        kept.copy_from_slice(letters.as_bytes());
        (letters.len() >= LETTERS_MIN).then_some(Self(bytes))
    }

    /// The Unix seconds of `civil` in `zone`, if the zone uses this abbreviation then. The
    /// abbreviation disambiguates the repeated hour at the end of DST.
    pub(super) fn instant(self, civil: DateTime, zone: &TimeZone) -> Option<i64> {
        let offsets = match zone.to_ambiguous_timestamp(civil).offset() {
            AmbiguousOffset::Unambiguous { offset } => [offset; 2],
            AmbiguousOffset::Fold { before, after } => [before, after],
            AmbiguousOffset::Gap { .. } => return None,
        };
        offsets.into_iter().find_map(|offset| {
            let instant = offset.to_timestamp(civil).ok()?;
            let info = zone.to_offset_info(instant);
            let name = info.abbreviation().as_bytes();
            let is_same = name.eq_ignore_ascii_case(self.0.trim_ascii_end());
            is_same.then(|| instant.as_second())
        })
    }
}

impl fmt::Display for Abbreviation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        String::from_utf8_lossy(self.0.trim_ascii_end()).fmt(f)
    }
}

/// A zone designator in a time.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Zone {
    Offset(Offset),
    Utc,
    Named(TimeZone),
    Abbreviated(Abbreviation),
}

impl Zone {
    /// Reads `+02`, `+0200`, `GMT+2`, `UTC`, `Europe/Berlin` or `CEST`.
    pub(super) fn read(word: &str) -> Option<Self> {
        // `EST` and `CET` are also IANA zone names, but writers mean them as abbreviations.
        if word.contains('/') {
            return headcount_calendar::zone(word).ok().map(Self::Named);
        }
        let length = word.bytes().take_while(u8::is_ascii_alphabetic).count();
        let (letters, rest) = word.split_at(length);
        let is_utc = UTC_NAMES
            .iter()
            .any(|name| name.eq_ignore_ascii_case(letters));
        match rest {
            "" if is_utc => Some(Self::Utc),
            "" => Abbreviation::new(letters).map(Self::Abbreviated),
            // Python's `isoformat() + "Z"`.
            "+00:00Z" => Some(Self::Utc),
            // POSIX writes `CET-1` for one hour east.
            _ if !letters.is_empty() && !is_utc && rest.len() < "+0100".len() => None,
            _ => offset(rest).map(Self::Offset),
        }
    }

    /// The more specific of two adjacent designators. `None` if they are of one kind and differ.
    pub(super) fn beside(self, other: Self) -> Option<Self> {
        let rank = |zone: &Self| match zone {
            Self::Offset(_) => 3,
            Self::Utc => 2,
            Self::Named(_) => 1,
            Self::Abbreviated(_) => 0,
        };
        match rank(&self).cmp(&rank(&other)) {
            std::cmp::Ordering::Less => Some(other),
            std::cmp::Ordering::Equal => (self == other).then_some(self),
            std::cmp::Ordering::Greater => Some(self),
        }
    }
}

fn offset(text: &str) -> Option<Offset> {
    let digits = text.strip_prefix(['+', '-'])?;
    if !digits
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b':')
    {
        return None;
    }
    let (hours, minutes) = match digits.split_once(':') {
        Some((hours, rest)) => (hours, rest.strip_suffix(":00").unwrap_or(rest)),
        None if digits.len() == 4 => digits.split_at(2),
        None => (digits, "00"),
    };
    let is_written_so = hours.len() <= 2 && minutes.len() == 2;
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let offset = Offset::from_seconds(sign * (hours.min(24) * 60 + minutes.min(60)) * 60).ok();
    offset.filter(|_| is_written_so && hours < 24 && minutes < 60)
}

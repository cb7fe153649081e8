//! Parses dates and times of day as in RFC 3339.
//!
//! Invariant: a text means the same moment on every machine: without an offset it is in UTC.

use jiff::civil::{DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

const UNIX_EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Parses `2027-06-01`, which is the beginning of that day, or `2027-06-01T12:30:00+02:00`, where
/// seconds and offset may be missing. Returns whole seconds since the Unix epoch.
pub fn moment(text: &str) -> Option<i64> {
    // jiff also accepts `20270601`, which could be a duration without its unit, and a suffix such
    // as `[Europe/Berlin]`, which would be ignored here.
    if text.find('-') != Some("YYYY".len()) || text.contains('[') {
        return None;
    }
    let text = zero_fractions(text)?;
    let pieces = Pieces::parse(&text).ok()?;
    let time = pieces.time().unwrap_or(Time::midnight());
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC);
    // Civil arithmetic, because a `Timestamp` cannot hold the last day of the year 9999.
    let local = pieces.date().to_datetime(time).duration_since(UNIX_EPOCH);
    Some(local.as_secs() - i64::from(offset.seconds()))
}

/// Replaces each fraction of a second with `.0`. RFC 3339 allows any number of digits, whereas jiff
/// allows nine. Returns `None` if a fraction has no digits.
fn zero_fractions(text: &str) -> Option<String> {
    let is_digit = |c: char| c.is_ascii_digit();
    let mut parts = text.split(['.', ',']);
    let mut zeroed = parts.next()?.to_owned();
    for part in parts {
        zeroed.push_str(".0");
        zeroed.push_str(part.strip_prefix(is_digit)?.trim_start_matches(is_digit));
    }
    Some(zeroed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers are those of `date --utc --date TEXT +%s`.
    #[test]
    fn moments_match_the_calendar() {
        for (text, seconds) in [
            ("1970-01-01", 0),
            ("2000-02-29", 951_782_400),
            ("2027-06-01", 1_811_808_000),
            ("2028-12-31", 1_861_833_600),
            ("2100-03-01", 4_107_542_400),
            ("2027-06-01 12:30", 1_811_853_000),
            ("2027-06-01T12:30:59.999Z", 1_811_853_059),
            ("2027-06-01T00:00:00+02:00", 1_811_800_800),
            ("2027-06-01T23:00-03:30", 1_811_903_400),
        ] {
            assert_eq!(moment(text), Some(seconds), "{text}");
        }
        for text in [
            "",
            "90d",
            "01-06-2027",
            "2027-02-29",
            "2100-02-29",
            "2027-00-01",
            "2027-13-01",
            "2027-06-00",
            "2027-06-31",
            "2027-06-01T24:00",
            "2027-06-01T12:00Zé",
            "2027-06-01 12:00 CET",
        ] {
            assert_eq!(moment(text), None, "{text}");
        }
    }

    #[test]
    fn edges_of_the_format_and_of_the_calendar_are_valid() {
        for (text, seconds) in [
            ("0000-01-01", -62_167_219_200),
            ("0000-01-01T00:00+23:59", -62_167_305_540),
            ("9999-12-31T23:59:59Z", 253_402_300_799),
            ("9999-12-31T23:59:59-23:59", 253_402_387_139),
            ("1969-12-31T23:59:59.9Z", -1),
            ("1970-01-01t00:01z", 60),
            ("1970-01-01 00:01-00:00", 60),
            ("1970-01-01T00:00:01.999999999999999999", 1),
            ("1970-01-01T00:00+00:00:30", -30),
            ("1970-01-01T00:00:01.9-00:00:30.9", 31),
        ] {
            assert_eq!(moment(text), Some(seconds), "{text}");
        }
    }

    #[test]
    fn short_forms_and_leap_seconds_are_valid() {
        for (text, seconds) in [
            ("1970-01-01T01", 3600),
            ("1970-01-01T02:00+0100", 3600),
            ("1970-01-01T02:00:00,5+01", 3600),
            ("1970-01-01T23:59:60Z", 86_399),
        ] {
            assert_eq!(moment(text), Some(seconds), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_incomplete_texts_are_refused() {
        for text in [
            "20270601",
            "1811808000",
            "-002027-06-01",
            "2027-06-01T12:00[Europe/Berlin]",
            "2027-06-01Z",
            "2027-06-01T",
            "2027-06-01T12:30.5",
            "2027-06-01T12:30:00.",
            "2027-06-01T12:30:00.1.2",
            "2027-06-01T12:30+",
        ] {
            assert_eq!(moment(text), None, "{text}");
        }
    }
}

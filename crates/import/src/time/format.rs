//! The value of `--time-format`, and the formats that an error suggests.
//!
//! Invariant: a format reads back the day and the hour that it writes. One that fits a text is only
//! ever suggested.

use jiff::Timestamp;
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::{Offset, TimeZone};

use super::{Moment, TimeFault};

/// 2025-11-23T17:45:56Z: no two of its parts are equal, and it is after noon.
const SAMPLE: Timestamp = Timestamp::constant(1_763_919_956, 0);
/// The directives that set the month.
const MONTHS: [char; 6] = ['m', 'b', 'B', 'h', 'F', 'D'];
/// The years of which a suggestion is made: `%Y` also reads `25`.
const LIKELY_YEARS: std::ops::Range<i16> = 1980..2200;

/// Usual dates. A slash also stands for a dot and a hyphen.
const DATES: [&str; 16] = [
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%Y/%m/%d",
    "%d/%m/%y",
    "%m/%d/%y",
    "%y/%m/%d",
    "%d/%b/%Y",
    "%d/%b/%y",
    "%Y%m%d",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%a, %d %b %Y",
    "%A, %B %d, %Y",
    "%d/%b/%Y:",
];
/// What usually follows a date. A space also matches none.
const TIMES: [&str; 12] = [
    "",
    " %H:%M",
    " %H:%M:%S",
    " %H:%M:%S%.f",
    " %I:%M %p",
    " %I:%M:%S %p",
    ", %H:%M:%S",
    ", %I:%M:%S %p",
    " %H:%M:%S %z",
    " %H:%M:%S %:z",
    "%H%M%S",
    "T%H%M%S",
];

/// A format of `strptime` that gives a whole date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeFormat {
    text: String,
    /// Whether its literal text says that the times are in UTC.
    is_utc: bool,
}

impl TimeFormat {
    /// Parses the value of `--time-format`.
    ///
    /// # Errors
    /// It can't be used for reading, or would lose or confuse a part of the time.
    pub fn new(text: &str) -> Result<Self, String> {
        let unusable = |why: &dyn std::fmt::Display| {
            format!("use directives of strptime for a whole date, as in '%d/%m/%Y %H:%M' ({why})")
        };
        let directives = text.replace("%%", "");
        let letters = directives.split('%').skip(1);
        let letters = letters.filter_map(|it| it.chars().find(char::is_ascii_alphabetic));
        // The later one would win, so that minutes become months.
        if letters.filter(|letter| MONTHS.contains(letter)).count() > 1 {
            return Err("it has the month twice; minutes are %M".to_owned());
        }
        let sample = SAMPLE.to_zoned_datetime(TimeZone::UTC);
        let written = strtime::format(text, &sample).map_err(|why| unusable(&why))?;
        let parts = strtime::parse(text, written).map_err(|why| unusable(&why))?;
        moment(&parts).map_err(|why| unusable(&why))?;
        match parts.hour().is_none_or(|hour| hour == sample.hour()) {
            true => Ok(Self {
                text: text.to_owned(),
                is_utc: names_utc(text),
            }),
            false => Err("hours from 1 to 12 need %p for AM or PM; those to 23 are %H".to_owned()),
        }
    }

    /// The format as it was given.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub(super) fn read(&self, text: &str) -> Result<Moment, TimeFault> {
        let read = strtime::parse(&self.text, text).and_then(|parts| match moment(&parts)? {
            Moment::Local(civil) if self.is_utc => Ok(Moment::Instant(
                Offset::UTC.to_timestamp(civil)?.as_second(),
            )),
            other => Ok(other),
        });
        read.map_err(|error| TimeFault::Misfit(cause(&error)))
    }
}

/// Whether a format has `Z`, `UTC` or `GMT` as a literal word. `GMT+2` is another zone.
fn names_utc(format: &str) -> bool {
    let mut literal = String::new();
    let mut letters = format.chars();
    while let Some(letter) = letters.next() {
        if letter == '%' {
            // Skips the flags and the letter of the directive.
            letters.find(|it| it.is_ascii_alphabetic() || *it == '%');
        }
        literal.push(letter.to_ascii_uppercase());
    }
    let names = ["Z", "UTC", "GMT"].into_iter();
    names
        .flat_map(|name| literal.match_indices(name))
        .any(|(at, name)| {
            let (before, after) = (&literal[..at], &literal[at + name.len()..]);
            let offset = after.trim_start().strip_prefix(['+', '-']).unwrap_or("");
            let is_shifted = offset
                .trim_start_matches(['0', ':'])
                .starts_with(char::is_numeric);
            !before.ends_with(char::is_alphabetic)
                && !after.starts_with(char::is_alphabetic)
                && !is_shifted
        })
}

fn moment(parts: &BrokenDownTime) -> Result<Moment, jiff::Error> {
    let instant = match (parts.iana_time_zone(), parts.offset(), parts.timestamp()) {
        (None, None, None) => return parts.to_datetime().map(Moment::Local),
        (None, ..) => parts.to_timestamp()?,
        (Some(_), ..) => parts.to_zoned_datetime()?.timestamp(),
    };
    Ok(Moment::Instant(instant.as_second()))
}

/// The text of an error, which may repeat any part of the file's.
fn cause(error: &jiff::Error) -> String {
    const CHARS_MAX: usize = 200;
    let text = error.to_string();
    let text = text.trim_start_matches("strptime parsing failed: ");
    let letters = text.chars().take(CHARS_MAX);
    letters
        .map(|it| if matches!(it, ' '..='~') { it } else { '?' })
        .collect()
}

/// The usual formats that read a text, one for each way to read its date.
pub(super) fn fitting(text: &str) -> Vec<String> {
    let separator = text.chars().find(|it| "/.-".contains(*it)).unwrap_or('/');
    let mut formats = Vec::new();
    for date in DATES.map(|date| date.replace('/', separator.encode_utf8(&mut [0; 4]))) {
        let is_likely = |parts: BrokenDownTime| {
            let read = parts.to_datetime();
            read.is_ok_and(|it| LIKELY_YEARS.contains(&it.year()))
        };
        if !BrokenDownTime::parse_prefix(&date, text).is_ok_and(|(parts, _)| is_likely(parts)) {
            continue;
        }
        // Without separators, the rest of a year would pass for an hour.
        let times = TIMES
            .iter()
            .filter(|it| !it.contains("%H%M") || date == "%Y%m%d");
        let mut whole = times.map(|time| format!("{date}{time}"));
        formats.extend(whole.find(|format| strtime::parse(format, text).is_ok_and(is_likely)));
    }
    formats
}

/// Formats as alternatives on a command line.
pub(super) fn as_flags(formats: &[String]) -> String {
    let flags = formats.iter().map(|it| format!("--time-format '{it}'"));
    flags.collect::<Vec<_>>().join(" or ")
}

//! Suggests a `--time-format` that parses a time.
//!
//! Invariant: a guessed format is suggested, never applied.

use jiff::fmt::strtime;

use super::Moment;
use super::format::{TimeFormat, begins_with, swapped};
use super::spelled::plain;

/// Common date formats. A slash also stands for a dot or a hyphen.
const DATES: [&str; 21] = [
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%Y/%m/%d",
    "%d/%m/%y",
    "%m/%d/%y",
    "%y/%m/%d",
    "%d/%b/%Y",
    "%d/%b/%y",
    "%Y%m%d",
    "%d%m%Y",
    "%m%d%Y",
    "%d %m %Y",
    "%m %d %Y",
    "%Y %m %d",
    "%d. %m. %Y",
    "%Y. %m. %d.",
    "%Y:%m:%d",
    "%d%b%Y",
    "%d %b %y",
    "%a, %d %b %y",
    "%A, %d/%b/%y",
];
/// Common time-of-day formats after a date. A space also matches the empty string.
const TIMES: [&str; 26] = [
    "",
    " %H:%M",
    " %H:%M:%S",
    " %H:%M:%S%.f",
    " %I:%M %p",
    " %I:%M:%S %p",
    " %I:%M:%S%.f %p",
    ", %H:%M",
    ", %H:%M:%S",
    ", %I:%M %p",
    ", %I:%M:%S %p",
    "T%H:%M:%S%.f",
    ":%H:%M:%S%.f",
    " %H.%M",
    " %H.%M.%S%.f",
    " %I.%M.%S%.f %p",
    "-%H.%M.%S%.f",
    "T%H-%M-%S",
    "_%H-%M-%S",
    "%H%M",
    "%H%M%S",
    "%H%M%S%3f",
    " %H%M",
    " %H%M%S",
    "_%H%M%S",
    "-%H%M%S",
];
/// The hour alone, which follows only a date that begins with its year.
const HOURS: [&str; 3] = ["%H", " %H", "T%H"];
/// What usually follows a time of day.
const ZONES: [&str; 4] = ["", " %z", " %:z", " %Z"];

/// If a file's first time has one of these formats, a missing flag fails the load even with
/// `--skip-invalid`. The lists are frozen: a new entry would fail loads that now skip such a row.
const COMMON_DATES: &str = "%d/%m/%Y|%m/%d/%Y|%Y/%m/%d|%d/%m/%y|%m/%d/%y|%y/%m/%d|%d/%b/%Y|\
    %d/%b/%y|%Y%m%d|%d %b %Y|%d %B %Y|%b %d, %Y|%B %d, %Y|%a, %d %b %Y|%A, %B %d, %Y|%d/%b/%Y:";
const COMMON_TIMES: &str = "| %H:%M| %H:%M:%S| %H:%M:%S%.f| %I:%M %p| %I:%M:%S %p|, %H:%M:%S|\
    , %I:%M:%S %p| %H:%M:%S %z| %H:%M:%S %:z|%H%M%S|T%H%M%S";

/// A candidate for a file's time format.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub format: TimeFormat,
    /// The format's prefix, up to the end of the date.
    pub date: String,
}

impl Candidate {
    /// This candidate with day and month swapped.
    pub(crate) fn swapped(&self) -> Option<Self> {
        let date = swapped(&self.date)?;
        let format = self.format.swapped()?;
        Some(Self { format, date })
    }
}

/// Replaces the slashes in the format `date` with the separator that `text` uses.
fn separated_like(text: &str, date: &str) -> String {
    let separator = text
        .chars()
        .find(|character| "/.-".contains(*character))
        .unwrap_or('/');
    date.replace('/', separator.encode_utf8(&mut [0; 4]))
}

/// Whether a text has one of [`COMMON_DATES`] and one of [`COMMON_TIMES`].
pub(super) fn is_common(text: &str) -> bool {
    let dates = COMMON_DATES
        .split('|')
        .map(|date| separated_like(text, date));
    dates.filter(|date| begins_with(date, text)).any(|date| {
        // Without separators, the rest of a year would pass for an hour.
        let is_apart = |time: &&str| !time.contains("%H%M") || date == "%Y%m%d";
        let mut times = COMMON_TIMES.split('|').filter(is_apart);
        times.any(|time| {
            strtime::parse(format!("{date}{time}"), text)
                .is_ok_and(|parts| parts.to_datetime().is_ok())
        })
    })
}

/// The common formats that parse `text`, the simplest first.
pub(crate) fn fitting(text: &str) -> Vec<Candidate> {
    let text = &*plain(text);
    let dates = DATES.map(|date| separated_like(text, date));
    let mut all = Vec::new();
    for date in dates.iter().filter(|date| begins_with(date, text)) {
        let hours = HOURS.iter().filter(|_| date.starts_with("%Y"));
        for time in TIMES.iter().chain(hours) {
            for zone in ZONES
                .iter()
                .filter(|zone| zone.is_empty() || time.contains(':'))
            {
                let format = TimeFormat::of_pattern(&format!("{date}{time}{zone}"));
                if format
                    .read(text)
                    .is_ok_and(|moment| !is_chance(&format, moment, text))
                {
                    let date = date.clone();
                    all.push(Candidate { format, date });
                }
            }
        }
    }
    all
}

/// Whether `format` parses `text` only by accident. `jiff` lets a space match nothing, and reads
/// `130` as 13:00, a year's last digits as an hour, and the day fraction `0.5` as 00:05.
fn is_chance(format: &TimeFormat, read: Moment, text: &str) -> bool {
    const JOINED: [&str; 6] = ["%H%M", "%m%d", "%d%m", "%d%H", "%Y%H", "%y%H"];
    let (format, Moment::Local(civil)) = (format.as_str(), read) else {
        return false;
    };
    let is_as_long =
        || strtime::format(format, civil).is_ok_and(|written| written.len() == text.len());
    let has_whole_clock = || text.ends_with(&civil.strftime("%H.%M").to_string());
    format.contains(' ') != text.contains(' ')
        || format.ends_with("%H.%M") && !has_whole_clock()
        || JOINED.iter().any(|joined| format.contains(joined)) && !is_as_long()
}

/// The first format for each way to read the date.
pub(crate) fn simplest<'c>(candidates: impl IntoIterator<Item = &'c Candidate>) -> Vec<String> {
    let order = |candidate: &Candidate| {
        candidate
            .date
            .replace(|character: char| !character.is_ascii_alphabetic(), "")
    };
    let mut firsts: Vec<&Candidate> = Vec::new();
    for candidate in candidates {
        if firsts.iter().all(|first| order(first) != order(candidate)) {
            firsts.push(candidate);
        }
    }
    Vec::from_iter(firsts.iter().map(|first| first.format.as_str().to_owned()))
}

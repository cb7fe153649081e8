//! Finds the common formats that parse a time.
//!
//! Invariant: every common way to read the date is found, so that a single candidate is no guess.

use jiff::fmt::strtime;

use super::Moment;
use super::format::{TimeFormat, begins_with};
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
/// The times of day that a format must spell out: those without colons. A space also matches the
/// empty string.
const TIMES: [&str; 14] = [
    "",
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
/// Replaces the slashes in the format `date` with the separator that `text` uses.
fn separated_like(text: &str, date: &str) -> String {
    let separator = text
        .chars()
        .find(|character| "/.-".contains(*character))
        .unwrap_or('/');
    date.replace('/', separator.encode_utf8(&mut [0; 4]))
}

/// For each way to read the date in `text`, the simplest common format that parses it.
pub(crate) fn fitting(text: &str) -> Vec<TimeFormat> {
    let text = &*plain(text);
    let mut formats = Vec::new();
    let mut orders = Vec::new();
    for date in DATES.map(|date| separated_like(text, date)) {
        let order = date.replace(|letter: char| !letter.is_ascii_alphabetic(), "");
        if orders.contains(&order) || !begins_with(&date, text) {
            continue;
        }
        let hours = HOURS.iter().filter(|_| date.starts_with("%Y"));
        let all = TIMES.iter().chain(hours);
        let mut all = all.map(|time| TimeFormat::of_pattern(&format!("{date}{time}")));
        let fits = |format: &TimeFormat| {
            (format.read(text)).is_ok_and(|moment| !is_chance(format, moment, text))
        };
        if let Some(format) = all.find(fits) {
            formats.push(format);
            orders.push(order);
        }
    }
    formats
}

/// Whether `format` parses `text` only by accident. `jiff` lets a space match nothing, and reads
/// `130` as 13:00, a year's last digits as an hour, and the day fraction `0.5` as 00:05.
fn is_chance(format: &TimeFormat, read: Moment, text: &str) -> bool {
    const JOINED: [&str; 6] = ["%H%M", "%m%d", "%d%m", "%d%H", "%Y%H", "%y%H"];
    let (format, Moment::Local(civil)) = (format.as_str(), read) else {
        return false;
    };
    if text.contains(':') {
        return false;
    }
    let is_as_long =
        || strtime::format(format, civil).is_ok_and(|written| written.len() == text.len());
    let has_whole_clock = || text.ends_with(&civil.strftime("%H.%M").to_string());
    format.contains(' ') != text.contains(' ')
        || format.ends_with("%H.%M") && !has_whole_clock()
        || JOINED.iter().any(|joined| format.contains(joined)) && !is_as_long()
}

//! Times that are counted from another day than 1970-01-01: a spreadsheet's days, and .NET's ticks.
//!
//! Invariant: they are on a clock in an unknown zone, and are never told from a Unix time by size.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, date};

const DAY_SECONDS: f64 = 86_400.0;
const TICKS_PER_SECOND: i64 = 10_000_000;

/// The day 0 of a spreadsheet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Epoch(pub Date);

impl Epoch {
    /// Right from March 1900 on: Excel takes 1900 for a leap year.
    pub(crate) const OF_1900: Self = Self(date(1899, 12, 30));
    pub(crate) const OF_1904: Self = Self(date(1904, 1, 1));

    /// The time after these days, rounded to the second as a spreadsheet shows it: its midnight
    /// may be 45777.9999999757.
    pub(crate) fn after(self, days: f64) -> Option<DateTime> {
        let seconds = match (days * DAY_SECONDS).round() {
            // A time of day must not become the midnight at the start of its day.
            seconds if days < 1.0 => seconds.min(DAY_SECONDS - 1.0),
            seconds => seconds,
        };
        let duration = SignedDuration::try_from_secs_f64(seconds).ok()?;
        DateTime::from(self.0).checked_add(duration).ok()
    }

    /// Reads days such as `45778.5` or `45778,5`.
    pub(super) fn read(self, text: &str) -> Option<DateTime> {
        let is_number = text
            .bytes()
            .all(|it| matches!(it, b'0'..=b'9' | b'.' | b','));
        let days = is_number.then(|| text.replace(',', ".").parse().ok());
        self.after(days.flatten()?)
    }
}

/// Reads the value of `DateTime.Ticks`.
pub(super) fn ticks(text: &str) -> Option<DateTime> {
    let seconds = text.parse::<i64>().ok()? / TICKS_PER_SECOND;
    let start = DateTime::from(date(1, 1, 1));
    start.checked_add(SignedDuration::from_secs(seconds)).ok()
}

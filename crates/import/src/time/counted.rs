//! Times counted from a non-Unix epoch: spreadsheet serial dates (days) and .NET ticks.
//!
//! Invariant: both are local times, and are never told from a Unix time by their magnitude.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, date};

const DAY_SECONDS: f64 = 86_400.0;
/// Maximum rounding error, in milliseconds, of a serial date with 15 digits.
const ERROR_MS_MAX: f64 = 0.01;
/// Maximum drift below a whole second of a series that was filled by adding fractions of a day.
const DRIFT_MS_MAX: f64 = 10.0;
const TICKS_PER_MS: i64 = 10_000;

/// The day 0 of a spreadsheet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Epoch {
    pub day_0: Date,
    /// Whether times keep their milliseconds, as readings need.
    pub is_fine: bool,
}

impl Epoch {
    /// Correct from March 1900 on: Excel treats 1900 as a leap year.
    pub(crate) const OF_1900: Self = Self::of(date(1899, 12, 30));
    pub(crate) const OF_1904: Self = Self::of(date(1904, 1, 1));

    const fn of(day_0: Date) -> Self {
        Self {
            day_0,
            is_fine: false,
        }
    }

    /// The time `days` after day 0. Unless `is_fine`, it is rounded to the second as a spreadsheet
    /// shows it: a midnight may be stored as 45777.9999999757.
    pub(crate) fn after(self, days: f64) -> Option<DateTime> {
        if self.is_fine {
            return self.exactly_after(days);
        }
        let seconds = match (days * DAY_SECONDS).round() {
            // A bare time of day must not round up and wrap to 00:00.
            seconds if days < 1.0 => seconds.min(DAY_SECONDS - 1.0),
            seconds => seconds,
        };
        let duration = SignedDuration::try_from_secs_f64(seconds).ok()?;
        DateTime::from(self.day_0).checked_add(duration).ok()
    }

    /// Like `after`, to the millisecond. A true 23:59:59.999 stays in its day; a drifted midnight
    /// rounds up.
    fn exactly_after(self, days: f64) -> Option<DateTime> {
        let ms = Some(days * DAY_SECONDS * 1e3).filter(|ms| ms.is_finite())?;
        let next_second = (ms / 1e3).ceil() * 1e3;
        let ms = match ms.round() {
            nearest if (nearest - ms).abs() <= ERROR_MS_MAX => nearest,
            _ if next_second - ms <= DRIFT_MS_MAX => next_second,
            _ => ms.floor(),
        };
        let last = if days < 1.0 {
            DAY_SECONDS * 1e3 - 1.0
        } else {
            ms
        };
        let duration = SignedDuration::from_millis(ms.min(last) as i64);
        DateTime::from(self.day_0).checked_add(duration).ok()
    }

    /// Reads days such as `45778.5` or `45778,5`.
    pub(super) fn read(self, text: &str) -> Option<DateTime> {
        let is_number = text
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b','));
        let days = is_number.then(|| text.replace(',', ".").parse().ok());
        self.after(days.flatten()?)
    }
}

/// Reads the value of `DateTime.Ticks`.
pub(super) fn ticks(text: &str) -> Option<DateTime> {
    let ms = text.parse::<i64>().ok()? / TICKS_PER_MS;
    let start = DateTime::from(date(1, 1, 1));
    start.checked_add(SignedDuration::from_millis(ms)).ok()
}

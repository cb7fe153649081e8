//! Times with an epoch other than Unix: a spreadsheet's days, and .NET's ticks.
//!
//! Invariant: they are local times, and their magnitude never distinguishes them from a Unix time.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, date};

const DAY_SECONDS: f64 = 86_400.0;
/// How far a number of days with 15 digits may be from the millisecond that it stands for.
const ERROR_MS_MAX: f64 = 0.01;
/// How far a series that was filled in by adding fractions of a day may be behind its second.
const DRIFT_MS_MAX: f64 = 10.0;
const TICKS_PER_MS: i64 = 10_000;

/// The day 0 of a spreadsheet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Epoch {
    pub day_0: Date,
    /// Whether times keep their milliseconds, as those of readings do.
    pub is_fine: bool,
}

impl Epoch {
    /// Right from March 1900 on: Excel takes 1900 for a leap year.
    pub(crate) const OF_1900: Self = Self::of(date(1899, 12, 30));
    pub(crate) const OF_1904: Self = Self::of(date(1904, 1, 1));

    const fn of(day_0: Date) -> Self {
        Self {
            day_0,
            is_fine: false,
        }
    }

    /// The time after these days, rounded to the second as a spreadsheet shows it: its midnight
    /// may be 45777.9999999757.
    pub(crate) fn after(self, days: f64) -> Option<DateTime> {
        if self.is_fine {
            return self.exactly_after(days);
        }
        let seconds = match (days * DAY_SECONDS).round() {
            // A time of day must not become the midnight at the start of its day.
            seconds if days < 1.0 => seconds.min(DAY_SECONDS - 1.0),
            seconds => seconds,
        };
        let duration = SignedDuration::try_from_secs_f64(seconds).ok()?;
        DateTime::from(self.day_0).checked_add(duration).ok()
    }

    /// The same to the millisecond. A true 23:59:59.999 stays in its day, and a drifted one not.
    fn exactly_after(self, days: f64) -> Option<DateTime> {
        let ms = Some(days * DAY_SECONDS * 1e3).filter(|it| it.is_finite())?;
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
            .all(|it| matches!(it, b'0'..=b'9' | b'.' | b','));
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

//! Converts the time of a row to Unix milliseconds.
//!
//! Invariant: a zone is never guessed, and no row defaults to the current time. The system clock
//! only determines which times the service would reject.

mod candidates;
mod counted;
mod format;
mod moment;
mod range;
mod spelled;
mod zone;

use std::borrow::Cow;

use headcount_calendar::{
    Numbers, TimeError, event_quarter, looks_like_ticks, parse_instant, parse_instant_ms,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;

pub(crate) use self::candidates::fitting;
pub(crate) use self::counted::Epoch;
pub use self::format::TimeFormat;
pub(crate) use self::moment::Moment;
pub use self::moment::TimeFault;
use self::moment::in_zone;
pub(crate) use self::range::Range;
pub use self::range::TimeSuffix;
use crate::Warning;

/// How to read the times of rows.
#[derive(Debug, Clone)]
pub struct TimeOptions {
    /// The time column, or several columns separated by commas.
    pub column: String,
    /// The zone of times without an offset.
    pub zone: Option<TimeZone>,
    /// The format of textual times, in place of RFC 3339 and Unix numbers.
    pub format: Option<TimeFormat>,
    /// What `-05:00` means after a time of day.
    pub suffix: Option<TimeSuffix>,
}

/// Unix milliseconds with an optional warning, or why the time is invalid.
pub(crate) type Dated = Result<(i64, Option<Warning>), TimeFault>;

/// Parses the times of one file.
pub(crate) struct Times<'a> {
    pub zone: Option<&'a TimeZone>,
    /// From the flags, or from the survey of the column.
    pub format: Option<TimeFormat>,
    pub suffix: Option<TimeSuffix>,
    /// Whether a time needed the zone.
    has_local: bool,
    /// The clock when it was last read, in Unix seconds.
    now: i64,
    /// Whether a text was a valid time.
    has_text: bool,
    /// Whether a value that the file stores as a time was valid.
    has_stored: bool,
}

impl<'a> Times<'a> {
    /// With `is_fine`, a spreadsheet's days are not rounded to the second.
    pub(crate) fn new(options: &'a TimeOptions, is_fine: bool) -> Self {
        Self {
            zone: options.zone.as_ref(),
            format: options.format.clone().map(|format| format.fine_if(is_fine)),
            suffix: match &options.format {
                Some(format) if format.has_suffix() => Some(TimeSuffix::Offset),
                _ => options.suffix,
            },
            has_local: false,
            now: Timestamp::now().as_second(),
            has_text: false,
            has_stored: false,
        }
    }

    /// Whether a row had a valid time.
    pub(crate) fn has_any(&self) -> bool {
        self.has_text || self.has_stored
    }

    /// Whether a sheet has both typed dates and text that needs a format. That happens when a
    /// spreadsheet mistakes days for months, and leaves the dates after the 12th as text.
    pub(crate) fn is_mixed(&self) -> bool {
        self.has_text && self.has_stored && self.format.is_some()
    }

    /// Counts the days of `--time-format excel` from the day 0 of a workbook.
    #[cfg_attr(not(feature = "xlsx"), expect(dead_code, reason = "text has no day 0"))]
    pub(crate) fn set_epoch(&mut self, epoch: Epoch) {
        self.format = self.format.take().map(|format| format.in_workbook(epoch));
    }

    /// The name of the zone, if no time needed it. An unused UTC is not reported: it is how such
    /// times are shown anyway.
    pub(crate) fn unused_zone(&self) -> Option<&'a str> {
        let name = self.zone.filter(|_| !self.has_local)?.iana_name();
        name.filter(|name| !["UTC", "Etc/UTC"].contains(name))
    }

    /// The part of a cell that has the row's time.
    pub(crate) fn start_of<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let range = (self.suffix == Some(TimeSuffix::Range)).then(|| Range::find(text));
        (range.flatten()).map_or(text.into(), |range| range.start_text().into())
    }

    /// Whether a text has a date in the format only if day and month are swapped.
    pub(crate) fn fits_swapped(&self, text: &str) -> bool {
        self.format.as_ref().is_some_and(|format| {
            !format.has_date(text) && format.swapped().is_some_and(|other| other.has_date(text))
        })
    }

    pub(crate) fn of_text(&mut self, text: &str) -> Dated {
        let text = &*self.start_of(text);
        let dated = match &self.format {
            Some(format) => format.read(text).and_then(|moment| self.resolve(moment)),
            None if is_rounded(text) => Err(TimeFault::Rounded),
            None if looks_like_ticks(text, self.now) => Err(TimeFault::Ticks),
            None => match without_format(text).and_then(|moment| self.resolve(moment)) {
                Err(TimeFault::Form | TimeFault::Early) if is_serial(text, self.now) => {
                    Err(TimeFault::Serial)
                }
                dated => dated,
            },
        };
        self.has_text |= dated.is_ok();
        dated
    }

    pub(crate) fn of_stored(&mut self, moment: Moment) -> Dated {
        let dated = self.resolve(moment);
        self.has_stored |= dated.is_ok();
        dated
    }

    fn resolve(&mut self, moment: Moment) -> Dated {
        self.has_local |= !matches!(moment, Moment::Instant(..));
        let (seconds, warning) = match (moment, self.zone) {
            (Moment::Instant(seconds, _), _) => (seconds, None),
            (Moment::Local(civil), Some(zone)) => in_zone(civil, zone)?,
            (Moment::Local(_), None) => return Err(TimeFault::NoZone),
            (Moment::Abbreviated(civil, name), Some(zone)) => {
                (name.instant(civil, zone).ok_or(TimeFault::OtherZone)?, None)
            }
            (Moment::Abbreviated(..), None) => return Err(TimeFault::Abbreviated),
        };
        // A pipe may stay open for days.
        if seconds > self.now {
            self.now = Timestamp::now().as_second();
        }
        event_quarter(seconds, self.now)?;
        Ok((seconds * 1_000 + moment.millisecond(), warning))
    }
}

/// Parses every notation that needs no `--time-format`.
#[inline]
pub(crate) fn without_format(text: &str) -> Result<Moment, TimeFault> {
    match standard(text) {
        Err(TimeFault::Form) => spelled::read(text),
        Err(TimeFault::Impossible) if text.contains("24:00") => spelled::read(text),
        read => read,
    }
}

/// Whether `text`, as a spreadsheet's serial date, is a valid event time.
pub(crate) fn is_serial(text: &str, now: i64) -> bool {
    let civil = Epoch::OF_1900.read(text);
    civil.is_some_and(|civil| event_quarter(Moment::Local(civil).roughly(), now).is_ok())
}

/// Parses the times that `POST /events` accepts, also without an offset or a time of day.
pub(crate) fn standard(text: &str) -> Result<Moment, TimeFault> {
    match parse_instant_ms(text, Numbers::Json, None) {
        Ok(ms) => Ok(Moment::at_ms(ms)),
        Err(TimeError::NoOffset) => text.parse().map(Moment::Local).or(Err(TimeFault::Form)),
        Err(error) => Err(error.into()),
    }
}

/// Whether a Unix time such as `1.74869E+12` has too few digits to give the second. Spreadsheets
/// write `E+`. JSON writers mostly use `e` or no sign, and omit only zeros.
fn is_rounded(text: &str) -> bool {
    // A single-character search is cheaper, and rules out nearly every row.
    if !text.contains('E') {
        return false;
    }
    text.split_once("E+").is_some_and(|(mantissa, _)| {
        let digits = mantissa.bytes().filter(u8::is_ascii_digit);
        let digits = digits.skip_while(|digit| *digit == b'0').count();
        let seconds = parse_instant(&text.replace(',', "."), Numbers::Json);
        seconds.is_ok_and(|seconds| digits < seconds.to_string().len())
    })
}

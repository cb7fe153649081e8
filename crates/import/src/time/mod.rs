//! The time of a row, from what its file has to Unix milliseconds.
//!
//! Invariant: neither a zone nor the order of day and month is guessed, and no row is dated by the
//! clock. The clock only tells which times the service would refuse.

mod counted;
mod format;
mod moment;
mod spelled;
mod suggest;
mod zone;

use headcount_calendar::{
    Numbers, TimeError, event_quarter, looks_like_ticks, parse_instant, parse_instant_ms,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;

pub(crate) use self::counted::Epoch;
pub use self::format::TimeFormat;
pub use self::moment::TimeFault;
use self::moment::in_zone;
pub(crate) use self::moment::{Moment, as_flags};
use self::suggest::is_common;
pub(crate) use self::suggest::{Candidate, fitting, simplest};
use crate::Warning;

/// How to read the times of rows.
#[derive(Debug, Clone)]
pub struct TimeOptions {
    /// Their column, or several with commas between them.
    pub column: String,
    /// The zone of those without an offset.
    pub zone: Option<TimeZone>,
    /// The form of those that are text, in place of RFC 3339 and Unix numbers.
    pub format: Option<TimeFormat>,
}

/// Unix milliseconds, and what is doubtful about them.
pub(crate) type Dated = Result<(i64, Option<Warning>), TimeFault>;

/// The times of one file.
pub(crate) struct Times<'a> {
    zone: Option<&'a TimeZone>,
    format: Option<TimeFormat>,
    /// That with day and month swapped.
    swapped: Option<TimeFormat>,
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
            format: options.format.clone().map(|it| it.fine_if(is_fine)),
            swapped: options.format.as_ref().and_then(TimeFormat::swapped),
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

    /// Whether the other rows most likely lack the flag that this first time lacks. A rare form may
    /// be a stray row. The text of a stored time is empty.
    pub(crate) fn speaks_for_all(&self, text: &str) -> bool {
        let is_iso = matches!(standard(text), Ok(Moment::Local(_)));
        text.is_empty() || self.format.is_some() || is_iso || is_common(text)
    }

    /// Whether a sheet has both dates and text that needs a format. A spreadsheet leaves that when
    /// it takes days for months, and keeps as text what has no such month.
    pub(crate) fn is_mixed(&self) -> bool {
        self.has_text && self.has_stored && self.format.is_some()
    }

    /// Counts the days of `--time-format excel` from the day 0 of a workbook.
    #[cfg_attr(not(feature = "xlsx"), expect(dead_code, reason = "text has no day 0"))]
    pub(crate) fn set_epoch(&mut self, epoch: Epoch) {
        self.format = self.format.take().map(|it| it.in_workbook(epoch));
    }

    /// The name of the zone, if no time needed it. UTC is what such times are shown in anyway.
    pub(crate) fn unused_zone(&self) -> Option<&'a str> {
        let name = self.zone.filter(|_| !self.has_local)?.iana_name();
        name.filter(|name| !["UTC", "Etc/UTC"].contains(name))
    }

    /// Whether a text would have a valid date if day and month were swapped in the format.
    pub(crate) fn fits_swapped(&self, text: &str) -> bool {
        let is_valid = |format: &Option<TimeFormat>| {
            let read = format.as_ref().and_then(|it| it.read(text).ok());
            read.is_some_and(|it| event_quarter(it.roughly(), self.now).is_ok())
        };
        let has_date = |it: &Option<TimeFormat>| it.as_ref().is_some_and(|it| it.has_date(text));
        is_valid(&self.swapped) && !is_valid(&self.format)
            || has_date(&self.swapped) && !has_date(&self.format)
    }

    pub(crate) fn of_text(&mut self, text: &str) -> Dated {
        let dated = match &self.format {
            Some(format) => format.read(text).and_then(|it| self.resolve(it)),
            None if is_rounded(text) => Err(TimeFault::Rounded),
            None => match without_format(text).and_then(|it| self.resolve(it)) {
                Ok((ms, None)) if looks_like_ticks(text, self.now) => {
                    Ok((ms, Some(Warning::Ticks)))
                }
                dated => dated.map_err(|fault| self.with_formats(fault, text)),
            },
        };
        self.has_text |= dated.is_ok();
        dated
    }

    /// Names the formats that fit a text, if any do. `20250501` is also a Unix time, but too early.
    fn with_formats(&self, fault: TimeFault, text: &str) -> TimeFault {
        let is_number = text.bytes().all(|it| it.is_ascii_digit() || it == b'.');
        // No format would fit the texts before this one too.
        if self.has_text || fault != TimeFault::Form && !is_number {
            return fault;
        }
        match simplest(&fitting(text)) {
            _ if is_serial(text, self.now) => TimeFault::Serial,
            formats if formats.is_empty() => fault,
            formats => TimeFault::NeedsFormat(formats),
        }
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

/// Reads every spelling that needs no format.
#[inline]
pub(crate) fn without_format(text: &str) -> Result<Moment, TimeFault> {
    match standard(text) {
        Err(TimeFault::Form) => spelled::read(text),
        read => read,
    }
}

/// Whether a text is the time of an event as a spreadsheet's number of days.
pub(crate) fn is_serial(text: &str, now: i64) -> bool {
    let civil = Epoch::OF_1900.read(text);
    civil.is_some_and(|it| event_quarter(Moment::Local(it).roughly(), now).is_ok())
}

/// Reads what `POST /events` reads, and the same without an offset or without a time of day.
pub(crate) fn standard(text: &str) -> Result<Moment, TimeFault> {
    match parse_instant_ms(text, Numbers::Json, None) {
        Ok(ms) => Ok(Moment::at_ms(ms)),
        Err(TimeError::NoOffset) => text.parse().map(Moment::Local).or(Err(TimeFault::Form)),
        Err(error) => Err(error.into()),
    }
}

/// Whether a Unix time is like `1.74869E+12`, with fewer digits than its seconds have. Spreadsheets
/// write `E+`. Writers of JSON mostly write `e` or no sign, and leave out only zeros.
fn is_rounded(text: &str) -> bool {
    // This spares nearly every row the search for two characters.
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

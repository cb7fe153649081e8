//! The time of a row, from what its file has to Unix milliseconds.
//!
//! Invariant: neither a zone nor the order of day and month is guessed, and no row is dated by the
//! clock. The clock only tells which times the service would refuse.

mod counted;
mod format;
mod spelled;
mod suggest;
mod zone;

use std::fmt;

use headcount_calendar::{
    Numbers, TimeError, event_quarter, looks_like_ticks, parse_instant, parse_instant_ms,
};
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use thiserror::Error;

pub(crate) use self::counted::Epoch;
pub use self::format::TimeFormat;
use self::suggest::is_common;
pub(crate) use self::suggest::{Candidate, as_flags, fitting, simplest};
use self::zone::{Abbreviation, Zone};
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

/// A time as its file has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    /// In Unix seconds, and nanoseconds after them.
    Instant(i64, i32),
    /// On a clock in an unknown zone. A date alone is its midnight.
    Local(DateTime),
    /// The same, with what that zone called itself.
    Abbreviated(DateTime, Abbreviation),
}

impl Moment {
    fn new(civil: DateTime, zone: Option<Zone>) -> Result<Self, jiff::Error> {
        let instant = match zone {
            None => return Ok(Self::Local(civil)),
            Some(Zone::Abbreviated(name)) => return Ok(Self::Abbreviated(civil, name)),
            Some(Zone::Utc) => Offset::UTC.to_timestamp(civil),
            Some(Zone::Offset(offset)) => offset.to_timestamp(civil),
            Some(Zone::Named(zone)) => zone.to_timestamp(civil),
        };
        Ok(Self::at(instant?))
    }

    fn at(instant: Timestamp) -> Self {
        Self::Instant(instant.as_second(), instant.subsec_nanosecond())
    }

    fn at_ms(ms: i64) -> Self {
        Self::Instant(
            ms.div_euclid(1_000),
            ms.rem_euclid(1_000) as i32 * 1_000_000,
        )
    }

    fn millisecond(self) -> i64 {
        match self {
            Self::Instant(_, nanoseconds) => (nanoseconds / 1_000_000).into(),
            Self::Local(civil) | Self::Abbreviated(civil, _) => civil.millisecond().into(),
        }
    }

    /// Its Unix microseconds; `None` if it lacks its zone, or is before 1970.
    pub(crate) fn microseconds(self, zone: Option<&TimeZone>) -> Option<u64> {
        let (seconds, nanoseconds) = match self {
            Self::Instant(seconds, nanoseconds) => (seconds, nanoseconds),
            Self::Local(civil) => (in_zone(civil, zone?).ok()?.0, civil.subsec_nanosecond()),
            Self::Abbreviated(civil, it) => (it.instant(civil, zone?)?, civil.subsec_nanosecond()),
        };
        let whole = seconds.checked_mul(1_000_000)?;
        u64::try_from(whole.checked_add(i64::from(nanoseconds) / 1_000)?).ok()
    }

    /// Its Unix seconds, give or take the offset of its zone.
    pub(crate) fn roughly(self) -> i64 {
        match self {
            Self::Instant(seconds, _) => seconds,
            Self::Local(civil) | Self::Abbreviated(civil, _) => {
                let instant = Offset::UTC.to_timestamp(civil);
                instant.map_or(i64::MAX, Timestamp::as_second)
            }
        }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Local(civil) => civil.fmt(f),
            Self::Abbreviated(civil, name) => write!(f, "{civil} {name}"),
            Self::Instant(seconds, nanoseconds) => match Timestamp::new(seconds, nanoseconds) {
                Ok(instant) => instant.fmt(f),
                Err(_) => seconds.fmt(f),
            },
        }
    }
}

/// Why a value is not the time of an event. The messages continue "time …".
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TimeFault {
    /// It is local, and no zone is given.
    #[error("has no offset; name its zone with --tz, such as --tz UTC or --tz Europe/Berlin")]
    NoZone,
    /// It has the abbreviation of a zone, and no zone is given.
    #[error(
        "has an abbreviation, which may mean several zones; name its zone with --tz, such as --tz \
         America/New_York"
    )]
    Abbreviated,
    /// It has an abbreviation that the given zone does not have then.
    #[error("has an abbreviation that the zone of --tz does not have at that time")]
    OtherZone,
    /// It is too early as a Unix time, but not as a number of days.
    #[error(
        "is no Unix time since 1980; if it is a spreadsheet's number of days, use --time-format \
         'excel'"
    )]
    Serial,
    /// It needs a format, and these fit it.
    #[error("is not guessed; name its form with {}", as_flags(.0))]
    NeedsFormat(Vec<String>),
    /// It needs a format that is none of the usual ones.
    #[error(
        "is neither like 2025-05-01T12:00:00Z nor a Unix time; name its form with --time-format, \
         such as '%d.%m.%Y %H:%M'"
    )]
    Form,
    /// It does not fit the given format, for this reason.
    #[error("does not fit --time-format: {0}")]
    Misfit(String),
    /// It has a spreadsheet's exponent, and its digits end before the seconds.
    #[error(
        "has no digits for its seconds, as when a spreadsheet has rounded it; load the original \
         file, or format the column as a number without decimals and export it again"
    )]
    Rounded,
    /// It is not in the calendar.
    #[error("names a day, a time of day or an offset that does not exist")]
    Impossible,
    /// It is before 1980.
    #[error("is before 1980; a number is a Unix time, and a year of two digits is %y")]
    Early,
    /// It is more than a day ahead.
    #[error("is more than a day ahead of this machine's clock")]
    Late,
}

impl TimeFault {
    /// Whether a flag is missing, which the other rows of the file may need too.
    pub(crate) fn lacks_flag(&self) -> bool {
        matches!(
            self,
            Self::NoZone | Self::Abbreviated | Self::NeedsFormat(_)
        )
    }

    /// The message without what varies from row to row.
    pub(crate) fn kind(&self) -> String {
        match self {
            Self::NeedsFormat(_) => "needs --time-format".to_owned(),
            Self::Misfit(_) => "does not fit --time-format".to_owned(),
            other => other.to_string(),
        }
    }
}

impl From<TimeError> for TimeFault {
    fn from(error: TimeError) -> Self {
        match error {
            TimeError::Form => Self::Form,
            TimeError::NoOffset => Self::NoZone,
            TimeError::Impossible => Self::Impossible,
            TimeError::Early => Self::Early,
            TimeError::Late => Self::Late,
        }
    }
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

/// A time that the zone skips or repeats has the offset from before the change, as the boundaries
/// of buckets have. So a day without a midnight begins with its first instant.
/// Returns Unix seconds.
fn in_zone(civil: DateTime, zone: &TimeZone) -> Result<(i64, Option<Warning>), TimeFault> {
    let ambiguous = zone.to_ambiguous_timestamp(civil);
    let warning = match ambiguous.offset() {
        _ if civil.time() == Time::midnight() => None,
        AmbiguousOffset::Unambiguous { .. } => None,
        AmbiguousOffset::Gap { .. } => Some(Warning::SkippedTime),
        AmbiguousOffset::Fold { .. } => Some(Warning::RepeatedTime),
    };
    match ambiguous.compatible() {
        Ok(instant) => Ok((instant.as_second(), warning)),
        Err(_) if civil.year() < 0 => Err(TimeFault::Early),
        Err(_) => Err(TimeFault::Late),
    }
}

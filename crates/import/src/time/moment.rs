//! A parsed time, with or without a zone, and the errors of parsing times.
//!
//! Invariant: a local time becomes an instant only with a zone.

use std::fmt;

use headcount_calendar::TimeError;
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use thiserror::Error;

use super::zone::{Abbreviation, Zone};
use crate::Warning;

/// A time as written in a file, before `--tz` is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Moment {
    /// In Unix seconds, and nanoseconds after them.
    Instant(i64, i32),
    /// A local time in an unknown zone. A date alone means its midnight.
    Local(DateTime),
    /// A local time with a zone abbreviation, such as `PDT`.
    Abbreviated(DateTime, Abbreviation),
}

impl Moment {
    pub(super) fn new(civil: DateTime, zone: Option<Zone>) -> Result<Self, jiff::Error> {
        let instant = match zone {
            None => return Ok(Self::Local(civil)),
            Some(Zone::Abbreviated(name)) => return Ok(Self::Abbreviated(civil, name)),
            Some(Zone::Utc) => Offset::UTC.to_timestamp(civil),
            Some(Zone::Offset(offset)) => offset.to_timestamp(civil),
            Some(Zone::Named(zone)) => zone.to_timestamp(civil),
        };
        Ok(Self::at(instant?))
    }

    pub(crate) fn at(instant: Timestamp) -> Self {
        Self::Instant(instant.as_second(), instant.subsec_nanosecond())
    }

    pub(super) fn at_ms(ms: i64) -> Self {
        Self::Instant(
            ms.div_euclid(1_000),
            ms.rem_euclid(1_000) as i32 * 1_000_000,
        )
    }

    pub(super) fn millisecond(self) -> i64 {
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
            Self::Abbreviated(civil, abbreviation) => (
                abbreviation.instant(civil, zone?)?,
                civil.subsec_nanosecond(),
            ),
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

/// Why a value is not a valid event time. The messages follow "time …".
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TimeFault {
    /// The time is local, and no zone is given.
    #[error("has no offset; name its zone with --tz, such as --tz UTC or --tz Europe/Berlin")]
    NoZone,
    /// The time has a zone abbreviation, and no zone is given.
    #[error(
        "has an abbreviation, which may mean several zones; name its zone with --tz, such as --tz \
         America/New_York"
    )]
    Abbreviated,
    /// The given zone does not use the abbreviation at that time.
    #[error("has an abbreviation that the zone of --tz does not have at that time")]
    OtherZone,
    /// The number is too early as a Unix time, but valid as a spreadsheet's serial date.
    #[error(
        "is no Unix time since 1980; if it is a spreadsheet's number of days, use --time-format \
         'excel'"
    )]
    Serial,
    /// The text fits the given format only with day and month swapped.
    #[error("is valid only with day and month swapped; correct --time-format, or the row")]
    Swapped,
    /// The text has no common format, or another than the column.
    #[error(
        "is neither like 2025-05-01T12:00:00Z nor a Unix time; name its form with --time-format, \
         such as '%d.%m.%Y %H:%M'"
    )]
    Form,
    /// The text does not fit the given format, for this reason.
    #[error("does not fit --time-format: {0}")]
    Misfit(String),
    /// A spreadsheet's scientific notation has rounded away the seconds.
    #[error(
        "has no digits for its seconds, as when a spreadsheet has rounded it; load the original \
         file, or format the column as a number without decimals and export it again"
    )]
    Rounded,
    /// The date, the time of day or the offset does not exist.
    #[error("names a day, a time of day or an offset that does not exist")]
    Impossible,
    /// The number is a Unix time around 1990, but also a recent time in .NET's ticks.
    #[error("looks like .NET's ticks; use --time-format ticks, and --tz")]
    Ticks,
    /// The time is before 1980.
    #[error("is before 1980; a number is a Unix time, and a year of two digits is %y")]
    Early,
    /// The time is more than a day ahead.
    #[error("is more than a day ahead of this machine's clock")]
    Late,
}

impl TimeFault {
    /// Whether a flag is missing, which the other rows of the file may need too.
    pub(crate) fn lacks_flag(&self) -> bool {
        matches!(self, Self::NoZone | Self::Abbreviated)
    }

    /// The message without what varies from row to row.
    pub(crate) fn kind(&self) -> String {
        match self {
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

/// Converts a local time to Unix seconds. In a DST gap or fold, the offset before the transition
/// applies, as for bucket boundaries. So a day without a midnight begins with its first instant.
pub(super) fn in_zone(
    civil: DateTime,
    zone: &TimeZone,
) -> Result<(i64, Option<Warning>), TimeFault> {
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

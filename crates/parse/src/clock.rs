//! Reads the time field of an event or a reading.
//!
//! Invariant: only a missing field gets the current time. An unparsable time, including `null`, is
//! an error: the event would count in a period in which it did not happen.

use jiff::tz::TimeZone;
use thiserror::Error;

use crate::faults::{Faults, ItemLocation, REPEATED, When};
use crate::json::{Field, WrittenField, field_of_json};
use crate::zoned::without_zone;
use crate::{ItemError, Reason};
use headcount_calendar::{
    Numbers, TimeError, event_quarter, parse_instant_in, parse_unix, with_milliseconds,
};
use headcount_model::Quarter;

/// The longest JSON of a time that may be repeated, in bytes. Each repetition parses the first time
/// again. A time with nanoseconds, an offset and a zone has about 70.
const REPEATABLE_BYTES_MAX: usize = 256;

/// Why a field is not a time. The messages follow "time …".
#[derive(Debug, Error)]
enum TimeFault {
    #[error(transparent)]
    Time(#[from] TimeError),
    #[error("{REPEATED}")]
    Repeated,
    #[error("must be a string or a number, not {0}; leave it out to use the clock of the service")]
    Other(&'static str),
}

/// Reads the times of events.
#[derive(Clone, Copy)]
pub(crate) struct Clock<'z> {
    /// The present Unix time, in seconds.
    pub(crate) now: i64,
    /// The zone of times without an offset. If `None`, such times are invalid.
    pub(crate) zone: Option<&'z TimeZone>,
}

impl Clock<'_> {
    /// Records an occurrence of the time field. A log shipper may add a duplicate in another format
    /// or precision, so duplicates are an error only if their whole seconds differ, or if the first
    /// exceeds [`REPEATABLE_BYTES_MAX`].
    #[inline]
    pub(crate) fn set<'a>(self, time: &mut WrittenField<'a>, json: &'a str) {
        match *time {
            WrittenField::Missing => *time = WrittenField::Once(json),
            WrittenField::Once(first) if self.is_same(first, json) => {}
            _ => *time = WrittenField::Repeated,
        }
    }

    #[cold]
    fn is_same(self, first: &str, second: &str) -> bool {
        first.len() <= REPEATABLE_BYTES_MAX
            && matches!((self.seconds(first), self.seconds(second)), (Ok(a), Ok(b)) if a == b)
    }

    /// Returns the quarter-hour of an event; otherwise adds its error.
    #[inline]
    pub(crate) fn quarter(
        self,
        time: WrittenField<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<Quarter> {
        let quarter = match time {
            WrittenField::Missing => Ok(Quarter::nearest(self.now)),
            WrittenField::Repeated => Err(TimeFault::Repeated),
            WrittenField::Once(json) => self
                .seconds(json)
                .and_then(|seconds| Ok(event_quarter(seconds, self.now)?)),
        };
        checked(quarter, place, faults)
    }

    /// Returns the Unix time of a reading in milliseconds, or `Some(None)` if it has none.
    /// Otherwise adds its error.
    #[inline]
    pub(crate) fn milliseconds(
        self,
        time: WrittenField<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<Option<u64>> {
        let time_ms = match time {
            WrittenField::Missing => return Some(None),
            WrittenField::Repeated => Err(TimeFault::Repeated),
            WrittenField::Once(json) => self.read(json, |text, seconds| {
                event_quarter(seconds, self.now)?;
                with_milliseconds(text, seconds)
            }),
        };
        checked(time_ms, place, faults).map(|time_ms| Some(time_ms.cast_unsigned()))
    }

    #[inline]
    pub(crate) fn when(self, time: WrittenField<'_>) -> When<'_> {
        match time {
            WrittenField::Once(json) => When::Own(json.trim_matches('"'), self.now),
            WrittenField::Missing | WrittenField::Repeated => When::Missing,
        }
    }

    fn seconds(self, json: &str) -> Result<i64, TimeFault> {
        self.read(json, |_, seconds| Ok(seconds))
    }

    /// Passes the text of a time and its Unix seconds to `finish`.
    #[inline]
    fn read(
        self,
        json: &str,
        finish: impl Fn(&str, i64) -> Result<i64, TimeError>,
    ) -> Result<i64, TimeFault> {
        if let Some(b'-' | b'0'..=b'9') = json.as_bytes().first() {
            return Ok(finish(json, parse_unix(json)?)?);
        }
        match field_of_json(json) {
            // Many writers of JSON put integers of 64 bits in quotes.
            Field::Text(text) => {
                let text = without_zone(&text)?;
                let seconds = parse_instant_in(text, Numbers::Plain, self.zone)?;
                Ok(finish(text, seconds)?)
            }
            Field::Other(found) => Err(TimeFault::Other(found)),
            _ => Err(TimeError::Form.into()),
        }
    }
}

/// Returns a time, or adds its error.
#[inline]
fn checked<T>(
    time: Result<T, TimeFault>,
    place: ItemLocation,
    faults: &mut Faults<'_>,
) -> Option<T> {
    match time {
        Err(TimeFault::Time(TimeError::NoOffset)) => faults.because(Reason::OFFSET),
        Err(TimeFault::Time(TimeError::Late)) => faults.next_code = ItemError::TIME_AHEAD,
        _ => {}
    }
    faults.checked(place, "time", time)
}

//! The buckets of a period: range, step and zone become boundaries.
//!
//! Invariant: boundary k is `from` plus k steps, never the one before plus a step, so the 31st
//! survives February. For events every boundary is on a quarter-hour, or the period is refused.
//! Only an end that is about now, or later, is rounded up.

use std::borrow::Cow;
use std::num::NonZero;
use std::str::FromStr;

use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};
use thiserror::Error;

use crate::event_time::{
    EARLIEST, TimeError, WrittenDate, fraction_of, milliseconds_of, parse_unix,
};
use headcount_model::{BUCKETS_MAX, Period, QUARTER_SECONDS, Quarter};

/// How long ago an end may be, and still mean the present: clocks differ, and requests are retried.
const ABOUT_NOW_SECONDS: i64 = 5 * 60;

/// The length of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BucketStep {
    /// Fifteen minutes.
    Quarter,
    /// Sixty minutes.
    Hour,
    /// A day of the calendar.
    Day,
    /// Seven of these.
    Week,
    /// A month of the calendar.
    Month,
    /// A year of the calendar.
    Year,
}

impl BucketStep {
    /// All steps, ascending.
    pub const ALL: [Self; 6] = [
        Self::Quarter,
        Self::Hour,
        Self::Day,
        Self::Week,
        Self::Month,
        Self::Year,
    ];

    /// Its name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Quarter => "15m",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
            Self::Year => "year",
        }
    }

    /// The instant `count` steps after `from`; `None` beyond the calendar.
    fn after(self, from: Moment, count: i64, zone: &TimeZone) -> Option<Timestamp> {
        let elapsed = |minutes| from.instant.checked_add(SignedDuration::from_mins(minutes));
        let span = match self {
            Self::Quarter => return elapsed(15 * count).ok(),
            Self::Hour => return elapsed(60 * count).ok(),
            Self::Day => Span::new().try_days(count),
            Self::Week => Span::new().try_weeks(count),
            Self::Month => Span::new().try_months(count),
            Self::Year => Span::new().try_years(count),
        };
        zone.to_timestamp(from.civil.checked_add(span.ok()?).ok()?)
            .ok()
    }
}

impl FromStr for BucketStep {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let found = Self::ALL.into_iter().find(|step| step.as_str() == text);
        found.ok_or(ScheduleError::Step)
    }
}

/// Why there are no such buckets.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ScheduleError {
    /// The step is unknown.
    #[error("step must be 15m, hour, day, week, month or year; without it there is one bucket")]
    Step,
    /// `from` or `to`, as named, has none of the forms.
    #[error("{0} must be a date like 2025-05-01, or an instant like 2025-05-01T12:00:00Z")]
    Form(&'static str),
    /// `from` or `to` is not in the calendar.
    #[error("{0} names a day, a time of day or an offset that does not exist")]
    Impossible(&'static str),
    /// `from` or `to` is after the last quarter-hour that has a date in every zone.
    #[error("{0} must be 9999-12-30T22:00:00Z at the latest; use an earlier date, like 9999-01-01")]
    Late(&'static str),
    /// A boundary is not on a quarter-hour.
    #[error(
        "{name} is {boundary}, which is not on a quarter-hour of UTC; the nearest ones are \
         {before} and {after}"
    )]
    OffQuarter {
        /// Which boundary it is.
        name: &'static str,
        /// The boundary.
        boundary: String,
        /// The quarter-hour before it.
        before: String,
        /// The quarter-hour after it.
        after: String,
    },
    /// The period has no length.
    #[error("to ({to}) must be later than from ({from}), because it is excluded")]
    Empty {
        /// Its beginning.
        from: String,
        /// Its end.
        to: String,
    },
    /// `since` leaves nothing of the period, which ends at this time.
    #[error("since must be earlier than to ({0})")]
    SinceEnd(String),
    /// There are too many buckets.
    #[error(
        "the period has more than {BUCKETS_MAX} buckets: use a longer step, or a shorter range"
    )]
    TooMany,
    /// The ends of a period without a zone show that its zone has changed the offset.
    #[error(
        "from and to have different offsets, so the boundaries between them are unknown: give tz, \
         such as tz=Europe/Berlin"
    )]
    TwoOffsets,
    /// A rolling window has no step.
    #[error("window counts steps, so it needs one: add step=day, for example")]
    WindowWithoutStep,
    /// The windows reach over too many buckets.
    #[error(
        "the period and the steps that its first window has before it are more than \
         {BUCKETS_MAX} buckets: use a smaller window, a longer step, or a shorter range"
    )]
    WindowTooLong,
}

/// A period as it is asked for.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    /// Its beginning: a date or a time in `zone`, or an instant.
    pub from: &'a str,
    /// Its end, which is excluded. By default, that of the present quarter-hour.
    pub to: Option<&'a str>,
    /// The length of its buckets. Without one, the period is one bucket.
    pub step: Option<BucketStep>,
    /// The zone of its dates. Without one, dates follow the offset of `from`, if it has one, and
    /// boundaries are written in UTC.
    pub zone: Option<&'a TimeZone>,
}

/// Where boundaries may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    /// On quarter-hours, as events are kept.
    Quarter,
    /// On milliseconds, as readings are kept. Finer digits are cut.
    Millisecond,
}

/// An instant, and the date from which steps of days count.
#[derive(Debug, Clone, Copy)]
struct Moment {
    instant: Timestamp,
    /// As it was given, even if the zone skips that time on this day.
    civil: DateTime,
}

/// The boundaries of adjacent buckets, in a zone.
#[derive(Debug, Clone)]
pub struct Schedule {
    zone: TimeZone,
    boundaries: Vec<Timestamp>,
    period: Period,
    warning: Option<&'static str>,
    /// What makes earlier boundaries. This zone may be another than that in which they are written.
    steps: Option<(Moment, BucketStep, TimeZone)>,
}

const LOCAL_MIDNIGHT: &str = "from looks like a local midnight that was turned into UTC, so later \
    boundaries may be hours or days off. Give tz, such as tz=Europe/Berlin; tz=UTC if UTC is \
    meant.";

impl Schedule {
    /// Makes the buckets that are asked for, when the clock shows `now` Unix seconds.
    ///
    /// # Errors
    /// [`ScheduleError`], whose message names the remedy.
    pub fn new(resolution: Resolution, asked: Asked<'_>, now: i64) -> Result<Self, ScheduleError> {
        match asked.zone {
            Some(zone) => Self::in_zone(zone, resolution, asked, now),
            None => Self::following_from(resolution, asked, now),
        }
    }

    fn in_zone(
        zone: &TimeZone,
        resolution: Resolution,
        asked: Asked<'_>,
        now: i64,
    ) -> Result<Self, ScheduleError> {
        let from = moment("from", asked.from, zone, resolution)?;
        let present = Quarter::nearest(now + QUARTER_SECONDS).start_seconds();
        let to = match asked.to {
            Some(to) => end(to, zone, resolution, now)?,
            None => Timestamp::from_second(present).unwrap_or(Timestamp::MAX),
        };
        if to <= from.instant {
            let [from, to] = [from.instant, to].map(|instant| written(instant, zone));
            return Err(ScheduleError::Empty { from, to });
        }
        let inner = (1..).map_while(|count| asked.step?.after(from, count, zone));
        let inner = inner
            .take_while(|boundary| *boundary < to)
            .take(BUCKETS_MAX);
        let boundaries = Vec::from_iter([from.instant].into_iter().chain(inner).chain([to]));
        let quarters = boundaries.iter().map(|boundary| match resolution {
            Resolution::Quarter => quarter("a boundary", *boundary, zone),
            Resolution::Millisecond => Ok(Quarter::nearest(boundary.as_second())),
        });
        let period = Period::new(quarters.collect::<Result<_, _>>()?);
        Ok(Self {
            zone: zone.clone(),
            boundaries,
            period: period.ok_or(ScheduleError::TooMany)?,
            warning: None,
            steps: asked.step.map(|step| (from, step, zone.clone())),
        })
    }

    fn following_from(
        resolution: Resolution,
        asked: Asked<'_>,
        now: i64,
    ) -> Result<Self, ScheduleError> {
        let offset = offset_of(asked.from);
        let zone = &offset.map_or(TimeZone::UTC, TimeZone::fixed);
        let schedule = Self::in_zone(zone, resolution, asked, now)?;
        // Programs write the same instants in UTC, which says nothing about their zone.
        let local = |offset: Option<Offset>| offset.filter(|offset| !offset.is_zero());
        if let (Some(of_from), Some(of_to)) = (local(offset), local(asked.to.and_then(offset_of)))
            && of_from != of_to
            && has_calendar_steps(asked)
            && schedule.boundaries.len() > 2
        {
            return Err(ScheduleError::TwoOffsets);
        }
        let in_utc = offset.filter(|offset| offset.is_zero());
        Ok(Self {
            zone: TimeZone::UTC,
            warning: in_utc.and_then(|_| doubt(asked, &schedule.boundaries)),
            ..schedule
        })
    }

    /// Leaves out the time before `since`, which may be any millisecond. Later boundaries stay, so
    /// the first bucket may be cut short.
    ///
    /// # Errors
    /// [`ScheduleError`], if `since` is not a time before the end of the period.
    pub fn since(mut self, since: &str) -> Result<Self, ScheduleError> {
        let since = moment("since", since, &self.zone, Resolution::Millisecond)?.instant;
        if let Some(to) = self.boundaries.last().filter(|to| **to <= since) {
            return Err(ScheduleError::SinceEnd(written(*to, &self.zone)));
        }
        let passed = self.boundaries.partition_point(|at| *at <= since);
        if passed > 0 {
            self.boundaries.splice(..passed, [since]);
            let seconds = self.boundaries.iter().map(|at| at.as_second());
            let period = Period::new(seconds.map(Quarter::nearest).collect());
            self.period = period.ok_or(ScheduleError::TooMany)?;
        }
        Ok(self)
    }

    /// Why the buckets may not be those that were meant.
    pub fn warning(&self) -> Option<&'static str> {
        self.warning
    }

    /// The buckets for counters. A boundary before or after all events is the nearest quarter-hour,
    /// and one within a quarter-hour is its beginning.
    pub fn period(&self) -> &Period {
        &self.period
    }

    /// The boundaries in Unix milliseconds. One before or after all readings is the nearest time
    /// that a reading can have.
    pub fn boundaries_ms(&self) -> Vec<u64> {
        let ms = |boundary: &Timestamp| boundary.as_millisecond().max(0).cast_unsigned();
        let each = self.boundaries.iter().map(ms);
        each.map(|ms| ms.min(Quarter::LAST.start_ms())).collect()
    }

    /// The [period](Self::period) after the earlier buckets that a window of so many steps needs.
    ///
    /// # Errors
    /// [`ScheduleError`], whose message names the remedy.
    pub fn period_with(&self, window: NonZero<u16>) -> Result<Period, ScheduleError> {
        let steps = self.steps.as_ref();
        let (from, step, zone) = steps.ok_or(ScheduleError::WindowWithoutStep)?;
        let earlier = (1..i64::from(window.get())).rev().map(|count| {
            match step.after(*from, -count, zone) {
                Some(at) if at.as_second() > EARLIEST => quarter("a boundary", at, zone),
                // No event is that old, so it does not matter that zones had odd offsets then.
                _ => Ok(Quarter::FIRST),
            }
        });
        let own = self.period.boundaries().iter().copied().map(Ok);
        Period::new(earlier.chain(own).collect::<Result<_, _>>()?)
            .ok_or(ScheduleError::WindowTooLong)
    }

    /// The name of the zone, as the database spells it.
    pub fn zone_name(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// The boundaries in RFC 3339, each with the offset that the zone has there.
    pub fn boundaries(&self) -> Vec<String> {
        let boundaries = self.boundaries.iter();
        boundaries
            .map(|boundary| written(*boundary, &self.zone))
            .collect()
    }
}

/// The offset of `from` or `to`, if it is an instant.
fn offset_of(text: &str) -> Option<Offset> {
    match WrittenDate::read(&with_plus(text)) {
        Ok(written) => written.offset,
        Err(_) => unix(text).map(|_| Offset::UTC),
    }
}

fn has_calendar_steps(asked: Asked<'_>) -> bool {
    !matches!(
        asked.step,
        None | Some(BucketStep::Quarter | BucketStep::Hour)
    )
}

/// What suggests that a period without a zone needs one. Its `from` is in UTC.
fn doubt(asked: Asked<'_>, boundaries: &[Timestamp]) -> Option<&'static str> {
    let of_to = asked.to.map(offset_of);
    // Every local midnight is on a quarter-hour.
    let is_on_quarter =
        |boundary: &&Timestamp| boundary.as_millisecond() % (1_000 * QUARTER_SECONDS) == 0;
    let from = Offset::UTC.to_datetime(*boundaries.first().filter(is_on_quarter)?);
    let minutes = i32::from(from.hour()) * 60 + i32::from(from.minute());
    // Zones are from 11 hours west to 14 east, where it is the next day already.
    let is_west = (1..=11 * 60).contains(&minutes);
    let is_east = minutes >= 10 * 60;
    let begins_month =
        (is_west && from.day() == 1) || (is_east && from.day() == from.days_in_month());
    let has_months = matches!(asked.step, Some(BucketStep::Month | BucketStep::Year));
    let to_later =
        (boundaries.last()?.as_second() - boundaries.first()?.as_second()) % (24 * 60 * 60);
    let crosses_change = minutes > 0
        && of_to.flatten().is_some()
        && [1, 23].map(|hours| hours * 60 * 60).contains(&to_later);
    let is_doubtful = if has_calendar_steps(asked) {
        begins_month || crosses_change || (has_months && is_east && from.day() >= 28)
    } else {
        begins_month && of_to == Some(None)
    };
    is_doubtful.then_some(LOCAL_MIDNIGHT)
}

/// Reads `to`. A program that asks for the events until now means those of this quarter-hour too.
fn end(
    text: &str,
    zone: &TimeZone,
    resolution: Resolution,
    now: i64,
) -> Result<Timestamp, ScheduleError> {
    let exact = moment("to", text, zone, Resolution::Millisecond)?.instant;
    if resolution == Resolution::Millisecond || exact.as_second() < now - ABOUT_NOW_SECONDS {
        return Ok(moment("to", text, zone, resolution)?.instant);
    }
    let quarters =
        (exact.as_millisecond().cast_unsigned()).div_ceil(1_000 * QUARTER_SECONDS as u64);
    Timestamp::from_second(quarters.cast_signed() * QUARTER_SECONDS)
        .map_err(|_| ScheduleError::Late("to"))
}

/// Reads `from` or `to`.
fn moment(
    name: &'static str,
    text: &str,
    zone: &TimeZone,
    resolution: Resolution,
) -> Result<Moment, ScheduleError> {
    let late = |_| ScheduleError::Late(name);
    let of_instant = |instant| (instant, zone.to_datetime(instant));
    let ((instant, civil), fraction) = match WrittenDate::read(&with_plus(text)) {
        Ok(time) => {
            let whole = match time.offset {
                Some(offset) => of_instant(offset.to_timestamp(time.civil).map_err(late)?),
                None => (zone.to_timestamp(time.civil).map_err(late)?, time.civil),
            };
            (whole, fraction_of(text))
        }
        Err(TimeError::Impossible) => return Err(ScheduleError::Impossible(name)),
        Err(_) => {
            let (seconds, finer) = unix(text).ok_or(ScheduleError::Form(name))?;
            let instant = Timestamp::from_second(seconds).map_err(late)?;
            (of_instant(instant), finer)
        }
    };
    if resolution == Resolution::Millisecond {
        let fraction = SignedDuration::from_millis(milliseconds_of(fraction));
        return Ok(Moment {
            instant: instant.checked_add(fraction).map_err(late)?,
            civil: civil.checked_add(fraction).map_err(late)?,
        });
    } else if fraction.contains(|character| !matches!(character, '0' | '.')) {
        return Err(off_quarter(name, text.to_owned(), instant, zone));
    }
    quarter(name, instant, zone).map(|_| Moment { instant, civil })
}

/// Restores the `+` of an offset, which a URL turns into a space unless it is encoded.
fn with_plus(text: &str) -> Cow<'_, str> {
    match text.rsplit_once(' ') {
        Some((time, offset))
            if time.contains(':') && offset.starts_with(|first: char| first.is_ascii_digit()) =>
        {
            format!("{time}+{offset}").into()
        }
        _ => text.into(),
    }
}

/// Reads a Unix time in digits, and its digits after the seconds. A number as short as a year or
/// `20250501` is none.
fn unix(text: &str) -> Option<(i64, &str)> {
    let seconds = parse_unix(text)
        .ok()
        .filter(|seconds| *seconds >= 100_000_000)?;
    let finer = text.strip_prefix(&seconds.to_string())?;
    let is_digits = finer
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.');
    is_digits.then_some((seconds, finer))
}

fn quarter(name: &'static str, at: Timestamp, zone: &TimeZone) -> Result<Quarter, ScheduleError> {
    match at.as_second().rem_euclid(QUARTER_SECONDS) {
        0 => Ok(Quarter::nearest(at.as_second())),
        _ => Err(off_quarter(name, written(at, zone), at, zone)),
    }
}

fn off_quarter(
    name: &'static str,
    boundary: String,
    at: Timestamp,
    zone: &TimeZone,
) -> ScheduleError {
    let before = at.as_second() - at.as_second().rem_euclid(QUARTER_SECONDS);
    let [before, after] = [before, before + QUARTER_SECONDS]
        .map(|seconds| written(Timestamp::from_second(seconds).unwrap_or(at), zone));
    ScheduleError::OffQuarter {
        name,
        boundary,
        before,
        after,
    }
}

/// An instant in RFC 3339, which has no offsets with seconds.
fn written(instant: Timestamp, zone: &TimeZone) -> String {
    let offset = zone.to_offset(instant);
    let digits = if instant.subsec_nanosecond() == 0 {
        0
    } else {
        3
    };
    if offset.is_zero() || offset.seconds() % 60 != 0 {
        format!("{instant:.digits$}")
    } else {
        format!("{:.digits$}", instant.display_with_offset(offset))
    }
}

#[cfg(test)]
mod tests;

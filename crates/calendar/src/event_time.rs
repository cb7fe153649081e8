//! The time of an event: RFC 3339, as databases write it too, or a Unix number.
//!
//! Invariant: a text is one instant wherever it is read. Fractions of a second are dropped towards
//! the past, so no event moves into the next quarter-hour.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use thiserror::Error;

use headcount_model::Quarter;

/// The beginning of 1980, in Unix seconds. Earlier times are mostly zeros, years or durations.
pub(crate) const EARLIEST: i64 = 315_532_800;

/// How far an event may be ahead of the clock, in seconds.
const AHEAD_MAX: i64 = 24 * 60 * 60;

/// Digits of a Unix time in seconds, at most: until the year 5138. In milliseconds, 1980 has more.
const SECONDS_DIGITS_MAX: i64 = 11;

/// .NET counts ticks of 100 ns from the year 1. All times of events have 18 digits of them.
const TICKS_PER_SECOND: i64 = 10_000_000;
const TICKS_EPOCH_SECONDS: i64 = 62_135_596_800;
const TICKS_DIGITS: usize = 18;

/// Why a text is not the time of an event. The messages continue "time …".
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TimeError {
    /// It has none of the forms.
    #[error("must be like 2025-05-01T12:00:00Z (RFC 3339), or a Unix time")]
    Form,
    /// It is a date, or a time of day in an unknown zone.
    #[error("must have a time of day and an offset, like 2025-05-01T12:00:00Z or …T14:00:00+02:00")]
    NoOffset,
    /// Its numbers are no date, no time of day or no offset.
    #[error("names a day, a time of day or an offset that does not exist")]
    Impossible,
    /// It is before 1980.
    #[error("is before 1980; a Unix time is in seconds, milliseconds, microseconds or nanoseconds")]
    Early,
    /// It is more than a day ahead.
    #[error("is more than a day ahead of the clock of the service")]
    Late,
}

/// The quarter-hour of an event at a Unix time, when the clock shows `now`; both in seconds.
///
/// # Errors
/// [`TimeError::Early`] and [`TimeError::Late`].
#[inline]
pub fn event_quarter(seconds: i64, now: i64) -> Result<Quarter, TimeError> {
    match seconds {
        ..EARLIEST => Err(TimeError::Early),
        _ if seconds > now.saturating_add(AHEAD_MAX) => Err(TimeError::Late),
        _ => Ok(Quarter::nearest(seconds)),
    }
}

/// Reads a number as JSON writes it. Its size tells its unit: seconds, milliseconds, microseconds
/// or nanoseconds. Returns Unix seconds. It is read by its digits: as a float, a nanosecond before
/// midnight would be midnight.
///
/// # Errors
/// If it is no such number, or negative.
#[inline]
pub fn parse_unix(text: &str) -> Result<i64, TimeError> {
    // An integer of a time after 2001 has the seconds in its first ten digits, in every unit.
    let digits = text.as_bytes();
    let is_usual = matches!(digits.len(), 10 | 13 | 16 | 19)
        && digits[0] != b'0'
        && digits.iter().all(u8::is_ascii_digit);
    let add = |sum, digit: &u8| sum * 10 + i64::from(digit - b'0');
    if is_usual {
        Ok(digits[..10].iter().fold(0, add))
    } else {
        parse_any_number(text, 0)
    }
}

/// Returns the seconds with so many `decimals`, without the point.
fn parse_any_number(text: &str, decimals: i64) -> Result<i64, TimeError> {
    let unsigned = text.strip_prefix('-');
    let number = unsigned.unwrap_or(text);
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let exponent: i32 = exponent.parse().map_err(|_| TimeError::Form)?;
    if !is_digits(whole) || !is_digits(fraction) {
        return Err(TimeError::Form);
    }
    let digits = || whole.bytes().chain(fraction.bytes());
    let zeros = digits().take_while(|digit| *digit == b'0').count();
    let length = whole.len() as i64 - zeros as i64 + i64::from(exponent);
    if unsigned.is_some() || digits().all(|digit| digit == b'0') {
        return Err(TimeError::Early);
    }
    let mut lengths = [0, 3, 6, 9].into_iter().map(|finer| length - finer);
    let of_seconds = lengths.find(|length| *length <= SECONDS_DIGITS_MAX);
    let of_seconds = (of_seconds.ok_or(TimeError::Late)? + decimals).max(0) as usize;
    let digits = digits().skip(zeros).chain(std::iter::repeat(b'0'));
    let add = |sum, digit| sum * 10 + i64::from(digit - b'0');
    Ok(digits.take(of_seconds).fold(0, add))
}

/// Whether a number is likely .NET's `DateTime.Ticks`, when the clock shows `now` Unix seconds: as
/// ticks it is the time of an event, but [`parse_unix`] takes it for nanoseconds, in 1989 or 1990.
#[inline]
pub fn looks_like_ticks(text: &str, now: i64) -> bool {
    let seconds = |ticks: i64| ticks / TICKS_PER_SECOND - TICKS_EPOCH_SECONDS;
    text.len() == TICKS_DIGITS
        && (text.parse()).is_ok_and(|ticks| event_quarter(seconds(ticks), now).is_ok())
}

/// Reads `2025-05-01T12:00:00Z`, also with a space for the `T`, without seconds, with a fraction,
/// and with offsets like `+02`, `+0200`, ` +02:00` or ` UTC`. Returns Unix seconds.
///
/// # Errors
/// If it has another form, or no offset.
pub fn parse_time(text: &str) -> Result<i64, TimeError> {
    let written = WrittenDate::read(text)?;
    let offset = written.offset.ok_or(TimeError::NoOffset)?;
    let instant = offset.to_timestamp(written.civil);
    instant
        .map(Timestamp::as_second)
        .map_err(|_| TimeError::Late)
}

/// Reads what [`parse_time`] reads and, with a zone, also dates and times without an offset.
/// Returns Unix microseconds, as a revision has them.
///
/// # Errors
/// Those of `parse_time`, and [`TimeError::Early`] before 1970.
pub fn parse_time_us(text: &str, zone: Option<&TimeZone>) -> Result<u64, TimeError> {
    // A number is no time here.
    WrittenDate::read(text)?;
    let seconds = parse_instant_in(text, Numbers::Plain, zone)?;
    let seconds = u64::try_from(seconds).map_err(|_| TimeError::Early)?;
    let digits = fraction_of(text).bytes().chain([b'0'; 6]).take(6);
    Ok(digits.fold(seconds, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}

/// Which numbers in a text are Unix times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Numbers {
    /// Digits, with or without a fraction.
    Plain,
    /// All that JSON has, also with an exponent.
    Json,
}

/// Reads what [`parse_time`] reads, or else a Unix number. Returns Unix seconds.
///
/// # Errors
/// Those of `parse_time` and of [`parse_unix`].
#[inline]
pub fn parse_instant(text: &str, numbers: Numbers) -> Result<i64, TimeError> {
    if text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.')) {
        return parse_unix(text);
    }
    match parse_time(text) {
        Err(TimeError::Form) if numbers == Numbers::Json => parse_unix(text),
        parsed => parsed,
    }
}

/// Reads what [`parse_instant`] reads and, with a zone, also dates and times without an offset. One
/// that the zone skips or repeats has the offset from before the change.
///
/// # Errors
/// Those of `parse_instant`.
#[inline]
pub fn parse_instant_in(
    text: &str,
    numbers: Numbers,
    zone: Option<&TimeZone>,
) -> Result<i64, TimeError> {
    match (parse_instant(text, numbers), zone) {
        (Err(TimeError::NoOffset), Some(zone)) => {
            let instant = zone.to_timestamp(WrittenDate::read(text)?.civil);
            instant
                .map(Timestamp::as_second)
                .map_err(|_| TimeError::Late)
        }
        (parsed, _) => parsed,
    }
}

/// Reads what [`parse_instant_in`] reads. Returns Unix milliseconds.
///
/// # Errors
/// Those of `parse_instant_in`.
pub fn parse_instant_ms(
    text: &str,
    numbers: Numbers,
    zone: Option<&TimeZone>,
) -> Result<i64, TimeError> {
    with_milliseconds(text, parse_instant_in(text, numbers, zone)?)
}

/// The Unix milliseconds of a `text` that was read as these `seconds`.
///
/// # Errors
/// Only for a text that [`parse_instant_in`] refuses.
#[inline]
pub fn with_milliseconds(text: &str, seconds: i64) -> Result<i64, TimeError> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let fraction = match text.as_bytes().get(digits) {
        // No number has a hyphen after a digit.
        Some(b'-') => fraction_of(text),
        None if matches!(digits, 10 | 13 | 16 | 19) && !text.starts_with('0') => &text[10..],
        _ => return parse_any_number(text, 3),
    };
    Ok(1_000 * seconds + milliseconds_of(fraction))
}

/// The digits after the seconds of a [`WrittenDate`] time.
pub(crate) fn fraction_of(text: &str) -> &str {
    let start = text.bytes().position(|byte| matches!(byte, b'.' | b','));
    let rest = start.map_or("", |at| &text[at + 1..]);
    &rest[..rest.bytes().take_while(u8::is_ascii_digit).count()]
}

/// The milliseconds of the digits after the seconds. A point among them is skipped.
pub(crate) fn milliseconds_of(fraction: &str) -> i64 {
    let digits = fraction.bytes().filter(u8::is_ascii_digit).chain([b'0'; 3]);
    digits
        .take(3)
        .fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'))
}

/// A date as it is written, with its time of day and offset if it has them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WrittenDate {
    /// In whole seconds.
    pub(crate) civil: DateTime,
    pub(crate) offset: Option<Offset>,
}

impl WrittenDate {
    /// `jiff` would also take other forms of ISO 8601, in which a Unix time can pass for a date.
    pub(crate) fn read(text: &str) -> Result<Self, TimeError> {
        let mut rest = Rest(text.as_bytes());
        let year = i16::from(rest.pair()?) * 100 + i16::from(rest.pair()?);
        let month = rest.pair_after(b'-')?;
        let day = rest.pair_after(b'-')?;
        let has_time = rest.skip(b"Tt ");
        let mut time = [0; 3];
        let mut offset = None;
        if has_time {
            (time[0], time[1]) = (rest.pair()?, rest.pair_after(b':')?);
            if rest.skip(b":") {
                time[2] = rest.pair()?;
                if rest.skip(b".,") {
                    rest.skip_digits()?;
                }
            }
            offset = rest.offset()?;
        }
        if !rest.0.is_empty() {
            return Err(TimeError::Form);
        }
        // A leap second belongs to the minute that it lengthens.
        let second = if time[2] == 60 { 59 } else { time[2] };
        let civil = DateTime::new(year, month, day, time[0], time[1], second, 0);
        Ok(Self {
            civil: civil.map_err(|_| TimeError::Impossible)?,
            offset,
        })
    }
}

/// What is not read yet.
struct Rest<'t>(&'t [u8]);

impl Rest<'_> {
    /// Skips one of `bytes`, if it is next.
    fn skip(&mut self, bytes: &[u8]) -> bool {
        let is_next = self.0.first().is_some_and(|next| bytes.contains(next));
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    fn pair(&mut self) -> Result<i8, TimeError> {
        let [tens @ b'0'..=b'9', ones @ b'0'..=b'9', rest @ ..] = self.0 else {
            return Err(TimeError::Form);
        };
        self.0 = rest;
        Ok(((tens - b'0') * 10 + (ones - b'0')) as i8)
    }

    fn pair_after(&mut self, byte: u8) -> Result<i8, TimeError> {
        if self.skip(&[byte]) {
            self.pair()
        } else {
            Err(TimeError::Form)
        }
    }

    /// Skips at least one digit.
    fn skip_digits(&mut self) -> Result<(), TimeError> {
        let count = self
            .0
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        self.0 = &self.0[count..];
        (count > 0).ok_or(TimeError::Form)
    }

    fn offset(&mut self) -> Result<Option<Offset>, TimeError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        self.skip(b" ");
        if matches!(self.0, b"Z" | b"z" | b"UTC") {
            self.0 = &[];
            return Ok(Some(Offset::UTC));
        }
        let sign = if self.skip(b"-") { -1 } else { 1 };
        if sign == 1 && !self.skip(b"+") {
            return Err(TimeError::Form);
        }
        let hours = i32::from(self.pair()?);
        let has_minutes = self.skip(b":") || !self.0.is_empty();
        let minutes = if has_minutes { self.pair()? } else { 0 };
        let offset = Offset::from_seconds(sign * (hours * 60 + i32::from(minutes)) * 60).ok();
        let offset = offset.filter(|_| hours < 24 && minutes < 60);
        offset.map(Some).ok_or(TimeError::Impossible)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOON: i64 = 1_746_100_800;

    #[test]
    fn times_are_read_as_programs_and_databases_write_them() {
        let texts = [
            "2025-05-01T12:00:00Z",
            "2025-05-01t12:00:00z",
            "2025-05-01T12:00Z",
            "2025-05-01T12:00:00.999999999999Z",
            "2025-05-01 14:00:00+02",
            "2025-05-01 14:00:00.5 +0200",
            "2025-05-01 17:45:00+05:45",
            "2025-05-01T08:30:00-03:30",
            "2025-05-01T12:00:00-00:00",
            "2025-05-01 12:00:00.000000 UTC",
        ];
        for text in texts {
            assert_eq!(parse_time(text), Ok(NOON), "{text}");
        }
        assert_eq!(parse_time("2016-12-31T23:59:60Z"), Ok(1_483_228_799));
    }

    #[test]
    fn other_texts_are_refused_with_their_cause() {
        let texts = [
            ("2025-05-01T12:00:00", TimeError::NoOffset),
            ("2025-05-01", TimeError::NoOffset),
            ("2025-02-29T12:00:00Z", TimeError::Impossible),
            ("2025-05-01T24:00:00Z", TimeError::Impossible),
            ("2025-05-01T12:00:00+24:00", TimeError::Impossible),
            ("2025-05-01T12:00:00+02:60", TimeError::Impossible),
            ("2025-05-01T12:00:00.Z", TimeError::Form),
            ("2025-05-01T12:00:00+2", TimeError::Form),
            ("2025-05-01T12:00:00+02:", TimeError::Form),
            ("2025-05-01T12:00:00 CET", TimeError::Form),
            ("2025-05-01T12:00:00Z ", TimeError::Form),
            ("03/04/2025", TimeError::Form),
            ("yesterday", TimeError::Form),
            ("", TimeError::Form),
        ];
        for (text, error) in texts {
            assert_eq!(parse_time(text), Err(error), "{text}");
        }
    }

    #[test]
    fn the_size_of_a_number_tells_its_unit() {
        let numbers = [
            "1746100800",
            "1746100800.999999999999",
            "1746100800999",
            "1746100800999.9",
            "1746100800999999",
            "1746100800999999999",
            "1.7461008e9",
            "1.7461008E+12",
            "17461008000e-1",
            "0.17461008e10",
        ];
        for number in numbers {
            assert_eq!(parse_unix(number), Ok(NOON), "{number}");
        }
        for number in ["", "-", "1.", ".5", "1e", "+1", "0x10", "1e99999999999"] {
            assert_eq!(parse_unix(number), Err(TimeError::Form), "{number}");
        }
    }

    #[test]
    fn events_are_from_1980_until_a_day_ahead() {
        let of = |number| parse_unix(number).and_then(|time| event_quarter(time, NOON));
        for number in ["0", "-1746100800", "2025", "20250501", "315532799", "1e-9"] {
            assert_eq!(of(number), Err(TimeError::Early), "{number}");
        }
        for number in ["1746187201", "20250501120000", "1e400"] {
            assert_eq!(of(number), Err(TimeError::Late), "{number}");
        }
        for number in ["315532800", "315532800000", "1746187200"] {
            assert!(of(number).is_ok(), "{number}");
        }
    }

    #[test]
    fn ticks_are_distinguished_from_nanoseconds() {
        for ticks in ["638816976000000000", "624511296000000000"] {
            assert!(looks_like_ticks(ticks, NOON), "{ticks}");
        }
        for number in ["1746100800000000000", "999999999000000000", "638816976"] {
            assert!(!looks_like_ticks(number, NOON), "{number}");
        }
    }

    #[test]
    fn an_instant_is_a_time_or_a_number() {
        let read =
            |text| [Numbers::Plain, Numbers::Json].map(|numbers| parse_instant(text, numbers));
        assert_eq!(read("2025-05-01T12:00Z"), [Ok(NOON); 2]);
        assert_eq!(read("1746100800.5"), [Ok(NOON); 2]);
        assert_eq!(read("2025-05-01"), [Err(TimeError::NoOffset); 2]);
        assert_eq!(read("1.7461008e9"), [Err(TimeError::Form), Ok(NOON)]);
    }

    proptest! {
        #[test]
        fn the_shortcut_for_numbers_changes_no_time(text in "-?0{0,4}[0-9]{6,19}([.e][0-9])?") {
            prop_assert_eq!(parse_unix(&text), parse_any_number(&text, 0));
        }

        #[test]
        fn jiff_timestamps_round_trip(seconds in EARLIEST..4_000_000_000, minutes in -900..900) {
            let instant = Timestamp::from_second(seconds).expect("valid");
            let offset = Offset::from_seconds(minutes * 60).expect("valid");
            let text = instant.display_with_offset(offset).to_string();
            prop_assert_eq!(parse_time(&text), Ok(seconds));
            for finer in ["", "999", "999999", "999999999"] {
                prop_assert_eq!(parse_unix(&format!("{seconds}{finer}")), Ok(seconds));
            }
        }

        #[test]
        fn no_text_causes_a_panic(text in "[-+0-9:. eTZé]{0,30}") {
            let _ = (parse_time(&text), parse_unix(&text));
            let _ = parse_time(&format!("9999-12-31T23:59{text}"));
        }
    }

    #[test]
    fn times_are_cut_to_milliseconds() {
        for (text, ms) in [
            ("2025-05-01T12:00:00Z", 0),
            ("2025-05-01 14:00:00,5+02", 500),
            ("2025-05-01T12:00:00.123999Z", 123),
            ("2025-05-01T12:00:00.07", 70),
            ("1746100800", 0),
            ("1746100800.0019", 1),
            ("1746100800002", 2),
            ("1746100800999999999", 999),
            ("1.746100800004e12", 4),
        ] {
            let read = parse_instant_ms(text, Numbers::Json, Some(&TimeZone::UTC));
            assert_eq!(read, Ok(1_746_100_800_000 + ms), "{text}");
        }
    }
}

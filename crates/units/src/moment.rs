//! Parses dates and times of day as in RFC 3339.
//!
//! Invariant: a text means the same moment on every machine: without an offset it is in UTC.

use jiff::civil::Date;

/// Parses `2027-06-01`, which is the beginning of that day, or `2027-06-01T12:30:00+02:00`, where
/// seconds and offset may be missing. Returns whole seconds since the Unix epoch.
#[must_use]
pub fn moment(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
    let offset = match zone.split_at_checked(1) {
        None | Some(("Z" | "z", "")) => 0,
        Some(("+", offset)) => seconds_of(offset)?,
        Some(("-", offset)) => -seconds_of(offset)?,
        Some(_) => return None,
    };
    Some(start_of(date)? + seconds_of(time)? - offset)
}

/// The Unix time at which a date begins in UTC.
fn start_of(date: &str) -> Option<i64> {
    let (year, rest) = date.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let (year, month, day) = (number(year, 4)?, number(month, 2)?, number(day, 2)?);
    let date = Date::new(year as i16, month as i8, day as i8).ok()?;
    Some(date.duration_since(Date::constant(1970, 1, 1)).as_secs())
}

/// The whole seconds in `12:30`, `12:30:00` or `12:30:00.000`.
fn seconds_of(time: &str) -> Option<i64> {
    let (hour, rest) = time.split_once(':')?;
    let (minute, rest) = rest.split_once(':').unwrap_or((rest, "00"));
    let (second, fraction) = rest.split_once('.').unwrap_or((rest, "0"));
    number(fraction, fraction.len())?;
    let (hour, minute, second) = (number(hour, 2)?, number(minute, 2)?, number(second, 2)?);
    (hour < 24 && minute < 60 && second < 60).then_some((hour * 60 + minute) * 60 + second)
}

fn number(text: &str, digits: usize) -> Option<i64> {
    let fits = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers are those of `date --utc --date TEXT +%s`.
    #[test]
    fn moments_are_those_of_the_calendar() {
        for (text, seconds) in [
            ("1970-01-01", 0),
            ("2000-02-29", 951_782_400),
            ("2027-06-01", 1_811_808_000),
            ("2028-12-31", 1_861_833_600),
            ("2100-03-01", 4_107_542_400),
            ("2027-06-01 12:30", 1_811_853_000),
            ("2027-06-01T12:30:59.999Z", 1_811_853_059),
            ("2027-06-01T00:00:00+02:00", 1_811_800_800),
            ("2027-06-01T23:00-03:30", 1_811_903_400),
        ] {
            assert_eq!(moment(text), Some(seconds), "{text}");
        }
        for text in [
            "",
            "90d",
            "01-06-2027",
            "2027-02-29",
            "2100-02-29",
            "2027-00-01",
            "2027-13-01",
            "2027-06-00",
            "2027-06-31",
            "2027-06-01T24:00",
            "2027-06-01T12:00Zé",
            "2027-06-01 12:00 CET",
        ] {
            assert_eq!(moment(text), None, "{text}");
        }
    }
}

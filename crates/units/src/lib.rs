//! Parsers for numbers, sizes and durations as users write them: `5000`, `128MiB`, `30s`.
//!
//! Invariant: a number without a unit has the unit that the parser was given, and every error says
//! what is allowed.

mod moment;

pub use moment::moment;

use std::ops::RangeInclusive;
use std::time::Duration;

/// Bytes in a mebibyte, a gibibyte and a tebibyte.
pub const MIB: usize = 1 << 20;
/// See [`MIB`].
pub const GIB: usize = 1 << 30;
/// See [`MIB`].
pub const TIB: usize = 1 << 40;

/// The units of a quantity by size, each with its number of smallest units.
type Units = [(&'static str, f64)];

const SIZES: &Units = &[
    ("TiB", TIB as f64),
    ("GiB", GIB as f64),
    ("MiB", MIB as f64),
    ("KiB", 1024.0),
    ("B", 1.0),
];
const TIMES: &Units = &[
    ("d", 8.64e7),
    ("h", 3.6e6),
    ("min", 6e4),
    ("s", 1e3),
    ("ms", 1.0),
];

/// Parses a whole number.
pub fn whole<T: TryFrom<u64> + 'static>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        let (min, max) = range.clone().into_inner();
        let allowed = || format!("it must be a whole number from {min} to {max}");
        number
            .and_then(|number| T::try_from(number).ok())
            .ok_or_else(allowed)
    }
}

/// Parses a number that may have a fraction.
pub fn decimal(
    range: RangeInclusive<f64>,
) -> impl Fn(&str) -> Result<f64, String> + Clone + Send + Sync + 'static {
    move |text| {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            format!(
                "it must be a number from {} to {}",
                range.start(),
                range.end()
            )
        })
    }
}

/// Parses a size in bytes. A number without a unit is in `unit`.
pub fn size(
    unit: &'static str,
    range: RangeInclusive<usize>,
) -> impl Fn(&str) -> Result<usize, String> + Clone + Send + Sync + 'static {
    move |text| {
        let bytes = quantity(text, SIZES, unit).map(|bytes| bytes as usize);
        let min = *range.start() as f64;
        let max = *range.end() as f64;
        let allowed = || {
            format!(
                "it must be a size from {} to {}",
                show(min, SIZES),
                show(max, SIZES)
            )
        };
        bytes
            .filter(|bytes| range.contains(bytes))
            .ok_or_else(allowed)
    }
}

/// Parses a duration in whole milliseconds. A number without a unit is in `unit`; if that is empty,
/// it needs one.
pub fn time(
    unit: &'static str,
    range: RangeInclusive<Duration>,
) -> impl Fn(&str) -> Result<Duration, String> + Clone + Send + Sync + 'static {
    move |text| {
        let time = quantity(text, TIMES, unit).map(|ms| Duration::from_millis(ms as u64));
        let show = |time: &Duration| show(time.as_millis() as f64, TIMES);
        let allowed = || {
            format!(
                "it must be a time from {} to {}",
                show(range.start()),
                show(range.end())
            )
        };
        time.filter(|time| range.contains(time)).ok_or_else(allowed)
    }
}

/// The number of smallest units in `text`, if it is a whole number.
fn quantity(text: &str, units: &Units, default: &str) -> Option<f64> {
    let is_unit = |c: char| !c.is_ascii_digit() && c != '.';
    let (number, unit) = text.split_at(text.find(is_unit).unwrap_or(text.len()));
    let unit = match unit.trim_start() {
        "" => default,
        unit => unit,
    };
    let (_, factor) = units
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit))?;
    let quantity = number.parse::<f64>().ok()? * factor;
    // 0.07 s are 70.00000000000001 ms.
    ((quantity - quantity.round()).abs() < 1e-6).then_some(quantity.round())
}

/// A quantity in the largest unit of which it is a multiple.
fn show(quantity: f64, units: &Units) -> String {
    let fits = |(_, factor): &&(_, f64)| quantity >= *factor && quantity % factor == 0.0;
    let (name, factor) = units.iter().find(fits).unwrap_or(&units[units.len() - 1]);
    format!("{}{name}", quantity / factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_unit_of_their_setting_unless_they_name_one() {
        let mib = size("MiB", MIB..=16 * GIB);
        for (text, bytes) in [
            ("128", 128 << 20),
            ("128MiB", 128 << 20),
            ("1 GiB", 1 << 30),
            ("1.5gib", 3 << 29),
            ("2048KiB", 2 << 20),
        ] {
            assert_eq!(mib(text), Ok(bytes), "{text}");
        }
        let allowed = "it must be a size from 1MiB to 16GiB";
        for text in [
            "", "0", "-1", "17GiB", "1MB", "MiB", "1e3", "1.2.3", "0.3B", "nan",
        ] {
            assert_eq!(mib(text), Err(allowed.to_owned()), "{text}");
        }
    }

    #[test]
    fn times_have_the_unit_of_their_setting_unless_they_name_one() {
        let hour = Duration::from_secs(3600);
        let ms = time("ms", Duration::ZERO..=hour);
        let s = time("s", Duration::ZERO..=hour);
        for (text, as_ms, as_s) in [
            ("30s", 30_000, 30_000),
            ("500", 500, 500_000),
            ("500ms", 500, 500),
        ] {
            assert_eq!(ms(text), Ok(Duration::from_millis(as_ms)), "{text}");
            assert_eq!(s(text), Ok(Duration::from_millis(as_s)), "{text}");
        }
        assert_eq!(s("0.07"), Ok(Duration::from_millis(70)));
        let named = time("", Duration::ZERO..=hour);
        assert!(named("30").is_err() && named("30s").is_ok());
        let allowed = "it must be a time from 0ms to 1h".to_owned();
        assert_eq!(ms("61min"), Err(allowed.clone()));
        assert_eq!(ms("0.5"), Err(allowed));
    }

    #[test]
    fn numbers_are_within_their_range() {
        let small = whole::<u16>(1..=10_000);
        let part = decimal(0.0..=1.0);
        assert_eq!((small("10000"), part("0.5")), (Ok(10_000), Ok(0.5)));
        for text in ["0", "10001", "-5", "1.5", "x", ""] {
            let allowed = "it must be a whole number from 1 to 10000";
            assert_eq!(small(text), Err(allowed.to_owned()), "{text}");
        }
        for text in ["1.1", "-1", "NaN", "x"] {
            assert_eq!(
                part(text),
                Err("it must be a number from 0 to 1".to_owned()),
                "{text}"
            );
        }
    }
}

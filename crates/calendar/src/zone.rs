//! Time zones by their IANA names.
//!
//! Invariant: only a name of the database is a zone. An offset has no daylight saving time, so it
//! would put half of the year's events into a wrong hour.

use jiff::tz::{self, TimeZone};
use thiserror::Error;

/// The most characters of a name that an error repeats.
const SHOWN_CHARS_MAX: usize = 64;

/// A name that is no zone.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{name:?} is not a time zone: {remedy}")]
pub struct ZoneError {
    name: String,
    remedy: String,
}

/// The zone with this IANA name, in any case.
///
/// # Errors
/// If there is none. The error suggests the zone of a city with that name.
pub fn zone(name: &str) -> Result<TimeZone, ZoneError> {
    let found = tz::db().get(name).ok().filter(|zone| !zone.is_unknown());
    found.ok_or_else(|| ZoneError {
        name: name.chars().take(SHOWN_CHARS_MAX).collect(),
        remedy: remedy(name),
    })
}

fn remedy(name: &str) -> String {
    if let Some(hours) = hours_east(name) {
        return format!(
            "use the IANA name of a city, such as Europe/Berlin. If the offset is {hours:+03}:00 \
             all year, use Etc/GMT{:+}: these names have the opposite sign",
            -hours
        );
    }
    let city = |name: &str| name.rsplit('/').next().map(str::to_ascii_lowercase);
    let wanted = city(&name.replace(' ', "_"));
    // GMT-13 is not Etc/GMT-13.
    let mut cities = tz::db()
        .available()
        .filter(|known| !known.as_str().starts_with("Etc/"));
    let alike = cities.find(|known| city(known.as_str()) == wanted);
    let example = alike
        .as_ref()
        .map_or("Europe/Berlin", |known| known.as_str());
    format!("use an IANA name, such as {example} or UTC")
}

/// Reads an offset such as `GMT+2`, `UTC-05:00` or `+0200`, if a zone has it all year. A URL turns
/// its plus into a space.
fn hours_east(name: &str) -> Option<i8> {
    let name = name.to_ascii_uppercase();
    let bare = ["GMT", "UTC"]
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix));
    let (sign, digits) = match bare.unwrap_or(&name).split_at_checked(1)? {
        ("+" | " ", digits) => (1, digits),
        ("-", digits) => (-1, digits),
        _ => return None,
    };
    let hours = digits.strip_suffix(":00").or(digits.strip_suffix("00"));
    let hours: u8 = hours.unwrap_or(digits).parse().ok()?;
    let hours = sign * i8::try_from(hours).ok()?;
    (-12..=14).contains(&hours).then_some(hours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_database_are_zones_and_offsets_are_not() {
        for name in [
            "UTC",
            "europe/budapest",
            "Asia/Calcutta",
            "US/Eastern",
            "Etc/GMT+5",
        ] {
            assert!(zone(name).is_ok(), "{name}");
        }
        for name in [
            "",
            "+02:00",
            "Etc/Unknown",
            "../../etc/passwd",
            "Mars/Olympus",
        ] {
            assert!(zone(name).is_err(), "{name}");
        }
    }

    #[test]
    fn the_zone_that_is_suggested_for_an_offset_has_that_offset() {
        for (name, hours) in [
            ("GMT+2", 2),
            ("gmt-5", -5),
            ("GMT 10", 10),
            ("UTC+02:00", 2),
            ("-0800", -8),
            ("+14", 14),
        ] {
            let error = zone(name).expect_err("no zone").to_string();
            let suggested = error
                .split([' ', ':'])
                .find(|word| word.starts_with("Etc/"));
            let offset = zone(suggested.expect(&error)).expect("a zone");
            let offset = offset.to_offset(jiff::Timestamp::UNIX_EPOCH);
            assert_eq!(offset.seconds(), hours * 3_600, "{error}");
        }
        for name in ["GMT+5:30", "GMT-13", "GMT-14", "UTC+", "é"] {
            let error = zone(name).expect_err("no zone").to_string();
            assert!(!error.contains("Etc/"), "{error}");
        }
    }

    #[test]
    fn the_zone_of_a_city_is_suggested() {
        let error = zone("new york").expect_err("no zone").to_string();
        assert!(error.contains("such as America/New_York"), "{error}");
    }
}

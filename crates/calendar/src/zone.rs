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
#[error("{name:?} is not a time zone: use an IANA name, such as {example} or UTC")]
pub struct ZoneError {
    name: String,
    example: String,
}

/// The zone with this IANA name, in any case.
///
/// # Errors
/// If there is none. The error suggests the zone of a city with that name.
pub fn zone(name: &str) -> Result<TimeZone, ZoneError> {
    let found = tz::db().get(name).ok().filter(|zone| !zone.is_unknown());
    found.ok_or_else(|| {
        let city = |name: &str| name.rsplit('/').next().map(str::to_ascii_lowercase);
        let wanted = city(&name.replace(' ', "_"));
        let alike = tz::db().available().find(|it| city(it.as_str()) == wanted);
        ZoneError {
            name: name.chars().take(SHOWN_CHARS_MAX).collect(),
            example: alike.map_or("Europe/Berlin".to_owned(), |it| it.as_str().to_owned()),
        }
    })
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
    fn the_zone_of_a_city_is_suggested() {
        let error = zone("new york").expect_err("no zone").to_string();
        assert!(error.contains("such as America/New_York"), "{error}");
    }
}

//! Turns the dates of the flags into boundaries.
//!
//! Invariant: a date that was a boundary of the books means that boundary, even after the zone's
//! rules have changed. Otherwise a repeated command would close the hour between the old and the
//! new midnight, and bill every peak and seat again. An instant always means itself.

use headcount_calendar::{Asked, Resolution, Schedule};
use jiff::civil::{DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

use crate::format::manifest::{ClosingManifest, instant};

/// Before and after every boundary, in every zone.
const ALL_TIME: [&str; 2] = ["1969-01-01", "9999-01-01"];
/// Within so many years a date falls on every weekday, and so gets every offset that an unchanged
/// rule of summer time can give it.
const WEEKDAY_CYCLE_YEARS: i16 = 12;

/// The zone and the boundaries of a folder.
pub(super) struct Dates<'a> {
    zone: &'a TimeZone,
    boundaries: Vec<&'a str>,
}

impl<'a> Dates<'a> {
    pub(super) fn new(zone: &'a TimeZone, closings: &[&'a ClosingManifest]) -> Self {
        let start = closings.first().map(|first| &*first.period.from);
        let ends = closings.iter().map(|closing| &*closing.period.to);
        let boundaries = start.into_iter().chain(ends).collect();
        Self { zone, boundaries }
    }

    /// The boundary that `--from` names.
    pub(super) fn start(&self, text: &str) -> Result<String, String> {
        let current = written(Some(text), None, self.zone)?;
        Ok(self
            .earlier_meaning(text, &current, None)
            .unwrap_or(current))
    }

    /// The boundary that the end of a period names. `from` is the text of the period's start.
    pub(super) fn end(&self, text: &str, from: Option<&str>) -> Result<String, String> {
        let current = written(None, Some(text), self.zone)?;
        let from = from.and_then(|from| written(Some(from), None, self.zone).ok());
        let earlier = self.earlier_meaning(text, &current, from.as_deref().map(instant));
        Ok(earlier.unwrap_or(current))
    }

    /// The boundary that `text` meant under other rules, unless its `current` meaning is one too.
    ///
    /// A boundary usually shows the local time for which it was made. It does not if that time was
    /// skipped, or was given as an instant. For a midnight, the zone's history then decides. An
    /// hourly job has real boundaries an hour apart, and the period's `start` is never its end.
    fn earlier_meaning(
        &self,
        text: &str,
        current: &str,
        start: Option<Timestamp>,
    ) -> Option<String> {
        let local = local_time(text)?;
        let at = |time| self.boundaries.iter().find(|known| instant(known) == time);
        let shown = || {
            let shows_local = |known: &&&str| shown_time(known) == Some(local);
            self.boundaries.iter().find(shows_local)
        };
        let inferred = || {
            let is_bare_date = !text.contains(':') && local.time() == Time::midnight();
            let former = is_bare_date
                .then(|| former_instants(local, self.zone))?
                .into_iter();
            former.filter(|time| Some(*time) != start).find_map(at)
        };
        let found = at(instant(current)).or_else(shown).or_else(inferred);
        found.map(|&boundary| boundary.to_owned())
    }
}

/// Formats `from` or `to` as the service would. The omitted bound defaults to [`ALL_TIME`].
fn written(from: Option<&str>, to: Option<&str>, zone: &TimeZone) -> Result<String, String> {
    let asked = Asked {
        from: from.unwrap_or(ALL_TIME[0]),
        to: Some(to.unwrap_or(ALL_TIME[1])),
        step: None,
        zone: Some(zone),
    };
    let schedule = Schedule::new(Resolution::Millisecond, asked, 0);
    let schedule = schedule.map_err(|error| format!("--{error}"))?;
    Ok(schedule.boundaries().swap_remove(to.is_some().into()))
}

/// The date and time of a flag whose meaning depends on the zone; `None` for an instant.
fn local_time(text: &str) -> Option<DateTime> {
    let read_at = |offset| {
        let boundary = written(None, Some(text), &TimeZone::fixed(offset));
        boundary.ok().as_deref().map(instant)
    };
    let in_utc = read_at(Offset::UTC)?;
    (read_at(Offset::constant(1))? != in_utc).then(|| Offset::UTC.to_datetime(in_utc))
}

/// A boundary without its offset: the local time under the rules of the program that wrote it.
fn shown_time(boundary: &str) -> Option<DateTime> {
    boundary.trim_end_matches('Z').parse().ok()
}

/// `local` at each offset that the zone had on that day of earlier years, and will not have on that
/// day again. There is none in a zone whose rules have not changed.
fn former_instants(local: DateTime, zone: &TimeZone) -> Vec<Timestamp> {
    let in_utc = |time| Offset::UTC.to_timestamp(time).ok();
    let offset_after = |years: i16| -> Option<SignedDuration> {
        let then = local.checked_add(Span::new().years(years)).ok()?;
        Some(in_utc(then)?.duration_since(zone.to_timestamp(then).ok()?))
    };
    let coming = Vec::from_iter((0..=WEEKDAY_CYCLE_YEARS).filter_map(offset_after));
    (1..=WEEKDAY_CYCLE_YEARS)
        .filter_map(|years| offset_after(-years))
        .filter(|offset| !coming.contains(offset))
        .filter_map(|offset| in_utc(local)?.checked_sub(offset).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use headcount_calendar::zone;
    use jiff::civil::date;

    use super::*;

    /// The instant that `text` means as an end, in books with these boundaries.
    fn end(name: &str, boundaries: &[&str], text: &str, from: Option<&str>) -> Timestamp {
        let zone = &zone(name).expect("a zone");
        let boundaries = boundaries.to_vec();
        instant(&Dates { zone, boundaries }.end(text, from).expect("a date"))
    }

    #[test]
    fn a_date_keeps_the_boundary_that_other_rules_gave_it() {
        for (name, boundary, text) in [
            // As an older program wrote them.
            ("Asia/Almaty", "2024-04-01T00:00:00+06:00", "2024-04-01"),
            ("Europe/Berlin", "2025-06-01T00:00:00Z", "2025-06-01"),
            (
                "UTC",
                "2025-06-01T09:30:00.250-03:00",
                "2025-06-01 09:30:00.25",
            ),
            // The old rules skipped this midnight.
            (
                "America/Asuncion",
                "2025-10-05T01:00:00-03:00",
                "2025-10-05",
            ),
            // Given as instants, and written under the new rules.
            ("Asia/Almaty", "2024-03-31T23:00:00+05:00", "2024-04-01"),
            ("Africa/Cairo", "2023-06-01T01:00:00+03:00", "2023-06-01"),
        ] {
            assert_eq!(
                end(name, &[boundary], text, None),
                instant(boundary),
                "{name}"
            );
        }
    }

    #[test]
    fn an_hour_that_is_asked_for_can_still_be_closed() {
        let old = "2024-04-01T00:00:00+06:00";
        let new = "2024-04-01T00:00:00+05:00";
        let by_hand = "2024-03-31T23:00:00+05:00";
        for (boundaries, text, from) in [
            (&[old][..], new, None),
            (&[old, new], "2024-04-01", None),
            (&[by_hand], "2024-04-01", Some(by_hand)),
            (&[by_hand], "2024-04-01", Some("2024-03-31 23:00")),
            (&[by_hand], "2024-04-01 00:00", None),
        ] {
            assert_eq!(end("Asia/Almaty", boundaries, text, from), instant(new));
        }
    }

    #[test]
    fn unchanged_rules_give_no_date_a_second_meaning() {
        for name in [
            "UTC",
            "Europe/Berlin",
            "America/New_York",
            "Australia/Sydney",
        ] {
            let zone = zone(name).expect("a zone");
            for day in date(2024, 1, 1).series(Span::new().days(1)).take(731) {
                assert_eq!(former_instants(day.into(), &zone), [], "{name} {day}");
            }
        }
    }
}

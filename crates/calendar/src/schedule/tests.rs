//! Calendars as meters get them wrong.
//!
//! Invariant: expected boundaries are written out, not computed.

use proptest::prelude::*;

use super::*;
use crate::zone;

/// 2025-05-01T12:07:00Z.
const NOW: i64 = 1_746_101_220;

fn schedule(from: &str, to: &str, step: &str, tz: &str) -> Result<Schedule, ScheduleError> {
    let asked = Asked {
        from,
        to: Some(to).filter(|to| !to.is_empty()),
        step: step.parse().ok(),
        zone: Some(&zone(tz).expect("a zone")),
    };
    Schedule::new(Resolution::Quarter, asked, NOW)
}

fn boundaries(from: &str, to: &str, step: &str, tz: &str) -> Vec<String> {
    schedule(from, to, step, tz).expect("valid").boundaries()
}

fn error(from: &str, to: &str, step: &str, tz: &str) -> String {
    schedule(from, to, step, tz)
        .expect_err("invalid")
        .to_string()
}

#[test]
fn since_cuts_the_first_bucket_and_moves_no_other_boundary() {
    let months = schedule("2025-04-01", "2025-07-01", "month", "UTC").expect("valid");
    let since = |since| months.clone().since(since).map(|cut| cut.boundaries());
    let june = "2025-06-01T00:00:00Z";
    let july = "2025-07-01T00:00:00Z";
    let cut = "2025-05-31T22:00:00.001Z";
    assert_eq!(since(cut).expect("valid"), [cut, june, july]);
    assert_eq!(since("2025-06-01").expect("valid"), [june, july]);
    assert_eq!(since("2025-03-01"), Ok(months.boundaries()));
    assert_eq!(since(july), Err(ScheduleError::SinceEnd(july.to_owned())));
    assert_eq!(since("May"), Err(ScheduleError::Form("since")));
}

#[test]
fn the_31st_survives_february_and_the_last_bucket_ends_at_to() {
    let days = boundaries("2025-01-31", "2025-04-15", "month", "UTC");
    let days = Vec::from_iter(days.iter().map(|boundary| &boundary[..10]));
    assert_eq!(
        days,
        ["2025-01-31", "2025-02-28", "2025-03-31", "2025-04-15"]
    );
    let years = boundaries("2024-02-29", "2028-03-01", "year", "UTC");
    assert_eq!(
        [&years[1][..10], &years[4][..10]],
        ["2025-02-28", "2028-02-29"]
    );
}

#[test]
fn readings_have_boundaries_on_any_millisecond_and_finer_digits_are_cut() {
    let zone = Some(&zone("Europe/London").expect("a zone"));
    let at = |from, to, step| {
        let to = Some(to);
        Schedule::new(
            Resolution::Millisecond,
            Asked {
                from,
                to,
                step,
                zone,
            },
            NOW,
        )
    };
    let months = at(
        "2025-03-14T09:23:41.2509",
        "2025-05-01",
        Some(BucketStep::Month),
    );
    assert_eq!(
        months.expect("valid").boundaries(),
        [
            "2025-03-14T09:23:41.250Z",
            "2025-04-14T09:23:41.250+01:00",
            "2025-05-01T00:00:00+01:00"
        ]
    );
    let unix = at("1746100800.0019", "1746100800002999", None).expect("valid");
    assert_eq!(unix.boundaries_ms(), [1_746_100_800_001, 1_746_100_800_002]);
    let empty = at(
        "2025-05-01T12:00:00.0011Z",
        "2025-05-01T12:00:00.0019Z",
        None,
    );
    assert!(matches!(empty, Err(ScheduleError::Empty { .. })));
}

#[test]
fn a_window_begins_whole_steps_before_from() {
    let with = |[from, to, step, tz]: [&str; 4], window: u16| {
        let schedule = schedule(from, to, step, tz).expect("valid");
        schedule.period_with(window.try_into().expect("positive"))
    };
    let starts = |asked, window| {
        let period = with(asked, window).expect("valid");
        let start =
            |quarter: &Quarter| Timestamp::from_second(quarter.start_seconds()).expect("valid");
        Vec::from_iter(
            period
                .boundaries()
                .iter()
                .map(|quarter| start(quarter).to_string()),
        )
    };
    assert_eq!(
        starts(["2025-03-31", "2025-04-02", "month", "Europe/Berlin"], 3),
        [
            "2025-01-30T23:00:00Z",
            "2025-02-27T23:00:00Z",
            "2025-03-30T22:00:00Z",
            "2025-04-01T22:00:00Z",
        ]
    );
    let years = ["2025-01-01", "2026-01-01", "year", "Pacific/Kiritimati"];
    assert_eq!(
        with(years, 10_000).map(|period| period.buckets()),
        Ok(10_000)
    );
    assert_eq!(with(years, 10_001), Err(ScheduleError::WindowTooLong));
    let whole = ["2025-01-01", "2026-01-01", "", "UTC"];
    assert_eq!(with(whole, 1), Err(ScheduleError::WindowWithoutStep));
}

#[test]
fn hours_elapse_and_days_follow_the_calendar() {
    let of = |from, to, step| boundaries(from, to, step, "America/New_York");
    assert_eq!(of("2025-03-09", "2025-03-10", "hour").len(), 24);
    let fall = of("2025-11-02", "2025-11-03", "hour");
    assert_eq!(fall.len(), 26);
    assert_eq!(
        fall[1..3],
        ["2025-11-02T01:00:00-04:00", "2025-11-02T01:00:00-05:00"]
    );
    assert_eq!(
        of("2025-03-08T17:00:00Z", "2025-03-10", "day")[1],
        "2025-03-09T12:00:00-04:00"
    );
}

#[test]
fn a_day_without_midnight_does_not_shift_the_later_ones() {
    let days = boundaries("2018-11-04", "2018-11-06", "day", "America/Sao_Paulo");
    assert_eq!(
        days[..2],
        ["2018-11-04T01:00:00-02:00", "2018-11-05T00:00:00-02:00"]
    );
}

#[test]
fn a_day_that_a_zone_skipped_is_an_empty_bucket() {
    let days = boundaries("2011-12-29", "2012-01-01", "day", "Pacific/Apia");
    assert_eq!(days.len(), 4);
    assert_eq!(days[1], days[2]);
}

#[test]
fn to_is_the_end_of_the_present_quarter_hour_by_default() {
    let ends = ["2025-05-01T00:00:00+05:45", "2025-05-01T18:00:00+05:45"];
    assert_eq!(boundaries("2025-05-01", "", "", "Asia/Kathmandu"), ends);
}

#[test]
fn instants_have_many_spellings() {
    let spellings = [
        "2025-05-01T12:00:00Z",
        "2025-05-01T12:00:00.000Z",
        "2025-05-01T14:00:00+02:00",
        "2025-05-01T14:00:00 02:00",
        "2025-05-01 12:00",
        "1746100800",
        "1746100800000",
    ];
    for from in spellings {
        assert_eq!(
            boundaries(from, "", "", "UTC")[0],
            "2025-05-01T12:00:00Z",
            "{from}"
        );
    }
    for from in ["2025", "20250501", "2025-05", "01/05/2025", "today", ""] {
        assert!(
            error(from, "", "", "UTC").starts_with("from must be a date"),
            "{from}"
        );
    }
    assert!(error("2025-02-30", "", "", "UTC").contains("does not exist"));
}

#[test]
fn a_boundary_off_a_quarter_hour_is_refused_with_the_nearest_ones() {
    for from in [
        "2025-05-01T00:07:00Z",
        "2025-05-01T00:00:00.001Z",
        "1746057600001",
    ] {
        let error = error(from, "2025-05-02", "", "UTC");
        assert!(
            error.ends_with("2025-05-01T00:00:00Z and 2025-05-01T00:15:00Z"),
            "{error}"
        );
    }
    let error = error("2025-05-01", "2025-05-01T12:01:59Z", "", "UTC");
    assert!(
        error.starts_with("to is") && error.ends_with("2025-05-01T12:15:00Z"),
        "{error}"
    );
}

#[test]
fn an_end_that_is_about_now_or_later_is_rounded_up() {
    for (to, rounded) in [
        ("2025-05-01T12:02:00Z", "2025-05-01T12:15:00Z"),
        ("1746101220123", "2025-05-01T12:15:00Z"),
        ("2025-05-01T12:15:00Z", "2025-05-01T12:15:00Z"),
        ("2025-05-01T12:15:00.001Z", "2025-05-01T12:30:00Z"),
        ("2025-05-01T23:59:59Z", "2025-05-02T00:00:00Z"),
    ] {
        assert_eq!(boundaries("2025-05-01", to, "", "UTC")[1], rounded);
    }
}

#[test]
fn a_period_has_one_to_ten_thousand_buckets() {
    let of =
        |to| schedule("2025-01-01", to, "15m", "UTC").map(|schedule| schedule.period().buckets());
    assert_eq!(of("2025-04-15T04:00:00Z"), Ok(10_000));
    assert_eq!(of("2025-04-15T04:15:00Z"), Err(ScheduleError::TooMany));
    assert!(matches!(of("2025-01-01"), Err(ScheduleError::Empty { .. })));
}

#[test]
fn a_period_may_reach_beyond_all_events() {
    let schedule = schedule("0001-01-01", "9999-01-01", "", "UTC").expect("valid");
    assert_eq!(
        schedule.period().boundaries(),
        [Quarter::FIRST, Quarter::LAST]
    );
}

#[test]
fn a_boundary_beyond_the_last_one_is_refused_with_the_limit() {
    let last = "9999-12-30T22:00:00Z";
    assert_eq!(boundaries("2025-01-01", last, "", "UTC")[1], last);
    for late in ["9999-12-31", "9999-12-30T22:15:00Z", "9999-12-31 23:59:59"] {
        assert!(error("2025-01-01", late, "", "UTC").contains(last));
        assert!(error(late, "", "", "America/New_York").contains(last));
    }
}

#[test]
fn no_error_advises_to_encode_a_plus_because_a_space_is_read_as_one() {
    assert!(schedule("2025-04-03T12:00:00 02:00", "", "", "UTC").is_ok());
    for from in ["03/04/2025", "03/04/2025 12:00"] {
        assert!(!error(from, "", "", "UTC").contains("%2B"));
    }
}

proptest! {
    #[test]
    fn no_date_causes_a_panic_and_boundaries_read_back(
        from in "(0000|19[0-9]{2}|20[0-9]{2}|9999)-(01|03|10|12)-[0-3][0-9]",
        to in "(20[0-9]{2}|9999)-12-(30|31)",
        step in "day|week|month|year|",
        tz in "UTC|Pacific/Kiritimati|Africa/Monrovia|Australia/Lord_Howe|Europe/London",
    ) {
        if let Ok(made) = schedule(&from, &to, &step, &tz) {
            let written = made.boundaries();
            for (text, quarter) in written.iter().zip(made.period().boundaries()).take(50) {
                if let Ok(seconds) = crate::parse_time(text) {
                    prop_assert_eq!(Quarter::nearest(seconds), *quarter);
                }
            }
        }
    }
}

fn without_zone(from: &str, to: &str, step: &str) -> Schedule {
    let asked = Asked {
        from,
        to: Some(to),
        step: step.parse().ok(),
        zone: None,
    };
    Schedule::new(Resolution::Quarter, asked, NOW).expect("valid")
}

#[test]
fn without_a_zone_months_years_and_dates_follow_the_offset_of_from() {
    let months = without_zone("2025-03-01T00:00:00+01:00", "2025-05-01", "month");
    let expected = ["02-28", "03-31", "04-30"].map(|day| format!("2025-{day}T23:00:00Z"));
    assert_eq!(months.boundaries(), expected);
    assert_eq!((months.zone_name(), months.warning()), ("UTC", None));
    // A URL has turned the plus into a space.
    let years = without_zone("2024-03-01T00:00 05:30", "2026-03-01", "year");
    assert_eq!(years.boundaries()[1], "2025-02-28T18:30:00Z");
    let west = without_zone("2025-01-31T20:00-08:00", "2025-04-01", "month");
    assert_eq!(
        west.boundaries()[1..3],
        ["2025-03-01T04:00:00Z", "2025-04-01T04:00:00Z"]
    );
    let dates = without_zone("2025-03-01", "2025-04-01", "month");
    assert_eq!(
        dates.boundaries(),
        ["2025-03-01T00:00:00Z", "2025-04-01T00:00:00Z"]
    );
}

#[test]
fn a_period_that_probably_lacks_its_zone_has_a_warning() {
    let june = "2025-05-31T22:00:00Z";
    for (from, to, step, warning) in [
        ("2025-02-28T23:00:00Z", june, "month", Some(LOCAL_MIDNIGHT)),
        (
            "2025-02-28T18:30:00+00:00",
            june,
            "day",
            Some(LOCAL_MIDNIGHT),
        ),
        (
            "2025-03-01T08:00:00.000Z",
            june,
            "year",
            Some(LOCAL_MIDNIGHT),
        ),
        ("2025-03-30T22:00:00Z", june, "month", Some(LOCAL_MIDNIGHT)),
        ("2025-03-14T23:00:00Z", june, "day", Some(LOCAL_MIDNIGHT)),
        ("2025-04-14T22:00:00Z", june, "day", None),
        ("1740783600", "2025-04-01", "", Some(LOCAL_MIDNIGHT)),
        ("2025-03-01T00:00+01:00", june, "month", None),
        ("2025-02-28T23:00:00Z", june, "", None),
        ("2025-02-28T23:00:00Z", june, "hour", None),
        ("2025-03-01T00:00:00Z", june, "month", None),
        ("2025-03-15T09:30:00Z", june, "month", None),
        ("2025-02-28 23:00", june, "month", None),
    ] {
        assert_eq!(
            without_zone(from, to, step).warning(),
            warning,
            "{from} {step}"
        );
    }
}

#[test]
fn boundaries_between_two_offsets_need_a_zone() {
    let from = "2025-03-01T00:00+01:00";
    let april = "2025-04-01T00:00+02:00";
    let asked = Asked {
        from,
        to: Some(april),
        step: Some(BucketStep::Day),
        zone: None,
    };
    let days = Schedule::new(Resolution::Quarter, asked, NOW);
    assert!(matches!(days, Err(ScheduleError::TwoOffsets)));
    // These have no boundary that depends on the zone.
    for (step, boundaries) in [("", 2), ("month", 2), ("hour", 31 * 24)] {
        assert_eq!(
            without_zone(from, april, step).boundaries().len(),
            boundaries
        );
    }
}

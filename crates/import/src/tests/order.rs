//! The order of day and month, as all times of a file show it.
//!
//! Invariant: no case has a format suggested that one of its rows disproves.

use super::times::check_times;
use super::*;

/// Why files with these times are refused.
fn refusal(format: &str, files: &[&[&str]]) -> Option<String> {
    let options = options(&format!("for=t time=at as={format}"));
    let mut order = Survey::of_order(&options)?;
    for times in files {
        let text = format!("id;at\na;{}\n", times.join("\na;"));
        let input = Input {
            name: "a",
            bytes: Box::new(text.as_bytes()),
            file: None,
        };
        order = survey(order, input, None, &options, &mut |event| {
            assert!(matches!(event, Event::Checking), "{event:?}");
            Ok(())
        });
    }
    order.refused_file().map(|_| order.to_string())
}

#[test]
fn only_formats_that_all_rows_allow_are_suggested() {
    for (times, format) in [
        (&["03/04/2025", "n/a", "", "13/04/2025"][..], "%d/%m/%Y"),
        (&["03/04/2025", "04/13/2025", "31/31/2025"], "%m/%d/%Y"),
        (&["3/4/2025 1:00", "4/13/2025 1:00:30"], "%m/%d/%Y %H:%M"),
        (
            &["3/4/2025 1:00:00", "4/13/2025 1:00:00.5"],
            "%m/%d/%Y %H:%M:%S%.f",
        ),
        (&["03.04.25", "31.01.25"], "%d.%m.%y"),
        (&["03042025", "04132025"], "%m%d%Y"),
    ] {
        let told =
            format!("! line 2: …is not guessed; name its form with --time-format '{format}'");
        check_times(times, "tz=UTC", &[&told]);
    }
}

#[test]
fn a_file_with_both_orders_gets_no_suggestion() {
    let told = "! line 2: …no one format fits all times: compare it with \"05/13/2025\" (my \
        file, line 4); correct such rows, or load them apart from each other";
    check_times(
        &["13/05/2025", "01/05/2025", "05/13/2025"],
        "tz=UTC",
        &[told],
    );
    let (times, told) = (
        ["1746100800", "01/05/2025"],
        "3: time \"01/05/2025\" is neither…",
    );
    check_times(&times, "tz=UTC", &[super::times::NOON, told]);
}

#[test]
fn a_file_that_only_the_swapped_format_fits_is_refused() {
    let (either, american, european) = ("05/01/2025", "05/13/2025", "13/05/2025");
    for (format, times, swapped) in [
        ("%d/%m/%Y", &[either, "never", american][..], "%m/%d/%Y"),
        ("%-m/%-d/%Y", &[either, either, european], "%-d/%-m/%Y"),
        ("%D_%R", &["5/1/25 1:00", "", "13/5/25 1:00"], "%d/%m/%y %R"),
        (
            "%d/%m/%Y_%R",
            &["03/04/2025 10:00", "", "03/25/2025"],
            "%m/%d/%Y %R",
        ),
        (
            "%d/%m/%Y_%R",
            &["3/4/2025 13:00", "", "3/25/2025 1:00 PM"],
            "%m/%d/%Y %R",
        ),
        (
            "%R_%d.%m.%y",
            &["13:00 3.4.25", "", "1:00 PM 3.25.25"],
            "%R %m.%d.%y",
        ),
        ("%Y-%d-%m", &["2025-05-01", "", "2025-05-13"], "%Y-%m-%d"),
    ] {
        let why = refusal(format, &[times]).unwrap();
        assert!(
            why.starts_with("line 4: ") && why.contains(&format!("'{swapped}'")),
            "{why}"
        );
    }
    assert!(refusal("%d/%m/%Y", &[&[european], &[either], &[american]]).is_some());
    for times in [
        &[either][..],
        &[either, "31/31/2025", "05/01/2999"],
        &[american, european],
    ] {
        assert_eq!(refusal("%d/%m/%Y", &[times]), None, "{times:?}");
    }
    assert!(Survey::of_order(&options("time=at as=%d_%b_%Y")).is_none());
}

#[test]
fn a_row_that_only_the_swapped_format_fits_gets_a_warning() {
    let told = ["a@t 2025-01-05T00:00:00Z", "3? SwappedTime", "3: time …"];
    check_times(&["05/01/2025", "05/13/2025"], "tz=UTC as=%d/%m/%Y", &told);
}

#[test]
fn so_does_one_whose_time_of_day_has_another_form() {
    let times = ["03/04/2025 10:00", "25/03/2025", "03/25/2025"];
    let told = [
        "a@t 2025-04-03T10:00:00Z",
        "3: time …",
        "4? SwappedTime",
        "4: time …",
    ];
    check_times(&times, "tz=UTC as=%d/%m/%Y_%R", &told);
    assert_eq!(refusal("%d/%m/%Y_%R", &[&times[..2]]), None);
}

#[test]
fn a_typo_after_the_year_is_one_invalid_row() {
    for format in ["%Y-%m-%d", "%F", "%y%m%d", "%R_%Y/%-m/%e"] {
        assert!(Survey::of_order(&options(&format!("time=at as={format}"))).is_none());
    }
    let told = ["a@t 2025-03-04T00:00:00Z", "3: time …"];
    check_times(&["2025-03-04", "2025-13-01"], "tz=UTC as=%Y-%m-%d", &told);
}

#[test]
fn a_fraction_of_a_day_is_not_taken_for_hours_and_minutes() {
    let words = "for=t time=Date,Time tz=UTC";
    for time in ["2025-05-01,0.5", "2025-05-01,0.25", "13/05/2025,0.25"] {
        check(
            format!("id,Date,Time\na,{time}\n"),
            words,
            &["2: time …'%d.%m.%Y %H:%M'"],
        );
    }
    check(
        "id,Date,Time\na,2025-05-01,09.30\n",
        words,
        &["! …'%Y-%m-%d %H.%M'"],
    );
}

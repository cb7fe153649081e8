//! The order of day and month, as all times of a file show it.
//!
//! Invariant: no case has a format applied that one of its rows disproves.

use super::times::check_times;
use super::*;

/// What a regular file with these times gives.
fn file_of(times: &[&str], words: &str) -> Vec<String> {
    let text = format!("id;at\na;{}\n", times.join("\na;"));
    events_of_file(text, &format!("for=t time=at tz=UTC {words}"))
}

/// Why a file with these times is refused.
fn refusal(format: &str, times: &[&str]) -> Option<String> {
    let last = file_of(times, &format!("as={format}")).pop()?;
    last.strip_prefix("! ").map(str::to_owned)
}

#[test]
fn the_only_format_that_all_rows_allow_is_applied_and_its_flag_says_the_same() {
    for (times, format, first) in [
        (
            &["03/04/2025", "n/a", "", "13/04/2025"][..],
            "%d/%m/%Y",
            "2025-04-03T00:00",
        ),
        (
            &["03/04/2025", "04/13/2025", "31/31/2025"],
            "%m/%d/%Y",
            "2025-03-04T00:00",
        ),
        (
            &["3/4/2025 1:00 PM", "4/13/2025", "4/14/2025, 1:00:30.5"],
            "%m/%d/%Y",
            "2025-03-04T13:00",
        ),
        (
            &["3/4/2025 1:00 +02:00", "13/4/2025 24:00"],
            "%d/%m/%Y",
            "2025-04-02T23:00",
        ),
        (
            &["05/05/2025", "06/05/2025", "13/05/2025"],
            "%d/%m/%Y",
            "2025-05-05T00:00",
        ),
        (&["03.04.98", "31.01.98"], "%d.%m.%y", "1998-04-03T00:00"),
        (&["03042025", "04132025"], "%m%d%Y", "2025-03-04T00:00"),
        (&["20250304"], "%Y%m%d", "2025-03-04T00:00"),
    ] {
        let mut told = file_of(times, "");
        let decided = Vec::from_iter(told.extract_if(.., |event| event.contains("= --")));
        assert!(
            matches!(&decided[..], [one] if one.ends_with(&format!(" '{format}'"))),
            "{decided:?}"
        );
        assert_eq!(told[0], format!("a@t {first}:00Z"));
        assert_eq!(file_of(times, &format!("as={format}")), told);
    }
}

#[test]
fn a_column_that_fits_several_orders_is_refused_with_their_flags() {
    for (times, flags) in [
        (
            &["03/04/2025", "12/04/2025"],
            "'%d/%m/%Y' or --time-format '%m/%d/%Y'",
        ),
        // The clock must not decide, although one order gives a later month than this.
        (
            &["01/12/2199", "02/12/2199"],
            "'%d/%m/%Y' or --time-format '%m/%d/%Y'",
        ),
        (
            &["13/05/14", "15/05/16"],
            "'%d/%m/%y' or --time-format '%y/%m/%d'",
        ),
    ] {
        let told = format!(
            "! line 2: time \"{}\" can be read…--time-format {flags}",
            times[0]
        );
        check_times(times, "tz=UTC", &[&told]);
    }
    assert_eq!(file_of(&["05/05/2025"], ""), ["a@t 2025-05-05T00:00:00Z"]);
}

#[test]
fn both_orders_refuse_a_file_and_make_a_row_of_a_pipe_invalid() {
    let times = ["13/05/2025", "05/13/2025"];
    let why = "time \"05/13/2025\" has another form than \"13/05/2025\" on line 2; correct one of \
        them, or name the right form with --time-format";
    assert_eq!(file_of(&times, "")[2..], [format!("! line 3: {why}")]);
    let told = [
        "2= --time-format '%d/%m/%Y'",
        "a@t 2025-05-13T00:00:00Z",
        &format!("3: {why}"),
    ];
    check_times(&times, "tz=UTC", &told);
    let times = ["1746100800", "01/05/2025"];
    let told = "3: time \"01/05/2025\" is neither…";
    check_times(&times, "tz=UTC", &[super::times::NOON, told]);
}

#[test]
fn a_file_that_only_the_swapped_format_fits_is_refused() {
    let either = "05/01/2025";
    let american = "05/13/2025";
    let european = "13/05/2025";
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
        let why = refusal(format, times).unwrap();
        assert!(
            why.starts_with("line 4: ") && why.contains(&format!("'{swapped}'")),
            "{why}"
        );
    }
    for times in [
        &[either][..],
        &[either, "31/31/2025", "05/01/2999"],
        &[american, european],
    ] {
        assert_eq!(refusal("%d/%m/%Y", times), None, "{times:?}");
    }
}

#[test]
fn a_row_that_only_the_swapped_format_fits_says_so_whatever_its_time_of_day() {
    let times = ["03/04/2025 10:00", "25/03/2025", "03/25/2025"];
    let told = [
        "a@t 2025-04-03T10:00:00Z",
        "3: time \"25/03/2025\" does not fit…",
        "4: time \"03/25/2025\" is valid only with day and month swapped…",
    ];
    check_times(&times, "tz=UTC as=%d/%m/%Y_%R", &told);
}

#[test]
fn a_typo_after_the_year_is_one_invalid_row() {
    for format in ["%Y-%m-%d", "%F", "%y%m%d", "%R_%Y/%-m/%e"] {
        assert!(TimeFormat::new(format).unwrap().swapped().is_none());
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
        &["2= …'%Y-%m-%d %H.%M'", "a@t 2025-05-01T09:30:00Z"],
    );
}

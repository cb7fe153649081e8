//! Times such as `08:00-09:00`, which are ranges or have negative offsets.
//!
//! Invariant: each expected instant is written in UTC, and a range counts at its start.

use super::*;

const RANGE: &str = "= --time-suffix range";
const OFFSET: &str = "= --time-suffix offset";
const WORDS: &str = "for=t time=at tz=UTC waits";

/// A file whose rows have these ends of times on May 2.
fn rows(times: &[&str]) -> String {
    let rows = times.iter().map(|time| format!("a;2025-05-02{time}\n"));
    format!("id;at\n{}", String::from_iter(rows))
}

/// The events in one line, with only the day and the minute of each time.
fn short(told: &[String]) -> String {
    (told.join(", ").replace("a@t 2025-05-", "")).replace(":00Z", "")
}

#[test]
fn a_file_has_ranges_or_offsets_as_its_whole_column_shows() {
    for (times, line, flag, told) in [
        // An end that is no zone's offset.
        (&[" 22:00-23:00"][..], 2, RANGE, "02T22:00"),
        (&[" 23:00-24:00"], 2, RANGE, "02T23:00"),
        (&[" 23:00-00:00"], 2, RANGE, "02T23:00"),
        (&[" 08:00 – 09:00"], 2, RANGE, "02T08:00"),
        (
            &[" 08:00-09:00", " 09:00-09:15"],
            3,
            RANGE,
            "02T08:00, 02T09:00",
        ),
        // Ends that vary, and equal lengths.
        (
            &[" 08:00-09:00", " 09:00-10:00"],
            2,
            RANGE,
            "02T08:00, 02T09:00",
        ),
        // One end, and lengths that vary.
        (
            &[" 03:00-05:00", " 04:00-05:00"],
            2,
            OFFSET,
            "02T08:00, 02T09:00",
        ),
        // Too long for a range.
        (&[" 12:00-05:00"], 2, OFFSET, "02T17:00"),
        (&["T01:00-03:30"], 2, OFFSET, "02T04:30"),
        (
            &[" 00:00-05:00", " 12:00-04:00"],
            2,
            OFFSET,
            "02T05:00, 02T16:00",
        ),
    ] {
        let read = events_of_file(rows(times), WORDS);
        assert_eq!(short(&read), format!("{line}{flag}, {told}"), "{times:?}");
        let words = format!("{WORDS} suffix={}", flag.rsplit(' ').next().unwrap());
        assert_eq!(events_of_file(rows(times), &words), read[1..], "{times:?}");
    }
}

#[test]
fn a_time_that_may_be_either_needs_the_flag() {
    let refusal = "! line 2: time \"2025-05-02 08:00-09:00\" can be read in more than one way…\
        --time-suffix range or --time-suffix offset";
    let content = rows(&[" 08:00-09:00"; 2]);
    check_file(&content, WORDS, &[refusal]);
    check(&content, WORDS, &["2 waits", refusal]);
    for (flag, time) in [
        ("suffix=range", "08"),
        ("suffix=offset", "17"),
        ("as=%F_%R%:z", "17"),
    ] {
        let told = format!("a@t 2025-05-02T{time}:00:00Z");
        check(&content, &format!("{WORDS} {flag}"), &[&*told; 2]);
    }
}

#[test]
fn a_shift_may_be_a_range_and_a_range_contradicts_a_pipes_offsets() {
    let refusal = "! line 2: time …--time-suffix range or --time-suffix offset";
    for times in [&[" 22:00-06:00"][..], &[" 00:00-05:00", " 00:00-04:00"]] {
        check_file(rows(times), WORDS, &[refusal]);
    }
    let told = [
        "2= --time-suffix offset",
        "a@t 2025-05-02T17:00:00Z",
        "3: time …use --time-suffix",
    ];
    check(rows(&[" 12:00-05:00", " 22:00-23:00"]), WORDS, &told);
}

#[test]
fn a_pipe_waits_only_until_its_rows_show_the_usual_meaning() {
    for (times, told) in [
        (
            &["T08:00:00-09:00", " 08:00-0900", " 08:00+09:00"][..],
            "02T17:00, 02T17:00, 01T23:00",
        ),
        (&[" 22:00-23:00"], "2= --time-suffix range, 02T22:00"),
        (&["T22:00-05:00"], "2= --time-suffix offset, 03T03:00"),
        (
            &[" 07:00Z", " 08:00-09:00", " 09:00-10:00"],
            "02T07:00, 3 waits, 3= --time-suffix range, 02T08:00, 02T09:00",
        ),
        (
            &[" 22:00-05:00", " 12:00-05:00"],
            "2 waits, 2= --time-suffix offset, 03T03:00, 02T17:00",
        ),
    ] {
        // The input fails after its rows, so its end decides nothing.
        let open = rows(times);
        let read = short(&events(open.as_bytes().chain(Stopped), WORDS));
        assert_eq!(
            read,
            format!("{told}, ! the reading was stopped"),
            "{times:?}"
        );
    }
}

#[test]
fn a_range_begins_in_the_zone_and_in_any_order_of_day_and_month() {
    let told = ["2= --time-suffix range", "a@t 2025-05-02T20:00:00Z"];
    check_file(
        rows(&[" 22:00-23:00"]),
        "for=t time=at tz=Europe/Berlin",
        &told,
    );
    let unzoned = [told[0], "! line 2: time …--tz Europe/Berlin"];
    check_file(rows(&[" 22:00-23:00"]), "for=t time=at", &unzoned);
    let told = [
        "3= …",
        "3= …",
        "a@t 2025-05-02T08:00:00Z",
        "a@t 2025-05-13T22:00:00Z",
    ];
    check_file(
        "id;at\na;02.05.2025 08:00-09:00\na;13.05.2025 22:00-23:00\n",
        WORDS,
        &told,
    );
}

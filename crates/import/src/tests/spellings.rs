//! Times as programs spell them, with abbreviations, in several columns, or counted in days.
//!
//! Invariant: each expected instant is written in UTC, whatever the file has.

use super::times::{BERLIN, NOON, check_times};
use super::*;

const CELLS: &[u8] = include_bytes!("../../samples/cells.xlsx");
const PARQUET: &[u8] = include_bytes!("../../samples/checked.parquet");
const PACIFIC: &str = "tz=America/Los_Angeles";

#[test]
fn a_spelling_that_names_its_offset_needs_no_flag() {
    for time in [
        "2025-05-01 12:00:00 +0000 UTC",
        "2025-05-01 14:00:00.123456789 +0200 CEST m=+0.000012",
        "2025-05-01 15:00:00 +0300 +03",
        "Thu, 01 May 2025 12:00:00 GMT",
        "Thu, 1 May 2025 05:00:00 -0700 (PDT)",
        "[01/May/2025:17:30:00 +0530]",
        "Thu May 01 2025 14:00:00 GMT+0200 (Mitteleuropäische Sommerzeit)",
        "2025-05-01T14:00+02:00[Europe/Berlin]",
        "2025-05-01T12:00:00Z[Europe/Berlin]",
        "2025-05-01 21:00:00.000 Asia/Tokyo",
        "Thu May  1 12:00:00 UTC 2025",
        "Thu May 01 12:00:00 +0000 2025",
        "Thu May 1 14:00:00 2025 +0200",
        "Thu 01 May 2025 12:00:00 PM UTC",
        "May 1st, 2025 at 2:00:00\u{202f}PM GMT+2",
        "2025-05-01\u{a0}12:00:00Z",
        "2025-05-01T12:00:00+00:00Z",
        "20250501T120000Z",
        "20250501T1400+02",
        "20250501120000.0Z",
        "/Date(1746100800000+0200)/",
    ] {
        check_times(&[time], "", &[NOON]);
        check_times(&[time], PACIFIC, &[NOON]);
    }
    for date in [
        "\"2025-05-01T12:00:00Z\"",
        "1746100800000",
        "{\"$numberLong\":\"1746100800000\"}",
    ] {
        let row = format!("{{\"id\":\"a\",\"at\":{{\"$date\":{date}}}}}");
        check(row, "for=t time=at", &[NOON]);
    }
}

#[test]
fn a_spelling_without_an_offset_needs_the_zone() {
    for time in [
        "Thu May  1 14:00:00 2025",
        "May 1, 2025 @ 14:00:00.000",
        "May  1 2025  2:00PM",
        "01-MAY-2025 14:00",
        "20250501T140000",
        "20250501-14:00:00.000",
        "2025-5-1 2:00 p.m.",
        "Thu May 01 14:00:00 CEST 2025",
    ] {
        check_times(&[time], BERLIN, &[NOON]);
        let told = events(format!("id;at\na;{time}\n").as_bytes(), "for=t time=at");
        assert!(
            told.len() == 1 && told[0].contains("name its zone with --tz"),
            "{told:?}"
        );
    }
    check_times(
        &["1 May 2025 12:00 AM"],
        "tz=UTC",
        &["a@t 2025-05-01T00:00:00Z"],
    );
}

#[test]
fn a_first_time_that_lacks_a_zone_ends_the_file_and_one_without_a_form_is_one_invalid_row() {
    for first in [
        "2025-05-01 12:00:00 EST",
        "Thu May  1 14:00:00 2025",
        "May 1, 2025 @ 14:00:00.000",
        "2025-05-01\u{a0}12:00",
        "2025-05-01 12:00",
        "1 May 2025",
    ] {
        let told = format!("! line 2: time {}…", quote::shown(first));
        check_times(&[first, "1746100800"], "", &[&told]);
    }
    for first in [
        "2025-05-13-14.00.00.000000",
        "13MAY2025:14:00:00",
        "13 05 2025",
        "05132025",
        "13/05/2025 12:00",
        "20250501",
    ] {
        let told = ["2= --time-format …", "! line 2: time …--tz Europe/Berlin"];
        check_times(&[first, "1746100800"], "", &told);
    }
    check_times(
        &["soon", "1746100800"],
        "",
        &[NOON, "2: time \"soon\" is neither…"],
    );
    let either = "! line 2: …--time-format '%d %m %Y' or --time-format '%m %d %Y'";
    check_times(&["03 04 2025"], "tz=UTC", &[either]);
}

#[test]
fn the_end_of_a_day_is_the_next_midnight_and_a_month_is_its_first_day() {
    for (time, words, day) in [
        ("2025-05-31 24:00", "", "2025-06-01"),
        ("2024-12-31T24:00:00Z", "", "2025-01-01"),
        ("28.02.2025 24:00", "as=%d.%m.%Y", "2025-03-01"),
        ("2025-05", "", "2025-05-01"),
        ("May 2025", "", "2025-05-01"),
        ("2025-05", "as=%Y-%m", "2025-05-01"),
        ("May-25", "as=%b-%y", "2025-05-01"),
    ] {
        check_times(
            &[time],
            &format!("tz=UTC {words}"),
            &[&format!("a@t {day}T00:00:00Z")],
        );
    }
    // That day had 23 hours.
    check_times(
        &["2025-03-30 24:00"],
        "tz=Europe/Berlin",
        &["a@t 2025-03-30T22:00:00Z"],
    );
    for time in [
        "2025-05-31 24:01",
        "2025-05-31 24:00:01",
        "2025-13",
        "May-25",
    ] {
        check_times(&[time], "tz=UTC", &["2: time …"]);
    }
    let told = ["a@t 2025-05-02T00:00:00Z", NOON];
    check_times(&["2025/05/02", "2025/5/1 12:00"], "tz=UTC", &told);
}

#[test]
fn a_spelling_that_contradicts_itself_is_invalid() {
    for time in [
        "Fri, 01 May 2025 12:00:00 GMT",
        "31 April 2025 12:00 UTC",
        "1 May 2025 14:00 PM UTC",
        "1 May 2025 12:00 +0100 +0200",
        "1 May 2025 12:00 CET-1",
        "1 May 2025 12:00 +2500",
        "1 May 2025 12:00 2024",
        "1 May 2025 12:00 (Pacific Time)",
        "1 May 12:00 UTC",
    ] {
        check_times(&[time], "tz=UTC", &["2: time …"]);
    }
}

#[test]
fn an_abbreviation_is_resolved_in_the_zone_at_that_time() {
    let times = [
        "2025-11-02 01:30 PDT",
        "2025-11-02 01:30 PST",
        "2025-05-01 12:00 PST",
        "2025-05-01 12:00 EDT",
        "2025-05-01 12:00 GMT",
        "2025-05-01 09:00 -03",
    ];
    let told = [
        "a@t 2025-11-02T08:30:00Z",
        "a@t 2025-11-02T09:30:00Z",
        "4: time …does not have at that time",
        "5: time …does not have at that time",
        NOON,
        NOON,
    ];
    check_times(&times, PACIFIC, &told);
    check_times(&times, &format!("{PACIFIC} as=%F_%R_%Z"), &told);
    check_times(&times, "as=%F_%R_%Z", &["! line 2: …--tz America/New_York"]);
    for (time, format) in [
        ("2025-05-01 14:00 +0200 PST", "%F_%R_%z_%Z"),
        ("2025-05-01 14:00 CEST+0200", "%F_%R_%Z%z"),
        ("2025-05-01 14:00 +0200 (Central Europe)", "%F_%R_%z_(%Z)"),
        ("05:00 PDT 2025-05-01", "%R_%Z_%F"),
    ] {
        check_times(&[time], &format!("{PACIFIC} as={format}"), &[NOON]);
    }
}

#[test]
fn any_space_fits_any_other() {
    let times = ["5/1/2025\u{a0}2:00\u{202f}PM", "5/1/2025 2:00 PM"];
    check_times(
        &times,
        &format!("{BERLIN} as=%m/%d/%Y_%I:%M_%p"),
        &[NOON; 2],
    );
    let pasted = TimeFormat::new("%m/%d/%Y %I:%M\u{202f}%p").unwrap();
    assert!(times.iter().all(|time| pasted.read(time).is_ok()));
}

#[test]
fn days_and_ticks_are_read_by_the_format_that_is_suggested() {
    let told = "2: time …use --time-format 'excel'";
    check_times(&["45778.5"], "tz=UTC", &[told]);
    check_times(&["45778,5"], "tz=UTC", &[told]);
    let days = ["45778.5", "45778,4999999", "NaN"];
    check_times(
        &days,
        "tz=UTC as=excel",
        &[NOON, NOON, "4: …no number of days"],
    );
    check_times(&["44316.5"], "tz=UTC as=excel1904", &[NOON]);
    let ticks = ["638816976000000000"];
    check_times(&ticks, "", &["2: time …use --time-format ticks, and --tz"]);
    check_times(&ticks, "tz=UTC as=ticks", &[NOON]);
}

#[test]
fn several_columns_are_one_time_unless_one_has_the_whole_name() {
    let words = "for=t time=Date,Time tz=UTC";
    let rows = "time,id,date\n12:00,a,2025-05-01\n12:00,a,2025-05-01 00:00:00\n,a,2025-05-01\n";
    check(rows, words, &[NOON, NOON, "4: time is empty"]);
    let whole = "id;Date;Time;Date,Time\na;2020-01-01;01:00;2025-05-01 12:00\n";
    check(whole, words, &[NOON]);
    check(
        "{\"id\":\"a\",\"date\":\"2025-05-01\",\"time\":\"12:00Z\"}",
        words,
        &[NOON],
    );
    check(
        "id,Date\n",
        words,
        &["! line 1: the header has no column Time;…"],
    );
    let words = format!("for=t no-header id=1 time=2,3,4 {PACIFIC} as=%D_%R_%Z");
    check("a,5/1/25,05:00,PDT\n", &words, &[NOON]);
}

#[test]
#[cfg_attr(not(feature = "xlsx"), ignore = "needs the feature xlsx")]
fn the_times_of_a_sheet_are_what_it_shows() {
    let midnight = "a@t 2025-05-01T00:00:00Z";
    let last = "a@t 2025-05-01T23:59:59Z";
    check(CELLS, "for=t time=at tz=UTC", &[midnight, NOON, NOON]);
    check(
        CELLS,
        "for=t time=day,clock tz=UTC as=%D",
        &[NOON, last, midnight],
    );
    // Its 45778.5 counts from 1904, and is ahead of the clock or in 2029.
    let told = events(super::times::XLSX, "for=t time=at tz=UTC as=excel");
    assert!(!told[3].contains("2025"), "{told:?}");
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn parquet_has_times_in_json_and_in_two_columns() {
    let ann = "ann@t 2025-05-01T12:00:00Z";
    let null = "2: time is null";
    let told = [ann, null, "cyd@t 2025-05-01T23:59:59Z"];
    check(PARQUET, "for=t time=day,clock tz=UTC", &told);
    let told = [ann, "bob@t 2025-05-01T12:00:00Z", "3: time is null"];
    check(PARQUET, "for=t time=at", &told);
}

#[test]
fn a_zone_that_no_time_needs_is_pointed_out() {
    let unix = "1746100800";
    let local = "2025-05-01 14:00";
    check_times(
        &[unix],
        &format!("unused {BERLIN}"),
        &[NOON, "2? UnusedZone"],
    );
    check_times(&[unix, local], &format!("unused {BERLIN}"), &[NOON; 2]);
    check_times(&[unix], "unused tz=UTC", &[NOON]);
}

#[test]
fn a_column_of_times_that_is_not_read_is_pointed_out() {
    for (name, value, is_told) in [
        ("x", "2025-05-01T12:00:00Z", true),
        ("Datum", "01.05.2025", true),
        ("createdAt", "1746100800", true),
        ("event_date", "20250501", true),
        ("order", "1746100800", false),
        ("version", "1.10.12", false),
        ("response_time", "1234", false),
        ("date_of_birth", "1990-05-01", false),
    ] {
        let csv = format!("id;{name}\na;\na;{value}\n");
        let json =
            format!("\n{{\"id\":\"a\"}}\n{{\"id\":\"a\",\"in\":{{\"{name}\":\"{value}\"}}}}");
        let told = ["a@t", "3? UnusedTimes", "a@t"];
        for content in [csv, json] {
            check(
                content,
                "unused for=t",
                if is_told { &told } else { &["a@t"; 2] },
            );
        }
    }
    check("id\n2025-05-01\n", "unused for=t", &["2025-05-01@t"]);
    for (content, is_read) in [
        (PARQUET, cfg!(feature = "parquet")),
        (CELLS, cfg!(feature = "xlsx")),
    ] {
        assert_eq!(
            events(content, "unused for=t")[0].ends_with("UnusedTimes"),
            is_read
        );
    }
}

proptest! {
    #[test]
    fn any_words_are_a_time_or_a_problem(
        text in "(May|Thu|PM|GMT|T|Z|é|2025|20250501|12:00|[0-9]{1,3}|[-+:/., ()\\[\\]]){1,10}",
        words in "(tz=Asia/Tokyo)? (as=%Y%m%d_%Z|as=excel|as=ticks)?",
    ) {
        let content = format!("id;at\na;{text}\n");
        let told = events(content.as_bytes(), &format!("for=t time=at {words}"));
        // A cell may also settle its column's format.
        prop_assert_eq!(told.iter().filter(|event| !event.starts_with("2= ")).count(), 1);
    }
}

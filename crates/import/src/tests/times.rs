//! The times of rows, in every format.
//!
//! Invariant: each expected instant is written in UTC, whatever the file has.

use super::*;

const PARQUET: &[u8] = include_bytes!("../../samples/times.parquet");
const INT96: &[u8] = include_bytes!("../../samples/int96.parquet");
pub(super) const XLSX: &[u8] = include_bytes!("../../samples/times.xlsx");

pub(super) const NOON: &str = "a@t 2025-05-01T12:00:00Z";
/// Noon and midnight in Berlin.
const LOCAL_NOON: &str = "a@t 2025-05-01T10:00:00Z";
const LOCAL_DAY: &str = "a@t 2025-04-30T22:00:00Z";
pub(super) const BERLIN: &str = "tz=Europe/Berlin";

/// Checks a file with one row for each time.
#[track_caller]
pub(super) fn check_times(times: &[&str], words: &str, expected: &[&str]) {
    let rows: String = times.iter().map(|time| format!("a;{time}\n")).collect();
    let words = format!("for=t time=at {words}");
    check(format!("id;at\n{rows}"), &words, expected);
}

#[test]
fn an_offset_or_a_unix_time_needs_no_zone_and_overrules_it() {
    let times = [
        "2025-05-01T12:00:00Z",
        "2025-05-01 14:00:00.999+02",
        "\" 2025-05-01 12:00:00 UTC \"",
        "1746100800",
        "1746100800.9",
        "1746100800999999999",
    ];
    check_times(&times, "", &[NOON; 6]);
    check_times(&times, "tz=Asia/Tokyo", &[NOON; 6]);
}

#[test]
fn local_times_and_dates_are_in_the_zone() {
    let times = ["2025-05-01 12:00", "2025-05-01T12:00:00.5", "2025-05-01"];
    check_times(&times, BERLIN, &[LOCAL_NOON, LOCAL_NOON, LOCAL_DAY]);
    // That day began at 01:00.
    let first_instant = "a@t 2018-11-04T03:00:00Z";
    check_times(&["2018-11-04"], "tz=America/Sao_Paulo", &[first_instant]);
}

#[test]
fn a_time_that_is_skipped_or_repeated_has_the_offset_from_before_and_a_warning() {
    let told = [
        "2? SkippedTime",
        "a@t 2025-03-30T01:30:00Z",
        "3? RepeatedTime",
        "a@t 2025-10-26T00:30:00Z",
    ];
    check_times(&["2025-03-30 02:30", "2025-10-26 02:30"], BERLIN, &told);
}

#[test]
fn a_missing_zone_ends_the_file_unless_earlier_rows_needed_none() {
    let ended = "! line 3: time \"2025-05-01\" has no offset; name its zone with --tz…";
    let times = ["", "2025-05-01", "2025-05-02"];
    check_times(&times, "", &[ended]);
    let times = ["1746100800", "2025-05-01 12:00", "1746100800"];
    check_times(&times, "", &[NOON, "3: time …Europe/Berlin", NOON]);
}

#[test]
fn day_and_month_are_never_guessed() {
    let both = "! line 2: time \"03/04/2025\" can be read in more than one way, unless another row \
        tells which; name its form, with --time-format '%d/%m/%Y' or --time-format '%m/%d/%Y'";
    check_times(&["03/04/2025", "12/04/2025"], "tz=UTC", &[both]);
    let days = ["a@t 2025-04-03T00:00:00Z", "a@t 2025-03-04T00:00:00Z"];
    check_times(&["03/04/2025"], "tz=UTC as=%d/%m/%Y", &days[..1]);
    check_times(&["03/04/2025"], "tz=UTC as=%m/%d/%Y", &days[1..]);
}

#[test]
fn a_time_with_one_reading_needs_no_format_and_the_format_that_is_told_reads_it() {
    for (text, format) in [
        ("13.05.2025 14:00", "%d.%m.%Y %H:%M"),
        ("5/13/2025 2:00:00 PM", "%m/%d/%Y %I:%M:%S %p"),
        ("5/13/25 14:00", "%m/%d/%y %H:%M"),
        ("2025/05/13 14:00:00", "%Y/%m/%d %H:%M:%S"),
        ("20250513140000", "%Y%m%d%H%M%S"),
        ("13-May-25 14:00", "%d-%b-%y %H:%M"),
        ("202505131400", "%Y%m%d%H%M"),
        ("2025051314", "%Y%m%d%H"),
        ("20250513140000123", "%Y%m%d%H%M%S%3f"),
        ("2025-05-13-14.00.00.000000", "%Y-%m-%d-%H.%M.%S%.f"),
        ("13MAY2025:14:00:00", "%d%b%Y:%H:%M:%S%.f"),
        ("5/13/2025, 2:00:00 PM", "%m/%d/%Y, %I:%M:%S %p"),
        ("13/05/2025 15:00:00 +0100", "%d/%m/%Y %H:%M:%S %z"),
        ("5/13/2025 2:00 PM UTC", "%m/%d/%Y %I:%M %p %Z"),
        (
            "Tuesday, 13-May-25 14:00:00 GMT",
            "%A, %d-%b-%y %H:%M:%S %Z",
        ),
    ] {
        let time = "a@t 2025-05-13T14:00:00Z";
        let content = format!("id;at\na;{text}\n");
        let mut told = events(content.as_bytes(), "for=t time=at tz=UTC");
        assert_eq!(told.pop().unwrap(), time, "{text}");
        let decided = told.iter().map(|flag| flag.split('\'').nth(1).unwrap());
        for format in decided.chain([format]) {
            let words = format!("tz=UTC as={}", format.replace(' ', "_"));
            check_times(&[text], &words, &[time]);
        }
    }
    let zoned = ["2025-05-01 21:00 Asia/Tokyo"];
    check_times(&zoned, "as=%F_%R_%Q", &[NOON]);
}

#[test]
fn a_format_that_would_lose_or_confuse_a_part_is_refused() {
    for (format, why) in [
        ("dd/MM/yyyy", "strptime"),
        ("%d/%m", "strptime"),
        ("%Y-%M-%d", "strptime"),
        ("%F %T %Z %Z", "strptime"),
        ("%F %", "strptime"),
        ("%Y-%m-%d %H:%m", "month twice"),
        ("%F %I:%M", "%p"),
    ] {
        let error = TimeFormat::new(format).unwrap_err();
        assert!(error.contains(why), "{format}: {error}");
    }
}

#[test]
fn a_bad_time_is_rejected_and_never_left_out() {
    for (text, told) in [
        ("", "2: time is empty"),
        ("NULL", "2: time \"NULL\" is neither like…"),
        ("2025-02-30", "2: time \"2025-02-30\" names a day…"),
        ("0", "2: time \"0\" is before 1980…"),
        ("25778.5", "2: time \"25778.5\" is before 1980…"),
        ("9999-12-31", "2: time \"9999-12-31\" is more than a day…"),
    ] {
        check_times(&[text], "tz=UTC null= null=NULL", &[told]);
    }
    let misfit = "2: time \"1746100800\" does not fit --time-format: …";
    check_times(&["1746100800"], "tz=UTC as=%d/%m/%Y", &[misfit]);
    check("id,at\n,never\n", "for=t time=at null=", &["null"]);
}

#[test]
fn the_column_is_found_like_the_others() {
    let joined = "Title\nAt,ID,tenant\n1746100800,a,t\ntenant,at,id\nt,1746100800,a\n";
    check(joined, "time=at", &[NOON, NOON]);
    let words = "no-header id=3 tenant=1 time=2";
    check("t\t1746100800\ta\n", words, &[NOON]);
    let words = "no-header id=1 for=t time=at";
    check("a,1\n", words, &["! …the first row has \"a\" \"1\""]);
    let told = "! line 1: the header has no column at…--id-column id --time-column created \
        --tenant t --tz UTC --time-format '%F' --dry-run";
    check("id,created\n", "for=t time=at tz=UTC as=%F", &[told]);
}

#[test]
fn json_has_times_as_text_or_any_number_at_a_path() {
    let row = |time| format!("{{\"id\":\"a\",\"tenant\":\"t\",\"meta\":{{\"at\":{time}}}}}\n");
    let times = [
        "\"2025-05-01T12:00:00Z\"",
        "1.7461008e9",
        "null",
        "{}",
        "true",
    ];
    let told = [
        NOON,
        NOON,
        "3: time is null",
        "4: time is an object…",
        "5: time must be…",
    ];
    check(times.map(row).concat(), "time=meta.at null=", &told);
    check(format!("[{}]", row("1746100800")), "time=meta.at", &[NOON]);
    let told = "1: the row has no field at…--time-column COLUMN --null '' --dry-run";
    check(row("1"), "time=at null=", &[told]);
    let rows = "{}\n{\"id\":\"a\",\"at\":1746100800}\n{\"id\":1}\n";
    let told = ["null", NOON, "3: time is missing"];
    check(rows, "for=t time=at null=", &told);
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn parquet_tells_whether_its_times_are_local() {
    let null = "2: time is null";
    let early = "3: time …is %y";
    for (column, first) in [
        ("utc_ms", NOON),
        ("berlin_us", NOON),
        ("text", NOON),
        ("unix", NOON),
        ("double", NOON),
        ("local_ns", LOCAL_NOON),
        ("date", LOCAL_DAY),
    ] {
        let words = format!("for=t time={column}");
        check(PARQUET, &format!("{words} {BERLIN}"), &[first, null, early]);
        match first {
            NOON => check(PARQUET, &words, &[first, null, early]),
            _ => check(PARQUET, &words, &["! line 1: time …--tz Europe/Berlin"]),
        }
    }
    check(PARQUET, "for=t time=clock", &["! the column \"clock\"…"]);
    check(INT96, "for=t time=at", &["! line 1: …--tz Europe/Berlin"]);
    check(INT96, "for=t time=at tz=UTC", &[NOON, null, early]);
    let told = ["1? Int96", LOCAL_NOON, null, early];
    check(INT96, &format!("for=t time=at {BERLIN}"), &told);
}

#[test]
#[cfg_attr(not(feature = "xlsx"), ignore = "needs the feature xlsx")]
fn the_dates_of_a_sheet_are_local() {
    let told = [
        "a@t 2025-05-01T10:15:00Z",
        "b@t 2025-04-30T22:00:00Z",
        "c@t 2025-05-01T12:00:00Z",
        "5: time \"45778.5\" is no Unix time…use --time-format 'excel'",
        "6: time is a duration or a boolean",
        "7: time \"1904-01-01T12:00:00\" is before 1980…",
        "8: time is empty",
    ];
    check(XLSX, &format!("for=t time=at {BERLIN}"), &told);
    check(XLSX, "for=t time=at", &["! line 2: …--tz Europe/Berlin"]);
    let mixed = [
        "a@t 2025-04-03T00:00:00Z",
        "3? MixedTimes",
        "b@t 2025-04-13T00:00:00Z",
    ];
    let told = events(XLSX, "for=t time=mixed tz=UTC as=%d/%m/%Y");
    assert_eq!(told[..3], mixed);
    let last = events(XLSX, "for=t time=mixed tz=UTC").pop().unwrap();
    assert!(
        last.starts_with("! line 3: ") && last.contains("both dates and text"),
        "{last}"
    );
}

proptest! {
    #[test]
    fn any_text_is_a_time_or_a_problem(
        text in "[0-9]{0,4}[-+0-9:./ eTZé]{0,20}",
        words in "(tz=Asia/Tokyo)? (as=%d/%m/%Y|as=%s)?",
    ) {
        let content = format!("id;at\na;{text}\n");
        let mut told = events(content.as_bytes(), &format!("for=t time=at {words}"));
        told.retain(|event| !event.starts_with("2= --"));
        prop_assert_eq!(told.len(), 1);
    }

    #[test]
    fn any_format_is_taken_or_refused(format in "(%[-_0-9:.^#]{0,2}[a-zA-Z%é]?){1,5}") {
        if let Ok(taken) = TimeFormat::new(&format) {
            prop_assert_eq!(taken.as_str(), format);
        }
    }
}

#[test]
fn a_time_that_a_spreadsheet_has_rounded_is_invalid() {
    for time in [
        "1.74869E+12",
        "1.75E+09",
        "1,75E+09",
        "2E+18",
        "0.174610080E+10",
    ] {
        check_times(&[time], "", &["2: time …export it again"]);
    }
    check_times(&["1.746100800E+09", "1.746100800E+12"], "", &[NOON; 2]);
}

#[test]
fn a_format_that_names_utc_needs_no_zone_and_overrules_it() {
    let check_end = |format, end, zone, told| {
        let time = format!("2025-05-01T12:00:00{end}");
        check_times(&[&time], &format!("as=%FT%T{format} {zone}"), &[told]);
    };
    for end in ["Z", "z", ".000Z", "UTC", "(GMT)", "GMT+00:00"] {
        check_end(end, end, "", NOON);
        check_end(end, end, BERLIN, NOON);
    }
    for end in ["MESZ", "Zurich", "GMT+02"] {
        check_end(end, end, BERLIN, LOCAL_NOON);
    }
    check_end("%.fZ", ".5Z", BERLIN, NOON);
    check_end("GMT%z", "GMT+0200", "", LOCAL_NOON);
}

//! Rows as readings: amounts, dimensions, milliseconds and the ids of rows.
//!
//! Invariant: the pinned hashes were computed from the manual's description, not by this code.

use super::*;

pub(super) const PARQUET: &[u8] = include_bytes!("../../samples/amounts.parquet");
pub(super) const XLSX: &[u8] = include_bytes!("../../samples/amounts.xlsx");
const MONEY: &[u8] = include_bytes!("../../samples/money.xlsx");

/// The manual's example.
const ROW: &str = "6bbae5bbccd49bbbaa33773899961939";

pub(super) fn set(options: &mut ReadingOptions, key: &str, value: &str) {
    match key {
        "value" => options.values.push(NamedColumn::new(value).unwrap()),
        "by" => options.dimensions.push(NamedColumn::new(value).unwrap()),
        "decimal" => options.decimal = value.chars().next(),
        "revision" => options.revision_column = Some(value.into()),
        "row" => options.id_from_row = true,
        "posted" => options.as_posted = true,
        "readings" => {}
        _ => panic!("{key}"),
    }
}

/// Such as `a@t +250 5 _ [x]`: the time is in milliseconds after noon of 2025-05-01.
pub(super) fn told(reading: &ImportedReading<'_>) -> String {
    let mut text = format!("{}@{}", reading.id, reading.tenant);
    text.extend((reading.time_ms).map(|ms| format!(" {:+}", ms - 1_746_100_800_000)));
    for value in reading.values {
        text += &value.map_or(" _".to_owned(), |amount| format!(" {amount}"));
    }
    text.extend(
        reading
            .dimensions
            .iter()
            .map(|dimension| format!(" [{dimension}]")),
    );
    text.extend((reading.revision > 0).then(|| format!(" r{}", reading.revision)));
    text
}

fn amount(text: &str, words: &str) -> String {
    let words = format!("for=t value=n {words}");
    let told = events(format!("id;n\na;\"{text}\"\n").as_bytes(), &words);
    told.join(" ").replace("a@t ", "")
}

#[test]
fn amounts_are_read_as_the_flag_says_and_never_guessed() {
    for (text, point, comma) in [
        (" 1,137 ", "1137", "1.137"),
        ("1.137,50", "misfit", "1137.5"),
        ("1,234,567.5", "1234567.5", "misfit"),
        ("12,34,567", "1234567", "misfit"),
        ("1\u{202f}137,5 €", "misfit", "1137.5"),
        ("CHF 1'137.50", "1137.5", "misfit"),
        ("$5.00", "5", "misfit"),
        ("(5.000)", "-5", "-5000"),
        ("$ (5)", "-5", "-5"),
        ("\u{2212}R$5", "-5", "-5"),
        ("5,5-", "misfit", "-5.5"),
        ("12,- €", "misfit", "12"),
        ("12, -", "misfit", "12"),
        ("Fr. 1'200.\u{2013}", "1200", "misfit"),
        ("-1.200,--", "misfit", "-1200"),
        ("0,125", "misfit", "0.125"),
        ("1,5e-3", "misfit", "0.0015"),
    ] {
        // Without the flag, a cell is read if only one separator fits it.
        let unflagged = amount(text, "");
        match [point, comma] {
            [only, "misfit"] | ["misfit", only] => {
                assert_eq!(unflagged.rsplit(' ').next(), Some(only), "{text}");
            }
            _ if point == comma => assert_eq!(unflagged, point, "{text}"),
            _ => assert!(
                unflagged.ends_with("--decimal '.' or --decimal ','"),
                "{text}"
            ),
        }
        for (flag, expected) in [("decimal=.", point), ("decimal=,", comma)] {
            let read = amount(text, flag);
            let is_misfit = read.contains("does not fit --decimal");
            assert_eq!(if is_misfit { "misfit" } else { &read }, expected, "{text}");
        }
    }
}

#[test]
fn an_amount_without_a_doubtful_separator_needs_no_flag_and_a_unit_is_refused() {
    for (text, read) in [
        ("+007", "7"),
        ("-.5", "-0.5"),
        ("5.", "5"),
        ("1e-3", "0.001"),
        ("1.250e3", "1250"),
        ("'-2.50", "-2.5"),
        ("'+7", "7"),
        ("$-", "0"),
        (" $ -   ", "0"),
        ("- €", "0"),
        ("１２３", "123"),
        ("－１２．５", "-12.5"),
    ] {
        assert_eq!(amount(text, ""), read);
    }
    for text in [
        "5%", "5K", "5 MIO", "-(5)", "$5€", "1,2,3", "-", ".", "1e", "NaN", "1-2", "'-", "''-2",
    ] {
        assert!(amount(text, "decimal=.").contains("is no number"), "{text}");
    }
    for text in ["1-00:00:24", "0:12", "2 days, 0:12:00", "PT5M", "1h 30m"] {
        assert!(amount(text, "").contains("is a duration"), "{text}");
    }
    assert!(amount("1e20", "").ends_with("use a larger unit"));
}

#[test]
fn a_rounded_amount_is_invalid_unless_it_is_literal() {
    let refused = amount("1.5E+11", "");
    assert!(refused.starts_with("2: value \"1.5E+11\" of \"n\" looks like a number that a"));
    assert_eq!(amount("1.5E+11", "literal=1.5E+11"), "150000000000");
    assert_eq!(amount("1.5E+10", ""), "15000000000");
}

#[test]
fn a_null_leaves_out_its_value_alone() {
    let rows = "id,n,m,k\na,1,,x\nb,NA,2,NA\nc,,,\n";
    let words = "for=t value=n value=m by=k";
    let told = ["a@t 1 _ [x]", "b@t _ 2 []", "null"];
    check(rows, &format!("{words} null= null=NA"), &told);
    let told = ["a@t 1 _ [x]", "3: value \"NA\" of \"n\" is no…", "4: …"];
    check(rows, words, &told);
    let long = format!("id,n,m,k\na,1,2,{}\n", "x".repeat(513));
    check(long, words, &["2: dimension …and no character U+0000"]);
}

#[test]
fn a_null_may_name_its_column_and_the_amounts_of_a_row_without_a_tenant_are_told() {
    let rows = "id,tenant,n,m,k\na,t,x,1,x\nb,t,2,k=1,k=1\nc,,4,5,\n";
    let words = "value=cost=n value=m by=k null=k=1 null=tenant=";
    let told = [
        "a@t _ 1 [x]",
        "b@t 2 _ []",
        "without cost 4",
        "without m 5",
        "null",
    ];
    for null in ["n=x", "N=x", "cost=x"] {
        check(rows, &format!("{words} null={null}"), &told);
    }
    let other = events(rows.as_bytes(), &format!("{words} null=m=x"));
    assert!(other[0].contains("--null COLUMN=TEXT"), "{other:?}");
}

#[test]
fn a_revision_is_a_whole_number_or_a_time_in_microseconds() {
    for (cell, told) in [
        ("10", "… r10"),
        ("3.0", "… r3"),
        ("2025-05-01T14:00:00.0000019+02:00", "… r1746100800000001"),
        ("2025-05-01 12:00:00.5", "… r1746100800500000"),
        ("1.5", "2: revision \"1.5\" of \"v\" must…"),
        ("-1", "2: revision…"),
        ("9223372036854775808", "2: revision…"),
        ("", "2: revision of \"v\" must…"),
    ] {
        let row = format!("id,at,n,v\na,2025-05-01,1,{cell}\n");
        check(row, "for=t time=at tz=UTC value=n revision=v", &[told]);
    }
}

#[test]
fn a_bare_word_in_json_is_named_with_its_field() {
    for word in ["NaN", "-Infinity", "None"] {
        let told = events(
            format!(r#"{{"id":"a:b", "cost": {word}}}"#).as_bytes(),
            "for=t",
        );
        assert!(told[0].contains(r#" for the field "cost" in "#), "{told:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "xlsx"), ignore = "needs the feature xlsx")]
fn a_sheet_has_currencies_in_its_formats_and_formulas_have_fifteen_digits() {
    let refusal = "! line 3: the tenant has the currency …into a meter of its own";
    let told = ["a@t 5", "b@t 5", "c@t 5", refusal];
    check(MONEY, "for=t value=named", &told);
    check(MONEY, "for=t value=quoted", &told);
    check(MONEY, "for=t value=one", &told[..3]);
    let told = [
        "a@t 110000",
        "b@t 33333.3333333333",
        "c@t 1234567890.123456",
    ];
    check(MONEY, "for=t value=computed", &told);
}

#[test]
fn json_has_numbers_to_which_the_flag_does_not_apply() {
    let rows = r#"{"rows":[{"id":"a","n":1.137,"m":"1.137","k":true},{"id":"b","n":2}]}"#;
    let words = "for=t value=n value=m by=k decimal=, null=";
    check(rows, words, &["a@t 1.137 1137 [true]", "b@t 2 _ []"]);
    let row = r#"{"id":"a","n":1}"#;
    check(row, "for=t value=n by=k", &["a@t 1 []", "no k"]);
    check(
        row,
        "for=t value=m",
        &[
            "1: the row has no field m;…'m=COLUMN' --tenant t --dry-run",
            "no m",
        ],
    );
    check(row, "for=t value=m null=", &["null", "no m"]);
}

#[test]
fn a_cloud_event_has_the_id_of_the_route_unless_a_flag_names_another() {
    let event = r#"{"specversion":"1.0","type":"chat","source":"api","id":"1","subject":"s",
        "time":"2025-05-01T12:00:00.25Z","data":{"usage":{"total":8,"cached":null},"key":"k"}}"#;
    let words = "format=json time=time value=data.usage.total value=data.usage.cached by=type";
    for (flag, name) in [
        ("", "api 1@s"),
        ("for=t", "api 1@t"),
        ("id=data.key", "k@s"),
    ] {
        let told = format!("{name} +250 8 _ [chat]");
        check(event, &format!("{words} {flag}"), &[&told]);
    }
    check(event, "format=json readings", &["api 1@s"]);
    for (revision, told) in [
        ("7", "… r7"),
        ("\"7\"", "… r7"),
        ("-1", "1: revision must…"),
    ] {
        let event = event.replacen('{', &format!("{{\"revision\":{revision},"), 1);
        check(event, words, &[told]);
    }
}

#[test]
fn times_are_cut_to_milliseconds_in_every_form() {
    for (time, format, ms) in [
        ("2025-05-01T12:00:00.1239Z", "", 123),
        ("2025-05-01 12:00:00.9799600", "", 979),
        ("1746100800123999", "", 123),
        ("1746100800.5", "", 500),
        ("May 1, 2025 @ 12:00:00.12", "", 120),
        ("2025-05-01 14:00:00.123456789 +0200 CEST m=+0.1", "", 123),
        ("20250501T120000,5Z", "", 500),
        ("/Date(1746100800007)/", "", 7),
        ("01.05.2025 12:00:00.0459", "as=%d.%m.%Y_%T%.f", 45),
        ("01.05.2025 13:00:00.045 +0100", "as=%d.%m.%Y_%T%.f_%z", 45),
        ("638816976001239999", "as=ticks", 123),
        ("45778.5000028935", "as=excel", 250),
        ("45778.4999999884", "as=excel", -1),
        ("45778.4999999757", "as=excel", 0),
    ] {
        let words = format!("for=t readings time=at tz=UTC {format}");
        check(
            format!("id;at\na;{time}\n"),
            &words,
            &[&format!("a@t {ms:+}")],
        );
    }
    let words = "for=t readings time=at tz=America/Los_Angeles";
    check("id;at\na;2025-05-01 05:00:00.5 PDT\n", words, &["a@t +500"]);
}

#[test]
fn the_hash_of_a_row_is_frozen_and_knows_neither_order_nor_format() {
    let told = format!("{ROW}@t…");
    for (content, words) in [
        ("Time,Units,Note\n2025-05-01,6,\n", "value=units"),
        (
            "Sales\n\u{feff}units;TIME\n\" 6 \";2025-05-01\n",
            "time=time tz=UTC decimal=,",
        ),
        (r#"{"units":6,"note":null,"time":"2025-05-01"}"#, "null=6"),
    ] {
        check(content, &format!("for=t row {words}"), &[&told]);
    }
    let bare = "Sales;;\nTime;Units;Price, net\n2025-05-01;6;\n";
    check(bare, "for=t row", &["2? GuessedHeader", &told]);
    let nested = r#"[{"a": {"b": [1.50, true]}, "c": "\u00e9"}]"#;
    check(nested, "for=t row", &["33b484e3caf5a911f0457fb033e24f57@t"]);
    check(
        r#"{"rows":[{"a":1}]}"#,
        "for=t row",
        &["! line 1: this may be a row…"],
    );
    let deep = format!("{{\"a\":{}{}}}", "[".repeat(40), "]".repeat(40));
    check(deep, "for=t row", &["1: id can't be made…32 deep"]);
}

#[test]
fn the_columns_of_a_folder_are_cells_of_its_rows() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("time=2025-05-01")).unwrap();
    std::fs::write(dir.path().join("time=2025-05-01/a.csv"), "").unwrap();
    let found = parts(dir.path().to_str().unwrap()).unwrap();
    let input = Input {
        name: "a.csv",
        bytes: Box::new(&b"units\n6\n"[..]),
        file: None,
    };
    let told = events_of(input, found.first(), "for=t row value=units");
    assert_eq!(told, [format!("{ROW}@t 6")]);
}

#[test]
fn equal_rows_are_numbered_in_each_argument() {
    let mut ids = RowIds::default();
    let mut argument = |rows: usize| {
        let told = (0..rows).map(|_| ids.next(0, 1, ROW).unwrap());
        let told = Vec::from_iter(told.map(|row| (row.id, row.is_shared)));
        ids.end_argument();
        told
    };
    let id = |number, is_shared| (format!("{ROW}-{number}"), is_shared);
    assert_eq!(argument(2), [id(1, false), id(2, false)]);
    assert_eq!(argument(1), [id(1, true)]);
    assert_eq!(argument(3), [id(1, true), id(2, true), id(3, false)]);
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn parquet_has_the_shortest_decimal_at_each_width() {
    let words = "for=t row time=at value=f32 value=f64 value=dec value=text by=ok by=day decimal=,";
    let told = [
        "32d11361b2f522273642fb2329c367ef@t +123 0.1 0.1 1.5 1137 [true] [2025-05-01]",
        "… +0 30000000 9500000000000000 -2 0.5 [false] []",
    ];
    check(PARQUET, words, &told);
    check(
        PARQUET,
        "for=t row time=day,clock tz=UTC",
        &["… +250", "2: time is null"],
    );
}

#[test]
#[cfg_attr(not(feature = "xlsx"), ignore = "needs the feature xlsx")]
fn a_sheet_has_numbers_beside_text() {
    let words = "for=t row time=at tz=UTC value=n by=ok decimal=,";
    let told = [
        "ab056a72beb6d028f900c0aa83182fdb@t +250 1.137 [true]",
        "… +0 1137 []",
        "… +0 2000000000000000 []",
        "5: value \"0.5 days\" of \"n\" is a duration…",
    ];
    check(XLSX, words, &told);
}

#[test]
fn a_row_in_the_form_of_a_post_is_read_whole_or_not_at_all() {
    const WORDS: &str = "posted time=time";
    let row = |rest: &str| format!(r#"{{"tenant":"t","time":"2025-05-01T12:00:00.25Z",{rest}}}"#);
    let large = "9".repeat(20);
    let wide = "é".repeat(256);
    let full = row(&format!(
        r#""id":"NULL","revision":9223372036854775807,"values":{{"a":"1.137","b":null,"c":{large}}},
        "dimensions":{{"m":"{wide}","n":"","o":true}}"#
    ));
    let told = format!("NULL@t +250 1.137 {large} [{wide}] [true] r9223372036854775807");
    check(full.replace('\n', ""), WORDS, &[&told]);
    let many = Vec::from_iter((0..17).map(|n| format!("\"m{n}\":1"))).join(",");
    let dimensions = |json: &str| format!(r#""id":1,"values":{{"a":1}},"dimensions":{{{json}}}"#);
    for (rest, why) in [
        (r#""values":{"a":1}"#, "has no id"),
        (r#""id":null,"values":{"a":1}"#, "has no id"),
        (
            r#""id":1,"values":{"a":1},"revison":1"#,
            "\"revison\" is unknown",
        ),
        (r#""id":1,"values":{"a":1},"revision":-1"#, "below 2^63"),
        (
            r#""id":1,"values":{"a":1},"values":{"b":1}"#,
            "more than once",
        ),
        (r#""id":1,"values":{"a":1,"a":2}"#, "more than once"),
        (r#""id":1,"values":{"a":null}"#, "has no values"),
        (r#""id":1,"values":5"#, "must be an object"),
        (r#""id":1,"values":{"a":"1,5"}"#, "must be a number"),
        (r#""id":1,"values":{"a":1e20}"#, "below 10^20"),
        (r#""id":1,"values":{"a:b":1}"#, "needs a name"),
        (&format!(r#""id":1,"values":{{{many}}}"#), "beyond the 16"),
        (&dimensions(&many), "beyond the 8"),
        (&dimensions(&format!(r#""m":"{wide}x""#)), "512 bytes"),
        (&dimensions(r#""m":[]"#), "must be a string"),
    ] {
        let told = events(row(rest).as_bytes(), WORDS);
        assert!(told.len() == 1 && told[0].contains(why), "{rest}: {told:?}");
    }
    let undated = r#"{"tenant":"t","id":1,"values":{"a":1}}"#;
    check(undated, WORDS, &["1: the reading has no time…"]);
    check(undated, "", &["1: the reading has no time…"]);
    check(undated, "id=id", &["1@t"]);
    check("id,tenant\n1,t\n", WORDS, &["! --readings takes JSON…"]);
}

#[test]
fn only_an_apostrophe_that_a_csv_export_adds_gets_a_warning() {
    check(
        "id,n,m\na,1,'@b\n",
        "for=t value=n by=m",
        &["2? Escaped in m", "a@t 1 ['@b]"],
    );
    check("id\n'tis\n", "for=t", &["'tis@t"]);
    check(r#"{"id":"'-a"}"#, "for=t", &["'-a@t"]);
}

#[test]
fn a_byte_order_mark_before_a_row_is_only_in_its_hash() {
    for content in [
        "\u{feff}tenant,id\r\n\u{feff}café,1\r\ncafé,2\r\n",
        "id,tenant\n\u{feff}\u{feff} 1,café\n\u{feff}\n\u{feff}\"2\",café\n",
    ] {
        check(content, "", TWO);
    }
    check("n,id\n\u{feff}5,a\n", "for=t value=n", &["a@t 5"]);
    check(
        "id,tenant\n1,\u{feff}a\n",
        "",
        &["2? Marked", "1@\u{feff}a"],
    );
    let exported = format!("tenant,id\n{},1\n", headcount_model::csv_field("\u{feff}a"));
    check(exported, "", &["2? Marked", "1@\u{feff}a"]);
    let hash = blake3::hash("1:n1:56:tenant4:\u{feff}t".as_bytes()).to_hex();
    check(
        "tenant,n\n\u{feff}t,5\n",
        "row value=n",
        &[&format!("{}@t 5", &hash[..32])],
    );
}

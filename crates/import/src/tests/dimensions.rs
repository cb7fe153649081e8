//! Warnings about the values of dimensions.
//!
//! Invariant: a value with a warning is loaded as it is written.

use super::*;

#[test]
fn suspicious_values_get_one_warning_per_column_and_kind() {
    for (value, kind) in [
        ("41.0", "Decimal"),
        ("1,000", "Grouped"),
        ("=\"05\"", "Formula"),
        ("ann\u{a0}", "Padded"),
        ("'-ann", "Escaped"),
    ] {
        let table = format!("id;n;who;team\n{value};1;{value};x\nb;2;{value};{value}\n");
        let expected = [
            &*format!("2? {kind}"),
            &format!("2? {kind} in who"),
            &format!("{value}@t 1 [{value}] [x]"),
            &format!("3? {kind} in team"),
            &format!("b@t 2 [{value}] [{value}]"),
        ];
        check(table, "for=t value=n by=user=who by=team", &expected);
    }
}

#[test]
fn a_changed_value_is_invalid_but_a_null_only_gets_a_warning() {
    let table = |value: &str| format!("id;n;who\na;1;{value}\n");
    let words = "for=t value=n by=who";
    for (value, kind) in [
        ("1.18042E+17", Suspect::Exponent),
        ("#SPILL!", Suspect::ErrorCell),
        ("M\u{fffd}ller", Suspect::Undecoded),
    ] {
        check(
            table(value),
            words,
            &[&format!("2: dimension {}", kind.message(value))],
        );
        let told = format!("a@t 1 [{value}]");
        check(table(value), &format!("{words} literal={value}"), &[&told]);
    }
    check(table("NULL"), words, &["2? Null in who", "a@t 1 [NULL]"]);
    check(table("NA"), &format!("{words} literal=NA"), &["a@t 1 [NA]"]);
    check(table("1.5e-3"), words, &["a@t 1 [1.5e-3]"]);
}

#[test]
fn json_fields_are_checked_except_in_an_export() {
    let row = concat!(
        r#"{"id":"a","tenant":"t","time":"2025-05-01T12:00:00Z","#,
        r#""values":{"n":1},"dimensions":{"user":"41.0"}}"#
    );
    let expected = ["1? Decimal in dimensions.user", "a@t 1 [41.0]"];
    check(row, "value=values.n by=dimensions.user", &expected);
    check(row, "posted time=time", &["a@t +0 1 [41.0]"]);
}

#[test]
fn ordinary_and_omitted_values_get_no_warning() {
    let words = "for=t value=n by=who null=who=NULL";
    for value in ["", "41", "4.1", "gpt-4.0", "10.0.0.0", "118042000000000001"] {
        let expected = format!("a@t 1 [{value}]");
        check(format!("id,n,who\na,1,{value}\n"), words, &[&expected]);
    }
    check("id,n,who\na,1,NULL\n", words, &["a@t 1 []"]);
}

#[test]
#[cfg_attr(not(feature = "xlsx"), ignore = "needs the feature xlsx")]
fn a_sheet_loses_digits_after_the_fifteenth() {
    let lost = "4: dimension \"2000000000000000\" of \"n\" is a number so long…";
    let mut expected = ["… [1.137]", "… [1.137]", lost, "… [0.5 days]"];
    check(readings::XLSX, "for=t row by=n", &expected);
    expected[2] = "… [2000000000000000]";
    check(
        readings::XLSX,
        "for=t row by=n literal=2000000000000000",
        &expected,
    );
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn parquet_floats_lose_digits_according_to_their_width() {
    for (literals, second) in [
        (
            "",
            "2: dimension \"30000000\" of \"f32\" is a number so long…",
        ),
        (
            "literal=30000000",
            "2: dimension \"9500000000000000\" of \"f64\" is a number so long…",
        ),
        (
            "literal=30000000 literal=9500000000000000",
            "… [30000000] [9500000000000000]",
        ),
    ] {
        let words = format!("for=t row by=f32 by=f64 {literals}");
        check(readings::PARQUET, &words, &["… [0.1] [0.1]", second]);
    }
}

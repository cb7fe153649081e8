//! Warnings about the values of dimensions.
//!
//! Invariant: a value with a warning is loaded as it is written.

use super::*;

#[test]
fn suspicious_values_get_one_warning_per_column_and_kind() {
    for (value, kind) in [
        ("41.0", "Decimal"),
        ("NULL", "Null(\"NULL\")"),
        ("1.18042E+17", "Exponent"),
        ("1,000", "Grouped"),
        ("=\"05\"", "Formula"),
        ("ann\u{a0}", "Padded"),
        ("#SPILL!", "ErrorCell"),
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
    let expected = [
        "… [1.137]",
        "… [1.137]",
        "4? LostDigits in n",
        "… [2000000000000000]",
        "… [0.5 days]",
    ];
    check(readings::XLSX, "for=t row by=n", &expected);
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn parquet_floats_lose_digits_according_to_their_width() {
    let expected = [
        "… [0.1] [0.1]",
        "2? LostDigits in f32",
        "2? LostDigits in f64",
        "… [30000000] [9500000000000000]",
    ];
    check(readings::PARQUET, "for=t row by=f32 by=f64", &expected);
}

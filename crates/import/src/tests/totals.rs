//! Rows of totals and subtotals.
//!
//! Invariant: each case lists every event, so no amount counts twice or is left out silently.

use super::*;

const WORDS: &str = "for=t time=at value=n";
const LEFT_OUT: &[&str] = &["4? Totals", "null"];

/// A table of `id,at,k,n`, in which `@` is a time.
fn table(rows: &str) -> String {
    let rows = rows.replace('@', "1746100800").replace('|', "\n");
    format!("id,at,k,n\n{rows}\n")
}

#[test]
fn a_last_row_is_left_out_if_it_meets_two_of_three_tests() {
    for (last, words, end) in [
        ("Total,,,42.5", "", LEFT_OUT),
        // A label, and no time.
        ("Total,,,99", "", LEFT_OUT),
        (",Gesamtsumme:,,99", "", LEFT_OUT),
        ("Total,42.5", "", LEFT_OUT),
        // A label and the sum, which may be rounded.
        ("c,@,Grand Total,42.5", "", LEFT_OUT),
        ("c,@,TOTAL (EUR),42.51", "", LEFT_OUT),
        // No time, and the sum.
        (",,,42.5", "", LEFT_OUT),
        // One test alone.
        ("c,@,,42.5", "", &["c@t +0 42.5"]),
        ("c,@,Total,43", "", &["4? Label", "c@t +0 43"]),
        ("c,,,43", "", &["4: time is empty"]),
        ("c,@,Total Recall,42.5", "", &["c@t +0 42.5"]),
        ("c,@,Total,42.5", "literal=Total", &["c@t +0 42.5"]),
        (
            "Total,@,,43",
            "",
            &["4: id \"Total\" looks like a row of totals…--literal Total"],
        ),
    ] {
        let content = table(&format!("a,@,,40|b,@,,2.5|{last}"));
        let told = [&["a@t +0 40", "b@t +0 2.5"], end].concat();
        check(&content, &format!("{WORDS} {words}"), &told);
        check_file(&content, &format!("{WORDS} {words}"), &told);
    }
}

#[test]
fn a_row_without_a_label_needs_two_summands_and_a_sum_that_is_not_zero() {
    for (amounts, last, is_left_out) in [
        ("40 2.5 -1", "41.5", true),
        ("33.33 33.33 33.33", "100", true),
        ("40 2", "43", false),
        ("0 5", "5", false),
        ("5 -5", "0", false),
    ] {
        let rows = String::from_iter(amounts.split(' ').map(|amount| format!("a,@,,{amount}|")));
        let told = events(table(&format!("{rows}z,,,{last}")).as_bytes(), WORDS);
        let end = if is_left_out {
            "null"
        } else {
            "4: time is empty"
        };
        assert_eq!(told.last().unwrap(), end, "{amounts}");
    }
}

#[test]
fn totals_before_the_last_row_are_invalid() {
    let content = table("a,@,,1|b,@,,2|s,@,Subtotal,3|c,@,,4|t,@,Subtotal,4|u,@,Total,7");
    let told = [
        "a@t +0 1",
        "b@t +0 2",
        "4: \"Subtotal\" marks a row of subtotals…",
        "c@t +0 4",
        "6: \"Subtotal\" marks a row of subtotals…",
        "7? Totals",
        "null",
    ];
    check_file(content, WORDS, &told);
}

#[test]
fn each_of_joined_tables_has_its_totals_and_a_name_is_no_label() {
    let joined = table("a,@,,1|Total,,,1") + &table("b,@,,2");
    check_file(
        joined,
        WORDS,
        &["a@t +0 1", "3? Totals", "null", "b@t +0 2"],
    );
    let told = ["2? Label", "a@t +0 5", "b@t +0 5"];
    check_file(table("a,@,Total,5|b,@,Total,5"), WORDS, &told);
    check_file(
        "id,tenant\n1,a\nTotal,\n",
        "",
        &["1@a", "3? Totals", "null"],
    );
    check_file("id,tenant\n1,a\n2,Total\n", "", &["1@a", "2@Total"]);
}

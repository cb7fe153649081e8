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
        ("c3,@,Total,43", "", &["4? Label", "c3@t +0 43"]),
        ("c,,,43", "", &["4: time is empty"]),
        ("c,@,Total Recall,43", "", &["c@t +0 43"]),
        // An id of its own outweighs anything but a whole label.
        ("c3,,,42.5", "", &["4: time is empty"]),
        ("c3,,Colgate Total,7", "", &["4: time is empty"]),
        (
            "c3,@,Colgate Total,42.5",
            "",
            &["4: \"Colgate Total\" marks…"],
        ),
        ("c,@,InvoiceTotal,42.5", "", LEFT_OUT),
        (
            "c,@,Total May 2025,42.5",
            "",
            &["4: \"Total May 2025\" marks…"],
        ),
        ("c,,Total May 2025,42.5", "", LEFT_OUT),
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

/// The start of the first refusal of `content`, or the number of its readings.
fn outcome(content: &str, words: &str) -> Result<usize, String> {
    let told = events_of_file(content, &format!("{WORDS} {words}"));
    match told.iter().find(|event| event.contains(": ")) {
        Some(refusal) => Err(refusal.split(" marks").next().unwrap().to_owned()),
        None => Ok(told.iter().filter(|event| event.contains('@')).count()),
    }
}

#[test]
fn without_ids_a_total_is_refused_even_if_it_is_not_the_sum_of_the_rows_above() {
    for (rows, refusal) in [
        (",@,Total,3|,@,a,1|,@,b,2", "! line 2"),
        (",@,Total,0|,@,a,0", "! line 2"),
        (",@,Compute,1|,@,Storage,2|,@,Total,7|,@,Transfer,4", "4"),
        (",@,a,1.33|,@,b,2.33|,@,c,3.33|,@,Total,7", "5"),
        (",@,a,0|,@,b,0|,@,Total,0|,@,a,1|,@,b,2|,@,Total,3", "4"),
        (",@,a,1|,@,b,2|id,at,k,n|,@,c,4|,@,Total,7", "6"),
    ] {
        let content = table(rows);
        let refusal = format!("{refusal}: \"Total\"");
        assert_eq!(outcome(&content, "row"), Err(refusal), "{rows}");
        let readings = rows.matches('@').count();
        assert_eq!(outcome(&content, "row literal=Total"), Ok(readings));
    }
}

#[test]
fn a_label_in_every_row_is_a_name_and_hides_no_other_label() {
    let rows = "Total,@,a,1|Total,@,b,1|Total,@,c,2";
    assert_eq!(outcome(&table(rows), "row"), Ok(3));
    let summed = table(&format!("{rows}|Total,@,Grand Total,4"));
    assert_eq!(outcome(&summed, "row"), Ok(3));
    let tenants = "tenant,at,n\na,1746100800,1\nTotal,1746100800,5\n";
    let told = events_of_file(tenants, "row time=at value=n");
    assert!(told.last().unwrap().ends_with("@Total +0 5"), "{told:?}");
}

#[test]
fn a_row_without_a_label_needs_the_sum_of_every_meter() {
    let content = |last| format!("at,n,m\n1746100800,1,100\n1746100800,1,250\n,2,{last}\n");
    assert_eq!(outcome(&content(350), "row value=m"), Ok(2));
    let refusal = Err("4: time is empty".to_owned());
    assert_eq!(outcome(&content(40), "row value=m"), refusal);
}

#[test]
fn names_that_mention_a_total_stay_ordinary() {
    for (rows, words, outcome_of_rows) in [
        (
            ",@,a,1|,@,b,1|,@,requests_total,2|,@,total_cost,7",
            "row",
            Ok(4),
        ),
        ("a1,@,a,1|a2,@,b,1|a3,@,Total Recall,2", "", Ok(3)),
        ("a1,@,a,1|a2,@,Colgate Total,1", "", Ok(2)),
        ("a1,@,a,5|a2,,Total Recall,5", "", Err("3: time is empty")),
        (
            ",@,a,1|,@,b,2|,,Lump sum,50",
            "row",
            Err("4: time is empty"),
        ),
    ] {
        let expected = outcome_of_rows.map_err(str::to_owned);
        assert_eq!(outcome(&table(rows), words), expected, "{rows}");
    }
}

#[test]
fn a_footer_is_no_id() {
    let left_out = &["3? Totals", "null"][..];
    for (footer, end) in [
        ("Grand Total:,", left_out),
        ("Summe,", left_out),
        ("Total users: 1,", &["3: id \"Total users: 1\" looks like…"]),
        ("Total Recall: II,", &["Total Recall: II@t"]),
        ("(1 row),", &[]),
        ("1 row selected.", &[]),
        ("total-1,", &["total-1@t"]),
    ] {
        let told = [&["u1@t"], end].concat();
        check_file(format!("id,name\nu1,a\n{footer}\n"), "for=t", &told);
    }
}

#[test]
fn readings_between_stray_quotes_or_above_the_header_are_not_lost() {
    let ditto = table("a,@,x,1|b,@,\",2|c,@,\",4");
    assert!(outcome(&ditto, "").is_err_and(|why| why.starts_with("3: the quote")));
    assert_eq!(outcome(&ditto, "quotes=none"), Ok(3));
    assert_eq!(outcome(&table("a,@,\"x, y|z, 1, 2\",1"), ""), Ok(1));
    let sorted = "1,1746100800,x,1\n".to_owned() + &table("k,@,x,2");
    assert!(outcome(&sorted, "").is_err_and(|why| why.contains("--skip-lines 1")));
    let titled = "Account,acme,Page,1\n".to_owned() + &table("k,@,x,2");
    assert_eq!(outcome(&titled, ""), Ok(1));
}

//! Rows without a time: totals, footers, and usage that has lost its time.
//!
//! Invariant: each case lists every event, so no amount counts twice or is left out silently.

use super::*;

const WORDS: &str = "for=t time=at value=n";
const ROWS: [&str; 2] = ["a@t +0 40", "b@t +0 2.5"];

/// A table of `id,at,k,n`, in which `@` is a time.
fn table(rows: &str) -> String {
    let rows = rows.replace('@', "1746100800").replace('|', "\n");
    format!("id,at,k,n\n{rows}\n")
}

#[test]
fn a_row_without_a_time_is_left_out_wherever_it_stands_if_it_has_no_amount_or_the_sum() {
    for undated in [
        "Total,,,42.5",
        ",グループ の合計,,42.5",
        ",,,42.51",
        "Exported by the portal,,,",
        ",,note,n/a",
    ] {
        for (line, rows) in [
            (2, "_|a,@,,40|b,@,,2.5"),
            (3, "a,@,,40|_|b,@,,2.5"),
            (4, "a,@,,40|b,@,,2.5|_"),
        ] {
            let content = table(&rows.replace('_', undated));
            let warning = format!("{line}? Totals");
            let told = [ROWS[0], ROWS[1], &warning, "null"];
            check(&content, WORDS, &told);
            check_file(&content, WORDS, &told);
        }
    }
}

#[test]
fn any_other_row_without_a_time_is_invalid_and_no_row_with_one_is_left_out() {
    for (last, end) in [
        (",,,43", "4: time is empty. The row \"43\" is no total…"),
        (
            "Total,,,99",
            "4: time is empty. The row \"Total\" is no total…",
        ),
        ("c3,,,42.5", "4: time is empty"),
        (",,,4x", "4: id must not be empty…"),
        ("c,May 32,,42.5", "4: time \"May 32\"…"),
        ("c3,@,Grand Total,42.5", "c3@t +0 42.5"),
        (
            "Total,@,,42.5",
            "4: id \"Total\" looks like a row of totals…",
        ),
    ] {
        let content = table(&format!("a,@,,40|b,@,,2.5|{last}"));
        check_file(&content, WORDS, &[ROWS[0], ROWS[1], end]);
    }
    let told = ["2: time \"x\"…", "3: time \"y\"…"];
    check_file(table("a,x,,|b,y,,"), WORDS, &told);
}

#[test]
fn a_short_row_is_a_footer_only_outside_the_rows_and_if_it_is_no_part_of_one() {
    let outcome = |content: &str| outcome(content, "row");
    let rows = "k,at,x,n\na,1746100800,,1\n";
    assert_eq!(outcome(&format!("{rows}Row_Count,1\nUnit_Count,1")), Ok(1));
    assert_eq!(outcome(&format!("{rows}Total,1")), Ok(1));
    for rest in [
        &"b\n".repeat(6),
        "b,1746100800\n",
        "b,17",
        "b\nrest,1746100800,2\n",
        "Row_Count,1\nb,1746100800,,2\n",
    ] {
        let refusal = outcome(&format!("{rows}{rest}")).expect_err(rest);
        assert!(refusal.contains("wrong number of fields"), "{refusal}");
    }
}

#[test]
fn each_of_joined_tables_has_its_totals() {
    let joined = table("a,@,,1|Total,,,1") + &table("b,@,,2|Total,,,2");
    let told = [
        "a@t +0 1",
        "3? Totals",
        "null",
        "b@t +0 2",
        "6? Totals",
        "null",
    ];
    check_file(joined, WORDS, &told);
}

/// The start of the first refusal of `content`, or the number of its readings.
fn outcome(content: &str, words: &str) -> Result<usize, String> {
    let told = events_of_file(content, &format!("{WORDS} {words}"));
    match told.iter().find(|event| event.contains(": ")) {
        Some(refusal) => Err(refusal.split(". The row").next().unwrap().to_owned()),
        None => Ok(told.iter().filter(|event| event.contains('@')).count()),
    }
}

#[test]
fn a_row_without_a_label_needs_the_sum_of_every_meter() {
    let content = |last| format!("at,n,m\n1746100800,1,100\n1746100800,1,250\n,2,{last}\n");
    assert_eq!(outcome(&content(350), "row value=m"), Ok(2));
    let refusal = Err("4: time is empty".to_owned());
    assert_eq!(outcome(&content(40), "row value=m"), refusal);
}

#[test]
fn among_items_a_footer_lacks_its_tenant_and_is_unlike_the_rows() {
    for (rows, end) in [
        ("u1,t|Grand Total:,", &["3? Totals", "null"][..]),
        ("u1,t|Summe,", &["3? Totals", "null"]),
        ("ann,t|Exported by the portal", &["3? Totals", "null"]),
        ("ann,t|bob,", &["3: tenant must not be empty…"]),
        ("a1@b.c,t|d@b.c,", &["3: tenant must not be empty…"]),
        ("Order 1,t|Order 2,", &["3: tenant must not be empty…"]),
        ("u1,t|,TotalEnergies", &["3: id must not be empty…"]),
        ("u1,t|u2,", &["3: tenant must not be empty…"]),
        ("u1,t|,t", &["3: id must not be empty…"]),
        (
            "u1,t|Summe,|u2,t",
            &["3: tenant must not be empty…", "u2@t"],
        ),
        (
            "u1,t|Total users: 1,t",
            &["3: id \"Total users: 1\" looks like…"],
        ),
        ("u1,t|Total Recall: II,Total", &["Total Recall: II@Total"]),
        ("u1,t|total-1,t|(1 row),", &["total-1@t"]),
    ] {
        let first = rows.split('|').next().unwrap().replace(',', "@");
        let content = format!("id,tenant\n{}\n", rows.replace('|', "\n"));
        check_file(content, "", &[&[&*first], end].concat());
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

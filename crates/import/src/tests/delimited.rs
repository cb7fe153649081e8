//! Delimited text.
//!
//! Invariant: each case lists every event of its file.

use super::*;

#[test]
fn spellings_of_a_table_give_the_same_items() {
    for table in [
        CLEAN,
        "\u{feff}\"ID\",\"Tenant\"\n\"1\",\"café\"\n\"2\",\"café\"",
        " id , tenant \n 1 , café\n  \n,\n2, \"café\" \n,,\n",
        "sep=,\nid,tenant\n1,café\n2,café\n",
        "[Report] \"May\"\n\"2024\nBy,\n,\nid,tenant\n1,café\n2,café\n",
        "id,tenant,\n--,------,\n1,café,\n2,café,\n",
        "ID,id,\"a\nb\",tenant\n7,1,5\" nail,café\n7,2,\"x\ny\",café\n",
        "id,tenant\n1,café\n\u{feff}Tenant,ID\ncafé,2\n",
        "id,tenant\n1,café\n\u{feff}\"tenant\",\"id\"\ncafé,2\n",
        " id , tenant\n----+-----\n 1 , café\n 2 , café\n(2 rows)\n",
        ",id,tenant,\n,-,-,\n,1,café,\n,2,café,\n",
        "sep=,\nUsers\nid,tenant\n1,café\nsep=,\nUsers\nid,tenant\n2,café\n",
        "id,tenant\n1,café\n\"id\";\"tenant\"\n2;café\n",
    ] {
        for delimiter in [",", ";", "\t", "|"] {
            for end in ["\n", "\r\n", "\r"] {
                check(table.replace(',', delimiter).replace('\n', end), "", TWO);
            }
        }
    }
    check("id,tenant\r\n1,café\r2,café\n", "", TWO);
    check("id,tenant\r\r\n1,café\r\r\n2,café\r\r\n", "", TWO);
    check("id:tenant\n1:café\n2:café\n", "delimiter=:", TWO);
    check(
        "NUMÉRO;a, b, c;Org\n1;1,5;café\n2;;café\n",
        "id=numéro tenant=org",
        TWO,
    );
}

#[test]
fn values_keep_their_bytes_apart_from_spaces_outside_quotes() {
    let told = ["007@b c", "3? Padded", " d @a\"b", "2,2@e\u{301}"];
    check(
        "id,tenant\n 007 ,\tb c\t\n\" d \",\"a\"\"b\"\n\"2,2\",e\u{301}\r",
        "",
        &told,
    );
    check("id,tenant\n1\r,café\n2\r,café\n", "", TWO);
    check(
        "id,tenant\n1,ac\rme\n",
        "",
        &["2: tenant must not contain control…"],
    );
}

#[test]
fn a_row_with_the_name_of_a_column_is_a_row() {
    check("id,country\n1,ID\n2,id\n", "for=a", &["1@a", "2@a"]);
    check("id,country\nann,ID\n", "for=a", &["2? Header", "ann@a"]);
    check(
        "id,tenant,a,b\n1,t,id,tenant\nid,t,,\n",
        "",
        &["1@t", "3? Header", "id@t"],
    );
    check(
        "user,country\n1,ID\n2,US\n",
        "for=a",
        &["! line 2: this could be the header…"],
    );
}

#[test]
fn rows_above_the_header_are_not_dropped_silently() {
    check(
        format!("By,me\n{CLEAN}"),
        "",
        &["1? Title", "1@café", "2@café"],
    );
    let sorted = format!("{}{CLEAN}", "7,a\n".repeat(4));
    check(&sorted, "", &["! line 5: this could be the header…"]);
    check(&sorted, "skip=4", TWO);
}

#[test]
fn columns_are_numbers_without_a_header() {
    check("1\n\n\u{feff}2", "no-header for=café", TWO);
    check("café;1\ncafé;2\n", "no-header id=2 tenant=1", TWO);
    check(
        "[1,2]",
        "no-header for=a",
        &["! line 1: this looks like a JSON array…"],
    );
    check(
        "1,\"x\"y\n",
        "no-header id=1 for=a",
        &["! line 1: there is text after…"],
    );
    check("{0-1}\n", "no-header id=1 for=a", &["{0-1}@a"]);
    check(
        "1,a\n",
        "no-header id=3 for=a",
        &["! line 1: with --no-header…has \"1\" \"a\""],
    );
    check(
        "1,5;a\n",
        "no-header id=1 tenant=2",
        &["! line 1: each of [',', ';'] may…"],
    );
    check(
        "auth0|5\n",
        "no-header id=1 for=a",
        &["! line 1: each of ['|'] may…"],
    );
    check(
        "auth0|5\n",
        "no-header id=1 for=a delimiter=,",
        &["auth0|5@a"],
    );
}

#[test]
fn a_header_that_can_not_be_used_says_why() {
    let told = "! line 2: the header has no column id; it has \"User's ID\" \"$(org)\". Try: \
        headcount load 'my file' --id-column 'User'\\''s ID' --tenant-column '$(org)' --null '' \
        --dry-run";
    check("Title\nUser's ID;$(org)\n1;a\n", "null=", &[told]);
    check(
        "id\n1\n",
        "",
        &["! line 1: the header has no column tenant…--tenant NAME --dry-run"],
    );
    check(
        "id,tenant, id\n1,2,3\n",
        "",
        &["! line 1: the header has the column id twice…"],
    );
    check("", "format=csv", &["! line 1: there is no header"]);
    check("", "", &["1? Empty"]);
}

#[test]
fn a_bad_row_is_named_and_hides_no_other() {
    let long = format!("7,a,{}", "x".repeat(2 * ROW_BYTES_MAX));
    for (row, why) in [
        (&b"7"[..], "wrong number of fields: 1 instead of 3"),
        (b"7,a,b,", "wrong number of fields: 4 instead of 3"),
        (b",a,b", "id must not be empty; --null ''"),
        (b"7,..,b", "tenant must not be"),
        (b"\xe9,a,b", "it is not UTF-8; name the file's encoding"),
        (
            b"7,a,\"5",
            "the quote that opens a field here is never closed",
        ),
        (b"7,a,\"5\" nail", "there is text after the closing quote"),
        (long.as_bytes(), "longer than 1048576 bytes"),
    ] {
        for last in [&b"\n2,a,\xe9\n3,a,x\n"[..], b"\n2,a,x\n3,a,\"x\"\n"] {
            let content = [b"id,tenant,note\n1,a,\"x\r\ny\"\n\n", row, last].concat();
            check(content, "", &["1@a", &format!("5: {why}…"), "2@a", "3@a"]);
        }
    }
}

#[test]
fn a_stray_quote_swallows_no_rows() {
    let content = format!(
        "id,tenant\n2,\"b\n{}",
        format!("3,{:200}\n", "b").repeat(6_000)
    );
    check(
        content,
        "",
        &[&["2: the quote…"][..], &["3@b"; 6_000]].concat(),
    );
    check(
        "id,tenant,note\n1,\"a,x\n2,a,x\n3,a,5\"\n",
        "",
        &["2: the quote…", "2@a", "3@a"],
    );
    check(
        "id,tenant,note\n1,a,\"x, y\n2,a,x\n3,a,5\"\n",
        "",
        &["2? QuotedRows", "1@a"],
    );
}

#[test]
fn nulls_are_left_out_only_as_named() {
    let content = "id,tenant\nNULL,a\n1,\\N\n,a\n";
    check(content, "null=NULL null=\\N null=", &["null"; 3]);
    check(
        content,
        "null=NULL null=\\N",
        &["null", "null", "4: id must not be empty…"],
    );
}

#[test]
fn a_later_header_with_other_names_gets_a_warning_or_an_error() {
    let told = ["1@a", "3? OtherHeader", "2@a"];
    check("id,tenant\n1,a\nx,tenant,id\n7,a,2\n", "", &told);
    check("id,2023\n1,5\nid,2024\n2,5\n", "for=a", &told);
    check("id\n1\nID\n2\n", "for=a", &told);
    check(
        "User,,\n\nRegion,User,2024\nEU,2,5\n",
        "id=user for=a",
        &told[1..],
    );
    check(
        "id,tenant,1\n1,a,5\n2,id,tenant\n",
        "",
        &["1@a", "! line 3: \"2,id,tenant\" may…"],
    );
    let told = ["2? Header", "2: wrong number…", "cy@a"];
    check("user,role\nann,user,x\ncy,admin\n", "id=user for=a", &told);
}

#[test]
fn other_quoting_is_read_on_request() {
    check("id\tx\n\"1\t\"Hi\" you\n", "for=a quotes=none", &["\"1@a"]);
    check(
        concat!("id\n", r#""a\"b\c\\""#),
        "for=a quotes=backslash",
        &[r#"a"b\c\@a"#],
    );
}

#[test]
fn a_delimiter_may_end_every_row_or_the_header_but_a_shifted_row_is_invalid() {
    let both = &["a@t 1", "b@t 2"][..];
    let extra = "wrong number of fields: 3 instead of 2…";
    let second = format!("2: {extra}");
    let third = format!("3: {extra}");
    for (content, told) in [
        ("id,n\na,1,\nb,2,\n", both),
        ("id,n,\na,1\nb,2\n", both),
        ("id,n,\na,1,\nb,2,\n", both),
        ("id;n\r\na;1;;\r\n\r\nb;2;;", both),
        ("id,n\na,1\nb,2,\n", &["a@t 1", &third]),
        ("id,n\na,1,\nb,2\n", &[&second, "b@t 2"]),
        (
            "id,n\na,1,\nb,2,250\n",
            &["a@t 1", "3: wrong number of fields…"],
        ),
        (
            "id,n,note\na,1,250,\nb,2,\n",
            &["2: wrong number of fields: 4 instead of 3…", "b@t 2"],
        ),
        (
            "id,n,note\na,1\n",
            &["2: wrong number of fields: 2 instead of 3…"],
        ),
    ] {
        check(content, "for=t value=n", told);
        check_file(content, "for=t value=n", told);
    }
}

#[test]
fn a_shifted_row_does_not_hide_in_the_delimiter_that_ends_the_header() {
    let told = [
        "a@t 1",
        "3: wrong number of fields: 3 instead of 2…",
        "c@t 3",
    ];
    check_file("id,n,\na,1\nb,2,250\nc,3\n", "for=t value=n", &told);
}

//! JSON and NDJSON.
//!
//! Invariant: each case lists every event of its file.

use super::*;

#[test]
fn spellings_of_json_give_the_same_items() {
    let a = r#"{"ID":7,"id":"1","tenant":"caf\u00e9","x":["]}\"\\"],"\ud800":1e999}"#;
    let b = r#"{"Tenant":"café","Id":2}"#;
    for shape in [
        "A\nB\n",
        "\n A\r\n \r\n\u{feff}B",
        "A\rB\r",
        "AB",
        "A,\nB",
        "[A,B]",
        "[\n A,\n B,\n]\n",
        "[]\n[A]\u{feff}[B]",
    ] {
        check(shape.replace('A', a).replace('B', b), "", TWO);
    }
    check("{\n \"id\": 1\n}\n{\n \"id\": 2\n}\n", "for=café", TWO);
    check("{\"id\":\n1}\n{\"id\":2}", "for=café format=json", TWO);
    check("[]", "", &["1? Empty"]);
}

#[test]
fn an_integer_of_any_length_is_its_digits() {
    let digits = format!("-{}", "1234567890".repeat(40));
    check(
        format!("{{\"id\":{digits},\"tenant\":7}}"),
        "",
        &[&format!("{digits}@7")],
    );
}

#[test]
fn paths_lead_into_objects_and_a_missing_one_lists_the_others() {
    let content = "{\"user\":{\"id\":1},\"org\":\"café\"}\n{\"user.id\":2,\"org\":\"café\"}\n";
    check(content, "id=user.id tenant=org", TWO);
    let told = "1: the row has no field id; it has \"user.id\" \"org\". Try: headcount load \
        'my file' --id-column user.id --tenant-column org --dry-run";
    check(
        content,
        "tenant=org",
        &[told, "2: the row has no field id…"],
    );
    check(
        content,
        "tenant=org null=",
        &["null", "null", "! line 1: the row has no field id…"],
    );
    check(
        "{\"x\":1}\n{\"id\":null}\n{\"id\":1}",
        "for=a null=",
        &["null", "null", "1@a"],
    );
    check(
        "{\"data\":[{\"id\":1}],\"included\":[]}",
        "for=a",
        &["1: if the rows are in the array \"data\"…"],
    );
}

#[test]
fn a_bad_row_is_named_and_hides_no_other() {
    let long = format!("{{\"id\":7,\"x\":\"{}\"}}", "x".repeat(2 * ROW_BYTES_MAX));
    for (row, why) in [
        (
            "{\"id\":5.0}",
            "id must be a string or an integer, not a number with a fraction",
        ),
        (
            "{\"id\":true}",
            "id must be a string or an integer, not a boolean",
        ),
        ("{\"id\":null}", "id is null; --null"),
        ("{\"id\":7,\"id\":8}", "id occurs more than once"),
        ("{\"id\":\"\\ud800\"}", "id must not contain one half"),
        ("{\"id\":NaN}", "is not JSON"),
        ("7", "a row must be a JSON object"),
        (&long, "longer than 1048576 bytes"),
    ] {
        let told = ["1@a", &format!("2: {why}…"), "2@a"];
        check(format!("{{\"id\":1}}\n{row}\n{{\"id\":2}}"), "for=a", &told);
        check(
            format!("[{{\"id\":1}},\r\n{row},{{\"id\":2}}]"),
            "for=a",
            &told,
        );
    }
    for first in ["oops", "{\"id\":", "[INFO] begins"] {
        check(
            format!("{first}\n{{\"id\":1}}\n"),
            "for=a",
            &["1: …", "1@a"],
        );
    }
}

#[test]
fn an_array_may_be_longer_than_a_row_but_must_end() {
    let element = format!("{{\"id\":1,\"x\":\"{:1000}\"}}", "");
    check(
        format!("[{}]", vec![element; 3_000].join(",")),
        "for=a",
        &["1@a"; 3_000],
    );
    check(
        "[{\"id\":1},",
        "for=a",
        &["1@a", "! line 1: the JSON array has no end…"],
    );
    check(
        "[{\"id\":1},\n{\"id\":2",
        "for=a",
        &["1@a", "! line 2: the JSON value…"],
    );
}

#[test]
fn no_command_is_suggested_for_an_object_with_rows_inside() {
    let a = r#"{"id":1,"tenant":"a"}"#;
    let b = r#"{"id":3,"tenant":"a","x":0}"#;
    for (shape, advice) in [
        (r#"{"0":A,"2":B}"#, "array_values()"),
        (r#"{"ann":A,"bob":B,"org":"a"}"#, "array_values()"),
        (
            r#"{"job_id":7,"org":"a","ids":[1,3]}"#,
            r#"the array "ids""#,
        ),
        (
            r#"{"job_id":7,"x":{"org":1},"y":{"org":1}}"#,
            "array_values()",
        ),
        (
            r#"{"job_id":7,"users":{"x":{"n":1},"y":{"n":1}}}"#,
            r#""users""#,
        ),
        (r#"[{"user1":A,"user2":B}]"#, "array_values()"),
        (
            r#"{"job_id":7,"data":{"0":A,"2":B}}"#,
            r#"the object "data""#,
        ),
        (
            r#"{"job_id":7,"org":"a","new":[A],"old":[B]}"#,
            r#""new" "old""#,
        ),
        (
            r#"{"job_id":7,"org":"a","hits":{"hits":[A,B]}}"#,
            r#""hits.hits""#,
        ),
        (
            r#"[{"page_id":7,"org":"a","data":[A,B]}]"#,
            r#"the array "data""#,
        ),
        (
            r#"{"query_id":7,"org":"a","rows":[[1],[3]]}"#,
            r#"the array "rows""#,
        ),
        (
            r#"{"user":{"0":1,"1":3},"org":{"0":"a","1":"a"}}"#,
            "records",
        ),
        (
            r#"{"id":{"0":1,"1":3},"tenant":{"0":"a","1":"a"}}"#,
            "records",
        ),
    ] {
        let told = events(shape.replace('A', a).replace('B', b).as_bytes(), "").concat();
        assert!(told.contains(advice), "{shape}: {told}");
        assert!(
            !told.contains("Try:") && !told.contains("dotted"),
            "{shape}: {told}"
        );
    }
}

#[test]
fn the_guessed_id_does_not_merge_rows() {
    for (content, flags) in [
        (
            r#"{"user_id":7,"data":[{"uuid":1,"org":"a"}]}"#,
            "uuid --tenant-column org",
        ),
        (
            r#"{"uuid":7,"org":"a","data":[{"uuid":1,"org":"a"}]}"#,
            "COLUMN --tenant NAME",
        ),
        (
            r#"{"user":{"id":1},"org":{"id":"a"}}"#,
            "user.id --tenant-column org.id",
        ),
        (
            r#"[{"userId":1,"org":"a","tags":[{"k":1},{"k":2}]}]"#,
            "userId --tenant-column org",
        ),
        (
            "org_id,paid,user_agent,orderId\n",
            "orderId --tenant-column org_id",
        ),
        ("tenant_id,sku\n", "COLUMN --tenant-column tenant_id"),
        (
            "user1,team-a\nuser2,team-a\n",
            "COLUMN --tenant-column team-a",
        ),
    ] {
        let told = events(content.as_bytes(), "").concat();
        assert!(
            told.ends_with(&format!("--id-column {flags} --dry-run")),
            "{told}"
        );
        assert_eq!(
            told.contains("--no-header"),
            content.starts_with("user1"),
            "{told}"
        );
    }
}

#[test]
fn an_empty_array_is_no_dimensions() {
    let with = |json| {
        let row = r#"{"id":1,"tenant":"a","time":1746100800,"values":{"n":1},"dimensions":X}"#;
        events(row.replace('X', json).as_bytes(), "time=time posted")
    };
    assert_eq!(with("[ ]"), with("{}"));
    assert_ne!(with("[1]"), with("{}"));
}

#[test]
fn a_suggested_command_keeps_all_arguments() {
    for (count, files) in [(3, "load f0 f1 f2 --id"), (21, "load FILES --id")] {
        let arguments = Vec::from_iter((0..count).map(|at| format!("f{at}")));
        let name = "f1";
        let bytes = Box::new(&b"user,org\n1,a\n"[..]);
        let file = None;
        let input = Input { name, bytes, file };
        let read = read(input, None, &arguments, &options(""), &mut |_| Ok(()));
        let told = read.unwrap_err().to_string();
        assert!(told.contains(files), "{told}");
    }
}

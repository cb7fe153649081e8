//! Rows that are not one line with one id: CloudEvents, arrays in objects, logs, and joined ids.
//!
//! Invariant: a file that has a valid row by its own columns is read by them alone.

use super::*;

const ROUTE: &str = "web 1@acme 2025-05-01T12:00:00Z";

fn cloud_event(more: &str) -> String {
    format!(
        "{{\"specversion\":\"1.0\",\"type\":\"t\",\"source\":\"web\",\"id\":\"1\",\
         \"subject\":\"acme\",\"time\":\"2025-05-01T12:00:00Z\"{more}}}\n"
    )
}

#[test]
fn cloud_events_are_read_as_the_route_reads_them() {
    let event = cloud_event("");
    for shape in ["EE", "[E,E]", "{\"events\":[E,E]}"] {
        let content = shape.replace('E', if shape == "EE" { &event } else { event.trim() });
        for words in ["", "null=", "time=time"] {
            check(&content, words, &[ROUTE; 2]);
            assert_eq!(events_of_file(&content, words), [ROUTE; 2]);
        }
    }
    let undated = event.replace("time", "other");
    check(undated, "", &["1? Undated", "web 1@acme 20…"]);
    for (bad, why) in [
        (
            event.replace("web", "a b"),
            "source must not contain a space",
        ),
        (event.replace("subject", "x"), "subject is missing"),
        (event.replace("\"1\"", "1"), "id must be a string"),
        (cloud_event(",\"value\":1"), "value"),
    ] {
        check(
            bad + &event,
            "",
            &[&format!("1: as a CloudEvent: {why}…"), ROUTE],
        );
    }
}

#[test]
fn cloud_events_that_are_valid_by_columns_stay_so_with_a_warning() {
    let event = cloud_event("");
    let with_tenant = cloud_event(",\"tenant\":\"acme\"");
    let warned = ["1? CloudEvent", "1@acme"];
    check(&event, "for=acme", &warned);
    check(&event, "tenant=subject", &warned);
    check(&with_tenant, "", &warned);
    check("specversion,id\n1.0,1\n", "for=acme", &warned);
    let told = [
        "1? CloudEvent",
        "1: the row has no field user…--tenant-column subject --dry-run",
    ];
    check(&event, "id=user", &told);
    let mixed = event + &with_tenant;
    assert_eq!(
        events_of_file(&mixed, "null="),
        ["1? CloudEvent", "null", "1@acme"]
    );
    // A pipe can't be read ahead, but what counted keeps its id.
    check(mixed, "null=", &[ROUTE, "2? CloudEvent", "1@acme"]);
}

#[test]
fn the_rows_may_be_in_the_only_array_of_an_object() {
    let a = "{\"id\":1,\"tenant\":\"café\"}";
    let b = "{\"id\":2,\"tenant\":\"café\"}";
    for shape in [
        "{\"Records\":[A,B]}",
        "{\"id\":\"page\",\"meta\":{\"n\":[1]},\"data\":[A,B],\"next\":null}",
        "{\n \"data\": [\n  A,\n  B\n ]\n}\n",
    ] {
        let content = shape.replace('A', a).replace('B', b);
        check(&content, "", TWO);
        check(&content, "null=", TWO);
    }
    for (between, line) in [("\n{\"n\":0,\"data\":[]}\n", 2), ("", 1)] {
        let pages = format!("{{\"data\":[{a}]}}{between}{{\"data\":[{b}]}}");
        let detected = "…rows from the array \"data\", id from \"id\", tenant from \"tenant\"";
        let warned = format!("{line}? SeveralArrays");
        check(pages, "detected", &[detected, TWO[0], &warned, TWO[1]]);
    }
    check(
        "{\n\"data\":\n[{\"id\":1},\n{\"id\":true}]}",
        "for=a",
        &["1@a", "4: id must…"],
    );
    let told = "1: the row, with its array \"data\", has no field id…--id-column uuid --tenant a \
        --dry-run";
    check("{\"data\":[{\"uuid\":1}]}", "for=a", &[told]);
    check(
        "{\"user\":1,\"tags\":[]}",
        "for=a",
        &["1: the row has no field id…"],
    );
    let order = "{\"id\":7,\"lines\":[{\"id\":1}]}\n";
    check(order, "for=a", &["7@a"]);
    let orders = order.replace("\"id\":7,", "") + order;
    assert_eq!(events_of_file(&orders, "for=a null="), ["null", "7@a"]);
}

#[test]
fn the_array_of_a_row_is_not_read() {
    let inner = r#""all":[{"id":"x","tenant":"b","at":1746100800,"user":{"id":"x"}}]"#;
    let lines = |own: &[&str]| {
        own.iter()
            .map(|fields| format!("{{{fields}{inner}}}\n"))
            .collect()
    };
    let null = r#""id":null,"#;
    let valid = r#""id":"u","#;
    for (own, words, told) in [
        (
            &[null, valid, null][..],
            "for=a null=",
            &["null", "u@a", "null"][..],
        ),
        (&[null, ""], "for=a null=", &["null", "null"]),
        (&[r#""id":"","#], "for=a null=", &["null"]),
        (&[r#""id":"NA","#], "null=NA", &["null", "! …"]),
        (&[r#""user":null,"#], "for=a id=user.id", &["1: …"]),
        (&[null], "for=a", &["1: id is null…"]),
        (&[r#""id":5.0,"#], "for=a", &["1: id must…"]),
        (&[r#""id":"u","tenant":null,"#], "null=", &["null"]),
        (&[r#""id":"u","tenant":null,"#], "", &["1: tenant is null…"]),
        (
            &[r#""id":"u","at":null,"#],
            "for=a time=at",
            &["1: time is null"],
        ),
    ] {
        let content: String = lines(own);
        check(&content, words, told);
        assert_eq!(
            events_of_file(&content, words),
            events(content.as_bytes(), words)
        );
    }
    // On a pipe, nothing is known of the later rows at first.
    check(
        lines(&["", valid, ""]),
        "for=a null=",
        &["x@a", "u@a", "null"],
    );
    let event = cloud_event("");
    let plain = "{\"id\":1,\"tenant\":\"a\"}\n";
    let told = [ROUTE, "1@a", "3? CloudEvent", "null"];
    check(format!("{event}{plain}{event}"), "null=", &told);
    let told = ["x@a", "2? SeveralArrays", "x@a"];
    check(lines(&[r#""name":"u","#; 2]), "for=a", &told);
}

#[test]
fn that_array_may_be_longer_than_a_row() {
    let rows = vec![format!("{{\"id\":1,\"x\":\"]{:1000}\"}}", ""); 1_200];
    for end in ["", "\n"] {
        let array = format!("[{end}{}]", rows.join(&format!(",{end}")));
        let page = format!("{{{end}\"note\":\"[\",\"data\":{array},\"more\":{{\"a\":[1]}}}}");
        let mut told = vec!["1@a"; 2_400];
        told.insert(1_200, "…? SeveralArrays");
        told.insert(0, "…rows from the array \"data\", id from \"id\"");
        check(page.repeat(2), "for=a detected", &told);
        for other in ["\"id\":7", "\"id\":null", "\"others\":[]"] {
            let content = format!("{{{end}\"data\":{array},{other}}}\n{{\"id\":2}}");
            check(content, "for=a", &["1: longer than…", "2@a"]);
        }
        let cut = &page[..page.len() - 1];
        assert_eq!(events(cut.as_bytes(), "for=a").len(), 1);
    }
}

#[test]
fn a_log_has_its_header_in_a_directive() {
    for log in [
        "#Software: IIS\r\n#Fields: date tenant id\r\n- café 1\r\n\
         #Date: x\r\n#Fields: id tenant\r\n2 café",
        "#Version: 1.0\n#Fields: id tenant agent\n1\tcafé\ta b\n2\tcafé\t-\n",
        "#Fields: id tenant \n#Remark: x\n1 café \n2 \"café\"\n",
        "#Fields: id,tenant\n1,café\n2,café\n",
        "#separator \\x09\n#fields\tid\ttenant\n#types\tcount\tstring\n\
         1\tcafé\n2\tcafé\n#close\t1\n",
    ] {
        check(log, "", TWO);
    }
    let commented = "#Fields: id tenant\nid,tenant\n#1,a\n";
    check(commented, "", &["#1@a"]);
    let told = "! line 2: the header has no column id; it has \"date\" \"cs-username\"…";
    check(
        "#Version: 1.0\n#Fields: date cs-username\n1 2\n",
        "for=a",
        &[told],
    );
}

#[test]
fn a_joined_id_is_a_line_of_csv() {
    let rows = "a;b\nx,y;z\nx;y,z\nx\";z\n1;234\nNULL;1\nx;\n";
    let mut told = [
        "\"x,y\",z@t",
        "x,\"y,z\"@t",
        "\"x\"\"\",z@t",
        "1,234@t",
        "6? Null",
        "NULL,1@t",
        "7: id must not be empty…",
    ];
    check(rows, "for=t id=a,b", &told);
    told[6] = "null";
    check(rows, "for=t id=a,b null=", &told);
    check(
        "{\"a\":1,\"b\":{\"c\":\"x\"}}",
        "for=t id=b.c,a",
        &["x,1@t"],
    );
    check("1;x;y\n", "for=t no-header id=3,1", &["y,1@t"]);
    check("a;b;a,b\n1;2;3\n", "for=t id=a,b", &["3@t"]);
    check("{\"a\":1,\"b\":2,\"a,b\":3}", "for=t id=a,b", &["3@t"]);
    // The whole header is the name.
    let told = ["1, 2@t", "1,@t", "\"x,y\",z@t"];
    check("a,b\n1, 2\n1,\n\"x,y\",z\n", "for=t id=a,b", &told);
}

proptest! {
    #[test]
    fn different_cells_are_different_ids(
        rows in prop::collection::btree_set(["[a,\"]{1,3}", "[a,\"]{1,3}"], 1..60),
    ) {
        let json = rows.iter().map(|[a, b]| serde_json::json!({"a": a, "b": b}));
        let json = json.collect::<serde_json::Value>().to_string();
        let ids = std::collections::BTreeSet::from_iter(events(json.as_bytes(), "for=t id=a,b"));
        prop_assert_eq!(ids.len(), rows.len());
    }
}

//! What `headcount load` checks before it posts, and when a pipe is posted.
//!
//! Invariant: a refused file stores nothing, and the flag that its refusal names loads it.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Stdio};

use serde_json::{Value, json};

use super::export::parsed;
use super::load::{Server, accepted, answer, file, server};
use super::taking_back::User;
use crate::node::{Node, headcount, lines};
use headcount_testkit::{process, wait};

const HEADER: &str = "id,time,n,v\n";

/// A table of readings from words such as `1,5,0`: id, amount and revision.
fn table(rows: &str) -> String {
    let row = |row: &str| row.replacen(',', ",2025-05-02T10:00:00Z,", 1) + "\n";
    HEADER.to_owned() + &String::from_iter(rows.split(' ').map(row))
}

fn total(user: &User, tenant: &str) -> Value {
    let usage = format!("usage {tenant} --meter n --from 2025-05-01 --to 2025-06-01 --json");
    parsed(&user.ok(&usage))["total"].take()
}

/// The rows that a service has received.
fn posted(service: &Server) -> Vec<Value> {
    let requests = service.requests.lock();
    Vec::from_iter(
        requests
            .iter()
            .flat_map(|(_, body)| body.lines())
            .map(parsed),
    )
}

fn await_rows(service: &Server, rows: usize) {
    wait::until_blocking("the rows so far", || match posted(service).len() {
        count if count == rows => Ok(()),
        count => Err(count),
    });
}

fn start(service: &Server, line: &str) -> (Child, ChildStdin) {
    let mut command = headcount();
    command.args(line.split(' ')).args(["--url", &service.url]);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut loading = command.spawn().expect("started");
    let pipe = loading.stdin.take().expect("a pipe");
    (loading, pipe)
}

#[test]
fn a_refused_load_of_items_posts_nothing_and_its_flag_repairs_it() {
    let service = server(|(_, body), _| accepted(body));
    let user = User::of(&service.url);
    let rows = String::from_iter((0..20).map(|id| format!("{id},acme\n")));
    user.write("good", format!("id,tenant\n{rows}"));
    user.write("late", format!("id,tenant\n{rows},acme\n"));
    user.write("null", "id,tenant\nNULL,acme\n");
    user.write("case", "id,tenant\n20,ACME\n");
    user.write("both", format!("id,tenant\n{rows}20,acme.\n"));
    let two_files = "case, line 2: the tenant \"ACME\" differs from \"acme\" on line 2 of good";
    for (files, why, flag, status, items) in [
        (
            "late",
            "late, line 22: id must not be empty",
            "--null=",
            0,
            20,
        ),
        (
            "late",
            "late, line 22: id must not be empty",
            "--skip-invalid",
            1,
            20,
        ),
        (
            "good null",
            "null, line 2: id \"NULL\" looks",
            "--literal NULL",
            0,
            21,
        ),
        ("good case", two_files, "--distinct-tenants", 0, 21),
        (
            "both",
            "both, line 22: the tenant \"acme.\"",
            "--distinct-tenants",
            0,
            21,
        ),
    ] {
        let load = format!("load {files} --batch-items 2");
        let refused = user.fails(&load, why);
        assert_eq!(refused.status.code(), Some(1));
        assert!(
            refused.stdout.starts_with("Nothing was loaded\n"),
            "{refused:?}"
        );
        let name = flag.split([' ', '=']).next().unwrap();
        assert!(
            format!("{}{}", refused.stdout, refused.stderr).contains(name),
            "{refused:?}"
        );
        user.fails(&format!("{load} --dry-run"), why);
        assert!(service.requests.lock().is_empty(), "{load}");
        let repaired = user.run(format!("{load} {flag}").split(' '), "");
        assert_eq!(repaired.status.code(), Some(status), "{repaired:?}");
        assert_eq!(posted(&service).len(), items, "{load}");
        service.requests.lock().clear();
    }
}

#[test]
fn a_row_that_the_service_rejects_stops_the_load_and_the_summary_says_so() {
    let receipt = r#"{"accepted":1,"errors":[{"index":0,"detail":"no"}]}"#;
    let service = server(move |_, _| answer("200 OK", "", receipt));
    let user = User::of(&service.url);
    user.write("rows", "id,tenant\n1,a\n2,a\n3,a\n4,a\n");
    let stopped = user.fails("load rows --batch-items 2 --connections 1", "line 2: no");
    assert!(
        stopped.stdout.starts_with("Stopped after 1 item"),
        "{stopped:?}"
    );
    assert_eq!(posted(&service).len(), 2);
}

#[test]
fn amounts_beside_two_currencies_are_loaded_only_with_that_dimension() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let priced = |rows| table(rows).replace("n,v", "amount,Currency");
    user.write("mixed", priced("1,10,usd 2,5,USD 3,1000,jpy"));
    user.write("yen", priced("4,1,JPY 5,2,"));
    user.write("dollars", priced("6,1,$"));
    let load =
        |files| format!("load {files} --tenant t --time-column time --value-column n=amount");
    let mixed =
        r#"mixed, line 4: the tenant "t" has an amount in JPY, but one in $ on line 2; name"#;
    user.fails(&load("mixed --skip-invalid"), mixed);
    user.fails(&load("yen dollars"), "but one in JPY on line 2 of yen");
    user.ok(&load("yen"));
    assert_eq!(total(&user, "t"), "3");
    user.ok(&load("mixed --dimension-column currency"));
    assert_eq!(total(&user, "t"), "1018");
}

#[test]
fn a_refused_load_of_readings_stores_nothing_and_its_flag_repairs_it() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    user.write("repeats", table("1,100,0 2,40,0 1,250,1"));
    user.write("later", table("2,30,0"));
    user.write("d/a", table("1,100,0 2,40,0"));
    user.write("d/b", table("2,40,0 3,7,0"));
    user.write("german", "id;time;n\n1;1746180000;1.137\n");
    let repeat = "repeats, line 4: the id \"1\" repeats, and its reading differs from that on \
        line 2. An id counts once, which leaves out 1 row with n 250.";
    let two_files = "later, line 2: the id \"2\" repeats, and its reading differs from that on \
        line 3 of d/a.";
    user.write("dollars", table("1,$5,0"));
    user.write("euros", table("2,7€,0"));
    let currencies =
        "euros, line 2: the tenant \"t0\" has an amount in €, but one in $ on line 2 of dollars";
    user.fails(
        "load dollars euros --tenant t0 --value-column n",
        currencies,
    );
    let shared = "d/b, line 2: d/a has the same row";
    let cases = [
        ("repeats", repeat, "--id-from-row", "390"),
        ("repeats", repeat, "--revision-column v", "290"),
        ("repeats", repeat, "--allow-conflicts", "140"),
        ("d/a later", two_files, "--allow-conflicts", "130"),
        ("d --id-from-row", shared, "--parts", "187"),
        (
            "german",
            "german, line 2: value \"1.137\" can be read",
            "--decimal ,",
            "1137",
        ),
    ];
    for (tenant, (files, why, flag, sum)) in cases.into_iter().enumerate() {
        let load = format!("load {files} --tenant t{tenant} --value-column n --batch-items 1");
        let refused = user.fails(&format!("{load} --skip-invalid"), why);
        assert!(
            refused.stderr.contains(flag.split(' ').next().unwrap()),
            "{refused:?}"
        );
        assert_eq!(user.ok(&format!("readings t{tenant} --format ndjson")), "");
        let repaired = user.types(&format!("{load} {flag}"), "");
        assert!(
            repaired.stdout.contains(&format!("Totals: n {sum}\n")),
            "{repaired:?}"
        );
        assert_eq!(
            repaired.stderr.contains(why),
            flag == "--allow-conflicts",
            "{repaired:?}"
        );
        assert_eq!(total(&user, &format!("t{tenant}")), sum, "{load} {flag}");
    }
    user.ok("load d/a d/b --id-from-row --tenant exports --value-column n");
    assert_eq!(total(&user, "exports"), "147");
}

#[test]
fn the_printed_total_is_the_services_with_copies_revisions_and_several_arguments() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    // The files, the total, and the rows that are shared, and repeated with their sum.
    let cases = [
        (&["1,5,0 1,5,0 1,5,0 2,0.25,0"][..], "5.25", 0, (2, "10")),
        (&["1,5,0 1,9,2 1,7,1 2,1,0"], "10", 0, (0, "0")),
        (&["1,5,0 2,3,0", "2,3,0 3,-1,0", "2,3,0"], "7", 2, (0, "0")),
        (&["1,5,1 2,3,0", "1,8,0 2,4,1"], "9", 0, (0, "0")),
        (&["1,5,0 1,5,0", "1,5,0 1,6,1"], "6", 1, (1, "5")),
        (&["1,9,0 1,5,0 1,7,0"], "5", 0, (2, "16")),
    ];
    for (tenant, (files, sum, shared, (repeated, left_out))) in cases.into_iter().enumerate() {
        let mut load = format!("load --tenant t{tenant} --value-column n --revision-column v");
        for (name, rows) in files.iter().enumerate() {
            user.write(&format!("f{name}"), table(rows));
            load += &format!(" f{name}");
        }
        if left_out == "16" {
            load += " --allow-conflicts";
        }
        let summary = parsed(&user.ok(&format!("{load} --json")));
        let fields = [
            "totals",
            "shared",
            "repeated",
            "left_out_by_repeats",
            "all_compared",
        ];
        assert_eq!(
            json!(fields.map(|field| &summary[field])),
            json!([{"n": sum}, shared, repeated, {"n": left_out}, true]),
            "{files:?}"
        );
        assert_eq!(total(&user, &format!("t{tenant}")), sum, "{files:?}");
    }
}

#[test]
fn a_pipe_is_posted_as_it_arrives_but_waits_from_a_doubtful_row() {
    let service = server(|(_, body), _| accepted(body));
    let line = "load --tenant a --time-column at --tz UTC --batch-items 1 --connections 1";
    let (mut loading, mut pipe) = start(&service, line);
    pipe.write_all(b"id,at\n1,05/05/2025\n").unwrap();
    await_rows(&service, 1);
    pipe.write_all(b"2,06/05/2025\n3,07/07/2025\n").unwrap();
    let mut told = BufReader::new(loading.stderr.take().unwrap()).lines();
    let waiting = told.next().unwrap().unwrap();
    let flags = "'%d/%m/%Y' or --time-format '%m/%d/%Y'";
    assert!(
        waiting.contains("line 3: the rows wait, because time") && waiting.ends_with(flags),
        "{waiting}"
    );
    assert_eq!(posted(&service).len(), 1);
    pipe.write_all(b"4,13/05/2025\n").unwrap();
    await_rows(&service, 4);
    let times = Vec::from_iter(posted(&service).iter().map(|row| row["time"].clone()));
    // May 5, May 6, July 7 and May 13.
    assert_eq!(
        times,
        [1_746_403_200, 1_746_489_600, 1_751_846_400, 1_747_094_400]
    );
    drop(pipe);
    assert!(loading.wait().unwrap().success());
}

#[test]
fn files_before_a_pipe_do_not_wait_for_it_and_its_rows_before_an_invalid_one_count() {
    let service = server(|(_, body), _| accepted(body));
    let (_dir, path) = file("a", lines(0..3));
    let (loading, mut pipe) = start(&service, &format!("load {path} -"));
    await_rows(&service, 3);
    pipe.write_all((lines(3..5) + "{}\n" + &lines(5..6)).as_bytes())
        .unwrap();
    drop(pipe);
    assert_eq!(loading.wait_with_output().unwrap().status.code(), Some(1));
    assert_eq!(posted(&service).len(), 5);
}

#[test]
fn a_load_that_needs_an_unusable_temporary_folder_posts_nothing() {
    let service = server(|(_, body), _| accepted(body));
    let long = |rows, row: fn(u32) -> String| String::from_iter((0..rows).map(row));
    // More than fits in memory: of rows that wait, and of ids to sort.
    let waiting = long(9_000, |id| format!("{id:0500};1746180000;1,250\n"));
    let sorted = long(18_000, |id| format!("{id:0500};1746180000;1\n"));
    for (rows, is_refused) in [(waiting, true), (sorted, true), (String::new(), false)] {
        let (dir, path) = file("a", format!("id;time;n\n{rows}z;1746180000;0,5\n"));
        let mut command = headcount();
        command.args([
            "load",
            &path,
            "--tenant=a",
            "--value-column=n",
            "--url",
            &service.url,
        ]);
        let command = command.args((!is_refused).then_some("--dry-run"));
        let ran = process::run(command.env("TMPDIR", dir.path().join("none")), "");
        assert_eq!(ran.status.code(), Some(is_refused.into()), "{ran:?}");
        assert_eq!(ran.stderr.contains("set TMPDIR"), is_refused, "{ran:?}");
        assert!(service.requests.lock().is_empty());
    }
}

#[test]
fn a_void_reads_a_german_export_as_its_load_did() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let rows = "1;02.05.2025 08:00-09:00;3.000;\n2;13.05.2025 22:00-23:00;12,50;\n";
    user.write("de", format!("id;Zeit;n\n{rows}Summe;;3.012,50;\n"));
    for (tenant, ids) in [("a", "--id-column id"), ("b", "--id-from-row")] {
        let flags = format!("de --tenant {tenant} {ids} --value-column n --time-column Zeit");
        let flags = format!("{flags} --tz Europe/Berlin");
        let loaded = user.types(&format!("load {flags}"), "");
        let range = "Times from 2025-05-02T08:00:00+02:00 to 2025-05-13T22:00:00+02:00\n";
        assert!(loaded.stdout.contains(range), "{loaded:?}");
        assert_eq!(total(&user, tenant), "3012.5");
        let voided = user.types(&format!("void --readings {flags}"), "");
        assert!(voided.stdout.contains("2 voided (n 3012.5)"), "{voided:?}");
        assert_eq!(total(&user, tenant), "0");
        for told in [
            "de, line 3: \"12,50\" shows that the file needs --decimal ',', which is used\n",
            "shows that the file needs --time-format '%d.%m.%Y', which",
            "shows that the file needs --time-suffix range, which",
            "is left out as a total",
        ] {
            assert!(loaded.stderr.contains(told), "{loaded:?}");
            assert!(voided.stderr.contains(told), "{voided:?}");
        }
    }
}

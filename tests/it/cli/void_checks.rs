//! What `headcount void` checks before it voids, against real nodes.
//!
//! Invariant: a refused void changes nothing, and its dry run is refused in the same way.

use serde_json::{Value, json};

use super::export::parsed;
use super::taking_back::User;
use crate::node::Node;
use crate::security::keys;

const APRIL: &str = "2025-04-10T12:00:00Z";
const MAY: &str = "2025-05-10T12:00:00Z";
const EVER: &str = "--from 2025-01-01 --to 2026-01-01";

#[track_caller]
fn refuses(user: &User, line: &str, input: &str, why: &str) {
    let state = || [user.ok("tenants"), user.ok("readings --format ndjson")];
    let before = state();
    for line in [format!("{line} --dry-run"), line.to_owned()] {
        let ran = user.run(line.split(' '), input);
        assert_eq!(ran.status.code(), Some(1), "{line}: {ran:?}");
        assert!(ran.stderr.contains(why), "{line}: {ran:?}");
    }
    assert_eq!(state(), before, "{line}");
}

fn reading(id: &str, revision: u64, values: &Value) -> String {
    let reading =
        json!({"tenant": "a", "id": id, "time": MAY, "revision": revision, "values": values});
    format!("{reading}\n")
}

#[test]
fn an_unknown_id_or_one_of_the_other_kind_stops_the_whole_void() {
    let node = Node::start(&["--partitions", "3"]);
    let user = User::of(node.url());
    user.ok("add a u1 u2");
    user.types(
        "load --readings",
        &reading("r1", 0, &json!({"tokens": 900})),
    );
    for (line, input, why) in [
        ("void a u1 ul", "", r#""ul" of the tenant "a" is unknown"#),
        ("void typo u1", "", "--unchecked"),
        ("void a u1 r1", "", "add --readings"),
        ("void --readings a r1 u1", "", "omit --readings"),
        ("void --tenant a", "id\nu1\nr1\n", "line 3: the id \"r1\""),
        ("void --tenant a", "id\nu1\n..\n", "line 3"),
        ("void --tenant a --unchecked", "id\nu1\n..\n", "line 3"),
    ] {
        refuses(&user, line, input, why);
    }
    assert!(
        user.types("void --readings", "")
            .stdout
            .starts_with("Nothing was voided")
    );
    assert_eq!(user.ok("void a u1 u1"), "1 voided\n");
    assert_eq!(user.ok("void a u1 u2"), "1 voided, 1 voided already\n");
    assert_eq!(user.ok("void --readings a r1"), "1 voided (tokens 900)\n");
    assert_eq!(
        user.ok("void --readings a r1"),
        "0 voided, 1 voided already\n"
    );
}

#[test]
fn an_id_with_too_many_meters_for_one_answer_is_checked_in_all_of_them() {
    let node = Node::start(&["--body-bytes-max=1MiB", "--bodies-bytes-max=8MiB"]);
    let user = User::of(node.url());
    let sixteen = |number| Value::from_iter((0..16).map(|at| (format!("m{number:060}{at:02}"), 1)));
    let rows = (0..2_500).map(|number| reading("wide", 0, &sixteen(number)));
    let last = json!({"tenant": "a", "id": "wide", "time": APRIL, "values": {"z": 1}});
    let rows = format!("{}{last}\n", String::from_iter(rows));
    user.types("load --readings --batch-items 500", &rows);
    let in_may = format!("id,at\nwide,{MAY}\n");
    let line = "void --readings --tenant a --time-column at";
    let refused = user.run(line.split(' '), &in_may);
    assert!(refused.stderr.contains("1 of \"z\" at"), "{refused:?}");
    let voided = user.ok("void --readings a wide");
    assert!(voided.starts_with("1 voided (m0") && voided.ends_with("and more)\n"));
}

#[test]
fn a_key_that_may_not_read_learns_nothing_and_voids_only_unchecked() {
    let data = tempfile::tempdir().expect("a directory");
    let keys = ["admin", "delete", "read"].map(|of| keys::add(data.path(), of, &["--scope", of]));
    let node = Node::start_in(data.path(), &[]);
    let [admin, deleter, reader] = keys.map(|key| User::of(node.url()).with_key(key));
    admin.ok("add a 1 2");
    let [known, unknown] = ["void a 1", "void a 7"].map(|line| deleter.fails(line, "--unchecked"));
    assert_eq!(known.stderr, unknown.stderr);
    let unchecked = ["1", "7"].map(|id| deleter.ok(&format!("void a {id} --unchecked")));
    assert_eq!(unchecked[0], unchecked[1]);
    refuses(&reader, "void a 2", "", "403");
    admin.ok("add a 7");
    assert_eq!(admin.ok("count a"), "a\t1\n");
}

#[test]
fn rows_with_times_void_an_id_only_if_they_show_all_its_events() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let timed = "--tenant a --time-column at";
    let all = format!("id,at\n1,{APRIL}\n1,{MAY}\n");
    user.types(
        &format!("load {timed}"),
        &format!("{all}2,{MAY}\n3,{MAY}\n4,{MAY}\n"),
    );
    let may = format!("id,at\n2,{MAY}\n1,{MAY}\n");
    let around_april = format!("id,at\n1,2025-03-01T00:00:00Z\n1,{MAY}\n");
    let json = json!({"tenant": "a", "id": 1, "time": MAY}).to_string();
    for (flags, input) in [
        (timed, &may),
        (timed, &around_april),
        ("--tenant a", &may),
        ("-", &json),
    ] {
        refuses(&user, &format!("void {flags}"), input, APRIL);
    }
    refuses(
        &user,
        "void --tenant a",
        "id,at\n2,2025-05-10 12:00\n",
        "--time-column",
    );

    let skipping = user.run(format!("void {timed} --skip-invalid").split(' '), &may);
    assert_eq!(skipping.status.code(), Some(1), "{skipping:?}");
    assert_eq!(user.ok("count a"), "a\t3\n");
    user.types(&format!("void {timed}"), &all);
    user.types("void --tenant a", &format!("id,at\n3,{MAY}\n"));
    user.ok("void a 4");
    assert_eq!(user.ok("count a"), "a\t0\n");
}

/// With little memory, the events are in runs on disk, and the rows of an id in several batches.
#[test]
fn the_last_row_of_a_large_pipe_stops_a_void() {
    const IDS: usize = 25_000;
    let node = Node::start(&["--memory-mb", "1", "--partitions", "2"]);
    let user = User::of(node.url());
    let rows = |time| (0..IDS).map(move |id| format!("{id},t{},{time}\n", id % 3));
    let both = format!(
        "id,tenant,at\n{}",
        String::from_iter(rows(APRIL).chain(rows(MAY)))
    );
    let others = format!("last,t0,{MAY}\n");
    user.types(
        "load --time-column at",
        &format!("id,tenant,at\nlast,t0,{APRIL}\n"),
    );
    user.types("load --time-column at", &format!("{both}{others}"));
    let why = format!("line {}: the id \"last\"", 2 * IDS + 2);
    refuses(
        &user,
        "void --time-column at",
        &format!("{both}{others}"),
        &why,
    );
    for (voided, already) in [(IDS, 0), (0, IDS)] {
        let summary = parsed(&user.types("void --time-column at --json", &both).stdout);
        assert_eq!(
            [&summary["voided"], &summary["already_voided"]],
            [voided, already]
        );
    }
    assert_eq!(user.ok("tenants"), "t0\t1\n");
}

#[test]
fn a_list_voids_a_reading_only_if_it_shows_what_counts_in_every_meter() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let original = reading("r1", 0, &json!({"tokens": 900, "gpu": 60}));
    user.types("load --readings", &original);
    for format in ["ndjson", "json", "csv"] {
        let one_meter = user.ok(&format!("readings a --meter tokens --format {format}"));
        refuses(&user, "void --readings", &one_meter, "the meter \"gpu\"");
    }
    user.types("load --readings", &reading("r1", 1, &json!({"tokens": 90})));
    refuses(&user, "void --readings", &original, "revision 1");
    let by_flags = "void --readings --tenant a --value-column tokens --value-column gpu";
    for (row, why) in [
        (format!("{MAY},900,60"), "90 of"),
        (format!("{APRIL},90,60"), MAY),
    ] {
        refuses(
            &user,
            by_flags,
            &format!("id,time,tokens,gpu\nr1,{row}\n"),
            why,
        );
    }
    let export = user.ok("readings a --format csv");
    let told = user.types("void --readings", &export).stdout;
    assert!(told.contains("1 voided (gpu 60, tokens 90)"), "{told}");
    user.types("void --readings", &export);
}

#[test]
fn the_flags_of_a_correction_do_not_void_the_original() {
    let node = Node::start(&["--reading-ids", "hash"]);
    let user = User::of(node.url());
    let flags = "--tenant a --value-column n";
    let row = |n| format!("id,time,n\nr1,{MAY},{n}\n");
    user.types(&format!("load {flags}"), &row(100));
    user.types(&format!("load {flags} --revision 1"), &row(900));
    let void = format!("void --readings {flags}");
    refuses(
        &user,
        &format!("{void} --revision 1"),
        &row(900),
        "all revisions",
    );
    assert!(
        user.types(&void, &row(900))
            .stdout
            .contains("1 voided (n 900)")
    );
}

#[test]
fn our_csv_exports_void_the_ids_that_they_stand_for() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let load = |id: &str, tokens: u32| {
        let row = json!({
            "tenant": "=t", "id": id, "time": MAY, "values": {"+m": tokens},
            "dimensions": {"user": id},
        });
        user.types("load --readings", &row.to_string());
        user.ok(&format!("add -- =t {id}"));
    };
    load("-Nx3", 900);
    let readings = user.ok("readings --format csv");
    let users = user.ok(&format!("usage --meter +m --by user {EVER} --format csv"));
    load("'-Nx3", 7);
    refuses(
        &user,
        "void --readings --tenant =t",
        "id\n'-Nx3\n",
        "NDJSON",
    );
    user.types("void --readings", &readings);
    let left = parsed(&user.ok("readings --format ndjson"));
    assert_eq!(left["id"], "'-Nx3");
    user.types("void --id-column user", &users);
    assert_eq!(
        user.ok("void --tenant =t --id=-Nx3"),
        "0 voided, 1 voided already\n"
    );
    let of_dashboard = format!("\u{feff}{}", user.ok("readings --format csv"));
    assert!(
        user.types("void --readings", &of_dashboard)
            .stdout
            .contains("(+m 7)")
    );
}

#[test]
fn tenants_that_share_ids_are_looked_up_together_and_apart() {
    let node = Node::start(&["--partitions", "2"]);
    let user = User::of(node.url());
    let row = |tenant: u32, id: u32| format!("t{tenant},{id},{MAY},{}\n", 10 * tenant + id);
    let rows = |id| String::from_iter((0..300).map(|tenant| row(tenant, id)));
    let header = "tenant,id,time,n\n";
    let flags = "--time-column time --value-column n";
    user.types(&format!("load {flags}"), &format!("{header}{}", rows(1)));
    // A backup flushes, so that ids are found in runs and in memory.
    user.ok("backup --to backup");
    user.types(&format!("load {flags}"), &format!("{header}{}", rows(2)));
    let void = &format!("void --readings {flags}");
    let right = format!("{header}{}{}", rows(1), rows(2));
    refuses(&user, void, &format!("{right}{}", row(7, 3)), "t7");
    refuses(&user, void, &right.replace("Z,82\n", "Z,72\n"), "t8");
    user.types(void, &right);
    assert_eq!(user.ok("readings --format ndjson"), "");
}

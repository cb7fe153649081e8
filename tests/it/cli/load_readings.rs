//! `headcount load --value-column` and `void --readings`. `crates/import` has the spellings.
//!
//! Invariant: the totals that a load tells are those that the service answers.

use serde_json::json;

use super::export::{at, output, parsed};
use super::load::{answer, file, server};
use crate::node::{Node, Ran, run};

const HEADER: &str = "invoice;time;units;cost;country\n";
const FIRST: &str = "7;2025-05-02T10:00:00.002Z;1.137;(5,00);FR\n";
const SECOND: &str = "7;2025-05-02T10:00:00.001Z;6;;DE\n";
const FLAGS: &str = "--tenant a --value-column units --value-column cost --null= --decimal ,";

fn total(node: &Node, meter: &str) -> String {
    let read = format!("usage a --meter {meter} --from 2025-05-01 --to 2025-06-01 --json");
    let usage = parsed(&output(node.url(), &read));
    usage["total"].as_str().expect("a total").to_owned()
}

#[test]
fn a_load_reports_amounts_lost_to_repeated_ids_and_a_revision_corrects_them() {
    let node = Node::start(&[]);
    let (_dir, path) = file("a.csv", [HEADER, FIRST, SECOND].concat());
    let load = format!("load {path} {FLAGS} --id-column invoice --dimension-column land=country");
    let tried = at(node.url(), &format!("{load} --dry-run"));
    for shown in ["\"land\":\"FR\"", "00.002Z", "Totals: cost -5, units 6\n"] {
        assert!(tried.stdout.contains(shown), "{tried:?}");
    }
    for told in [
        "1 row with cost 0, units 1137",
        "--id-from-row",
        "invoice,line",
    ] {
        assert!(tried.stderr.contains(told), "{tried:?}");
    }
    assert_eq!(tried.status.code(), Some(1));
    let summary = parsed(&output(
        node.url(),
        &format!("{load} --allow-conflicts --json"),
    ));
    assert_eq!(summary["totals"], json!({"cost": "-5", "units": "6"}));
    assert_eq!([total(&node, "cost"), total(&node, "units")], ["-5", "6"]);
    let (_dir, right) = file("b.csv", [HEADER, FIRST].concat());
    output(node.url(), &(load.replace(&path, &right) + " --revision 1"));
    assert_eq!(total(&node, "units"), "1137");

    for void in [
        "void a 7",
        &format!("void {path} --tenant a --id-column invoice"),
    ] {
        let missed = at(node.url(), void);
        assert!(
            !missed.status.success() && missed.stderr.contains("is a reading"),
            "{missed:?}"
        );
    }
    for erase in ["erase --prefix a --dry-run", "erase a --dry-run"] {
        assert!(output(node.url(), erase).contains("a           0         1\n"));
    }
    assert_eq!(total(&node, "units"), "1137");
    let told = output(node.url(), "void --readings a 7");
    assert_eq!(told, "1 voided (cost -5, units 1137)\n");
    assert_eq!(total(&node, "units"), "0");
    let mistyped = at(node.url(), "void --readings b 7");
    assert!(mistyped.stderr.contains("is unknown"), "{mistyped:?}");
}

#[test]
fn overlapping_exports_count_once_and_a_voided_row_stays_void() {
    let node = Node::start(&[]);
    let (_one, one) = file("a.csv", [HEADER, FIRST, SECOND, SECOND].concat());
    let (_two, two) = file("b.csv", [HEADER, SECOND, SECOND, SECOND].concat());
    let load = format!("load {one} {two} {FLAGS} --id-from-row");
    let told = "Totals: cost -5, units 1155\n2 rows are also in an earlier argument";
    assert!(output(node.url(), &load).contains(told));
    assert_eq!(total(&node, "units"), "1155");
    let (_wrong, wrong) = file("c.csv", [HEADER, FIRST].concat());
    let void = format!("void --readings --id-from-row {wrong} --tenant a");
    assert!(output(node.url(), &void).starts_with("Voided 1 reading in"));
    let again = at(node.url(), &format!("{load} --revision 1"));
    assert!(again.stderr.contains("has a new id"), "{again:?}");
    assert_eq!([total(&node, "cost"), total(&node, "units")], ["0", "18"]);
}

/// Loads readings of `cost` on May 2, with `id,cost,updated` for each.
fn load_costs(node: &Node, rows: &str, flags: &str) -> Ran {
    let rows = String::from_iter(
        rows.split(' ')
            .map(|row| format!("2025-05-02 10:00,{row}\n")),
    );
    let (_dir, path) = file("a.csv", format!("time,id,cost,updated\n{rows}"));
    let zone = if flags.contains("--tz") {
        ""
    } else {
        " --tz UTC"
    };
    let words = format!("load {path} --tenant a --value-column cost{zone} {flags}");
    at(node.url(), words.trim_end())
}

#[test]
fn a_load_reports_rows_that_conflict_with_stored_readings() {
    let node = Node::start(&["--partitions", "2"]);
    let load = |rows, flags| load_costs(&node, rows, flags);
    let first = "1,1,0 2,1,0 3,1,0 4,1,9 5,1,0 6,1,0 7,1,0";
    assert_eq!(
        load(first, "--revision-column updated")
            .stderr
            .matches("warning")
            .count(),
        0
    );
    output(node.url(), "void --readings a 5 6");
    let later = "1,2,0 2,2,0 3,0,0 4,2,0 5,1,0 6,1,0 7,1,0 8,1,0";
    let ran = load(later, "");
    assert_eq!(ran.status.code(), Some(1), "{ran:?}");
    assert!(
        ran.stdout.contains("3 conflicting, 2 voided, 1 outranked"),
        "{ran:?}"
    );
    for remedy in ["--revision 1", "another id", "--revision above"] {
        assert!(ran.stderr.contains(remedy), "{ran:?}");
    }
    let summary = parsed(&load(later, "--revision 10 --json").stdout);
    let counts = ["compared", "conflicting", "voided", "outranked"].map(|field| &summary[field]);
    assert_eq!(counts, [8, 0, 2, 0]);
    assert_eq!(total(&node, "cost"), "8");

    let moved = load("7,1,0", "--revision 10 --tz Asia/Kathmandu");
    assert!(
        !moved.stdout.contains("conflicting"),
        "the earlier time counts: {moved:?}"
    );
    let back = load("7,1,0 8,1,0", "--revision 10");
    assert!(
        back.stdout.contains("1 conflicting") && back.stderr.contains("--revision 11"),
        "{back:?}"
    );
}

#[test]
fn a_load_fails_only_for_conflicts_and_outranked_corrections() {
    let node = Node::start(&[]);
    let by_column = "--revision-column updated";
    let history = "1,1,0 1,2,1 1,3,2 2,5,2 3,5,0";
    for (rows, flags, status) in [
        (history, by_column, 0),
        (history, by_column, 0),
        ("1,1,0 2,9,0", "", 0),
        ("1,0,0", "--revision 1", 0),
        ("1,1,0 2,0,1 4,7,1", by_column, 0),
        ("1,1,0 2,7,1 4,7,1", by_column, 1),
        ("2,7,0", "--revision 1", 1),
        ("2,7,0", "--revision 1 --allow-conflicts", 0),
        ("3,6,0", "", 1),
        ("3,6,0", "--allow-conflicts", 0),
        ("5,1,1 5,2,2 3,6,0", by_column, 1),
        ("3,6,0", "--revision 1", 0),
    ] {
        let ran = load_costs(&node, rows, flags);
        assert_eq!(ran.status.code(), Some(status), "{rows} {flags}: {ran:?}");
        assert!(status == 0 || ran.stderr.contains("--revision"), "{ran:?}");
    }
    assert_eq!(total(&node, "cost"), "23");
}

#[test]
fn hints_lead_from_repeats_to_a_revision_and_never_to_a_void() {
    let node = Node::start(&[]);
    let load = |rows, flags| load_costs(&node, rows, flags);
    let revised = load("20,5,2 20,1,1 21,1,1 21,4,2", "--revision-column updated");
    assert!(!revised.stderr.contains("warning"), "{revised:?}");

    let german = load("9,3.000,0 10,\"12,50\",0", "");
    assert!(
        german.stdout.contains("Totals: cost 3012.5\n"),
        "{german:?}"
    );
    for (rows, kind, status) in [
        ("11,1,0 11,1,0", "equals", 0),
        ("12,1,0 12,2,0", "differs", 1),
    ] {
        let ran = load(rows, "");
        assert_eq!(ran.status.code(), Some(status), "{ran:?}");
        let told = format!("repeats, and its reading {kind}");
        assert!(
            ran.stderr.contains(&told) && !ran.stdout.contains("conflicting"),
            "{ran:?}"
        );
        assert_eq!(
            ran.stderr.contains("--revision-column"),
            status == 1,
            "{ran:?}"
        );
        assert!(!ran.stderr.contains("void"), "{ran:?}");
    }
    let left_out = load(",4.5,0 ,0.12,0 13,1,0", "--null id=").stdout;
    assert!(left_out.contains("their rows: cost 4.62"), "{left_out}");
}

#[test]
fn exports_that_would_count_twice_are_pointed_out_in_a_dry_run() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().display().to_string();
    let files = format!("{folder}/a.csv {folder}/b.csv");
    let other_time = SECOND.replace("05-02", "05-03");
    let restated = SECOND.replace("DE", "AT");
    let parts = format!("{folder} --parts");
    for (second, arguments, status, told) in [
        (SECOND, &folder, 1, "a.csv has the same row"),
        (SECOND, &parts, 0, ""),
        (SECOND, &files, 0, ""),
        (&other_time, &folder, 0, ""),
        (&other_time, &files, 0, ""),
        (&restated, &files, 0, "different rows at 1 of"),
    ] {
        std::fs::write(
            dir.path().join("a.csv"),
            [HEADER, FIRST, FIRST, SECOND].concat(),
        )
        .unwrap();
        std::fs::write(dir.path().join("b.csv"), [HEADER, second].concat()).unwrap();
        let load = format!("load {arguments} {FLAGS} --id-from-row --dry-run");
        let ran = run(&Vec::from_iter(load.split(' ')));
        assert_eq!(ran.status.code(), Some(status), "{ran:?}");
        assert_eq!(ran.stderr.is_empty(), told.is_empty(), "{ran:?}");
        assert!(ran.stderr.contains(told), "{ran:?}");
    }
}

#[test]
fn flags_of_readings_that_cannot_work_are_usage_errors() {
    let service = server(|_, _| answer("500 X", "", ""));
    for (command, why) in [
        ("load --id-from-row", "--value-column"),
        ("load --revision 1", "--value-column"),
        ("load --value-column a/h", "units=Quantity"),
        ("load --value-column a --value-column b.a", "NAME=COLUMN"),
        ("load --value-column a --decimal ;", "1.137,50"),
        ("load --readings --value-column a", "cannot be used with"),
        ("load --readings --id-from-row", "cannot be used with"),
        ("load --readings --id-column a", "cannot be used with"),
        ("load --readings --null x", "cannot be used with"),
        ("void --id-from-row", "--readings"),
        ("void --value-column a", "--readings"),
    ] {
        let ran = at(&service.url, command);
        assert_eq!(ran.status.code(), Some(2), "{command}");
        assert!(ran.stderr.contains(why), "{command}: {}", ran.stderr);
    }
    assert!(service.requests.lock().is_empty());
}

#[test]
fn suspicious_dimensions_are_reported_once_per_load_and_the_remedy_works() {
    let node = Node::start(&[]);
    let table = |id: &str| {
        let at = "2025-05-02T10:00:00Z";
        format!("id,time,n,who,team\n{id}1,{at},1,41.0,7.0\n{id}2,{at},2,NULL,8.0\n")
    };
    let [(_a, first), (_b, second)] = ["a", "b"].map(|id| file("a.csv", table(id)));
    let columns = "--value-column n --dimension-column user=who --dimension-column team";
    let load = format!("load {first} {second} --tenant a {columns}");
    let users = || total(&node, "n --measure distinct --of user");
    let loaded = at(node.url(), &load);
    for warning in [
        r#"line 2: "41.0" in the column "who" looks like an integer"#,
        r#"in the column "team""#,
        "--null 'who=NULL' loads such rows without this dimension",
    ] {
        assert_eq!(loaded.stderr.matches(warning).count(), 1, "{loaded:?}");
    }
    assert_eq!(users(), "2");

    let corrected = at(node.url(), &format!("{load} --null who=NULL --revision 1"));
    assert!(!corrected.stderr.contains("NULL"), "{corrected:?}");
    assert_eq!([users(), total(&node, "n")], ["1", "6"]);
}

//! `headcount load --value-column` and `void --readings`. `crates/import` has the spellings.
//!
//! Invariant: the totals that a load tells are those that the service answers.

use serde_json::json;

use super::export::{at, output, parsed};
use super::load::{answer, file, server};
use crate::node::Node;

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
fn a_load_tells_what_repeated_ids_leave_out_and_is_corrected_by_a_revision() {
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
    let summary = parsed(&output(node.url(), &format!("{load} --json")));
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
        assert!(missed.stderr.contains("only readings"), "{missed:?}");
    }
    for erase in ["erase --prefix a --dry-run", "erase a --dry-run"] {
        assert!(output(node.url(), erase).contains("0 (has readings)"));
    }
    assert_eq!(total(&node, "units"), "1137");
    assert_eq!(at(node.url(), "void --readings a 7").stderr, "");
    assert_eq!(total(&node, "units"), "0");
    let mistyped = at(node.url(), "void --readings b 7");
    assert!(mistyped.stderr.contains("had no readings"), "{mistyped:?}");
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
    assert!(output(node.url(), &void).starts_with("Voided 1 readings"));
    let again = at(node.url(), &format!("{load} --revision 1"));
    assert!(again.stderr.contains("has a new id"), "{again:?}");
    assert_eq!([total(&node, "cost"), total(&node, "units")], ["0", "18"]);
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

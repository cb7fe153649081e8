//! `headcount usage` against real nodes and against fake servers.
//!
//! Invariant: usage that is incomplete, or less exact than asked for, never has exit status 0.

use serde_json::{Value, json};

use super::export::{FIELDS, at, failure, output, parsed, problem, scripted};
use super::load::{file, load};
use crate::node::{Node, run};

const MAY: &str = "--from 2025-05-01 --to 2025-05-04";

/// Loads events, each with its tenant, its id and its day in May.
pub(super) fn fill(node: &Node, events: impl IntoIterator<Item = (impl AsRef<str>, u32, u32)>) {
    let lines = events.into_iter().map(|(tenant, id, day)| {
        let time = format!("2025-05-{day:02}T12:00:00Z");
        json!({"tenant": tenant.as_ref(), "id": id, "time": time}).to_string() + "\n"
    });
    let (_dir, path) = file("events", lines.collect::<String>());
    let loaded = load(
        node.url(),
        &["--time-column", "time", "--distinct-tenants"],
        &path,
    );
    assert!(loaded.status.success(), "{}", loaded.stderr);
}

fn page(tenant: &str, exact: bool, more: bool) -> (u16, Value) {
    let from = "2025-05-01T00:00:00+02:00";
    let to = "2025-05-09T10:15:00+02:00";
    let buckets = [json!({"from": from, "to": to, "count": 2})];
    let page = json!({
        "measure": "distinct",
        "tz": "Europe/Berlin",
        "tenants": [{"tenant": tenant, "total": 2, "buckets": buckets}],
        "exact": exact,
        "next_cursor": more.then_some(tenant),
    });
    (200, page)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_has_the_counts_of_the_api() {
    let node = Node::start(&["--partitions", "2"]);
    fill(&node, [("a", 1, 1), ("a", 2, 1), ("a", 1, 3), ("b", 1, 2)]);
    let out = |flags: &str| output(node.url(), &format!("usage {MAY} {flags}"));
    let full = "█".repeat(40);
    let half = "█".repeat(20);
    let period = "from 2025-05-01 to 2025-05-04 (excluded), UTC";
    let days = format!(
        "a: distinct ids by day {period}\n2025-05-01  2  {full}\n2025-05-02  0\n\
         2025-05-03  1  {half}\neach once   2\n"
    );
    assert_eq!(out("a --step day"), days);
    assert!(out("--step day").starts_with(&format!("{days}\nb: distinct")));
    let totals = format!("new ids {period}\na  2  {full}\nb  1  {half}\n");
    assert_eq!(out("--measure new"), totals);
    assert!(out("a --step hour").contains("\n2025-05-01T12:00:00Z  2  █"));
    let csv = "tenant,measure,from,to,count,exact\n\
        b,distinct,2025-05-01T00:00:00+09:00,2025-05-04T00:00:00+09:00,1,true\n";
    assert_eq!(out("--prefix b --tz asia/tokyo --format csv"), csv);
    let asked = "/items/a/usage?from=2025-05-01&to=2025-05-04&step=day";
    let api = parsed(&node.get(asked).await.text);
    assert_eq!(parsed(&out("a --step day --json")), api);
    assert_eq!(parsed(&out("--prefix a --step day --format ndjson")), api);
    let all = json!({"tenants": [api], "exact": true});
    assert_eq!(parsed(&out("--prefix a --step day --json")), all);
    let none = json!({"tenants": [], "exact": true});
    assert_eq!(parsed(&out("--prefix c --format json")), none);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_names_the_window() {
    let node = Node::start(&[]);
    fill(&node, [("a", 1, 1), ("a", 2, 2), ("b", 1, 1)]);
    let asked = "usage --from 2025-05-02 --to 2025-05-04 --step day --window 2";
    let out = |flags: &str| output(node.url(), &format!("{asked} {flags}"));
    let full = "█".repeat(40);
    let half = "█".repeat(20);
    let table = format!(
        "a: distinct ids of the last 2 days, by day from 2025-05-02 to 2025-05-04 (excluded), UTC\n\
         2025-05-02  2  {full}\n2025-05-03  1  {half}\nthe period  1\n"
    );
    assert_eq!(out("a"), table);
    assert_eq!(out("--prefix a"), table);
    assert_eq!(at(node.url(), &format!("{asked} b")).stderr, "");
    let csv = "tenant,measure,from,to,count,exact,window\n\
        b,distinct,2025-05-02T00:00:00Z,2025-05-03T00:00:00Z,1,true,2\n";
    assert!(out("--prefix b --format csv").starts_with(csv));
    let path = "/items/a/usage?from=2025-05-02&to=2025-05-04&step=day&window=2";
    let api = parsed(&node.get(path).await.text);
    assert_eq!(parsed(&out("a --json")), api);
    assert_eq!(parsed(&out("--json"))["tenants"][0], api);
    for (flags, why) in [
        ("2", "such as --step day"),
        ("2 --step day --measure new", "counts distinct ids"),
        ("2 --step day --meter m", "meters have no window"),
        ("0 --step day", "steps from 1 to"),
        ("-1 --step day", "steps from 1 to"),
    ] {
        let ran = at(node.url(), &format!("usage a --window {flags}"));
        assert_eq!(ran.status.code(), Some(2), "{flags}");
        assert!(ran.stderr.contains(why), "{flags}: {}", ran.stderr);
    }
}

#[test]
fn names_stay_text_in_a_spreadsheet_and_in_a_path() {
    let node = Node::start(&[]);
    fill(&node, FIELDS.map(|(name, _)| (name, 1, 1)));
    let csv = output(node.url(), &format!("usage {MAY} --format csv"));
    let names = csv.lines().filter_map(|line| line.split_once(",distinct,"));
    assert!(
        names.map(|split| split.0).eq(FIELDS.map(|case| case.1)),
        "{csv}"
    );
    for name in ["a/../b?c#d", "%41 é+"] {
        fill(&node, [(name, 1, 1)]);
        let url = node.url();
        let ran = run(&["usage", name, "--from=2025-05-01", "--json", "--url", url]);
        assert_eq!(parsed(&ran.stdout)["total"], 1, "{}", ran.stderr);
    }
}

#[test]
fn more_tenants_than_a_page_are_all_listed_without_bars() {
    let node = Node::start(&[]);
    fill(&node, (0..1_200).map(|n| (format!("t{n:04}"), 1, 1)));
    let table = output(node.url(), "usage --from 2025-05-01");
    let expected = (0..1_200).map(|n| format!("t{n:04}  1"));
    assert!(table.lines().skip(1).eq(expected), "{table}");
}

#[test]
fn a_mistake_is_explained() {
    let node = Node::start(&[]);
    for command in [
        "a --prefix a",
        "--to 2025-05-01",
        "--step days",
        "--tz +2",
        "..",
    ] {
        let ran = at(node.url(), &format!("usage {command}"));
        assert_eq!(ran.status.code(), Some(2), "{command}");
    }
    let off = "usage --from 2025-05-01T00:05Z";
    assert_eq!(failure(node.url(), off, "the nearest ones are"), "");
    output(node.url(), "add a 1");
    let undated = at(node.url(), "usage a");
    assert!(undated.status.success() && undated.stdout.contains("-01 to "));
    assert!(undated.stderr.contains("Items without a time"));
}

#[test]
fn a_bad_parameter_is_sent_once() {
    let (url, targets) = scripted(vec![problem(400), page("a", true, false)]);
    failure(&url, "usage --from May", "rejected with 400");
    assert_eq!(targets.try_iter().count(), 1);
}

#[test]
fn later_pages_end_where_the_first_did_and_shrink_only_for_a_while() {
    let first = page("a", true, true);
    let last = page("b", true, false);
    let too_large = json!({"type": "urn:headcount:problem:scan-too-large", "detail": "no"});
    let (url, targets) = scripted(vec![(400, too_large), problem(503), first, last]);
    assert_eq!(output(&url, "usage --format ndjson").lines().count(), 2);
    let targets: Vec<String> = targets.try_iter().collect();
    for (target, limit) in targets.iter().zip([1000, 100, 10, 20]) {
        assert!(target.ends_with(&format!("&limit={limit}")), "{targets:?}");
    }
    assert!(!targets[2].contains("&to="), "{targets:?}");
    assert!(targets[3].contains("&to=2025-05-09T10%3A15%3A00%2B02%3A00&"));
}

#[test]
fn inexact_or_incomplete_usage_is_marked_and_fails() {
    for (flag, mark) in [
        ("--format=table", "\na  2  not exact\nb  2\n"),
        ("--format=csv", ",2,false\nb,"),
        ("--json", "\"exact\":true}],\"exact\":false}\n"),
    ] {
        let (url, _) = scripted(vec![page("a", false, true), page("b", true, false)]);
        let printed = failure(
            &url,
            &format!("usage {flag} --consistency session"),
            "is not exact",
        );
        assert!(printed.contains(mark), "{printed}");
    }
    let mut partial = page("a", false, false);
    partial.1["missing_partitions"] = json!([3]);
    let (url, _) = scripted(vec![page("a", false, false), partial]);
    assert!(output(&url, "usage --consistency eventual").contains("not exact"));
    failure(&url, "usage --consistency eventual", "the partitions [3]");
    let (url, _) = scripted(vec![page("a", true, true), problem(403)]);
    let cut = failure(&url, "usage --json", "incomplete after 1 tenant:");
    assert!(serde_json::from_str::<Value>(&cut).is_err(), "{cut}");
    let (url, _) = scripted(vec![page("a", true, true), page("a", true, true)]);
    failure(&url, "usage", "repeats a page");
}

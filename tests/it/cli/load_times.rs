//! `headcount load --time-column` and `add --time`. `crates/import` has the spellings of times.
//!
//! Invariant: a row is in the bucket of its own time, or is reported.

use super::export::{at, failure, output, parsed};
use super::load::{answer, file, server};
use crate::node::Node;

const LOGINS: &str = "id,tenant,at\n1,a,2025-05-02 00:30\n2,a,2025-05-01 23:59\n1,a,2025-05-03\n";
const DAYS: &str = "usage a --from 2025-05-01 --to 2025-05-04 --step day --json";

fn counts(node: &Node, command: &str) -> Vec<u64> {
    let usage = parsed(&output(node.url(), command));
    let buckets = usage["buckets"].as_array().expect("buckets").iter();
    buckets
        .filter_map(|bucket| bucket["count"].as_u64())
        .collect()
}

#[test]
fn rows_are_in_the_buckets_of_their_times_however_often_they_are_loaded() {
    let node = Node::start(&[]);
    let (_dir, path) = file("a.csv", LOGINS);
    let load = format!("load {path} --time-column at --tz Europe/Berlin --batch-items 2");
    let range = "Times from 2025-05-01T23:59:00+02:00 to 2025-05-03T00:00:00+02:00\n";
    let tried = output(node.url(), &format!("{load} --dry-run"));
    let first = "time from \"at\"\n  line 2: {\"id\":\"1\",\"tenant\":\"a\",\"time\":\
        \"2025-05-02T00:30:00+02:00\"}\n";
    assert!(tried.contains(first) && tried.ends_with(range), "{tried}");
    assert_eq!(counts(&node, DAYS), [0, 0, 0]);
    assert!(output(node.url(), &load).ends_with(range));
    let summary = parsed(&output(node.url(), &format!("{load} --json")));
    assert_eq!(summary["earliest"], "2025-05-01T23:59:00+02:00");
    assert_eq!(summary["latest"], "2025-05-03T00:00:00+02:00");
    let in_berlin = format!("{DAYS} --tz Europe/Berlin");
    assert_eq!(counts(&node, &in_berlin), [1, 1, 1]);
    assert_eq!(counts(&node, DAYS), [2, 1, 0]);
    assert_eq!(output(node.url(), "count a"), "a\t2\n");
}

#[test]
fn a_row_without_a_time_is_rejected_and_a_missing_zone_is_one_error() {
    let node = Node::start(&[]);
    let (_dir, path) = file("a.csv", format!("{LOGINS}3,a,\n4,a,soon\n"));
    let load = format!("load {path} --time-column at --null= --skip-invalid");
    let ended = at(node.url(), &load);
    assert_eq!(ended.status.code(), Some(1));
    assert_eq!(ended.stderr.lines().count(), 1, "{}", ended.stderr);
    assert!(
        ended
            .stderr
            .contains("line 2: time \"2025-05-02 00:30\" has no offset")
    );
    assert_eq!(output(node.url(), "count a"), "a\t0\n");
    let load = format!("{load} --tz UTC");
    let summary = failure(node.url(), &load, "line 5: time is empty");
    assert!(
        summary.contains("3 acknowledged (2 new), 2 rejected"),
        "{summary}"
    );
    assert_eq!(output(node.url(), "count a"), "a\t2\n");
}

#[test]
fn a_flag_of_times_that_cannot_work_is_a_usage_error() {
    let service = server(|_, _| answer("500 X", "", ""));
    for (command, why) in [
        ("load --tz UTC", "--time-column"),
        ("load --time-format %F", "--time-column"),
        ("load --time-column at --tz Berlin", "Europe/Berlin"),
        ("load --time-column at --time-format dd.MM.yyyy", "strptime"),
        ("add a 1 --time 2025-05-01", "an offset"),
        ("add a 1 --time 2999-01-01T00:00Z", "a day ahead"),
    ] {
        let ran = at(&service.url, command);
        assert_eq!(ran.status.code(), Some(2), "{command}");
        assert!(ran.stderr.contains(why), "{command}: {}", ran.stderr);
    }
    assert!(service.requests.lock().is_empty());
}

#[test]
fn events_are_not_posted_as_items_if_a_proxy_hides_their_path() {
    let proxy = server(|_, _| answer("404 Not Found", "", "{\"detail\":\"No resource.\"}"));
    let (_dir, path) = file("a.csv", LOGINS);
    let load = format!("load {path} --time-column at --tz UTC --skip-invalid");
    let why = "a proxy hides the path";
    assert!(failure(&proxy.url, &load, why).contains("3 not loaded"));
    for command in ["add a 1 --time now", "usage", "usage a"] {
        assert_eq!(failure(&proxy.url, command, why), "");
    }
    let requests = proxy.requests.lock();
    assert!(
        requests
            .iter()
            .all(|(line, _)| !line.starts_with("POST /items"))
    );
}

#[test]
fn added_ids_have_the_time_that_is_given() {
    let node = Node::start(&[]);
    output(node.url(), "add a 1 2 --time 2025-05-02T01:00+02:00");
    output(node.url(), "add a 1 --time 1746230400");
    output(node.url(), "add a 3 --time now");
    output(node.url(), "add a 4");
    assert_eq!(counts(&node, DAYS), [2, 0, 1]);
    assert_eq!(counts(&node, "usage a --from 2025-06-01 --json"), [1]);
}

//! The hint that names meters when a count of items or events is 0.
//!
//! Invariant: the suggested command works when pasted into a shell, and the lookup of the meters
//! changes neither standard output nor the exit status.

use headcount_client::PublicClient;
use headcount_testkit::process;
use serde_json::{Value, json};

use super::export::{at, fill, problem, scripted};
use super::load::{answer, server};
use crate::node::{Node, headcount, run};

const MAY: &str = "--from 2025-05-01 --to 2025-06-01";

async fn post_reading(node: &Node, tenant: &str, values: Value) {
    let time = "2025-05-02T12:00:00Z";
    let reading = json!({"tenant": tenant, "id": "1", "time": time, "values": values});
    let client = PublicClient::new(node.url()).expect("a URL");
    let posted = client.post_readings(format!("{reading}\n").into(), false);
    posted.await.expect("accepted");
}

fn zero_counts(tenants: &[&str]) -> Value {
    let row = |tenant| json!({"tenant": tenant, "count": 0});
    json!({"counts": tenants.iter().map(row).collect::<Value>(), "exact": true})
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_results_name_the_meters() {
    let node = Node::start(&[]);
    post_reading(&node, "a", json!({"cost": 2, "tokens": 7})).await;
    fill(&node, ["b"]).await;
    for (command, rest) in [
        ("count b nobody a".to_owned(), "a".to_owned()),
        ("tenants --prefix a".to_owned(), "--prefix a".to_owned()),
        (format!("usage a {MAY}"), format!("{MAY} a")),
        (format!("usage {MAY}"), MAY.to_owned()),
        (format!("cohorts a {MAY}"), format!("{MAY} a")),
    ] {
        let ran = at(node.url(), &command);
        let hint = format!("\"cost\", \"tokens\". Try: headcount usage --meter cost {rest}\n");
        assert!(ran.status.success(), "{command}: {ran:?}");
        assert!(ran.stderr.ends_with(&hint), "{command}: {ran:?}");
        assert!(!ran.stderr.contains("/events"), "{command}: {ran:?}");
    }
    assert_eq!(at(node.url(), "count a b").stdout, "a\t0\nb\t1\n");
    assert!(at(node.url(), "usage b").stderr.contains("/events"));
    for command in [
        "count b nobody",
        "count a --json",
        "usage a --format csv",
        "tenants",
        "export --prefix a",
    ] {
        assert_eq!(at(node.url(), command).stderr, "", "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suggested_command_works_in_a_shell() {
    let node = Node::start(&[]);
    for name in ["plain", "it's $HOME; `echo x` *", "--json", "é \"\\"] {
        post_reading(&node, name, json!({name: 731})).await;
        let url = node.url();
        let hint = run(&["usage", "--url", url, "--from=2025-05-01", "--", name]).stderr;
        let (_, arguments) = hint.split_once("Try: headcount").expect("a hint");
        assert!(arguments.contains(url), "{hint}");
        let mut shell = process::command("sh");
        shell.args(["-c", &format!("\"$PROGRAM\"{arguments}")]);
        let ran = process::run(shell.env("PROGRAM", headcount().get_program()), "");
        assert!(ran.stdout.contains("731"), "{hint}: {ran:?}");
    }
}

#[test]
fn a_failed_lookup_changes_nothing_and_is_not_retried() {
    let not_a_list = (200, json!("ok"));
    for failure in [problem(403), problem(404), problem(503), not_a_list] {
        let counts = (200, zero_counts(&["a"]));
        let (url, targets) = scripted(vec![counts, failure.clone(), failure]);
        let ran = at(&url, "count a");
        assert!(ran.status.success(), "{ran:?}");
        assert_eq!((&*ran.stdout, &*ran.stderr), ("a\t0\n", ""));
        assert_eq!(targets.try_iter().count(), 2);
    }
}

#[test]
fn a_server_without_meters_keeps_the_advice_about_events() {
    let cohorts = json!({"tenant": "a", "tz": "UTC", "exact": true, "cohorts": [
        {"from": "2025-05-01T00:00:00Z", "to": "2025-05-02T00:00:00Z", "active": [0]},
    ]});
    let (url, _) = scripted(vec![(200, cohorts), problem(404)]);
    let ran = at(&url, "cohorts a");
    assert!(ran.status.success(), "{ran:?}");
    assert!(ran.stderr.contains("post to /events"), "{ran:?}");
}

#[test]
fn long_lists_of_meters_are_truncated() {
    let meter = |n| json!({"meter": format!("m{n}"), "dimensions": []});
    let meters = json!({"meters": (0..25).map(meter).collect::<Value>()});
    let (url, _) = scripted(vec![(200, zero_counts(&["a"])), (200, meters)]);
    let hint = at(&url, "count a").stderr;
    assert!(hint.contains("\"m19\" and 5 more. Try"), "{hint}");
}

#[test]
fn count_looks_up_at_most_three_tenants() {
    let counts = zero_counts(&["a", "b", "c", "d", "e"]).to_string();
    let mock = server(move |_, earlier_requests| match earlier_requests {
        0 => answer("200 OK", "", &counts),
        _ => answer("200 OK", "", r#"{"meters":[]}"#),
    });
    assert_eq!(at(&mock.url, "count a b c d e").stderr, "");
    assert_eq!(mock.requests.lock().len(), 1 + 3);
}

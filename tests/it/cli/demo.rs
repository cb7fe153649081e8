//! `headcount demo`.
//!
//! Invariant: it touches no real service or data directory, and leaves nothing behind.

use std::fs;

use jiff::Timestamp;
use serde_json::Value;

use super::export::{output, parsed};
use crate::node::{Node, headcount, run};
use headcount_testkit::docs::try_run;
use headcount_testkit::process::{self, Process};

#[test]
fn the_demo_has_months_of_labelled_events_and_leaves_nothing_behind() {
    let [logs, scratch] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let entries = || fs::read_dir(&scratch).expect("a directory").count();
    let mut command = headcount();
    command
        .args(["demo", "--listen", "127.0.0.1:0"])
        .current_dir(&scratch)
        .env("TMPDIR", scratch.path())
        .env("HEADCOUNT_DATA_DIR", "real")
        .env("HEADCOUNT_KEYS_FILE", "missing")
        .env("KEYS_FILE", "missing");
    let mut demo = Process::start("demo", command, logs.path());
    let url = demo.url();
    assert!(demo.output().contains("generated events"));
    assert_eq!(entries(), 1);

    let today = Timestamp::now().as_second() / 86_400;
    let date = |ago: i64| Timestamp::from_second((today - ago) * 86_400).expect("a time");
    for ago in [90, 7] {
        let [from, to] = [ago, ago - 7].map(|ago| date(ago).to_string());
        let ask = format!("usage --url {url} --from {from} --to {to} --format csv");
        let usage = run(&ask.split(' ').collect::<Vec<_>>());
        let rows: Vec<&str> = usage.stdout.lines().skip(1).collect();
        assert!(rows.len() >= 5, "{}{}", usage.stdout, usage.stderr);
        assert!(rows.iter().all(|row| row.starts_with("demo-")), "{rows:?}");
        let shop = rows.iter().find(|row| row.starts_with("demo-shop,"));
        let mut cells = shop.expect("a row").split(',');
        assert!(cells.any(|cell| cell.parse().is_ok_and(|users: u64| users > 100)));
    }
    let from = date(90);
    let to = date(83);
    let ask = format!("curl -fsS '{url}/meters/cost?from={from}&to={to}&by=model,region'");
    let costs = try_run(&ask).expect("an answer").stdout;
    let costs: Value = serde_json::from_str(&costs).expect("JSON");
    let chat = &costs["tenants"][0];
    assert_eq!(chat["tenant"], "demo-chat", "{costs}");
    assert_eq!(chat["groups"].as_array().map(Vec::len), Some(9), "{costs}");
    let ask = format!("curl -fsS '{url}/items/demo-shop/cohorts?from={from}&step=week'");
    let cohorts = try_run(&ask).expect("an answer").stdout;
    let cohorts: Value = serde_json::from_str(&cohorts).expect("JSON");
    let active = |week: usize| cohorts["cohorts"][0]["active"][week].as_u64();
    let is_decaying = [0, 1, 11].map(active).is_sorted_by(|a, b| a > b);
    assert!(is_decaying && active(11) > Some(0), "{cohorts}");
    assert_users_return(&url, from);
    // A closed terminal, which the demo passes on as SIGTERM.
    demo.signal(rustix::process::Signal::HUP);
    assert!(demo.wait().success());
    assert_eq!(entries(), 0);
}

/// Checks that a tenant's readings have many users, who return on other days.
fn assert_users_return(url: &str, from: Timestamp) {
    let flags = "--meter cost --measure distinct --of user --step day --json";
    let usage = parsed(&output(
        url,
        &format!("usage demo-chat --from {from} {flags}"),
    ));
    let number = |text: &Value| text.as_str()?.parse::<u64>().ok();
    let days = usage["buckets"].as_array().expect("buckets").iter();
    let visits: u64 = days.filter_map(|day| number(&day["value"])).sum();
    let users = number(&usage["total"]).expect("a total");
    assert!((50..visits / 2).contains(&users), "{usage}");
}

#[test]
fn a_demo_at_the_address_of_a_service_posts_nothing() {
    let node = Node::start(&[]);
    let scratch = tempfile::tempdir().expect("a directory");
    let mut demo = headcount();
    demo.args(["demo", "--listen", node.url().trim_start_matches("http://")]);
    let ran = process::run(demo.env("TMPDIR", scratch.path()), "");
    assert_eq!(ran.status.code(), Some(1));
    assert!(ran.stderr.contains("can't listen on"), "{}", ran.stderr);
    let counted = run(&["count", "--url", node.url(), "demo-shop"]);
    assert_eq!(counted.stdout, "demo-shop\t0\n");
    assert_eq!(fs::read_dir(&scratch).expect("a directory").count(), 0);
}

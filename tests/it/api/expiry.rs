//! `/expire`, and what reads and posts of readings answer afterwards.
//!
//! Invariant: a period either has the answer that it had before the expiry, or gets 410.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use super::meters::{pages, post, reading};
use super::reading_list::listed;
use crate::node::{ApiResponse, Node, items, run};

const FLAGS: [&str; 2] = ["--partitions", "3"];
/// The time of the readings of 10 May.
const HORIZON: &str = "2025-05-10T12:00:00Z";

/// Every kind of read that has a period.
const READS: [&str; 14] = [
    "/items/a/meters/cost?step=week",
    "/items/a/meters/cost?measure=distinct&of=model",
    "/items/a/meters/cost?measure=digest&consistency=strong",
    "/items/a/meters/cost?measure=latest&consistency=eventual",
    "/items/a/meters/cost?by=model&top=1",
    "/items/a/meters/cost?by=model&limit=1",
    "/items/unknown/meters/unknown?measure=max",
    "/tenant/meter?tenant=a&meter=cost",
    "/meters/cost?at_least=1",
    "/meters/cost?top=3",
    "/meters/cost?prefix=nobody",
    "/meters/cost/total?by=model",
    "/items/a/readings?limit=3",
    "/tenant/readings?tenant=a&order=desc",
];

/// A node with a reading on each of the first 20 days of May. The day is also the id and the cost.
async fn filled(flags: &[&str]) -> Node {
    let node = Node::start(flags);
    let all = (1..=20).map(|day| reading("a", day, day, day, &format!("m{}", day % 2)));
    post(&node, "/readings", all.collect()).await;
    node
}

async fn expire(node: &Node, before: &str) -> Value {
    post(node, &format!("/expire?before={before}"), Value::Null).await
}

async fn horizon(node: &Node) -> Value {
    let answer = node.get("/expire").await;
    assert_eq!(answer.json["exact"], true, "{}", answer.text);
    answer.json.get("expired_before").expect("present").clone()
}

fn purge(node: &Node) {
    let ran = run(&["purge", "--readings", "--url", node.url()]);
    assert!(ran.status.success(), "{}", ran.stderr);
}

async fn kept_answers(node: &Node) -> Vec<Value> {
    let mut answers = Vec::new();
    for path in READS {
        answers.extend(pages(node, &format!("{path}&from={HORIZON}&to=2025-06-01"), "").await);
    }
    answers
}

async fn assert_refused(node: &Node, from: &str) {
    for path in READS {
        let refused = node.get(&format!("{path}&from={from}&to=2025-06-01")).await;
        refused.assert_problem(410, "expired");
        assert_eq!(refused.json["expired_before"], HORIZON, "{path}");
    }
}

#[tokio::test]
async fn only_a_valid_request_raises_the_horizon_and_none_lowers_it() {
    let node = Node::start(&[]);
    for (query, remedy) in [
        ("tz=UTC", "before"),
        ("before=", "before must be a date"),
        ("before=30d", "like 2025-06-01"),
        ("before=20250601&tz=UTC", "from 1980"),
        ("before=2025-06-01", "tz"),
        ("before=2025-06-01T00:00:00+02:00&tz=UTC", "%2B"),
        ("before=2025-02-30&tz=UTC", "does not exist"),
        ("before=9999-12-31&tz=UTC", "7 days ago"),
        ("before=2025-06-01&tz=Berlin", "tz"),
        ("before=2025-06-01&tz=UTC&tenant=a", "tenant"),
        ("before=2025-06-01&tz=UTC&dry_run=yes", "dry_run"),
    ] {
        let refused =
            ApiResponse::of(node.request(Method::POST, &format!("/expire?{query}"))).await;
        refused.assert_problem(400, "invalid-parameter");
        assert!(refused.text.contains(remedy), "{query}: {}", refused.text);
    }
    let berlin = "2025-05-31T22:00:00Z";
    let dry_run = expire(&node, "2025-06-01&tz=Europe/Berlin&dry_run=true").await;
    assert_eq!(dry_run, json!({"expired_before": berlin}));
    assert_eq!(horizon(&node).await, Value::Null);
    assert!(!node.get("/counters").await.text.contains("expired_before"));
    for (before, expected) in [
        ("2025-06-01&tz=Europe/Berlin", berlin),
        (HORIZON, berlin),
        (
            "2025-06-01T02:00:00.007%2B02:00",
            "2025-06-01T00:00:00.007Z",
        ),
    ] {
        let answer = expire(&node, before).await;
        assert_eq!(answer["expired_before"], expected);
        let token = answer["token"].as_str().expect("a token");
        let read = node.get(&format!("/expire?after={token}")).await;
        assert_eq!(
            read.json,
            json!({"expired_before": expected, "exact": true})
        );
        assert_eq!(node.get("/counters").await.json["expired_before"], expected);
    }
}

#[tokio::test]
async fn earlier_periods_are_refused_quietly_and_later_ones_are_unchanged() {
    for flags in [&[][..], &FLAGS] {
        let mut node = filled(flags).await;
        let kept = kept_answers(&node).await;
        let check = async |node: &Node| {
            let logged = node.log().len();
            assert_refused(node, "2025-05-10T11:59:59.999Z").await;
            assert_refused(node, "1970-01-01").await;
            assert_eq!(kept_answers(node).await, kept);
            let log = node.log().split_off(logged);
            assert!(!log.contains("WARN") && !log.contains("ERROR"), "{log}");
        };
        expire(&node, HORIZON).await;
        check(&node).await;
        node.kill_and_restart(flags);
        check(&node).await;
        purge(&node);
        check(&node).await;
    }
}

#[tokio::test]
async fn a_list_without_from_begins_at_the_horizon_even_with_an_earlier_cursor() {
    let node = filled(&FLAGS).await;
    let kept = listed(&node, "a", "").await.split_off(9);
    let continued = async |query: &str| {
        let page = node.get(&format!("/items/a/readings?{query}")).await.json;
        assert_eq!(page.get("expired_before"), None);
        let cursor = page["next_cursor"].as_str().expect("a cursor");
        format!("/items/a/readings?{query}&cursor={cursor}")
    };
    let ascending = continued("limit=2").await;
    let descending = continued("limit=15&order=desc").await;
    let bounded = continued("limit=15&from=2025-05-01").await;
    expire(&node, HORIZON).await;
    node.get(&bounded).await.assert_problem(410, "expired");
    for (path, entries) in [
        (&*ascending, &kept[..2]),
        (&*descending, &kept[..0]),
        ("/tenant/readings?tenant=a&to=2025-05-11", &kept[..1]),
        ("/items/a/readings?to=2025-05-03&order=desc", &kept[..0]),
    ] {
        let page = node.get(path).await.json;
        assert_eq!(page["readings"], json!(entries), "{path}");
        assert_eq!(page["expired_before"], HORIZON, "{path}");
    }
    assert_eq!(listed(&node, "a", "limit=3").await, kept);
    let newest_first = listed(&node, "a", "limit=3&order=desc").await;
    assert!(newest_first.iter().rev().eq(&kept));
}

/// For the ids 1, 2, 3 and 10: the meters that count, and the expired revisions.
async fn looked_up(node: &Node) -> Value {
    let bulk = node
        .get("/readings/by-id?tenant=a&id=1&id=2&id=3&id=10")
        .await;
    let mut found = Vec::new();
    for answer in bulk.json["readings"].as_array().expect("readings") {
        let id = answer["id"].as_str().expect("an id");
        for route in ["/items/a/readings/", "/tenant/reading?tenant=a&id="] {
            assert_eq!(node.get(&format!("{route}{id}")).await.json, *answer);
        }
        let meters: Vec<_> = answer["meters"]
            .as_object()
            .expect("meters")
            .keys()
            .collect();
        found.push(json!([meters, answer["expired"]]));
    }
    found.into()
}

#[tokio::test]
async fn lookups_show_expired_revisions_until_the_tenant_is_erased() {
    let mut node = filled(&FLAGS).await;
    expire(&node, HORIZON).await;
    let mut revised = reading("a", 1, 1, 5, "m");
    let mut tokens = reading("a", 2, 15, 0, "m");
    revised["revision"] = json!(4);
    tokens["values"] = json!({"tokens": 1});
    post(&node, "/readings", json!([revised, tokens])).await;
    post(&node, "/readings/voids", items("a", 3, 1)).await;
    let expected =
        json!([[[], {"cost": 4}], [["tokens"], {"cost": 0}], [[], null], [["cost"], null]]);
    assert_eq!(looked_up(&node).await, expected);
    purge(&node);
    node.kill_and_restart(&FLAGS);
    assert_eq!(looked_up(&node).await, expected);

    ApiResponse::of(node.request(Method::DELETE, "/tenants/a")).await;
    assert_eq!(looked_up(&node).await, json!(vec![json!([[], null]); 4]));
    assert_eq!(node.get("/items/a/readings").await.json["erased"], true);
    assert_refused(&node, "2025-05-01").await;
    post(&node, "/tenants/a/reopen", Value::Null).await;
    post(&node, "/readings", reading("a", 1, 15, 1, "m")).await;
    assert_eq!(looked_up(&node).await[0], json!([["cost"], null]));
    assert_eq!(horizon(&node).await, HORIZON);
}

#[tokio::test]
async fn a_post_reports_its_expired_readings_and_no_retry_counts() {
    for flags in [&[][..], &FLAGS] {
        let node = filled(flags).await;
        let kept = kept_answers(&node).await;
        expire(&node, HORIZON).await;
        // The small posts take the fast path, and the large post the router.
        for count in [1, 3, 300] {
            let old = (100..100 + count).map(|id| reading("a", id, 9, 1, "m"));
            let all = old.chain([reading("a", 10, 10, 10, "m0")]);
            let answer = post(&node, "/readings", all.collect()).await;
            assert_eq!(answer["accepted"], count + 1);
            assert_eq!(answer["expired"], count);
            assert!(answer["warnings"][0].to_string().contains("have expired"));
        }
        let redated = [1, 100].map(|id| reading("a", id, 15, 1, "m"));
        let answer = post(&node, "/readings", json!(redated)).await;
        assert_eq!(answer.get("expired"), None);
        assert_eq!(answer["conflicting"], 0);
        assert_eq!(kept_answers(&node).await, kept);
    }
}

#[tokio::test]
async fn the_greatest_horizon_of_any_partition_holds_and_a_start_spreads_it() {
    let earlier = "2025-05-05T00:00:00Z";
    let mut node = filled(&FLAGS).await;
    let kept = kept_answers(&node).await;
    let copies = tempfile::tempdir().expect("a directory");
    let partitions = ["p0of3", "p1of3"].map(|name| node.data_dir().join(name));
    // As if each expiry had reached one partition fewer.
    for (partition, before) in partitions.iter().zip([earlier, HORIZON]) {
        node.kill();
        let mut copy = std::process::Command::new("cp");
        let copied = copy.arg("-a").arg(partition).arg(copies.path()).status();
        assert!(copied.expect("started").success());
        node.kill_and_restart(&FLAGS);
        expire(&node, before).await;
    }
    node.kill();
    for partition in &partitions {
        fs::remove_dir_all(partition).expect("removed");
        let copy = copies.path().join(partition.file_name().expect("a name"));
        fs::rename(copy, partition).expect("moved");
    }
    node.kill_and_restart(&FLAGS);
    let horizons = async || {
        let counters = &node.get("/counters").await.json["counters"];
        json!([0, 1, 2].map(|at| &counters[at]["expired_before"]))
    };
    assert_eq!(horizons().await, json!([HORIZON, HORIZON, HORIZON]));
    assert_eq!(horizon(&node).await, HORIZON);
    assert_refused(&node, "2025-05-01").await;
    assert_refused(&node, earlier).await;
    assert_eq!(kept_answers(&node).await, kept);
    assert_eq!(listed(&node, "a", "limit=4").await.len(), 11);
    assert_eq!(expire(&node, earlier).await["expired_before"], HORIZON);
}

#[tokio::test]
async fn since_reads_the_rest_of_a_period_in_the_same_buckets() {
    let node = filled(&[]).await;
    expire(&node, HORIZON).await;
    let weeks = "from=2025-05-01&to=2025-05-22&step=week";
    let expected = json!([
        {"from": HORIZON, "to": "2025-05-15T00:00:00Z", "value": "60"},
        {"from": "2025-05-15T00:00:00Z", "to": "2025-05-22T00:00:00Z", "value": "105"},
    ]);
    for route in ["/items/a/meters/cost", "/meters/cost/total"] {
        let read = async |since: &str| node.get(&format!("{route}?{weeks}&since={since}")).await;
        assert_eq!(read(HORIZON).await.json["buckets"], expected);
        read("2025-05-09").await.assert_problem(410, "expired");
        let empty = read("2025-05-22").await;
        empty.assert_problem(400, "invalid-parameter");
    }
}

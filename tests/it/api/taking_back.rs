//! Voiding, erasing, purging and reopening, with one partition and with several.
//!
//! Invariant: what was taken back stays so after any restart, and other tenants lose nothing.

use std::collections::BTreeSet;
use std::path::Path;

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::faults;
use crate::node::{ApiResponse, Node, items};
use headcount_model::ItemHash;
use headcount_testkit::wait;

const SHAPES: [[&str; 2]; 2] = [["--partitions", "1"], ["--partitions", "4"]];
const USAGE: &str = "/items/a/usage?from=2025-05-01";
const ERASED: &str = "tenant is erased, and takes no items, events or voids; use a new name, or \
    `headcount erase --reopen` on a single node";

async fn ask(node: &Node, method: Method, path: &str) -> ApiResponse {
    ApiResponse::of(node.request(method, path)).await
}

async fn send(node: &Node, path: &str, body: &Value) -> ApiResponse {
    ApiResponse::of(node.request(Method::POST, path).json(body)).await
}

#[track_caller]
fn ok(answer: ApiResponse) -> Value {
    assert_eq!(answer.status, 200, "{}", answer.text);
    answer.json
}

async fn delete(node: &Node, path: &str) -> Value {
    ok(ask(node, Method::DELETE, path).await)
}

async fn reopen(node: &Node, tenant: &str) -> Value {
    ok(ask(node, Method::POST, &format!("/tenants/{tenant}/reopen")).await)
}

/// The names in the first page of a list.
async fn listed(node: &Node, path: &str) -> Vec<Value> {
    let page = ok(node.get(path).await);
    let rows = page["tenants"].as_array().expect("a list");
    rows.iter().map(|row| row["tenant"].clone()).collect()
}

#[tokio::test]
async fn a_voided_id_leaves_count_and_usage_whichever_came_first() {
    for shape in SHAPES {
        let flags = [&shape[..], &["--date-items"]].concat();
        let mut node = Node::start(&flags);
        ok(node.post(&items("a", 0, 20)).await);
        assert_eq!(node.get(USAGE).await.json["total"], 20);
        for _ in 0..2 {
            let one = delete(&node, "/items/a/ids/0").await;
            assert_eq!(one, json!({"accepted": 1, "token": one["token"]}));
            let many = ok(send(&node, "/voids", &items("a", 15, 10)).await);
            assert_eq!(many, json!({"accepted": 10, "token": many["token"]}));
            let token = many["token"].as_str().expect("a token");
            let count = node.get(&format!("/items/a/count?after={token}")).await;
            assert_eq!(
                ok(count),
                json!({"tenant": "a", "count": 14, "exact": true})
            );
            assert_eq!(node.get(USAGE).await.json["total"], 14);
        }
        node.kill_and_restart(&flags);
        assert_eq!(ok(node.post(&items("a", 0, 30)).await)["new"], 5);
        assert_eq!(node.count("a").await, 19);
        assert_eq!(node.get(USAGE).await.json["total"], 19);
        for (id, counted, voided) in [
            (0, false, true),
            (24, false, true),
            (1, true, false),
            (99, false, false),
        ] {
            let item = ok(node.get(&format!("/items/a/ids/{id}")).await);
            assert_eq!(
                [&item["counted"], &item["voided"]],
                [counted, voided],
                "{id}"
            );
        }
        ok(node.post(&items("b", 0, 1)).await);
        ok(send(&node, "/voids", &items("a", 0, 30)).await);
        assert_eq!(listed(&node, "/tenants?limit=1").await, ["b"]);
    }
}

#[tokio::test]
async fn an_invalid_request_deletes_nothing() {
    let node = Node::start(&[]);
    ok(node.post(&items("a", 0, 2)).await);
    for (method, path) in [
        (Method::DELETE, "/items/a/ids/0?dry_run=true"),
        (Method::DELETE, "/items/a/ids/%0A"),
        (Method::DELETE, "/tenants/a?dryrun=true"),
        (Method::DELETE, "/tenants/a?dry_run"),
        (Method::DELETE, "/tenants/%0Fa"),
        (Method::POST, "/tenants/a/reopen?dry_run=true"),
        (Method::POST, "/purge?tenant=a"),
    ] {
        ask(&node, method, path)
            .await
            .assert_problem(400, "invalid-parameter");
    }
    let body = json!([{"id": 0, "tenant": "a"}, {"tenant": "a"}]);
    send(&node, "/voids", &body)
        .await
        .assert_problem(422, "invalid-items");
    let dry = delete(&node, "/tenants/a?dry_run=true").await;
    assert_eq!(
        dry,
        json!({"tenant": "a", "erased": false, "can_reopen": true})
    );
    assert_eq!(
        reopen(&node, "a").await,
        json!({"tenant": "a", "reopened": false})
    );
    assert_eq!(node.count("a").await, 2);
    assert_eq!(
        faults(&send(&node, "/voids?partial=true", &body).await).len(),
        1
    );
    assert_eq!(node.count("a").await, 1);
}

/// The tenant `a` is erased, and `b` has three items.
async fn assert_erased(node: &Node) {
    // First, because a read would tell the coordinator.
    node.post(&items("a", 50, 1))
        .await
        .assert_problem(422, "invalid-items");
    for (path, field, nothing) in [
        ("/items/a/count", "count", json!(0)),
        ("/items/a/ids/1", "counted", json!(false)),
        (USAGE, "total", json!(0)),
    ] {
        let answer = ok(node.get(path).await);
        assert_eq!(
            (&answer[field], &answer["erased"]),
            (&nothing, &json!(true)),
            "{path}"
        );
    }
    let counts = json!([
        {"tenant": "a", "count": 0, "erased": true},
        {"tenant": "b", "count": 3},
        {"tenant": "c", "count": 0},
    ]);
    assert_eq!(
        node.get("/counts?tenant=a&tenant=b&tenant=c").await.json["counts"],
        counts
    );
    for list in ["/tenants?limit=1", "/usage?from=2025-05-01"] {
        assert_eq!(listed(node, list).await, ["b"], "{list}");
    }
    assert!(!listed(node, "/tenants/growing").await.contains(&json!("a")));
    assert_eq!(
        delete(node, "/tenants/a?dry_run=true").await["erased"],
        true
    );
}

#[tokio::test]
async fn a_tenant_stays_erased_until_it_is_reopened_empty() {
    for flags in SHAPES {
        let mut node = Node::start(&flags);
        ok(send(&node, "/events", &items("a", 0, 20)).await);
        ok(node.post(&items("b", 0, 3)).await);
        delete(&node, "/items/a/ids/0").await;
        assert_eq!(node.get(USAGE).await.json["total"], 19);
        for _ in 0..2 {
            let erased = delete(&node, "/tenants/a").await;
            let token = erased["token"].as_str().expect("a token");
            assert_eq!(
                erased,
                json!({"tenant": "a", "erased": true, "token": token})
            );
        }
        assert_erased(&node).await;
        node.kill_and_restart(&flags);
        assert_erased(&node).await;
        assert!(node.terminate().success());
        node.kill_and_restart(&flags);
        assert_erased(&node).await;

        assert_eq!(
            reopen(&node, "a").await,
            json!({"tenant": "a", "reopened": true})
        );
        let count = ok(node.get("/items/a/count").await);
        assert_eq!(count, json!({"tenant": "a", "count": 0, "exact": true}));
        assert_eq!(ok(node.post(&items("a", 0, 2)).await)["new"], 2);
        node.kill_and_restart(&flags);
        assert_eq!(ok(node.post(&items("a", 0, 5)).await)["new"], 3);
        assert_eq!((node.count("a").await, node.count("b").await), (5, 3));
        assert_eq!(node.get(USAGE).await.json["total"], 0);
    }
}

#[tokio::test]
async fn every_kind_of_post_names_the_items_of_an_erased_tenant() {
    let node = Node::start(&[]);
    delete(&node, "/tenants/a").await;
    // The larger body is parsed on another thread.
    for (path, padding, count) in [("/items", 0, 1), ("/events", 70_000, 1), ("/voids", 0, 0)] {
        let other = json!({"id": 1, "tenant": "b", "more": " ".repeat(padding)});
        let erased = json!({"id": 1, "tenant": "a"});
        let before = node.count("b").await;
        let refused = send(&node, path, &json!([other, erased])).await;
        refused.assert_problem(422, "invalid-items");
        let fault = (Some(1), Some("/1/tenant"), Some(ERASED));
        assert_eq!(
            (faults(&refused), node.count("b").await),
            (vec![fault], before)
        );
        let body = json!([other, erased, {"tenant": "b"}]);
        let partly = send(&node, &format!("{path}?partial=true"), &body).await;
        assert_eq!(
            faults(&partly),
            [fault, (Some(2), Some("/2/id"), Some("id is missing"))]
        );
        assert_eq!(ok(partly)["accepted"], 1);
        assert_eq!(node.count("b").await, count);
    }
    let attributes = [
        ("specversion", "1.0"),
        ("type", "t"),
        ("source", "/s"),
        ("id", "1"),
        ("subject", "a"),
    ];
    let events = || node.request(Method::POST, "/events");
    let structured = events().header("content-type", "application/cloudevents+json");
    let binary = attributes.iter().fold(events(), |request, (name, value)| {
        request.header(format!("ce-{name}"), *value)
    });
    for (request, pointer) in [
        (
            structured.body(Value::from_iter(attributes).to_string()),
            "/subject",
        ),
        (binary, "/subject"),
        (node.request(Method::DELETE, "/items/a/ids/1"), "/tenant"),
    ] {
        let refused = ApiResponse::of(request).await;
        refused.assert_problem(422, "invalid-items");
        let detail = ERASED.replace("tenant", &pointer[1..]);
        assert_eq!(faults(&refused), [(Some(0), Some(pointer), Some(&*detail))]);
    }
}

#[tokio::test]
async fn tenants_of_any_name_are_erased_and_reopened_at_the_same_time() {
    let node = Node::start(&SHAPES[1]);
    let names = ["growing", "growing2", "reopen", "a/reopen"];
    join_all(names.map(async |name| {
        let encoded = name.replace('/', "%2F");
        ok(node.post(&items(name, 0, 9)).await);
        assert_eq!(
            delete(&node, &format!("/tenants/{encoded}")).await["tenant"],
            name
        );
        assert_eq!(
            reopen(&node, &encoded).await,
            json!({"tenant": name, "reopened": true})
        );
        assert_eq!(ok(node.post(&items(name, 0, 9)).await)["new"], 9);
    }))
    .await;
}

#[tokio::test]
async fn a_reopening_completes_after_its_client_disconnects() {
    let mut node = Node::start(&SHAPES[1]);
    ok(node.post(&items("a", 0, 100)).await);
    delete(&node, "/tenants/a").await;
    drop(node.send_raw(
        b"POST /tenants/a/reopen HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "",
    ));
    wait::until("an open name", async || {
        let posted = node.post(&items("a", 0, 1)).await;
        (posted.status == 200).ok_or(posted.text)
    })
    .await;
    assert_eq!(node.count("a").await, 1);
    assert!(node.terminate().success());
}

/// Those of the ids below `ids` of whose hash a file below `path` has the second half. A sorted
/// file may leave out the beginning.
fn ids_in(path: &Path, ids: u64) -> BTreeSet<u64> {
    const PAGE: [u8; 4096] = [0; 4096];
    if let Ok(entries) = path.read_dir() {
        return entries
            .flat_map(|entry| ids_in(&entry.expect("listed").path(), ids))
            .collect();
    }
    let bytes = std::fs::read(path).expect("read");
    // Most of a journal is unused.
    let used: Vec<_> = bytes
        .chunks(PAGE.len())
        .filter(|page| **page != PAGE)
        .collect();
    let used = used.concat();
    let is_there = |id: &u64| {
        let half = &ItemHash::of_id(&id.to_string()).0[6..];
        used.windows(half.len()).any(|window| window == half)
    };
    (0..ids).filter(is_there).collect()
}

#[tokio::test]
async fn after_a_purge_no_file_has_a_hash_of_the_tenant() {
    for (flags, partitions) in SHAPES.into_iter().zip([1, 4]) {
        let mut node = Node::start(&flags);
        ok(node.post(&items("b", 0, 3)).await);
        ok(send(&node, "/events", &items("a", 0, 20)).await);
        assert!(node.terminate().success());
        node.kill_and_restart(&flags);
        ok(node.post(&items("a", 20, 10)).await);
        ok(send(&node, "/voids", &items("a", 25, 15)).await);
        node.kill();
        assert_eq!(ids_in(node.data_dir(), 40).len(), 40, "the search works");
        node.kill_and_restart(&flags);
        ok(node.post(&items("a", 40, 10)).await);
        delete(&node, "/tenants/a").await;
        ok(ask(&node, Method::POST, "/purge").await);
        let done = wait::until("the end of the purge", async || {
            let purge = node.get("/purge").await;
            (purge.json["running"] == false)
                .then_some(purge.json)
                .ok_or(purge.text)
        })
        .await;
        let counters = done["counters"].as_array().expect("counters");
        assert_eq!(counters.len(), partitions);
        for (partition, counter) in counters.iter().enumerate() {
            let mut expected = json!({"name": counter["name"], "running": false, "keys_left": 0});
            if partitions > 1 {
                expected["partition"] = partition.into();
            }
            assert_eq!(counter, &expected);
        }
        node.kill();
        assert_eq!(ids_in(node.data_dir(), 50), BTreeSet::from([0, 1, 2]));
        node.kill_and_restart(&flags);
        assert_erased(&node).await;
    }
}

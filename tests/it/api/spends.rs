//! `POST /spend` on a single node.
//!
//! Invariant: what a test expects to be admitted is also what the meter shows afterwards.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};

use super::meters::post;
use crate::node::{ApiResponse, Node, items};
use headcount_testkit::small_disk::SmallDisk;
use headcount_testkit::wait;

/// `object` with the fields of `changes`.
pub(super) fn with(mut object: Value, changes: Value) -> Value {
    for (name, value) in changes.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}

fn reading(id: u64, tokens: i64) -> Value {
    json!({
        "tenant": "a", "id": id, "time": "2025-05-14T09:00:00Z",
        "values": {"tokens": tokens}, "dimensions": {"user": format!("u{}", id % 10)},
    })
}

fn limit(max: i64) -> Value {
    json!({"meter": "tokens", "max": max})
}

async fn send(node: &Node, body: &Value) -> ApiResponse {
    ApiResponse::of(node.request(Method::POST, "/spend").json(body)).await
}

/// The verdict or the kind of problem, and what remains of the limit.
async fn spend(node: &Node, reading: Value, limit: Value) -> String {
    let json = send(node, &with(reading, json!({"limits": [limit]})))
        .await
        .json;
    let verdict = match (json["repeat"].as_bool(), json["type"].as_str()) {
        (Some(is_repeat), _) => ["new", "repeat"][usize::from(is_repeat)],
        (None, kind) => kind
            .and_then(|kind| kind.rsplit(':').next())
            .expect("a type"),
    };
    match json["limits"][0]["remaining"].as_str() {
        Some(remaining) => format!("{verdict} {remaining}"),
        None => verdict.to_owned(),
    }
}

async fn total(node: &Node) -> Value {
    let read = node.get("/items/a/meters/tokens?from=2025-05-01").await;
    read.json["total"].clone()
}

/// Sends 60 spends of 10 users at once, and counts the verdicts.
async fn race(node: &Node, limit: fn(u64) -> Value) -> Value {
    let mut counts = BTreeMap::<_, u64>::new();
    for answer in join_all((0..60).map(|id| spend(node, reading(id, 1), limit(id)))).await {
        *counts
            .entry(answer.split(' ').take(1).collect::<String>())
            .or_default() += 1;
    }
    json!(counts)
}

#[tokio::test]
async fn concurrent_spends_fill_a_limit_exactly_and_survive_a_crash() {
    let of_tenant: fn(u64) -> Value = |_| limit(25);
    let of_user = |id| with(limit(2), json!({"where": [format!("user:u{}", id % 10)]}));
    let seats = |_| with(limit(3), json!({"measure": "distinct", "of": "user"}));
    for (limit, admitted) in [of_tenant, of_user, seats].into_iter().zip([25, 20, 18]) {
        let flags = ["--partitions", "3"];
        let mut node = Node::start(&flags);
        let refused = 60 - admitted;
        assert_eq!(
            race(&node, limit).await,
            json!({"new": admitted, "limit-exceeded": refused})
        );
        node.kill_and_restart(&flags);
        assert_eq!(
            race(&node, limit).await,
            json!({"repeat": admitted, "limit-exceeded": refused})
        );
        assert_eq!(total(&node).await, admitted.to_string());
        let metric = format!("headcount_spends_total{{outcome=\"refused\"}} {refused}\n");
        assert!(node.get("/metrics").await.text.contains(&metric));
        assert!(!node.log().contains("/spend"), "a refusal is no error");
    }
}

#[tokio::test]
async fn settlements_voids_and_erasures_use_up_an_id() {
    let node = Node::start(&["--reading-ids", "hash"]);
    let ask = async |reading| spend(&node, reading, limit(10)).await;
    assert_eq!(ask(reading(1, 10)).await, "new 0");
    let in_april = with(reading(1, 10), json!({"time": "2025-04-02T00:00:00Z"}));
    assert_eq!(ask(in_april).await, "repeat 0");
    assert_eq!(total(&node).await, "10", "a repeat does not move the time");
    let listed = node.get("/items/a/readings").await.json;
    assert_eq!(listed["readings"][0].get("id"), Some(&Value::Null));
    let more_meters = with(reading(1, 10), json!({"values": {"tokens": 10, "cost": 1}}));
    assert_eq!(ask(more_meters).await, "id-used");
    assert_eq!(ask(reading(2, 6)).await, "limit-exceeded 0");
    post(
        &node,
        "/readings",
        with(reading(1, 4), json!({"revision": 2})),
    )
    .await;
    assert_eq!(ask(reading(1, 4)).await, "id-used");
    assert_eq!(ask(reading(2, 6)).await, "new 0");
    post(&node, "/readings/voids", items("a", 2, 2)).await;
    assert_eq!(ask(reading(2, 6)).await, "id-used");
    assert_eq!(ask(reading(3, 6)).await, "id-used");
    ApiResponse::of(node.request(Method::DELETE, "/tenants/a")).await;
    assert_eq!(ask(reading(4, 1)).await, "invalid-items");
    ApiResponse::of(node.request(Method::POST, "/tenants/a/reopen")).await;
    assert_eq!(ask(reading(1, 7)).await, "new 3");
}

#[tokio::test]
async fn an_invalid_spend_names_its_fault_and_stores_nothing() {
    let node = Node::start(&[]);
    let second = |changes| json!({"limits": [limit(9), with(limit(9), changes)]});
    for (changes, pointer, cause) in [
        (second(json!({"meter": "token"})), "/limits/1", "meter"),
        (second(json!({"where": ["usr:u1"]})), "/limits/1", "usr"),
        (
            second(json!({"to": "2025-05-14T09:00:00Z"})),
            "/limits/1",
            "time",
        ),
        (
            second(json!({"measure": "distinct", "of": "team"})),
            "/limits/1",
            "team",
        ),
        (second(json!({"measure": "max"})), "/limits/1", "measure"),
        (second(json!({"max": null})), "/limits/1", "max"),
        (second(json!({"form": "2025-05-01"})), "/limits/1", "form"),
        (json!({"limits": [["tokens", 9]]}), "/limits/0", "object"),
        (
            json!({"limits": vec![limit(9); 17]}),
            "/limits",
            "at most 16",
        ),
        (json!({"time": null}), "/time", "time"),
        (json!({"revision": 1}), "", "revision"),
        (
            json!({"values": {"tokens": "x"}}),
            "/values/tokens",
            "number",
        ),
    ] {
        let valid = with(reading(1, 1), json!({"limits": [limit(9)]}));
        let answer = send(&node, &with(valid, changes)).await;
        answer.assert_problem(422, "invalid-items");
        let error = &answer.json["errors"][0];
        assert_eq!(error["pointer"], pointer, "{error}");
        assert!(error["detail"].to_string().contains(cause), "{error}");
    }
    assert_eq!(total(&node).await, "0");
}

#[tokio::test]
async fn a_full_disk_still_refuses_and_uses_up_no_limit() {
    let Some(disk) = SmallDisk::mount(14) else {
        return;
    };
    let node = Node::start_in(&disk.path().join("data"), &["--memory-mb", "2"]);
    assert_eq!(spend(&node, reading(1, 1), limit(2)).await, "new 1");
    disk.fill();
    let mut posts = 0..500;
    while let Some(at) = posts.next()
        && node.post(&items("b", at * 10_000, 10_000)).await.status == 200
    {}
    assert_eq!(spend(&node, reading(2, 1), limit(2)).await, "disk-full");
    assert_eq!(
        spend(&node, reading(3, 2), limit(2)).await,
        "limit-exceeded 1"
    );
    disk.free();
    wait::until("an admitted spend", async || {
        let answer = spend(&node, reading(4, 1), limit(2)).await;
        (answer == "new 0").ok_or(answer)
    })
    .await;
}

#[tokio::test]
async fn only_spends_with_an_expired_limit_or_id_fail() {
    let node = Node::start(&["--partitions", "3"]);
    let old = |id| with(reading(id, 0), json!({"time": "2025-04-02T00:00:00Z"}));
    let other_meter = with(old(101), json!({"values": {"cost": 1}}));
    post(&node, "/readings", json!([old(100), other_meter])).await;
    post(&node, "/expire?before=2025-05-01&tz=UTC", Value::Null).await;
    let mixed: fn(u64) -> Value = |id| match id % 3 {
        0 => with(limit(15), json!({"from": "2025-05-01"})),
        1 => with(limit(15), json!({"from": "2025-04-30T23:59:59.999Z"})),
        _ => with(limit(15), json!({"measure": "distinct", "of": "user"})),
    };
    let verdicts = json!({"new": 15, "limit-exceeded": 5, "expired": 40});
    assert_eq!(race(&node, mixed).await, verdicts);
    assert_eq!(total(&node).await, "15");
    let both = with(reading(99, 0), json!({"limits": [mixed(0), limit(99)]}));
    let refused = send(&node, &both).await;
    refused.assert_problem(410, "expired");
    assert_eq!(refused.json["expired_before"], "2025-05-01T00:00:00Z");
    // A stub has the amount 0 and no dimensions, but this spend is no repeat of it.
    let like_stub = with(reading(100, 0), json!({"dimensions": {}}));
    assert_eq!(spend(&node, like_stub, mixed(0)).await, "id-used");
    assert_eq!(spend(&node, reading(101, 0), mixed(0)).await, "new 0");
    let metrics = node.get("/metrics").await.text;
    for (outcome, count) in [("expired", 41), ("failed", 0)] {
        let line = format!("headcount_spends_total{{outcome=\"{outcome}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}");
    }
}

#[tokio::test]
async fn a_body_of_another_shape_is_told_what_was_found_and_what_is_expected() {
    let node = Node::start(&[]);
    let item = json!({"id": 1, "tenant": "a"});
    for (body, found) in [
        (json!({"ID": 1, "Tenant": "a"}), r#""ID", "Tenant";"#),
        (json!({"batch": [item]}), r#""batch""#),
        (json!({"0": item, "2": item}), r#""2""#),
        (json!({format!("\n{}", "é".repeat(5_000)): 1}), r#""\néé"#),
    ] {
        for path in ["/items", "/events", "/readings", "/voids", "/spend"] {
            let answer = ApiResponse::of(node.request(Method::POST, path).json(&body)).await;
            answer.assert_problem(422, "invalid-items");
            let detail = answer.json["errors"][0]["detail"].as_str().expect("text");
            let is_told = detail.contains(found) && detail.contains("; expected");
            assert!(is_told && detail.len() < 400, "{path}: {detail}");
        }
    }
    let of_php_and_java =
        json!({"dimensions": [], "time": "2025-05-14T11:00+02:00[Europe/Berlin]"});
    let admitted = spend(&node, with(reading(1, 4), of_php_and_java), limit(9)).await;
    assert_eq!(admitted, "new 5");
}

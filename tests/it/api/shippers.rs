//! Senders that never read a response: fields that the URL names, and the report of flagged items.
//!
//! Invariant: what docs/guides/shippers.md says of the service has a test in this folder or in
//! `crates/parse`.

use reqwest::Method;
use serde_json::{Value, json};

use crate::node::{ApiResponse, Node, run};
use crate::security::keys::add;

const NOON: &str = "2025-05-01T12:00:00Z";

pub(super) async fn post(node: &Node, key: &str, target: &str, body: &Value) -> ApiResponse {
    let request = node.request(Method::POST, target).json(body);
    ApiResponse::of(request.bearer_auth(key)).await
}

/// The ids of a tenant in the quarter-hour of [`NOON`].
async fn at_noon(node: &Node, tenant: &str) -> Value {
    let path = format!("/items/{tenant}/usage?from={NOON}&to=2025-05-01T12:15Z");
    node.get(&path).await.json["total"].clone()
}

/// What `key` sees of the report, sorted.
pub(super) async fn flagged(node: &Node, key: &str) -> Vec<String> {
    let answer = ApiResponse::of(node.request(Method::GET, "/flagged").bearer_auth(key)).await;
    let rows = answer.json["flagged"].as_array().expect("a list").iter();
    let mut rows = Vec::from_iter(rows.map(|row| {
        let parts = ["outcome", "reason", "tenant", "field", "items", "posts"];
        let parts = parts
            .iter()
            .filter_map(|field| row.get(field))
            .filter(|part| **part != 0);
        Vec::from_iter(parts.map(Value::to_string))
            .join(" ")
            .replace('"', "")
    }));
    rows.sort();
    rows
}

#[tokio::test]
async fn the_url_names_the_fields_of_items_events_and_voids() {
    let node = Node::start(&[]);
    let rows = json!([
        {"user": {"id": 7}, "ts": "2025-05-01 14:00:00"},
        {"user": {"id": 8}, "ts": NOON, "tenant": "a"},
    ]);
    let named = "id_field=user.id&tenant=a";
    let answer = post(&node, "", &format!("/items?{named}"), &rows).await;
    assert_eq!(
        (&answer.json["new"], at_noon(&node, "a").await),
        (&json!(2), json!(0))
    );
    let dated = format!("/events?{named}&time_field=ts&tz=Europe/Berlin");
    let answer = post(&node, "", &dated, &rows).await;
    assert_eq!(
        (answer.json.get("warnings"), at_noon(&node, "a").await),
        (None, json!(2))
    );
    let answer = post(&node, "", &format!("/voids?{named}"), &rows[0]).await;
    assert_eq!(
        (answer.json.get("warnings"), node.count("a").await),
        (None, 1)
    );

    for target in [
        "/items?time_field=ts",
        "/voids?tz=UTC",
        "/events?id_field=",
        "/events?tenant=a&tenant=b",
        "/events?tenant=..",
        "/events?tz=GMT%2B2",
    ] {
        let answer = post(&node, "", target, &rows).await;
        answer.assert_problem(400, "invalid-parameter");
    }
    let cloud_event = node.request(Method::POST, "/events?tenant=a").body("{}");
    let cloud_event = cloud_event.header("content-type", "application/cloudevents+json");
    ApiResponse::of(cloud_event)
        .await
        .assert_problem(400, "invalid-parameter");
}

#[tokio::test]
async fn flagged_items_appear_in_the_report_the_metrics_and_the_status() {
    let node = Node::start(&[]);
    ApiResponse::of(node.request(Method::DELETE, "/tenants/gone")).await;
    // Large enough to be parsed on another thread.
    let local = |n| json!({"id": format!("secret-{n}"), "tenant": "a", "time": "2025-05-01 12:00"});
    let answer = post(
        &node,
        "",
        "/events?partial=true",
        &(0..3_000).map(local).collect(),
    )
    .await;
    assert_eq!(answer.json["accepted"], 0);
    let mixed = json!([{"id": 1, "tenant": "gone"}, {"id": 1, "tenant": "b", "due": NOON}]);
    assert_eq!(post(&node, "", "/events", &mixed).await.status, 422);
    let odd = json!({"id": "secret", "tenant": "b", "secret@example.com": NOON, "quantity": 5});
    let warnings = post(&node, "", "/events", &odd).await.json["warnings"].to_string();
    assert!(
        warnings.contains("quantity, in") && warnings.contains("secret@"),
        "{warnings}"
    );
    node.post_as(None, "{}\n{}").await;
    post(&node, "", "/events?partail=true", &odd).await;

    let expected = [
        "left-out time-without-offset a 3000",
        "refused batch 1",
        "refused body 1",
        "refused erased gone 1",
        "refused parameter 1",
        "warned ignored-amount b quantity 1",
        "warned ignored-time b 1",
    ];
    assert_eq!(flagged(&node, "").await, expected);
    let metrics = node.get("/metrics").await.text;
    for line in [
        r#"headcount_items_flagged_total{outcome="left-out",reason="time-without-offset"} 3000"#,
        r#"headcount_items_flagged_total{outcome="left-out",reason="erased"} 0"#,
        r#"headcount_posts_unread_total{reason="body"} 1"#,
    ] {
        assert!(metrics.lines().any(|metric| metric == line), "{line}");
    }
    let status = run(&["status", "--url", node.url()]).stdout;
    for part in [
        "items left out (time-without-offset): 3,000",
        "add tz=",
        "field quantity",
    ] {
        assert!(status.contains(part), "{part} in {status}");
    }
    assert!(!status.contains("secret"), "{status}");
}

#[tokio::test]
async fn a_key_sees_and_names_only_its_tenants_in_the_report() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let [write, write_a, read_b, read, metrics] = [
        &["write", "--scope=write"][..],
        &["write-a", "--scope=write", "--tenant=a"],
        &["read-b", "--scope=read", "--tenant=b"],
        &["read", "--scope=read"],
        &["metrics", "--scope=metrics"],
    ]
    .map(|args| add(&data_dir, args[0], &args[1..]));
    let node = Node::start_in(&data_dir, &[]);
    let without_ids = json!([{"tenant": "a"}, {"tenant": "b"}]);
    for key in [&write, &write_a] {
        post(&node, key, "/items?partial=true", &without_ids).await;
    }
    let answer = post(&node, &write_a, "/items?tenant=b", &json!({"id": 1})).await;
    answer.assert_problem(403, "forbidden");

    let forbidden = "refused forbidden 1";
    let all = [
        "left-out id 1",
        "left-out id a 2",
        "left-out id b 1",
        forbidden,
    ];
    assert_eq!(flagged(&node, &read).await, all);
    assert_eq!(flagged(&node, &read_b).await, ["left-out id b 1"]);
    assert_eq!(flagged(&node, &metrics).await, ["left-out id 4", forbidden]);
    let own = ["left-out id 1", "left-out id a 1", forbidden];
    assert_eq!(flagged(&node, &write_a).await, own);
}

#[tokio::test]
async fn a_field_is_shown_only_for_its_tenant_and_a_wrong_key_is_counted() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let key = add(&data_dir, "ops", &["--scope=admin"]);
    let node = Node::start_in(&data_dir, &[]);
    let events = json!([
        {"id": "carol", "tenant": "a", "carol": NOON},
        {"id": 1, "tenant": "b", "signup_date": NOON},
        {"id": 1, "tenant": "c", "user": {"date": NOON}},
    ]);
    for key in [&key, "wrong"] {
        post(&node, key, "/events", &events).await;
    }
    post(&node, "wrong", "/readings", &events).await;
    let warned =
        ["a 1", "b signup_date 1", "c user.date 1"].map(|row| format!("warned ignored-time {row}"));
    let found = flagged(&node, &key).await;
    assert_eq!((&*found[0], &found[1..]), ("refused key 2", &warned[..]));
}

//! `POST /events` in all its formats, and the setting that dates items.
//!
//! Invariant: each sentence of docs/guides/events.md about posting has a test here or in
//! `crates/parse`.

use std::io::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::{Body, Method};
use serde_json::{Value, json};

use super::faults;
use crate::node::{ApiResponse, Node, run};
use crate::security::keys::add;

const NOON: &str = "2025-05-01T12:00:00Z";
const NDJSON: (&str, &str) = ("content-type", "application/x-ndjson");
const STRUCTURED: (&str, &str) = (
    "content-type",
    "application/cloudevents+json; charset=UTF-8",
);
const BATCH: (&str, &str) = ("content-type", "Application/CloudEvents-Batch+JSON");

type Headers<'a> = &'a [(&'a str, &'a str)];

async fn send(node: &Node, path: &str, headers: Headers<'_>, body: impl Into<Body>) -> ApiResponse {
    let mut request = node.request(Method::POST, path).body(body);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    ApiResponse::of(request).await
}

async fn post(node: &Node, headers: Headers<'_>, body: &Value) -> ApiResponse {
    send(node, "/events", headers, body.to_string()).await
}

/// The distinct ids of the tenant `a` on 1 and on 2 May 2025.
async fn days(node: &Node) -> [Value; 2] {
    let usage = node
        .get("/items/a/usage?from=2025-05-01&to=2025-05-03&step=day")
        .await;
    [0, 1].map(|day| usage.json["buckets"][day]["count"].clone())
}

/// The beginning of the present quarter-hour, in Unix seconds.
fn this_quarter() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("after 1970").as_secs() / 900 * 900
}

/// The distinct ids of the tenant `a` from a Unix time until now.
async fn since(node: &Node, from: u64) -> Value {
    let usage = node.get(&format!("/items/a/usage?from={from}")).await;
    usage.json["total"].clone()
}

fn cloud_event(id: &str) -> Value {
    json!({
        "specversion": "1.0", "type": "t", "source": "/s", "id": id, "subject": "a", "time": NOON,
    })
}

/// The headers of [`cloud_event`] in binary mode.
fn binary<'a>(id: &'a str, more: Headers<'a>) -> Vec<(&'a str, &'a str)> {
    let attributes = [
        ("Ce-Specversion", "1.0"),
        ("ce-type", "t"),
        ("ce-source", "/s"),
        ("ce-id", id),
        ("ce-subject", "a"),
        ("ce-time", NOON),
    ];
    [&attributes, more].concat()
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes()).expect("written");
    encoder.finish().expect("finished")
}

#[tokio::test]
async fn an_event_is_an_item_with_a_time_and_survives_a_kill() {
    let mut node = Node::start(&[]);
    node.post(&json!({"id": "1", "tenant": "a", "time": NOON, "value": 3}))
        .await;
    assert_eq!(days(&node).await, [0, 0], "an item has no time");
    let events = json!([
        {"id": 1, "tenant": "a", "time": NOON},
        {"id": 2, "tenant": "a", "time": "2025-05-02 01:59:59+02"},
        {"id": 2, "tenant": "a", "time": 1_746_144_000_000_u64},
    ]);
    for new in [1, 0] {
        let answer = post(&node, &[], &events).await.json;
        assert_eq!([&answer["accepted"], &answer["new"]], [3, new], "{answer}");
    }
    node.kill_and_restart(&[]);
    assert_eq!(days(&node).await, [2, 1]);
    assert_eq!(node.count("a").await, 2);
    assert_eq!(node.get("/items/a/ids/2").await.json["counted"], true);
}

#[tokio::test]
async fn an_event_without_a_time_gets_the_current_time() {
    let node = Node::start(&[]);
    let from = this_quarter();
    post(&node, &[], &json!({"id": "1", "tenant": "a"})).await;
    assert_eq!(since(&node, from).await, 1);
}

#[tokio::test]
async fn items_are_dated_only_with_the_setting_and_only_by_the_clock() {
    let mut node = Node::start(&[]);
    let from = this_quarter();
    node.post(&json!({"id": "1", "tenant": "a"})).await;
    node.kill_and_restart(&["--date-items"]);
    let items = json!([
        {"id": "2", "tenant": "a", "time": NOON},
        {"id": "3", "tenant": "a", "time": "yesterday", "value": 3},
    ]);
    assert_eq!(node.post(&items).await.json["new"], 2);
    assert_eq!(since(&node, from).await, 2);
    assert_eq!(days(&node).await, [0, 0]);
    assert_eq!(node.count("a").await, 3);
}

#[tokio::test]
async fn a_post_is_all_or_nothing_unless_it_is_partial() {
    let node = Node::start(&[]);
    let events = json!([
        {"id": "1", "tenant": "a", "time": NOON},
        {"id": "2", "tenant": "a", "time": "2025-05-01T12:00:00"},
        {"id": "3", "tenant": "a", "time": NOON, "value": 3},
        cloud_event("4"),
    ]);
    let refused = post(&node, &[], &events).await;
    refused.assert_problem(422, "invalid-items");
    let pointers: Vec<_> = faults(&refused)
        .iter()
        .filter_map(|fault| fault.1)
        .collect();
    assert_eq!(pointers, ["/1/time", "/2/value", "/3/specversion"]);
    assert_eq!(node.count("a").await, 0);
    let partly = send(&node, "/events?partial=true", &[], events.to_string()).await;
    assert_eq!(partly.json["accepted"], 1);
    assert_eq!(faults(&partly), faults(&refused));
    assert_eq!(days(&node).await, [1, 0]);
}

#[tokio::test]
async fn events_have_the_formats_and_limits_of_items() {
    let node = Node::start(&["--items-max", "2", "--body-bytes-max", "1000"]);
    let line = |id| format!("{}\n", json!({"id": id, "tenant": "a", "time": NOON}));
    let lines = line(1) + &line(2);
    let packed = ("content-encoding", "gzip");
    let answer = send(&node, "/events", &[NDJSON, packed], gzip(&lines)).await;
    assert_eq!(answer.json["accepted"], 2, "{}", answer.text);
    let undeclared = send(&node, "/events", &[], lines).await;
    undeclared.assert_problem(400, "malformed-body");
    assert!(undeclared.text.contains(NDJSON.1), "{}", undeclared.text);
    let three = json!(["3", "4", "5"].map(cloud_event)).to_string();
    let long = " ".repeat(1_001);
    let text = ("content-type", "text/plain");
    for (headers, body, status, kind) in [
        (
            vec![NDJSON],
            line(3).repeat(3).into(),
            413,
            "too-many-items",
        ),
        (vec![BATCH, packed], gzip(&three), 413, "too-many-items"),
        (vec![packed], gzip(&long), 413, "body-too-large"),
        (binary("3", &[]), long.into(), 413, "body-too-large"),
        (vec![text], line(3).into(), 415, "unsupported-media-type"),
        (
            vec![("origin", "https://other.example")],
            line(3).into(),
            403,
            "foreign-origin",
        ),
    ] {
        let refused = send(&node, "/events", &headers, body).await;
        refused.assert_problem(status, kind);
    }
    assert_eq!(days(&node).await, [2, 0]);
    node.get("/events")
        .await
        .assert_problem(405, "method-not-allowed");
    let options = ApiResponse::of(node.request(Method::OPTIONS, "/events")).await;
    assert_eq!(options.header("allow"), "POST,OPTIONS");
    let metrics = node.get("/metrics").await.text;
    let series = r#"requests_total{route="/events",method="POST",status="200"} 1"#;
    assert!(metrics.contains(series), "{metrics}");
}

#[tokio::test]
async fn a_cloud_event_counts_once_in_whichever_mode_it_is_sent() {
    let node = Node::start(&[]);
    let event = cloud_event("é 1");
    assert_eq!(post(&node, &[STRUCTURED], &event).await.json["new"], 1);
    let batch = json!([event, cloud_event("2")]);
    assert_eq!(post(&node, &[BATCH], &batch).await.json["new"], 1);
    let item = json!({"id": "data", "tenant": "a", "value": 3}).to_string();
    for (more, data) in [
        (&[][..], Vec::new()),
        (&[("content-type", "application/json")], item.into()),
        (
            &[("content-type", "image/png"), ("content-encoding", "br")],
            vec![0xff; 200_000],
        ),
    ] {
        let answer = send(&node, "/events", &binary("%C3%A9%201", more), data).await;
        assert_eq!(
            [&answer.json["accepted"], &answer.json["new"]],
            [1, 0],
            "{more:?}"
        );
    }
    // The content type decides, not the headers.
    let both = post(&node, &binary("3", &[STRUCTURED]), &cloud_event("2")).await;
    assert_eq!(both.json["new"], 0);
    assert_eq!(days(&node).await, [2, 0]);
    assert_eq!(
        node.get("/items/a/ids/%2Fs%202").await.json["counted"],
        true
    );
}

#[tokio::test]
async fn an_incomplete_cloud_event_is_not_read_as_something_else() {
    let node = Node::start(&[]);
    let item = json!({"id": "1", "tenant": "a"});
    let headers = &binary("1", &[])[1..];
    let refused = post(&node, headers, &item).await;
    refused.assert_problem(422, "invalid-items");
    let missing = [(
        Some(0),
        Some("/specversion"),
        Some("specversion is missing"),
    )];
    assert_eq!(faults(&refused), missing);
    let partly = send(&node, "/events?partial=true", headers, "").await;
    assert_eq!(
        (&partly.json["accepted"], &faults(&partly)[..]),
        (&json!(0), &missing[..])
    );
    post(&node, &[STRUCTURED], &item)
        .await
        .assert_problem(422, "invalid-items");
    for kind in [
        "application/cloudevents+avro",
        "application/cloudevents+json;charset=utf-16",
    ] {
        let refused = post(
            &node,
            &binary("1", &[("content-type", kind)]),
            &cloud_event("1"),
        )
        .await;
        refused.assert_problem(415, "unsupported-media-type");
    }
    assert_eq!(node.count("a").await, 0);
}

#[tokio::test]
async fn a_page_of_an_allowed_origin_may_send_the_headers_of_a_cloud_event() {
    let node = Node::start(&["--cors-origins", "https://app.example"]);
    let request = node.request(Method::OPTIONS, "/events");
    let request = request.header("origin", "https://app.example");
    let preflight = ApiResponse::of(request.header("access-control-request-method", "POST")).await;
    let allowed: Vec<_> = preflight
        .header("access-control-allow-headers")
        .split(", ")
        .collect();
    for (name, _) in binary("1", &[]) {
        assert!(allowed.contains(&&*name.to_lowercase()), "{name}");
    }
    let headers = binary("1", &[("origin", "https://app.example")]);
    assert_eq!(send(&node, "/events", &headers, "").await.json["new"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_posts_and_reads_the_events_of_its_tenants_only() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = |name, tenant| add(dir.path(), name, &["--scope=write", "--scope=read", tenant]);
    let [of_a, of_b] = [key("a", "--tenant=a"), key("b", "--prefix=b")];
    let bearer_a = format!("Bearer {of_a}");
    let bearer_b = format!("Bearer {of_b}");
    let a = ("authorization", &*bearer_a);
    let b = ("authorization", &*bearer_b);
    let node = Node::start_in(dir.path(), &[]);
    let event = |tenant| json!({"id": "1", "tenant": tenant, "time": NOON});
    for (headers, body) in [
        (vec![b], json!([event("b"), event("a")])),
        (vec![b, STRUCTURED], cloud_event("2")),
        ([binary("3", &[]), vec![b]].concat(), event("b")),
    ] {
        post(&node, &headers, &body)
            .await
            .assert_problem(403, "forbidden");
    }
    assert_eq!(post(&node, &[a], &event("a")).await.json["new"], 1);
    assert_eq!(post(&node, &[b], &event("b")).await.json["new"], 1);
    let request = node.request(Method::GET, "/usage?from=2025-05-01");
    let page = ApiResponse::of(request.bearer_auth(of_a)).await.json;
    let tenants = page["tenants"].as_array().expect("a page").iter();
    let totals: Value = tenants
        .map(|usage| json!([usage["tenant"], usage["total"]]))
        .collect();
    assert_eq!(totals, json!([["a", 1]]));
}

#[tokio::test]
async fn the_data_of_a_binary_cloud_event_may_be_anything_unless_a_path_reads_it() {
    let node = Node::start(&[]);
    let headers = binary("1", &[("content-type", "image/png"), ("ce-bytes", "4")]);
    for (path, status) in [
        ("/events", 200),
        ("/readings?values=bytes&dimensions=type", 200),
        ("/readings?values=data.bytes", 400),
        ("/readings?values=bytes&dimensions=data.kind", 400),
        ("/readings?values=bytes&revision_field=data.revision", 400),
    ] {
        let answer = send(&node, path, &headers, &b"\x89PNG"[..]).await;
        assert_eq!(answer.status, status, "{path}: {}", answer.text);
    }
    let reading = node.get("/items/a/meters/bytes?from=2025-05-01").await;
    assert_eq!(reading.json["total"], "4");
}

#[tokio::test]
async fn each_error_of_an_item_has_a_code() {
    let node = Node::start(&[]);
    let erased = run(&["erase", "gone", "--yes", "--url", node.url()]);
    assert!(erased.status.success(), "{erased:?}");
    let rows = [
        ("a", "2200-01-01T00:00:00Z"),
        ("a", "never"),
        ("gone", NOON),
    ];
    let plain = ("content-type", "application/json");
    let cloud_event = json!({"specversion": "1.0", "source": "s", "type": "t"});
    for (path, header, tenant_field, base) in [
        ("/events", plain, "tenant", json!({})),
        ("/events?partial=true", plain, "tenant", json!({})),
        ("/readings", plain, "tenant", json!({"values": {"n": 1}})),
        ("/events", BATCH, "subject", cloud_event),
    ] {
        let [ahead, invalid, erased] = rows.map(|(tenant, time)| {
            let mut row = base.clone();
            (row["id"], row[tenant_field], row["time"]) = (json!("1"), json!(tenant), json!(time));
            row
        });
        for (body, expected) in [
            (json!([ahead, invalid]), json!(["time-ahead", "invalid"])),
            (json!([erased]), json!(["tenant-erased"])),
        ] {
            let answer = send(&node, path, &[header], body.to_string()).await;
            let errors = answer.json["errors"].as_array().expect("errors").iter();
            let codes = Value::from_iter(errors.map(|error| error["code"].clone()));
            assert_eq!(codes, expected, "{path}: {}", answer.text);
        }
    }
}

//! Posts that would be accepted with another meaning than their sender's.
//!
//! Invariant: each refusal has a control, an ordinary post of the same shape that counts.

use reqwest::Method;
use serde_json::{Value, json};

use super::shippers::{flagged, post};
use crate::node::{ApiResponse, Node};
use crate::security::keys::add;

const NOON: &str = "2025-05-01T12:00:00Z";

/// An item of the tenant `a` with further `fields`.
fn item(mut fields: Value) -> Value {
    (fields["tenant"], fields["id"]) = ("a".into(), "1".into());
    fields
}

async fn assert_refused(node: &Node, target: &str, body: &Value, cause: &str) {
    let answer = post(node, "", target, body).await;
    answer.assert_problem(422, "invalid-items");
    let detail = answer.json["errors"][0]["detail"].as_str();
    assert!(
        detail.is_some_and(|it| it.contains(cause)),
        "{target} {body}: {detail:?}"
    );
}

async fn assert_accepted(node: &Node, target: &str, body: &Value) {
    let answer = post(node, "", target, body).await;
    assert_eq!(
        answer.json["accepted"], 1,
        "{target} {body}: {}",
        answer.text
    );
}

async fn tokens(node: &Node, filter: &str) -> Value {
    let path = format!("/items/a/meters/tokens?from=1980-01-01{filter}");
    node.get(&path).await.json["total"].clone()
}

#[tokio::test]
async fn an_item_is_not_dated_today_if_another_field_has_its_time() {
    let node = Node::start(&[]);
    let targets = ["/events", "/events?id_field=id", "/readings?values=tokens"];
    for (name, time) in [
        ("timestamp", json!(NOON)),
        ("@timestamp", json!("2025-05-01 12:00:00")),
        ("ts", json!(1_746_100_800.25)),
        ("Time", json!(1_746_100_800_000_u64)),
        ("created_at", json!(NOON)),
        ("occurredAt", json!(NOON)),
        ("event_time", json!("01/May/2025:12:00:00 +0000")),
        ("timeUnixNano", json!("1746100800000000000")),
        ("date", json!("2025-05-01")),
        ("asctime", json!("2025-05-01 12:00:00,123")),
        ("meta", json!({"ts": NOON})),
        ("data", json!({"processed_at": NOON})),
        ("timestamp", json!({"seconds": 1_746_100_800})),
    ] {
        for target in targets {
            let body = item(json!({name: time, "tokens": 1}));
            assert_refused(&node, target, &body, name).await;
        }
    }
    let reading = item(json!({"timestamp": NOON, "values": {"tokens": 1}}));
    assert_refused(&node, "/readings", &reading, "time_field=").await;
    assert_eq!(
        (node.count("a").await, tokens(&node, "").await),
        (0, json!("0"))
    );

    assert_accepted(&node, "/readings?time_field=timestamp", &reading).await;
    assert_eq!(tokens(&node, "&to=2025-05-02").await, "1");
    assert_accepted(&node, "/items", &item(json!({"timestamp": NOON}))).await;
    for mut fields in [
        json!({"time": NOON, "timestamp": "2025-04-01T00:00:00Z"}),
        json!({"signup_date": NOON, "expires_at": NOON, "user": {"created_at": NOON}}),
        json!({"response_time": 35.5, "timestamp": null, "t": "x", "path": "/a/b/2025"}),
    ] {
        fields["tokens"] = 1.into();
        for target in targets {
            assert_accepted(&node, target, &item(fields.clone())).await;
        }
    }
}

#[tokio::test]
async fn ticks_are_not_read_as_nanoseconds() {
    let node = Node::start(&[]);
    for target in ["/events", "/events?tenant=a", "/readings?values=tokens"] {
        for ticks in [
            json!(638_816_976_000_000_000_u64),
            json!("638816976000000000"),
        ] {
            let body = item(json!({"time": ticks, "tokens": 1}));
            assert_refused(&node, target, &body, "ticks").await;
        }
        let nanoseconds = json!({"time": 1_746_100_800_000_000_000_u64, "tokens": 1});
        assert_accepted(&node, target, &item(nanoseconds)).await;
    }
    let limits = json!([{"meter": "n", "max": 1}]);
    let spend = json!({"time": "638816976000000000", "values": {"n": 1}, "limits": limits});
    assert_refused(&node, "/spend", &item(spend), "ticks").await;
}

#[tokio::test]
async fn a_reading_does_not_lose_its_amounts_at_another_route() {
    let node = Node::start(&[]);
    let reading = item(json!({"time": NOON, "values": {"tokens": "900"}}));
    for target in ["/items", "/events", "/events?tenant=a", "/voids"] {
        assert_refused(&node, target, &reading, "/readings").await;
    }
    let other_case = item(json!({"Values": {"tokens": 900}}));
    assert_refused(&node, "/events", &other_case, "/readings").await;
    assert_eq!(node.count("a").await, 0);
    for target in ["/events?id_field=id", "/readings", "/readings/voids"] {
        assert_accepted(&node, target, &reading).await;
    }
    assert_eq!(
        (node.count("a").await, tokens(&node, "").await),
        (1, json!("0"))
    );
}

#[tokio::test]
async fn named_values_keep_their_dimensions() {
    let node = Node::start(&[]);
    let reading = |tokens: u64, name: &str, field: Value| {
        json!({
            "tenant": "a", "id": tokens, "tokens": tokens, name: field,
        })
    };
    let target = "/readings?values=tokens";
    let large = json!({"model": "large"});
    assert_accepted(&node, target, &reading(1, "dimensions", large.clone())).await;
    assert_accepted(&node, target, &reading(2, "dimensions", json!(1536))).await;
    let without = reading(4, "dimensions", large.clone());
    assert_accepted(&node, &format!("{target}&dimensions="), &without).await;
    assert_refused(
        &node,
        target,
        &reading(8, "Dimensions", large),
        "lower case",
    )
    .await;
    assert_refused(
        &node,
        target,
        &reading(8, "Revision", json!(2)),
        "lower case",
    )
    .await;
    assert_eq!(tokens(&node, "&where=model:large").await, "1");
    assert_eq!(tokens(&node, "").await, "7");
}

#[tokio::test]
async fn a_shipper_loses_only_the_lines_of_a_forbidden_tenant() {
    let dir = tempfile::tempdir().expect("a directory");
    let admin = add(dir.path(), "ops", &["--scope=admin"]);
    let key = add(
        dir.path(),
        "shipper",
        &[
            "--scope=write",
            "--scope=delete",
            "--tenant=a",
            "--tenant=own",
        ],
    );
    let node = Node::start_in(dir.path(), &[]);
    for erased in ["gone", "own"] {
        let request = node.request(Method::DELETE, &format!("/tenants/{erased}"));
        assert_eq!(
            ApiResponse::of(request.bearer_auth(&admin)).await.status,
            200
        );
    }
    let lines = ["b", "a", "gone", "own"].map(|it| json!({"tenant": it, "id": 1, "tokens": 1}));
    let lines = json!(lines);
    for target in [
        "/events?id_field=id",
        "/events?partial=true",
        "/voids?partial=true&id_field=id",
        "/events?partial=true&tenant=b",
    ] {
        post(&node, &key, target, &lines)
            .await
            .assert_problem(403, "forbidden");
    }
    for target in [
        "/events?partial=true&id_field=id",
        "/readings?partial=true&values=tokens",
    ] {
        let answer = post(&node, &key, target, &lines).await.json;
        let errors = answer["errors"].as_array().expect("errors").iter();
        let errors = Value::from_iter(errors.map(|it| json!([it["index"], it["code"]])));
        let forbidden = "tenant-forbidden";
        assert_eq!(
            errors,
            json!([[0, forbidden], [2, forbidden], [3, "tenant-erased"]])
        );
        assert_eq!(answer["accepted"], 1);
    }
    let tenants = node.request(Method::GET, "/tenants").bearer_auth(&admin);
    let tenants = ApiResponse::of(tenants).await.json;
    assert_eq!(tenants["tenants"], json!([{"tenant": "a", "count": 1}]));
    assert!(
        flagged(&node, &key)
            .await
            .contains(&"left-out forbidden 4".to_owned())
    );
}

#[tokio::test]
async fn a_batch_of_ten_million_bytes_of_short_lines_counts() {
    let node = Node::start(&[]);
    let lines = (100_000..444_000).map(|id| format!("{{\"id\":{id},\"tenant\":\"abc\"}}\n"));
    let body = String::from_iter(lines);
    assert!((9_900_000..=10_000_000).contains(&body.len()));
    let answer = node.post_as(Some("application/x-ndjson"), body).await;
    assert_eq!(answer.json["new"], 344_000, "{}", answer.text);
}

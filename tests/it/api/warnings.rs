//! Items and events with some fields of a reading, which lose no amount.
//!
//! Invariant: the id counts, and a warning names the ignored field and `/readings`.

use reqwest::Method;

use super::meters::post;
use crate::node::{ApiResponse, Node};

/// Posts `item` alone, in an array and as NDJSON, and expects one warning about `field` each time.
async fn assert_warns(node: &Node, target: &str, item: &str, field: &str) {
    for (media_type, body) in [
        ("application/json", item.to_owned()),
        ("application/json", format!("[{item},{item}]")),
        ("application/x-ndjson", format!("{item}\n{item}\n")),
    ] {
        let request = node.request(Method::POST, target).body(body.clone());
        let answer = ApiResponse::of(request.header("Content-Type", media_type)).await;
        let context = format!("{target} {body}: {}", answer.text);
        assert_eq!(answer.status, 200, "{context}");
        let warnings = answer.json["warnings"].as_array().expect(&context);
        assert_eq!(warnings.len(), 1, "{context}");
        let warning = warnings[0].as_str().expect("text");
        assert!(warning.starts_with(&format!("{field}, in ")), "{context}");
        assert!(warning.contains("/readings"), "{context}");
    }
}

#[tokio::test]
async fn an_item_or_event_with_a_field_of_a_reading_counts_with_a_warning() {
    let node = Node::start(&[]);
    for target in [
        "/items",
        "/events",
        "/items?tenant=a",
        "/events?id_field=id",
    ] {
        for (field, json) in [
            ("values", r#"{"colour":"red"}"#),
            ("dimensions", r#"{"model":"small"}"#),
            // A flat object takes the fast scanner.
            ("revision", "2"),
        ] {
            let item = format!(r#"{{"id":"1","tenant":"a","{field}":{json}}}"#);
            assert_warns(&node, target, &item, field).await;
        }
    }
    assert_eq!(node.count("a").await, 1);
    assert!(node.get("/flagged").await.text.contains("ignored-reading"));
}

/// Alerts that were written for 0.6 select the reason `ignored-amount`.
#[tokio::test]
async fn an_amount_inside_values_is_flagged_for_both_reasons() {
    let node = Node::start(&[]);
    let item = serde_json::json!({"id": "1", "tenant": "a", "values": {"tokens": 5}});
    post(&node, "/events?id_field=id", item).await;
    let flagged = node.get("/flagged").await.text;
    for reason in ["ignored-amount", "ignored-reading"] {
        assert!(flagged.contains(reason), "{reason}: {flagged}");
    }
}

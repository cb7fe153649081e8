//! The header `Headcount-Service`, and the parameter `service` of posts.
//!
//! Invariant: a post that names another service counts nothing.

use reqwest::Method;
use serde_json::json;

use crate::node::{ApiResponse, Node, items};

fn id_in(response: &ApiResponse) -> &str {
    response.headers["headcount-service"].to_str().unwrap()
}

#[tokio::test]
async fn only_the_service_that_a_post_names_counts_it() {
    let [mut node, other] = ["2", "1"].map(|it| Node::start(&["--partitions", it]));
    let posted = node.post(&items("a", 0, 1)).await;
    let id = id_in(&posted);
    node.kill_and_restart(&["--partitions", "2"]);
    for path in ["/items/a/count", "/tenants", "/missing"] {
        assert_eq!(id_in(&node.get(path).await), id, "{path}");
        assert_ne!(id_in(&other.get(path).await), id, "{path}");
    }
    for (path, body) in [
        ("items", json!({"tenant": "a", "id": "item"})),
        ("events", json!({"tenant": "a", "id": "event"})),
        (
            "readings",
            json!({"tenant": "a", "id": "r", "values": {"n": 1}}),
        ),
    ] {
        for (at, service, status) in [
            (&other, id, 409),
            (&other, "keyed", 409),
            (&node, &id[1..], 400),
            (&node, id, 200),
        ] {
            let post = at.request(Method::POST, &format!("/{path}?service={service}"));
            let posted = ApiResponse::of(post.json(&body)).await;
            assert_eq!(posted.status, status, "{}", posted.text);
        }
    }
    assert_eq!(other.get("/tenants").await.json["tenants"], json!([]));
    assert_eq!(node.get("/items/a/count").await.json["count"], 3);
}

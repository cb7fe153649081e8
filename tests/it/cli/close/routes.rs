//! `GET /meters` and `GET /readings/by-id`, on which closings rely.
//!
//! Invariant: each agrees with the route for one tenant or one id.

use reqwest::Method;
use serde_json::json;

use super::{Node, add, items, output, post, reading};
use crate::node::ApiResponse;
use headcount_testkit::wait;

#[tokio::test(flavor = "multi_thread")]
async fn the_meters_of_all_tenants_are_limited_by_prefix_key_and_erasure() {
    let node = Node::start(&["--partitions", "3"]);
    let readings = json!([
        {"tenant": "eu-1", "id": 1, "values": {"cost": 1}, "dimensions": {"model": "l"}},
        {"tenant": "eu-2", "id": 1, "values": {"cost": 1}, "dimensions": {"user": "ann"}},
        {"tenant": "eu-2", "id": 2, "values": {"voided": 1}},
        {"tenant": "eu-3", "id": 1, "values": {"erased": 1}},
        {"tenant": "us", "id": 1, "values": {"gb": 1}},
    ]);
    post(&node, "/readings", readings).await;
    post(&node, "/readings/voids", items("eu-2", 2, 1)).await;
    output(node.url(), "erase eu-3 --yes");
    let cost = json!({"meter": "cost", "dimensions": ["model", "user"]});
    let gb = json!({"meter": "gb", "dimensions": []});
    for (query, meters) in [
        ("", json!([cost, gb])),
        ("?prefix=eu-", json!([cost])),
        ("?prefix=none", json!([])),
    ] {
        let answer = node.get(&format!("/meters{query}")).await;
        assert_eq!(answer.json, json!({"meters": meters, "exact": true}));
    }
    let key = add(node.data_dir(), "us", &["--scope=read", "--tenant=us"]);
    wait::until("the key is needed", async || {
        let status = node.get("/meters").await.status;
        (status == 401).then_some(()).ok_or(status)
    })
    .await;
    for (path, meters) in [("/meters", json!([gb])), ("/meters?prefix=eu-", json!([]))] {
        let answer = ApiResponse::of(node.request(Method::GET, path).bearer_auth(&key)).await;
        assert_eq!(answer.json["meters"], meters, "{}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_has_the_same_answer_alone_and_among_others() {
    let node = Node::start(&["--partitions", "3"]);
    let all = (0..8).map(|id| reading("a", id, "05-10", 2, 0));
    post(&node, "/readings", all.collect()).await;
    post(&node, "/readings", reading("a", 1, "06-10", 9, 1)).await;
    post(&node, "/readings/voids", items("a", 2, 1)).await;
    let look_up = async |ids: &[u64]| {
        let query = String::from_iter(ids.iter().map(|id| format!("&id={id}")));
        node.get(&format!("/readings/by-id?tenant=a{query}")).await
    };
    let (ids, mut alone) = ([2, 1, 99, 7, 1, 0, 5, 4], Vec::new());
    for id in ids {
        alone.push(node.get(&format!("/items/a/readings/{id}")).await.json);
    }
    assert_eq!(
        look_up(&ids).await.json,
        json!({"readings": alone, "exact": true})
    );
    for (count, status) in [(0, 400), (256, 200), (257, 400)] {
        assert_eq!(look_up(&Vec::from_iter(0..count)).await.status, status);
    }
    output(node.url(), "erase a --yes");
    assert_eq!(look_up(&ids).await.json["readings"][1]["erased"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_an_id_with_many_meters_cannot_multiply_the_answer_without_limit() {
    let node = Node::start(&[]);
    let wide = (0..9_000).map(|number| {
        let values = json!({format!("m{number}"): 1});
        json!({"tenant": "a", "id": 0, "time": "2025-05-10T00:00:00Z", "values": values})
    });
    post(&node, "/readings", wide.collect()).await;
    let look_up = async |times| {
        let query = "&id=0".repeat(times);
        node.get(&format!("/readings/by-id?tenant=a{query}")).await
    };
    let meters = &look_up(3).await.json["readings"][2]["meters"];
    assert_eq!(meters.as_object().map(|all| all.len()), Some(9_000));
    look_up(256).await.assert_problem(400, "invalid-parameter");
}

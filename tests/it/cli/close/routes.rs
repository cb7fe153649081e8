//! `GET /meters` and `GET /readings/by-id`, on which closings rely.
//!
//! Invariant: each agrees with the route for one tenant or one id.

use reqwest::Method;
use serde_json::{Value, json};

use super::{Node, add, items, output, post, reading};
use crate::node::ApiResponse;
use headcount_testkit::wait;

/// Adds readings with 16 new meters each to the id 0 of the tenant `a`. JSON needs six bytes for
/// each character of their dimensions, so each reading adds 0.4 MB to a lookup.
pub(super) async fn widen(node: &Node, readings: usize) {
    let text = "\u{1}".repeat(512);
    let wide = (0..readings).map(|number| {
        let values = Value::from_iter((0..16).map(|at| (format!("m{number}-{at}"), 1)));
        let dimensions = Value::from_iter((0..8).map(|at| (format!("d{at}"), text.as_str())));
        json!({"tenant": "a", "id": 0, "values": values, "dimensions": dimensions})
    });
    post(node, "/readings", wide.collect()).await;
}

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
        (status == 401).ok_or(status)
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
    let ids = [2, 1, 99, 7, 1, 0, 5, 4];
    let mut alone = Vec::new();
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

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_that_can_never_be_sent_is_refused_also_if_escapes_make_it_large() {
    let node = Node::start(&["--body-bytes-max=1MiB", "--bodies-bytes-max=8MiB"]);
    widen(&node, 7).await;
    let look_up = async |times| {
        let query = "&id=0".repeat(times);
        node.get(&format!("/readings/by-id?tenant=a{query}")).await
    };
    let meter = &look_up(1).await.json["readings"][0]["meters"]["m6-15"];
    assert_eq!(meter["dimensions"]["d7"], "\u{1}".repeat(512));
    // The second answer is refused before it is built.
    for (times, remedy) in [(2, "bodies-bytes-max"), (256, "fewer ids")] {
        let answer = look_up(times).await;
        answer.assert_problem(400, "invalid-parameter");
        assert!(answer.text.contains(remedy), "{}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookup_has_only_the_selected_meters() {
    let node = Node::start(&[]);
    let mut old = reading("a", 0, "05-10", 0, 3);
    let mut new = reading("a", 0, "06-10", 0, 0);
    (old["values"], new["values"]) = (json!({"a": 1, "b": 2}), json!({"c": 3, "d": 4}));
    post(&node, "/readings", json!([old, new])).await;
    output(
        node.url(),
        "expire --before 2025-06-01 --tz UTC --yes --force",
    );
    let path = "/readings/by-id?tenant=a&id=0";
    let all = &node.get(path).await.json["readings"][0];
    assert_eq!(all["meters"]["d"]["value"], "4");
    let selected = format!("{path}&meter=b&meter=d&meter=unknown");
    let selected = &node.get(&selected).await.json["readings"][0];
    assert_eq!(selected["meters"], json!({"d": all["meters"]["d"]}));
    assert_eq!(selected["expired"], json!({"b": 3}));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_id_that_fits_in_no_answer_is_refused_with_a_remedy_that_works() {
    // The id exceeds a client's share, and then all the memory for bodies.
    for readings in [20, 24] {
        let node = Node::start(&["--body-bytes-max=1MiB", "--bodies-bytes-max=8MiB"]);
        widen(&node, readings).await;
        for path in ["/items/a/readings/0", "/readings/by-id?tenant=a&id=0"] {
            let answer = node.get(path).await;
            answer.assert_problem(400, "invalid-parameter");
            assert!(answer.text.contains("meter=NAME"), "{}", answer.text);
        }
        let answer = node.get("/readings/by-id?tenant=a&id=0&meter=m9-9").await;
        assert_eq!(answer.json["readings"][0]["meters"]["m9-9"]["value"], "1");
    }
}

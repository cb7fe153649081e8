//! Rankings and totals over HTTP, with partitions, keys and erasure.
//!
//! Invariant: rows are compared in the order of the response.

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::meters::{post, reading};
use crate::node::{ApiResponse, Node};
use crate::security::keys::add;

const DAYS: &str = "from=2025-05-01&to=2025-05-03";
const TENANT: &str = "/items/a/meters/cost?";
const RUN: &str = "/meters/cost?";
const TOTAL: &str = "/meters/cost/total?";

/// The total, if any, and then each tenant or group as `name=total`.
fn summary(answer: &ApiResponse) -> String {
    let json = &answer.json;
    assert_eq!(json["exact"], true, "{}", answer.text);
    assert_eq!(json.get("next_cursor"), None);
    let rows = json.get("tenants").unwrap_or(&json["groups"]).as_array();
    let rows = rows.into_iter().flatten().map(|row| {
        let name = row.get("tenant").unwrap_or(&row["dimensions"]["model"]);
        format!("{name}={}", row["total"])
    });
    let total = json.get("total").map(Value::to_string);
    let parts: Vec<_> = total.into_iter().chain(rows).collect();
    parts.join(" ").replace('"', "")
}

#[tokio::test]
async fn rankings_and_totals_cover_all_pages_and_partitions() {
    let node = Node::start(&["--partitions", "3"]);
    // The winner is on the last page, and refunded amounts lead within each partition.
    let small = (0..600).map(|n| (1, format!("m{n:03}")));
    let refunded = (0..40).map(|n| ([900, -900][n % 2], format!("m{:03}", n / 2)));
    let all = small.chain(refunded).chain(vec![(1, "z".to_owned()); 30]);
    let own = (all.zip(0..)).map(|((cost, model), id)| reading("a", id, 1, cost, &model));
    let others = (0..1_001).map(|n| reading(&format!("t{n:04}"), 0, 2, n, "z"));
    post(&node, "/readings", own.chain(others).collect()).await;
    for (route, query, expected) in [
        // With 192 buckets, a page has room for 519 groups.
        (TENANT, "by=model&top=2&step=15m", "630 z=30 m000=1"),
        (TENANT, "by=model&top=1&measure=max", "900 m000=900"),
        (
            TENANT,
            "by=model&top=1&measure=distinct&of=model&step=15m",
            "601 m000=1",
        ),
        (
            "/tenant/meter?",
            "tenant=a&meter=cost&by=model&top=1",
            "630 z=30",
        ),
        (RUN, "top=2", "t1000=1000 t0999=999"),
        (RUN, "top=9&at_least=1000", "t1000=1000"),
        (RUN, "top=2&measure=max&where=model:m599", "a=1 t0000=null"),
        (TOTAL, "measure=count", "1671"),
        (TOTAL, "by=model&top=2", "501130 z=500530 m000=1"),
        (TOTAL, "prefix=none&by=model", "0"),
    ] {
        let answer = node.get(&format!("{route}{DAYS}&{query}")).await;
        assert_eq!(summary(&answer), expected, "{route}{query}");
    }
    for (route, query, cause) in [
        (TENANT, "top=1", "like by=user"),
        (TOTAL, "top=1", "like by=user"),
        (RUN, "top=1&by=model", "excludes by"),
        (RUN, "top=0", "from 1 to 1000"),
        (RUN, "top=1001", "from 1 to 1000"),
        (RUN, "top=1&limit=1", "no pages"),
        (RUN, "top=1&cursor=YQ", "no pages"),
        (RUN, "top=1&measure=digest", "checksums"),
        (RUN, "top=521&step=15m", "at most top=520"),
        (TOTAL, "measure=distinct&of=model", "sum or count"),
        (TOTAL, "at_least=1", "Unknown parameter"),
        (TOTAL, "by=model&top=1&step=15m", "more than 520 groups"),
    ] {
        let answer = node.get(&format!("{route}{DAYS}&{query}")).await;
        assert_eq!(answer.status, 400, "{route}{query}");
        assert!(answer.text.contains(cause), "{}", answer.text);
    }
    let typo = format!("{TOTAL}{DAYS}&by=modl&consistency=eventual");
    let answer = node.get(&typo).await.json;
    assert_eq!(answer["exact"], false);
    assert_eq!(answer["warnings"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn erased_tenants_and_tenants_outside_the_key_are_left_out() {
    let dir = TempDir::new().expect("made");
    let admin = add(dir.path(), "admin", &["--scope", "admin"]);
    let eu = add(dir.path(), "eu", &["--scope", "read", "--prefix", "eu-"]);
    let node = Node::start_in(dir.path(), &["--partitions", "2"]);
    let readings = json!([
        reading("a", 1, 1, 1000, "l"),
        reading("eu-a", 1, 1, -3, "l"),
        reading("eu-b", 1, 2, "0.5", ""),
        reading("us", 1, 2, 20, "l"),
    ]);
    for request in [
        node.request(Method::POST, "/readings").json(&readings),
        node.request(Method::DELETE, "/tenants/a"),
    ] {
        let answer = ApiResponse::of(request.bearer_auth(&admin)).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
    for (key, route, query, expected) in [
        (&admin, TOTAL, "by=model", "17.5 null=0.5 l=17"),
        (&admin, RUN, "top=1", "us=20"),
        (&admin, TENANT, "by=model&top=1", "0"),
        (&eu, TOTAL, "by=model", "-2.5 null=0.5 l=-3"),
        (&eu, TOTAL, "prefix=us", "0"),
        (&eu, RUN, "top=9", "eu-b=0.5 eu-a=-3"),
    ] {
        let request = node.request(Method::GET, &format!("{route}{DAYS}&{query}"));
        let answer = ApiResponse::of(request.bearer_auth(key)).await;
        assert_eq!(summary(&answer), expected, "{route}{query}");
        assert_eq!(answer.json["erased"] == true, route == TENANT);
    }
}

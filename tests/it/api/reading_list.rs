//! Lists of readings over HTTP, and periods between any instants.
//!
//! Invariant: a list adds up to the sum and the count of its period.

use reqwest::Method;
use serde_json::{Value, json};

use super::meters::{pages, post, reading};
use crate::node::{ApiResponse, Node, items, run};
use crate::security::keys::add;

/// The entries of all pages.
pub(crate) async fn listed(node: &Node, tenant: &str, query: &str) -> Vec<Value> {
    let pages = pages(node, &format!("/items/{tenant}/readings?{query}"), "").await;
    let entries = pages.iter().map(|page| {
        assert_eq!(page["exact"], true);
        page["readings"].as_array().expect("entries").clone()
    });
    entries.flatten().collect()
}

fn ids(entries: &[Value]) -> Value {
    entries.iter().map(|entry| entry["id"].clone()).collect()
}

fn with(mut reading: Value, field: &str, value: Value) -> Value {
    reading[field] = value;
    reading
}

#[tokio::test]
async fn a_list_has_the_versions_and_values_that_count() {
    let node = Node::start(&["--partitions", "3"]);
    let both = json!({"cost": "0.01250", "tokens": 9});
    let all = json!([
        reading("a", 1, 9, 1, "s"),
        reading("a", 1, 2, 1, "s"),
        reading("a", 2, 3, 2, "s"),
        with(reading("a", 3, 4, 0, "s"), "values", both),
        with(reading("a", 3, 5, 4, "l"), "revision", json!(1)),
    ]);
    post(&node, "/readings", all).await;
    post(&node, "/readings/voids", items("a", 2, 1)).await;
    let entry = |id, day: u8, revision, values, model| {
        json!({
            "id": id, "time": format!("2025-05-0{day}T12:00:00Z"), "revision": revision,
            "values": values, "dimensions": {"model": model},
        })
    };
    let expected = [
        entry("1", 2, 0, json!({"cost": "1"}), "s"),
        entry("3", 4, 0, json!({"tokens": "9"}), "s"),
        entry("3", 5, 1, json!({"cost": "4"}), "l"),
    ];
    assert_eq!(listed(&node, "a", "limit=1").await, expected);
    assert_eq!(listed(&node, "a", "meter=tokens").await, expected[1..2]);
    assert_eq!(listed(&node, "a", "where=model:l").await, expected[2..]);
    assert_eq!(listed(&node, "a", "to=2025-05-03").await, expected[..1]);
    let by_query = node.get("/tenant/readings?tenant=a&order=desc").await;
    assert_eq!(by_query.json["readings"][0], expected[2]);
    for query in ["limit=10001", "order=up", "step=day", "cursor=x"] {
        let refused = node.get(&format!("/items/a/readings?{query}")).await;
        refused.assert_problem(400, "invalid-parameter");
    }
}

#[tokio::test]
async fn pages_of_one_millisecond_have_each_entry_once_in_both_orders_and_after_a_kill() {
    let flags = ["--partitions", "3"];
    let mut node = Node::start(&flags);
    let all = (0..300).map(|id| reading("a", id, 2 + id / 250, id, "s"));
    post(&node, "/readings", all.collect()).await;
    let ascending = listed(&node, "a", "").await;
    assert_eq!(ascending.len(), 300);
    node.kill_and_restart(&flags);
    assert_eq!(listed(&node, "a", "limit=47").await, ascending);
    let mut descending = listed(&node, "a", "limit=47&order=desc").await;
    descending.reverse();
    assert_eq!(descending, ascending);
}

#[tokio::test]
async fn adjacent_periods_between_any_milliseconds_add_up_like_their_lists() {
    let node = Node::start(&[]);
    let times =
        ["40.999", "41", "41.0019", "59"].map(|seconds| format!("2025-05-14T09:23:{seconds}Z"));
    let at =
        |(id, time): (u64, &String)| with(reading("a", id, 1, 1 << id, "s"), "time", json!(time));
    post(&node, "/readings", (0..).zip(&times).map(at).collect()).await;
    let cuts = [
        "2025-05-01",
        &times[1],
        "2025-05-14T09:23:41.002Z",
        "2025-06-01",
    ];
    let expected = [
        ("1", json!(["0"])),
        ("6", json!(["1", "2"])),
        ("8", json!(["3"])),
    ];
    for ([from, to], (sum, entries)) in cuts.array_windows().zip(expected) {
        let period = format!("from={from}&to={to}");
        let meter = node.get(&format!("/items/a/meters/cost?{period}")).await;
        assert_eq!(meter.json["total"], sum, "{period}");
        assert_eq!(ids(&listed(&node, "a", &period).await), entries);
    }
    let events = node.get(&format!("/items/a/usage?from={}", times[1])).await;
    events.assert_problem(400, "invalid-parameter");
}

#[tokio::test]
async fn a_reading_without_its_id_gains_it_from_any_repeat() {
    let mut node = Node::start(&["--reading-ids", "hash"]);
    let revised = |id| with(reading("a", id, 1 + id, 5, "s"), "revision", json!(1));
    post(&node, "/readings", (0..3).map(revised).collect()).await;
    assert_eq!(
        ids(&listed(&node, "a", "").await),
        json!([null, null, null])
    );
    node.kill_and_restart(&[]);
    post(
        &node,
        "/readings",
        json!([revised(0), reading("a", 1, 9, 70, "l")]),
    )
    .await;
    let entries = listed(&node, "a", "").await;
    assert_eq!(ids(&entries), json!(["0", "1", null]));
    assert!(entries.iter().all(|entry| entry["values"]["cost"] == "5"));
}

/// The entries of all pages of `GET /readings`, each with its tenant.
async fn all_listed(node: &Node, query: &str, key: &str) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for page in pages(node, &format!("/readings?{query}"), key).await {
        assert_eq!(page["exact"], true);
        for own in page["tenants"].as_array().expect("tenants") {
            let tenant = own["tenant"].as_str().expect("a name");
            let entries = own["readings"].as_array().expect("entries").iter();
            all.extend(entries.map(|entry| (tenant.to_owned(), entry.clone())));
        }
    }
    all
}

#[tokio::test]
async fn the_list_of_all_tenants_has_the_list_of_each() {
    for flags in [["--partitions", "1"], ["--partitions", "3"]] {
        let mut node = Node::start(&flags);
        let tenants = ["a", "eu-1", "eu-2", "eu-3", "gone", "voided", "z"];
        let of = |first: u64| {
            let each = (1..).zip(tenants).flat_map(|(size, tenant)| {
                (first..first + size).map(move |id| reading(tenant, id, 1 + id % 4, id, "s"))
            });
            each.collect()
        };
        post(&node, "/readings", of(0)).await;
        // A backup flushes, so the later readings meet these in runs.
        let backup = tempfile::tempdir().expect("a directory");
        let to = backup.path().to_str().expect("UTF-8");
        assert!(
            run(&["backup", "--to", to, "--url", node.url()])
                .status
                .success()
        );
        post(&node, "/readings", of(3)).await;
        post(&node, "/readings/voids", items("voided", 0, 9)).await;
        let erased = ApiResponse::of(node.request(Method::DELETE, "/tenants/gone")).await;
        assert!(erased.status.is_success(), "{}", erased.text);
        for query in [
            "limit=1",
            "limit=4&order=desc",
            "from=2025-05-03",
            "limit=5&prefix=eu-",
        ] {
            let (own_query, prefix) = query.split_once("&prefix=").unwrap_or((query, ""));
            let mut expected = Vec::new();
            for tenant in tenants
                .iter()
                .filter(|it| it.starts_with(prefix) && **it != "gone")
            {
                let entries = listed(&node, tenant, own_query).await.into_iter();
                expected.extend(entries.map(|entry| ((*tenant).to_owned(), entry)));
            }
            assert!(expected.len() > 10);
            assert_eq!(all_listed(&node, query, "").await, expected, "{query}");
        }
        let some = ["--scope=read", "--prefix=eu-", "--tenant=z", "--tenant=b"];
        let key = add(node.data_dir(), "some", &some);
        node.kill_and_restart(&flags);
        let mut shown = all_listed(&node, "limit=3", &key).await;
        shown.dedup_by(|one, next| one.0 == next.0);
        let shown = Vec::from_iter(shown.iter().map(|(tenant, _)| &**tenant));
        assert_eq!(shown, ["eu-1", "eu-2", "eu-3", "z"]);
    }
}

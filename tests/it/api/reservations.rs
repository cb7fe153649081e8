//! `POST /reserve` on a single node, and the limits of a plan.
//!
//! Invariant: an estimate counts in limits, and in no read that does not ask for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};

use super::meters::post;
use super::spends::with;
use crate::node::{ApiResponse, Node, run};
use headcount_client::{Client, Limit, Options, Reading, ReserveOutcome};
use headcount_testkit::reservers::Reservers;
use headcount_testkit::wait;

const OPEN: &str = "&where=headcount_reserved:true";

fn reading(id: &str, tokens: i64) -> Value {
    json!({
        "tenant": "a", "id": id, "time": "2025-05-14T09:00:00Z",
        "values": {"tokens": tokens}, "dimensions": {"user": id},
    })
}

async fn send(node: &Node, path: &str, body: Value, limits: Value) -> ApiResponse {
    let body = with(body, json!({"limits": limits}));
    ApiResponse::of(node.request(Method::POST, path).json(&body)).await
}

/// The status, and the total of a limit of 1,000 tokens.
async fn reserve(node: &Node, body: Value) -> (u16, Value) {
    let limits = json!([{"meter": "tokens", "max": 1000}]);
    let answer = send(node, "/reserve", body, limits).await;
    (
        answer.status.as_u16(),
        answer.json["limits"][0]["total"].clone(),
    )
}

async fn total(node: &Node, rest: &str) -> Value {
    let path = format!("/items/a/meters/tokens?from=2025-05-01&to=2025-06-01{rest}");
    node.get(&path).await.json["total"].take()
}

/// The totals of sum, count, max, latest and distinct users.
async fn measures(node: &Node, rest: &str) -> Value {
    let mut totals = Vec::new();
    for measure in ["sum", "count", "max", "latest", "distinct&of=user"] {
        totals.push(total(node, &format!("&measure={measure}{rest}")).await);
    }
    totals.into()
}

async fn until_released(node: &Node) {
    wait::until("a release", async || {
        let open = total(node, OPEN).await;
        (open == "0").ok_or(open)
    })
    .await;
}

#[tokio::test]
async fn an_estimate_holds_quota_until_any_reading_settles_it_meter_by_meter() {
    let node = Node::start(&["--partitions", "3"]);
    let both = with(
        reading("r", 0),
        json!({"values": {"tokens": 900, "images": 2}}),
    );
    assert_eq!(reserve(&node, both.clone()).await, (200, json!("900")));
    assert_eq!(reserve(&node, both.clone()).await, (200, json!("900")));
    assert_eq!(reserve(&node, reading("s", 101)).await, (402, json!("900")));
    assert_eq!(reserve(&node, reading("r", 1)).await.0, 409);
    assert_eq!(
        measures(&node, "").await,
        json!(["0", "0", null, null, "0"])
    );
    assert_eq!(
        measures(&node, OPEN).await,
        json!(["900", "1", "900", "900", "1"])
    );

    let later = json!({"time": "2025-05-14T09:00:20Z", "dimensions": {"user": "ann"}});
    let receipt = post(&node, "/readings", with(reading("r", 30), later)).await;
    assert_eq!(receipt.get("conflicts"), None);
    assert_eq!(
        measures(&node, "").await,
        json!(["30", "1", "30", "30", "1"])
    );
    assert_eq!(
        reserve(&node, reading("s", 970)).await,
        (200, json!("1000"))
    );
    assert_eq!(reserve(&node, both).await.0, 409);
    let meters = &node.get("/items/a/readings/r").await.json["meters"];
    assert_eq!(meters["images"]["dimensions"]["headcount_reserved"], "true");
    assert_eq!(meters.as_object().map(|meters| meters.len()), Some(2));
}

#[tokio::test]
async fn cancelled_and_released_calls_count_in_no_measure_and_no_limit() {
    let mut node = Node::start(&[]);
    let earlier = json!({"time": "2025-05-02T00:00:00Z"});
    post(&node, "/readings", with(reading("first", 12), earlier)).await;
    let soon = json!({"release_after_s": 0.2});
    assert_eq!(reserve(&node, with(reading("lost", 13), soon)).await.0, 200);
    assert_eq!(reserve(&node, reading("failed", 14)).await.0, 200);
    post(&node, "/readings", reading("failed", 0)).await;
    until_released(&node).await;
    for _ in 0..2 {
        assert_eq!(
            measures(&node, "").await,
            json!(["12", "1", "12", "12", "1"])
        );
        let listed = node.get("/items/a/readings").await.json;
        assert_eq!(listed["readings"].as_array().map(Vec::len), Some(1));
        let limits = json!([
            {"meter": "tokens", "max": 1, "measure": "count"},
            {"meter": "tokens", "max": 1, "measure": "distinct", "of": "user"},
        ]);
        let limits = &send(&node, "/spend", reading("next", 1), limits).await.json["limits"];
        assert_eq!([&limits[0]["total"], &limits[1]["total"]], ["1", "1"]);
        node.kill_and_restart(&[]);
    }
    assert_eq!(reserve(&node, reading("lost", 13)).await.0, 409);
    post(
        &node,
        "/readings",
        json!([reading("lost", 5), reading("z", 0)]),
    )
    .await;
    assert_eq!(
        measures(&node, "").await,
        json!(["17", "3", "12", "5", "3"])
    );
}

#[tokio::test]
async fn an_estimate_that_is_marked_by_hand_keeps_its_revisions() {
    let node = Node::start(&[]);
    let marked = json!({"dimensions": {"headcount_reserved": true}});
    let earlier = json!({"time": "2025-05-02T00:00:00Z"});
    post(&node, "/readings", with(reading("first", 12), earlier)).await;
    let estimate = with(reading("r", 900), marked.clone());
    assert_eq!(send(&node, "/spend", estimate, json!([])).await.status, 200);
    assert_eq!(
        [total(&node, "").await, total(&node, OPEN).await],
        ["12", "900"]
    );
    let sweep = json!({"revision": 1, "dimensions": {}});
    post(&node, "/readings", with(reading("r", 0), sweep)).await;
    assert_eq!(
        measures(&node, "").await,
        json!(["12", "2", "12", "12", "1"])
    );
    let settlement = with(with(reading("r", 40), marked), json!({"revision": 2}));
    post(&node, "/readings", settlement).await;
    assert_eq!(
        [total(&node, "").await, total(&node, OPEN).await],
        ["52", "0"]
    );
}

#[tokio::test]
async fn a_marked_cancellation_loses_to_a_settlement_in_any_order() {
    let node = Node::start(&[]);
    let marked = json!({"dimensions": {"headcount_reserved": false}});
    let cancel = |id| with(reading(id, 0), marked.clone());
    let settle = |id| with(reading(id, 70), json!({"time": "2025-05-14T09:00:20Z"}));
    for id in ["a", "b", "c"] {
        assert_eq!(reserve(&node, reading(id, 300)).await.0, 200);
    }
    for body in [
        cancel("a"),
        settle("a"),
        settle("b"),
        cancel("b"),
        cancel("c"),
        cancel("d"),
    ] {
        assert_eq!(post(&node, "/readings", body).await.get("conflicts"), None);
    }
    assert_eq!(
        measures(&node, "").await,
        json!(["140", "2", "70", "70", "2"])
    );
    assert_eq!(total(&node, OPEN).await, "0");
}

#[tokio::test]
async fn a_settlement_that_is_not_billed_is_a_conflict() {
    let node = Node::start(&[]);
    assert_eq!(reserve(&node, reading("r", 900)).await.0, 200);
    let listed = node.get("/items/a/readings").await.json["readings"][0].take();
    let receipt = post(
        &node,
        "/readings",
        with(listed.clone(), json!({"tenant": "a"})),
    )
    .await;
    assert_eq!(receipt.get("conflicts"), None);
    for marks in [&listed["dimensions"], &json!({"headcount_reserved": true})] {
        let marked = with(reading("r", 40), json!({"dimensions": marks}));
        let receipt = post(&node, "/readings", marked).await;
        assert_eq!(receipt["conflicts"][0]["code"], "conflicting", "{marks}");
    }
    let sweep = json!({"revision": 1, "dimensions": {}});
    post(&node, "/readings", with(reading("r", 0), sweep)).await;
    let receipt = post(&node, "/readings", reading("r", 40)).await;
    assert_eq!(receipt["conflicts"][0]["code"], "conflicting");
}

#[tokio::test]
async fn an_exported_estimate_with_eight_dimensions_loads_as_an_estimate() {
    let node = Node::start(&[]);
    let copy = Node::start(&[]);
    let dimensions = Value::from_iter((0..8).map(|at| (format!("d{at}"), at)));
    let wide = json!({"dimensions": dimensions, "release_after_s": 1});
    assert_eq!(reserve(&node, with(reading("r", 900), wide)).await.0, 200);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("export.ndjson");
    let export = run(&["readings", "--url", node.url(), "--format", "ndjson"]).stdout;
    std::fs::write(&file, &export).unwrap();
    run(&[
        "load",
        "--readings",
        "--url",
        copy.url(),
        file.to_str().unwrap(),
    ]);
    // On a slow machine, the release precedes the export.
    let held = if export.is_empty() { 200 } else { 409 };
    assert_eq!(reserve(&copy, reading("r", 1)).await.0, held);
    assert_eq!(total(&copy, "").await, "0");
    until_released(&copy).await;
}

#[tokio::test]
async fn an_invalid_reservation_names_its_fault() {
    let node = Node::start(&[]);
    for (path, changes, cause) in [
        ("/reserve", json!({"release_after_s": 0}), "above 0"),
        ("/reserve", json!({"release_after_s": "1h"}), "seconds"),
        ("/reserve", json!({"release_after_s": 4e7}), "31536000"),
        ("/reserve", json!({"release_after": 5}), "release_after_s"),
        ("/reserve", json!({"values": {"tokens": -1}}), "negative"),
        ("/spend", json!({"release_after_s": 5}), "/reserve"),
    ] {
        let answer = send(&node, path, with(reading("r", 1), changes), json!([])).await;
        answer.assert_problem(422, "invalid-items");
        assert!(answer.text.contains(cause), "{}", answer.text);
    }
}

#[tokio::test]
async fn a_limit_on_another_value_is_skipped() {
    let node = Node::start(&[]);
    let of_user = |at| json!({"meter": "tokens", "max": 5, "where": [format!("user:u{at}")]});
    let plan = Value::from_iter((0..16).map(of_user));
    for (path, user, status) in [("/spend", "u3", 402), ("/reserve", "u16", 200)] {
        let answer = send(&node, path, reading(user, 6), plan.clone()).await;
        assert_eq!(answer.status, status, "{}", answer.text);
        for (at, limit) in answer.json["limits"].as_array().unwrap().iter().enumerate() {
            let is_own = user == format!("u{at}");
            assert_eq!(limit["exceeded"], is_own);
            assert_eq!(limit.get("skipped"), (!is_own).then_some(&json!(true)));
        }
    }
    let typo = json!([{"meter": "tokens", "max": 5, "where": ["user:u1", "zone:eu"]}]);
    let answer = send(&node, "/spend", reading("u2", 1), typo).await;
    assert!(
        answer.text.contains("lacks the dimension"),
        "{}",
        answer.text
    );
}

#[tokio::test]
async fn a_purchase_lifts_no_cap_also_after_an_expiry() {
    let day = json!({"meter": "tokens", "max": 50, "from": "2025-05-14", "to": "2025-05-15"});
    let since = |from, max| json!({"meter": "tokens", "max": max, "from": from});
    let ever = |max| json!({"meter": "tokens", "max": max});
    for (other, cap, expires, admitted) in [
        (ever(0), day.clone(), false, 2),
        (ever(5), day.clone(), false, 2),
        (ever(5), since("2025-05-14", 50), false, 2),
        (ever(5), ever(50), false, 2),
        // Two wallets.
        (
            with(ever(0), json!({"where": ["user:payment"]})),
            ever(5),
            false,
            4,
        ),
        (since("2025-05-01", 5), day.clone(), true, 2),
        // Without a balance, a negative amount is a refund.
        (since("2025-05-01", 5), day.clone(), false, 4),
    ] {
        let node = Node::start(&["--partitions", "2"]);
        post(&node, "/readings", reading("payment", -1000)).await;
        if expires {
            post(&node, "/expire?before=2025-05-01&tz=UTC", Value::Null).await;
        }
        let mut statuses = Vec::new();
        for (id, path) in ["/spend", "/reserve"].repeat(2).into_iter().enumerate() {
            let job = reading(&id.to_string(), 25);
            statuses.push(send(&node, path, job, json!([other, cap])).await.status);
        }
        let expected = (0..4).map(|at| if at < admitted { 200 } else { 402 });
        assert_eq!(statuses, Vec::from_iter(expected), "{other} {cap}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_client_settles_on_every_way_out() {
    let node = Node::start(&[]);
    let options = Options {
        max_age: Duration::from_hours(1),
        ..Options::default()
    };
    let client = Client::with_options([node.url()], options).unwrap();
    let quota = [Limit::sum("tokens", 1000)];
    // Each estimate fits only if the settlement before it has left the client's queue.
    let reserve = async |id| {
        let estimate = Reading::new("a", id).value("tokens", 600).value("calls", 1);
        match client.reserve(estimate, &quota, None).await.unwrap() {
            ReserveOutcome::Admitted(call) => call,
            refused => panic!("{id}: {refused:?}"),
        }
    };
    assert!(!reserve("unnoted").await.settle().unwrap_err().is_billed);
    let mut call = reserve("cancelled").await;
    call.add("tokens", 5).unwrap();
    call.cancel();
    let mut call = reserve("dropped").await;
    call.add("tokens", "0.5").unwrap();
    call.add("tokens", 2).unwrap();
    assert!(call.add("tokens", "many").is_err());
    call.set_dimension("model", "small").unwrap();
    std::thread::spawn(move || drop(call)).join().unwrap();
    let mut call = reserve("forgetful").await;
    call.set("tokens", 300).unwrap();
    assert_eq!(call.settle().unwrap_err().meters, ["calls"]);

    let soon = Some(Duration::from_millis(1));
    let estimate = Reading::new("b", "abandoned").value("tokens", 1000);
    let abandoned = client.reserve(estimate, &quota, soon).await.unwrap();
    wait::until("a release", async || {
        let next = Reading::new("b", "next").value("tokens", 1);
        client.spend(next, &quota).await.unwrap().admitted.ok_or(())
    })
    .await;
    drop(abandoned);
    client.flush().await.unwrap();
    let listed = node.get("/items/a/readings").await.json;
    let rows = listed["readings"].as_array().unwrap().iter();
    let rows = rows.map(|it| json!([it["id"], it["values"], it["dimensions"]]));
    let expected = json!([
        ["dropped", {"calls": "0", "tokens": "2.5"}, {"model": "small"}],
        ["forgetful", {"calls": "1", "tokens": "300"}, {}],
    ]);
    assert_eq!(Value::from_iter(rows), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checker_accepts_all_reservations_across_crashes() {
    let flags = ["--partitions", "2", "--memory-mb", "4"];
    let mut node = Node::start(&flags);
    let url = Arc::new(Mutex::new(Some(node.url().to_owned())));
    let current = Arc::clone(&url);
    let reservers = Reservers::start(move |_| current.lock().clone());
    for _ in 0..2 {
        reservers.reach_limits().await;
        *url.lock() = None;
        node.kill_and_restart(&flags);
        *url.lock() = Some(node.url().to_owned());
    }
    reservers.reach_limits().await;
    reservers.finish().await;
}

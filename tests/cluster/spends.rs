//! Hard limits in a cluster: one coordinator holds the broker's lock, and the other forwards to it.
//!
//! Invariant: whichever coordinator answers, the stored spends never exceed a limit together.

use std::sync::{Arc, OnceLock};

use reqwest::header::{AUTHORIZATION, HeaderMap};
use serde_json::{Value, json};

use crate::checker::spends::Outcome;
use crate::cluster::spenders::Spenders;
use crate::cluster::{Cluster, Setup};
use crate::expiring::HORIZON;
use crate::node::{ApiResponse, client_builder, items, run};
use crate::operations::status::status;
use crate::partitions::{BUSY, moves, placement};
use crate::wait;
use headcount_replication::Token;
use headcount_testkit::certificate::Certificate;
use headcount_testkit::reservers::Reservers;

const LOCK_QUEUE: &str = "headcount.spend-lock";
const SPENDS_PER_S: u32 = 100;

async fn start_spenders(cluster: &Cluster) -> Spenders {
    let spenders = Spenders::start(cluster, SPENDS_PER_S, Box::new(|_| ()));
    spenders.reach_limits().await;
    spenders
}

/// A spend of the tenant `acme`, whose limit is 10.
fn body(id: &str, amount: u64) -> Value {
    json!({
        "tenant": "acme", "id": id, "time": "2025-05-14T09:00:00Z", "values": {"tokens": amount},
        "limits": [{"meter": "tokens", "max": 10}],
    })
}

async fn post(cluster: &mut Cluster, coordinator: usize, path: &str, body: &Value) -> ApiResponse {
    let url = cluster.coordinator(coordinator).process.url() + path;
    ApiResponse::of(cluster.http.post(url).json(body)).await
}

/// Sends a spend again after each 503.
async fn spend(cluster: &mut Cluster, coordinator: usize, body: &Value) -> ApiResponse {
    wait::until("a decision", async || {
        match post(cluster, coordinator, "/spend", body).await {
            answer if answer.status == 503 => Err(answer.text),
            answer => Ok(answer),
        }
    })
    .await
}

#[track_caller]
fn outcome(answer: &ApiResponse) -> Outcome {
    let outcome = Outcome::parse(answer.status.as_u16(), &answer.json);
    outcome.unwrap_or_else(|| panic!("{}", answer.text))
}

/// Waits until both coordinators name the same holder of the lock, and returns the holder's number.
async fn holder(cluster: &mut Cluster) -> usize {
    let urls = [0, 1].map(|number| cluster.coordinator(number).process.url());
    wait::until("one holder of the lock", async || {
        let answers = [
            cluster.get(0, "/counters").await,
            cluster.get(1, "/counters").await,
        ];
        let named = answers.map(|answer| answer.json["spend_lock"]["url"].clone());
        let is_named = |url: &String| named.iter().all(|named| named == url);
        urls.iter().position(is_named).ok_or(named)
    })
    .await
}

/// Gives the broker's user only the permissions that the manual lists.
fn restrict(cluster: &Cluster) {
    let mut manual = include_str!("../../docs/cluster/rabbitmq.md").lines();
    let command = manual.find(|line| line.starts_with("rabbitmqctl set_permissions"));
    // Erlang's strings would drop a backslash.
    let command = command.expect("the command").replace(r"\.", "[.]");
    let patterns: Vec<&str> = command.split('\'').skip(1).step_by(2).collect();
    let patterns = patterns.try_into().expect("three patterns");
    cluster.vhost.restrict(cluster.broker.node(0), patterns);
}

/// Starts two coordinators of two partitions, with TLS and API keys. The cluster's client sends
/// `key`.
async fn start_secured(certificate: &Certificate, keys_flag: &str, key: &str) -> Cluster {
    let authority = format!("--tls-ca-file={}", certificate.path().display());
    let mut setup = Setup::new().counters(&["c1", "c2"]).partitions(2, 2);
    setup.flags = [&certificate.flags()[..], &[authority]].concat();
    let mut cluster = Cluster::prepare(setup.patient());
    restrict(&cluster);
    let pem = std::fs::read(certificate.path()).unwrap();
    let bearer = format!("Bearer {key}").parse().unwrap();
    cluster.http = client_builder()
        .tls_certs_only([reqwest::Certificate::from_pem(&pem).unwrap()])
        .default_headers(HeaderMap::from_iter([(AUTHORIZATION, bearer)]))
        .build()
        .unwrap();
    for _ in 0..2 {
        cluster.start_coordinator_through(&[0], &["c1", "c2"], &[keys_flag]);
    }
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn two_coordinators_keep_one_limit_with_keys_tls_and_partitions() {
    let certificate = Certificate::new();
    let dir = tempfile::tempdir().unwrap();
    let keys_flag = format!("--keys-file={}", dir.path().join("keys").display());
    let add_key = |words: &str| {
        let args = ["key", "add", &keys_flag]
            .into_iter()
            .chain(words.split(' '));
        run(&args.collect::<Vec<_>>()).stdout.trim().to_owned()
    };
    let admin = add_key("admin --scope=admin");
    let keys = [
        (add_key("writer --scope=write"), 403),
        (add_key("eu --scope=read --scope=write --prefix=eu-"), 403),
        (
            add_key("acme --scope=read --scope=write --prefix=acme"),
            402,
        ),
    ];
    let mut cluster = start_secured(&certificate, &keys_flag, &admin).await;
    assert!(!cluster.vhost.has_queue(cluster.broker.node(0), LOCK_QUEUE));
    assert_eq!(
        cluster.get(0, "/counters").await.json.get("spend_lock"),
        None
    );

    start_spenders(&cluster).await.finish(&mut cluster).await;
    assert!(cluster.vhost.has_queue(cluster.broker.node(0), LOCK_QUEUE));

    let holder = holder(&mut cluster).await;
    let url = cluster.coordinator(1 - holder).process.url() + "/spend";
    for (key, status) in keys {
        let request = cluster.http.post(&url).bearer_auth(key);
        let answer = ApiResponse::of(request.json(&body("a", 11))).await;
        assert_eq!(answer.status, status, "{}", answer.text);
    }
    let unsigned = post(&mut cluster, holder, "/internal/v1/spend", &body("a", 1)).await;
    assert_eq!(
        unsigned.status, 401,
        "an API key is not the cluster's secret"
    );
    cluster.assert_no_password();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_holder_is_replaced_and_status_names_the_successor() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"]).coordinators(2)).await;
    let spenders = start_spenders(&cluster).await;
    let killed = holder(&mut cluster).await;
    cluster.coordinator(killed).process.kill();
    spenders.reach_limit_at(1 - killed).await;
    cluster.coordinator(killed).process.restart();
    spenders.reach_limits().await;
    assert_eq!(holder(&mut cluster).await, 1 - killed);
    spenders.finish(&mut cluster).await;
    let url = cluster.coordinator(1 - killed).process.url();
    status(&mut cluster, &["decides spends:", &url], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_successor_of_a_killed_holder_releases_its_estimates() {
    let setup = Setup::new().counters(&["c1", "c2"]).partitions(2, 2);
    let mut cluster = Cluster::start(setup.coordinators(2)).await;
    let coordinators = cluster.coordinators();
    let survivor = Arc::new(OnceLock::new());
    let only = Arc::clone(&survivor);
    let reservers =
        Reservers::start(move |client| coordinators[*only.get().unwrap_or(&(client % 2))].url());
    reservers.reach_limits().await;
    let killed = holder(&mut cluster).await;
    cluster.coordinator(killed).process.kill();
    survivor.get_or_init(|| 1 - killed);
    reservers.reach_limits().await;
    reservers.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_wakes_up_without_its_lock_forwards() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"]).coordinators(2)).await;
    let spenders = start_spenders(&cluster).await;
    let paused = holder(&mut cluster).await;
    cluster.coordinator(paused).process.pause();
    // The broker would do the same after the missed heartbeats.
    cluster.coordinator(paused).links.cut();
    spenders.reach_limit_at(1 - paused).await;
    cluster.coordinator(paused).process.resume();
    spenders.reach_limits().await;
    assert_eq!(holder(&mut cluster).await, 1 - paused);
    spenders.finish(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_stores_nothing_above_a_limit() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2).patient()).await;
    let spenders = start_spenders(&cluster).await;
    for name in cluster.running() {
        assert!(cluster.counter(&name).process.terminate().success());
        spenders.reach_limits().await;
        cluster.counter(&name).process.restart();
        cluster.counter(&name).process.url();
        cluster.wait_until_complete().await;
    }
    let first = holder(&mut cluster).await;
    for number in [first, 1 - first] {
        let process = &mut cluster.coordinator(number).process;
        assert!(process.terminate().success());
        assert!(process.log().contains("spend lock released"));
        spenders.reach_limit_at(1 - number).await;
        process.restart();
        spenders.reach_limit_at(number).await;
    }
    spenders.finish(&mut cluster).await;
}

/// The holder's link stalls at the pledge of a spend, or at its append. Those bytes arrive after a
/// successor has decided another spend, and before a further failover.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_loses_the_network_stores_nothing_above_a_limit() {
    for (stalls_append, winner) in [(true, "in-doubt"), (false, "successor")] {
        let setup = Setup::new().counters(&["c1"]).coordinators(2);
        let mut cluster = Cluster::start(setup).await;
        let first = spend(&mut cluster, 0, &body("first", 0)).await;
        let token = Token::decode(first.json["token"].as_str().expect(&first.text)).unwrap();
        // Only batches have the epoch.
        let epoch = token.epoch.0.to_le_bytes();
        let pattern: &[u8] = if stalls_append { &epoch } else { b"in-doubt" };
        cluster.coordinator(0).links.first().hold_at(pattern);
        let url = cluster.coordinator(0).process.url() + "/spend";
        let in_doubt = tokio::spawn(cluster.http.post(url).json(&body("in-doubt", 10)).send());
        cluster.coordinator(0).links.first().held().await;
        let decides = async |cluster: &mut Cluster, coordinator, id| {
            let answer = spend(cluster, coordinator, &body(id, 10)).await;
            let expected = if id == winner { 200 } else { 402 };
            assert_eq!(answer.status, expected, "{id}: {}", answer.text);
        };
        decides(&mut cluster, 1, "successor").await;

        cluster.coordinator(0).links.up();
        assert_eq!(in_doubt.await.unwrap().unwrap().status(), 503);
        cluster.post_surely(0, &items("behind-it", 0, 1)).await;
        cluster.coordinator(1).process.kill();
        for id in ["in-doubt", "successor"] {
            decides(&mut cluster, 0, id).await;
        }
        let list = cluster
            .get(0, "/items/acme/readings?consistency=strong")
            .await;
        let readings = list.json["readings"].as_array().expect(&list.text).iter();
        let mut ids: Vec<_> = readings.map(|reading| reading["id"].as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids, [Some("first"), Some(winner)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_hold_while_partitions_move() {
    let _turn = BUSY.lock().await;
    let mut cluster = Cluster::start(placement::setup().coordinators(2).patient()).await;
    assert_eq!(spend(&mut cluster, 0, &body("a", 10)).await.status, 200);
    let spenders = start_spenders(&cluster).await;
    let mut replicas = moves::replicas(&mut cluster).await;
    placement::sees_through(&mut cluster, "apply --remove c2 --wait --yes").await;
    moves::settles(&mut cluster, &mut replicas, &["c1", "c3", "c4"]).await;
    spenders.reach_limits().await;
    spenders.finish(&mut cluster).await;
    let retried = spend(&mut cluster, 1, &body("a", 10)).await;
    assert_eq!(outcome(&retried), Outcome::Repeat(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_holder_sees_a_void_and_an_erasure_at_the_other_coordinator() {
    let setup = Setup::new().counters(&["c1", "c2"]).partitions(2, 2);
    let mut cluster = Cluster::start(setup.coordinators(2).patient()).await;
    assert_eq!(spend(&mut cluster, 0, &body("a", 10)).await.status, 200);
    let void = json!({"tenant": "acme", "id": "a"});
    assert_eq!(
        post(&mut cluster, 1, "/readings/voids", &void).await.status,
        200
    );
    assert_eq!(spend(&mut cluster, 1, &body("a", 10)).await.status, 409);
    assert_eq!(spend(&mut cluster, 1, &body("b", 6)).await.status, 200);

    let url = cluster.coordinator(1).process.url() + "/tenants/acme";
    assert_eq!(ApiResponse::of(cluster.http.delete(url)).await.status, 200);
    // Without the erasure, these would be a refusal, a repeat and a new spend.
    for (id, amount) in [("c", 11), ("b", 6), ("d", 1)] {
        for coordinator in 0..2 {
            let answer = spend(&mut cluster, coordinator, &body(id, amount)).await;
            assert_eq!(answer.status, 422, "{id}: {}", answer.text);
            assert!(answer.text.contains("erased"), "{}", answer.text);
        }
    }
    let list = cluster
        .get(0, "/items/acme/readings?consistency=strong")
        .await;
    assert_eq!(list.json["readings"], json!([]), "{}", list.text);
    let mut other = body("b", 6);
    other["tenant"] = json!("globex");
    assert_eq!(spend(&mut cluster, 1, &other).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_decided_without_an_exact_total() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"]).coordinators(2)).await;
    assert_eq!(spend(&mut cluster, 0, &body("a", 4)).await.status, 200);
    assert_eq!(
        outcome(&spend(&mut cluster, 0, &body("b", 7)).await),
        Outcome::Refused(4)
    );
    // The counter still answers, but lacks a reading that only the other coordinator knows of.
    cluster.counter("c1").links.down();
    let mut reading = body("plain", 5);
    reading.as_object_mut().unwrap().remove("limits");
    assert_eq!(
        post(&mut cluster, 1, "/readings", &reading).await.status,
        200
    );
    for (coordinator, amount) in [(0, 2), (1, 7)] {
        let answer = post(&mut cluster, coordinator, "/spend", &body("b", amount)).await;
        assert_eq!(answer.status, 503, "{}", answer.text);
    }
    cluster.counter("c1").links.up();
    assert_eq!(
        outcome(&spend(&mut cluster, 1, &body("b", 2)).await),
        Outcome::Refused(9)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exact_default_read_includes_a_forwarded_spend() {
    let mut cluster = Cluster::start(Setup::new().coordinators(2)).await;
    assert_eq!(spend(&mut cluster, 0, &body("a", 4)).await.status, 200);
    cluster.counter("c1").links.down();
    assert_eq!(spend(&mut cluster, 1, &body("b", 5)).await.status, 200);
    // Only the counter that lacks the second spend is left.
    for name in ["c2", "c3"] {
        cluster.counter(name).process.kill();
    }
    let path = "/items/acme/meters/tokens?from=2025-05-01&to=2025-06-01&timeout_ms=500";
    let stale = cluster.get(1, path).await;
    assert_ne!(stale.json["exact"], true, "{}", stale.text);
    cluster.counter("c1").links.up();
    let total = wait::until("an exact total", async || {
        match cluster.get(1, path).await {
            answer if answer.json["exact"] == true => Ok(answer.json["total"].clone()),
            answer => Err(answer.text),
        }
    });
    assert_eq!(total.await, "9");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_coordinator_spends_in_an_expired_period_or_with_an_expired_id() {
    let mut cluster =
        Cluster::start(Setup::new().counters(&["c1"]).coordinators(2).patient()).await;
    let mut old = body("old", 1);
    assert_eq!(spend(&mut cluster, 0, &old).await.status, 200);
    let expire = format!("/expire?before={HORIZON}");
    wait::until("an expiry", async || {
        let answer = post(&mut cluster, 0, &expire, &Value::Null).await;
        (answer.status == 200).ok_or(answer.text)
    })
    .await;
    old["time"] = json!(HORIZON);
    old["limits"][0]["from"] = json!(HORIZON);
    for coordinator in [0, 1] {
        let all_time = spend(&mut cluster, coordinator, &body("new", 1)).await;
        all_time.assert_problem(410, "expired");
        assert_eq!(all_time.json["expired_before"], HORIZON);
        assert_eq!(spend(&mut cluster, coordinator, &old).await.status, 409);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spend_keeps_the_reading_ids_setting_of_the_coordinator_that_took_it() {
    for settings in [["text", "hash"], ["hash", "text"]] {
        let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]).patient());
        for setting in settings {
            cluster.start_coordinator_through(&[0], &["c1"], &["--reading-ids", setting]);
        }
        cluster.start_counters();
        cluster.wait_until_complete().await;
        // Repeats are appended again, and must not reveal an id either.
        for coordinator in [0, 1, 0, 1] {
            let answer = spend(&mut cluster, coordinator, &body(settings[coordinator], 1)).await;
            assert_eq!(answer.status, 200, "{}", answer.text);
        }
        let list = cluster
            .get(0, "/items/acme/readings?consistency=strong")
            .await;
        let readings = list.json["readings"].as_array().expect(&list.text).iter();
        let mut ids: Vec<_> = readings.map(|reading| reading["id"].as_str()).collect();
        ids.sort_unstable();
        assert_eq!(ids, [None, Some("text")], "{settings:?}");
    }
}

//! A rolling upgrade under load from the release in `HEADCOUNT_TEST_RELEASE`, in the order of
//! docs/operating/upgrading.md.
//!
//! Invariant: whichever releases the nodes run, nothing is lost or doubled, no limit is exceeded,
//! and no two coordinators hold the spend lock at once.

use std::path::PathBuf;

use headcount_testkit::checker::spends::{RESERVING, SPENDING};
use headcount_testkit::checker::{METERED, ORIGIN_S};
use headcount_testkit::reservers::Reservers;
use headcount_testkit::skipped;
use serde_json::{Value, json};

use crate::cluster::spenders::Spenders;
use crate::cluster::{Cluster, Setup};
use crate::ending;
use crate::invariant_checker::Load;
use crate::node::ApiResponse;
use crate::wait;

const SPENDS_PER_S: u32 = 20;

/// The number of posts of readings, corrections and voids between two steps.
const READING_POSTS: u64 = 15;

/// When the coordinator that holds the spend lock is upgraded.
#[derive(Debug, Clone, Copy)]
enum Holder {
    First,
    Last,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: cargo xtask test --only upgrade"]
async fn a_cluster_is_upgraded_node_by_node_under_load() {
    upgrade_under_load(Setup::new(), Holder::Last).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: cargo xtask test --only upgrade"]
async fn a_cluster_with_partitions_is_upgraded_node_by_node_under_load() {
    upgrade_under_load(Setup::new().partitions(2, 3), Holder::First).await;
}

/// All clients of the cluster.
struct Clients {
    load: Load,
    spenders: Spenders,
}

impl Clients {
    async fn start(cluster: &Cluster) -> Self {
        let mut load = Load::of_clients(2, cluster).await;
        load.add_events();
        load.add_readings();
        let spenders = Spenders::start(cluster, SPENDS_PER_S, Box::new(|_| ()));
        Self { load, spenders }
    }

    /// Waits until more posts of each kind are acknowledged, and both coordinators have admitted
    /// and refused more spends.
    async fn go_on(&mut self) {
        self.load.flows().await;
        self.load.readings_flow(READING_POSTS).await;
        self.spenders.reach_limits().await;
    }
}

async fn upgrade_under_load(setup: Setup, holder: Holder) {
    let Some(release) = std::env::var_os("HEADCOUNT_TEST_RELEASE").map(PathBuf::from) else {
        return skipped::report("it needs the release that the stage `upgrade` builds");
    };
    let mut cluster = Cluster::start(setup.coordinators(2).program(&release).patient()).await;
    let mut clients = Clients::start(&cluster).await;
    clients.go_on().await;

    // Its only sources are counters of the earlier release.
    cluster.destroy_disk("c1");
    upgrade(&mut cluster, &mut clients, "c1").await;
    assert_ne!(snapshots_ingested(&mut cluster, "c1").await, 0);

    // It replays a journal of the earlier release, and consumes that release's queued batches.
    cluster.counter("c2").process.kill();
    clients.go_on().await;
    upgrade(&mut cluster, &mut clients, "c2").await;
    let copies = snapshots_ingested(&mut cluster, "c2").await;
    assert_eq!(copies, 0, "a copy would hide what it failed to read");

    upgrade(&mut cluster, &mut clients, "c3").await;
    let holding = cluster.spend_lock_holder().await;
    let order = match holder {
        Holder::First => [holding, 1 - holding],
        Holder::Last => [1 - holding, holding],
    };
    upgrade(
        &mut cluster,
        &mut clients,
        &format!("coordinator-{}", order[0]),
    )
    .await;
    // The other coordinator would sum up the estimate, and could decide it as a reading.
    let early = reserve(&mut cluster, order[0]).await;
    early.assert_problem(503, "older-counter");
    upgrade(
        &mut cluster,
        &mut clients,
        &format!("coordinator-{}", order[1]),
    )
    .await;
    let coordinators = cluster.coordinators();
    let reservers = Reservers::start(move |client| coordinators[client % 2].url());
    reservers.reach_limits().await;
    reservers.finish().await;

    clients.spenders.finish(&mut cluster).await;
    let ledger = clients.load.settle(&cluster).await;
    assert_no_tenures_overlap(&mut cluster);
    assert_eq!(ending::differences(&mut cluster, &ledger).await, []);
    assert_each_counter_has_the_readings(&mut cluster).await;
    let items = || ledger.tenants().map(|(_, attempted)| attempted);
    let tenants = items().count() + [METERED, RESERVING].len() + SPENDING.len();
    cluster.stop_and_verify(tenants, items().sum());
}

async fn upgrade(cluster: &mut Cluster, clients: &mut Clients, name: &str) {
    cluster.upgrade(name).expect("an earlier release");
    cluster.wait_until_complete().await;
    clients.go_on().await;
}

async fn reserve(cluster: &mut Cluster, coordinator: usize) -> ApiResponse {
    let url = cluster.coordinator(coordinator).process.url() + "/reserve";
    let body = json!({
        "tenant": "early", "id": 1, "time": ORIGIN_S, "values": {"tokens": 1}, "limits": [],
    });
    ApiResponse::of(cluster.http.post(url).json(&body)).await
}

/// How many stores a counter has copied from its peers since its start.
async fn snapshots_ingested(cluster: &mut Cluster, name: &str) -> u64 {
    let url = cluster.counter(name).process.url() + "/metrics";
    let metrics = ApiResponse::of(cluster.http.get(url)).await.text;
    let series = metrics.lines().filter_map(|line| {
        let rest = line.strip_prefix("headcount_snapshots_ingested_total")?;
        rest.rsplit(' ').next()?.parse::<u64>().ok()
    });
    series.reduce(|sum, it| sum + it).expect("the metric")
}

/// The checker has judged strong reads, which any counter may have answered.
async fn assert_each_counter_has_the_readings(cluster: &mut Cluster) {
    let expected = readings(cluster, "strong").await;
    let names = cluster.running();
    for name in &names {
        let others = || names.iter().filter(|other| *other != name);
        others().for_each(|other| cluster.counter(other).process.pause());
        assert_eq!(readings(cluster, "session").await, expected, "{name}");
        others().for_each(|other| cluster.counter(other).process.resume());
    }
}

/// The exact list of each tenant with readings.
async fn readings(cluster: &mut Cluster, consistency: &str) -> Vec<Value> {
    let mut lists = Vec::new();
    for tenant in SPENDING.into_iter().chain([METERED, RESERVING]) {
        let query = format!("from={ORIGIN_S}&limit=10000&consistency={consistency}");
        let path = format!("/items/{tenant}/readings?{query}");
        let list = wait::until("an exact list", async || {
            let answer = cluster.get(0, &path).await;
            let is_whole = answer.json["exact"] == true && answer.json["next_cursor"].is_null();
            is_whole.then_some(answer.json).ok_or(answer.text)
        })
        .await;
        assert!(list["readings"][0].is_object(), "{tenant} has readings");
        lists.push(list["readings"].clone());
    }
    lists
}

/// Both logs have the same clock, and every coordinator here lives to log the end of its tenure.
fn assert_no_tenures_overlap(cluster: &mut Cluster) {
    let mut events = Vec::new();
    for number in [0, 1] {
        for line in cluster.coordinator(number).process.log().lines() {
            let logs = |verb: &str| line.contains(&format!("\"spend lock {verb}\""));
            if ["taken", "lost", "released"].into_iter().any(logs) {
                let entry: Value = serde_json::from_str(line).expect("JSON");
                let time = entry["timestamp"].as_str().expect("a time").to_owned();
                events.push((time, logs("taken"), number));
            }
        }
    }
    events.sort();
    let mut holder = None;
    for &(_, is_taken, number) in &events {
        assert_eq!(holder, (!is_taken).then_some(number), "{events:?}");
        holder = is_taken.then_some(number);
    }
    assert!(holder.is_some(), "{events:?}");
}

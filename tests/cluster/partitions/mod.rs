//! Clusters with several partitions, each on some of the counters.
//!
//! Invariant: clients see no difference, except that more counters hold more items.

pub(crate) mod following;
pub(crate) mod missed_moves;
pub(crate) mod moves;
pub(crate) mod placement;
pub(crate) mod placement_faults;
pub(crate) mod repartition;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::{ApiResponse, items};
use crate::{ending, wait};
use headcount_testkit::browser::Browser;

const COUNTERS: [&str; 4] = ["c1", "c2", "c3", "c4"];

/// Held by tests that keep a cluster busy for minutes. Side by side on two cores, their nodes
/// leave the shared broker so little CPU that its operations time out, for other tests too.
pub(crate) static BUSY: Mutex<()> = Mutex::const_new(());

/// Four counters with four partitions, each of them on two counters.
pub(crate) fn setup() -> Setup {
    Setup::new()
        .counters(&COUNTERS)
        .partitions(4, 2)
        .short_timers()
}

/// The items of each replica, by its name.
fn sizes(counters: BTreeMap<String, Value>) -> BTreeMap<String, u64> {
    let sizes = counters.into_iter();
    let sizes = sizes.map(|(name, replica)| (name, replica["items"].as_u64().unwrap_or_default()));
    sizes.collect()
}

/// Posts `all` items of one tenant. Each counter must have its share of them, and of the disk.
async fn check_shares(mut cluster: Cluster, all: u64) {
    for first in (0..all).step_by(10_000) {
        cluster.post_surely(0, &items("asd", first, 10_000)).await;
    }
    cluster.shows(0, "asd", all, "").await;
    let replicas = cluster.replicas_hold(all).await;
    let names = cluster.running();
    for field in ["items", "disk_bytes"] {
        let share = |name: &String| -> u64 {
            let own = replicas
                .iter()
                .filter(|(replica, _)| replica.starts_with(name));
            own.map(|(_, status)| status[field].as_u64().expect("a number"))
                .sum()
        };
        let shares: Vec<u64> = names.iter().map(share).collect();
        let mean = shares.iter().sum::<u64>() / names.len() as u64;
        eprintln!("{field} of each counter: {shares:?}");
        let is_even = shares.iter().all(|share| share.abs_diff(mean) < mean / 10);
        assert!(is_even, "{field}: {shares:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_counter_holds_its_share_of_one_tenant() {
    check_shares(Cluster::start(setup()).await, 40_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn each_of_eight_counters_holds_a_quarter_of_64_partitions() {
    let names = ["c1", "c2", "c3", "c4", "c5", "c6", "c7", "c8"];
    let setup = Setup::new().counters(&names).partitions(64, 2);
    let mut cluster = Cluster::prepare(setup.patient());
    // One after the other: on two cores, RabbitMQ needs minutes for these queues, and replicas that
    // wait for them would take its time.
    cluster.start_coordinators();
    wait::until_within("all queues", 5 * wait::TEST_TIMEOUT, async || {
        let log = cluster.coordinator(0).process.log();
        let founded = log.matches("cluster bootstrapped").count();
        (founded >= 64).ok_or(founded)
    })
    .await;
    cluster.start_counters();
    wait::until_within("all replicas", 5 * wait::TEST_TIMEOUT, async || {
        let listed = cluster.counters(0).await?;
        let complete = listed
            .values()
            .filter(|replica| replica["state"] == "complete");
        let complete = complete.count();
        (complete == 128).ok_or(complete.to_string())
    })
    .await;
    check_shares(cluster, 2_000_000).await;
}

/// Posts the items from `first` to `first + 99`, and reads the count. Nothing is tried again.
async fn post_and_count(cluster: &mut Cluster, first: u64, options: &str) -> ApiResponse {
    let url = format!("{}/items", cluster.coordinator(0).process.url());
    let posted = ApiResponse::of(cluster.http.post(url).json(&items("asd", first, 100))).await;
    assert_eq!(posted.status, 200, "{}", posted.text);
    cluster.get(0, &format!("/items/asd/count?{options}")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn any_counter_may_be_away() {
    for replicas in [2, 3] {
        let setup = Setup::new().counters(&COUNTERS);
        let setup = setup.partitions(Setup::tested_partitions(), replicas);
        let mut cluster = Cluster::start(setup.patient()).await;
        for (first, name) in (0..).step_by(200).zip(COUNTERS) {
            cluster.counter(name).process.kill();
            let session = post_and_count(&mut cluster, first, "timeout_ms=30000").await;
            assert_eq!(session.json["exact"], true, "{}", session.text);
            assert_eq!(session.json["count"], first + 100);
            // A majority of two is both.
            let has_majority = replicas > 2;
            let timeout_ms = if has_majority { 30_000 } else { 500 };
            let options = format!("consistency=strong&timeout_ms={timeout_ms}");
            let strong = post_and_count(&mut cluster, first + 100, &options).await;
            if has_majority {
                assert_eq!(strong.json["count"], first + 200, "{}", strong.text);
            } else {
                assert_eq!(strong.status, 503, "{}", strong.text);
            }
            let posted = cluster.post_surely(0, &items("asd", first, 200)).await;
            let options = format!("after={}", posted.json["token"].as_str().expect("a token"));
            cluster.shows(0, "asd", first + 200, &options).await;
            cluster.counter(name).process.restart();
            cluster.replicas_hold(first + 200).await;
        }
        cluster.shows(0, "asd", 800, "consistency=strong").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_name_the_unavailable_partitions_while_two_counters_are_down() {
    let mut cluster = Cluster::start(Setup::new().divided().patient()).await;
    let listed = cluster.replicas_hold(0).await;
    let holders = |partition: u16| -> Vec<&str> {
        let suffix = format!("-p{partition}");
        let names = listed.keys();
        names
            .filter_map(|name| name.strip_suffix(&suffix))
            .collect()
    };
    let away = holders(0);
    let partitions = 0..Setup::tested_partitions();
    let missing: Vec<u16> = partitions
        .filter(|partition| holders(*partition) == away)
        .collect();
    away.iter()
        .for_each(|name| cluster.counter(name).process.kill());
    let answer = post_and_count(&mut cluster, 0, "timeout_ms=5000").await;
    assert_eq!(answer.json["exact"], false, "{}", answer.text);
    assert_eq!(answer.json["missing_partitions"], json!(missing));
    cluster.counter(away[0]).process.restart();
    cluster.shows(0, "asd", 100, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn risk_4_an_item_that_only_one_counter_took_is_in_every_answer() {
    let mut cluster = Cluster::start(Setup::new().divided()).await;
    for name in ["c2", "c3", "c4"] {
        cluster.counter(name).process.terminate();
    }
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    let answer = cluster.get(0, "/items/asd/count?timeout_ms=5000").await;
    assert_eq!(answer.json["exact"], false, "{}", answer.text);
    let missing = answer.json["missing_partitions"].as_array();
    // c1 has a replica of half of the partitions.
    let half = usize::from(Setup::tested_partitions() / 2);
    assert_eq!(missing.map(Vec::len), Some(half), "{}", answer.text);
    let strong = "/items/asd/count?timeout_ms=500&consistency=strong";
    assert_eq!(cluster.get(0, strong).await.status, 503);
    for name in ["c2", "c3", "c4"] {
        cluster.counter(name).process.restart();
    }
    cluster.counter("c1").process.kill();
    cluster.shows(0, "asd", 50, "").await;
}

/// A counter is one card on the dashboard, whatever it holds.
#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_names_a_dead_counter_once() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    cluster.wait_until_complete().await;
    let url = cluster.coordinator(0).process.url();
    let mut browser = Browser::start("cluster", &[&url, "c2"]);
    browser.expect("kill");
    cluster.counter("c2").process.kill();
    browser.expect("ok");
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_that_die_in_turn_lose_and_double_nothing() {
    let mut cluster = Cluster::start(setup().coordinators(2)).await;
    let mut load = Load::start(&cluster).await;
    for name in COUNTERS {
        cluster.counter(name).process.kill();
        load.flows().await;
        if name == "c2" {
            std::fs::remove_dir_all(&cluster.counter(name).data_dir).expect("removed");
        }
        cluster.counter(name).process.restart();
        cluster.wait_for_state(name, "complete").await;
    }
    let ledger = load.settle(&cluster).await;
    let differences = ending::differences_of_coordinators(&mut cluster, &ledger).await;
    assert_eq!(differences, []);
}

/// Both disks of one counter's partitions are lost, with what only they had.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_accepted_in_its_partitions_alone() {
    let setup = Setup::new().counters(&["c1", "c2"]).partitions(2, 1);
    let mut cluster = Cluster::start(setup).await;
    cluster.post_surely(0, &items("asd", 0, 100)).await;
    cluster.shows(0, "asd", 100, "").await;
    cluster.destroy_disk("c1");
    cluster.counter("c1").process.restart();
    cluster.wait_for_state("c1", "incomplete").await;
    cluster.wait_for_state("c2", "complete").await;
    let left = sizes(cluster.counters(0).await.expect("they are listed"));
    let left: u64 = left.values().sum();
    assert!((1..100).contains(&left), "{left}");
    let count = cluster.get(0, "/items/asd/count?timeout_ms=500").await;
    assert_ne!(count.json["exact"], true, "{}", count.text);
    cluster.accept_loss();
    assert_eq!(cluster.exact_count(0, "asd", "").await, left);
    cluster.post_surely(0, &items("asd", 0, 100)).await;
    cluster.shows(0, "asd", 100, "consistency=strong").await;
}

/// The replica of a partition that is listed first: its name, and the name of its counter.
fn replica_of(partition: u16, listed: &BTreeMap<String, Value>) -> (String, String) {
    let suffix = format!("-p{partition}");
    let name = listed.keys().find(|name| name.ends_with(&suffix));
    let name = name.expect("a replica");
    (name.clone(), name.trim_end_matches(&suffix).to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_more_counters_begins_with_backups_of_each_partition() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.post_surely(0, &items("asd", 0, 200)).await;
    let listed = cluster.counters(0).await.expect("they are listed");
    let names = ["c1", "c2", "c3", "c4", "c5"];
    let mut next = Cluster::prepare(Setup::new().counters(&names).partitions(4, 2));
    next.start_coordinators();
    let holders = wait::until("the names of all replicas", async || {
        match next.counters(0).await? {
            listed if listed.len() == 8 => Ok(listed),
            listed => Err(format!("{listed:?}")),
        }
    })
    .await;
    let mut backups = Vec::new();
    for partition in 0..4 {
        let (name, _) = replica_of(partition, &listed);
        let backup = next.data_dir(&format!("backup-of-{name}"));
        let backup = backup.display().to_string();
        let url = listed[&name]["url"].as_str();
        let secret = cluster.secret();
        let from = ["backup", "--url", url.expect("a URL"), "--counter", &name];
        let to = ["--to", &backup, "--cluster-secret-file", &secret];
        cluster.operate(&[&from[..], &to].concat());
        let (_, counter) = replica_of(partition, &holders);
        let data_dir = next.data_dir(&counter).join(format!("p{partition}of4"));
        let data_dir = data_dir.display().to_string();
        cluster.operate(&["restore", "--from", &backup, "--data-dir", &data_dir]);
        backups.push(backup);
    }
    // In any order: the replicas that were not restored wait for those that were.
    for name in names.iter().rev() {
        next.start_counter(name, &["--adopt"]);
    }
    next.wait_until_complete().await;
    next.shows(0, "asd", 200, "consistency=strong").await;
    next.post_surely(0, &items("asd", 100, 200)).await;
    next.shows(0, "asd", 300, "").await;

    let mut wrong = Cluster::prepare(setup());
    let (_, counter) = replica_of(1, &listed);
    let dir = wrong.data_dir(&counter);
    let data_dir = dir.join("p0of4").display().to_string();
    wrong.operate(&["restore", "--from", &backups[0], "--data-dir", &data_dir]);
    std::fs::rename(data_dir, dir.join("p1of4")).expect("renamed");
    let member = wrong.start_counter(&counter, &["--adopt"]);
    assert_eq!(member.process.wait().code(), Some(2));
    let log = member.process.log_tail();
    assert!(log.contains("has items of another partition"), "{log}");
}

/// The store itself shows it, whatever the broker has forgotten.
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_partition_is_refused() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.post_surely(0, &items("asd", 0, 200)).await;
    cluster.shows(0, "asd", 200, "").await;
    let dir = cluster.data_dir("c1");
    let member = cluster.counter("c1");
    member.process.terminate();
    let held = std::fs::read_dir(&dir).expect("listed");
    let held = held.map(|entry| entry.expect("listed").path());
    let held: Vec<_> = held.filter(|path| path.is_dir()).collect();
    let one = &held[0];
    let other = dir.join("p9of10");
    std::fs::rename(one, &other).expect("moved");
    member.process.restart();
    assert_eq!(member.process.wait().code(), Some(2));
    let log = member.process.log_tail();
    assert!(
        log.contains("never held") && log.contains("p9of10"),
        "{log}"
    );
    std::fs::rename(&other, one).expect("moved");
    member.process.restart();
    cluster.wait_for_state("c1", "complete").await;
}

/// The broker keeps a change for ever, so a wrong name must be found before.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_with_a_wrong_name_can_be_corrected() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    cluster.name_counters("c1,c2,c3,c4,+c55");
    let coordinator = &mut cluster.coordinator(0).process;
    coordinator.terminate();
    coordinator.restart();
    wait::until("the reason in the log", async || {
        let log = coordinator.log();
        if log.contains("no counter has started with the last change") {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
    coordinator.terminate();
    cluster.name_counters("c1,c2,c3,c4,+c5");
    cluster.start_counter("c5", &[]);
    cluster.coordinator(0).process.restart();
    cluster.post_surely(0, &items("asd", 50, 50)).await;
    cluster.shows(0, "asd", 100, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_other_partition_settings_is_refused() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    let others = [
        Setup::beside(&cluster).counters(&COUNTERS),
        Setup::beside(&cluster).counters(&COUNTERS).partitions(8, 2),
        Setup::beside(&cluster).counters(&COUNTERS).partitions(4, 3),
        Setup::beside(&cluster)
            .counters(&["c1", "c2"])
            .partitions(4, 2),
    ];
    for other in others {
        let flags = other.division.clone();
        let mut other = Cluster::prepare(other);
        other.start_coordinators();
        // Without these settings, a counter would follow the cluster.
        if !flags.is_empty() {
            other.start_counter("c1", &[]);
        }
        for member in other.members().map(|(_, member)| member) {
            let status = member.process.wait();
            let log = member.process.log_tail();
            assert_eq!(status.code(), Some(1), "{flags:?}: {log}");
            assert!(log.contains("--partitions"), "{flags:?}: {log}");
        }
    }
    cluster.shows(0, "asd", 50, "consistency=strong").await;

    let mut whole = Cluster::start(Setup::new()).await;
    let mut other = Cluster::prepare(Setup::beside(&whole).partitions(2, 2));
    other.start_coordinators();
    let member = other.coordinator(0);
    assert_eq!(member.process.wait().code(), Some(1));
    assert!(member.process.log_tail().contains("has one partition"));
    whole.post_surely(0, &items("asd", 0, 5)).await;
    whole.shows(0, "asd", 5, "").await;
}

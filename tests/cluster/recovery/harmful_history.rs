//! Restores that meet voids, erasures and reopenings.
//!
//! Invariant: without `--adopt`, a restored counter takes no live item away and brings back no
//! former life of a tenant. No exact answer has a part of an erased tenant.

use std::path::Path;

use reqwest::Method;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, Node, items, run};
use crate::{lock_owner, wait};

const STRONG: &str = "consistency=strong";
pub(crate) const TWO_HISTORIES: &str = "has data from another source";

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

pub(crate) fn succeeds(args: &[&str]) {
    let ran = run(args);
    assert!(ran.status.success(), "{args:?}: {}", ran.stderr);
}

pub(crate) fn backup(url: &str, flags: &[&str]) -> TempDir {
    let dir = TempDir::new().expect("a directory");
    succeeds(&[&["backup", "--url", url, "--to", text(dir.path())], flags].concat());
    dir
}

fn erase(url: &str, words: &[&str]) {
    succeeds(&[&["erase", "--yes", "--url", url], words].concat());
}

async fn void(url: &str, http: &reqwest::Client, voids: &Value) {
    let request = http.request(Method::POST, format!("{url}/voids"));
    let answer = ApiResponse::of(request.json(voids)).await;
    assert_eq!(answer.status, 200, "{}", answer.text);
}

/// Makes the directory of a counter, in a cluster of `counters` with two replicas.
pub(crate) fn restore(cluster: &Cluster, from: &Path, name: &str, counters: &str) {
    let dir = cluster.data_dir(name);
    let args = ["restore", "--from", text(from), "--data-dir", text(&dir)];
    let flags = ["--name", name, "--counters", counters, "--replicas", "2"];
    succeeds(&[&args[..], &flags].concat());
}

/// Waits for the end of a counter, whose log must have all of `parts`.
#[track_caller]
pub(crate) fn is_refused(cluster: &mut Cluster, name: &str, parts: &[&str]) {
    let process = &mut cluster.counter(name).process;
    assert_eq!(process.wait().code(), Some(1));
    let log = process.log().replace("\\\"", "\"");
    for part in parts.iter().chain(&["Nothing was merged", "--adopt"]) {
        assert!(log.contains(part), "{part}: {}", process.log_tail());
    }
}

/// Waits until a counter has discarded its restored stores.
pub(crate) async fn discards(cluster: &mut Cluster, name: &str) {
    wait::until("a discarded store", async || {
        let log = cluster.counter(name).process.log();
        log.contains("the restored store is discarded").ok_or(log)
    })
    .await;
    cluster.wait_until_complete().await;
}

fn pair() -> Setup {
    Setup::new().counters(&["c1", "c2"]).partitions(2, 2)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_from_before_a_reopening_brings_nothing_back() {
    let mut node = Node::start(&["--partitions", "2"]);
    node.post(&items("wrong", 5_000, 500)).await;
    let without_marks = backup(node.url(), &[]);
    erase(node.url(), &["back"]);
    let with_mark = backup(node.url(), &[]);
    erase(node.url(), &["wrong", "back", "--reopen"]);
    for tenant in ["wrong", "back"] {
        node.post(&items(tenant, 0, 100)).await;
    }
    node.terminate();
    let mut cluster = Cluster::prepare(pair());
    restore(&cluster, node.data_dir(), "c1", "c1,c2");
    // The two arrive together, and the older one yields.
    restore(&cluster, without_marks.path(), "c2", "c1,c2");
    cluster.start_counters();
    cluster.start_coordinators();
    discards(&mut cluster, "c2").await;
    cluster.replicas_hold(200).await;
    cluster.destroy_disk("c2");
    restore(&cluster, with_mark.path(), "c2", "c1,c2");
    cluster.counter("c2").process.forget_log();
    cluster.counter("c2").process.restart();
    discards(&mut cluster, "c2").await;
    cluster.replicas_hold(200).await;
    for tenant in ["wrong", "back"] {
        cluster.shows(0, tenant, 100, STRONG).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletions_of_another_service_need_adopt() {
    // Each has one item, so some are only in the partition that the restored counter lacks.
    let small = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let setup = Setup::new().counters(&["c1", "c2", "c3", "c4"]);
    // It starts after the other service: the backup of a younger one is refused unjudged.
    let mut cluster = Cluster::prepare(setup.partitions(2, 2));
    let other = Node::start(&["--partitions", "2"]);
    erase(other.url(), &[&small[..], &["unused"]].concat());
    void(other.url(), &cluster.http, &items("asd", 50, 1_000)).await;
    let backup = backup(other.url(), &[]);
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.post_surely(0, &items("asd", 0, 100)).await;
    for tenant in small {
        cluster.post_surely(0, &items(tenant, 0, 1)).await;
    }
    // The coordinator's startup read needs both replicas, so it must pass before c1 goes.
    assert_eq!(cluster.exact_count(0, "asd", "").await, 100);
    let listed = cluster.replicas_hold(108).await;
    let own = listed.keys().find_map(|replica| replica.strip_prefix("c1"));
    let elsewhere = listed
        .keys()
        .filter(|replica| !replica.ends_with(own.expect("a replica")));
    let elsewhere = Vec::from_iter(elsewhere.map(|replica| &replica[..2]));

    cluster.destroy_disk("c1");
    restore(&cluster, backup.path(), "c1", "c1,c2,c3,c4");
    // Silence must not pass for emptiness.
    elsewhere
        .iter()
        .for_each(|name| cluster.counter(name).process.kill());
    let process = &mut cluster.counter("c1").process;
    process.restart();
    wait::until_blocking("a counter that waits", || {
        let log = process.log();
        log.contains("has run before").ok_or(log)
    });
    elsewhere
        .iter()
        .for_each(|name| cluster.counter(name).process.restart());
    is_refused(&mut cluster, "c1", &[TWO_HISTORIES]);
    assert_eq!(cluster.exact_count(0, "asd", "").await, 100);
    for tenant in small {
        assert_eq!(cluster.exact_count(0, tenant, "").await, 1);
    }

    let process = &mut cluster.counter("c1").process;
    process.command.arg("--adopt");
    process.restart();
    // The other partition waits for its part of the backup, so no answer is exact.
    wait::until("erasures in both partitions", async || {
        let listed = cluster.get(0, "/tenants?consistency=eventual").await;
        let tenants = listed.json["tenants"].as_array().map(Vec::len);
        (tenants == Some(1)).ok_or(listed.text)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_cluster_undoes_nothing() {
    let mut cluster = Cluster::start(pair()).await;
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    for tenant in ["asd", "early", "late"] {
        cluster.post_surely(0, &items(tenant, 0, 100)).await;
    }
    void(&url, &cluster.http, &items("asd", 80, 20)).await;
    erase(&url, &["early"]);
    let backup = backup(&url, &["--cluster-secret-file", &secret]);
    void(&url, &cluster.http, &items("asd", 60, 20)).await;
    erase(&url, &["late"]);
    succeeds(&["purge", "--url", &url]);
    cluster.destroy_disk("c1");
    restore(&cluster, backup.path(), "c1", "c1,c2");
    cluster.counter("c1").process.restart();
    discards(&mut cluster, "c1").await;
    cluster.shows(0, "asd", 60, STRONG).await;
    cluster.replicas_hold(60).await;
}

/// Two counters, not yet started, whose backup has the erasure of `left` only in partition 1.
async fn restored_from_a_torn_backup() -> Cluster {
    let node = Node::start(&["--partitions", "2"]);
    node.post(&items("left", 0, 1_000)).await;
    node.post(&items("asd", 0, 100)).await;
    let torn = backup(node.url(), &[]);
    erase(node.url(), &["left"]);
    let later = backup(node.url(), &[]);
    Cluster::copy_dir(&later.path().join("p1of2"), &torn.path().join("p1of2"));
    let cluster = Cluster::prepare(pair());
    for name in ["c1", "c2"] {
        restore(&cluster, torn.path(), name, "c1,c2");
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_completes_an_erasure_that_only_one_partition_has() {
    let mut cluster = restored_from_a_torn_backup().await;
    cluster.start_counters();
    cluster.start_coordinators();
    // The first exact answer.
    cluster.shows(0, "left", 0, "").await;
    cluster.replicas_hold(100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_waits_for_a_half_admitted_node_with_the_same_backup() {
    let mut cluster = restored_from_a_torn_backup().await;
    // This lock holds back the store of c2 that has the erasure.
    let lock = "headcount.p1of2.generation-lock.c2-p1";
    let _owner = lock_owner::hold(&cluster.amqp_url(), &[lock]).await;
    cluster.start_coordinators();
    for (name, logged) in [
        ("c2", "restored history has joined"),
        ("c1", "c2-p1 is joining with the same backup"),
    ] {
        let process = &cluster.start_counter(name, &[]).process;
        wait::until(logged, async || {
            let log = process.log();
            assert!(!log.contains("Nothing was merged"), "{log}");
            log.contains(logged).ok_or(log)
        })
        .await;
    }
    cluster.vhost.delete_queue(cluster.broker.node(0), lock);
    cluster.shows(0, "left", 0, "").await;
    cluster.replicas_hold(100).await;
}

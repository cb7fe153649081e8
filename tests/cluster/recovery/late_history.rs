//! Restores with a slip: counters start in the wrong order, or with the wrong backups.
//!
//! Invariant: once a restored counter has connected, no answer without its history is exact, and
//! nothing is lost that was acknowledged meanwhile.

use std::path::Path;

use super::harmful_history::{TWO_HISTORIES, is_refused};
use crate::cluster::{Cluster, Setup};
use crate::node::{Node, items, run};
use crate::tcp_proxy::TcpProxy;
use crate::wait;

const STRONG: &str = "consistency=strong";

/// Backs up a service with the items 0 to 399 of the tenant `asd`.
async fn backup(partitions: &str) -> tempfile::TempDir {
    let node = Node::start(&["--partitions", partitions]);
    node.post(&items("asd", 0, 400)).await;
    let dir = tempfile::tempdir().expect("a directory");
    let ran = run(&["backup", "--url", node.url(), "--to", text(dir.path())]);
    assert!(ran.status.success(), "{}", ran.stderr);
    dir
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Restores what a counter holds, or everything if there are no `flags` to say that.
fn restore(cluster: &Cluster, from: &Path, name: &str, flags: &[&str]) {
    let dir = cluster.data_dir(name);
    let args = ["restore", "--from", text(from), "--data-dir", text(&dir)];
    cluster.operate(&[&args, flags].concat());
}

fn restore_share(cluster: &Cluster, from: &Path, name: &str, replicas: &str) {
    let flags = [
        "--name",
        name,
        "--counters",
        "c1,c2,c3",
        "--replicas",
        replicas,
    ];
    restore(cluster, from, name, &flags);
}

/// Waits until a counter says that it is not restored.
async fn is_not_restored(cluster: &mut Cluster, name: &str) {
    wait::until("a counter that is not restored", async || {
        let listed = cluster.counters(0).await?;
        let own = listed
            .iter()
            .filter(|(replica, _)| replica.starts_with(name));
        let flagged = own.filter(|(_, status)| status["not_restored"] == true);
        let mut reasons = flagged.filter_map(|(_, status)| status["reason"].as_str());
        let is_told = reasons.any(|reason| reason.starts_with("not restored"));
        is_told.ok_or(format!("{listed:?}"))
    })
    .await;
}

fn waits_for_the_others(cluster: &mut Cluster, name: &str) {
    wait::until_blocking("a counter that waits", || {
        let log = cluster.counter(name).process.log();
        let is_told = log.contains("until all named counters have started once");
        is_told.ok_or(log)
    });
}

/// The cluster has taken posts without the backup, so the restored counter needs `--adopt`.
fn merges_on_request(cluster: &mut Cluster, name: &str) {
    is_refused(cluster, name, &[TWO_HISTORIES]);
    let process = &mut cluster.counter(name).process;
    process.command.arg("--adopt");
    process.restart();
}

fn door<'c>(cluster: &'c mut Cluster, name: &str) -> &'c TcpProxy {
    cluster.counter(name).door.as_ref().expect("a proxy")
}

/// Restored history arrives after the other counters have started empty. They must not answer as
/// exact without it.
#[tokio::test(flavor = "multi_thread")]
async fn empty_counters_wait_for_a_named_one_that_may_hold_the_history() {
    let backup = backup("1").await;
    let mut cluster = Cluster::prepare(Setup::new().coordinators(1));
    cluster.start_coordinators();
    cluster.start_counter("c2", &[]);
    cluster.start_counter("c3", &[]);
    cluster.post_surely(0, &items("asd", 390, 60)).await;
    waits_for_the_others(&mut cluster, "c2");
    cluster.shows_nothing_exactly("asd", 1_000).await;

    restore(&cluster, backup.path(), "c1", &[]);
    cluster.start_counter("c1", &[]);
    cluster.shows(0, "asd", 450, STRONG).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_history_is_required_even_while_its_counter_is_gone_again() {
    let backup = backup("1").await;
    let mut cluster = Cluster::start(Setup::new().coordinators(1)).await;
    cluster.post_surely(0, &items("asd", 390, 60)).await;
    // Nothing can know of the backup yet.
    assert_eq!(cluster.exact_count(0, "asd", STRONG).await, 60);

    cluster.destroy_disk("c1");
    restore(&cluster, backup.path(), "c1", &[]);
    door(&mut cluster, "c1").down();
    let process = &mut cluster.counter("c1").process;
    process.command.arg("--adopt");
    process.restart();
    is_not_restored(&mut cluster, "c2").await;
    is_not_restored(&mut cluster, "c3").await;
    cluster.counter("c1").process.kill();
    cluster.shows_nothing_exactly("asd", 500).await;
    cluster.post_surely(0, &items("asd", 450, 50)).await;

    door(&mut cluster, "c1").up();
    cluster.counter("c1").process.restart();
    cluster.shows(0, "asd", 500, STRONG).await;
    cluster.counter_holds("c3", 500).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_that_began_empty_are_restored_one_counter_after_the_other() {
    let backup = backup("4").await;
    let mut cluster = Cluster::start(Setup::new().coordinators(1).partitions(4, 2)).await;
    cluster.post_surely(0, &items("asd", 400, 50)).await;
    cluster.replicas_hold(50).await;
    cluster.destroy_disk("c1");
    restore_share(&cluster, backup.path(), "c1", "2");
    cluster.counter("c1").process.restart();
    merges_on_request(&mut cluster, "c1");
    // The first counter has only some of the partitions.
    is_not_restored(&mut cluster, "c2").await;
    wait::until("the replicas of c1", async || {
        let listed = cluster.counters(0).await?;
        let mut own = listed.iter().filter(|(name, _)| name.starts_with("c1"));
        let is_back = own.all(|(_, status)| {
            status["last_catch_up"].is_string() && status["state"] == "complete"
        });
        is_back.ok_or(format!("{listed:?}"))
    })
    .await;
    is_not_restored(&mut cluster, "c3").await;
    let path = format!("/items/asd/count?{STRONG}&timeout_ms=1000");
    assert_eq!(cluster.get(0, &path).await.status, 503);

    cluster.destroy_disk("c2");
    restore_share(&cluster, backup.path(), "c2", "2");
    cluster.counter("c2").process.restart();
    cluster.shows(0, "asd", 450, STRONG).await;
    cluster.replicas_hold(450).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_counter_brings_all_partitions_and_one_of_another_service_is_refused() {
    let (backup, other) = (backup("4").await, backup("4").await);
    let mut cluster = Cluster::prepare(Setup::new().coordinators(1).partitions(4, 3));
    cluster.start_coordinators();
    cluster.start_counter("c2", &[]);
    cluster.post_surely(0, &items("asd", 400, 50)).await;
    waits_for_the_others(&mut cluster, "c2");
    restore_share(&cluster, backup.path(), "c1", "3");
    cluster.start_counter("c1", &[]);
    cluster.shows(0, "asd", 450, STRONG).await;

    restore_share(&cluster, other.path(), "c3", "3");
    let process = &mut cluster.start_counter("c3", &["--adopt"]).process;
    assert!(!process.wait().success());
    assert!(process.log().contains("but others from another service"));
    cluster.shows(0, "asd", 450, STRONG).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_without_a_common_partition_notice_backups_of_two_services() {
    let (backup, other) = (backup("3").await, backup("3").await);
    let mut cluster = Cluster::prepare(Setup::new().coordinators(1).partitions(3, 1));
    cluster.start_coordinators();
    restore_share(&cluster, backup.path(), "c1", "1");
    restore_share(&cluster, other.path(), "c3", "1");
    for name in ["c1", "c2"] {
        cluster.start_counter(name, &[]);
    }
    is_not_restored(&mut cluster, "c2").await;
    cluster.wait_for_state("c1-p2", "complete").await;
    let process = &mut cluster.start_counter("c3", &[]).process;
    assert!(!process.wait().success());
    assert!(process.log().contains("but others from another service"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_takes_the_backup_of_another_service_only_on_request() {
    let mut cluster = Cluster::start(Setup::new().coordinators(1)).await;
    cluster.post_surely(0, &items("asd", 400, 50)).await;
    let other = backup("1").await;
    cluster.destroy_disk("c1");
    restore(&cluster, other.path(), "c1", &[]);
    // Silence must not pass for consent.
    for name in ["c2", "c3"] {
        cluster.counter(name).process.kill();
    }
    let process = &mut cluster.counter("c1").process;
    process.restart();
    wait::until_blocking("a counter that waits", || {
        let log = process.log();
        log.contains("waits for its cluster").ok_or(log)
    });
    for name in ["c2", "c3"] {
        cluster.counter(name).process.restart();
    }
    let process = &mut cluster.counter("c1").process;
    assert!(!process.wait().success());
    assert!(process.log().contains("but this cluster is the service"));
    assert_eq!(cluster.exact_count(0, "asd", STRONG).await, 50);

    let process = &mut cluster.counter("c1").process;
    process.command.arg("--adopt");
    process.restart();
    cluster.counter_holds("c2", 450).await;
}

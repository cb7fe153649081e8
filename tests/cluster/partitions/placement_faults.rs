//! Changes of the counters during which something else goes wrong, or that take a detour. Each
//! waits for replicas to retire, so only `cargo xtask test --all` runs them.
//!
//! Invariant: each does what docs/cluster/partitions.md tells an operator to do, and nothing else.

use super::moves::{replicas, restart, settles};
use super::placement::{placement, sees_through, setup, shows};
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::items;
use crate::wait;

const FIVE: [&str; 5] = ["c1", "c2", "c3", "c4", "c5"];

#[track_caller]
fn applies(cluster: &mut Cluster, words: &str) {
    let ran = placement(cluster, words);
    assert!(ran.status.success(), "{} {}", ran.stdout, ran.stderr);
}

/// A cluster under load that has begun to add `c5`, and its replicas before that.
async fn adding(setup: Setup) -> (Cluster, Load, Vec<String>) {
    let mut cluster = Cluster::start(setup.coordinators(2)).await;
    let mut load = Load::light(&cluster).await;
    let held = replicas(&mut cluster).await;
    cluster.start_counter("c5", &[]).process.url();
    load.flows().await;
    applies(&mut cluster, "apply --add c5 --yes");
    (cluster, load, held)
}

/// Waits until the first coordinator lists a replica that leaves. Returns its name.
async fn leaving(cluster: &mut Cluster) -> String {
    shows(cluster, "Retiring").await;
    wait::until("a replica that leaves", async || {
        let mut listed = cluster.counters(0).await?.into_iter();
        let found = listed.find(|(_, replica)| replica["moving"] == "leaving");
        found.map(|(name, _)| name).ok_or_else(String::new)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn every_process_is_killed_in_each_stage_of_a_change() {
    let followers = ["c1", "c2", "c3", "c4", "c5", "coordinator-1"];
    let (mut cluster, mut load, mut held) = adding(setup().followers(&followers)).await;
    let all = [&["c5", "coordinator-0"][..], &followers].concat();
    restart(&mut cluster, &mut load, &all).await;
    leaving(&mut cluster).await;
    restart(&mut cluster, &mut load, &all).await;
    settles(&mut cluster, &mut held, &FIVE).await;
    load.finish_at_coordinators(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn a_counter_that_joined_and_died_can_be_withdrawn() {
    let (mut cluster, mut load, _) = adding(setup()).await;
    leaving(&mut cluster).await;
    cluster.destroy_disk("c5");
    sees_through(&mut cluster, "revert --gone --yes").await;
    let held = replicas(&mut cluster).await;
    assert!(
        held.iter().all(|replica| !replica.starts_with("c5")),
        "{held:?}"
    );
    load.flows().await;
    load.finish_at_coordinators(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn a_counter_that_dies_during_a_change_is_removed() {
    let (mut cluster, mut load, _) = adding(setup()).await;
    let former = leaving(&mut cluster).await;
    cluster.destroy_disk(&former[..2]);
    let words = format!("apply --remove {} --gone --yes", &former[..2]);
    sees_through(&mut cluster, &words).await;
    assert_eq!(replicas(&mut cluster).await.len(), 8);
    load.flows().await;
    load.finish_at_coordinators(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn a_disk_is_lost_during_a_change() {
    let (mut cluster, mut load, mut held) = adding(setup().followers(&FIVE)).await;
    let former = leaving(&mut cluster).await;
    cluster.destroy_disk(&former[..2]);
    cluster.counter(&former[..2]).process.restart();
    wait::until("complete replicas beside the lost one", async || {
        let mut listed = cluster.counters(0).await?;
        listed.retain(|_, replica| replica["state"] != "complete");
        let is_only = listed.keys().eq([&former]);
        is_only.ok_or(format!("{listed:?}"))
    })
    .await;
    let prefix = format!("headcount.{}of4", &former[3..]);
    let url = cluster.amqp_url();
    let flags = ["--prefix", &prefix, "--amqp-url", &url, "--yes"];
    let secret = ["--cluster-secret-file", &cluster.secret()];
    cluster.operate(&[&["remove-counter", &former][..], &flags, &secret].concat());
    settles(&mut cluster, &mut held, &FIVE).await;
    load.flows().await;
    load.finish_at_coordinators(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn the_broker_is_replaced_during_a_change() {
    let (mut cluster, load, mut held) = adding(setup().followers(&FIVE)).await;
    leaving(&mut cluster).await;
    load.finish_at_coordinators(&mut cluster).await;
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    cluster.shows(0, "asd", 50, "consistency=strong").await;
    cluster.vhost.delete(cluster.broker.node(0));
    cluster.vhost.create(cluster.broker.node(0));
    for name in FIVE {
        cluster.wait_for_state(name, "incomplete").await;
    }
    cluster.post_surely(1, &items("asd", 50, 50)).await;
    cluster.accept_loss();
    settles(&mut cluster, &mut held, &FIVE).await;
    cluster.shows(0, "asd", 100, "consistency=strong").await;
}

/// From the setting to a file on one coordinator and to none on the other nodes, one by one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn a_cluster_migrates_from_flags_to_one_counters_file() {
    let mut setup = setup().coordinators(2).followers(&["c5"]);
    setup.counters_file = false;
    let mut cluster = Cluster::start(setup).await;
    let mut load = Load::light(&cluster).await;
    let mut held = replicas(&mut cluster).await;
    let file = cluster.counters_file();
    std::fs::write(&file, "c1,c2,c3,c4").expect("written");
    let with_file = ["--counters-file".as_ref(), file.as_os_str()];
    cluster.replace_flag("coordinator-0", "--counters", &with_file);
    for name in ["coordinator-1", "c1", "c2", "c3", "c4"] {
        load.flows().await;
        cluster.replace_flag(name, "--counters", &[]);
    }
    cluster.start_counter("c5", &[]);
    cluster.wait_for_state("c4", "complete").await;
    sees_through(&mut cluster, "apply --add c5 --wait --yes").await;
    settles(&mut cluster, &mut held, &FIVE).await;
    load.finish_at_coordinators(&mut cluster).await;
}

//! The procedures of docs/cluster/restoring.md and docs/cluster/repairs.md in a cluster in which
//! no counter holds every partition.
//!
//! Invariant: after each, the bill is exact and `status` is content. A loss is accepted only where
//! the manual says so.

use std::fs;

use serde_json::Value;

use super::procedures::{back_up_all, restore};
use crate::cluster::{Cluster, Setup};
use crate::kinds::{self, bill};
use crate::node::{items, run};
use crate::wait;

const NAMES: [&str; 3] = ["c1", "c2", "c3"];

/// Three counters, each with two of three partitions.
struct Shares {
    cluster: Cluster,
    url: String,
    /// The items of the tenant that is billed.
    items: u64,
}

impl Shares {
    async fn start() -> Self {
        let mut cluster = Cluster::start(Setup::new().partitions(3, 2)).await;
        let url = cluster.coordinator(0).process.url();
        kinds::post_base(&cluster.http, &url).await;
        Self {
            cluster,
            url,
            items: 100,
        }
    }

    async fn post(&mut self) {
        let more = items("counted", self.items, 30);
        self.cluster.post_surely(0, &more).await;
        self.items += 30;
    }

    async fn is_well(&mut self) {
        self.cluster.replicas_hold(self.items).await;
        self.post().await;
        let expected: [Value; 4] = [self.items.into(), 0.into(), "1000".into(), Value::Null];
        assert_eq!(bill(&self.cluster.http, &self.url).await, expected);
        wait::until("a healthy status", async || {
            let ran = run(&["status", "--url", &self.url]);
            ran.status.success().ok_or(ran.stdout)
        })
        .await;
    }

    /// Repeats the command while a counter is not ready for it, as the manual says.
    async fn accept_loss(&mut self) {
        let secret = self.cluster.secret();
        let command = ["accept-loss", "--yes", "--cluster-secret-file", &secret];
        wait::until("complete replicas", async || {
            let ran = run(&[&command[..], &["--url", &self.url]].concat());
            let replicas = self.cluster.counters(0).await?;
            let are_complete = replicas
                .values()
                .all(|replica| replica["state"] == "complete");
            let is_over = are_complete && ran.status.success();
            is_over.ok_or(ran.stdout + &ran.stderr)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_counter_is_restored_and_nothing_is_lost() {
    let mut shares = Shares::start().await;
    let to = shares.cluster.data_dir("backup").display().to_string();
    back_up_all(&mut shares.cluster, &to);
    let status = run(&["status", "--url", &shares.url]).stdout;
    assert!(status.contains("last backup: "), "{status}");
    shares.post().await;
    let cluster = &mut shares.cluster;
    cluster.counter("c3").process.terminate();
    fs::rename(cluster.data_dir("c3"), cluster.data_dir("aside")).expect("moved");
    restore(cluster, &to, "c3");
    cluster.counter("c3").process.restart();
    shares.is_well().await;
    // Its partitions come from other stores now, and the same history.
    shares.cluster.counter("c1").process.kill();
    back_up_all(&mut shares.cluster, &to);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_counter_is_repaired_in_each_way() {
    let mut shares = Shares::start().await;
    shares.cluster.destroy_disk("c1");
    shares.cluster.counter("c1").process.restart();
    shares.is_well().await;

    // An older copy of its directory.
    let [dir, copy] = ["c2", "copy"].map(|name| shares.cluster.data_dir(name));
    for (from, to) in [(&dir, &copy), (&copy, &dir)] {
        shares.cluster.counter("c2").process.terminate();
        Cluster::copy_dir(from, to);
        shares.cluster.counter("c2").process.restart();
        shares.is_well().await;
    }

    // A full disk that cannot grow.
    let replicas = shares.cluster.replicas_hold(shares.items).await;
    shares.cluster.destroy_disk("c3");
    shares.post().await;
    let url = shares.cluster.amqp_url();
    for (name, replica) in replicas.iter().filter(|(name, _)| name.starts_with("c3")) {
        let prefix = format!("headcount.p{}of3", replica["partition"]);
        let remake = ["remake-queue", "--force", "--yes", "--amqp-url", &url];
        let args = [&remake[..], &["--name", name, "--prefix", &prefix]].concat();
        shares.cluster.operate(&args);
    }
    shares.cluster.counter("c3").process.restart();
    shares.is_well().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_is_replaced_and_then_all_disks_are_lost() {
    let mut shares = Shares::start().await;
    shares.is_well().await;
    shares.cluster.replicas_hold(shares.items).await;
    let cluster = &shares.cluster;
    cluster.vhost.delete(cluster.broker.node(0));
    cluster.vhost.create(cluster.broker.node(0));
    shares.cluster.wait_for_state("c1", "incomplete").await;
    shares.accept_loss().await;
    shares.is_well().await;

    shares.cluster.replicas_hold(shares.items).await;
    for name in NAMES {
        shares.cluster.destroy_disk(name);
    }
    for name in NAMES {
        shares.cluster.counter(name).process.restart();
    }
    shares.cluster.wait_for_state("c1", "incomplete").await;
    shares.accept_loss().await;
    kinds::post_base(&shares.cluster.http, &shares.url).await;
    let again = items("counted", 0, shares.items);
    shares.cluster.post_surely(0, &again).await;
    shares.is_well().await;
}

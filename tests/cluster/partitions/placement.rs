//! `headcount placement`: counters join and leave a cluster whose nodes follow a file.
//!
//! Invariant: no node restarts unless a test says so, no item is lost or doubled, and every exact
//! answer is within its bounds.

use std::process::Command;

use super::moves::{MOVED_MAX, Prober, replicas, restart, settles};
use crate::cluster::{Cluster, Setup};
use crate::invariant_checker::Load;
use crate::node::{headcount, items};
use crate::operations::status::status;
use crate::process::{self, Process, Ran};
use crate::wait;

const PARTITIONS: u16 = 4;

/// The status of a cluster that waits for a counter to join.
const AWAITED: [&str; 3] = [
    "accepts posts: yes",
    "answers exactly: yes",
    "-1 move: it is joining, but has not been heard",
];

pub fn setup() -> Setup {
    super::setup().counters_file()
}

/// The command `placement` with these words, and the settings of the cluster as variables.
fn command(cluster: &mut Cluster, words: &str) -> Command {
    let mut command = headcount();
    command.arg("placement").args(words.split(' '));
    command.env("HEADCOUNT_PARTITIONS", PARTITIONS.to_string());
    command.env("HEADCOUNT_REPLICAS", "2");
    command.env("HEADCOUNT_COUNTERS_FILE", cluster.counters_file());
    command.env("HEADCOUNT_URL", cluster.coordinator(0).process.url());
    command.env("HEADCOUNT_AMQP_URL", cluster.amqp_url());
    command.env("HEADCOUNT_CLUSTER_SECRET_FILE", cluster.secret());
    command
}

pub fn placement(cluster: &mut Cluster, words: &str) -> Ran {
    process::run(&mut command(cluster, words), "")
}

#[track_caller]
fn is_refused(cluster: &mut Cluster, words: &str, why: &str) {
    let before = std::fs::read(cluster.counters_file()).expect("read");
    let ran = placement(cluster, words);
    assert!(!ran.status.success(), "{}", ran.stdout);
    assert!(ran.stderr.contains(why), "{}", ran.stderr);
    assert_eq!(std::fs::read(cluster.counters_file()).ok(), Some(before));
}

/// Runs a command that waits for the end of a change.
pub async fn sees_through(cluster: &mut Cluster, words: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let mut running = Process::start("placement", command(cluster, words), dir.path());
    let ended = async || running.ended().ok_or_else(|| running.output());
    let status = wait::until_within("the end of a change", MOVED_MAX, ended).await;
    assert!(status.success(), "{}", running.log_tail());
    eprint!("{}", running.output());
    assert!(placement(cluster, "status").status.success());
}

pub async fn shows(cluster: &mut Cluster, part: &str) {
    wait::until(part, async || match placement(cluster, "status").stdout {
        shown if shown.contains(part) => Ok(()),
        shown => Err(shown),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_adds_a_counter_and_one_replaces_a_dead_one() {
    let _turn = super::BUSY.lock().await;
    let setup = setup().followers(&["c3", "c4", "c5", "coordinator-1"]);
    let mut cluster = Cluster::start(setup.coordinators(2)).await;
    let mut load = Load::light(&cluster).await;
    let mut held = replicas(&mut cluster).await;
    let prober = Prober::start(&mut cluster, &mut load).await;
    let url = cluster.start_counter("c5", &[]).process.url();
    let ready = cluster.http.get(format!("{url}/readyz")).send().await;
    assert_eq!(ready.expect("it answers").status(), 503);
    is_refused(&mut cluster, "apply --add c5", "Nothing was changed");
    sees_through(&mut cluster, "apply --add c5 --wait --yes").await;
    settles(&mut cluster, &mut held, &["c1", "c2", "c3", "c4", "c5"]).await;
    load.flows().await;

    is_refused(&mut cluster, "apply --remove c2 --gone --yes", "c2 runs");
    let dead = held.iter().find(|name| name.starts_with("c2-p")).cloned();
    let dead = dead.expect("a replica");
    cluster.destroy_disk("c2");
    is_refused(&mut cluster, "apply --remove c2 --yes", "add --gone");
    let partition = &dead["c2-p".len()..];
    let queue = format!("headcount.p{partition}of{PARTITIONS}.items.0.{dead}");
    assert!(cluster.vhost.has_queue(cluster.broker.node(0), &queue));
    sees_through(&mut cluster, "apply --remove c2 --gone --yes").await;
    assert!(!cluster.vhost.has_queue(cluster.broker.node(0), &queue));
    settles(&mut cluster, &mut held, &["c1", "c3", "c4", "c5"]).await;
    prober
        .end("a counter joined, and a dead one was replaced")
        .await;

    // What the nodes run by now is what they run after a restart.
    for (_, member) in cluster.members().filter(|(name, _)| name != "c2") {
        assert!(member.process.terminate().success());
        member.process.restart();
        member.process.url();
    }
    load.flows().await;
    assert_eq!(replicas(&mut cluster).await, held);
    load.finish_at_coordinators(&mut cluster).await;
}

/// A coordinator that starts with such a change goes on with the counters before it.
#[tokio::test(flavor = "multi_thread")]
async fn a_counter_that_never_comes_can_be_withdrawn() {
    let mut cluster = Cluster::start(setup().coordinators(2)).await;
    let mut load = Load::light(&cluster).await;
    let applied = placement(&mut cluster, "apply --add typo --yes");
    assert!(applied.status.success(), "{}", applied.stderr);
    shows(&mut cluster, "typo must run").await;
    is_refused(&mut cluster, "apply --add c5 --yes", "typo must run");
    status(&mut cluster, &AWAITED, false);
    restart(&mut cluster, &mut load, &["coordinator-0", "coordinator-1"]).await;
    status(&mut cluster, &AWAITED, false);
    load.flows().await;
    assert!(placement(&mut cluster, "revert --yes").status.success());
    is_refused(&mut cluster, "revert --yes", "has taken back +typo already");
    shows(&mut cluster, "Retiring").await;
    load.flows().await;
    load.finish_at_coordinators(&mut cluster).await;
}

/// Silent replicas may have ended after a change that the broker has forgotten.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_postponed_only_for_replicas_that_run_and_until_its_counter_comes() {
    const FOUNDERS: [&str; 4] = ["c1", "c2", "c3", "c4"];
    let mut cluster = Cluster::start(setup()).await;
    cluster.post_surely(0, &items("asd", 0, 50)).await;
    let applied = placement(&mut cluster, "apply --add c5 --yes");
    assert!(applied.status.success(), "{}", applied.stderr);
    for name in FOUNDERS {
        cluster.counter(name).process.kill();
    }
    let down = [
        "deliveries for partitions 0, 1, 2, 3.",
        "partition 3: down (c",
    ];
    status(&mut cluster, &down, false);
    cluster.coordinator(0).process.kill();
    cluster.coordinator(0).process.restart();
    let refused = ["accepts posts: NO", "or those that give them up"];
    status(&mut cluster, &refused, false);
    for name in FOUNDERS {
        cluster.counter(name).process.restart();
    }
    status(&mut cluster, &AWAITED, false);
    cluster.post_surely(0, &items("asd", 50, 50)).await;
    cluster.start_counter("c5", &[]);
    cluster.post_surely(0, &items("asd", 100, 50)).await;
    shows(&mut cluster, "Retiring").await;
    let count = cluster.exact_count(0, "asd", "consistency=strong");
    assert_eq!(count.await, 150);
}

/// The broker keeps a change as soon as one coordinator has it. One that lacks it could not declare
/// a missing queue. And the queue of a dead replica grows, so it must be listed.
#[tokio::test(flavor = "multi_thread")]
async fn coordinators_follow_one_that_has_switched_and_list_dead_replicas() {
    let mut cluster = Cluster::start(setup().coordinators(2)).await;
    let before = replicas(&mut cluster).await;
    // Without their doors, no replica can catch up.
    for (_, member) in cluster.members() {
        member.door.iter().for_each(|door| door.down());
    }
    cluster.counter("c2").process.kill();
    let applied = placement(&mut cluster, "apply --remove c2 --force --yes");
    assert!(applied.status.success(), "{}", applied.stderr);
    cluster.coordinator(1).process.kill();
    cluster.coordinator(1).process.restart();
    for coordinator in [1, 0] {
        wait::until("replicas of c2 that leave", async || {
            let listed = cluster.counters(coordinator).await?;
            let leaves = |name| {
                listed
                    .get(name)
                    .is_some_and(|replica| replica["moving"] == "leaving")
            };
            let mut dead = before.iter().filter(|name| name.starts_with("c2-"));
            dead.all(leaves).ok_or(format!("{listed:?}"))
        })
        .await;
    }
}

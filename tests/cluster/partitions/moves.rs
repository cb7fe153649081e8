//! Partitions that move to a new counter and from a leaving one, while every process is killed.
//!
//! Invariant: no item is lost or doubled, and every exact answer is within its bounds.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::setup;
use crate::cluster::Cluster;
use crate::invariant_checker::Load;
use crate::node::{ApiResponse, run};
use crate::wait;
use headcount_testkit::browser::Browser;

/// The longest that a change of the counters may take.
pub const MOVED_MAX: Duration = Duration::from_secs(240);

/// Kills nodes one after the other and starts them again, under a load that goes on.
pub async fn restart(cluster: &mut Cluster, load: &mut Load, names: &[&str]) {
    for name in names {
        let member = cluster.members().find(|(member, _)| member == name);
        let (_, member) = member.expect("a node");
        member.process.kill();
        member.process.restart();
        // The load does not wait for a counter, and the next one must not be away with it.
        member.process.url();
        load.flows().await;
    }
}

/// Waits until only these counters hold partitions, and all replicas are complete. Checks
/// how many of them are not among those `before`.
pub async fn settles(cluster: &mut Cluster, before: &mut Vec<String>, names: &[&str]) {
    for coordinator in 0..2 {
        wait::until_within("partitions that have moved", MOVED_MAX, async || {
            let listed = cluster.counters(coordinator).await?;
            let is_right = |(listed, replica): (&String, &Value)| {
                let is_named = names
                    .iter()
                    .any(|name| listed.starts_with(&format!("{name}-")));
                is_named && replica["state"] == "complete"
            };
            if listed.len() == 8 && listed.iter().all(is_right) {
                Ok(())
            } else {
                Err(format!("{listed:?}"))
            }
        })
        .await;
    }
    let now = replicas(cluster).await;
    let moved = now.iter().filter(|name| !before.contains(name)).count();
    eprintln!("{moved} of {} replicas moved", now.len());
    assert!((1..=2).contains(&moved), "{before:?}, then {now:?}");
    *before = now;
}

pub async fn replicas(cluster: &mut Cluster) -> Vec<String> {
    let listed = cluster.counters(0).await.expect("they are listed");
    listed.into_keys().collect()
}

/// A client of the first coordinator that posts and reads, and notes for how long it was refused.
pub struct Prober {
    is_done: Arc<AtomicBool>,
    client: JoinHandle<Duration>,
}

impl Prober {
    pub async fn start(cluster: &mut Cluster, load: &mut Load) -> Self {
        while cluster.exact_count(0, "t000", "").await == 0 {
            load.flows().await;
        }
        let url = cluster.coordinator(0).process.url();
        let http = cluster.http.clone();
        let is_done = Arc::new(AtomicBool::new(false));
        let is_asked_to_end = Arc::clone(&is_done);
        let client = tokio::spawn(async move {
            let mut longest = Duration::ZERO;
            let mut served = Instant::now();
            while !is_asked_to_end.load(Ordering::SeqCst) {
                // The load has posted this item before, so its ledger stays right.
                let item = json!({"tenant": "t000", "id": "i0"});
                let posted = ApiResponse::of(http.post(format!("{url}/items")).json(&item)).await;
                let read = ApiResponse::of(http.get(format!("{url}/items/t000/count"))).await;
                longest = longest.max(served.elapsed());
                if posted.status == 200 && read.json["exact"] == true {
                    served = Instant::now();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            longest
        });
        Self { is_done, client }
    }

    /// Only the long form checks the time, which depends on the machine.
    pub async fn end(self, what: &str) {
        const REFUSED_MAX: Duration = Duration::from_secs(2);
        self.is_done.store(true, Ordering::SeqCst);
        let longest = self.client.await.expect("the coordinator answered");
        eprintln!("{what}: at most {longest:?} from one post and exact read to the next");
        assert!(longest <= REFUSED_MAX || !wait::long(), "{longest:?}");
    }
}

/// Kills each of these counters in turn, while a client posts and reads.
async fn restart_counters(cluster: &mut Cluster, load: &mut Load, names: &[&str]) {
    let prober = Prober::start(cluster, load).await;
    restart(cluster, load, names).await;
    prober.end(&format!("{names:?} killed")).await;
}

/// Waits until the coordinator lists one moving replica, which moves this `way`. Then `status` and
/// the dashboard must show it. Returns its partition.
async fn shows_move(cluster: &mut Cluster, way: &str) -> Value {
    let (name, partition) = wait::until("one replica that moves", async || {
        let mut listed = cluster.counters(0).await?;
        listed.retain(|_, replica| !replica["moving"].is_null());
        match listed.pop_first() {
            Some((name, replica)) if listed.is_empty() && replica["moving"] == way => {
                Ok((name, replica["partition"].clone()))
            }
            first => Err(format!("{first:?}, {listed:?}")),
        }
    })
    .await;
    let url = cluster.coordinator(0).process.url();
    let status = run(&["status", "--url", &url]).stdout;
    let note = format!("{name} move: it is {way}");
    assert!(status.contains(&note), "{status}");
    let (counter, _) = name.split_once('-').expect("the name of a replica");
    Browser::start("move", &[&url, counter, way, &partition.to_string()]).expect("ok");
    partition
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_which_replica_joins_and_which_leaves() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.wait_until_complete().await;
    cluster.name_counters("c1,c2,c3,c4,+c5");
    cluster.start_counter("c5", &[]);
    let partition = shows_move(&mut cluster, "joining").await;
    cluster.coordinator(0).process.terminate();
    cluster.coordinator(0).process.restart();
    assert_eq!(shows_move(&mut cluster, "leaving").await, partition);
}

fn directories(data_dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(data_dir).expect("listed");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.is_dir()).collect()
}

/// In any order of restarts: a replica runs until those that follow it have everything.
#[tokio::test(flavor = "multi_thread")]
async fn counters_join_and_leave_under_load() {
    const COORDINATORS: [&str; 2] = ["coordinator-0", "coordinator-1"];
    let _turn = super::BUSY.lock().await;
    let mut cluster = Cluster::start(setup().coordinators(2)).await;
    let mut load = Load::light(&cluster).await;
    let mut held = replicas(&mut cluster).await;
    cluster.name_counters("c1,c2,c3,c4,+c5");
    restart_counters(&mut cluster, &mut load, &["c1", "c2"]).await;
    cluster.start_counter("c5", &[]);
    restart(&mut cluster, &mut load, &COORDINATORS).await;
    restart_counters(&mut cluster, &mut load, &["c5", "c3", "c4"]).await;
    settles(&mut cluster, &mut held, &["c1", "c2", "c3", "c4", "c5"]).await;
    load.flows().await;

    let former = directories(&cluster.data_dir("c2"))
        .pop()
        .expect("a replica");
    cluster.name_counters("c1,c2,c3,c4,+c5,-c2");
    restart_counters(&mut cluster, &mut load, &["c5", "c4", "c3", "c1"]).await;
    restart(&mut cluster, &mut load, &COORDINATORS).await;
    restart_counters(&mut cluster, &mut load, &["c2"]).await;
    settles(&mut cluster, &mut held, &["c1", "c3", "c4", "c5"]).await;
    let member = cluster.counter("c2");
    // Coordinators forget a replica when its queue is deleted. Its directory goes after that.
    wait::until("a counter without replicas", async || {
        let left = directories(&member.data_dir);
        left.is_empty().ok_or(left)
    })
    .await;
    member.process.terminate();
    // What a crash leaves while the replica is deleted.
    let ended = former.with_extension("ended");
    fs::create_dir(&ended).expect("made");
    member.process.restart();
    wait::until("the rest of a replica that ended", async || {
        if ended.exists() {
            Err("it is still there")
        } else {
            Ok(())
        }
    })
    .await;
    member.process.terminate();
    member.process.restart();
    assert_eq!(member.process.wait().code(), Some(2));
    assert!(member.process.log_tail().contains("has left the cluster"));
    load.flows().await;
    load.finish_at_coordinators(&mut cluster).await;

    // A coordinator with the former setting would not publish to those that hold the items now.
    cluster.name_counters("c1,c2,c3,c4,+c5");
    let member = cluster.coordinator(0);
    member.process.terminate();
    member.process.restart();
    assert_eq!(member.process.wait().code(), Some(1));
    assert!(
        member
            .process
            .log_tail()
            .contains("append the later changes")
    );
}

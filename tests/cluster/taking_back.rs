//! Voids and erasure through RabbitMQ. During a move, snapshots carry both, a purge includes the
//! leaving and the joining replicas, and a new replica is backed up only beside a complete old one.
//!
//! Invariant: whichever counter answers exactly, nothing that was taken back returns.

use std::path::{Path, PathBuf};

use headcount_model::ItemHash;
use reqwest::Method;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, Node, items};
use crate::partitions::placement;
use crate::wait;

/// The first id that only the erased tenant has.
const ONLY_GONE: u64 = 1_000;

/// Sends a request to a coordinator until its answer is as `wanted`.
async fn send_until(
    cluster: &mut Cluster,
    coordinator: usize,
    method: Method,
    path: &str,
    body: Option<Value>,
    wanted: impl Fn(&ApiResponse) -> bool,
) -> ApiResponse {
    let url = format!("{}{path}", cluster.coordinator(coordinator).process.url());
    wait::until(path, async || {
        let request = cluster.http.request(method.clone(), &url);
        let answer = ApiResponse::of(
            body.iter()
                .fold(request, |request, body| request.json(body)),
        )
        .await;
        if wanted(&answer) {
            Ok(answer)
        } else {
            Err(answer.text)
        }
    })
    .await
}

async fn post_both(cluster: &mut Cluster) {
    cluster.post_surely(0, &items("asd", 0, 100)).await;
    cluster.post_surely(0, &items("gone", ONLY_GONE, 100)).await;
}

/// Leaves the first 60 items of `asd`. Some of the voids come before their items.
async fn take_back(cluster: &mut Cluster) {
    let is_done = |response: &ApiResponse| response.status == 200;
    let voids = Some(items("asd", 60, 50));
    send_until(cluster, 0, Method::POST, "/voids", voids, is_done).await;
    send_until(cluster, 0, Method::DELETE, "/tenants/gone", None, is_done).await;
}

/// Retries all items late, and checks that none comes back.
async fn stays_taken_back(cluster: &mut Cluster, coordinator: usize) {
    let late = Some(items("gone", ONLY_GONE, 100));
    let is_refused = |response: &ApiResponse| response.status == 422;
    send_until(
        cluster,
        coordinator,
        Method::POST,
        "/items",
        late,
        is_refused,
    )
    .await;
    cluster
        .post_surely(coordinator, &items("asd", 0, 110))
        .await;
    cluster.shows(coordinator, "asd", 60, "").await;
    cluster.shows(coordinator, "gone", 0, "").await;
    for (path, flag) in [
        ("/items/gone/count", "erased"),
        ("/items/asd/ids/60", "voided"),
    ] {
        let is_exact = |response: &ApiResponse| response.json["exact"] == true;
        let read = send_until(cluster, coordinator, Method::GET, path, None, is_exact).await;
        assert_eq!(read.json[flag], true, "{}", read.text);
    }
}

/// Whether a file of a store has the hash of an id.
fn has_hash(dir: &Path, id: u64) -> bool {
    let hash = ItemHash::of_id(&id.to_string()).0;
    let files = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut contents = files.filter_map(|path| std::fs::read(path).ok());
    contents.any(|bytes| bytes.windows(hash.len()).any(|window| window == hash))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_from_an_older_copy_brings_nothing_back_and_is_purged() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1", "c2"]).coordinators(2)).await;
    let dir = cluster.data_dir("c1");
    let copy = cluster.data_dir("copy-of-c1");
    post_both(&mut cluster).await;
    cluster.counter_holds("c1", 200).await;
    cluster.counter("c1").process.terminate();
    Cluster::copy_dir(&dir, &copy);
    cluster.counter("c1").process.restart();
    take_back(&mut cluster).await;
    cluster.counter_holds("c1", 60).await;
    cluster.counter("c1").process.terminate();
    Cluster::copy_dir(&copy, &dir);
    cluster.counter("c1").process.restart();
    stays_taken_back(&mut cluster, 1).await;
    cluster.counter_holds("c1", 60).await;
    cluster.wait_until_complete().await;
    cluster.counter("c2").process.kill();
    stays_taken_back(&mut cluster, 0).await;

    assert!(has_hash(&dir, ONLY_GONE));
    let is_begun = |response: &ApiResponse| {
        response.status == 200 && response.json["counters"][0]["problem"].is_null()
    };
    let begun = send_until(&mut cluster, 0, Method::POST, "/purge", None, is_begun).await;
    assert!(
        begun.json["counters"][1]["problem"].is_string(),
        "c2 is down"
    );
    let done = json!({"name": "c1", "running": false, "keys_left": 0});
    let is_done = |response: &ApiResponse| response.json["counters"][0] == done;
    send_until(&mut cluster, 0, Method::GET, "/purge", None, is_done).await;
    assert!(!has_hash(&dir, ONLY_GONE) && has_hash(&dir, 0));
    let reopen = "/tenants/gone/reopen";
    let refused = send_until(&mut cluster, 0, Method::POST, reopen, None, |_| true).await;
    refused.assert_problem(409, "in-cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_succeeds_only_once_every_live_coordinator_refuses_the_tenant() {
    let setup = Setup::new().counters(&["c1"]).coordinators(2).patient();
    let mut cluster = Cluster::start(setup).await;
    let is_done = |response: &ApiResponse| response.status == 200;
    // Now the other coordinator cannot learn of erasures from a counter.
    cluster.counter("c1").process.kill();
    let path = "/tenants/single-spends";
    send_until(&mut cluster, 0, Method::DELETE, path, None, is_done).await;
    let late = Some(items("single-spends", 0, 1));
    let post = send_until(&mut cluster, 1, Method::POST, "/items", late, |_| true).await;
    assert_eq!(post.status, 422, "{}", post.text);
    let spend = cluster.spend(1, "late").await;
    assert_eq!(spend.status, 422, "{}", spend.text);

    let other = cluster.coordinator(1).process.url();
    cluster.coordinator(1).process.kill();
    let path = "/tenants/gone";
    let untold = send_until(&mut cluster, 0, Method::DELETE, path, None, |_| true).await;
    untold.assert_problem(503, "outcome-unknown");
    assert!(untold.text.contains(&other), "{}", untold.text);
    send_until(&mut cluster, 0, Method::DELETE, path, None, is_done).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_voids_and_marks() {
    let mut cluster = Cluster::start(placement::setup()).await;
    post_both(&mut cluster).await;
    take_back(&mut cluster).await;
    cluster.start_counter("c5", &[]);
    let applied = placement::placement(&mut cluster, "apply --add c5 --yes");
    assert!(applied.status.success(), "{}", applied.stderr);
    placement::shows(&mut cluster, "Retiring").await;
    let url = cluster.coordinator(0).process.url();
    let secret = cluster.secret();
    let [backup, restored] = ["backup", "restored"].map(|name| cluster.data_dir(name));
    let [to, data_dir] = [&backup, &restored].map(|path| path.to_str().expect("UTF-8"));
    let signed = ["--url", &url, "--cluster-secret-file", &secret];
    cluster.operate(&[&["backup", "--to", to][..], &signed].concat());
    cluster.operate(&["purge", "--url", &url]);
    cluster.operate(&["restore", "--from", to, "--data-dir", data_dir]);
    let node = Node::start_in(&restored, &["--partitions", "4"]);
    assert_eq!((node.count("asd").await, node.count("gone").await), (60, 0));
    placement::sees_through(&mut cluster, "apply --add c5 --wait --yes").await;
    for name in cluster.running() {
        let stores = std::fs::read_dir(cluster.data_dir(&name)).unwrap();
        let mut stores = stores
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_dir());
        let has_any = |dir: PathBuf| {
            (0..100)
                .step_by(10)
                .any(|id| has_hash(&dir, ONLY_GONE + id))
        };
        assert!(!stores.any(has_any), "{name} is purged");
    }
    cluster.coordinator(0).process.kill();
    cluster.coordinator(0).process.restart();
    stays_taken_back(&mut cluster, 0).await;
    cluster.replicas_hold(60).await;
}

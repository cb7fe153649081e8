//! The id by which clients tell their cluster from another service at the same address.
//!
//! Invariant: an id that a cluster has sent stays valid there, and counts nowhere else.

use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, items};
use crate::wait;

const NAMES: [&str; 2] = ["c1", "c2"];

async fn id_of(cluster: &mut Cluster) -> String {
    wait::until("the id of the service", async || {
        let posted = cluster.post_surely(0, &items("asd", 0, 1)).await;
        let id = posted.headers.get("headcount-service").ok_or(posted.text)?;
        Ok::<_, String>(id.to_str().unwrap().to_owned())
    })
    .await
}

async fn post_for(cluster: &mut Cluster, service: &str, first: u64) -> u16 {
    let url = cluster.coordinator(0).process.url();
    let post = reqwest::Client::new().post(format!("{url}/items?service={service}"));
    let posted = ApiResponse::of(post.json(&items("asd", first, 1))).await;
    posted.status.as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_keeps_its_id_through_restarts_and_a_lost_disk() {
    let mut cluster = Cluster::start(Setup::new().counters(&NAMES)).await;
    let id = id_of(&mut cluster).await;
    let other = "1".repeat(32);
    assert_eq!(post_for(&mut cluster, &other, 8).await, 409);
    for name in NAMES {
        cluster.counter_holds(name, 1).await;
        cluster.counter(name).process.terminate();
    }
    assert_eq!(post_for(&mut cluster, &id, 1).await, 200);

    cluster.coordinator(0).process.terminate();
    cluster.coordinator(0).process.restart();
    cluster.post_surely(0, &items("asd", 0, 1)).await;
    assert_eq!(post_for(&mut cluster, &other, 9).await, 503);

    std::fs::remove_dir_all(cluster.data_dir("c1")).unwrap();
    for name in NAMES {
        cluster.counter(name).process.restart();
    }
    id_of(&mut cluster).await;
    assert_eq!(post_for(&mut cluster, &id, 2).await, 200);
    cluster.shows(0, "asd", 3, "").await;
}

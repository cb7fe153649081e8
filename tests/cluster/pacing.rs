//! Backpressure with real counters, two coordinators and several partitions.
//!
//! Invariant: every post is acknowledged at its first attempt, and counts once.

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Setup};
use crate::node::ApiResponse;
use crate::wait;

const COUNTERS: [&str; 3] = ["c1", "c2", "c3"];
const CONNECTIONS: u64 = 6;
/// Long names make a post fill a window, and quick to apply.
const TENANTS: u64 = 2_500;

struct Backfill {
    cluster: Cluster,
    posts: u64,
}

impl Backfill {
    /// Posts items and events on all connections at once. Returns how many posts had to wait.
    async fn round(&mut self) -> u64 {
        let before = self.waits().await;
        let requests = (self.posts..self.posts + CONNECTIONS).map(|id| {
            let (path, time) = [("/items", Value::Null), ("/events", json!(1_746_057_600))]
                [(id / CONNECTIONS % 2) as usize]
                .clone();
            let tenants = (1..TENANTS).map(|number| format!("{number:0250}"));
            let record = |tenant| match time {
                Value::Null => json!({"tenant": tenant, "id": id}),
                _ => json!({"tenant": tenant, "id": id, "time": time}),
            };
            let body = Vec::from_iter(tenants.chain(["asd".to_owned()]).map(record));
            let url = self.cluster.coordinator(id as usize % 2).process.url() + path;
            ApiResponse::of(self.cluster.http.post(url).json(&body))
        });
        for answer in join_all(Vec::from_iter(requests)).await {
            assert_eq!(answer.status, 200, "{}", answer.text);
        }
        self.posts += CONNECTIONS;
        self.waits().await - before
    }

    async fn waits(&mut self) -> u64 {
        let mut waits = 0;
        for number in 0..2 {
            let metric = (self.cluster).metric(number, "headcount_pacing_wait_seconds_count");
            waits += metric.await.unwrap_or(0);
        }
        waits
    }

    async fn until_rounds_wait(&mut self, should_wait: bool) {
        wait::until("a change of pacing", async || {
            let waits = self.round().await;
            ((waits > 0) == should_wait).ok_or(waits)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_posts_wait_for_working_counters_and_not_for_frozen_ones() {
    let setup = Setup::new().counters(&COUNTERS).partitions(2, 3);
    let cluster = Cluster::start(setup.coordinators(2)).await;
    let mut backfill = Backfill { cluster, posts: 0 };
    backfill.until_rounds_wait(true).await;

    for name in &COUNTERS[1..] {
        backfill.cluster.counter(name).process.pause();
    }
    backfill.until_rounds_wait(false).await;
    assert_eq!(backfill.round().await, 0);

    backfill.cluster.counter(COUNTERS[1]).process.resume();
    backfill.until_rounds_wait(true).await;
    backfill.cluster.counter(COUNTERS[2]).process.resume();
    let Backfill { mut cluster, posts } = backfill;
    cluster.shows(0, "asd", posts, "consistency=strong").await;
}

//! The four risks of the system that Headcount replaces, for a cluster, and items that are posted
//! before any counter runs.
//!
//! Invariant: each test has the name of its risk and does exactly what the risk describes.

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, Setup};
use crate::node::items;
use crate::wait;

/// A read with a timeout of half a second is answered within this time, even on a busy machine.
const READ_LIMIT: Duration = Duration::from_secs(5);

/// A cluster in which each counter holds everything, and one in which each holds a part.
fn setups() -> [Setup; 2] {
    [Setup::new(), Setup::new().divided()]
}

/// Posts `count` items of tenant `asd` in batches. Every post must be acknowledged.
async fn post(cluster: &mut Cluster, first: u64, count: u64) {
    const BATCH: u64 = 5_000;
    for start in (first..first + count).step_by(BATCH as usize) {
        let batch = items("asd", start, BATCH.min(first + count - start));
        cluster.post_surely(0, &batch).await;
    }
}

/// Posts items so slowly that no counter holds many batches that it has not committed.
async fn post_slowly(cluster: &mut Cluster, items: Range<u64>, copies: u64) {
    const STEP: u64 = 50_000;
    for first in items.step_by(STEP as usize) {
        post(cluster, first, STEP).await;
        let all = (first + STEP) * copies;
        wait::until("all copies", async || {
            let counters = cluster.counters(0).await?;
            let held = counters
                .values()
                .filter_map(|counter| counter["items"].as_u64());
            let held = held.sum::<u64>();
            (held == all).ok_or(held.to_string())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn risk_1_a_counters_memory_does_not_grow_with_its_items() {
    // The buffers of each replica and its connections take memory when they are first used.
    let divided_first = 100_000 * u64::from(Setup::tested_partitions().div_ceil(4));
    for (setup, (copies, first)) in setups().into_iter().zip([(3, 100_000), (2, divided_first)]) {
        let mut cluster = Cluster::start(setup.many_cores()).await;
        post_slowly(&mut cluster, 0..first, copies).await;
        let before = cluster.counter("c1").process.resident_bytes();
        post_slowly(&mut cluster, first..first + 400_000, copies).await;
        let after = cluster.counter("c1").process.resident_bytes();
        eprintln!("{before} bytes resident after {first} items, {after} after 400,000 more");
        let a_copy = 400_000 * 16;
        assert!(after < before + a_copy, "{before} bytes, then {after}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn risk_2_a_lost_hop_loses_no_item() {
    for setup in setups() {
        let mut cluster = Cluster::start(setup).await;
        let names = cluster.running();
        post(&mut cluster, 0, 10).await;
        for name in &names {
            cluster.counter(name).links.down();
        }
        post(&mut cluster, 10, 10).await;
        cluster.coordinator(0).links.cut();
        post(&mut cluster, 20, 10).await;
        for name in &names {
            cluster.counter(name).links.up();
        }
        cluster.shows(0, "asd", 30, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn risk_3_all_counters_down_loses_nothing() {
    for setup in setups() {
        let mut cluster = Cluster::start(setup).await;
        let names = cluster.running();
        post(&mut cluster, 0, 10).await;
        for name in &names {
            cluster.counter(name).process.kill();
        }
        post(&mut cluster, 10, 10).await;
        let asked = Instant::now();
        let answer = cluster.get(0, "/items/asd/count?timeout_ms=500").await;
        assert_eq!(answer.status, 503, "{}", answer.text);
        assert!(asked.elapsed() < READ_LIMIT, "{:?}", asked.elapsed());
        for name in &names {
            cluster.counter(name).process.restart();
        }
        cluster.shows(0, "asd", 20, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn risk_4_an_item_that_only_one_counter_took_is_in_every_answer() {
    let mut cluster = Cluster::start(Setup::new()).await;
    for name in ["c2", "c3"] {
        cluster.counter(name).process.terminate();
    }
    post(&mut cluster, 0, 10).await;
    cluster.shows(0, "asd", 10, "").await;
    for name in ["c2", "c3"] {
        cluster.counter(name).process.restart();
    }
    cluster.counter("c1").process.kill();
    cluster.shows(0, "asd", 10, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn items_posted_before_any_counter_ever_ran_are_counted_by_all() {
    let mut cluster = Cluster::prepare(Setup::new());
    cluster.start_coordinators();
    post(&mut cluster, 0, 10).await;
    cluster.start_counters();
    cluster.wait_until_complete().await;
    cluster.shows(0, "asd", 10, "consistency=strong").await;
    for name in ["c1", "c2", "c3"] {
        cluster.counter_holds(name, 10).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_go_on_while_the_broker_or_two_counters_are_away() {
    let mut cluster = Cluster::start(Setup::new()).await;
    post(&mut cluster, 0, 10).await;
    cluster.shows(0, "asd", 10, "").await;
    for name in ["c1", "c2", "c3"] {
        cluster.counter_holds(name, 10).await;
    }
    for name in ["c2", "c3"] {
        cluster.counter(name).process.kill();
    }
    post(&mut cluster, 10, 5).await;
    cluster.shows(0, "asd", 15, "").await;
    cluster.coordinator(0).links.down();
    cluster.counter("c1").links.down();
    // Another coordinator may still reach the broker.
    wait::until("a count that is not exact", async || {
        let answer = cluster.get(0, "/items/asd/count").await;
        assert_eq!(answer.json["count"], 15, "{}", answer.text);
        (answer.json["exact"] == false).ok_or(answer.text)
    })
    .await;
    assert_eq!(cluster.get(0, "/readyz?for=reads").await.status, 503);
}

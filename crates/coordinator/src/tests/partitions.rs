//! Tests of several partitions as one.
//!
//! Invariant: what a setting limits, it limits for all partitions together.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};

use super::*;
use crate::{PartitionedCoordinator, WriteError};

#[tokio::test]
async fn the_number_of_waiting_posts_is_limited_for_all_partitions_together() {
    let worlds = [World::new(1), World::new(1)];
    let parts = worlds.iter().map(|world| world.coordinator.clone());
    let all = PartitionedCoordinator::new(parts.collect()).expect("two partitions");
    let write = |id| Box::pin(all.write(items(id).into()));
    for id in 0..=POSTS_MAX as u32 {
        write(id).await.expect("its place was free again");
    }
    for world in &worlds {
        world.log.0.lock().stalls = true;
    }
    let mut waiting: Vec<_> = (0..POSTS_MAX as u32).map(write).collect();
    for post in &mut waiting {
        assert!(post.now_or_never().is_none(), "it waits");
    }
    let refused = write(POSTS_MAX as u32).await;
    assert_eq!(refused.map(drop), Err(WriteError::Overloaded));
}

/// Two partitions with one counter each, which has one item of the tenant `t`.
async fn started() -> ([World; 2], PartitionedCoordinator) {
    let worlds = [World::new(1), World::new(1)];
    for world in &worlds {
        world.start().await;
        world.post(1).await;
    }
    let parts = worlds.iter().map(|world| world.coordinator.clone());
    let all = PartitionedCoordinator::new(parts.collect()).expect("two partitions");
    (worlds, all)
}

/// Begins a read. Returns its future, which is pending.
fn begin<'a>(
    all: &'a PartitionedCoordinator,
    tenants: &[&str],
    consistency: Consistency,
) -> BoxFuture<'a, (Vec<u64>, bool)> {
    let tenants = tenants
        .iter()
        .map(|name| TenantName::new(name).expect("valid"));
    let query = CountsQuery(tenants.collect());
    let options = ReadOptions::new(consistency, Duration::from_secs(60));
    let mut read = Box::pin(async move {
        let read = all.read(&query, &options).await.expect("an answer");
        (read.value.0, read.exact)
    });
    assert!(read.as_mut().now_or_never().is_none(), "it waits");
    read
}

#[tokio::test]
async fn counts_that_wait_share_a_query_and_include_the_posts_before_them() {
    let ([quick, slow], all) = started().await;
    slow.counters[0].set(Mode::Silent);
    let first = begin(&all, &["t"], Consistency::Session);
    quick.post(2).await;
    let asked = [&["u", "t"][..], &["t"], &["t", "u", "t"]];
    let later = asked.map(|tenants| begin(&all, tenants, Consistency::Session));
    slow.counters[0].set(Mode::Answers);
    let (first, later) = tokio::join!(first, join_all(later));
    assert_eq!(first, (vec![2], true));
    let expected = [vec![0, 3], vec![3], vec![3, 0, 3]];
    assert_eq!(later, expected.map(|counts| (counts, true)));
    assert_eq!(quick.asked(), [2]);
}

#[tokio::test]
async fn a_session_read_does_not_take_the_answer_of_an_eventual_one() {
    let ([_quick, slow], all) = started().await;
    slow.counters[0].set(Mode::Silent);
    let session = Consistency::Session;
    let eventual = Consistency::Eventual;
    let reads = [session, eventual, session].map(|consistency| begin(&all, &["t"], consistency));
    slow.counters[0].set(Mode::Answers);
    let expected = [true, false, true].map(|exact| (vec![2], exact));
    assert_eq!(join_all(reads).await, expected);
}

#[tokio::test]
async fn a_count_waits_neither_for_a_slow_round_nor_for_a_leader_that_left() {
    let ([_quick, slow], all) = started().await;
    slow.counters[0].set(Mode::Silent);
    let read = || begin(&all, &["t"], Consistency::Session);
    let _never_polled = read();
    let leader = read();
    let follower = read();
    drop(leader);
    let next = read();
    slow.counters[0].set(Mode::Answers);
    let both = tokio::time::timeout(Duration::from_secs(10), join_all([follower, next]));
    assert_eq!(both.await, Ok(vec![(vec![2], true); 2]));
}

#[tokio::test]
async fn an_id_is_looked_up_only_in_its_partition() {
    let (worlds, all) = started().await;
    let own = all.partitioning().of_tenant("t").of(&ItemHash::of_id("1"));
    assert_eq!(super::scans::look_up(all).await, Ok((1, true)));
    for (partition, world) in (0..).map(Partition).zip(worlds) {
        assert_eq!(world.asked(), [u64::from(partition == own)]);
    }
}

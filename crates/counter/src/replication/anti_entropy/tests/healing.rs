//! Tests of recovery when several counters lose batches, or lose more during catch-up.
//!
//! Invariant: catch-up never blocks consumption.

use super::*;
use crate::{Handover, NotHandedOver};
use headcount_replication::{Acceptance, Completes, CounterName};

/// Puts a batch into the queue of one counter alone.
fn deliver(world: &World, at: usize, epoch: u128, sequence: Sequence) {
    world.log.0[at].push(Delivered::Batches(vec![batch(epoch, sequence)]));
}

#[tokio::test]
async fn purged_batches_are_fetched_even_without_later_batches() {
    let world = World::new(&[true, true, true]);
    world.post(1, 1).await;
    world.wait(1, 1).await;
    world.log.0[1].hold(true);
    world.post(1, 2).await;
    world.wait(0, 2).await;
    world.log.0[1].purge();
    world.log.0[1].hold(false);
    world.wait(1, 2).await;
}

/// All counters catch up at once, and each waits for another to apply its barrier. The complete
/// counter must apply the newcomers' barriers while it is still missing their batches.
#[tokio::test]
async fn counters_keep_consuming_during_concurrent_catch_up() {
    let world = World::new(&[true, false, false]);
    deliver(&world, 0, 1, 2);
    deliver(&world, 1, 1, 1);
    deliver(&world, 2, 2, 1);
    for at in 0..3 {
        world.wait(at, 3).await;
    }
}

/// A joining counter's barrier is purged. Nothing was ever posted, so no later batch reveals the
/// loss, and the counter would wait forever.
#[tokio::test]
async fn a_barrier_that_was_purged_is_sent_again() {
    for (purged, whose) in [(0, "the peer's"), (1, "its own")] {
        let world = World::new(&[true, false]);
        let queue = &world.log.0[purged];
        queue.hold(true);
        let deadline = Instant::now() + TEST_TIMEOUT;
        while queue.waiting.lock().is_empty() {
            assert!(Instant::now() < deadline, "a barrier is in {whose} queue");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        queue.purge();
        queue.hold(false);
        world.wait(1, 0).await;
    }
}

/// Every queue loses the same batch. If the counters stopped at the hole, their queues would fill
/// the broker's disk.
#[tokio::test]
async fn a_batch_that_all_queues_lost_stops_nobody_and_can_be_accepted() {
    let world = World::new(&[true, true]);
    world.post(1, 2).await;
    world.post(1, 3).await;
    for at in 0..2 {
        world.wait_for(at, (2, false)).await;
    }
    let acceptance = Acceptance {
        losses: vec![(Epoch(1), 1, 1)],
        completes: Completes::Nobody,
    };
    let id = batch(2, 1).id();
    let accepting = Arc::new(Batch::accepting(id, 0, acceptance));
    world.log.append(accepting).await.expect("appended");
    for at in 0..2 {
        world.wait(at, 2).await;
    }
}

/// Two counters each have a hole, and the queue of each still has what the other one lacks. If both
/// stopped consuming, neither hole could be filled.
#[tokio::test]
async fn two_counters_missing_different_batches_repair_each_other() {
    let world = World::new(&[true, true]);
    for (epoch, sequence) in [(1, 2), (2, 1)] {
        deliver(&world, 0, epoch, sequence);
    }
    for (epoch, sequence) in [(2, 2), (1, 1)] {
        deliver(&world, 1, epoch, sequence);
    }
    world.wait(0, 4).await;
    world.wait(1, 4).await;
}

/// The second of two coordinators with one epoch died before every queue had its batch.
#[tokio::test]
async fn both_batches_of_a_fork_reach_every_counter() {
    let world = World::new(&[true, true, true]);
    world.post(1, 1).await;
    for at in 0..3 {
        world.wait(at, 1).await;
    }
    let other = TenantItems {
        tenant: TenantName::new("t").expect("valid").into(),
        hashes: [ItemHash::of_id("other")].into(),
    };
    let forked = Arc::new(Batch::new(batch(1, 1).id(), 0, vec![other]));
    world.log.0[0].push(Delivered::Batches(vec![forked]));
    for at in 0..3 {
        world.wait(at, 2).await;
    }
}

/// How many epochs the peers name in the next round.
async fn named<R: StoreReader, L: Log>(rounds: &AntiEntropy<R, L>) -> usize {
    let views = rounds.ask_peers(None).await;
    views.iter().map(|view| view.holding.position.len()).sum()
}

#[tokio::test]
async fn a_round_compares_what_changed_since_a_round_that_missed_nothing() {
    const EPOCHS: u128 = 50;
    let log = Fanout(Arc::new(vec![Queue::default(), Queue::default()]));
    for epoch in 1..=EPOCHS {
        log.append(batch(epoch, 1)).await.expect("appended");
    }
    let (_, near, reader) = start_counter(0, true, log.0[0].clone());
    let (control, own, _) = start_counter(1, true, log.0[1].clone());
    let applied = |counter: &LocalCounter<MemoryReader>, epoch, sequence| {
        let mut requirement = ReadRequirement {
            wait: TEST_TIMEOUT,
            ..ReadRequirement::default()
        };
        requirement.batches.add(Epoch(epoch), sequence);
        let counter = counter.clone();
        async move {
            Replica::coverage(&counter, &requirement)
                .await
                .expect("covered")
        }
    };
    applied(&near, EPOCHS, 1).await;
    applied(&own, EPOCHS, 1).await;
    let cut = Arc::new(AtomicBool::new(true));
    let peer: Arc<dyn Peer> = Arc::new(Near("c0".into(), near.clone(), reader, cut));
    let cluster = Cluster {
        peers: Arc::new(move || vec![Arc::clone(&peer)]),
        not_reached: Arc::new(|_| None),
    };
    let barriers = barriers(&own, &log, 100);
    let mut rounds = AntiEntropy::new(own, control, barriers, cluster, OPTIONS);
    assert_eq!(named(&rounds).await, EPOCHS as usize);
    rounds.round().await.expect("a whole round");
    assert_eq!(named(&rounds).await, 0);
    log.0[0].push(Delivered::Batches(vec![batch(7, 2)]));
    applied(&near, 7, 2).await;
    for _ in 0..2 {
        assert_eq!(named(&rounds).await, 1);
        // The snapshot is cut off, so the batch is still missing.
        rounds.round().await.expect("a whole round");
    }
}

/// A coordinator with earlier settings publishes only to the counter that leaves.
#[tokio::test]
async fn a_counter_leaves_only_when_successors_have_all_its_batches() {
    let world = World::new(&[true, true]);
    let own = world.counters[0].clone();
    let passing = barriers(&own, &world.log, 200);
    let pass_barriers: crate::PassBarriers = Arc::new(move || {
        let passing = passing.clone();
        async move { passing.pass().await }.boxed()
    });
    let successor: Arc<dyn Peer> = Arc::new(world.counters[1].clone());
    let peers: Peers = Arc::new(move || vec![Arc::clone(&successor)]);
    let handover = Handover::new(own, pass_barriers, peers).within(TEST_TIMEOUT / 60);
    let [c1, unknown] = ["c1", "c2"].map(|name| CounterName::new(name).expect("valid"));
    let successors = [c1.clone()];
    assert_eq!(handover.verify(&successors).await, Ok(()));
    let of_another = handover.verify(&[unknown]).await;
    assert!(matches!(of_another, Err(NotHandedOver::Silent { .. })));

    world.cut.store(true, Ordering::SeqCst);
    world.log.0[0].hold(true);
    deliver(&world, 0, 1, 1);
    let behind = handover.verify(&successors).await;
    assert!(matches!(behind, Err(NotHandedOver::Behind(_))));
    world.log.0[0].hold(false);
    let lacks = handover.verify(&successors).await;
    assert_eq!(lacks, Err(NotHandedOver::Lacks(c1)));
    world.cut.store(false, Ordering::SeqCst);
    world.wait(1, 1).await;
    assert_eq!(handover.verify(&successors).await, Ok(()));
}

/// The peer applies each barrier only after the round has stopped waiting.
#[tokio::test]
async fn a_counter_becomes_complete_though_the_others_are_behind() {
    let world = World::new(&[true, false]);
    *world.log.0[0].slow.lock() = 4 * OPTIONS.ask_timeout;
    world.wait(1, 0).await;
}

/// The peer's answer lacks the barrier, so an early snapshot would not be the last.
#[tokio::test]
async fn a_counter_whose_peer_is_behind_copies_once() {
    let world = World::new(&[true, true]);
    world.post(1, 1).await;
    world.wait(1, 1).await;
    world.log.0[1].hold(true);
    world.log.0[1].push(Delivered::PossibleLoss { why: "test".into() });
    *world.log.0[0].slow.lock() = 4 * OPTIONS.ask_timeout;
    deliver(&world, 0, 1, 2);
    world.wait(0, 2).await;
    world.log.0[1].hold(false);
    world.wait(1, 2).await;
    let status = world.counters[1].status().await.expect("runs");
    assert_eq!(status.snapshots, 1);
}

/// The first round has begun when the log reports that the store is empty.
#[tokio::test]
async fn a_new_counter_with_a_slow_broker_copies_once() {
    let world = World::new(&[true, true, false]);
    let queue = &world.log.0[2];
    queue.hold(true);
    queue.push(Delivered::PossibleLoss { why: "test".into() });
    (0..2).for_each(|at| deliver(&world, at, 1, 1));
    let deadline = Instant::now() + TEST_TIMEOUT;
    while queue.waiting.lock().len() < 2 {
        assert!(Instant::now() < deadline, "a barrier is in its queue");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    queue.hold(false);
    world.wait(2, 1).await;
    let status = world.counters[2].status().await.expect("runs");
    assert_eq!(status.snapshots, 1);
}

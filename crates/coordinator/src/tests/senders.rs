//! One sender floods the write queue while another posts.
//!
//! Invariant: the tests look only at the results that posts get.

use futures_util::future::join_all;

use super::*;
use crate::write::batcher::tests::scripted;

const NOISY: Sender = Sender::new(1);
const OTHER: Sender = Sender::new(2);

/// A coordinator with batches of `batch_bytes_max`, whose logs confirm an append for each permit.
fn stalled(
    partitions: u16,
    batch_bytes_max: usize,
) -> (PartitionedCoordinator, Arc<tokio::sync::Semaphore>) {
    let options = CoordinatorOptions {
        batch_bytes_max,
        admission: AdmissionLimits {
            waiting_bytes_max: 1 << 20,
            waiting_posts_max: POSTS_MAX,
        },
        accept_timeout: Duration::from_secs(10),
        strong_reads_max: STRONG_READS_MAX,
        floor_sent_epochs_max: 64,
    };
    let log = scripted();
    let part = |partition| {
        Coordinator::new(
            Epoch(1 << 32).in_partition(Partition(partition)),
            BarrierEpochs::new(Epoch(10), Entropy::default),
            &log,
            Vec::new(),
            options,
            &Supervisor::default(),
        )
    };
    let coordinator = PartitionedCoordinator::new((0..partitions).map(part).collect());
    (coordinator.expect("a number of partitions"), log.confirms)
}

#[tokio::test(start_paused = true)]
async fn a_flood_neither_locks_another_sender_out_nor_makes_it_wait() {
    // Each batch has one post: it is full, or it has no room for a second.
    let one_post = headcount_log::tenant_bytes(&items(0)[0]);
    for (partitions, batch_bytes_max) in [(1, one_post), (1, one_post + 1), (4, one_post)] {
        let (coordinator, confirms) = stalled(partitions, batch_bytes_max);
        let post = |sender, id| coordinator.write_from(sender, items(id).into());
        let flood = join_all((0..2 * POSTS_MAX as u32).map(|id| post(NOISY, id)));
        let other = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let confirm = async { confirms.add_permits(2 * POSTS_MAX) };
            tokio::join!(biased; post(OTHER, 0), confirm).0
        };
        let (flood, other) = tokio::join!(flood, other);
        let accepted = flood.iter().flatten().count();
        assert!((87..=89).contains(&accepted), "{accepted}");
        let (_, sequence) = other.expect("accepted").token.sequences[0];
        assert!(sequence <= 4, "in batch {sequence}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_post_is_not_starved_by_the_small_posts_of_another_sender() {
    let (coordinator, confirms) = stalled(1, 1_000);
    let large = async |_| {
        let items = Vec::from_iter((0..1_000).flat_map(items));
        coordinator.write_from(NOISY, items.into()).await
    };
    let small = async |_| {
        for id in 0..30 {
            let written = coordinator.write_from(OTHER, items(id).into()).await;
            written.expect("accepted");
        }
    };
    let confirm = async {
        for _ in 0..200 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            confirms.add_permits(1);
        }
    };
    let (large, ..) = tokio::join!(
        join_all((0..3).map(large)),
        join_all((0..3).map(small)),
        confirm
    );
    for written in large {
        let (_, sequence) = written.expect("accepted").token.sequences[0];
        assert!(sequence <= 10, "in batch {sequence}");
    }
}

//! Tests of backups of a counter that lacks batches.
//!
//! Invariant: the queue delivers nothing until the backup has sent its barrier.

use super::*;
use crate::Backups;
use headcount_rpc::BackupRefused;

/// Prepares a backup of a counter that has committed the sentinel 2, has heard that the batches up
/// to `confirmed` exist, and has the batches `queued` in its queue. Returns its items afterwards.
async fn prepare(confirmed: Sequence, queued: &[Sequence]) -> Result<u64, BackupRefused> {
    let queue = Queue::default();
    let (control, counter, _) = start_counter(0, true, queue.clone());
    let sentinel = Arc::new(Batch::sentinel(batch(1, 2).id()));
    queue.push(Delivered::Batches(vec![sentinel]));
    let deadline = Instant::now() + TEST_TIMEOUT;
    while counter.status().await?.holes == 0 {
        assert!(Instant::now() < deadline, "the sentinel makes a hole");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    queue.hold(true);
    for &sequence in queued {
        queue.push(Delivered::Batches(vec![batch(1, sequence)]));
    }

    let log = Fanout(Arc::new(vec![queue.clone()]));
    let barriers = barriers(&counter, &log, 100).within(TEST_TIMEOUT);
    let pass = Arc::new(move || {
        let barriers = barriers.clone();
        queue.hold(false);
        async move { barriers.pass().await }.boxed()
    });
    let copy = Arc::new(|_: &[String], _| unreachable!("nothing is copied"));
    let lacking = Arc::new(move || {
        let mut batches = Requirement::default();
        batches.add(Epoch(1), confirmed);
        batches
    });
    let backups = Backups::new(counter.clone(), control, copy);
    let backups = backups.in_cluster(pass, Arc::new(Vec::new), lacking);
    backups.prepare().await?;
    Ok(counter.status().await?.items)
}

#[tokio::test]
async fn a_backup_waits_for_the_backlog_before_a_sentinel() {
    assert_eq!(prepare(3, &[1, 3]).await, Ok(2));
}

#[tokio::test]
async fn a_backup_is_refused_if_the_queue_does_not_fill_the_hole() {
    let refused = prepare(3, &[3]).await.expect_err("a hole");
    assert!(
        refused.to_string().contains("missing in 1 range"),
        "{refused}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_refused_if_the_queue_has_lost_its_last_batch() {
    let refused = prepare(3, &[1]).await.expect_err("a lost batch");
    assert!(
        refused.to_string().contains("confirmed batches"),
        "{refused}"
    );
}

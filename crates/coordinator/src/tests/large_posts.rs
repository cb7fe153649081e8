//! Posts that are appended in parts, over a log that takes a while for each batch.
//!
//! Invariant: the tests look only at the batches that the log keeps, and at the results of posts.

use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use headcount_model::{GroupedItems, Miss, MissedReading};

const APPEND_TIME: Duration = Duration::from_secs(1);

/// A log with room for some batches. It reports a reading as new once, and as a miss afterwards.
#[derive(Clone, Default)]
struct Disk {
    batches: Arc<Mutex<Vec<Arc<Batch>>>>,
    known: Arc<Mutex<HashSet<ItemHash>>>,
    batches_max: Arc<AtomicUsize>,
}

impl Log for Disk {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        tokio::time::sleep(APPEND_TIME).await;
        if self.batches.lock().len() >= self.batches_max.load(Ordering::Relaxed) {
            return Err(AppendError::Full("the disk".into()));
        }
        let mut new = NewItems::default();
        for (tenant, row) in batch.items().readings().iter() {
            if self.known.lock().insert(row.hash) {
                new.count += 1;
            } else {
                let missed = MissedReading {
                    tenant: tenant.into(),
                    hash: row.hash,
                    version: row.version(),
                    miss: Miss::Voided,
                };
                new.misses.push((0, missed));
            }
        }
        self.batches.lock().push(batch);
        Ok(Some(new))
    }

    fn tells_new(&self) -> bool {
        true
    }
}

/// A coordinator whose batches are full with 1,000 voids of readings.
fn start(partitions: u16, batches_max: usize) -> (Disk, PartitionedCoordinator) {
    let options = CoordinatorOptions {
        batch_bytes_max: 256_000,
        admission: AdmissionLimits {
            waiting_bytes_max: 2 << 20,
            waiting_posts_max: POSTS_MAX,
        },
        accept_timeout: 3 * APPEND_TIME,
        strong_reads_max: STRONG_READS_MAX,
        floor_sent_epochs_max: 64,
    };
    let disk = Disk::default();
    disk.batches_max.store(batches_max, Ordering::Relaxed);
    let part = |partition| {
        Coordinator::new(
            Epoch(1 << 32).in_partition(Partition(partition)),
            BarrierEpochs::new(Epoch(10), Entropy::default),
            &disk,
            Vec::new(),
            options,
            &Supervisor::default(),
        )
    };
    let coordinator = PartitionedCoordinator::new((0..partitions).map(part).collect());
    (disk, coordinator.expect("a number of partitions"))
}

fn voids(ids: std::ops::Range<u32>) -> GroupedItems {
    GroupedItems::from(Vec::from_iter(ids.flat_map(items))).into_reading_voids()
}

#[tokio::test(start_paused = true)]
async fn a_large_post_has_one_answer_and_a_token_for_all_its_parts() {
    for partitions in [1, 4] {
        let (disk, coordinator) = start(partitions, usize::MAX);
        coordinator.write(voids(0..700)).await.expect("accepted");
        let receipt = coordinator.write(voids(0..8_000)).await.expect("accepted");
        assert_eq!((receipt.new, receipt.misses.len()), (Some(7_300), 700));
        let batches = disk.batches.lock();
        assert!(batches.len() > 8 && batches.iter().all(|batch| batch.item_count() <= 1_000));
        let sequences = receipt.token.sequences.iter().map(|(_, last)| *last);
        assert_eq!(sequences.sum::<u64>(), batches.len() as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn another_post_waits_for_one_part() {
    let (_, coordinator) = start(1, usize::MAX);
    let other = async {
        tokio::time::sleep(APPEND_TIME * 5 / 2).await;
        coordinator.write(items(9_000).into()).await
    };
    let (large, other) = tokio::join!(coordinator.write(voids(0..8_000)), other);
    let sequences = [large, other].map(|post| post.expect("accepted").token.sequences[0].1);
    assert_eq!(sequences, [9, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_post_that_fills_the_disk_is_not_reported_as_rejected_and_a_retry_completes_it() {
    let (disk, coordinator) = start(1, 2);
    let post = || coordinator.write(voids(0..5_000));
    assert_eq!(post().await, Err(WriteError::PartlyRejected));
    assert_eq!(post().await, Err(WriteError::DiskFull));
    assert_eq!(coordinator.parts()[0].inner.writer.waiting(), (0, 0));
    disk.batches_max.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(post().await.expect("accepted").new, Some(3_000));
}

#[tokio::test(start_paused = true)]
async fn a_reopening_between_two_parts_fails_the_post() {
    let (disk, coordinator) = start(1, usize::MAX);
    let reopen = async {
        tokio::time::sleep(APPEND_TIME * 3 / 2).await;
        let erased = Arc::clone(&coordinator.parts()[0].inner.members.erased.lock());
        erased.reopenings.fetch_add(1, Ordering::SeqCst);
    };
    let (post, ()) = tokio::join!(coordinator.write(voids(0..5_000)), reopen);
    assert_eq!(post, Err(WriteError::PartlyRejected));
    assert_eq!(disk.batches.lock().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_post_that_fits_one_batch_is_not_cut_for_its_largest_partition() {
    let (disk, coordinator) = start(4, usize::MAX);
    let post = GroupedItems::from(Vec::from_iter((0..20_000).flat_map(items)));
    let weight = crate::write::batcher::gathered_bytes(&post);
    assert!((240_000..=256_000).contains(&weight), "{weight}");
    coordinator.write(post).await.expect("accepted");
    assert_eq!(disk.batches.lock().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_post_of_a_thousand_items_is_one_batch_however_large() {
    let (disk, coordinator) = start(1, usize::MAX);
    let of_tenant = |number| TenantItems {
        tenant: (TenantName::new(&format!("{number:0256}")).expect("valid")).into(),
        ..items(number).remove(0)
    };
    let post = Vec::from_iter((0..1_000).map(of_tenant));
    coordinator.write(post.into()).await.expect("accepted");
    assert_eq!(disk.batches.lock().len(), 1);
}

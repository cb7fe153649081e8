//! Appends a large post in parts of about one batch, so that other posts wait for a part and not
//! for all of it. A part is submitted once the previous one is durable, and is paced like a post.
//!
//! Invariant: the post is admitted once, and acknowledged only after its last part, with a token
//! that covers all parts. Once a part is durable, the post is not reported as rejected.
//!
//! A retry, a correction or a void of a reading that is on disk costs twenty times as much as a new
//! reading, and a retry looks like one. So a single node first asks its store about a sample.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::PartitionedCoordinator;
use super::write::{AdmittedShare, WHOLE_ITEMS_MAX, count_rejected, may_hold};
use crate::pacing::Pacer;
use crate::pacing::backlog::WAIT_MAX;
use crate::write::admission::Submitter;
use crate::write::batcher::{gathered_bytes, reading_bytes};
use crate::{WriteError, WriteReceipt};
use headcount_log::tenant_bytes;
use headcount_model::{GroupedItems, MeterQuestion, Partition, ReadingBatch};
use headcount_rpc::{ListedQuery, MeterQuery, ReadRequirement};
use headcount_runtime::workers::off_workers_if;

/// The most items that a worker divides, in about a millisecond.
const SHORT_ITEMS_MAX: usize = 10_000;

/// The readings of a post about which the store is asked, and how long it may take to answer.
const SAMPLE_READINGS: usize = 64;
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(100);
/// The filter of each run errs now and then, which must not cut a post of new readings.
const MISTAKEN_MAX: usize = SAMPLE_READINGS / 10;
/// What a lookup on disk counts as. A batch of the default size then takes about 15 ms to commit.
const LOOKUP_BYTES: usize = 3_584;
/// The fewest such readings of a part, whatever the size of a batch.
const LOOKUPS_MIN: usize = 250;

/// The items of a post that are appended at the same time, by partition.
type Part = Vec<AdmittedShare>;

impl PartitionedCoordinator {
    /// Writes a post that has more than [`WHOLE_ITEMS_MAX`] items. Each part may take `timeout`.
    /// Otherwise a post that needs longer as a whole would fail at every retry.
    pub(super) async fn write_large(
        &self,
        submitter: Submitter,
        items: GroupedItems,
        timeout: Duration,
        pacer: Option<&Pacer>,
    ) -> Result<WriteReceipt, WriteError> {
        let is_long = items.len() > SHORT_ITEMS_MAX;
        let lookup_bytes = self.lookup_bytes(items.readings()).await;
        let admit = || self.admit_in_parts(submitter, items, lookup_bytes);
        let parts = off_workers_if(is_long, admit);
        let mut parts = parts.inspect_err(count_rejected)?.into_iter();
        let paced_until = Instant::now() + WAIT_MAX;
        let mut earlier = None;
        let reopenings = self.reopenings();
        loop {
            // An erasure and a reopening would leave a tenant with only the later parts.
            if earlier.is_some() && self.reopenings() != reopenings {
                return Err(WriteError::PartlyRejected).inspect_err(count_rejected);
            }
            let part = parts.next().unwrap_or_default();
            let is_last = parts.len() == 0;
            let appended = if let Some(pacer) = pacer {
                let mut paced =
                    pacer.paced_bytes(part.iter().map(|it| gathered_bytes(&it.items)).sum());
                // After any part but the last, even a wait for the answer holds the post's memory.
                paced.wait_max = if is_last || may_hold(&part) {
                    paced_until.saturating_duration_since(Instant::now())
                } else {
                    Duration::ZERO
                };
                self.append_paced(part, paced, timeout).await
            } else {
                self.append(part, timeout).await
            };
            let receipt = joined(earlier, appended)?;
            if is_last {
                return Ok(receipt);
            }
            earlier = Some(receipt);
        }
    }

    /// What the lookups on disk add to the mean reading, in bytes of a batch. 0 in a cluster, where
    /// no post waits for a store.
    async fn lookup_bytes(&self, readings: &ReadingBatch) -> usize {
        if readings.is_empty() || !self.part(Partition(0)).inner.writer.tells_new {
            return 0;
        }
        let sample = (0..SAMPLE_READINGS).map(|at| {
            let (tenant, row) = readings.get(at * readings.len() / SAMPLE_READINGS);
            (tenant, row.hash)
        });
        let mut flushed = 0;
        for (partition, part) in self.partitioning.all().zip(self.parts()) {
            let own = (sample.clone()).filter(|(tenant, hash)| {
                self.partitioning.of_tenant(tenant.as_str()).of(hash) == partition
            });
            let query = MeterQuery {
                question: MeterQuestion::Flushed(
                    own.map(|(tenant, hash)| (tenant.into(), hash)).collect(),
                ),
                key: None,
            };
            for member in part.inner.members.member_set().iter() {
                let nothing = ReadRequirement::default();
                let answer = timeout(SAMPLE_TIMEOUT, query.ask(&*member.replica, &nothing)).await;
                flushed += answer
                    .into_iter()
                    .flatten()
                    .map(|it| it.value.flushed)
                    .sum::<usize>();
            }
        }
        let flushed = if flushed > MISTAKEN_MAX { flushed } else { 0 };
        LOOKUP_BYTES * flushed.min(SAMPLE_READINGS) / SAMPLE_READINGS
    }

    /// Admits a post, and cuts it into at least one part.
    fn admit_in_parts(
        &self,
        submitter: Submitter,
        items: GroupedItems,
        lookup_bytes: usize,
    ) -> Result<Vec<Part>, WriteError> {
        let part_items_min = match lookup_bytes {
            0 => WHOLE_ITEMS_MAX,
            _ => LOOKUPS_MIN,
        };
        let parts_max = items.len().div_ceil(part_items_min);
        let options = &self.part(Partition(0)).inner.writer.options;
        let bytes = gathered_bytes(&items) + lookup_bytes * items.readings().len();
        let fits = bytes <= options.batch_bytes_max;
        // A post keeps its readings for its answer, so no part frees their memory.
        let has_readings = !items.readings().is_empty();
        let admitted = self.admit(submitter, items, !fits)?;
        if fits {
            return Ok(vec![admitted]);
        }
        // The partitions share processors and a window of pacing, so they share a batch's bytes.
        let bytes_max = options.batch_bytes_max / admitted.len();
        let mut parts = Vec::<Part>::new();
        for mut share in admitted {
            let items = std::mem::take(&mut share.items);
            let count = items.len();
            let weigh = |size| reading_bytes(size) + lookup_bytes;
            let mut cut = items.cut(tenant_bytes, weigh, bytes_max, parts_max);
            assert_eq!(
                cut.iter().map(GroupedItems::len).sum::<usize>(),
                count,
                "each item of a post must be in one part"
            );
            parts.resize_with(parts.len().max(cut.len()), Part::new);
            let last = cut.len() - 1;
            let bytes_each = share.ticket.bytes() / cut.len();
            let bytes_each = if has_readings { 0 } else { bytes_each };
            share.items = cut.remove(last);
            for (part, items) in parts.iter_mut().zip(cut) {
                part.push(AdmittedShare {
                    partition: share.partition,
                    items,
                    ticket: share.ticket.split_off(bytes_each),
                });
            }
            parts[last].push(share);
        }
        Ok(parts)
    }
}

/// The outcome of a post so far, from the receipt of its `earlier` parts and the `next` outcome.
fn joined(
    earlier: Option<WriteReceipt>,
    next: Result<WriteReceipt, WriteError>,
) -> Result<WriteReceipt, WriteError> {
    match (earlier, next) {
        (None, first) => first,
        (Some(_), Err(error)) if error.is_rejection() => {
            Err(WriteError::PartlyRejected).inspect_err(count_rejected)
        }
        (Some(_), Err(unknown)) => Err(unknown),
        (Some(mut all), Ok(next)) => {
            // In each partition, the later sequence covers the earlier one.
            let mut sequences = BTreeMap::from_iter(all.token.sequences);
            sequences.extend(next.token.sequences);
            all.token.sequences = sequences.into_iter().collect();
            all.new = all.new.zip(next.new).map(|(sum, new)| sum + new);
            all.misses.extend(next.misses);
            Ok(all)
        }
    }
}

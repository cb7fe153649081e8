//! Appends a large post in parts of about one batch, so that other posts wait for a part and not
//! for all of it. A part is submitted once the previous one is durable, and is paced like a post.
//!
//! Invariant: the post is admitted once, and acknowledged only after its last part, with a token
//! that covers all parts. Once a part is durable, the post is not reported as rejected.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::PartitionedCoordinator;
use super::write::{AdmittedShare, WHOLE_ITEMS_MAX, count_rejected, may_hold};
use crate::pacing::Pacer;
use crate::pacing::backlog::WAIT_MAX;
use crate::write::admission::Submitter;
use crate::write::batcher::gathered_bytes;
use crate::{WriteError, WriteReceipt};
use headcount_model::{GroupKind, GroupedItems, Partition, item_count};
use headcount_runtime::workers::off_workers_if;

/// The most items that a worker divides, in about a millisecond.
const SHORT_ITEMS_MAX: usize = 10_000;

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
        let is_long = item_count(&items) > SHORT_ITEMS_MAX;
        let parts = off_workers_if(is_long, || self.admit_in_parts(submitter, items));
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
                let mut paced = pacer.paced_groups(part.iter().flat_map(|it| it.items.iter()));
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

    /// Admits a post, and cuts it into at least one part.
    fn admit_in_parts(
        &self,
        submitter: Submitter,
        items: GroupedItems,
    ) -> Result<Vec<Part>, WriteError> {
        let parts_max = item_count(&items).div_ceil(WHOLE_ITEMS_MAX);
        let options = &self.part(Partition(0)).inner.writer.options;
        let fits = items.iter().map(gathered_bytes).sum::<usize>() <= options.batch_bytes_max;
        // The readings of a post share their memory, so no part frees any.
        let has_readings = items.iter().any(|it| it.kind() == GroupKind::Readings);
        let admitted = self.admit(submitter, items)?;
        if fits {
            return Ok(vec![admitted]);
        }
        // The partitions share processors and a window of pacing, so they share a batch's bytes.
        let bytes_max = options.batch_bytes_max / admitted.len();
        let mut parts = Vec::<Part>::new();
        for mut share in admitted {
            let items = std::mem::take(&mut share.items);
            let count = item_count(&items);
            let mut cut = items.cut(gathered_bytes, bytes_max, parts_max);
            assert_eq!(
                cut.iter().map(|part| item_count(part)).sum::<usize>(),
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

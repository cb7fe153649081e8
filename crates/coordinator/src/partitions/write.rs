//! Posts to several partitions.
//!
//! Invariant: a post is acknowledged only if each partition has acknowledged its share of the
//! items. The post is reported as rejected only if no partition can have counted any.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::PartitionedCoordinator;
use crate::pacing::backlog::Priority;
use crate::pacing::{Paced, Pacer};
use crate::write::admission::{Submitter, Ticket, waiting_bytes};
use crate::{Sender, WriteError, WriteReceipt};
use headcount_model::{GroupedItems, Partition};
use headcount_replication::{Epoch, Token, TokenEntries};
use headcount_telemetry as telemetry;

/// A post with at most this many items is never cut into parts, so it is atomic in each partition.
pub(super) const WHOLE_ITEMS_MAX: usize = 1_000;

/// A post's items in one partition.
pub(super) struct AdmittedShare {
    pub partition: Partition,
    pub items: GroupedItems,
    pub ticket: Ticket,
}

/// Whether the post may wait for the counters before it is appended. Waiting posts must not use up
/// the limits, or other posts and spends would be rejected.
pub(super) fn may_hold(admitted: &[AdmittedShare]) -> bool {
    admitted.iter().all(|share| share.ticket.leaves_half())
}

impl PartitionedCoordinator {
    /// Makes items durable; from then on each of them is counted, once. Returns `Ok` only if all of
    /// them are durable. In a cluster, a post of several items waits while the counters have a
    /// backlog.
    ///
    /// # Errors
    /// [`WriteError`] distinguishes a rejection, after which none of the items is counted, from an
    /// unknown outcome.
    pub fn write(
        &self,
        items: GroupedItems,
    ) -> impl Future<Output = Result<WriteReceipt, WriteError>> {
        self.write_within(
            Submitter::Unknown,
            items,
            self.accept_timeout(),
            self.pacer.as_ref(),
        )
    }

    /// Like [`Self::write`], within the share of `sender`: its posts cannot use up the limits on
    /// waiting posts, and other senders' posts do not queue behind all of them.
    ///
    /// # Errors
    /// As for [`Self::write`].
    pub fn write_from(
        &self,
        sender: Sender,
        items: GroupedItems,
    ) -> impl Future<Output = Result<WriteReceipt, WriteError>> {
        let submitter = Submitter::Request(sender);
        self.write_within(submitter, items, self.accept_timeout(), self.pacer.as_ref())
    }

    /// Like [`Self::write`], without pacing.
    pub(crate) async fn write_at_once(
        &self,
        items: GroupedItems,
    ) -> Result<WriteReceipt, WriteError> {
        self.write_within(Submitter::Unknown, items, self.accept_timeout(), None)
            .await
    }

    fn accept_timeout(&self) -> Duration {
        self.part(Partition(0)).inner.writer.options.accept_timeout
    }

    /// Like [`Self::write`], for a turn of spends: is not paced, and returns only when every
    /// partition's append has ended. The items count towards the share of `sender`, but are not
    /// rejected for exceeding it.
    ///
    /// # Errors
    /// Any [`WriteError`] but `TimedOut`.
    pub fn write_turn(
        &self,
        sender: Option<Sender>,
        items: GroupedItems,
    ) -> impl Future<Output = Result<WriteReceipt, WriteError>> {
        let submitter = sender.map_or(Submitter::Unknown, Submitter::Turn);
        self.write_within(submitter, items, Duration::MAX, None)
    }

    async fn write_within(
        &self,
        submitter: Submitter,
        items: GroupedItems,
        timeout: Duration,
        pacer: Option<&Pacer>,
    ) -> Result<WriteReceipt, WriteError> {
        // Boxed, because these futures would enlarge the future of every post.
        if items.len() > WHOLE_ITEMS_MAX {
            return Box::pin(self.write_large(submitter, items, timeout, pacer)).await;
        }
        if let Some(paced) = pacer.and_then(|pacer| pacer.paced(&items)) {
            let admitted = self
                .admit(submitter, items, false)
                .inspect_err(count_rejected)?;
            return Box::pin(self.append_paced(admitted, paced, timeout)).await;
        }
        if !self.is_partitioned() || items.is_empty() {
            let writer = &self.part(Partition(0)).inner.writer;
            return writer.write(submitter, items, timeout).await;
        }
        let admitted = self
            .admit(submitter, items, false)
            .inspect_err(count_rejected)?;
        self.append(admitted, timeout).await
    }

    pub(super) async fn append_paced(
        &self,
        admitted: Vec<AdmittedShare>,
        mut paced: Paced<'_>,
        timeout: Duration,
    ) -> Result<WriteReceipt, WriteError> {
        let may_hold = may_hold(&admitted);
        if (admitted.iter()).any(|share| share.ticket.is_of_minor_sender()) {
            paced.priority = Priority::First;
        }
        let append = |timeout| self.append(admitted, timeout);
        paced.append(may_hold, timeout, append).await
    }

    /// Admits a post in all partitions, or in none. Otherwise, each time a client retried a partly
    /// rejected post, the other partitions would append their items again.
    pub(super) fn admit(
        &self,
        submitter: Submitter,
        items: GroupedItems,
        is_cut: bool,
    ) -> Result<Vec<AdmittedShare>, WriteError> {
        let overall = Arc::new(Ticket::new(&self.overall, submitter, 0)?);
        let shares = match self.partitioning.only() {
            Some(only) => vec![(only, items)],
            None => items.split(self.partitioning),
        };
        let admitted = shares.into_iter().map(|(partition, items)| {
            // A post keeps its readings for its answer, while its shares and parts have copies.
            let copies = usize::from(is_cut || self.is_partitioned());
            let bytes = waiting_bytes(&items) + copies * items.readings().memory_bytes();
            let ticket = self.part(partition).inner.writer.admit(submitter, bytes)?;
            Ok(AdmittedShare {
                partition,
                items,
                ticket: ticket.with_overall(&overall),
            })
        });
        admitted.collect()
    }

    pub(super) async fn append(
        &self,
        admitted: Vec<AdmittedShare>,
        timeout: Duration,
    ) -> Result<WriteReceipt, WriteError> {
        let written = admitted.into_iter().map(async |share| {
            let writer = &self.part(share.partition).inner.writer;
            let written = writer.write_admitted(share.items, Ok(share.ticket), timeout);
            (share.partition, written.await)
        });
        let epoch = self.part(Partition(0)).inner.writer.epoch;
        let receipt = combined(epoch, join_all(written).await);
        receipt.inspect_err(|error| {
            if *error == WriteError::PartlyRejected {
                count_rejected(error);
            }
        })
    }
}

/// Increments the rejection metric for a post that no partition has recorded there.
pub(super) fn count_rejected(error: &WriteError) {
    metrics::counter!(telemetry::POSTS_REJECTED, "reason" => error.reason()).increment(1);
}

/// Combines the per-partition outcomes of a post, given in partition order.
pub(super) fn combined(
    epoch: Epoch,
    written: Vec<(Partition, Result<WriteReceipt, WriteError>)>,
) -> Result<WriteReceipt, WriteError> {
    let all = written.len();
    let mut rejected = Vec::new();
    let mut sequences = TokenEntries::new();
    let mut new = Some(0);
    let mut misses = Vec::new();
    for (partition, outcome) in written {
        match outcome {
            Ok(receipt) => {
                let of_part = receipt.token.sequences.into_iter();
                sequences.extend(of_part.map(|(_, sequence)| (partition, sequence)));
                new = new.zip(receipt.new).map(|(sum, new)| sum + new);
                misses.extend(receipt.misses);
            }
            Err(error) if error.is_rejection() => rejected.push(error),
            Err(unknown) => return Err(unknown),
        }
    }
    match rejected.pop() {
        None => Ok(WriteReceipt {
            token: Token { epoch, sequences },
            new,
            misses,
        }),
        Some(error) if rejected.len() + 1 == all => Err(error),
        Some(_) => Err(WriteError::PartlyRejected),
    }
}

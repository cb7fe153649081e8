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
use crate::write::admission::{Origin, Ticket};
use crate::{Receipt, Sender, WriteError};
use headcount_log::wire::{VERSION_EXTENDED, version_to_agree};
use headcount_model::{Epoch, GroupedItems, Partition, Token, TokenEntries};
use headcount_telemetry as telemetry;

/// A post's items in one partition.
struct AdmittedShare {
    partition: Partition,
    items: GroupedItems,
    ticket: Ticket,
}

impl PartitionedCoordinator {
    /// Makes items durable; from then on each of them is counted, once. Returns `Ok` only if all of
    /// them are durable. In a cluster, a post of several items waits while the counters have a
    /// backlog.
    ///
    /// # Errors
    /// [`WriteError`] distinguishes a rejection, after which none of the items is counted, from an
    /// unknown outcome.
    pub fn write(&self, items: GroupedItems) -> impl Future<Output = Result<Receipt, WriteError>> {
        self.write_within(
            Origin::Unknown,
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
    ) -> impl Future<Output = Result<Receipt, WriteError>> {
        let origin = Origin::Request(sender);
        self.write_within(origin, items, self.accept_timeout(), self.pacer.as_ref())
    }

    /// Like [`Self::write`], without pacing.
    pub(super) async fn write_at_once(&self, items: GroupedItems) -> Result<Receipt, WriteError> {
        self.write_within(Origin::Unknown, items, self.accept_timeout(), None)
            .await
    }

    fn accept_timeout(&self) -> Duration {
        self.part(Partition(0)).inner.writer.options.accept_timeout
    }

    /// Like [`Self::write`], but is not paced, and returns only when every partition's append has
    /// ended.
    ///
    /// # Errors
    /// Any [`WriteError`] but `TimedOut`.
    pub async fn write_without_timeout(&self, items: GroupedItems) -> Result<Receipt, WriteError> {
        self.write_turn(None, items).await
    }

    /// Like [`Self::write_without_timeout`], for a turn of spends. The items count towards the
    /// share of `sender`, but are not rejected for exceeding it.
    ///
    /// # Errors
    /// Any [`WriteError`] but `TimedOut`.
    pub fn write_turn(
        &self,
        sender: Option<Sender>,
        items: GroupedItems,
    ) -> impl Future<Output = Result<Receipt, WriteError>> {
        let origin = sender.map_or(Origin::Unknown, Origin::Turn);
        self.write_within(origin, items, Duration::MAX, None)
    }

    async fn write_within(
        &self,
        origin: Origin,
        mut items: GroupedItems,
        timeout: Duration,
        pacer: Option<&Pacer>,
    ) -> Result<Receipt, WriteError> {
        if let Some(version) = version_to_agree(&items) {
            // Check the older format first, so that ids are not dropped merely because no agreement
            // is known yet. Agreements only advance.
            let former = version.min(VERSION_EXTENDED - 1);
            self.check_format(former).inspect_err(count_rejected)?;
            if version > former && self.check_format(version).is_err() {
                // Until all nodes can decode the ids of readings, send only their hashes.
                items = items.without_ids();
                let checked = version_to_agree(&items).map(|needed| self.check_format(needed));
                checked.transpose().inspect_err(count_rejected)?;
            }
        }
        if let Some(paced) = pacer.and_then(|pacer| pacer.paced(&items)) {
            // Boxed, because it would enlarge the future of every post.
            return Box::pin(self.write_paced(origin, items, paced, timeout)).await;
        }
        if !self.is_partitioned() || items.is_empty() {
            let writer = &self.part(Partition(0)).inner.writer;
            return writer.write(origin, items, timeout).await;
        }
        let admitted = self.admit(origin, items).inspect_err(count_rejected)?;
        self.append(admitted, timeout).await
    }

    async fn write_paced(
        &self,
        origin: Origin,
        items: GroupedItems,
        mut paced: Paced<'_>,
        timeout: Duration,
    ) -> Result<Receipt, WriteError> {
        let admitted = self.admit(origin, items).inspect_err(count_rejected)?;
        let tickets = || admitted.iter().map(|share| &share.ticket);
        // Waiting posts must not use up the limits, or other posts and spends would be rejected.
        let may_hold = tickets().all(Ticket::leaves_half);
        if tickets().any(Ticket::is_of_minor_sender) {
            paced.priority = Priority::First;
        }
        let append = |timeout| self.append(admitted, timeout);
        paced.append(may_hold, timeout, append).await
    }

    /// Admits a post in all partitions, or in none. Otherwise, each time a client retried a partly
    /// rejected post, the other partitions would append their items again.
    fn admit(&self, origin: Origin, items: GroupedItems) -> Result<Vec<AdmittedShare>, WriteError> {
        let overall = Arc::new(Ticket::new(&self.overall, origin, 0)?);
        let shares = match self.partitioning.only() {
            Some(only) => vec![(only, items)],
            None => items.split(self.partitioning),
        };
        let admitted = shares.into_iter().map(|(partition, items)| {
            let ticket = self.part(partition).inner.writer.admit(origin, &items)?;
            Ok(AdmittedShare {
                partition,
                items,
                ticket: ticket.with_overall(&overall),
            })
        });
        admitted.collect()
    }

    async fn append(
        &self,
        admitted: Vec<AdmittedShare>,
        timeout: Duration,
    ) -> Result<Receipt, WriteError> {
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

    /// The nodes that must announce the extended batch format before the cluster stores the ids of
    /// readings, and answers list queries and periods with arbitrary bounds.
    ///
    /// The list is empty during the last seconds before the agreement. Returns `None` once the
    /// format is agreed, and while nothing is known.
    #[must_use]
    pub fn awaited_for_lists(&self) -> Option<Vec<String>> {
        self.parts.iter().find_map(|part| {
            let agreement = &part.inner.writer.admission.lock().agreement;
            let is_known = agreement.version > 0 || !agreement.awaited.is_empty();
            (is_known && agreement.version < VERSION_EXTENDED).then(|| agreement.awaited.clone())
        })
    }

    /// Checks that all partitions may carry batches of this format, so that whether a post is
    /// rejected does not depend on its ids.
    pub(super) fn check_format(&self, version: u8) -> Result<(), WriteError> {
        let mut writers = self.parts.iter().map(|part| &part.inner.writer);
        writers.try_for_each(|writer| writer.admission.lock().check_format(version))
    }
}

/// Increments the rejection metric for a post that no partition has recorded there.
fn count_rejected(error: &WriteError) {
    metrics::counter!(telemetry::POSTS_REJECTED, "reason" => error.reason()).increment(1);
}

/// Combines the per-partition outcomes of a post, given in partition order.
pub(super) fn combined(
    epoch: Epoch,
    written: Vec<(Partition, Result<Receipt, WriteError>)>,
) -> Result<Receipt, WriteError> {
    let (all, mut rejected) = (written.len(), Vec::new());
    let (mut sequences, mut new) = (TokenEntries::new(), Some(0));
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
        None => Ok(Receipt {
            token: Token { epoch, sequences },
            new,
            misses,
        }),
        Some(error) if rejected.len() + 1 == all => Err(error),
        Some(_) => Err(WriteError::PartlyRejected),
    }
}

//! Tells the other coordinators of an erasure, so that they stop acknowledging items that counters
//! would drop (docs/internals/deletion.md#notices).
//!
//! Invariant: a notice only makes its receiver refuse the tenant. Only a log's acknowledgement or a
//! counter's answer makes an erasure certain, so a notice never causes a mark to be written.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::{EraseError, PartitionedCoordinator};
use crate::membership::neighbours::LIVE_SILENCE_MAX;
use headcount_model::{Partition, TenantName};
use headcount_rpc::{ErasureNotice, ErasureNotifier};

/// How long an erasure repeats its notices, and the pause between attempts.
const NOTICES_TIMEOUT: Duration = Duration::from_secs(4);
const NOTICES_PAUSE: Duration = Duration::from_millis(200);

/// How long a coordinator may take to answer one notice.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl PartitionedCoordinator {
    /// Makes every live coordinator refuse a tenant whose erasure is durable.
    ///
    /// # Errors
    /// [`EraseError::Untold`].
    pub async fn spread_erasure(
        &self,
        tenant: TenantName,
        notifier: &dyn ErasureNotifier,
    ) -> Result<(), EraseError> {
        let notice = ErasureNotice { tenant };
        let mut told = BTreeSet::new();
        let deadline = Instant::now() + NOTICES_TIMEOUT;
        while let Err(why) = self.tell_others(&notice, notifier, &mut told).await {
            if Instant::now() >= deadline {
                return Err(EraseError::Untold(why));
            }
            tokio::time::sleep(NOTICES_PAUSE).await;
        }
        Ok(())
    }

    /// Sends the notice to the live coordinators whose URLs are not in `told` yet.
    async fn tell_others(
        &self,
        notice: &ErasureNotice,
        notifier: &dyn ErasureNotifier,
        told: &mut BTreeSet<String>,
    ) -> Result<(), String> {
        // Every coordinator announces itself in every partition.
        let first = &self.part(Partition(0)).inner;
        let own = first.writer.epoch;
        let live = first.members.neighbours.lock().live_coordinator_urls(own);
        let live = live.ok_or("this coordinator does not receive announcements from the broker")?;
        let untold = Vec::from_iter(live.difference(told).cloned());
        let notify = |url| notifier.notify(url, notice, ANSWER_TIMEOUT);
        let outcomes = join_all(Vec::from_iter(
            untold.iter().map(String::as_str).map(notify),
        ))
        .await;
        let mut result = Ok(());
        for (url, outcome) in untold.iter().zip(outcomes) {
            match outcome {
                Ok(()) => told.extend([url.clone()]),
                Err(cause) => {
                    result = Err(format!(
                        "telling {url} failed: {cause}. Check that the coordinators reach each \
                         other at their advertise-url; one that has stopped is left out after {} s",
                        LIVE_SILENCE_MAX.as_secs()
                    ));
                }
            }
        }
        result
    }

    /// Refuses a tenant from now on, because another coordinator has erased it.
    ///
    /// # Errors
    /// [`EraseError::TooMany`].
    pub fn note_erasure(&self, tenant: &TenantName) -> Result<(), EraseError> {
        self.check_room_to_erase(tenant)?;
        self.erased.add_doubtful(tenant);
        Ok(())
    }
}

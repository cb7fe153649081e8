//! Loss plans and loss acceptance across partitions.
//!
//! Invariant: each partition accepts only what its own plan lists.

use std::time::Duration;

use futures_util::future::try_join_all;

use super::PartitionedCoordinator;
use crate::{AcceptLossError, Aftermath, Coordinator, ReadError};
use headcount_model::Partition;
use headcount_replication::{CounterName, LossId};
use headcount_rpc::messages::{Loss, LossPlan};

impl PartitionedCoordinator {
    /// Makes a loss plan: what is permanently lost, as far as the answering counters know.
    ///
    /// # Errors
    /// If the log did not confirm a barrier in time, or no counter of a partition answered.
    pub async fn loss_plan(&self, timeout: Duration) -> Result<LossPlan, ReadError> {
        let plans = self.each().map(async |(partition, part)| {
            let mut plan = match part.loss_plan(timeout).await {
                // Not an error, so that the other partitions can be repaired meanwhile.
                Err(ReadError::NoCounter) => LossPlan {
                    silent: part.counter_names(),
                    ..LossPlan::default()
                },
                plan => plan?,
            };
            for loss in &mut plan.missing {
                loss.partition = partition;
            }
            for not_lost in &mut plan.not_lost {
                not_lost.partition = partition;
            }
            Ok::<_, ReadError>(plan)
        });
        let mut all = LossPlan::default();
        for plan in try_join_all(plans).await? {
            all.missing.extend(plan.missing);
            all.incomplete.extend(plan.incomplete);
            all.loss_ids.extend(plan.loss_ids);
            all.silent.extend(plan.silent);
            all.not_lost.extend(plan.not_lost);
            all.not_yet.extend(plan.not_yet);
        }
        Ok(all)
    }

    /// Accepts losses that the last [plan](Self::loss_plan) lists, one partition after the other.
    ///
    /// # Errors
    /// [`AcceptLossError`]. If an append fails, earlier partitions have already accepted their
    /// losses.
    pub async fn accept_loss(
        &self,
        losses: &[Loss],
        counters: &[(CounterName, LossId)],
    ) -> Result<(), AcceptLossError> {
        if let [only] = &*self.parts {
            return only.accept_loss(losses, counters).await.map(drop);
        }
        let is_known = |partition| self.partitioning.all().any(|known| known == partition);
        let known = self.parts.iter().flat_map(Coordinator::counter_names);
        let known: Vec<String> = known.collect();
        let is_named = |(name, _): &(CounterName, LossId)| {
            known.iter().any(|counter| counter == name.as_str())
        };
        if !losses.iter().all(|loss| is_known(loss.partition)) || !counters.iter().all(is_named) {
            return Err(AcceptLossError::NotInPlan);
        }
        let named = self.each().map(|(partition, part)| {
            let losses = lost_in(partition, losses);
            let counters = held_by(part, counters);
            (part, losses, counters)
        });
        let named = named.filter(|(_, losses, counters)| losses.len() + counters.len() > 0);
        let named: Vec<_> = named.collect();
        // Validate every partition first, so that an unplanned loss leaves nothing half accepted.
        for (part, losses, counters) in &named {
            part.check_planned(losses, counters)?;
        }
        for (part, losses, counters) in named {
            part.accept_loss(&losses, &counters).await?;
        }
        Ok(())
    }

    /// The state of the counters after a loss acceptance that named `counters`.
    ///
    /// # Errors
    /// If the log did not confirm a barrier in time.
    pub async fn aftermath(
        &self,
        counters: &[(CounterName, LossId)],
        timeout: Duration,
    ) -> Result<Aftermath, ReadError> {
        if let [only] = &*self.parts {
            return only.aftermath(counters, timeout).await;
        }
        let all = self.parts.iter().map(async |part| {
            let counters = held_by(part, counters);
            part.aftermath(&counters, timeout).await
        });
        let mut aftermath = Aftermath::default();
        for part in try_join_all(all).await? {
            aftermath.complete.extend(part.complete);
            aftermath.incomplete.extend(part.incomplete);
            aftermath.silent.extend(part.silent);
        }
        Ok(aftermath)
    }
}

/// The losses of `partition`, renumbered to partition 0 as its own coordinator lists them.
fn lost_in(partition: Partition, losses: &[Loss]) -> Vec<Loss> {
    let losses = losses.iter().filter(|loss| loss.partition == partition);
    let losses = losses.map(|loss| Loss {
        partition: Partition(0),
        ..*loss
    });
    losses.collect()
}

/// The subset of `counters` that the partition's coordinator knows.
fn held_by(part: &Coordinator, counters: &[(CounterName, LossId)]) -> Vec<(CounterName, LossId)> {
    let known = part.counter_names();
    let counters = counters.iter();
    let held = counters.filter(|(name, _)| known.iter().any(|counter| counter == name.as_str()));
    held.cloned().collect()
}

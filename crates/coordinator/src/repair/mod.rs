//! Background tasks and operator actions of a coordinator: repeating the startup read, maintaining
//! the read requirement, and accepting losses.
//!
//! Invariant: this module only carries out what `losses` decides. Its tasks end when the
//! coordinator is closed.

pub(crate) mod losses;
pub(crate) mod sentinels;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::time::Instant;

use crate::membership::neighbours::MayCome;
use crate::write::batcher::Payload;
use crate::{Coordinator, ReadError, WriteError};
use headcount_replication::{BatchId, CounterName, Epoch, LossId, Requirement, Sequence, Token};
use headcount_rpc::messages::{Loss, LossPlan};
use headcount_runtime::clock::now_ns;
use headcount_telemetry as telemetry;
use losses::{Aftermath, PlanInput};

/// Maximum number of sequences in one loss acceptance. A counter needs about a microsecond for
/// each.
const LOSSES_ACCEPTED_MAX: u64 = 1 << 32;

/// Settings of the maintenance of a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MaintainOptions {
    /// Time between rounds.
    pub interval: Duration,
    /// How long reads must have been inexact before the read requirement is checked.
    pub uncovered_min: Duration,
    /// Timeout for the answers of the counters.
    pub timeout: Duration,
}

impl Default for MaintainOptions {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            uncovered_min: Duration::from_secs(5),
            timeout: Duration::from_secs(10),
        }
    }
}

/// The time until the wall clock's next multiple of `interval`. The partitions of a process thus
/// poll together, and share their requests.
fn until_next_round(now_ns: u128, interval: Duration) -> Duration {
    let past_ns = now_ns.checked_rem(interval.as_nanos()).unwrap_or(0);
    let left = interval.saturating_sub(Duration::from_nanos(past_ns as u64));
    // A timer that runs ahead of the wall clock must not cause two rounds.
    if left < interval / 10 {
        left + interval
    } else {
        left
    }
}

/// Why a loss is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AcceptLossError {
    /// Nothing was appended: part of the request is not in the last plan.
    #[error(
        "the last plan does not list all of this as lost; make a new plan and accept what it lists"
    )]
    NotInPlan,
    /// Nothing was appended: recording that many losses would keep every counter busy for more than
    /// an hour.
    #[error("these are more than {LOSSES_ACCEPTED_MAX} batches; accept fewer at a time")]
    TooMany,
    /// Nothing was appended: since the plan, a coordinator announced itself that may still append
    /// one of these batches.
    #[error("batch {sequence} of epoch {epoch} is not lost yet: {why}")]
    MayCome {
        /// Epoch of the batch.
        epoch: Epoch,
        /// Sequence of the batch.
        sequence: Sequence,
        /// Why it may still arrive, and what to do.
        why: String,
    },
    /// The records were not appended, or it is unknown whether they were. The same request may be
    /// repeated.
    #[error(transparent)]
    Append(#[from] WriteError),
}

impl Coordinator {
    /// Repeats the [startup read](Self::start) until it succeeds or the coordinator ends. Each
    /// attempt takes at most `timeout`; `pause` is the time between attempts. Meanwhile posts are
    /// admitted and reads are not exact.
    pub async fn run_start(&self, timeout: Duration, pause: Duration) {
        let started = async {
            let mut failures: u64 = 0;
            while let Err(error) = self.start(timeout).await {
                failures += 1;
                // Logs failures 1, 2, 4, 8…, so that an outage does not fill the log.
                if failures.is_power_of_two() {
                    tracing::warn!(
                        %error,
                        "startup read failed; reads return exact=false until it succeeds"
                    );
                }
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            () = started => {}
            () = self.inner.writer.shutdown.stopping() => {}
        }
    }

    /// How long reads of this session have been inexact; `None` if the last one was exact.
    pub(crate) fn uncovered_for(&self) -> Option<Duration> {
        self.inner.reader.session.uncovered_for()
    }

    /// Maintains the coordinator until it ends: polls the counters' conditions, probes whether
    /// reads are exact, looks for clones, and checks the read requirement while reads are inexact.
    pub async fn maintain(&self, options: MaintainOptions) {
        let next_round = || tokio::time::sleep(until_next_round(now_ns(), options.interval));
        // A loop of its own, because a silent counter delays the other one by many seconds.
        let statuses = async {
            loop {
                next_round().await;
                self.inner.members.poll_statuses().await;
            }
        };
        let rounds = async {
            loop {
                next_round().await;
                self.inner.reader.session.raise_floor();
                self.inner.reader.poll_counters(options.timeout).await;
                self.inner.members.learn_erased().await;
                let uncovered = self.uncovered_for();
                if uncovered.is_some_and(|time| time >= options.uncovered_min) {
                    if let Err(error) = self.drop_unheld(options.timeout).await {
                        tracing::debug!(%error, "read requirement check failed");
                    }
                    // A check requests whole positions, so pause before the next check.
                    tokio::time::sleep(options.uncovered_min).await;
                }
            }
        };
        tokio::select! {
            () = statuses => {}
            () = self.inner.reader.probe_always(next_round) => {}
            () = rounds => {}
            () = self.inner.writer.shutdown.stopping() => {}
        }
    }

    /// Drops sequences of other coordinators from the read requirement if they were never
    /// acknowledged and no counter holds them any more. Returns how many it dropped. This is
    /// certain only if their coordinator is gone and every known counter is complete and has
    /// applied a barrier that was appended afterwards; otherwise nothing is dropped.
    ///
    /// # Errors
    /// If the log did not confirm the barrier in time.
    pub(crate) async fn drop_unheld(&self, timeout: Duration) -> Result<u64, ReadError> {
        let inner = &self.inner;
        let members = inner.members.member_set();
        let names = members.names();
        // The barrier would stay in the queue of a counter that is down.
        let consuming = members.iter().filter(|member| member.takes_barriers());
        if inner.reader.rounds.is_log_shared() && consuming.count() < names.len() {
            return Ok(0);
        }
        let required = inner
            .reader
            .session
            .requirement_and_floor(&inner.writer.batcher);
        let reports = self
            .inner
            .reader
            .collect_reports(&members, Instant::now() + timeout)
            .await?;
        // A counter that joined meanwhile may have ingested what another counter held.
        if !Arc::ptr_eq(&members, &inner.members.member_set()) {
            return Ok(0);
        }
        let dropped = inner.reader.session.dropped();
        let neighbours = inner.members.neighbours.lock().clone();
        let may_come = |epoch| neighbours.may_come(epoch).is_some();
        let never = losses::never_acknowledged(
            inner.writer.epoch,
            &names,
            &required,
            &reports,
            &dropped,
            may_come,
        );
        let never = never.minus(&inner.reader.session.confirmed());
        let mut count = 0;
        for (epoch, sequences) in never.iter() {
            count += 1;
            tracing::warn!(
                %epoch,
                sequence = sequences.last(),
                "dropped a batch from the read requirement: a read included it, it was never \
                 acknowledged, and the only counter that held it lost it"
            );
        }
        if count > 0 {
            inner.reader.session.drop_all(&never);
            telemetry::count(telemetry::REQUIREMENTS_DROPPED, count);
        }
        Ok(count)
    }

    /// Makes a loss plan: what is permanently lost, as far as the answering counters know. An
    /// operator may [accept](Self::accept_loss) it. The coordinator keeps the plan.
    ///
    /// # Errors
    /// If the log did not confirm a barrier in time, or no counter answered.
    pub async fn loss_plan(&self, timeout: Duration) -> Result<LossPlan, ReadError> {
        let inner = &self.inner;
        let members = inner.members.member_set();
        let required = inner
            .reader
            .session
            .requirement_and_floor(&inner.writer.batcher);
        // Everything confirmed so far is ahead of the barrier in every queue.
        let confirmed = inner.writer.batcher.confirmed();
        let announced = inner.reader.session.confirmed();
        let is_announced =
            |id: &BatchId| (announced.get(id.epoch)).is_some_and(|all| all.contains(id.sequence));
        // Two rounds: what one counter receives up to the first barrier, all others must hold at
        // the second.
        let first = self
            .inner
            .reader
            .collect_reports(&members, Instant::now() + timeout / 2)
            .await?;
        let reports = self
            .inner
            .reader
            .collect_reports(&members, Instant::now() + timeout / 2)
            .await?;
        if reports.is_empty() {
            return Err(ReadError::NoCounter);
        }
        let may_come = |id| {
            Some(
                self.may_come(id, confirmed)
                    .filter(|_| !is_announced(&id))?
                    .to_string(),
            )
        };
        let neighbours = inner.members.neighbours.lock().clone();
        let not_publishing_to = |name: &str| neighbours.not_publishing_to(name).map(str::to_owned);
        let known = PlanInput {
            names: &members.names(),
            required: &required,
            first: &first,
            reports: &reports,
        };
        let mut planned = losses::plan(&known, may_come, not_publishing_to);
        planned.lasts.retain(|id| !is_announced(id));
        let plan = planned.plan.clone();
        *inner.planned.lock() = planned;
        Ok(plan)
    }

    /// Why a batch that no counter holds may still arrive, if it is the last one of its epoch.
    /// `confirmed` is the last confirmed sequence of this coordinator.
    fn may_come(&self, id: BatchId, confirmed: Sequence) -> Option<MayCome> {
        if id.epoch == self.inner.writer.epoch {
            (id.sequence > confirmed).then_some(MayCome::InFlightHere)
        } else {
            self.inner.members.neighbours.lock().may_come(id.epoch)
        }
    }

    /// Appends an operator's acceptance that `losses` are permanently lost. Counters then continue
    /// as if they had applied those batches. Each counter in `counters` becomes complete at that
    /// record, with what it holds, if the named loss is still its last one. Every exact answer of
    /// this coordinator must then cover everything that the counters held at the plan, so a counter
    /// that lacks some of it gives no exact answer until it has caught up. Accepts only what the
    /// last [plan](Self::loss_plan) lists.
    ///
    /// # Errors
    /// [`AcceptLossError`]. The same request may be repeated.
    pub async fn accept_loss(
        &self,
        losses: &[Loss],
        counters: &[(CounterName, LossId)],
    ) -> Result<Token, AcceptLossError> {
        let held = self.check_planned(losses, counters)?;
        let counters: BTreeMap<_, _> = counters.iter().cloned().collect();
        let counters: Vec<_> = counters.into_iter().collect();
        let records = losses::records(losses, &counters);
        self.inner.writer.admission()?.lock().check_open()?;
        if !counters.is_empty() {
            self.inner.reader.session.note_held(&held.closed());
        }
        let writer = &self.inner.writer;
        let mut last = None;
        for record in records {
            tracing::warn!(
                ranges = record.losses.len(),
                completes = ?record.completes,
                "appending loss acceptance record"
            );
            let appended = writer.append(Payload::Acceptance(record), None);
            let appended = tokio::time::timeout(writer.options.accept_timeout, appended);
            let appended = appended.await.map_err(|_| WriteError::TimedOut)?;
            last = Some(appended?.sequence);
        }
        Ok(writer.token(last))
    }

    /// Checks a loss acceptance against the last plan and against later announcements. Returns what
    /// the counters held at that plan.
    pub(super) fn check_planned(
        &self,
        losses: &[Loss],
        counters: &[(CounterName, LossId)],
    ) -> Result<Requirement, AcceptLossError> {
        let planned = self.inner.planned.lock();
        let is_planned = |(name, loss): &(CounterName, LossId)| planned.completes(name, *loss);
        if !losses.iter().all(|loss| planned.includes(loss)) || !counters.iter().all(is_planned) {
            return Err(AcceptLossError::NotInPlan);
        }
        let counts = losses.iter().map(|loss| loss.last - loss.first);
        if counts.fold(losses.len() as u64, u64::saturating_add) > LOSSES_ACCEPTED_MAX {
            return Err(AcceptLossError::TooMany);
        }
        for loss in losses {
            let last = BatchId {
                epoch: loss.epoch,
                sequence: loss.last,
            };
            // The plan lists this coordinator's own batches only if they were confirmed.
            let why = if planned.lasts.contains(&last) {
                self.may_come(last, Sequence::MAX)
            } else {
                None
            };
            if let Some(why) = why {
                return Err(AcceptLossError::MayCome {
                    epoch: last.epoch,
                    sequence: last.sequence,
                    why: why.to_string(),
                });
            }
        }
        Ok(planned.held.clone())
    }

    /// The state of the counters after a loss acceptance that named `counters`. Waits at most
    /// `timeout` for them.
    ///
    /// # Errors
    /// If the log did not confirm a barrier in time.
    pub async fn aftermath(
        &self,
        counters: &[(CounterName, LossId)],
        timeout: Duration,
    ) -> Result<Aftermath, ReadError> {
        let members = self.inner.members.member_set();
        let deadline = Instant::now() + timeout;
        let reports = self
            .inner
            .reader
            .collect_reports(&members, deadline)
            .await?;
        Ok(losses::aftermath(&members.names(), counters, &reports))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_coincide_whenever_the_previous_rounds_ended() {
        let next_ms = |now_ms: u128| {
            now_ms + until_next_round(now_ms * 1_000_000, Duration::from_secs(1)).as_millis()
        };
        assert_eq!([6_999, 7_000, 7_003, 7_850].map(next_ms), [8_000; 4]);
        assert_eq!(until_next_round(7, Duration::ZERO), Duration::ZERO);
    }
}

//! Decides when counters need a sentinel: a batch without content, whose copy outside their queues
//! shows if those queues lose this coordinator's last batches
//! (docs/internals/recovery.md#sentinels).
//!
//! Invariant: if a majority lacks a batch for a second, each counter that lacks it gets a later
//! sentinel, unless it has made no progress since its last one. Even then it gets one at doubling
//! intervals, so the copies stay few during any outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::Coordinator;
use crate::membership::member::Member;
use crate::write::batcher::Payload;
use headcount_replication::{BatchId, Requirement, Sequence};
use headcount_rpc::{AllEpochs, ReadRequirement};

/// How long a counter may wait for the batches before it answers, and as long again for the answer.
const PROBE_WAIT: Duration = Duration::from_millis(400);
/// The first pause between two sentinels for a counter that makes no progress.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// A counter's last sentinel.
#[derive(Debug, Clone, Copy)]
struct Sent {
    sequence: Sequence,
    at: Instant,
    /// How long to wait with the next one, while the counter holds no more than `held`.
    pause: Duration,
    held: Sequence,
}

/// The sentinels that a coordinator has sent.
#[derive(Debug, Default)]
pub struct Sentinels {
    /// The last sequence that a majority is known to hold.
    settled: Sequence,
    /// The latest sentinel, and the last batch with content before it.
    latest: (Sequence, Sequence),
    sent: BTreeMap<String, Sent>,
}

impl Sentinels {
    /// Whether a counter that holds the batches up to `held` needs a sentinel after `last`.
    fn is_due(&self, name: &str, (held, last): (Sequence, Sequence), now: Option<Instant>) -> bool {
        let is_due = |sent: &Sent| {
            sent.sequence < last
                && (held > sent.held || now.is_none_or(|now| now >= sent.at + sent.pause))
        };
        held < last && self.sent.get(name).is_none_or(is_due)
    }

    fn note_sent(&mut self, name: &str, (held, sequence): (Sequence, Sequence), at: Instant) {
        let stalled = self.sent.get(name).filter(|sent| held <= sent.held);
        let (pause, held) = stalled.map_or((PAUSE_MIN, held), |sent| (2 * sent.pause, sent.held));
        self.sent.insert(
            name.to_owned(),
            Sent {
                sequence,
                at,
                pause,
                held,
            },
        );
    }

    /// Lets the next outage of a counter that holds `last` begin with short pauses again. A counter
    /// that stays down keeps its long pause, or each lag of another would leave it a sentinel.
    fn forget_caught_up(&mut self, counters: &[(String, Sequence)], last: Sequence) {
        let lags = |name: &String| (counters.iter()).any(|(it, held)| it == name && *held < last);
        self.sent.retain(|name, _| lags(name));
    }

    /// Sends a sentinel to the counters that need one. `deposit` stores its copy for a counter, and
    /// returns whether that succeeded. With `is_last`, the coordinator stops, so every
    /// counter that lags gets one.
    pub async fn send<F: Future<Output = bool>>(
        &mut self,
        coordinator: &Coordinator,
        is_last: bool,
        deposit: impl Fn(String, BatchId) -> F,
    ) {
        let writer = &coordinator.inner.writer;
        let confirmed = coordinator.confirmed();
        let last = if confirmed == self.latest.0 {
            self.latest.1
        } else {
            confirmed
        };
        if last == 0 || last <= self.settled && !is_last {
            return;
        }
        let (mut lacking, is_settled) = coordinator.held(last).await;
        if is_settled && !is_last {
            self.forget_caught_up(&lacking, last);
            self.settled = last;
            return;
        }
        let now = (!is_last).then(Instant::now);
        lacking.retain(|(name, held)| self.is_due(name, (*held, last), now));
        if !lacking.is_empty() && self.latest.0 < last {
            let Ok(durable) = writer.batcher.enqueue(Payload::Sentinel, None).await else {
                return;
            };
            self.latest = (durable.sequence, durable.sequence - 1);
        }
        let epoch = writer.epoch;
        let sequence = self.latest.0;
        let id = BatchId { epoch, sequence };
        let stored = join_all(lacking.iter().map(|(name, _)| deposit(name.clone(), id))).await;
        for ((name, held), _) in lacking
            .iter()
            .zip(stored)
            .filter(|(_, is_stored)| *is_stored)
        {
            tracing::debug!(counter = name, sequence, "sentinel left for a counter");
            self.note_sent(name, (*held, sequence), Instant::now());
        }
    }
}

impl Coordinator {
    /// The sequence of this coordinator's last confirmed batch.
    fn confirmed(&self) -> Sequence {
        self.inner.writer.batcher.confirmed()
    }

    /// Each counter, with the sequence up to which it is known to hold this coordinator's batches;
    /// and whether a majority holds those up to `last`, so that every startup read finds them.
    async fn held(&self, last: Sequence) -> (Vec<(String, Sequence)>, bool) {
        let members = self.inner.members.member_set();
        let asked = members
            .iter()
            .map(async |member| (&*member.name, self.held_by(member, last).await));
        let held = BTreeMap::from_iter(join_all(asked).await);
        let holding = held.iter().filter(|(_, held)| **held >= last);
        let holding = BTreeSet::from_iter(holding.map(|(name, _)| *name));
        let with_held = |name: &str| (name.to_owned(), held.get(name).copied().unwrap_or(0));
        let all = members.names().into_iter().map(with_held).collect();
        (all, members.has_majority(&holding, &[]))
    }

    async fn held_by(&self, member: &Member, last: Sequence) -> Sequence {
        let epoch = self.inner.writer.epoch;
        let mut batches = Requirement::default();
        batches.add(epoch, last);
        let requirement = ReadRequirement {
            batches,
            wait: PROBE_WAIT,
            since: member.known().map(|known| known.revision),
            all_epochs: AllEpochs::Omitted,
            ..ReadRequirement::default()
        };
        match timeout(2 * PROBE_WAIT, member.replica.coverage(&requirement)).await {
            Ok(Ok(coverage)) if coverage.has_batches => last,
            Ok(Ok(coverage)) => (coverage.covered.get(epoch)).map_or(0, |held| held.prefix()),
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of an hour at which a counter gets a sentinel, while a batch arrives each
    /// second.
    fn sent_at(held: impl Fn(u64) -> Sequence) -> Vec<u64> {
        let mut sentinels = Sentinels::default();
        let start = Instant::now();
        let is_sent = |second: &u64| {
            let now = start + Duration::from_secs(*second);
            let last = 2 * second + 1_001;
            let is_due = sentinels.is_due("c1", (held(*second), last), Some(now));
            if is_due {
                sentinels.note_sent("c1", (held(*second), last + 1), now);
            }
            is_due
        };
        (0..3_600).filter(is_sent).collect()
    }

    #[test]
    fn a_counter_gets_sentinels_while_it_progresses_and_few_while_it_does_not() {
        assert_eq!(
            sent_at(|_| 0),
            [0, 2, 6, 14, 30, 62, 126, 254, 510, 1_022, 2_046]
        );
        assert_eq!(sent_at(|second| second.min(3))[..6], [0, 1, 2, 3, 5, 9]);
        assert_eq!(sent_at(|second| 2 * second + 1_001), [0; 0]);
    }

    #[test]
    fn a_counter_that_stays_down_keeps_its_pause_when_another_catches_up() {
        let mut sentinels = Sentinels::default();
        let start = Instant::now();
        for name in ["down", "slow"] {
            sentinels.note_sent(name, (0, 5), start);
        }
        sentinels.forget_caught_up(&[("down".to_owned(), 0), ("slow".to_owned(), 6)], 6);
        assert!(!sentinels.is_due("down", (0, 7), Some(start)));
        assert!(sentinels.is_due("slow", (0, 7), Some(start)));
    }
}

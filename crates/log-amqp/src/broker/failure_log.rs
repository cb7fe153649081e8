//! Rate-limits log messages about repeated broker failures, and adds advice if they persist.
//!
//! Invariant: logging is the only side effect. An outage does not fill the log, and a failure that
//! needs an operator is logged with instructions.

use std::time::Duration;

use lapin::protocol::AMQPHardError;
use tokio::time::Instant;

use super::error::BrokerError;
use headcount_replication::CounterName;

/// How long operations must keep failing before an operator is assumed to be needed. Longer than a
/// broker node's restart or a leader election.
const STUCK_AFTER: Duration = Duration::from_secs(20);

/// A series of failures without a success between them.
#[derive(Debug, Default)]
pub(crate) struct FailureLog {
    failures: u32,
    since: Option<Instant>,
    logged_stuck: bool,
}

/// What to log about a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureReport {
    /// Log nothing: the failure was logged before.
    Nothing,
    /// Log that the operation failed.
    Failure,
    /// Log that the failure persists, with the likely cause and remedy.
    Stuck,
}

impl FailureLog {
    /// Counts a failure at `now`. Failures 1, 2, 4, 8… are logged, and the first one after
    /// [`STUCK_AFTER`].
    pub(crate) fn note(&mut self, now: Instant) -> FailureReport {
        self.failures = self.failures.saturating_add(1);
        let since = *self.since.get_or_insert(now);
        let is_stuck = now.saturating_duration_since(since) >= STUCK_AFTER;
        let is_first = is_stuck && !std::mem::replace(&mut self.logged_stuck, is_stuck);
        match (is_first || self.failures.is_power_of_two(), is_stuck) {
            (false, _) => FailureReport::Nothing,
            (true, false) => FailureReport::Failure,
            (true, true) => FailureReport::Stuck,
        }
    }

    /// Counts and logs a failed broker operation of a counter's consumer.
    pub(crate) fn log_consuming(
        &mut self,
        error: &BrokerError,
        counter: &CounterName,
        prefix: &str,
    ) {
        match self.note(Instant::now()) {
            FailureReport::Nothing => {}
            FailureReport::Stuck if may_lack_members(error) => {
                let advice = remake_advice([counter], prefix);
                tracing::error!(%error, %counter, advice, "counter's queue cannot be consumed");
            }
            FailureReport::Failure | FailureReport::Stuck => {
                tracing::warn!(%error, %counter, "broker operation failed; retrying");
            }
        }
    }

    /// Resets the count after a success.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }
}

/// Whether the error suggests that a quorum queue has lost its members: an internal error, "not
/// found" for a queue that the broker knows, or a timeout.
fn may_lack_members(error: &BrokerError) -> bool {
    error.is(AMQPHardError::INTERNALERROR) || error.is_unavailable() || error.is_timeout()
}

/// Returns repair instructions for the unavailable queues of `counters`.
pub(crate) fn remake_advice<'a>(
    counters: impl IntoIterator<Item = &'a CounterName>,
    prefix: &str,
) -> String {
    let command = |counter| format!("headcount remake-queue --prefix {prefix} --name {counter}");
    let commands: Vec<String> = counters.into_iter().map(command).collect();
    format!(
        "The queue may have no leader, or too few members left. Start all nodes of RabbitMQ, and \
         check `rabbitmqctl list_queues name members online`. If most of its members run, start an \
         election as docs/cluster/repairs.md says, which loses nothing. Only if the disks of \
         most of its members are lost, delete its messages for good with: {}",
        commands.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_logs_are_throttled_and_long_outages_get_advice() {
        let mut failure_log = FailureLog::default();
        let start = Instant::now();
        let at = |s: u64| start + Duration::from_secs(s);
        let said: Vec<FailureReport> = (0..10).map(|s| failure_log.note(at(s))).collect();
        let failures = said.iter().filter(|said| **said == FailureReport::Failure);
        assert_eq!(failures.count(), 4, "{said:?}");
        assert_eq!(
            failure_log.note(at(21)),
            FailureReport::Stuck,
            "the eleventh"
        );
        assert_eq!(failure_log.note(at(22)), FailureReport::Nothing);
        failure_log.reset();
        assert_eq!(failure_log.note(at(23)), FailureReport::Failure);
    }

    #[test]
    fn the_advice_names_the_command_of_each_counter() {
        let names = ["c1", "c2"].map(|name| CounterName::new(name).expect("valid"));
        let advice = remake_advice(&names, "headcount");
        for counter in names {
            let command = format!("headcount remake-queue --prefix headcount --name {counter}");
            assert!(advice.contains(&command), "{advice}");
        }
    }
}

//! Counts and times spends by their outcome.
//!
//! Invariant: each series is looked up by its labels once, not for every spend.

use std::sync::LazyLock;
use std::time::Duration;

use metrics::{Counter, Histogram};

use crate::error::Problem;
use headcount_coordinator::spend::{Decided, SpendVerdict};
use headcount_telemetry as telemetry;

/// A counter for each value of the label `outcome`, and one for abandoned spends.
pub(super) struct Outcomes {
    admitted: Counter,
    repeat: Counter,
    refused: Counter,
    id_used: Counter,
    expired: Counter,
    failed: Counter,
    /// Counts spends in addition to their outcome.
    abandoned: Counter,
}

impl Outcomes {
    /// Looks up the counters, which makes them appear with 0.
    pub(super) fn register() -> Self {
        let counter = |outcome: &'static str| {
            let counter = metrics::counter!(telemetry::SPENDS, "outcome" => outcome);
            counter.increment(0);
            counter
        };
        let abandoned = metrics::counter!(telemetry::SPENDS_ABANDONED);
        abandoned.increment(0);
        Self {
            abandoned,
            admitted: counter("admitted"),
            repeat: counter("repeat"),
            refused: counter("refused"),
            id_used: counter("id_used"),
            expired: counter("expired"),
            failed: counter("failed"),
        }
    }
}

static OUTCOMES: LazyLock<Outcomes> = LazyLock::new(Outcomes::register);

/// Records that the caller of a spend has left.
pub(super) fn record_abandoned() {
    OUTCOMES.abandoned.increment(1);
}

/// Records a valid spend and its duration.
pub(super) fn record(decided: &Result<Decided, Problem>, took: Duration) {
    static SECONDS: LazyLock<Histogram> =
        LazyLock::new(|| metrics::histogram!(telemetry::SPEND_SECONDS));
    let counter = match decided.as_ref().map(|decided| decided.decision.verdict) {
        Ok(SpendVerdict::Admitted) => &OUTCOMES.admitted,
        Ok(SpendVerdict::Repeat) => &OUTCOMES.repeat,
        Ok(SpendVerdict::Refused) => &OUTCOMES.refused,
        Ok(SpendVerdict::IdUsed) => &OUTCOMES.id_used,
        Err(problem) if problem.expired_before().is_some() => &OUTCOMES.expired,
        Err(_) => &OUTCOMES.failed,
    };
    counter.increment(1);
    SECONDS.record(took);
}

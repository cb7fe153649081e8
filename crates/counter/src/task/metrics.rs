//! Metric handles of a counter's task. They are looked up once, because a lookup by name costs more
//! than counting an item.
//!
//! Invariant: the handles are created after the recorder is installed, or nothing is recorded.

use std::time::Duration;

use metrics::{Counter, Histogram};
use tokio::time::Instant;

use super::pending::Pending;
use headcount_telemetry::{self as telemetry, GaugeShare};

/// The cached metric handles of one counter's task.
pub(crate) struct TaskMetrics {
    commit_seconds: Histogram,
    delivery_wait_seconds: Histogram,
    /// When the last commit ended.
    committed_at: Option<Instant>,
    counted: Counter,
    duplicates: Counter,
    corrections: Counter,
    skipped: Counter,
    forks: Counter,
    /// 1 while nothing is consumed because the disk is full.
    pub full: GaugeShare,
}

impl TaskMetrics {
    pub(crate) fn new() -> Self {
        Self {
            commit_seconds: metrics::histogram!(telemetry::COMMIT_SECONDS),
            delivery_wait_seconds: metrics::histogram!(telemetry::DELIVERY_WAIT_SECONDS),
            committed_at: None,
            counted: metrics::counter!(telemetry::ITEMS_COUNTED),
            duplicates: metrics::counter!(telemetry::ITEMS_DUPLICATE),
            corrections: metrics::counter!(telemetry::READINGS_CORRECTED),
            skipped: metrics::counter!(telemetry::BATCHES_SKIPPED),
            forks: metrics::counter!(telemetry::FORKS),
            full: GaugeShare::of(telemetry::STORE_FULL),
        }
    }

    /// Runs and times a commit.
    pub(crate) fn commit<T>(&mut self, commit: impl FnOnce() -> T) -> (T, Duration) {
        let started = Instant::now();
        let committed = commit();
        let ended = Instant::now();
        self.commit_seconds.record(ended - started);
        self.committed_at = Some(ended);
        (committed, ended - started)
    }

    /// Forgets the last commit's time, so that the pause is not measured as waiting for the log.
    pub(crate) fn interrupted(&mut self) {
        self.committed_at = None;
    }

    /// Records how long the counter waited for the first delivery after a commit.
    pub(crate) fn delivered(&mut self, now: Instant) {
        if let Some(committed_at) = self.committed_at.take() {
            self.delivery_wait_seconds.record(now - committed_at);
        }
    }

    /// Counts the outcome of committed batches.
    pub(crate) fn committed(&self, pending: &Pending) {
        self.counted.increment(pending.counted);
        self.duplicates.increment(pending.duplicates);
        if pending.corrections > 0 {
            self.corrections.increment(pending.corrections);
        }
        if pending.redeliveries > 0 {
            self.skipped.increment(pending.redeliveries);
        }
        if pending.forks > 0 {
            self.forks.increment(pending.forks);
        }
    }
}

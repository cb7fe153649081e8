//! Asks a counter's task to begin a purge.
//!
//! Invariant: a purge begins between two commits, after everything that was delivered before.

use std::sync::Arc;

use futures_util::FutureExt;

use super::control::{Command, ControlError, CounterControl};
use crate::query::erasure::BeginPurge;
use headcount_model::PurgeProgress;

impl CounterControl {
    pub(super) fn into_purger(self) -> BeginPurge {
        Arc::new(move |what| {
            let control = self.clone();
            let begun = async move { control.send(Command::Purge(what)).await };
            let failed = |error: ControlError| PurgeProgress {
                lacks_space: matches!(error, ControlError::Full(_)),
                ..PurgeProgress::failed(error.to_string())
            };
            begun.map(move |sent| sent.map_err(failed)).boxed()
        })
    }
}

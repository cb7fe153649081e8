//! Asks a counter's task to begin a purge.
//!
//! Invariant: a purge begins between two commits, after everything that was delivered before.

use std::sync::Arc;

use futures_util::FutureExt;

use super::control::{Command, CounterControl};
use crate::query::erasure::BeginPurge;

impl CounterControl {
    pub(super) fn into_purger(self) -> BeginPurge {
        Arc::new(move |what| {
            let control = self.clone();
            let begun = async move { control.send(Command::Purge(what)).await };
            begun
                .map(|sent| sent.map_err(|why| why.to_string()))
                .boxed()
        })
    }
}

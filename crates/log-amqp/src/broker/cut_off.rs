//! Notices that a connection's broker node is cut off from the majority of the broker's nodes.
//! RabbitMQ 4 keeps such a node's connections open. Its consumers then get nothing, although their
//! queues still report them, and its announcements reach only its own clients.
//!
//! Invariant: only a probe that stays unanswered ends a connection, and only if there is another
//! address. The probe is a binding that routes nothing, because nobody publishes to a marker.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use lapin::options::ExchangeBindOptions;
use lapin::types::{FieldTable, ShortString};
use tokio::time::{sleep, timeout};

use super::{Broker, BrokerError, Marker};

/// The pause between two probes, and the least time that a probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Broker {
    /// Resolves once the connected node can't change the broker's metadata, which needs a majority.
    pub(crate) async fn wait_until_cut_off(mut self) {
        let (other, limit) = (self.with_own_channel(), self.options.confirm_timeout);
        // An alarm or a slow store also holds the answer back, on any node.
        let is_held_back = || other.is_blocked() || other.window.is_exhausted();
        while self.options.urls.len() >= 2 {
            sleep(PROBE_INTERVAL).await;
            if is_held_back() {
                continue;
            }
            let mut probe = pin!(self.bind_marker_to_itself());
            // An error is an answer. A lost connection is left to its owner.
            while timeout(limit.max(PROBE_INTERVAL), &mut probe)
                .await
                .is_err()
            {
                if !is_held_back() {
                    let url = &other.options.urls[other.address];
                    tracing::warn!(%url, "broker node reaches no majority; trying the next one");
                    return;
                }
            }
        }
        pending().await
    }

    /// A node answers declarations of what exists by itself, but not even a repeated binding.
    async fn bind_marker_to_itself(&mut self) -> Result<(), BrokerError> {
        let marker = ShortString::from(self.names.marker(&Marker::Founded));
        let (key, options) = (ShortString::default(), ExchangeBindOptions::default());
        let channel = self.channel().await?;
        let bound =
            channel.exchange_bind(marker.clone(), marker, key, options, FieldTable::default());
        Ok(bound.await?)
    }
}

//! Notices that a connection's broker node is cut off from the majority of the broker's nodes.
//! RabbitMQ 4 keeps such a node's connections open. Its consumers then get nothing, although their
//! queues still report them, and its announcements reach only its own clients.
//!
//! Invariant: a connection ends only if another node answers a probe that its own node leaves
//! unanswered. A hung node, which stalls the probe on all nodes, therefore ends none. The probe is
//! a binding that routes nothing, because nobody publishes to a marker.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lapin::options::ExchangeBindOptions;
use lapin::types::{FieldTable, ShortString};
use tokio::time::{sleep, timeout};

use super::connection::connect;
use super::{Broker, BrokerError, Marker};
use crate::options::AmqpUrl;

/// The pause between two probes, and how long a probe may take.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

impl Broker {
    /// Resolves once the connected node can't change the broker's metadata, which needs a majority.
    pub(crate) async fn wait_until_cut_off(mut self) {
        let watcher = self.with_own_channel();
        while self.options.urls.len() >= 2 {
            sleep(PROBE_INTERVAL).await;
            if self.is_held_back() {
                continue;
            }
            tokio::select! {
                biased;
                // An error is an answer too. A lost connection is left to its owner.
                _ = self.bind_marker_to_itself() => {}
                () = watcher.wait_until_overtaken() => {
                    let url = &watcher.options.urls[watcher.address];
                    tracing::warn!(%url, "broker node reaches no majority; trying the next one");
                    return;
                }
            }
        }
        pending().await
    }

    /// Whether an alarm or a slow store delays this connection's answers, as it would on any node.
    fn is_held_back(&self) -> bool {
        self.is_blocked() || self.window.is_exhausted()
    }

    /// Resolves once a probe that begins now is overdue, and another node has answered one.
    async fn wait_until_overtaken(&self) {
        loop {
            sleep(PROBE_INTERVAL).await;
            if !self.is_held_back() && self.is_answered_elsewhere().await && !self.is_held_back() {
                return;
            }
        }
    }

    async fn is_answered_elsewhere(&self) -> bool {
        let others = self.options.urls.iter().enumerate();
        let others = others.filter(|(address, _)| *address != self.address);
        let probes = others.map(|(address, url)| self.is_answered_at(address, url));
        let mut probes = FuturesUnordered::from_iter(probes);
        while let Some(is_answered) = probes.next().await {
            if is_answered {
                return true;
            }
        }
        false
    }

    async fn is_answered_at(&self, address: usize, url: &AmqpUrl) -> bool {
        let Ok(link) = connect(&self.options, url, address, "looking for a majority").await else {
            return false;
        };
        let mut there = Self::new(Arc::clone(&self.options), &link);
        let answer = timeout(PROBE_INTERVAL, there.bind_marker_to_itself()).await;
        link.close().await;
        matches!(answer, Ok(Ok(())))
    }

    /// A node answers declarations of what exists by itself, but not even a repeated binding.
    async fn bind_marker_to_itself(&mut self) -> Result<(), BrokerError> {
        let marker = ShortString::from(self.names.marker(&Marker::Founded));
        let key = ShortString::default();
        let options = ExchangeBindOptions::default();
        let channel = self.channel().await?;
        let bound =
            channel.exchange_bind(marker.clone(), marker, key, options, FieldTable::default());
        Ok(bound.await?)
    }
}

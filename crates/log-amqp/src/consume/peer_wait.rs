//! Listening for the other counters before a first start.
//!
//! Invariant: a result covers only announcements that arrived after this counter heard its own, so
//! it includes every counter that announces itself.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::startup::{Peers, judge_peers, unheard};
use crate::discovery::presence::{LISTEN_INTERVALS, wait_for};
use crate::options::AmqpOptions;
use crate::peers::{HeardNode, Nodes};
use headcount_replication::CounterName;

/// How long to wait for a peer to report its `started` marker before assuming that it has none.
const UNSURE_MAX: Duration = Duration::from_secs(30);
/// How often a counter that waits for a silent one says so.
const UNHEARD_INTERVAL: Duration = Duration::from_secs(5);
/// The label for that wait in `BrokerHealth`.
const FIRST_START: &str = "the first start";
const UNHEARD: &str = "a new cluster waits for all named counters, because any of them may hold \
    restored items; start it, or remove it from --counters of the coordinators";

/// Like [`listen`], for an empty counter that would found the cluster. Also waits some time for
/// every named counter, because the silent one may hold a restored history.
pub(super) async fn listen_to_founders(
    options: &AmqpOptions,
    name: &CounterName,
    nodes: &mut watch::Receiver<Arc<Nodes>>,
) -> Peers {
    let mut peers = listen(options, name, nodes).await;
    if peers.older_than_broker.is_none() {
        let heard_all = wait_for(nodes, |nodes| unheard(name, nodes).is_none());
        // The caller then checks the markers again, and listens on.
        let _ = tokio::time::timeout(UNHEARD_INTERVAL, heard_all).await;
        let heard = Arc::clone(&nodes.borrow());
        peers.older_than_broker = judge_peers(name, &heard, |_| true).older_than_broker;
        peers.unheard = unheard(name, &heard);
    }
    match &peers.unheard {
        Some(other) => {
            tracing::warn!(counter = %name, unheard = other, "{UNHEARD}");
            options
                .health
                .note(FIRST_START, format!("{other} is silent, and {UNHEARD}"));
        }
        None => options.health.clear(FIRST_START),
    }
    peers
}

/// Listens until counter `name` has heard itself, and then long enough to hear all others.
pub(super) async fn listen(
    options: &AmqpOptions,
    name: &CounterName,
    nodes: &mut watch::Receiver<Arc<Nodes>>,
) -> Peers {
    let started = Instant::now();
    tracing::info!(
        counter = %name,
        "listening for other counters before the first start"
    );
    let own = |nodes: &Arc<Nodes>| {
        let heard =
            |peer: &HeardNode| peer.announcement.name == name.as_str() && peer.seen_at >= started;
        nodes.values().any(heard)
    };
    wait_for(nodes, own).await;
    let since = Instant::now();
    let span = options.presence_interval * LISTEN_INTERVALS;
    tokio::time::sleep(span).await;
    loop {
        let heard = Arc::clone(&nodes.borrow_and_update());
        let mut peers = judge_peers(name, &heard, |peer| peer.seen_at.elapsed() < span);
        if peers.unsure.is_some() && since.elapsed() > UNSURE_MAX {
            peers.older_than_broker = peers.older_than_broker.or(peers.unsure.take());
        }
        if peers.unsure.is_none() {
            return peers;
        }
        tokio::time::sleep(options.presence_interval).await;
    }
}

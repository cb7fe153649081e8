//! Listening for the other counters before a first start.
//!
//! Invariant: a result covers only announcements that arrived after this counter heard its own, so
//! it includes every counter that announces itself.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::startup::{Peers, judge_peers, unheard};
use crate::broker::{Broker, BrokerError, Marker};
use crate::discovery::presence::{LISTEN_INTERVALS, wait_for};
use crate::options::AmqpOptions;
use crate::peers::{HeardNode, Nodes};
use headcount_replication::CounterName;

/// How long to wait for a peer to report its `started` marker before assuming that it has none.
const UNSURE_MAX: Duration = Duration::from_secs(30);

/// Adds to `peers` what the latest announcements show about the counters that the coordinators
/// name. A silent counter may hold a restored history, unless it has started on this broker: it
/// would have declared `replaced` before.
pub(super) async fn judge_named(
    broker: &mut Broker,
    name: &CounterName,
    nodes: &Nodes,
    mut peers: Peers,
) -> Result<Peers, BrokerError> {
    let older = judge_peers(name, nodes, |_| true).older_than_broker;
    peers.older_than_broker = peers.older_than_broker.or(older);
    for silent in unheard(name, nodes) {
        let has_started = match CounterName::new(&silent) {
            Some(counter) => broker.has(&Marker::Started(counter)).await?,
            None => false,
        };
        if !has_started {
            peers.unheard.push(silent);
        }
    }
    Ok(peers)
}

/// Resolves once counter `name` need not wait for one of `awaited` any more.
pub(super) async fn hears_one_of(
    awaited: &[String],
    name: &CounterName,
    mut nodes: watch::Receiver<Arc<Nodes>>,
) {
    let has_news = |nodes: &Arc<Nodes>| {
        let unheard = unheard(name, nodes);
        awaited.iter().any(|other| !unheard.contains(other))
    };
    wait_for(&mut nodes, has_news).await;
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

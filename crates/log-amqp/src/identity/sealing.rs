//! Sealing: from then on the nodes of a cluster believe only what is signed with its secret.
//!
//! Invariant: a sealed cluster stays sealed. A node without its secret takes no part: others would
//! not hear it, and a coordinator that is not heard could leave out a counter.
//!
//! The broker has a marker for the cluster, and one with the name of each of its secrets. A new
//! cluster begins sealed. One of a release before signatures is not sealed until an operator does
//! it, because its nodes sign nothing.

use std::time::Duration;

use tokio::time::Instant;

use crate::broker::{Broker, BrokerError, Marker};
use crate::options::AmqpOptions;
use headcount_auth::ClusterSecret;

/// How often a node checks the markers.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// What a node is told that has another secret, or none.
pub(crate) const OF_ANOTHER: &str = "the cluster on this virtual host is sealed with a secret that \
     this node does not have: name the file with the cluster's secret in cluster-secret-file, or \
     give this node its own virtual host or --prefix";

/// What the broker says about the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sealing {
    /// Nobody has bootstrapped it yet.
    New,
    /// It is not sealed.
    Open,
    /// It is sealed with a secret that this node has.
    Sealed,
    /// It is sealed with another secret.
    ByAnother,
}

/// The markers of the secrets that this node knows, all of one moment.
#[derive(Debug, Default)]
pub(crate) struct OwnMarkers {
    pub(crate) accepted: Vec<Marker>,
    /// Those of the secrets that it had. A secret may be changed in less time than passes between
    /// two checks of the markers.
    retired: Vec<Marker>,
}

impl OwnMarkers {
    pub(crate) fn of(options: &AmqpOptions) -> Self {
        let secret = options.secret.as_ref();
        let names = secret.map(|secret| secret.names(&options.prefix));
        let names = names.unwrap_or_default();
        let markers = |names: Vec<String>| names.into_iter().map(Marker::SealedBy).collect();
        Self {
            accepted: markers(names.accepted),
            retired: markers(names.retired),
        }
    }
}

/// Reads whether the cluster is sealed, and notes it.
pub(crate) async fn inspect(broker: &mut Broker) -> Result<Sealing, BrokerError> {
    let mut is_sealed = broker.has(&Marker::Sealed).await?;
    if !is_sealed {
        if !broker.has(&Marker::Founded).await? {
            return Ok(Sealing::New);
        }
        // A bootstrap since the first check has marked this before the other.
        is_sealed = broker.has(&Marker::Sealed).await?;
    }
    if !is_sealed {
        let secret = broker.options.secret.as_ref();
        if secret.is_some_and(ClusterSecret::open) {
            tracing::warn!(
                "cluster is not sealed: whoever may publish on the broker can learn its secret. \
                 When all nodes run this release, run headcount cluster seal"
            );
        }
        return Ok(Sealing::Open);
    }
    // Also if it has another secret: this node must show its own to nobody.
    if let Some(secret) = &broker.options.secret {
        secret.seal();
    }
    // While a secret changes, another node may mark the new one after the check of that marker, and
    // remove the old one before the check of it. Then a second check finds the new one.
    let is_known = has_own_marker(broker).await? || has_own_marker(broker).await?;
    Ok(if is_known {
        Sealing::Sealed
    } else {
        Sealing::ByAnother
    })
}

/// Whether one of the secrets that this node has, or had, is marked.
async fn has_own_marker(broker: &mut Broker) -> Result<bool, BrokerError> {
    let own = OwnMarkers::of(&broker.options);
    for marker in own.accepted.iter().chain(&own.retired) {
        if broker.has(marker).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Seals the cluster on the broker with secrets of this node.
pub(crate) async fn seal(broker: &mut Broker, accepted: &[Marker]) -> Result<(), BrokerError> {
    for marker in accepted {
        broker.mark(marker).await?;
    }
    // Last: without the marker of its secret, no node could take part.
    broker.mark(&Marker::Sealed).await?;
    if let Some(secret) = &broker.options.secret {
        secret.seal();
    }
    Ok(())
}

/// Seals a cluster that this node bootstraps. Not without a secret, and not if the node has seen a
/// cluster that is not sealed: then a broker was replaced during an upgrade, and older nodes sign
/// nothing.
pub(super) async fn seal_new(broker: &mut Broker) -> Result<(), BrokerError> {
    match &broker.options.secret {
        Some(secret) if !secret.is_open() => {
            seal(broker, &OwnMarkers::of(&broker.options).accepted).await
        }
        _ => Ok(()),
    }
}

/// Keeps the markers of a sealed cluster on the broker, over one connection.
#[derive(Debug, Default)]
pub(crate) struct SealKeeper {
    checked_at: Option<Instant>,
    marked: Vec<Marker>,
}

impl SealKeeper {
    /// Checks the markers from time to time, and when the secret has changed: each of its names
    /// is marked before a node has it alone, and removed when it is not accepted any more.
    pub(crate) async fn keep(&mut self, broker: &mut Broker) -> Result<Sealing, BrokerError> {
        let Some(secret) = broker.options.secret.clone() else {
            return Ok(Sealing::Open);
        };
        let own = OwnMarkers::of(&broker.options);
        let is_recent = |checked_at: Instant| checked_at.elapsed() < CHECK_INTERVAL;
        if own.accepted == self.marked && self.checked_at.is_some_and(is_recent) {
            return Ok(Sealing::Open);
        }
        let was_sealed = secret.is_sealed();
        let sealing = inspect(broker).await?;
        match sealing {
            Sealing::ByAnother => return Ok(sealing),
            Sealing::Sealed if own.accepted != self.marked => {
                seal(broker, &own.accepted).await?;
                for retired in &own.retired {
                    broker.unmark(retired).await?;
                }
            }
            Sealing::Sealed => {}
            // Somebody deleted the marker, or the broker is an older copy.
            Sealing::Open if was_sealed => seal(broker, &own.accepted).await?,
            Sealing::New | Sealing::Open => {}
        }
        (self.marked, self.checked_at) = (own.accepted, Some(Instant::now()));
        Ok(sealing)
    }
}

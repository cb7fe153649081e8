//! Seals a cluster, after which its nodes trust only messages signed with the cluster's secret.
//!
//! Invariant: a sealed cluster stays sealed, and a node without the secret cannot join. Other nodes
//! would ignore its announcements, and an unnoticed coordinator could fail to publish to a counter.
//!
//! The broker has one marker for the seal, and one for each accepted secret. A new cluster starts
//! sealed. A cluster from a release without signatures stays unsealed until an operator seals it,
//! because its older nodes do not sign.

use std::time::Duration;

use tokio::time::Instant;

use crate::broker::{Broker, BrokerError, Marker};
use crate::options::AmqpOptions;
use headcount_auth::ClusterSecret;

/// How often a node checks the markers of a sealed cluster.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The error text for a node whose secret is wrong or missing.
pub(crate) const SEALED_WITH_OTHER_SECRET: &str = "\
    the cluster on this virtual host is sealed with a secret that this node does not have: name \
    the file with the cluster's secret in cluster-secret-file, or give this node its own virtual \
    host or --prefix";

/// The state of the cluster's seal, according to the markers on the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sealing {
    /// The cluster is not bootstrapped yet.
    New,
    /// The cluster is not sealed.
    Open,
    /// The cluster is sealed with a secret that this node has.
    Sealed,
    /// The cluster is sealed with a secret that this node lacks.
    OtherSecret,
}

/// The markers for a consistent snapshot of this node's secrets.
#[derive(Debug, Default)]
pub(crate) struct OwnMarkers {
    pub(crate) accepted: Vec<Marker>,
    /// The markers of this node's previous secrets. A whole rotation can fall between two checks of
    /// the markers.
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

/// Reads whether the cluster is sealed, and records the result in this node's [`ClusterSecret`].
pub(crate) async fn inspect(broker: &mut Broker) -> Result<Sealing, BrokerError> {
    let mut is_sealed = broker.has(&Marker::Sealed).await?;
    if !is_sealed {
        if !broker.has(&Marker::Founded).await? {
            return Ok(Sealing::New);
        }
        // Check again: a concurrent bootstrap declares `sealed` before `founded`.
        is_sealed = broker.has(&Marker::Sealed).await?;
    }
    if !is_sealed {
        let secret = broker.options.secret.as_ref();
        if secret.is_some_and(ClusterSecret::open) {
            tracing::warn!(
                "cluster is not sealed: whoever may publish on the broker can pose as a node. \
                 When all nodes have the secret, run headcount cluster seal"
            );
        }
        return Ok(Sealing::Open);
    }
    // Seal even if the cluster uses a different secret, so that this node trusts nothing unsigned.
    if let Some(secret) = &broker.options.secret {
        secret.seal();
    }
    // Check twice, because a rotation can race with the first pass: another node may add the new
    // marker just after its lookup, and delete the old marker just before its lookup.
    let is_known = has_own_marker(broker).await? || has_own_marker(broker).await?;
    Ok(if is_known {
        Sealing::Sealed
    } else {
        Sealing::OtherSecret
    })
}

/// Whether the broker has a marker for any current or previous secret of this node.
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
    // Declare `sealed` last: without a secret's marker, it would lock every node out.
    broker.mark(&Marker::Sealed).await?;
    if let Some(secret) = &broker.options.secret {
        secret.seal();
    }
    Ok(())
}

/// Seals a cluster that this node bootstraps, if the node has a secret. Does nothing if the node
/// has seen the cluster unsealed: the broker was then replaced during an upgrade, and older nodes
/// do not sign.
pub(super) async fn seal_new(broker: &mut Broker) -> Result<(), BrokerError> {
    match &broker.options.secret {
        Some(secret) if !secret.is_open() => {
            seal(broker, &OwnMarkers::of(&broker.options).accepted).await
        }
        _ => Ok(()),
    }
}

/// Maintains the markers of a sealed cluster for the lifetime of one connection.
#[derive(Debug, Default)]
pub(crate) struct SealKeeper {
    checked_at: Option<Instant>,
    marked: Vec<Marker>,
}

impl SealKeeper {
    /// Checks the markers periodically and whenever the secrets change. A new secret gets its
    /// marker before any node depends on that secret alone, and a retired secret's marker is
    /// deleted.
    pub(crate) async fn keep(&mut self, broker: &mut Broker) -> Result<Sealing, BrokerError> {
        let Some(secret) = broker.options.secret.clone() else {
            return Ok(Sealing::Open);
        };
        let own = OwnMarkers::of(&broker.options);
        let was_sealed = secret.is_sealed();
        // A new seal is announced, and RabbitMQ logs an error for each lookup of an absent marker.
        let is_valid = |checked_at: Instant| !was_sealed || checked_at.elapsed() < CHECK_INTERVAL;
        if own.accepted == self.marked && self.checked_at.is_some_and(is_valid) {
            return Ok(Sealing::Open);
        }
        let sealing = inspect(broker).await?;
        match sealing {
            Sealing::OtherSecret => return Ok(sealing),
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

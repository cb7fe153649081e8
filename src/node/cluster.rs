//! What coordinators and counters have in common: broker options, the shared secret, and the client
//! for other nodes.
//!
//! Invariant: no error and no log line contains a password or a secret.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;

use super::NodeError;
use crate::config::{BrokerArgs, ClusterArgs};
use headcount_cluster::Connect;
use headcount_log_amqp::{AmqpOptions, Announcement, Role};
use headcount_rpc::Peer;
use headcount_rpc_client::{NodeClient, RemoteCounter};
use headcount_runtime::clock::now_ms;
use headcount_runtime::supervisor::Supervisor;

/// The broker options in a node's settings. Warns if they weaken a promise.
pub(super) fn amqp_options(cluster: &ClusterArgs, supervisor: &Supervisor) -> AmqpOptions {
    if let Some(caveat) = cluster.broker.queue_type.caveat() {
        tracing::warn!("{caveat}");
    }
    AmqpOptions {
        confirm_timeout: cluster.confirm_timeout_ms,
        heartbeat: cluster.heartbeat_s,
        supervisor: supervisor.clone(),
        cluster_id: cluster.cluster_id.clone(),
        secret: cluster.secret.cluster_secret_file.clone(),
        ..options_of(&cluster.broker)
    }
}

/// Default options for a broker.
pub(super) fn options_of(broker: &BrokerArgs) -> AmqpOptions {
    AmqpOptions {
        authorities: broker.amqp_ca_file.content.clone(),
        access: broker.access(),
        prefix: broker.prefix.clone(),
        queue_type: broker.queue_type,
        ..AmqpOptions::new(broker.urls())
    }
}

/// The announcement of this process as `name`, with the fields that all roles have. Other nodes
/// reach it at the configured URL, or at `own_url`.
pub(super) fn announcement(
    cluster: &ClusterArgs,
    own_url: String,
    life: u64,
    role: Role,
    name: String,
) -> Announcement {
    let url = cluster.advertise_url.clone();
    Announcement {
        version: env!("CARGO_PKG_VERSION").into(),
        role,
        name,
        cluster: cluster.cluster_id.clone().unwrap_or_default(),
        started_at_ms: now_ms(),
        life,
        url: url.unwrap_or(own_url),
        wire_version: headcount_log::wire::VERSION_READ_MAX,
        ..Announcement::default()
    }
}

/// Resolves once any of `reports` names a node that is incompatible with this node.
pub(super) async fn conflict(reports: Vec<oneshot::Receiver<String>>) -> NodeError {
    let mut reports: FuturesUnordered<_> = reports.into_iter().collect();
    while let Some(report) = reports.next().await {
        if let Ok(why) = report {
            return NodeError::Conflict(why);
        }
    }
    std::future::pending().await
}

/// Connects to discovered counters over HTTP, signing requests with the cluster's secret. A node
/// with a secret ignores counters without it, whose answers it could not verify.
pub(super) fn connect(
    cluster: &ClusterArgs,
    supervisor: &Supervisor,
) -> Result<Connect, NodeError> {
    let secret = cluster.secret.cluster_secret_file.clone();
    let client = NodeClient::new(supervisor, cluster.tls_ca_file.as_deref())?;
    Ok(Arc::new(move |name, node| {
        if secret.is_some() && !node.is_signed {
            return Err("it is not signed: give that counter the cluster's secret".to_owned());
        }
        let remote = if node.shares_requests {
            RemoteCounter::one_of_several(name, &node.url, secret.clone(), &client)
        } else {
            RemoteCounter::new(name, &node.url, secret.clone(), &client)
        };
        let remote = remote.map_err(|error| error.to_string())?;
        Ok(Arc::new(remote) as Arc<dyn Peer>)
    }))
}

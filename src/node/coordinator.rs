//! `headcount coordinator`: the HTTP front end of a cluster.
//!
//! Invariant: a coordinator stores nothing on disk. Every acknowledged batch is in the broker, and
//! the startup read finds it.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::broker_watch::BrokerWatch;
use super::cluster::{amqp_options, announcement, conflict, connect};
use super::keys::open_keys;
use super::partitions::{ClusterPart, partitions};
use super::skeleton::{Skeleton, end};
use super::system::{barrier_epochs, new_epoch, new_life};
use super::{Listening, NodeError};
use crate::config::{CoordinatorArgs, Reload};
use headcount_cluster::{Connect, CoordinatorNode, CoordinatorSettings};
use headcount_coordinator::{Coordinator, PartitionedCoordinator};
use headcount_http::{self as http, App, Backups};
use headcount_keys::KeyFile;
use headcount_log_amqp::{AmqpLog, AmqpOptions, Announcement, Presence, Role};
use headcount_model::Epoch;
use headcount_runtime::supervisor::{Supervisor, Task};

/// Runs a coordinator until it receives a signal to stop.
///
/// # Errors
/// The coordinator can't start, or stopped because of a failure.
pub async fn coordinator(
    config: CoordinatorArgs,
    reload: Reload,
    listening: impl FnOnce(Listening),
) -> Result<(), NodeError> {
    let Skeleton {
        supervisor,
        metrics,
        address,
        server,
    } = Skeleton::open(&config.common, config.api.access(), 0, reload).await?;
    let file = config.api.keys.keys_file.clone().map(KeyFile::new);
    let keys = open_keys(&config.api, file, &address, &supervisor)?;
    if keys.are_needed() && config.cluster.secret.cluster_secret_file.is_none() {
        return Err(NodeError::Setting {
            key: "keys-file",
            detail: "it needs cluster-secret-file: without it, everybody who reaches the \
                     coordinator may accept losses"
                .to_owned(),
        });
    }
    let secret = config.cluster.secret.cluster_secret_file.clone();
    let amqp = amqp_options(&config.cluster, &supervisor);
    let health = amqp.health.clone();
    let epoch = new_epoch()?;
    let url = config.common.tls.url_at(&address);
    let Started {
        coordinator,
        conflicts,
        running,
    } = start_all(&config, url, (&amqp, epoch), &supervisor)?;

    let app = App::new(coordinator.clone(), config.api.http(), metrics)
        .with_keys(keys)
        .with_refusal(move || health.error())
        .with_backups(Backups::of_cluster(coordinator.clone(), secret.clone()))
        .with_loss_acceptance(secret);
    tracing::info!(%address, %epoch, "coordinator ready");
    listening(Listening::Coordinator { address });
    let failed = async {
        tokio::select! {
            reason = coordinator.fatal() => reason.into(),
            met = conflict(conflicts) => met,
        }
    };
    let routes = http::routes(app);
    supervisor.spawn(Task::Dashboard, routes.record());
    let failure = server.run(routes, failed, || coordinator.close()).await;
    // Request bodies in flight have been received.
    coordinator.close();
    let ended = end(&supervisor, failure);
    drop(running);
    ended
}

/// The coordinators of all partitions.
struct Started {
    coordinator: PartitionedCoordinator,
    /// Each resolves if a discovered node can't run together with this one.
    conflicts: Vec<oneshot::Receiver<String>>,
    /// They end with this.
    running: Vec<(Presence, AmqpLog)>,
}

/// Starts the coordinators of all partitions.
fn start_all(
    config: &CoordinatorArgs,
    url: String,
    (amqp, epoch): (&AmqpOptions, Epoch),
    supervisor: &Supervisor,
) -> Result<Started, NodeError> {
    let life = new_life()?;
    let name = format!("coordinator-{life:016x}");
    let own = announcement(&config.cluster, url, life, Role::Coordinator, name);
    let (mut coordinators, mut conflicts, mut running) = (Vec::new(), Vec::new(), Vec::new());
    let connect = connect(&config.cluster, supervisor)?;
    for part in partitions(&config.division, &amqp.prefix) {
        let connect = Arc::clone(&connect);
        let node = start(config, &part, (amqp, &own, epoch, connect), supervisor)?;
        coordinators.push(node.coordinator);
        conflicts.extend(node.conflicts);
        running.push((node.presence, node.log));
    }
    Ok(Started {
        coordinator: partitioned(coordinators)?,
        conflicts,
        running,
    })
}

/// Combines the coordinators of all partitions.
pub(super) fn partitioned(parts: Vec<Coordinator>) -> Result<PartitionedCoordinator, NodeError> {
    PartitionedCoordinator::new(parts).ok_or_else(|| NodeError::Setting {
        key: "partitions",
        detail: "it is not a number of partitions".to_owned(),
    })
}

/// Starts the coordinator of one partition.
fn start(
    config: &CoordinatorArgs,
    part: &ClusterPart,
    (amqp, own, epoch, connect): (&AmqpOptions, &Announcement, Epoch, Connect),
    supervisor: &Supervisor,
) -> Result<CoordinatorNode, NodeError> {
    let amqp = part.amqp(amqp, Vec::new());
    let watch = BrokerWatch::prepare(config.management_urls(), &amqp)?;
    let node = CoordinatorNode::start(CoordinatorSettings {
        amqp,
        own: own.clone(),
        counters: part.counters(),
        former: part.former(),
        epoch: part.epoch(epoch),
        barrier_epochs: barrier_epochs()?,
        options: part.options(config.api.coordinator()),
        queue_messages_max: config.queue_messages_max,
        connect,
    });
    if let Some(watch) = watch {
        supervisor.spawn(Task::BrokerWatch, watch.run(node.coordinator.clone()));
    }
    Ok(node)
}

//! `headcount coordinator`: the HTTP front end of a cluster.
//!
//! Invariant: a coordinator stores nothing on disk. Every acknowledged batch is in the broker, and
//! the startup read finds it.

use std::sync::Arc;

use futures_util::future::join_all;
use futures_util::{FutureExt, stream};

use super::broker_watch::BrokerWatch;
use super::cluster::{amqp_options, announcement, conflict, connect};
use super::lifecycle::{Lifecycle, end};
use super::open_start::opened_cluster;
use super::reload::keys::open_keys;
use super::reload::scheme_watch::Changes;
use super::system::{barrier_epochs, new_life};
use super::{Listening, NodeError};
use crate::config::{CoordinatorArgs, DivisionArgs, Reload};
use headcount_cluster::partitions::{ClusterPart, Parts, follow_changes, partitions};
use headcount_cluster::{Connect, CoordinatorNode, CoordinatorSettings};
use headcount_coordinator::{Coordinator, PartitionedCoordinator};
use headcount_data_dir::system::new_epoch;
use headcount_http::{self as http, App, Backups};
use headcount_keys::{KeyFile, Keys};
use headcount_log_amqp::{AmqpOptions, Announcement, Role};
use headcount_replication::Epoch;
use headcount_rpc_client::{ErasureClient, SpendClient};
use headcount_runtime::supervisor::{Supervisor, Task};

const KEYS_NEED_A_SECRET: &str = "it needs cluster-secret-file: without it, everybody who reaches \
    the coordinator may accept losses";

/// Runs a coordinator until it receives a signal to stop.
///
/// # Errors
/// The coordinator can't start, or stopped because of a failure.
pub(crate) async fn coordinator(
    config: CoordinatorArgs,
    reload: Reload,
    listening: impl FnOnce(Listening),
) -> Result<(), NodeError> {
    let Lifecycle {
        supervisor,
        metrics,
        address,
        certificate,
        mut server,
    } = Lifecycle::open(&config.common, config.api.access(), 0, reload).await?;
    let file = config.api.keys.keys_file.clone().map(KeyFile::new);
    let keys = open_keys(&config.api, file, &address, &supervisor)?;
    if keys.are_needed() && config.cluster.secret.cluster_secret_file.is_none() {
        let key = "keys-file";
        let detail = KEYS_NEED_A_SECRET.to_owned();
        return Err(NodeError::Setting { key, detail });
    }
    let amqp = amqp_options(&config.cluster, &supervisor);
    let Some(divided) = server.before(division(&config, &amqp)).await else {
        return end(&supervisor, None);
    };
    let (division, changes) = divided?;
    let parts = partitions(&division.whole(), &amqp.prefix);
    let epoch = new_epoch()?;
    let url = config.common.tls.url_at(&address);
    let mut nodes = start_all(&config, &parts, url, &amqp, epoch, &supervisor)?;
    let coordinator = partitioned(nodes.iter().map(|node| node.coordinator.clone()).collect())?;
    let conflicts = Vec::from_iter(nodes.iter_mut().filter_map(|node| node.conflicts.take()));

    let app = app(&config, &coordinator, &nodes[0], &amqp, metrics, &keys)?;
    let app = app.with_certificate(certificate);
    tracing::info!(%address, %epoch, "coordinator ready");
    listening(Listening::Coordinator { address });
    let changes = stream::unfold(changes, async |mut changes| {
        let division = changes.next().await.whole();
        Some((partitions(&division, &amqp.prefix), changes))
    });
    let sweeping = app.keep_sweeping();
    let failed = async {
        tokio::select! {
            never = sweeping => match never {},
            reason = coordinator.fatal() => reason.into(),
            met = conflict(conflicts) => met,
            refusal = opened_cluster(&keys, &coordinator) => refusal,
            never = coordinator.keep_completing_deletions() => match never {},
            never = follow_changes(&nodes, &parts, changes, &amqp) => match never {},
        }
    };
    // Other coordinators cannot connect during the drain, so the lock must not wait for its end.
    let close_spends = app.close_spends();
    let handover = supervisor.wait_for_shutdown().then(|()| close_spends);
    let routes = http::routes(app);
    supervisor.spawn(Task::Dashboard, routes.record());
    let (failure, ()) = tokio::join!(server.run(routes, failed, || coordinator.close()), handover);
    // Request bodies in flight have been received.
    coordinator.close();
    join_all(nodes.iter().map(CoordinatorNode::finish)).await;
    let ended = end(&supervisor, failure);
    drop(nodes);
    ended
}

/// The state of the HTTP handlers. `first` is the node of partition 0.
fn app(
    config: &CoordinatorArgs,
    coordinator: &PartitionedCoordinator,
    first: &CoordinatorNode,
    amqp: &AmqpOptions,
    metrics: Box<dyn Fn() -> String + Send + Sync>,
    keys: &Keys,
) -> Result<App, NodeError> {
    let secret = amqp.secret.clone();
    let health = amqp.health.clone();
    let forwarder = SpendClient::new(secret.clone(), config.cluster.tls_ca_file.as_deref())?;
    let notifier = ErasureClient::new(secret.clone(), config.cluster.tls_ca_file.as_deref())?;
    let backups = Backups::of_cluster(coordinator.clone(), secret.clone());
    let watched = keys.clone();
    Ok(App::new(coordinator.clone(), config.api.http(), metrics)
        .with_service(first.service.clone())
        .with_dated_items(config.api.date_items)
        .with_reading_ids(config.api.reading_ids == crate::config::ReadingIds::Text)
        .with_caveat(amqp.queue_type.caveat())
        .with_refusal(move || health.error())
        .with_spend_lock(first.spend_lock(), Arc::new(forwarder), secret.clone())
        .with_backups(backups.with_needs_keys(move || watched.are_needed()))
        .with_keys(keys.clone())
        .with_erasure_notices(Arc::new(notifier), secret.clone())
        .with_loss_acceptance(secret))
}

/// Resolves the partition settings. A coordinator with a configured counter list may have to
/// bootstrap the cluster on a replacement broker, so it must not need the broker for any setting.
async fn division(
    config: &CoordinatorArgs,
    amqp: &AmqpOptions,
) -> Result<(DivisionArgs, Changes), NodeError> {
    let own = &config.division;
    if own.has_counters() {
        return Ok((own.clone(), Changes::since(own.clone(), own, amqp)));
    }
    tracing::warn!("counters is not set: this coordinator starts once it hears one that has them");
    let (division, changes) = Changes::learn(own, amqp).await?;
    if division.are_several() {
        Ok((division, changes))
    } else {
        Err(NodeError::Setting {
            key: "counters",
            detail:
                "this cluster has one partition, so it must name the counters, such as c1,c2,c3"
                    .to_owned(),
        })
    }
}

/// Starts the coordinators of all partitions.
fn start_all(
    config: &CoordinatorArgs,
    parts: &Parts,
    url: String,
    amqp: &AmqpOptions,
    epoch: Epoch,
    supervisor: &Supervisor,
) -> Result<Vec<CoordinatorNode>, NodeError> {
    let life = new_life()?;
    let name = format!("coordinator-{life:016x}");
    let own = Announcement {
        has_keys: config.api.keys.keys_file.is_some(),
        ..announcement(&config.cluster, url, life, Role::Coordinator, name)
    };
    let connect = connect(&config.cluster, supervisor)?;
    let start = |part| {
        let connect = Arc::clone(&connect);
        start(config, part, amqp, &own, epoch, connect, supervisor)
    };
    parts.iter().map(start).collect()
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
    amqp: &AmqpOptions,
    own: &Announcement,
    epoch: Epoch,
    connect: Connect,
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

//! `headcount counter`: one replica of a cluster.
//!
//! Invariant: a counter acknowledges to the broker only what its store has committed, and stops
//! when its store fails.

use std::time::Duration;

use super::backup::serve_backups;
use super::cluster::{amqp_options, connect};
use super::partitions::{own_replicas, partitions};
use super::replica::Surroundings;
use super::replicas::{Replicas, stores_of};
use super::skeleton::{Skeleton, end};
use super::{CLOSE_TIMEOUT, Listening, NodeError};
use crate::config::{CounterArgs, DivisionArgs, Reload};
use headcount_http::{self as http, AccessLimits, BodyLimits, CounterApp};

/// Limits on requests of other nodes: they contain names and positions, but no items.
const INTERNAL_BODIES: BodyLimits = BodyLimits {
    body_bytes_max: 64 << 20,
    bodies_bytes_max: 256 << 20,
    body_timeout: Duration::from_secs(30),
};

/// Runs a counter until it receives a signal to stop.
///
/// # Errors
/// The counter can't start, or stopped because of a failure.
pub async fn counter(
    config: CounterArgs,
    reload: Reload,
    listening: impl FnOnce(Listening),
) -> Result<(), NodeError> {
    let (name, data_dir) = (&config.name.name, &config.store.dir.data_dir);
    let parts = partitions(&config.division, &config.cluster.broker.prefix);
    let own = own_replicas(&parts, name, data_dir)?;
    let stores = stores_of(&own).max(stores_to_come(&config.division));
    let Skeleton {
        supervisor,
        metrics,
        address,
        server,
    } = Skeleton::open(&config.common, AccessLimits::default(), stores, reload).await?;
    if own.is_empty() {
        wait_to_be_added(&config)?;
    }
    let mut amqp = amqp_options(&config.cluster, &supervisor);
    amqp.prefetch = config.prefetch;
    let health = amqp.health.clone();
    let surroundings = Surroundings {
        amqp,
        url: config.common.tls.url_at(&address),
        connect: connect(&config.cluster, &supervisor)?,
    };
    let mut replicas = Replicas::start(&config, (&parts, own), surroundings)?;

    let secret = config.cluster.secret.cluster_secret_file.clone();
    let backups = serve_backups(replicas.backups.clone(), secret.clone(), data_dir)?;
    let (served, supervised) = (replicas.served.clone(), supervisor.clone());
    let app = CounterApp::new(served, INTERNAL_BODIES, secret, metrics, supervised)
        .with_backups(backups)
        .with_refusal(move || health.error());
    tracing::info!(%address, %name, data_dir = %data_dir.display(), "counter ready");
    listening(Listening::Counter {
        name: name.to_string(),
        address,
        data_dir: data_dir.clone(),
    });
    let routes = http::counter_routes(app);
    let failure = server.run(routes, replicas.follow(), || {}).await;
    // The broker delivers unacknowledged batches again at the next start.
    tokio::time::timeout(CLOSE_TIMEOUT, replicas.stop())
        .await
        .map_err(|_| NodeError::CloseTimedOut)??;
    end(&supervisor, failure)
}

/// The number of stores that a counter may have without a restart, if another one leaves.
fn stores_to_come(division: &DivisionArgs) -> usize {
    let partitions = usize::from(division.partitioning().count());
    let others = division.counters().present().len().saturating_sub(1);
    let share = (partitions * division.replicas).div_ceil(others.max(1));
    division
        .counters_file()
        .map_or(0, |_| share.min(partitions))
}

/// Lets a counter without replicas run only if a change of the counters can give it some.
fn wait_to_be_added(config: &CounterArgs) -> Result<(), NodeError> {
    let Some(file) = config.division.counters_file() else {
        return Err(NodeError::Setting {
            key: "counters",
            detail: "this counter has left the cluster, and has nothing any more".to_owned(),
        });
    };
    tracing::warn!(
        file,
        "this counter holds no partition; it waits until headcount placement apply adds it"
    );
    Ok(())
}

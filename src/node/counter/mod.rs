//! `headcount counter`: one replica of a cluster.
//!
//! Invariant: a counter acknowledges to the broker only what its store has committed, and stops
//! when its store fails.

pub(crate) mod replica;
pub(crate) mod replicas;
pub(crate) mod retirement;

use std::time::Duration;

use super::backup::serve_backups;
use super::cluster::{amqp_options, connect};
use super::lifecycle::{Lifecycle, end};
use super::reload::scheme_watch::Changes;
use super::{CLOSE_TIMEOUT, Listening, NodeError};
use crate::config::{CounterArgs, DivisionArgs, Reload};
use headcount_cluster::partitions::partitions;
use headcount_data_dir::key_markers::signs_of_keys;
use headcount_data_dir::origins::is_restored;
use headcount_data_dir::partition_dirs::{part_dirs, partitioning_of, refuse_file};
use headcount_data_dir::replica_dirs::own_replicas;
use headcount_data_dir::stored_scheme;
use headcount_http::{self as http, AccessLimits, BodyLimits, CounterApp};
use headcount_log_amqp::AmqpOptions;
use headcount_model::Partitioning;
use replica::Surroundings;
use replicas::{Replicas, stores_of};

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
pub(crate) async fn counter(
    config: CounterArgs,
    reload: Reload,
    listening: impl FnOnce(Listening),
) -> Result<(), NodeError> {
    let name = &config.name.name;
    let data_dir = &config.store.dir.data_dir;
    refuse_file(data_dir, "--data-dir")?;
    let known = known(&config)?;
    let stores = known
        .as_ref()
        .map(|division| stores_to_come(&config, division));
    let stores = stores.transpose()?.unwrap_or(1);
    let Lifecycle {
        supervisor,
        metrics,
        address,
        certificate,
        server,
    } = Lifecycle::open(&config.common, AccessLimits::default(), stores, reload).await?;
    let mut amqp = amqp_options(&config.cluster, &supervisor);
    amqp.prefetch = config.prefetch;
    let health = amqp.health.clone();
    let surroundings = Surroundings {
        amqp: amqp.clone(),
        url: config.common.tls.url_at(&address),
        connect: connect(&config.cluster, &supervisor)?,
    };
    let mut replicas = Replicas::new(&config, surroundings);
    if let Some(division) = &known {
        server.while_opening(data_dir, || start(&mut replicas, &config, division))?;
    }

    let secret = config.cluster.secret.cluster_secret_file.clone();
    let backups = serve_backups(replicas.backups.clone(), secret.clone(), data_dir, None)?;
    let signs = signs_of_keys(data_dir);
    let backups = backups.with_needs_keys(move || signs.iter().any(|sign| sign.exists()));
    let served = replicas.served.clone();
    let supervised = supervisor.clone();
    let app = CounterApp::new(served, INTERNAL_BODIES, secret, metrics, supervised)
        .with_backups(backups)
        .with_certificate(certificate)
        .with_refusal(move || health.error());
    tracing::info!(%address, %name, data_dir = %data_dir.display(), "counter ready");
    listening(Listening::Counter {
        name: name.to_string(),
        address,
        data_dir: data_dir.clone(),
    });
    let routes = http::counter_routes(app);
    let failed = run(&mut replicas, &config, &amqp, known);
    let failure = server.run(routes, failed, || {}).await;
    // The broker delivers unacknowledged batches again at the next start.
    tokio::time::timeout(CLOSE_TIMEOUT, replicas.stop())
        .await
        .map_err(|_| NodeError::CloseTimedOut)??;
    end(&supervisor, failure)
}

/// Runs until the node must stop. If the division was not `known`, the replicas start here: the
/// counter answers probes while it waits for a coordinator.
async fn run(
    replicas: &mut Replicas<'_>,
    config: &CounterArgs,
    amqp: &AmqpOptions,
    known: Option<DivisionArgs>,
) -> NodeError {
    let changes = match known {
        Some(division) => Ok(Changes::since(division, &config.division, amqp)),
        None => Changes::learn(&config.division, amqp)
            .await
            .and_then(|(division, changes)| start(replicas, config, &division).map(|()| changes)),
    };
    match changes {
        Ok(changes) => replicas.follow(changes).await,
        Err(error) => error,
    }
}

/// The partition settings from the configuration and the data directory. `None` if the counter has
/// no data, or only restored partitions, and must learn the settings from the cluster.
fn known(config: &CounterArgs) -> Result<Option<DivisionArgs>, NodeError> {
    let own = &config.division;
    let data_dir = &config.store.dir.data_dir;
    if own.is_sufficient() {
        return Ok(Some(own.clone()));
    }
    let is_restored = part_dirs(data_dir).iter().any(|dir| is_restored(dir));
    // An adopting counter founds a new cluster, and starts before the other nodes.
    let kept = match (config.adopt, partitioning_of(data_dir)) {
        (false, None) => return Ok(None),
        _ if is_restored && !(config.adopt && own.has_counters()) => {
            match stored_scheme::read(data_dir)? {
                None if !own.has_counters() => return Ok(None),
                kept => kept,
            }
        }
        (true, of) if !own.are_several() && of != Some(Partitioning::SINGLE) => {
            return Err(NodeError::Setting {
                key: "adopt",
                detail: "the data directory has no store with all items. If the cluster has \
                         several partitions, keep --adopt, and set partitions, replicas and \
                         counters; with one, or for a restore, omit --adopt"
                    .to_owned(),
            });
        }
        (false, Some(of)) if of.only().is_none() => stored_scheme::read(data_dir)?,
        _ => None,
    };
    let (known, why) = match kept {
        Some(mut kept) => {
            if own.has_counters() {
                kept.counters = own.counters().clone();
            }
            (own.following(&kept), "by what the data directory keeps")
        }
        None => (own.with_defaults(), "this counter can't follow its cluster"),
    };
    known.map(Some).map_err(|detail| NodeError::Setting {
        key: "partitions",
        detail: format!("{why}: {detail}"),
    })
}

/// The number of stores that a counter has, or may have without a restart if another one leaves.
fn stores_to_come(config: &CounterArgs, division: &DivisionArgs) -> Result<usize, NodeError> {
    let whole = division.whole();
    let parts = partitions(&whole, &config.cluster.broker.prefix);
    let own = own_replicas(&parts, &config.name.name, &config.store.dir.data_dir)?;
    let others = whole.counters.present().len().saturating_sub(1);
    let share = (parts.len() * whole.replicas).div_ceil(others.max(1));
    Ok(if config.division.has_fixed_counters() {
        stores_of(&own)
    } else {
        stores_of(&own).max(share.min(parts.len()))
    })
}

/// Starts the replicas. A counter without replicas runs only if a later change of the counter list
/// could assign it some.
fn start(
    replicas: &mut Replicas<'_>,
    config: &CounterArgs,
    division: &DivisionArgs,
) -> Result<(), NodeError> {
    if replicas.start(division)? {
        return Ok(());
    }
    if config.division.has_fixed_counters() {
        return Err(NodeError::Setting {
            key: "counters",
            detail: "this counter has left the cluster, or is not among its counters".to_owned(),
        });
    }
    tracing::warn!(
        file = division.counters_file(),
        "this counter holds no partition; it waits until headcount placement apply adds it"
    );
    Ok(())
}

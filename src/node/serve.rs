//! `headcount serve`: the whole service in one process.
//!
//! Invariant: shutdown follows the flow of the data: stop accepting connections, answer the
//! requests in flight, admit no more posts, end the log, close the store.

use std::path::Path;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use tokio::sync::watch;
use tokio::time::Instant;

use super::backup::{plan_of, serve_backups};
use super::coordinator::partitioned;
use super::lifecycle::{Lifecycle, end};
use super::local_partition::{LocalPartition, partitioning, start_all};
use super::open_start::refuse_open;
use super::reload::keys::open_keys;
use super::running_counter::RunningCounter;
use super::{CLOSE_TIMEOUT, Listening, NodeError};
use crate::config::{Reload, ServeArgs};
use headcount_coordinator::{Coordinator, PartitionedCoordinator};
use headcount_data_dir::consistency::as_setting;
use headcount_data_dir::key_markers::note_start;
use headcount_data_dir::origins::union;
use headcount_data_dir::partition_dirs::refuse_file;
use headcount_http::{self as http, App, BackupStores};
use headcount_keys::Keys;
use headcount_model::KEYS_FILE;
use headcount_net::SocketAddress;
use headcount_replication::Origin;
use headcount_rpc::messages::BackupPlan;
use headcount_runtime::supervisor::{Supervisor, Task};

/// Timeout of the startup read.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the whole service in this process until it receives a signal to stop.
///
/// # Errors
/// The service can't start, or stopped because of a failure.
pub(crate) async fn serve(
    config: ServeArgs,
    reload: Reload,
    listening: impl FnOnce(Listening),
) -> Result<(), NodeError> {
    check_data_dir(&config)?;
    let partitioning = partitioning(&config);
    let stores = usize::from(partitioning.count());
    let Lifecycle {
        supervisor,
        metrics,
        address,
        certificate,
        server,
    } = Lifecycle::open(&config.common, config.api.access(), stores, reload).await?;
    let keys = keys_of(&config, &address, &supervisor)?;
    let start = || start_all(&config, partitioning, &supervisor);
    let parts = server.while_opening(&config.store.dir.data_dir, start)?;
    note_keys(&config, &keys);
    let lender = parts.first().map(|(part, _)| part.reader.clone());
    let (coordinators, counters, stores, origins) = apart(parts);
    let started = Instant::now();
    let starts = coordinators.iter().map(|part| part.start(START_TIMEOUT));
    tokio::select! {
        biased;
        // Checked first, because it carries the cause; the read would only report that it got no
        // answer.
        end = supervisor.ended() => return Err(end.into()),
        started = try_join_all(starts) => drop(started?),
    }
    let coordinator = partitioned(coordinators)?;
    coordinator.complete_deletions().await;
    let took_ms = started.elapsed().as_millis() as u64;
    tracing::info!(took_ms, "coordinator started");

    let secret = config.secret.cluster_secret_file;
    let described = coordinator.clone();
    let service = watch::Sender::new(union(origins.iter().map(|(_, origin)| &origin.service)));
    let keys_file = config.api.keys.file_of(&config.store.dir).path().to_owned();
    stores.describe(move || BackupPlan {
        keys: std::fs::read_to_string(&keys_file).ok(),
        reopenings: Some(described.reopenings()),
        ..plan_of(&origins, None)
    });
    let backups = serve_backups(stores, secret, &config.store.dir.data_dir, lender)?;
    let app = App::new(coordinator.clone(), config.api.http(), metrics)
        .with_service(service.subscribe())
        .with_dated_items(config.api.date_items)
        .with_reading_ids(config.api.reading_ids == crate::config::ReadingIds::Text)
        .with_backups(backups.with_needs_keys(needs_keys(&config.store.dir.data_dir, &keys)))
        .with_certificate(certificate)
        .with_keys(keys);
    tracing::info!(%address, data_dir = %config.store.dir.data_dir.display(), "service ready");
    listening(Listening::Serve {
        address,
        data_dir: config.store.dir.data_dir,
    });
    let fatal = run_until_fatal(&coordinator, app.keep_sweeping());
    let routes = http::routes(app);
    supervisor.spawn(Task::Dashboard, routes.record());
    let failure = server.run(routes, fatal, || coordinator.close()).await;
    // Request bodies in flight have been received.
    coordinator.close();
    drop(coordinator);
    // The log ends after the last batch, and the counter after the log.
    let ended = join_all(counters.into_iter().map(RunningCounter::end));
    let ended = tokio::time::timeout(CLOSE_TIMEOUT, ended).await;
    let ended = ended.map_err(|_| NodeError::CloseTimedOut)?;
    ended.into_iter().collect::<Result<(), _>>()?;
    end(&supervisor, failure)
}

/// Completes partial erasures and expiries, and sweeps, until the coordinator must stop.
async fn run_until_fatal(
    coordinator: &PartitionedCoordinator,
    sweeping: impl Future<Output = !>,
) -> NodeError {
    tokio::select! {
        never = sweeping => match never {},
        reason = coordinator.fatal() => reason.into(),
        never = coordinator.keep_completing_deletions() => match never {},
    }
}

/// Reads the API keys, and refuses to start without any if the service had some.
fn keys_of(
    config: &ServeArgs,
    address: &SocketAddress,
    supervisor: &Supervisor,
) -> Result<Keys, NodeError> {
    let file = config.api.keys.file_of(&config.store.dir);
    let keys = open_keys(&config.api, Some(file), address, supervisor)?;
    refuse_open(&keys, &config.store.dir.data_dir)?;
    Ok(keys)
}

/// Whether a backup must record keys. The first key counts even before the service has read it.
fn needs_keys(data_dir: &Path, keys: &Keys) -> impl Fn() -> bool + Send + Sync + use<> {
    let keys = keys.clone();
    let file = data_dir.join(KEYS_FILE);
    move || keys.are_needed() || file.exists()
}

/// Records where the keys are. A failure only warns, because the service must start on a full disk.
fn note_keys(config: &ServeArgs, keys: &Keys) {
    let dir = &config.store.dir;
    let file = config.api.keys.file_of(&config.store.dir);
    if keys.are_needed()
        && let Err(error) = note_start(&dir.data_dir, file.path())
    {
        tracing::warn!(%error, "the data directory does not record where the API keys are");
    }
}

/// Refuses a file as the data directory. Released exit statuses must not change: the error is an
/// invalid setting if the API keys are in that directory too, and otherwise a failure.
fn check_data_dir(config: &ServeArgs) -> Result<(), NodeError> {
    let checked = refuse_file(&config.store.dir.data_dir, "--data-dir");
    match config.api.keys.keys_file {
        None => Ok(checked.map_err(as_setting)?),
        Some(_) => Ok(checked?),
    }
}

/// The origin of each store, with the name of its counter.
type Origins = Vec<(String, Origin)>;

/// The coordinators, the counters, the stores and the origins of the partitions.
fn apart(
    parts: Vec<(LocalPartition, Origin)>,
) -> (Vec<Coordinator>, Vec<RunningCounter>, BackupStores, Origins) {
    let mut coordinators = Vec::new();
    let mut counters = Vec::new();
    let mut stores = Vec::new();
    let mut origins = Vec::new();
    for (part, origin) in parts {
        origins.push((part.backups.counter.clone(), origin));
        coordinators.push(part.coordinator);
        counters.push(part.counter);
        stores.push(part.backups);
    }
    (coordinators, counters, stores.into(), origins)
}

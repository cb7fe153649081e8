//! `headcount-bench memory`: Headcount's path from HTTP to the counter over the in-memory store.
//! The difference to `headcount serve` is the cost of the disk.
//!
//! Invariant: everything except the store is assembled as in `headcount serve`, with its default
//! settings.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Error, Result, bail};
use headcount::cli::{self, Command};
use headcount::telemetry;
use headcount_coordinator::Coordinator;
use headcount_counter::CounterTask;
use headcount_http::{self as http, App};
use headcount_model::{BarrierEpochs, Entropy, Epoch, Partitioning};
use headcount_runtime::supervisor::Supervisor;
use headcount_store::data_dir::LOCAL_COUNTER;
use headcount_store::memory::MemoryStore;
use headcount_store::{Store, StoreShape};

use crate::no_op::{listen, terminated};

/// Timeout of the startup read.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves until SIGTERM.
///
/// # Errors
/// It can't start.
#[tokio::main]
pub async fn run() -> Result<()> {
    let (_, command) = cli::parse(["headcount".into(), "serve".into()]);
    let Command::Serve(config) = command.map_err(Error::msg)? else {
        bail!("no settings of serve");
    };
    let metrics = telemetry::start_metrics()?;
    let mut store = MemoryStore::new(StoreShape {
        partitioning: Partitioning::SINGLE,
    });
    store.set_complete(true);
    store.commit()?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let (log, deliveries) = headcount_log::local();
    let (task, counter) = CounterTask::new(LOCAL_COUNTER.into(), 1, store, deliveries);
    tokio::spawn(headcount_counter::host(task));
    let coordinator = Coordinator::new(
        Epoch(now.as_nanos()),
        BarrierEpochs::new(Epoch(now.as_nanos() + 1), Entropy::default),
        Partitioning::SINGLE,
        &log,
        vec![LOCAL_COUNTER.into()],
        config.api.coordinator(),
        &Supervisor::default(),
    );
    coordinator.set_member(LOCAL_COUNTER, Arc::new(counter), true);
    drop(log);
    coordinator.start(START_TIMEOUT).await?;
    let app = App::new(
        coordinator.clone(),
        config.api.http(),
        Box::new(move || metrics.render()),
    );
    let stopped = async {
        terminated().await;
        coordinator.close();
    };
    let endpoint = http::Endpoint::new(listen().await?, config.common.server());
    http::serve(endpoint, http::routes(app), Box::pin(stopped)).await;
    Ok(())
}

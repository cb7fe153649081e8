//! The composition root: assembles the parts of a node, runs them, and shuts them down in order.
//!
//! Invariant: only this module and the crates `data-dir` and `backup` name concrete stores. Only
//! this module and the crate `cluster` name concrete logs.

mod backup;
mod broker_watch;
mod cluster;
mod coordinator;
mod counter;
mod keys_place;
mod lifecycle;
mod local_partition;
mod open_start;
mod operator;
mod reload;
mod running_counter;
mod serve;
pub(crate) mod signals;
mod system;

pub(crate) use coordinator::coordinator;
pub(crate) use counter::counter;
pub(crate) use counter::retirement::remove_gone;
pub(crate) use headcount_cluster::partitions::replica_names;
pub(crate) use headcount_log_amqp::SealOptions;
pub(crate) use headcount_runtime::writeback::SyncingWriter;
pub(crate) use headcount_store::disk::{BackupSummary, Salvaged};
pub(crate) use headcount_store::verify::Recount;
pub(crate) use keys_place::{KeysPlaceError, keys_file, keys_file_to_change};
pub(crate) use operator::{remake_queue, remove_counter, seal_cluster, skip_poison};
pub(crate) use reload::expiry::CertificateExpiry;
pub(crate) use serve::serve;

use std::path::PathBuf;
use std::time::Duration;

use metrics_exporter_prometheus::BuildError;
use thiserror::Error;

use headcount_client::ClientError;
use headcount_coordinator::{Fatal, ReadError};
use headcount_counter::CounterError;
use headcount_data_dir::DirError;
use headcount_log_amqp::OperatorError;
use headcount_net::SocketAddress;
use headcount_runtime::supervisor::UnaskedEnd;
use headcount_store::StoreError;

/// Timeout for the last batches and the store's last flush after all requests are answered.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why a node stopped or did not start.
#[derive(Debug, Error)]
pub(crate) enum NodeError {
    /// The store could not be opened, or failed.
    #[error("{0}{remedy}", remedy = .0.remedy())]
    Store(#[from] StoreError),
    /// The data directory can't be used.
    #[error(transparent)]
    Dir(#[from] DirError),
    /// The counter failed. It has acknowledged nothing since; a restart recovers.
    #[error("the counter failed: {0}")]
    Counter(#[from] CounterError),
    /// The node can't listen on the address.
    #[error("can't listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddress,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The coordinator's startup read failed.
    #[error("the startup read failed: {0}")]
    Start(#[from] ReadError),
    /// The coordinator must stop. A restart begins a new epoch.
    #[error(transparent)]
    Coordinator(#[from] Fatal),
    /// Another node is incompatible with this one, which started later.
    #[error("{0}")]
    Conflict(String),
    /// A task ended unexpectedly. A restart recovers.
    #[error(transparent)]
    Unasked(#[from] UnaskedEnd),
    /// Metrics could not be set up.
    #[error("metrics could not be set up: {0}")]
    Metrics(#[from] BuildError),
    /// The operating system refused something that every node needs.
    #[error("{what}: {detail}")]
    System {
        /// The refused resource.
        what: &'static str,
        /// The error of the operating system.
        detail: String,
    },
    /// A setting is invalid.
    #[error("{key}: {detail}")]
    Setting {
        /// The setting.
        key: &'static str,
        /// What is wrong.
        detail: String,
    },
    /// The client for requests to other nodes could not be set up.
    #[error("the client for other nodes could not be set up: {0}")]
    Client(#[from] ClientError),
    /// An operator command failed.
    #[error(transparent)]
    Operator(#[from] OperatorError),
    /// The store was not closed in time. Nothing acknowledged is lost: opening the store recovers
    /// as after a crash.
    #[error("the store was not closed in time; the next start recovers")]
    CloseTimedOut,
}

/// What a node reports once it listens.
#[derive(Debug)]
pub(crate) enum Listening {
    /// The whole service.
    Serve {
        /// Its listen address.
        address: SocketAddress,
        /// Its data directory.
        data_dir: PathBuf,
    },
    /// A coordinator.
    Coordinator {
        /// Its listen address.
        address: SocketAddress,
    },
    /// A counter.
    Counter {
        /// Its name.
        name: String,
        /// Its listen address.
        address: SocketAddress,
        /// Its data directory.
        data_dir: PathBuf,
    },
}

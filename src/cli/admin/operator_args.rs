//! The arguments of the commands for operators.
//!
//! Invariant: a command that deletes something asks for confirmation, unless `--yes` is given.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use headcount_units::{MIB, TIB, size};

use crate::cli::client::client_args::UrlArgs;
use crate::cli::client::retry::RetryArgs;
use crate::config::{BrokerArgs, DivisionArgs, NameArgs, SecretArgs, StoreArgs, counter};
use headcount_model::Partitioning;
use headcount_replication::CounterName;

/// The arguments of `headcount remove-counter`.
#[derive(Debug, Args)]
pub(crate) struct RemoveCounterArgs {
    /// Name of the counter.
    #[arg(value_name = "NAME", value_parser = crate::config::counter)]
    pub name: CounterName,
    /// The broker.
    #[command(flatten)]
    pub broker: BrokerArgs,
    /// The cluster's secret, so that only nodes that know it count as running.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// The arguments of `headcount accept-loss`.
#[derive(Debug, Args)]
pub(crate) struct AcceptLossArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The secret that nodes share.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Epoch (the id of one run of a coordinator) of the lost batches, as shown in the log.
    #[arg(value_name = "EPOCH", requires = "range")]
    pub epoch: Option<String>,
    /// First and last sequence number of the lost batches, such as 17-20.
    #[arg(value_name = "FROM-TO")]
    pub range: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// The arguments of `headcount skip-poison`.
#[derive(Debug, Args)]
pub(crate) struct SkipPoisonArgs {
    /// The counter.
    #[command(flatten)]
    pub counter: NameArgs,
    /// Its store.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The broker.
    #[command(flatten)]
    pub broker: BrokerArgs,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// The arguments of `headcount remake-queue`.
#[derive(Debug, Args)]
pub(crate) struct RemakeQueueArgs {
    /// The counter.
    #[command(flatten)]
    pub counter: NameArgs,
    /// The broker.
    #[command(flatten)]
    pub broker: BrokerArgs,
    /// Recreate the queue even if it works. Its messages are deleted.
    #[arg(long)]
    pub force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// The commands for a whole cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Make nodes trust only messages signed with the cluster secret.
    ///
    /// A new cluster with a secret is sealed from the start. Run this command on a cluster that
    /// got its secret later, once all nodes have it. Until then, anyone who can publish on the
    /// broker can pose as a coordinator.
    ///
    /// Nodes that do not sign cannot join a sealed cluster, so the command is refused while such a
    /// node runs.
    Seal(SealArgs),
}

/// The arguments of `headcount cluster seal`.
#[derive(Debug, Args)]
pub(crate) struct SealArgs {
    /// The broker.
    #[command(flatten)]
    pub broker: BrokerArgs,
    /// The secret that nodes share.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Seal even though this node does not sign, which shuts the node out. Repeatable.
    #[arg(long, value_name = "NAME")]
    pub without: Vec<String>,
    /// Reseal with this secret, if the secret that sealed the cluster is lost.
    #[arg(long)]
    pub replace: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}

/// The arguments of `headcount backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The service, a coordinator, or a counter.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The secret that nodes share.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Back up only this replica, such as c1-p3.
    #[arg(long, value_name = "NAME", value_parser = counter)]
    pub counter: Option<CounterName>,
    /// Keep the backup of a single node current, until this command is stopped.
    #[arg(long, conflicts_with = "counter")]
    pub follow: bool,
    /// Maximum transfer rate per second, so that the backup does not slow down posts.
    #[arg(long, value_name = "SIZE", default_value = "16MiB",
          value_parser = size("B", MIB..=TIB))]
    pub rate: usize,
    /// Backup directory, created if missing; - writes the whole backup to standard output.
    #[arg(long, value_name = "DIRECTORY")]
    pub to: String,
    /// Print the summary as a JSON object.
    #[arg(long)]
    pub json: bool,
    /// How long to wait for a service that fails.
    #[command(flatten)]
    pub retry: RetryArgs,
}

/// The arguments of `headcount salvage`.
#[derive(Debug, Args)]
pub(crate) struct SalvageArgs {
    /// The damaged data directory. It is only read.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The new data directory, which must be empty or missing.
    #[arg(long, value_name = "DIRECTORY")]
    pub to: PathBuf,
}

/// The arguments of `headcount repartition`.
#[derive(Debug, Args)]
pub(crate) struct RepartitionArgs {
    /// The data directory of the stopped service. It is only read.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The new number of partitions.
    #[arg(long, value_name = "N", value_parser = crate::config::partitions)]
    pub into: Partitioning,
    /// The new data directory, which must not exist yet.
    #[arg(long, value_name = "DIRECTORY")]
    pub to: PathBuf,
}

/// The arguments of `headcount restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// What to restore: a backup directory, a backup file (- is standard input), or the data
    /// directory of a stopped single node.
    #[arg(long, value_name = "PATH")]
    pub from: String,
    /// The new data directory.
    #[command(flatten)]
    pub store: StoreArgs,
    /// Restore only the partitions that this counter holds, instead of all partitions.
    #[arg(long, value_name = "NAME", value_parser = counter)]
    pub name: Option<CounterName>,
    /// The cluster of that counter, where it is not as in the backup.
    #[command(flatten)]
    pub division: DivisionArgs,
    /// Restore a backup that was interrupted while a tenant was reopened. That tenant may get items
    /// from before and from after its reopening.
    #[arg(long)]
    pub accept_torn: bool,
    /// Print the summary as a JSON object.
    #[arg(long)]
    pub json: bool,
}

//! The commands of `headcount placement`, and their arguments.
//!
//! Invariant: every command needs the same partition settings as the cluster's nodes.

use clap::{Args, Subcommand};

use crate::cli::{KeyArgs, UrlArgs};
use crate::config::{BrokerArgs, DivisionArgs, InvalidSetting, SecretArgs, counter};
use headcount_replication::{CounterChange, CounterName};

/// What to do with the placement of partitions.
#[derive(Debug, Subcommand)]
pub(crate) enum PlacementCommand {
    /// Show which counter holds which partition.
    ///
    /// The placement is computed from the settings, so the cluster need not be running.
    Show(ShowArgs),
    /// Preview which partitions would move if a counter were added or removed.
    Plan(PlanArgs),
    /// Add or remove a counter while posts and reads continue.
    ///
    /// Appends the change to --counters-file, which nodes reload without a restart. Counters copy
    /// the partitions that move to them, then coordinators switch over, then the old replicas
    /// delete themselves. If nodes have their own copies of the file, update every copy, in any
    /// order.
    ///
    /// The command is refused while a replica is incomplete. Without --gone, it is also refused
    /// while an earlier change is in progress. If the file already has this change, the command
    /// resumes the change.
    Apply(ApplyArgs),
    /// Undo the last change, even while it is in progress.
    ///
    /// Appends the opposite change to --counters-file, because nodes may already have started
    /// moving data. Partitions are copied again, and may not return to their original counters.
    Revert(ChangeOptions),
    /// Show the progress of the last change; fails until the change is finished.
    Status(ProgressArgs),
}

/// The arguments of `headcount placement show`.
#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// The settings of the cluster.
    #[command(flatten)]
    pub division: DivisionArgs,
    /// Print the replicas as a JSON object.
    #[arg(long)]
    pub json: bool,
}

/// One change of the counters.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct ChangeArgs {
    /// Counter to add.
    #[arg(long, value_name = "NAME", value_parser = counter)]
    add: Option<CounterName>,
    /// Counter to remove.
    #[arg(long, value_name = "NAME", value_parser = counter)]
    remove: Option<CounterName>,
}

/// The arguments of `headcount placement plan`.
#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// The change.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The cluster before it.
    #[command(flatten)]
    pub show: ShowArgs,
}

/// The arguments of `headcount placement apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// The change.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// Apply the change without checking the cluster's state with a coordinator.
    #[arg(long)]
    pub force: bool,
    /// How it is made.
    #[command(flatten)]
    pub options: ChangeOptions,
}

/// How a change is made.
#[derive(Debug, Args)]
pub(crate) struct ChangeOptions {
    /// The cluster.
    #[command(flatten)]
    pub progress: ProgressArgs,
    /// The removed counter will never run again: wait for its partitions to move, then delete its
    /// queues. Needs --amqp-url or --amqp-url-file.
    #[arg(long)]
    pub gone: bool,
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

/// The arguments of `headcount placement status`.
#[derive(Debug, Args)]
pub(crate) struct ProgressArgs {
    /// The settings of the cluster.
    #[command(flatten)]
    pub division: DivisionArgs,
    /// A coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Show progress until the change is finished. Interrupting the command does not stop the
    /// change.
    #[arg(long)]
    pub wait: bool,
}

impl ChangeArgs {
    /// The change; there is one if the arguments were parsed.
    pub(super) fn get(&self) -> Option<CounterChange> {
        let joins = self.add.clone().map(CounterChange::Joins);
        joins.or_else(|| self.remove.clone().map(CounterChange::Leaves))
    }
}

impl PlacementCommand {
    /// Checks that the settings are those of a cluster with several partitions.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let (division, options) = match self {
            Self::Show(show) | Self::Plan(PlanArgs { show, .. }) => (&show.division, None),
            Self::Status(progress) => (&progress.division, None),
            Self::Apply(ApplyArgs { options, .. }) | Self::Revert(options) => {
                (&options.progress.division, Some(options))
            }
        };
        let (key, fault) = if options.is_some() && division.counters_file().is_none() {
            let fault = "it must name the file that the nodes follow; if they have the setting \
                         counters instead, append the change to that and restart them";
            ("counters-file", fault)
        } else if division.counters().present().is_empty() {
            let fault = "it must name the counters, such as c1,c2,c3, unless counters-file does";
            ("counters", fault)
        } else if !division.are_several() {
            let fault = "it must be more than 1, as on the nodes; with 1, each counter holds all \
                         items";
            ("partitions", fault)
        } else {
            division.check()?;
            let gone = options.filter(|options| options.gone);
            return gone.map_or(Ok(()), |options| options.broker.check());
        };
        Err(InvalidSetting { key, fault })
    }
}

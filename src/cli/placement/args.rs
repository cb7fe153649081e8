//! The commands of `headcount placement`, and their arguments.
//!
//! Invariant: each of them needs the settings that divide the cluster, as its nodes have them.

use clap::{Args, Subcommand};

use crate::cli::{KeyArgs, UrlArgs};
use crate::config::{BrokerArgs, DivisionArgs, InvalidSetting, SecretArgs, counter};
use headcount_model::{CounterChange, CounterName};

/// What to do with the placement of partitions.
#[derive(Debug, Subcommand)]
pub enum PlacementCommand {
    /// Show which counter holds which partition.
    ///
    /// That follows from the settings alone, so the command needs no running cluster.
    Show(ShowArgs),
    /// Show what a counter that joins or leaves would move; changes nothing.
    Plan(PlanArgs),
    /// Let a counter join or leave, while posts and reads go on.
    ///
    /// The command appends the change to the file that --counters-file names. Nodes follow that
    /// file without a restart: counters copy the partitions that move to them, then coordinators
    /// switch, then the former replicas delete themselves. If nodes have copies of the file, copy
    /// it to all of them, in any order.
    ///
    /// It is refused while a replica is not complete, and, without --gone, while an earlier change
    /// is under way. If the file has this change already, the command only continues with it.
    Apply(ApplyArgs),
    /// Take back the last change, also while it is under way.
    ///
    /// The command appends the opposite change, because nodes may have begun with the last one.
    /// Partitions are copied again, and need not return to where they were.
    Revert(ChangeOptions),
    /// Show how far the last change is; fails until it is finished.
    Status(ProgressArgs),
}

/// The arguments of `headcount placement show`.
#[derive(Debug, Args)]
pub struct ShowArgs {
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
pub struct ChangeArgs {
    /// The counter that joins.
    #[arg(long, value_name = "NAME", value_parser = counter)]
    add: Option<CounterName>,
    /// The counter that leaves.
    #[arg(long, value_name = "NAME", value_parser = counter)]
    remove: Option<CounterName>,
}

/// The arguments of `headcount placement plan`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// The change.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// The cluster before it.
    #[command(flatten)]
    pub show: ShowArgs,
}

/// The arguments of `headcount placement apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The change.
    #[command(flatten)]
    pub change: ChangeArgs,
    /// Do it whatever the state of the cluster is, without asking a coordinator.
    #[arg(long)]
    pub force: bool,
    /// How it is made.
    #[command(flatten)]
    pub options: ChangeOptions,
}

/// How a change is made.
#[derive(Debug, Args)]
pub struct ChangeOptions {
    /// The cluster.
    #[command(flatten)]
    pub progress: ProgressArgs,
    /// The counter that leaves will not run again: wait, and then delete its queues; needs the
    /// broker.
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
pub struct ProgressArgs {
    /// The settings of the cluster.
    #[command(flatten)]
    pub division: DivisionArgs,
    /// A coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Show the progress until the change is finished. It goes on if the command is interrupted.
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

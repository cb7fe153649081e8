//! `headcount placement`: shows which counters hold which partitions, and adds or removes counters.
//!
//! Invariant: a change is one line that is appended to the file with the counters. The nodes do
//! everything else, except for a counter that is gone. So a command can be interrupted at any time,
//! and run again.

mod args;
mod plan;
mod progress;

pub(crate) use args::PlacementCommand;

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use indicatif::{HumanCount, ProgressBar, ProgressStyle};

use super::admin::operator::{OperatorError, confirm};
use super::admin::status::{in_time, is_silent};
use super::output::print::{print, print_json};
use crate::cli::client::connect::public_client;
use crate::config::DivisionArgs;
use crate::node::{self, NodeError};
use args::{ChangeArgs, ChangeOptions, ProgressArgs};
use headcount_client::{ClientError, CounterStatus, PublicClient};
use headcount_model::plural::counted;
use headcount_replication::{CounterChange, CounterName};
use plan::PlacementPlan;
use progress::{ChangeProgress, ChangeStage, ListedReplicas, with_earlier_answers};

/// Interval at which the coordinator is asked for the progress.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How many listings must show a replica as unreachable before `apply` considers it down. A listing
/// waits only a fraction of a second, which a busy replica can miss.
const LOOKS_AT_SILENT: u32 = 3;

/// Runs a command. Returns whether it did what it was asked to do.
///
/// # Errors
/// [`OperatorError`].
pub(crate) async fn placement(command: &PlacementCommand) -> Result<bool, OperatorError> {
    match command {
        PlacementCommand::Show(args) => Ok(show(&args.division, args.json)),
        PlacementCommand::Plan(args) => {
            let next = changed(&args.show.division, &change_of(&args.change)?)?;
            Ok(show(&next, args.show.json))
        }
        PlacementCommand::Apply(args) => {
            apply(&change_of(&args.change)?, &args.options, !args.force).await
        }
        PlacementCommand::Revert(options) => apply(&reverted(options)?, options, false).await,
        PlacementCommand::Status(args) => {
            let mut watch = Watch::new(args, &args.division)?;
            if args.wait {
                watch.until(ChangeStage::Finished).await?;
                return Ok(true);
            }
            let ChangeProgress { stage, text, .. } = watch.look().await?;
            Ok(print(&format!("{stage:?}: {text}.\n")) && stage == ChangeStage::Finished)
        }
    }
}

fn refused(why: impl Into<String>) -> OperatorError {
    OperatorError::Argument(why.into())
}

fn change_of(args: &ChangeArgs) -> Result<CounterChange, OperatorError> {
    args.get().ok_or_else(|| refused("give --add or --remove"))
}

fn show(division: &DivisionArgs, json: bool) -> bool {
    let plan = PlacementPlan::of(division);
    if json {
        print_json(&plan)
    } else {
        print(&plan.text())
    }
}

/// The settings after a change.
fn changed(division: &DivisionArgs, change: &CounterChange) -> Result<DivisionArgs, OperatorError> {
    let history = division.counters().with(change).ok_or_else(|| {
        refused(match change {
            CounterChange::Joins(name) => format!("{name} is a counter of the cluster already"),
            CounterChange::Leaves(name) => {
                format!("{name} is not a counter of the cluster, or is its last one")
            }
        })
    })?;
    division.continued(history).map_err(refused)
}

/// The change that takes back the last one. A command that is run again must not undo itself.
fn reverted(options: &ChangeOptions) -> Result<CounterChange, OperatorError> {
    let gone = if options.gone { " --gone" } else { "" };
    let words = |change: &CounterChange| match change {
        CounterChange::Joins(name) => format!("apply --add {name}"),
        CounterChange::Leaves(name) => format!("apply --remove {name}{gone}"),
    };
    match options.progress.division.counters().changes() {
        [] => Err(refused("the counters have never changed")),
        [.., before, last] if *last == before.opposite() => Err(refused(format!(
            "{last} has taken back {before} already: {} continues with it, and {} undoes it",
            words(last),
            words(before)
        ))),
        [.., last] => Ok(last.opposite()),
    }
}

/// Applies a change unless already applied, then waits and cleans up as `options` ask.
async fn apply(
    change: &CounterChange,
    options: &ChangeOptions,
    must_rest: bool,
) -> Result<bool, OperatorError> {
    let gone = match (change, options.gone) {
        (_, false) => None,
        (CounterChange::Leaves(name), true) => Some(name),
        (CounterChange::Joins(_), true) => {
            return Err(refused("--gone is for a counter that leaves"));
        }
    };
    let before = &options.progress.division;
    let history = before.counters();
    let is_new = history.with(change).is_some() || !history.changes().contains(change);
    let next = if is_new {
        changed(before, change)?
    } else {
        before.clone()
    };
    let mut watch = Watch::new(&options.progress, &next)?;
    if is_new && must_rest {
        let mut listed = watch.listed().await?;
        for _ in 1..LOOKS_AT_SILENT {
            if listed.iter().any(is_silent) {
                tokio::time::sleep(LOOK_INTERVAL).await;
                listed = with_earlier_answers(watch.listed().await?, listed);
            }
        }
        let objection = ListedReplicas::new(&listed).objection(
            &PlacementPlan::of(before),
            change,
            options.gone,
        );
        if let Some(why) = objection {
            return Err(refused(format!(
                "{why}; --force does it anyway, and may lose data for good"
            )));
        }
    }
    if (is_new || options.gone) && !confirm(&consequences(&next, gone), options.yes) {
        return Ok(false);
    }
    let file = before.counters_file().unwrap_or_default();
    if is_new {
        append(before, change).map_err(|why| refused(format!("{file} was not changed: {why}")))?;
    }
    let _ = print(&format!(
        "{file} has the change {change}. If nodes have copies of the file, replace them now.\n"
    ));
    if let (CounterChange::Joins(name), true) = (change, is_new) {
        let _ = print(&format!(
            "Partitions move once a counter named {name} runs. If that name is wrong, run \
             headcount placement revert.\n"
        ));
    }
    if let Some(name) = gone {
        watch.gone = Some(name.clone());
        watch.until(ChangeStage::Retiring).await?;
        remove_gone(options, &next, name, &mut watch).await?;
    }
    if options.gone || options.progress.wait {
        watch.until(ChangeStage::Finished).await?;
    }
    Ok(true)
}

/// The text of the confirmation prompt.
fn consequences(next: &DivisionArgs, gone: Option<&CounterName>) -> String {
    let mut text = PlacementPlan::of(next).summary();
    let counters = next.counters().present().len();
    let replicas = next.whole().replicas;
    if counters < replicas {
        let counters = counted(HumanCount(counters as u64), "counter");
        text += &format!("Each item is then on {counters} instead of {replicas}.\n");
    }
    if let Some(name) = gone {
        text += &format!(
            "Once the others are complete, the queues of {name} are deleted, and its data \
             directory can't be used again.\n"
        );
        if replicas == 1 {
            text += &format!(
                "With one replica, items that only {name} or its queues have are then LOST.\n"
            );
        }
    }
    text.trim_end().to_owned()
}

/// Appends a change to the file, unless somebody else has changed it. The file is not replaced, so
/// it keeps its owner, and containers that have it mounted see the change.
fn append(before: &DivisionArgs, change: &CounterChange) -> Result<(), String> {
    let path = before.counters_file().unwrap_or_default();
    let text = |error: std::io::Error| error.to_string();
    let mut file = File::options().append(true).open(path).map_err(text)?;
    file.lock().map_err(text)?;
    if before.read_counters_file()? != *before.counters() {
        return Err("somebody else has just changed it".to_owned());
    }
    let has_line_end = std::fs::read(path).map_err(text)?.ends_with(b"\n");
    let line = format!("{}{change}\n", if has_line_end { "" } else { "\n" });
    let written = file.write_all(line.as_bytes());
    written.and_then(|()| file.sync_all()).map_err(text)
}

/// Deletes the queues of a counter that is gone, as soon as no node needs them.
async fn remove_gone(
    options: &ChangeOptions,
    division: &DivisionArgs,
    name: &CounterName,
    watch: &mut Watch,
) -> Result<(), NodeError> {
    loop {
        let broker = (&options.broker, options.secret.cluster_secret_file.clone());
        let Some(why) = node::remove_gone(broker, division, name).await? else {
            break;
        };
        watch.tell(format!("Waiting to delete the queues of {name}: {why}"));
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    watch.tell(format!("The queues of {name} are deleted"));
    Ok(())
}

/// Follows a change at a coordinator.
struct Watch {
    client: PublicClient,
    plan: PlacementPlan,
    /// The counter whose queues this command deletes.
    gone: Option<CounterName>,
    /// Hidden without a terminal.
    bar: ProgressBar,
    told: String,
}

impl Watch {
    fn new(args: &ProgressArgs, division: &DivisionArgs) -> Result<Self, ClientError> {
        let style = ProgressStyle::with_template("{wide_bar} step {pos} of {len}, {elapsed}");
        let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
        Ok(Self {
            client: public_client(&args.node, &args.key.key)?,
            plan: PlacementPlan::of(division),
            gone: None,
            bar: ProgressBar::no_length().with_style(style),
            told: String::new(),
        })
    }

    async fn listed(&self) -> Result<Vec<CounterStatus>, ClientError> {
        in_time(self.client.counters()).await
    }

    async fn look(&self) -> Result<ChangeProgress, OperatorError> {
        let listed = self.listed().await?;
        let listed = ListedReplicas::new(&listed);
        match listed.mismatch(&self.plan) {
            Some(why) => Err(refused(why)),
            None => Ok(listed.progress(&self.plan, self.gone.as_ref())),
        }
    }

    /// Prints a line above the bar, unless it repeats the previous line.
    fn tell(&mut self, text: String) {
        if text != self.told {
            // The change goes on whether or not anybody reads this.
            let _ = self.bar.suspend(|| print(&format!("{text}.\n")));
            self.told = text;
        }
    }

    /// Shows the progress until a stage is reached. The coordinator may restart meanwhile.
    async fn until(&mut self, wanted: ChangeStage) -> Result<(), OperatorError> {
        loop {
            match self.look().await {
                Ok(ChangeProgress { stage, steps, text }) => {
                    self.bar.set_length(steps.1);
                    self.bar.set_position(steps.0);
                    self.tell(format!("{stage:?}: {text}"));
                    if stage == ChangeStage::Finished {
                        self.bar.finish_and_clear();
                    }
                    if stage >= wanted {
                        return Ok(());
                    }
                }
                Err(OperatorError::Client(error)) if !self.told.is_empty() => {
                    self.tell(format!("The progress is not known: {error}"));
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}

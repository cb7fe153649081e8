//! Further settings of nodes. Programs construct and destructure [`ServeArgs`] and the other
//! exported arguments, so those cannot get a field. A new setting is a field of a struct here.
//!
//! Invariant: no type here is exported. The flags, the variables, the settings file, the manual and
//! the composition root all take a node's settings from these structs.

#![allow(
    rustdoc::bare_urls,
    reason = "the documentation of a setting is also its help"
)]

use clap::{Arg, Args, Command, Subcommand};

use super::{CoordinatorArgs, CounterArgs, ServeArgs, nodes};

/// All settings of `headcount serve`.
#[derive(Debug, Args)]
pub(crate) struct AllServeArgs {
    #[command(flatten)]
    pub(crate) exported: ServeArgs,
}

/// All settings of `headcount coordinator`.
#[derive(Debug, Args)]
pub(crate) struct AllCoordinatorArgs {
    #[command(flatten)]
    pub(crate) exported: CoordinatorArgs,
}

/// All settings of `headcount counter`.
#[derive(Debug, Args)]
pub(crate) struct AllCounterArgs {
    #[command(flatten)]
    pub(crate) exported: CounterArgs,
}

/// A command that runs a node, with all its settings.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeSettings {
    Serve(Box<AllServeArgs>),
    Coordinator(Box<AllCoordinatorArgs>),
    Counter(Box<AllCounterArgs>),
}

impl AllServeArgs {
    /// `exported`, and the default of each further setting.
    pub(crate) fn around(exported: ServeArgs) -> Result<Self, clap::Error> {
        let mut settings: Self = defaults(&[])?;
        settings.exported = exported;
        Ok(settings)
    }
}

impl AllCoordinatorArgs {
    /// `exported`, and the default of each further setting.
    pub(crate) fn around(exported: CoordinatorArgs) -> Result<Self, clap::Error> {
        let mut settings: Self = defaults(&[])?;
        settings.exported = exported;
        Ok(settings)
    }
}

impl AllCounterArgs {
    /// `exported`, and the default of each further setting.
    pub(crate) fn around(exported: CounterArgs) -> Result<Self, clap::Error> {
        // The name has no default.
        let mut settings: Self = defaults(&["--name=replaced"])?;
        settings.exported = exported;
        Ok(settings)
    }
}

/// The settings that `flags` and the defaults give. The environment is ignored.
pub(crate) fn defaults<S: Args>(flags: &[&str]) -> Result<S, clap::Error> {
    let command = S::augment_args(Command::new("headcount").no_binary_name(true));
    let command = command.mut_args(|arg| arg.env(None::<&str>));
    S::from_arg_matches(&command.try_get_matches_from(flags)?)
}

/// Adds the further settings to a command of the program, if the command runs a node.
pub(crate) fn with_further_settings(command: Command) -> Command {
    let is_same = |node: &Command| node.get_name() == command.get_name();
    match nodes().into_iter().find(is_same) {
        Some(node) => with_missing_args(command, &node),
        None => command,
    }
}

fn with_missing_args(command: Command, node: &Command) -> Command {
    let known = Vec::from_iter(command.get_arguments().map(Arg::get_id).cloned());
    let all = node.get_arguments();
    command.args(all.filter(|arg| !known.contains(arg.get_id())))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::FromArgMatches;

    use super::*;
    use crate::config::Sources;

    #[derive(Debug, Args)]
    struct Extended {
        #[command(flatten)]
        exported: ServeArgs,
        /// Number of guests.
        #[arg(long, env, default_value = "3")]
        guests_max: usize,
    }

    #[test]
    fn a_further_setting_has_a_flag_a_variable_and_a_default() {
        let node = Extended::augment_args(Command::new("serve"));
        let command = with_missing_args(ServeArgs::augment_args(Command::new("serve")), &node);
        let mut command = Sources::new([], []).layer(command);
        let help = command.render_help().to_string();
        assert!(help.contains("HEADCOUNT_GUESTS_MAX"), "{help}");

        let flags = ["serve", "--guests-max=7", "--items-max=5"].map(OsString::from);
        let matches = command.try_get_matches_from(flags).expect("valid");
        let given = Extended::from_arg_matches(&matches).expect("complete");
        assert_eq!((given.guests_max, given.exported.api.items_max), (7, 5));
        assert_eq!(defaults::<Extended>(&[]).expect("valid").guests_max, 3);
    }

    #[test]
    fn exported_arguments_alone_are_enough_for_every_node() {
        let serve = AllServeArgs::around(defaults(&["--items-max=5"]).expect("valid"));
        assert_eq!(serve.expect("defaults").exported.api.items_max, 5);
        let coordinator = AllCoordinatorArgs::around(defaults(&["--items-max=6"]).expect("valid"));
        assert_eq!(coordinator.expect("defaults").exported.api.items_max, 6);
        let counter = AllCounterArgs::around(defaults(&["--name=c1"]).expect("valid"));
        assert_eq!(
            counter.expect("defaults").exported.name.name.to_string(),
            "c1"
        );
    }
}

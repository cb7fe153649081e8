//! The layout of `--help`: commands in groups, and examples that can be pasted.
//!
//! Invariant: every command is in one group, and no line of an example is wrapped.

use clap::builder::StyledStr;
use clap::{Arg, Command};

/// The headings, each with its commands.
const GROUPS: [(&str, &str); 8] = [
    ("Run", "serve demo coordinator counter"),
    ("Send", "add load"),
    ("Read", "count usage cohorts readings tenants export"),
    ("Bill", "spend close"),
    ("Delete", "void erase expire purge"),
    (
        "Operate",
        "status health key backup restore placement repartition cluster bench",
    ),
    (
        "Repair",
        "verify salvage accept-loss skip-poison remake-queue remove-counter",
    ),
    ("Get help", "completions man help"),
];

/// The headings of `serve --help`, each with its flags. Flags without a heading come first.
const SERVE_GROUPS: [(&str, &str); 4] = [
    ("Monitoring", "probe-listen audit-file log log-format"),
    (
        "Security",
        "tls-cert-file tls-key-file cors-origins hosts keys-file insecure cluster-secret-file",
    ),
    (
        "Connections",
        "connections-max address-connections-max idle-timeout-ms shutdown-delay-ms \
         drain-timeout-ms",
    ),
    (
        "Posts",
        "items-max body-bytes-max bodies-bytes-max body-timeout-ms accept-timeout-ms \
         waiting-bytes-max waiting-posts-max batch-bytes-max date-items reading-ids",
    ),
];

const HEAD: &str = "{before-help}{about-with-newline}\n{usage-heading} {usage}\n\n";

/// Applies the help layout to the top-level parser.
pub(crate) fn laid_out(parser: Command) -> Command {
    let bold = parser.get_styles().get_header();
    let mut body = String::new();
    for (heading, names) in GROUPS {
        body += &format!(
            "{bold}{heading}:{bold:#}\n{}\n",
            list(&parser, names).ansi()
        );
    }
    body += &format!("{bold}Options:{bold:#}\n{{options}}");
    let parser = parser.mut_subcommand("serve", |serve| serve.mut_args(with_heading));
    with_examples(parser, &body)
}

/// Puts a flag of `serve` under its heading.
fn with_heading(arg: Arg) -> Arg {
    for (heading, flags) in SERVE_GROUPS {
        if flags.split(' ').any(|flag| arg.get_long() == Some(flag)) {
            return arg.help_heading(heading);
        }
    }
    arg
}

/// The commands with these names, as clap would list them.
fn list(parser: &Command, names: &'static str) -> StyledStr {
    let commands = names.split(' ').map(|name| {
        let about = parser.find_subcommand(name).and_then(Command::get_about);
        let about = about.cloned();
        Command::new(name).about(about.unwrap_or("Print the help of a command".into()))
    });
    let mut group = Command::new("headcount")
        .subcommands(commands)
        .disable_help_subcommand(true)
        .help_template("{subcommands}");
    group.render_help()
}

/// Moves the examples of all commands into their templates, which clap does not wrap.
fn with_examples(command: Command, body: &str) -> Command {
    let command = command.mut_subcommands(|subcommand| with_examples(subcommand, "{all-args}"));
    match command.get_after_help().map(ToString::to_string) {
        Some(examples) => command.help_template(format!("{HEAD}{body}\n\n{examples}")),
        None => command,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::parser::command::CommandLine;

    #[test]
    fn every_command_is_in_one_group() {
        let mut parser = CommandLine::command();
        parser.build();
        let mut all = Vec::from_iter(parser.get_subcommands().map(Command::get_name));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn serve_shows_its_main_settings_first() {
        let mut parser = laid_out(CommandLine::command());
        let serve = parser.find_subcommand_mut("serve").expect("a command");
        let help = serve.render_help().to_string();
        let (first, grouped) = help.split_once("\nMonitoring:").expect("a heading");
        assert!(first.contains("--data-dir <"), "{help}");
        for flag in SERVE_GROUPS.iter().flat_map(|(_, flags)| flags.split(' ')) {
            assert!(grouped.contains(&format!("--{flag} ")), "{flag}");
        }
    }

    #[test]
    fn examples_stay_whole_on_a_narrow_terminal() {
        let mut commands = vec![laid_out(CommandLine::command())];
        let mut checked = 0;
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            if let Some(examples) = command.get_after_help().map(ToString::to_string) {
                let help = command.term_width(40).render_long_help().to_string();
                assert!(help.contains(examples.trim_end()), "{help}");
                checked += 1;
            }
        }
        assert!(checked > 5);
    }
}

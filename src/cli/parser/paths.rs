//! Refuses a URL where the command line means a path.
//!
//! Invariant: path arguments are recognized by their value names in the help, so the check covers
//! every command. Without the check, `s3://bucket/x` would silently mean the local folder `s3:`.

use clap::{Arg, ArgMatches, Command};

use crate::config::Sources;

/// The clap value names that mark an argument as a path.
const VALUE_NAMES: [&str; 3] = ["DIRECTORY", "FILE", "PATH"];

const IS_URL: &str = "it must be a path on this machine, not a URL; use a mount, or copy the \
    files with a tool such as restic. For a local folder of that name, put ./ before it";

/// Checks the path arguments of a command and, recursively, its subcommand.
pub(crate) fn refuse_urls(
    command: &Command,
    matches: &ArgMatches,
    sources: &Sources,
) -> Result<(), String> {
    for arg in command.get_arguments().filter(|arg| is_path(arg)) {
        let mut values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        if let Some(scheme) = values.find_map(|path| scheme_of(path.to_str()?)) {
            return Err(match arg.get_long() {
                Some(key) => sources.line(key, IS_URL),
                // Show only the scheme: the rest of the URL may contain a password.
                None => format!("an argument begins with {scheme}:/, but {IS_URL}"),
            });
        }
    }
    let chosen = matches.subcommand();
    match chosen.and_then(|(name, matches)| Some((command.find_subcommand(name)?, matches))) {
        Some((command, matches)) => refuse_urls(command, matches, sources),
        None => Ok(()),
    }
}

fn is_path(arg: &Arg) -> bool {
    let mut names = arg.get_value_names().into_iter().flatten();
    names.any(|name| VALUE_NAMES.contains(&name.as_str()))
}

/// The scheme (RFC 3986 §3.1) of a text that is a URL. One slash is enough, because libraries for
/// paths drop the second.
fn scheme_of(text: &str) -> Option<&str> {
    let (scheme, _) = text.split_once(":/")?;
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "+-.".contains(letter);
    let begins_well = scheme.starts_with(|letter: char| letter.is_ascii_alphabetic());
    (begins_well && scheme.chars().all(is_allowed)).then_some(scheme)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::CommandFactory;

    use super::*;
    use crate::cli::CommandLine;

    #[test]
    fn a_url_has_a_scheme_and_a_slash() {
        for url in ["s3://b/x", "GS://b", "file:///x", "git+ssh://h", "s3:/b/x"] {
            assert!(scheme_of(url).is_some(), "{url}");
        }
        for path in [
            "./s3://b/x",
            "/s3:/b",
            "a/b://c",
            "at-12:00",
            "12:/x",
            "-",
            "",
        ] {
            assert_eq!(scheme_of(path), None, "{path}");
        }
    }

    #[test]
    fn every_path_argument_has_a_path_value_name() {
        let mut commands = vec![CommandLine::command()];
        let path = clap::value_parser!(PathBuf).type_id();
        while let Some(command) = commands.pop() {
            for arg in command.get_arguments() {
                let has_the_type = arg.get_value_parser().type_id() == path;
                assert!(!has_the_type || is_path(arg), "{}", arg.get_id());
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }
}

//! Runs the commands of the manual as they are written there.
//!
//! Invariant: only names of machines and paths may differ.

use std::path::Path;

use crate::node::headcount;
use crate::process::{self, Ran};
use crate::readme::page;

/// The shell commands below a heading of these pages, up to the next heading.
#[track_caller]
pub fn commands(heading: &str) -> Vec<String> {
    let blocks = blocks(heading, "sh").into_iter();
    let lines = blocks.flat_map(|block| block.lines().map(str::to_owned).collect::<Vec<_>>());
    lines.collect()
}

/// The blocks of a language below a heading of these pages, up to the next heading. At least
/// one.
#[track_caller]
pub fn blocks(heading: &str, language: &str) -> Vec<String> {
    let pages = [
        "docs/cluster/proxies.md",
        "docs/cluster/repairs.md",
        "docs/cluster/restoring.md",
        "docs/cluster/security.md",
        "docs/operating/production.md",
        "docs/operating/security.md",
        "docs/operating/backup.md",
        "docs/operating/repairs.md",
    ];
    let text = pages.map(page).concat().replace("\\\n", "");
    let mut lines = text.lines().skip_while(|line| *line != heading);
    assert!(lines.next().is_some(), "the pages have no {heading}");
    let mut blocks = Vec::new();
    let mut open = None;
    for line in lines.take_while(|line| !line.starts_with('#')) {
        let unindented = line.trim_start();
        let marker = unindented.strip_prefix("```");
        match (marker, &mut open) {
            (Some(found), None) => {
                let indentation = line.len() - unindented.len();
                open = Some((found == language, indentation, String::new()));
            }
            (Some(_), Some(_)) => blocks.extend(open.take()),
            (None, Some((_, indentation, block))) => {
                block.extend([line.get(*indentation..).unwrap_or_default(), "\n"]);
            }
            (None, None) => {}
        }
    }
    let blocks = blocks.into_iter().filter(|(is_wanted, ..)| *is_wanted);
    let blocks: Vec<String> = blocks.map(|(.., block)| block).collect();
    assert!(!blocks.is_empty(), "{heading} has no {language}");
    blocks
}

/// Runs a command of the documentation, in which each first text is replaced by the second.
#[track_caller]
pub fn run(command: &str, replaced: &[(&str, &str)]) -> Ran {
    let mut command = command.to_owned();
    for (documented, real) in replaced {
        assert!(command.contains(documented), "{command} lacks {documented}");
        command = command.replace(documented, real);
    }
    try_run(&command).unwrap_or_else(|told| panic!("{command}\n{told}"))
}

/// Runs a command. An error has what it printed.
pub fn try_run(command: &str) -> Result<Ran, String> {
    let program = Path::new(headcount().get_program()).to_owned();
    let dir = program.parent().expect("a directory").display();
    let script = format!("PATH={dir}:$PATH; {command}");
    let ran = process::run(process::command("sh").args(["-ec", &script]), "");
    if ran.status.success() {
        Ok(ran)
    } else {
        Err(format!("{}{}", ran.stdout, ran.stderr))
    }
}

//! The stage that counts the instructions of hot paths and compares them with a committed baseline.
//!
//! Invariant: only [`renew`] changes the baseline. A count that is further above or below the
//! baseline than allowed fails.
//!
//! `benchmarks/hot-paths/` has the cases and counts them. Measured times differ in each run;
//! callgrind, which simulates each instruction, returns the same count to within 1 % on every
//! machine of one architecture. In the profile `instructions`, each crate is compiled by itself and
//! in one unit: otherwise a new caller anywhere may change what is inlined into a hot path.

use std::collections::BTreeMap;
use std::env::consts::ARCH;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde::Deserialize;

use crate::workspace::{Workspace, run};

/// Path of the baseline.
const BASELINE: &str = "benchmarks/hot-paths/instructions.toml";

/// The first lines of the baseline.
const HEAD: &str = "\
# Instructions of each case in cases.rs, counted by callgrind. `cargo xtask instructions`
# fails if a case takes 5 % more or fewer. If a change intends that, write new counts with
# `cargo xtask instructions --renew`, and state the reason in the commit.

";

/// Maximum deviation of a count from its baseline in percent.
const CHANGE_PERCENT_MAX: f64 = 5.0;

/// Timeout of the build, optimized, on two busy cores, and of all cases.
const LIMIT: Duration = Duration::from_secs(20 * 60);

/// The counts of all cases by name, on one architecture.
#[derive(Debug, Default, Deserialize)]
struct Baseline {
    architecture: String,
    instructions: BTreeMap<String, u64>,
}

/// Counts the instructions and compares them with the baseline.
///
/// # Errors
/// A case deviates too much, or can't be counted.
pub fn compare(workspace: &Workspace) -> Result<(), String> {
    let baseline = fs::read_to_string(workspace.root.join(BASELINE));
    let baseline = parse(&baseline.map_err(|why| format!("can't read {BASELINE}: {why}"))?)?;
    if baseline.architecture != ARCH {
        let architecture = baseline.architecture;
        println!("the baseline is for {architecture}; nothing to compare on this architecture");
        return Ok(());
    }
    let moved = moved(&baseline, &parse(&count(workspace)?)?);
    if moved.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "{} deviate by more than {CHANGE_PERCENT_MAX} %; if that is intended, run `cargo xtask \
             instructions --renew` and commit {BASELINE}",
            moved.join(", ")
        ))
    }
}

/// Counts the instructions and writes them as the new baseline.
///
/// # Errors
/// A case can't be counted, or the file can't be written.
pub fn renew(workspace: &Workspace) -> Result<(), String> {
    let path = workspace.root.join(BASELINE);
    // An unreadable baseline must not prevent its renewal.
    let before = parse(&fs::read_to_string(&path).unwrap_or_default()).unwrap_or_default();
    let now = count(workspace)?;
    moved(&before, &parse(&now)?);
    fs::write(&path, HEAD.to_owned() + &now).map_err(|why| format!("can't write {BASELINE}: {why}"))
}

/// The counts as a baseline without its first lines.
fn count(workspace: &Workspace) -> Result<String, String> {
    let output = workspace.target.join("instructions.toml");
    let mut cargo = Command::new("cargo");
    cargo
        .args(
            "bench --locked --profile instructions --package headcount-hot-paths -- --instructions"
                .split(' '),
        )
        .arg(&output)
        .current_dir(&workspace.root);
    run(&mut cargo, LIMIT)?;
    let counts = fs::read_to_string(&output);
    let counts = counts.map_err(|why| format!("can't read {}: {why}", output.display()))?;
    let architecture = format!("architecture = \"{ARCH}\"\n\n");
    Ok(architecture + "[instructions]\n" + &counts)
}

fn parse(text: &str) -> Result<Baseline, String> {
    toml::from_str(text).map_err(|why| format!("these are no counts: {why}"))
}

/// Prints all counts. Returns the cases that deviate too much, and those that were added or
/// removed.
fn moved(baseline: &Baseline, now: &Baseline) -> Vec<String> {
    let baseline = &baseline.instructions;
    let now = &now.instructions;
    println!("instructions of                baseline          now   change");
    let mut moved = Vec::new();
    let added = now.keys().filter(|name| !baseline.contains_key(*name));
    for name in baseline.keys().chain(added) {
        let [before, now] = [baseline, now].map(|counts| counts.get(name).copied().unwrap_or(0));
        let change = 100.0 * (now as f64 - before as f64) / before as f64;
        println!("{name:<26} {before:>12} {now:>12} {change:>+6.1} %");
        if change.abs() > CHANGE_PERCENT_MAX {
            moved.push(name.clone());
        }
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(each: &[(&str, u64)]) -> Baseline {
        let each = each.iter().map(|&(name, count)| (name.to_owned(), count));
        Baseline {
            architecture: ARCH.to_owned(),
            instructions: each.collect(),
        }
    }

    #[test]
    fn more_and_fewer_both_fail_and_so_do_new_and_old_cases() {
        let baseline = counts(&[("a", 1_000), ("b", 1_000), ("c", 1_000), ("d", 1_000)]);
        let now = counts(&[("a", 1_050), ("b", 1_051), ("c", 949), ("e", 1)]);
        assert_eq!(moved(&baseline, &now), ["b", "c", "d", "e"]);
        assert!(moved(&baseline, &baseline).is_empty());
    }

    #[test]
    fn a_baseline_names_its_architecture() {
        let baseline = parse("architecture = \"x\"\n[instructions]\na = 7\n").expect("a baseline");
        assert_eq!(
            (baseline.architecture.as_str(), baseline.instructions["a"]),
            ("x", 7)
        );
        assert!(parse("architecture = \"x\"\n[instructions]\na = \"many\"").is_err());
        assert!(
            parse("[instructions]\na = 1").is_err(),
            "of no architecture"
        );
    }
}

//! The patches in `testing/mutants/`: a header of three lines, then a unified diff.
//!
//! Invariant: a mutant without a fault, a broken promise or a killer is rejected.

use std::fs;
use std::path::Path;

/// Directory of the patches in the workspace.
pub const DIRECTORY: &str = "testing/mutants";

/// Number of seeds within which the simulator must find a fault, unless the patch states another.
const SEEDS: u64 = 2_000;

/// The simulation that must find the fault.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Killer {
    pub seeds: u64,
    pub options: Vec<String>,
}

/// A seeded fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mutant {
    pub name: String,
    /// The fault in one sentence.
    pub fault: String,
    /// What it breaks.
    pub breaks: String,
    pub killer: Killer,
    /// The files that the patch changes.
    pub files: Vec<String>,
}

impl Mutant {
    /// Whether a change to this file calls for another run: the patch, a crate that it changes, or
    /// the simulator.
    pub fn is_touched_by(&self, path: &str) -> bool {
        let crates = self.files.iter().map(|file| {
            let directory = file
                .split_once("/src/")
                .map_or("src", |(of_crate, _)| of_crate);
            format!("{directory}/")
        });
        let patch = format!("{DIRECTORY}/{}.patch", self.name);
        let mut prefixes = crates.chain([patch, "testing/simulator/".to_owned()]);
        prefixes.any(|prefix| path.starts_with(&prefix))
    }
}

/// Reads all mutants, or those with these names. Mutants that change the same files follow each
/// other, so that less is built again.
///
/// # Errors
/// There is no such mutant, or a patch has no valid header.
pub fn read(root: &Path, names: &[String]) -> Result<Vec<Mutant>, String> {
    let directory = root.join(DIRECTORY);
    let listed = fs::read_dir(&directory).map_err(|why| format!("can't list {DIRECTORY}: {why}"));
    let mut mutants = Vec::new();
    for entry in listed?.flatten() {
        let path = entry.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
            continue;
        };
        let Some(name) = name.strip_suffix(".patch") else {
            continue;
        };
        if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            let text = fs::read_to_string(&path).map_err(|why| format!("{name}: {why}"))?;
            let parsed = parse(name, &text);
            let wrong = format!(
                "{DIRECTORY}/{name}.patch: begin with the fault, then `Breaks: …`, then `Killer: \
                 sim [SEEDS [OPTIONS]]`"
            );
            mutants.push(parsed.ok_or(wrong)?);
        }
    }
    if let Some(missing) = names
        .iter()
        .find(|name| mutants.iter().all(|mutant| mutant.name != **name))
    {
        return Err(format!("there is no {DIRECTORY}/{missing}.patch"));
    }
    mutants.sort_by_cached_key(|mutant| (mutant.files.clone(), mutant.name.clone()));
    Ok(mutants)
}

fn parse(name: &str, text: &str) -> Option<Mutant> {
    let mut lines = text.lines();
    let fault = lines.next().filter(|line| !line.is_empty())?;
    let breaks = lines.next()?.strip_prefix("Breaks: ")?;
    let mut words = lines
        .next()?
        .strip_prefix("Killer: sim")?
        .split_whitespace();
    let killer = Killer {
        seeds: words
            .next()
            .map_or(Some(SEEDS), |seeds| seeds.parse().ok())?,
        options: words.map(str::to_owned).collect(),
    };
    let files = lines.filter_map(|line| line.strip_prefix("+++ b/"));
    Some(Mutant {
        name: name.to_owned(),
        fault: fault.to_owned(),
        breaks: breaks.to_owned(),
        killer,
        files: files.map(str::to_owned).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_names_fault_promise_and_killer() {
        let text = "It is wrong.\nBreaks: a promise.\nKiller: sim 9 --events\n\n+++ b/src/a.rs\n";
        let mutant = Mutant {
            name: "a".into(),
            fault: "It is wrong.".into(),
            breaks: "a promise.".into(),
            killer: Killer {
                seeds: 9,
                options: vec!["--events".into()],
            },
            files: vec!["src/a.rs".into()],
        };
        assert_eq!(parse("a", text), Some(mutant));
        let seeds = |killer: &str| {
            let text = text.replace("sim 9 --events", killer);
            parse("a", &text).map(|mutant| mutant.killer.seeds)
        };
        assert_eq!(seeds("sim"), Some(SEEDS));
        assert_eq!(seeds("sim many"), None);
        assert_eq!(seeds("test --lib a"), None);
        assert_eq!(parse("a", &text.replace("Breaks: ", "")), None);
    }

    #[test]
    fn a_mutant_is_touched_by_its_patch_its_crate_and_the_simulator() {
        let text = "A.\nBreaks: b.\nKiller: sim\n+++ b/crates/log/src/a/b.rs";
        let mutant = parse("a", text).expect("valid");
        for path in [
            "testing/mutants/a.patch",
            "crates/log/tests/c.rs",
            "testing/simulator/src/main.rs",
        ] {
            assert!(mutant.is_touched_by(path), "{path}");
        }
        for path in ["testing/mutants/b.patch", "crates/rpc-client/src/a.rs"] {
            assert!(!mutant.is_touched_by(path), "{path}");
        }
    }
}

//! The patches in `testing/mutants/`: a header of three lines, then a unified diff.
//!
//! Invariant: a mutant without a fault, a broken promise or a killer is rejected.

use std::fs;
use std::path::Path;

/// Directory of the patches in the workspace.
pub const DIRECTORY: &str = "testing/mutants";

/// Number of seeds within which the simulator must find a fault, unless the patch states another.
const SEEDS: u64 = 2_000;

/// What must find the fault.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Killer {
    /// `cargo test` with these arguments.
    Test(Vec<String>),
    /// The simulator, with this number of seeds and these further options.
    Simulator(u64, Vec<String>),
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
    /// the code of its killer.
    pub fn is_touched_by(&self, path: &str) -> bool {
        let of_killer = match &self.killer {
            Killer::Simulator(..) => Some("testing/simulator/".to_owned()),
            Killer::Test(arguments) => arguments.windows(2).find_map(|pair| match &*pair[0] {
                "--test" => Some(format!("tests/{}", pair[1])),
                "--package" => Some(pair[1].replace("headcount-", "crates/") + "/"),
                _ => None,
            }),
        };
        let crates = self.files.iter().map(|file| {
            let directory = file
                .split_once("/src/")
                .map_or("src", |(of_crate, _)| of_crate);
            format!("{directory}/")
        });
        let patch = format!("{DIRECTORY}/{}.patch", self.name);
        let mut prefixes = crates.chain(of_killer).chain([patch]);
        prefixes.any(|prefix| path.starts_with(&prefix))
    }
}

/// Reads all mutants, or those with these names. Mutants that change the same files and have the
/// same kind of killer follow each other, so that less is built again.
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
                 sim [SEEDS [OPTIONS]]` or `Killer: test ARGUMENTS`"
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
    let is_simulated = |mutant: &Mutant| matches!(mutant.killer, Killer::Simulator(..));
    mutants.sort_by_cached_key(|mutant| {
        (
            is_simulated(mutant),
            mutant.files.clone(),
            mutant.name.clone(),
        )
    });
    Ok(mutants)
}

fn parse(name: &str, text: &str) -> Option<Mutant> {
    let mut lines = text.lines();
    let fault = lines.next().filter(|line| !line.is_empty())?;
    let breaks = lines.next()?.strip_prefix("Breaks: ")?;
    let mut killer = lines.next()?.strip_prefix("Killer: ")?.split_whitespace();
    let killer = match killer.next()? {
        "sim" => Killer::Simulator(
            killer
                .next()
                .map_or(Some(SEEDS), |seeds| seeds.parse().ok())?,
            killer.map(str::to_owned).collect(),
        ),
        "test" => Killer::Test(killer.map(str::to_owned).collect()),
        _ => return None,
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
        let text = "It is wrong.\nBreaks: a promise.\nKiller: test --lib a\n\n+++ b/src/a.rs\n";
        let mutant = Mutant {
            name: "a".into(),
            fault: "It is wrong.".into(),
            breaks: "a promise.".into(),
            killer: Killer::Test(vec!["--lib".into(), "a".into()]),
            files: vec!["src/a.rs".into()],
        };
        assert_eq!(parse("a", text), Some(mutant));
        let killer = |killer: &str| {
            let text = text.replace("test --lib a", killer);
            parse("a", &text).map(|mutant| mutant.killer)
        };
        assert_eq!(killer("sim"), Some(Killer::Simulator(SEEDS, vec![])));
        assert_eq!(killer("sim 9"), Some(Killer::Simulator(9, vec![])));
        let with_events = Killer::Simulator(9, vec!["--events".into()]);
        assert_eq!(killer("sim 9 --events"), Some(with_events));
        assert_eq!(killer("sim many"), None);
        assert_eq!(killer("nobody"), None);
        assert_eq!(parse("a", &text.replace("Breaks: ", "")), None);
    }

    #[test]
    fn a_mutant_is_touched_by_its_patch_its_crate_and_its_killer() {
        for (killer, of_killer) in [
            ("sim", "testing/simulator/src/main.rs"),
            ("test --test it a", "tests/it/main.rs"),
            ("test --package headcount-rpc --lib", "crates/rpc/src/a.rs"),
        ] {
            let text = format!("A.\nBreaks: b.\nKiller: {killer}\n+++ b/crates/log/src/a/b.rs");
            let mutant = parse("a", &text).expect("valid");
            for path in [
                "testing/mutants/a.patch",
                "crates/log/tests/c.rs",
                of_killer,
            ] {
                assert!(mutant.is_touched_by(path), "{killer}: {path}");
            }
            for path in ["testing/mutants/b.patch", "crates/rpc-client/src/a.rs"] {
                assert!(!mutant.is_touched_by(path), "{killer}: {path}");
            }
        }
    }
}

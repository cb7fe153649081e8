//! What became of the mutants: read from the output of their killers, and summarized.
//!
//! Invariant: it is pure. A run that failed without naming a test or a seed killed nothing.

use super::patch::{Killer, Mutant};

/// The first seed of each simulation.
pub const FIRST_SEED: u64 = 1;

/// How the summary marks a fault that was not found.
const NOT_FOUND: &str = "**not found**";

/// The lines around the summary in the testing page.
const SUMMARY_START: &str = "<!-- mutants: a run of all mutants rewrites this summary -->\n";
const SUMMARY_END: &str = "<!-- /mutants -->\n";

/// Who found a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finder {
    /// The test of this name.
    Test(String),
    /// The simulator, with this seed.
    Seed(u64),
}

/// What became of a mutant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    Killed(Finder),
    Survived,
    /// It could not be built or run, for this reason.
    Undecided(String),
}

/// A mutant that was run.
#[derive(Debug)]
pub struct Judged {
    pub mutant: Mutant,
    pub fate: Fate,
    /// Duration of the killer, without its build.
    pub seconds: f64,
}

/// Who found the fault, according to the output of a killer that failed.
pub fn finder(killer: &Killer, output: &str) -> Option<Finder> {
    match killer {
        Killer::Test(_) => output.lines().find_map(|line| {
            let name = line.strip_prefix("test ")?.strip_suffix("FAILED")?;
            let name = name.trim_end_matches([' ', '.']);
            // A test that must panic states that between its name and the result.
            let name = name.split(" - ").next().unwrap_or(name);
            Some(Finder::Test(name.to_owned()))
        }),
        Killer::Simulator(..) => output.lines().find_map(|line| {
            let mut words = line.strip_prefix("seed ")?.split(' ');
            let seed = words.next()?.parse().ok()?;
            let is_failure = words.next().is_some_and(|word| word != "holds");
            is_failure.then_some(Finder::Seed(seed))
        }),
    }
}

/// A short description of what became of a mutant.
pub fn tell(judged: &Judged) -> String {
    let seconds = judged.seconds;
    match &judged.fate {
        Fate::Killed(Finder::Test(name)) => format!("`{name}`, {seconds:.1} s"),
        Fate::Killed(Finder::Seed(seed)) => {
            let seeds = seed - FIRST_SEED + 1;
            format!("simulator, after {seeds} seeds, {seconds:.1} s")
        }
        Fate::Survived => NOT_FOUND.to_owned(),
        Fate::Undecided(why) => format!("{NOT_FOUND}: {why}"),
    }
}

/// The summary of a run of all mutants, with a line for each that was not found.
pub fn markdown(judged: &[Judged], commit: &str) -> String {
    let alive = judged
        .iter()
        .filter(|judged| !matches!(judged.fate, Fate::Killed(_)));
    let lines = alive.map(|survivor| {
        let (name, fault) = (&survivor.mutant.name, &survivor.mutant.fault);
        format!(
            "\n- [{name}](../../testing/mutants/{name}.patch): {fault} It is {}.\n",
            tell(survivor)
        )
    });
    let lines = Vec::from_iter(lines);
    format!(
        "{} of {} [seeded faults](../../testing/mutants) were found at commit {commit}.\n{}",
        judged.len() - lines.len(),
        judged.len(),
        lines.concat(),
    )
}

/// Replaces the summary in `page`. Returns `None` if a marker is missing.
pub fn replace_summary(page: &str, summary: &str) -> Option<String> {
    let (before, rest) = page.split_once(SUMMARY_START)?;
    let (_, after) = rest.split_once(SUMMARY_END)?;
    Some([before, SUMMARY_START, summary, SUMMARY_END, after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_test_or_seed_kills() {
        let test = Killer::Test(Vec::new());
        let failed = "running 2 tests\ntest a::b ... ok\ntest a::c ... FAILED\n";
        assert_eq!(finder(&test, failed), Some(Finder::Test("a::c".into())));
        let panics = "test a::d - should panic ... FAILED\n";
        assert_eq!(finder(&test, panics), Some(Finder::Test("a::d".into())));
        assert_eq!(
            finder(&test, "error: could not compile\ntest a ... ok"),
            None
        );
        let simulator = Killer::Simulator(9, vec![]);
        let failed = "seeds 1 to 9\n  0.1 seed 3: 2 coordinators\nseed 4 fails: it is wrong\n";
        assert_eq!(finder(&simulator, failed), Some(Finder::Seed(4)));
        let differs = "seed 50 does not repeat: None";
        assert_eq!(finder(&simulator, differs), Some(Finder::Seed(50)));
        assert_eq!(finder(&simulator, "seeds 1 to 9\n9 seeds hold"), None);
    }

    #[test]
    fn the_summary_names_only_what_was_not_found() {
        let mutant = |name: &str| Mutant {
            name: name.into(),
            fault: "It is wrong.".into(),
            breaks: "a promise.".into(),
            killer: Killer::Simulator(9, vec![]),
            files: Vec::new(),
        };
        let fates = [("a", Fate::Killed(Finder::Seed(4))), ("b", Fate::Survived)];
        let judged = fates.map(|(name, fate)| Judged {
            mutant: mutant(name),
            fate,
            seconds: 1.0,
        });
        assert_eq!(tell(&judged[0]), "simulator, after 4 seeds, 1.0 s");
        let summary = markdown(&judged, "abc1234");
        assert!(summary.contains("at commit abc1234."));
        assert!(summary.contains("1 of 2 ") && summary.contains("[b]") && !summary.contains("[a]"));
    }

    #[test]
    fn only_the_summary_of_the_testing_page_is_replaced() {
        let page = |summary: &str| format!("a\n{SUMMARY_START}{summary}{SUMMARY_END}b\n");
        assert_eq!(replace_summary(&page("1\n"), "2\n"), Some(page("2\n")));
        assert_eq!(replace_summary(SUMMARY_START, "2\n"), None);
        let manual = include_str!("../../../docs/testing/README.md");
        assert!(replace_summary(manual, "").is_some());
    }
}

//! What became of the mutants: read from the output of their killers.
//!
//! Invariant: it is pure. A run that failed without naming a test or a seed killed nothing.

use std::time::Duration;

use super::patch::{Killer, Mutant};

/// The first seed of each simulation.
pub const FIRST_SEED: u64 = 1;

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
    /// The time of its builds and its killer, with and without the fault.
    pub duration: Duration,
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

/// Who found a mutant, or why nobody did.
pub fn details(fate: &Fate) -> String {
    match fate {
        Fate::Killed(Finder::Test(name)) => format!("`{name}`"),
        Fate::Killed(Finder::Seed(seed)) => format!("the simulator's seed {seed}"),
        Fate::Survived => "(its killer passes)".to_owned(),
        Fate::Undecided(why) => format!("({why})"),
    }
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
}

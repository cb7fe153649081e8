//! What became of the mutants: read from the simulator's output.
//!
//! Invariant: a run that failed without naming a seed killed nothing.

use std::time::Duration;

use super::patch::Mutant;

/// The first seed of each simulation.
pub const FIRST_SEED: u64 = 1;

/// What became of a mutant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// The simulator found it with this seed.
    Killed(u64),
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

/// The first seed that has failed, according to the simulator's output.
pub fn failed_seed(output: &str) -> Option<u64> {
    output.lines().find_map(|line| {
        let mut words = line.strip_prefix("seed ")?.split(' ');
        let seed = words.next()?.parse().ok()?;
        let is_failure = words.next().is_some_and(|word| word != "holds");
        is_failure.then_some(seed)
    })
}

/// Who found a mutant, or why nobody did.
pub fn details(fate: &Fate) -> String {
    match fate {
        Fate::Killed(seed) => format!("the simulator's seed {seed}"),
        Fate::Survived => "(its killer passes)".to_owned(),
        Fate::Undecided(why) => format!("({why})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_seed_kills() {
        let failed = "seeds 1 to 9\n  0.1 seed 3: 2 coordinators\nseed 4 fails: it is wrong\n";
        assert_eq!(failed_seed(failed), Some(4));
        assert_eq!(failed_seed("seed 50 does not repeat: None"), Some(50));
        assert_eq!(failed_seed("seeds 1 to 9\n9 seeds hold"), None);
    }
}

//! Counts the outcomes of spends under faults, across all seeds.
//!
//! Invariant: a simulation of enough seeds fails if its spends were too few to test the rule.

use std::fmt;
use std::ops::AddAssign;

/// The faults of a single seed may prevent every decision, so fewer seeds are not judged.
const SEEDS_MIN: u64 = 4;

/// The outcomes of spends, without the scripted ones at the end of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub admissions: u64,
    pub refusals: u64,
    pub repeats: u64,
    pub unknown: u64,
    pub holder_changes: u64,
    /// The probes, scripted or not, at which several coordinators believed that they held the lock.
    pub contests: u64,
    /// The quotas that were exceeded in a documented way, such as beside a cloned coordinator.
    pub exceeded_quotas: u64,
}

impl Tally {
    fn required(self) -> [(u64, &'static str); 6] {
        [
            (self.admissions, "admitted spend"),
            (self.refusals, "refused spend"),
            (self.repeats, "repeated spend"),
            (self.unknown, "spend without a decision"),
            (self.holder_changes, "change of the lock's holder"),
            (self.contests, "contested confirmation"),
        ]
    }

    /// An outcome that this many seeds should have reached, and did not.
    pub(crate) fn missing(self, seeds: u64) -> Option<&'static str> {
        let (_, name) = self.required().into_iter().find(|(count, _)| *count == 0)?;
        (seeds >= SEEDS_MIN).then_some(name)
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.admissions += other.admissions;
        self.refusals += other.refusals;
        self.repeats += other.repeats;
        self.unknown += other.unknown;
        self.holder_changes += other.holder_changes;
        self.contests += other.contests;
        self.exceeded_quotas += other.exceeded_quotas;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let exceeded = (self.exceeded_quotas, "limit exceeded in a documented way");
        let mut rows = self.required().into_iter().chain([exceeded]);
        rows.try_for_each(|(count, name)| writeln!(f, "{count:>7}  {name}"))
    }
}

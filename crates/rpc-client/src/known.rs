//! A lower bound of what a remote counter covers, according to its answers. It determines which
//! queries do not have to wait.
//!
//! Invariant: the bound is only a hint, on which no answer relies, and comes only from answers of
//! the counter's latest incarnation.

use headcount_replication::Requirement;
use headcount_rpc::Coverage;

/// The batches that a counter's latest incarnation has reported as covered.
#[derive(Default)]
pub(crate) struct KnownCoverage {
    life: u64,
    covered: Requirement,
}

impl KnownCoverage {
    /// Whether the counter covers `requirement`, barring a restart or data loss.
    pub(crate) fn covers(&self, requirement: &Requirement) -> bool {
        requirement.iter().all(|(epoch, required)| {
            let covered = self.covered.get(epoch);
            covered.is_some_and(|covered| covered.includes(required))
        })
    }

    /// Records the coverage of an answer.
    pub(crate) fn note(&mut self, coverage: &Coverage) {
        if self.life != coverage.life {
            *self = Self {
                life: coverage.life,
                covered: coverage.covered.clone(),
            };
        } else if !self.covers(&coverage.covered) {
            self.covered.union_with(&coverage.covered);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_replication::Epoch;

    fn up_to(epoch: u128, sequence: u64) -> Requirement {
        let mut requirement = Requirement::default();
        requirement.add(Epoch(epoch), sequence);
        requirement
    }

    fn cover(life: u64, covered: Requirement) -> Coverage {
        Coverage {
            life,
            covered,
            ..Coverage::default()
        }
    }

    #[test]
    fn known_coverage_resets_with_a_new_incarnation() {
        let mut known = KnownCoverage::default();
        assert!(known.covers(&Requirement::default()), "nothing is required");
        assert!(!known.covers(&up_to(1, 1)));
        known.note(&cover(7, up_to(1, 5)));
        known.note(&cover(7, up_to(2, 3)));
        known.note(&cover(7, up_to(1, 4)));
        let mut both = up_to(1, 5);
        both.union_with(&up_to(2, 3));
        assert!(known.covers(&both), "a late answer removes nothing");
        assert!(!known.covers(&up_to(1, 6)));
        known.note(&cover(8, up_to(1, 1)));
        assert!(!known.covers(&up_to(1, 2)), "it may have lost that");
    }
}

//! Whether the backups of partitions, which are made one after the other, fit together.
//!
//! Invariant: in partitions that fit, each tenant is whole or erased. A mark in any partition
//! erases its tenant after a restore, so only a reopening can tear one for good.

use headcount_store::disk::BackupSummary;

/// How often partitions are repeated that lack an erasure. Under a stream of erasures they always
/// do, and a restored service completes these.
const ERASURE_REPEATS_MAX: usize = 2;

/// How often partitions are repeated that are from before a reopening.
pub(super) const REPEATS_MAX: usize = 20;

/// The backup of one partition.
#[derive(Debug, Clone)]
pub(super) struct Cut {
    pub summary: BackupSummary,
    /// The service's number of reopenings before and after the store chose its files.
    pub reopenings: [Option<u64>; 2],
}

/// What follows after a pass over the partitions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Repeat {
    /// The places of those to back up again; none if the backup is finished.
    pub partitions: Vec<usize>,
    /// Whether they must be, because a reopening lies between the cuts.
    pub is_torn: bool,
}

/// Decides after so many `repeats`. The service's number of `reopenings` was read after all cuts.
pub(super) fn to_repeat(cuts: &[Cut], reopenings: Option<u64>, repeats: usize) -> Repeat {
    let numbers = || cuts.iter().flat_map(|cut| cut.reopenings);
    let is_torn = cuts.len() > 1 && numbers().min() != numbers().max();
    let most_erased = cuts.iter().map(|cut| cut.summary.erased).max();
    let is_stale = |cut: &Cut| {
        if is_torn {
            cut.reopenings != [reopenings; 2]
        } else {
            repeats < ERASURE_REPEATS_MAX && Some(cut.summary.erased) != most_erased
        }
    };
    Repeat {
        partitions: (0..cuts.len()).filter(|at| is_stale(&cuts[*at])).collect(),
        is_torn,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Copied;

    fn cut(erased: usize, reopenings: [u64; 2]) -> Cut {
        let summary = BackupSummary {
            erased: (erased, 7),
            ..Copied::default().total()
        };
        Cut {
            summary,
            reopenings: reopenings.map(Some),
        }
    }

    fn repeat(partitions: &[usize], is_torn: bool) -> Repeat {
        Repeat {
            partitions: partitions.into(),
            is_torn,
        }
    }

    #[test]
    fn partitions_that_lack_an_erasure_are_repeated_but_not_for_ever() {
        let cuts = [cut(1, [5, 5]), cut(2, [5, 5]), cut(2, [5, 5])];
        assert_eq!(to_repeat(&cuts, Some(5), 0), repeat(&[0], false));
        assert_eq!(to_repeat(&cuts[1..], Some(5), 0), repeat(&[], false));
        let at_last = to_repeat(&cuts, Some(5), ERASURE_REPEATS_MAX);
        assert_eq!(at_last, repeat(&[], false));
    }

    #[test]
    fn only_a_reopening_between_the_cuts_tears_them() {
        let cuts = [cut(0, [5, 5]), cut(0, [5, 6]), cut(0, [6, 6])];
        assert_eq!(to_repeat(&cuts, Some(6), 9), repeat(&[0, 1], true));
        assert_eq!(to_repeat(&cuts, Some(7), 9), repeat(&[0, 1, 2], true));
        let before = [cut(0, [5, 5]), cut(0, [5, 5])];
        assert_eq!(to_repeat(&before, Some(6), 0), repeat(&[], false));
    }
}

//! Checks that the partitions' backups, taken at different moments, are mutually consistent.
//!
//! Invariant: in a consistent backup, each tenant is complete or erased. An erasure mark in any
//! partition erases the tenant after a restore, so only a reopening can leave a tenant partial.

use headcount_store::disk::BackupSummary;

/// Maximum retries for partitions that lack an erasure. Under continuous erasures some partition
/// always lags, and the restored service completes the erasures.
const ERASURE_REPEATS_MAX: usize = 2;

/// Maximum retries for partitions whose snapshots predate a reopening.
pub(crate) const REPEATS_MAX: usize = 20;

/// The backup of one partition.
#[derive(Debug, Clone)]
pub(crate) struct Cut {
    pub summary: BackupSummary,
    /// The service's number of reopenings before and after the store chose its files.
    pub reopenings: [Option<u64>; 2],
}

/// The work that remains after a pass over the partitions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Repeat {
    /// Indexes of the partitions to back up again; empty if the backup is finished.
    pub partitions: Vec<usize>,
    /// Whether a tenant was reopened between the snapshots, which makes the retry mandatory.
    pub is_torn: bool,
}

/// Picks the partitions to back up again after `repeats` retries. `reopenings` is the service's
/// count, read after all snapshots.
pub(crate) fn to_repeat(cuts: &[Cut], reopenings: Option<u64>, repeats: usize) -> Repeat {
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
    use crate::Copied;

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
    fn retries_for_a_missing_erasure_are_bounded() {
        let cuts = [cut(1, [5, 5]), cut(2, [5, 5]), cut(2, [5, 5])];
        assert_eq!(to_repeat(&cuts, Some(5), 0), repeat(&[0], false));
        assert_eq!(to_repeat(&cuts[1..], Some(5), 0), repeat(&[], false));
        let at_last = to_repeat(&cuts, Some(5), ERASURE_REPEATS_MAX);
        assert_eq!(at_last, repeat(&[], false));
    }

    #[test]
    fn only_a_reopening_between_snapshots_makes_a_backup_torn() {
        let cuts = [cut(0, [5, 5]), cut(0, [5, 6]), cut(0, [6, 6])];
        assert_eq!(to_repeat(&cuts, Some(6), 9), repeat(&[0, 1], true));
        assert_eq!(to_repeat(&cuts, Some(7), 9), repeat(&[0, 1, 2], true));
        let before = [cut(0, [5, 5]), cut(0, [5, 5])];
        assert_eq!(to_repeat(&before, Some(6), 0), repeat(&[], false));
    }
}

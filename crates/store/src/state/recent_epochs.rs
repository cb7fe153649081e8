//! The epochs that changed last in this incarnation of a store, in the order of their changes.
//!
//! Invariant: every epoch that changed after the commit `forgotten` is listed, once. The list is
//! bounded.
//!
//! An answer to a node that knows an earlier answer has to name only what changed since. That is
//! what delta-state replication sends (Almeida, Shoker and Baquero, 2018), with the commit as the
//! interval's end.

use std::collections::VecDeque;

use headcount_replication::Epoch;

/// Maximum epochs in the list. About as many have to change between two answers to the same node
/// before that node needs a whole position.
const RECENT_MAX: usize = 4_096;

/// See the module documentation.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentEpochs {
    /// Ascending by commit.
    changes: VecDeque<(u64, Epoch)>,
    /// The last commit whose changes may be missing from the list.
    forgotten: u64,
}

impl RecentEpochs {
    /// Records that `commit`, the last one so far, changed an epoch.
    pub(crate) fn note(&mut self, commit: u64, epoch: Epoch) {
        assert!(
            self.changes.back().is_none_or(|(last, _)| *last <= commit),
            "changes must be noted in the order of their commits"
        );
        // Epochs that are in use are near the end.
        if let Some(at) = self.changes.iter().rposition(|(_, of)| *of == epoch) {
            self.changes.remove(at);
        }
        self.changes.push_back((commit, epoch));
        if self.changes.len() > RECENT_MAX
            && let Some((oldest, _)) = self.changes.pop_front()
        {
            self.forgotten = oldest;
        }
    }

    /// Records that `commit`, the last one so far, changed these epochs, which may be very many.
    pub(crate) fn note_all(&mut self, commit: u64, epochs: &[Epoch]) {
        if epochs.len() > RECENT_MAX / 16 {
            self.changes.clear();
            self.forgotten = commit;
            return;
        }
        for &epoch in epochs {
            self.note(commit, epoch);
        }
    }

    /// The epochs that changed after `commit`, last first; `None` if some of them are forgotten.
    pub(crate) fn since(&self, commit: u64) -> Option<impl Iterator<Item = Epoch> + '_> {
        let changes = self.changes.iter().rev();
        let later = changes.take_while(move |&&(of, _)| of > commit);
        (commit >= self.forgotten).then(|| later.map(|&(_, epoch)| epoch))
    }

    /// The epoch that changed last.
    pub(crate) fn last(&self) -> Option<Epoch> {
        self.changes.back().map(|&(_, epoch)| epoch)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    fn key(epoch: usize) -> Epoch {
        Epoch(epoch as u128)
    }

    proptest! {
        #[test]
        fn epochs_changed_since_a_commit_are_listed(
            commits in prop::collection::vec(prop::collection::vec(0_usize..9, 0..4), 0..20),
        ) {
            let mut recent = RecentEpochs::default();
            let mut last = BTreeMap::new();
            for (commit, epochs) in (1..).zip(&commits) {
                for &epoch in epochs {
                    recent.note(commit, key(epoch));
                    last.insert(key(epoch), commit);
                }
            }
            for since in 0..=commits.len() as u64 {
                let named: Vec<_> = recent.since(since).expect("all are known").collect();
                let expected = last.iter().filter(|(_, at)| **at > since);
                let expected: BTreeSet<_> = expected.map(|(epoch, _)| *epoch).collect();
                prop_assert_eq!(named.len(), expected.len());
                prop_assert_eq!(named.into_iter().collect::<BTreeSet<_>>(), expected);
            }
        }
    }

    #[test]
    fn the_list_is_bounded_and_says_what_it_forgot() {
        let mut recent = RecentEpochs::default();
        for epoch in 0..=RECENT_MAX {
            recent.note(1 + epoch as u64, key(epoch));
        }
        assert!(recent.since(0).is_none(), "the first change is forgotten");
        assert_eq!(recent.since(1).expect("known").count(), RECENT_MAX);
        assert_eq!(recent.last(), Some(key(RECENT_MAX)));
        let many: Vec<_> = (0..RECENT_MAX).map(key).collect();
        let commit = 2 + RECENT_MAX as u64;
        recent.note_all(commit, &many);
        assert!(recent.since(commit - 1).is_none());
        assert_eq!(recent.since(commit).expect("known").count(), 0);
    }
}

//! How two histories relate: whether one contains the other, or they have forked.
//!
//! Invariant: the comparison is pure. It looks at which batches were applied, not at their content,
//! so it works for every kind of data.

use super::{EpochPosition, Position};
use crate::{Epoch, Mark, RESTORED_EPOCH, history_mark};

/// How a restored store's history relates to a live store's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lineage {
    /// The live history contains the restored history.
    Ancestor,
    /// The histories have no batch in common.
    Unrelated,
    /// The live store was restored from an earlier backup of the same history, and that history
    /// went through no restore between the two backups. The histories have forked if the live store
    /// has accepted a post, which only its content shows.
    LaterBackup,
    /// The restored history continues a common history with batches that the live store lacks.
    Fork,
}

impl Lineage {
    /// Compares two positions. The `live` store must have drained its queue, or its own past looks
    /// like a fork.
    pub fn of(restored: &Position, live: &Position) -> Self {
        let is_shared = |(epoch, _)| restored.get(epoch).is_some();
        if live.contains_history(restored) {
            Self::Ancestor
        } else if !live.without_history_marks().iter().any(is_shared) {
            Self::Unrelated
        } else if live.has_restore_unknown_to(restored) && !restored.has_restore_unknown_to(live) {
            Self::LaterBackup
        } else {
            Self::Fork
        }
    }
}

impl Position {
    /// Whether every batch of `other` is applied here, or is a hole that catch-up will fill.
    /// [History marks](history_mark) are not compared: they carry no data.
    pub fn contains_history(&self, other: &Self) -> bool {
        other.iter().all(|(epoch, theirs)| {
            let ours = self.get(epoch);
            ours.map_or(0, |part| part.sequences.last()) >= theirs.sequences.last()
                || is_history_mark(epoch, &theirs)
        })
    }

    /// The epochs that are not [history marks](history_mark).
    pub fn without_history_marks(&self) -> Self {
        self.filtered(|epoch, part| !is_history_mark(epoch, part))
    }

    /// Whether this history has gone through a restore that `other` has not.
    fn has_restore_unknown_to(&self, other: &Self) -> bool {
        self.iter().any(|(epoch, part)| {
            epoch != RESTORED_EPOCH && other.get(epoch).is_none() && is_history_mark(epoch, &part)
        })
    }
}

fn is_history_mark(epoch: Epoch, part: &EpochPosition) -> bool {
    let is_last = |mark| history_mark(epoch, mark).checksum() == part.last_checksum;
    [Mark::Held, Mark::Required].into_iter().any(is_last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchId;

    /// A word such as `a12` has the batches 1 and 2 of the epoch `a`; one such as `R` is a restore.
    fn position(words: &str) -> Position {
        let mut position = Position::default();
        for word in words.split_whitespace().map(str::as_bytes) {
            let epoch = Epoch(word[0].into());
            if word[0].is_ascii_uppercase() {
                for mark in [epoch, RESTORED_EPOCH].map(|epoch| history_mark(epoch, Mark::Held)) {
                    position.record(mark.id(), mark.checksum());
                }
            }
            for sequence in word[1..].iter().map(|digit| u64::from(digit - b'0')) {
                let id = BatchId { epoch, sequence };
                position.record(id, 7);
            }
        }
        position
    }

    #[test]
    fn a_history_with_batches_of_its_own_has_forked_unless_it_is_the_original() {
        use Lineage::{Ancestor, Fork, LaterBackup, Unrelated};
        for (what, restored, live, expected) in [
            ("its own backup", "a12", "a123 b1", Ancestor),
            ("catch-up is pending", "a12", "a13", Ancestor),
            ("restored, and never started", "a12 R", "a12", Ancestor),
            ("empty counters came first", "a12", "b1", Unrelated),
            ("both were restored", "a12 R", "b1 R", Unrelated),
            ("staging of an idle cluster", "a12 S s1", "a12", Fork),
            ("staging by an earlier release", "a12 s1", "a12", Fork),
            ("staging of a busy cluster", "a12 S s1", "a123", Fork),
            ("both from one backup", "a12 S s1", "a12 R b1", Fork),
            ("of a restored cluster", "a1 R b1 s1", "a1 R b1", Fork),
            ("Tuesday's after Monday's", "a123", "a12 R b1", LaterBackup),
        ] {
            let found = Lineage::of(&position(restored), &position(live));
            assert_eq!(found, expected, "{what}");
        }
    }
}

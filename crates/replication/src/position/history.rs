//! Compares the histories of two stores by their positions.
//!
//! The comparison looks at which batches were applied, not at their content, so it works for every
//! kind of data.

use super::{EpochPosition, Position};
use crate::{Epoch, Mark, RESTORED_EPOCH, history_mark};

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
}

/// An epoch that ends with [`Mark::Required`] is compared like any other, because it cannot be told
/// from an epoch with one batch and a sentinel. All counters of a cluster have such marks.
fn is_history_mark(epoch: Epoch, part: &EpochPosition) -> bool {
    epoch == RESTORED_EPOCH || history_mark(epoch, Mark::Held).checksum() == part.last_checksum
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, BatchId};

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
    fn a_batch_before_a_sentinel_is_no_mark() {
        let mut earlier = position("a1");
        let sentinel = Batch::sentinel(BatchId {
            epoch: Epoch(b'a'.into()),
            sequence: 2,
        });
        earlier.record(sentinel.id(), sentinel.checksum());
        assert!(!position("b1").contains_history(&earlier));
    }

    #[test]
    fn a_history_contains_another_unless_that_has_batches_of_its_own() {
        for (what, earlier, later, expected) in [
            ("its own backup", "a12", "a123 b1", true),
            ("catch-up is pending", "a12", "a13", true),
            ("restored, and never started", "a12 R", "a12", true),
            ("another service", "a12", "b1", false),
            ("a staging copy", "a12 S s1", "a123", false),
            ("a later backup", "a123", "a12 R b1", false),
        ] {
            let found = position(later).contains_history(&position(earlier));
            assert_eq!(found, expected, "{what}");
        }
    }
}

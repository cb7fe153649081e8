//! A position: the batches that a store has applied.
//!
//! Invariant: a position only grows. It determines coverage, never counts: the seen-set makes
//! counts exact, so a wrong position could delay or repeat work but not change a count.

pub(crate) mod history;
pub(crate) mod requirement;
pub(crate) mod sequences;
pub(crate) mod settled_epochs;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use crate::{BatchId, Epoch, Requirement, Sequence, Sequences};
use settled_epochs::SettledEpochs;

/// The result of checking a delivered batch against a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchVerdict {
    /// The batch is not applied yet.
    New,
    /// The batch was applied before: it is a redelivery, or comes from a clone that is behind. Only
    /// its items show which.
    Applied,
    /// A batch with the same id but other content was applied before: two coordinators share an
    /// epoch, because a machine was cloned.
    Fork,
}

/// The part of a position for one epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EpochPosition {
    /// The applied sequences.
    pub sequences: Sequences,
    /// The checksum of the batch with the greatest sequence.
    pub last_checksum: u32,
}

impl EpochPosition {
    /// Checks a delivered batch of this epoch by its sequence and checksum.
    pub fn judge(&self, sequence: Sequence, checksum: u32) -> BatchVerdict {
        if !self.sequences.contains(sequence) {
            BatchVerdict::New
        } else if sequence == self.sequences.last() && checksum != self.last_checksum {
            BatchVerdict::Fork
        } else {
            BatchVerdict::Applied
        }
    }
}

/// Minimum size of `Position::changed` before its epochs are moved to the settled array.
const CHANGED_MIN: usize = 256;

/// The applied sequences of each epoch. Epochs are never removed, because no node can know
/// that an epoch has ended. An epoch without holes takes 32 bytes, shared between clones.
#[derive(Debug, Clone, Default)]
pub struct Position {
    settled: SettledEpochs,
    /// The epochs that have holes or changed recently. An entry overrides its epoch in `settled`.
    changed: BTreeMap<Epoch, EpochPosition>,
    /// The size of `changed` that triggers the next move to `settled`.
    changed_max: usize,
}

impl Position {
    /// Checks a delivered batch by its id and checksum.
    pub fn judge(&self, id: BatchId, checksum: u32) -> BatchVerdict {
        let part = self.get(id.epoch);
        part.map_or(BatchVerdict::New, |part| part.judge(id.sequence, checksum))
    }

    /// Records a batch as applied.
    pub fn record(&mut self, id: BatchId, checksum: u32) {
        let epoch = self.part(id.epoch);
        if epoch.sequences.insert(id.sequence) && epoch.sequences.last() == id.sequence {
            epoch.last_checksum = checksum;
        }
    }

    /// Sets the part of one epoch, for decoders of stored positions.
    pub fn set(&mut self, epoch: Epoch, part: EpochPosition) {
        *self.part(epoch) = part;
    }

    /// Mutable access to one epoch, which is copied into `changed` if necessary.
    fn part(&mut self, epoch: Epoch) -> &mut EpochPosition {
        if self.changed.len() >= self.changed_max.max(CHANGED_MIN) {
            self.settled.take_from(&mut self.changed);
            // Settling copies the whole array, so do it less often as the array grows.
            self.changed_max = 2 * self.changed.len() + self.settled.len() / 16;
        }
        let settled = &self.settled;
        let part = self.changed.entry(epoch);
        part.or_insert_with(|| settled.get(epoch).unwrap_or_default())
    }

    /// The epochs for which `keep` holds.
    pub fn filtered(&self, mut keep: impl FnMut(Epoch, &EpochPosition) -> bool) -> Self {
        let mut kept = Self::default();
        for (epoch, part) in self.iter() {
            if keep(epoch, &part) {
                kept.set(epoch, part.into_owned());
            }
        }
        kept
    }

    /// Adds everything that `other` contains. Each epoch keeps the checksum of its greatest
    /// sequence.
    pub fn union_with(&mut self, other: &Self) {
        for (epoch, theirs) in other.iter() {
            let ours = self.get(epoch);
            if ours.is_some_and(|ours| ours.sequences.includes(&theirs.sequences)) {
                continue;
            }
            let ours = self.part(epoch);
            if theirs.sequences.last() > ours.sequences.last() {
                ours.last_checksum = theirs.last_checksum;
            }
            ours.sequences.union_with(&theirs.sequences);
        }
    }

    /// The parts of all epochs, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Epoch, Cow<'_, EpochPosition>)> {
        let mut changed = self.changed.iter().peekable();
        let mut settled = self.settled.iter().peekable();
        std::iter::from_fn(move || {
            let order = match (changed.peek(), settled.peek()) {
                (Some((changed, _)), Some((settled, _))) => (*changed).cmp(settled),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            if order == Ordering::Greater {
                let (epoch, part) = settled.next()?;
                return Some((epoch, Cow::Owned(part)));
            }
            if order == Ordering::Equal {
                settled.next();
            }
            let (&epoch, part) = changed.next()?;
            Some((epoch, Cow::Borrowed(part)))
        })
    }

    /// The part of one epoch.
    pub fn get(&self, epoch: Epoch) -> Option<Cow<'_, EpochPosition>> {
        match self.changed.get(&epoch) {
            Some(part) => Some(Cow::Borrowed(part)),
            None => self.settled.get(epoch).map(Cow::Owned),
        }
    }

    /// The number of epochs.
    pub fn len(&self) -> usize {
        let is_new = |epoch: &&Epoch| self.settled.get(**epoch).is_none();
        self.settled.len() + self.changed.keys().filter(is_new).count()
    }

    /// Whether no batch was ever applied.
    pub fn is_empty(&self) -> bool {
        self.settled.len() == 0 && self.changed.is_empty()
    }

    /// The number of holes: ranges of sequences that are missing below later ones.
    pub fn holes(&self) -> usize {
        let changed = self.changed.values();
        changed.map(|part| part.sequences.beyond().len()).sum()
    }

    /// Converts the whole position to a requirement for another replica.
    pub fn requirement(&self) -> Requirement {
        let mut requirement = Requirement::default();
        for (epoch, part) in self.iter() {
            requirement.add_all(epoch, &part.sequences);
        }
        requirement
    }

    /// The applied sequences of the epochs that have holes.
    pub fn with_holes(&self) -> Requirement {
        let mut held = Requirement::default();
        for (&epoch, part) in &self.changed {
            if !part.sequences.beyond().is_empty() {
                held.add_all(epoch, &part.sequences);
            }
        }

        held
    }

    /// Returns one batch that `requirement` includes and that is not applied. It is the last
    /// missing batch of the first epoch with missing batches, because batches mostly come in order.
    pub fn missing(&self, requirement: &Requirement) -> Option<BatchId> {
        let mut last_missing = requirement.iter().map(|(epoch, sequences)| BatchId {
            epoch,
            sequence: match self.get(epoch) {
                Some(part) => sequences.minus(&part.sequences).last(),
                None => sequences.last(),
            },
        });
        last_missing.find(|id| id.sequence > 0)
    }

    /// Whether the position covers `requirement`: all its batches are applied.
    pub fn covers(&self, requirement: &Requirement) -> bool {
        requirement
            .iter()
            .all(|(epoch, sequences)| match self.get(epoch) {
                Some(part) => part.sequences.includes(sequences),
                None => sequences.last() == 0,
            })
    }
}

impl PartialEq for Position {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Position {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::SEQUENCE_MAX;

    fn id(epoch: u128, sequence: Sequence) -> BatchId {
        BatchId {
            epoch: Epoch(epoch),
            sequence,
        }
    }

    #[test]
    fn redelivery_is_applied_and_other_content_is_a_fork() {
        let mut position = Position::default();
        assert_eq!(position.judge(id(1, 1), 10), BatchVerdict::New);
        position.record(id(1, 1), 10);
        position.record(id(1, 3), 30);
        assert_eq!(position.judge(id(1, 1), 10), BatchVerdict::Applied);
        assert_eq!(position.judge(id(1, 3), 30), BatchVerdict::Applied);
        assert_eq!(position.judge(id(1, 3), 31), BatchVerdict::Fork);
        assert_eq!(position.judge(id(1, 2), 20), BatchVerdict::New);
        assert_eq!(position.judge(id(2, 1), 10), BatchVerdict::New);
        position.record(id(1, 2), 20);
        assert_eq!(
            position.judge(id(1, 3), 30),
            BatchVerdict::Applied,
            "the last checksum stays the last's"
        );
    }

    #[test]
    fn a_union_has_both_sides_sequences_and_the_greater_ones_checksum() {
        let mut ours = Position::default();
        ours.record(id(1, 1), 10);
        ours.record(id(1, 4), 40);
        ours.record(id(2, 1), 11);
        let mut theirs = Position::default();
        theirs.record(id(1, 2), 20);
        theirs.record(id(1, 3), 30);
        theirs.record(id(2, 2), 22);
        theirs.record(id(3, 1), 33);
        let mut union = ours.clone();
        union.union_with(&theirs);
        let mut other_way = theirs.clone();
        other_way.union_with(&ours);
        assert_eq!(union, other_way);
        for (epoch, last, checksum) in [(1, 4, 40), (2, 2, 22), (3, 1, 33)] {
            let part = union.get(Epoch(epoch)).expect("known");
            assert_eq!(part.sequences, Sequences::up_to(last), "nothing missing");
            assert_eq!(part.last_checksum, checksum);
        }
    }

    proptest! {
        /// In any order of batches, including the least and greatest sequences, a position contains
        /// exactly the recorded batches. Splitting the batches between two positions and taking the
        /// union gives the same result.
        #[test]
        fn positions_know_what_came_at_both_ends(
            came in prop::collection::vec(
                (0_u128..2, any::<bool>(), 0_u64..9, any::<bool>()),
                0..30,
            ),
        ) {
            let mut whole = Position::default();
            let mut parts = [Position::default(), Position::default()];
            let mut model = BTreeSet::new();
            for (epoch, low, offset, part) in came {
                let sequence = if low { 1 + offset } else { Sequence::MAX - offset };
                let id = id(epoch, sequence);
                let is_new = sequence <= SEQUENCE_MAX && model.insert((epoch, sequence));
                prop_assert!(!is_new || whole.judge(id, 7) == BatchVerdict::New);
                whole.record(id, 7);
                parts[usize::from(part)].record(id, 7);
            }
            let [mut left, right] = parts;
            left.union_with(&right);
            prop_assert_eq!(&left, &whole);
            let requirement = whole.requirement();
            prop_assert!(whole.covers(&requirement));
            prop_assert_eq!(requirement.count(), model.len() as u64);
            prop_assert!(requirement.minus(&requirement).is_empty());
            let mut everything = requirement.holes();
            everything.union_with(&requirement);
            for (epoch, sequences) in everything.iter() {
                let last = requirement.get(epoch).map_or(0, Sequences::last);
                prop_assert_eq!(sequences, &Sequences::up_to(last));
            }
        }

        /// Independent of the order and number of additions and unions, a requirement equals a map
        /// of unions.
        #[test]
        fn requirements_behave_like_maps_of_sets(
            parts in prop::collection::vec(
                prop::collection::vec((0_u128..4, 1_u64..9), 0..6),
                0..6,
            ),
        ) {
            let mut model: BTreeMap<u128, BTreeSet<Sequence>> = BTreeMap::new();
            let mut whole = Requirement::default();
            for part in &parts {
                let mut requirement = Requirement::default();
                for &(epoch, last) in part {
                    requirement.add(Epoch(epoch), last);
                    model.entry(epoch).or_default().extend(1..=last);
                }
                whole.union_with(&requirement);
                prop_assert!(requirement.minus(&whole).is_empty());
            }
            let epochs: Vec<u128> = whole.iter().map(|(epoch, _)| epoch.0).collect();
            prop_assert_eq!(epochs, model.keys().copied().collect::<Vec<_>>());
            for (epoch, sequences) in &model {
                let held = whole.get(Epoch(*epoch)).expect("added");
                prop_assert_eq!(held.count(), sequences.len() as u64);
            }
            prop_assert_eq!(whole.count(), model.values().map(|of| of.len() as u64).sum::<u64>());
        }
    }

    proptest! {
        /// However many epochs there are, a position equals a map of all of them, and a copy is not
        /// changed by what happens to the original.
        #[test]
        fn settled_epochs_are_like_any(
            batches in prop::collection::vec((0_u128..1_800, 1_u64..5), 600..3_000),
        ) {
            let mut position = Position::default();
            let mut model = BTreeMap::new();
            let mut copy = None;
            for (number, (epoch, sequence)) in batches.into_iter().enumerate() {
                if number == 500 {
                    copy = Some((position.clone(), model.clone()));
                }
                let id = id(epoch, sequence);
                position.record(id, sequence as u32);
                let part: &mut EpochPosition = model.entry(id.epoch).or_default();
                part.sequences.insert(sequence);
                part.last_checksum = part.sequences.last() as u32;
            }
            for (position, model) in copy.into_iter().chain([(position, model)]) {
                prop_assert_eq!(position.len(), model.len());
                let holes: usize = model.values().map(|part| part.sequences.beyond().len()).sum();
                prop_assert_eq!(position.holes(), holes);
                for (&epoch, part) in &model {
                    let found = position.get(epoch);
                    prop_assert_eq!(found.as_deref(), Some(part));
                }
                let all = position.iter().map(|(epoch, part)| (epoch, part.into_owned()));
                prop_assert!(all.eq(model));
            }
        }
    }

    #[test]
    fn a_hole_stays_uncovered_until_filled() {
        let mut position = Position::default();
        position.record(id(1, 1), 0);
        position.record(id(1, 3), 0);
        let mut requirement = Requirement::default();
        assert!(position.covers(&requirement));
        requirement.add(Epoch(1), 3);
        requirement.add(Epoch(1), 2);
        assert!(!position.covers(&requirement));
        assert_eq!(position.holes(), 1);
        position.record(id(1, 2), 0);
        assert!(position.covers(&requirement));
        requirement.add(Epoch(2), 1);
        assert!(
            !position.covers(&requirement),
            "an epoch never heard of is not covered"
        );
    }

    #[test]
    fn the_last_missing_batch_of_the_first_incomplete_epoch_is_named() {
        let mut position = Position::default();
        position.record(id(1, 1), 0);
        position.record(id(1, 4), 0);
        let mut requirement = Requirement::default();
        requirement.add(Epoch(1), 4);
        requirement.add(Epoch(2), 2);
        assert_eq!(position.missing(&requirement), Some(id(1, 3)));
        position.record(id(1, 3), 0);
        position.record(id(1, 2), 0);
        assert_eq!(position.missing(&requirement), Some(id(2, 2)));
        position.record(id(2, 1), 0);
        position.record(id(2, 2), 0);
        assert_eq!(position.missing(&requirement), None);
    }

    #[test]
    fn a_position_is_restored_from_its_parts() {
        let mut position = Position::default();
        assert!(position.is_empty());
        assert_eq!((position.len(), position.holes()), (0, 0));
        position.record(id(1, 1), 10);
        position.record(id(2, 3), 30);
        let mut restored = Position::default();
        for (epoch, part) in position.iter() {
            restored.set(epoch, part.into_owned());
        }
        assert_eq!(restored, position);
        assert!(!restored.is_empty());
        assert_eq!((restored.len(), restored.holes()), (2, 1));
    }

    /// A requirement of these ranges, one per epoch: epoch, first and last sequence.
    fn requirement(ranges: &[(u128, Sequence, Sequence)]) -> Requirement {
        let mut requirement = Requirement::default();
        for &(epoch, first, last) in ranges {
            let sequences = Sequences::of_ranges([(first, last)]);
            requirement.add_all(Epoch(epoch), &sequences);
        }
        requirement
    }

    #[test]
    fn a_difference_has_no_epoch_without_sequences() {
        let all = requirement(&[(1, 1, 5), (2, 1, 3), (3, 1, 1)]);
        let held = requirement(&[(1, 2, 3), (2, 1, 3), (4, 1, 9)]);
        let mut left = requirement(&[(1, 1, 1), (3, 1, 1)]);
        left.add_all(Epoch(1), &Sequences::of_ranges([(4, 5)]));
        assert_eq!(all.minus(&held), left);
        assert!(!left.is_empty());
        assert_eq!(all.minus(&all), Requirement::default());
        assert!(requirement(&[(1, 1, 0)]).is_empty());
    }

    #[test]
    fn closing_a_requirement_fills_its_holes() {
        let open = requirement(&[(1, 3, 5), (2, 1, 2)]);
        let closed = requirement(&[(1, 1, 5), (2, 1, 2)]);
        assert!(open.has_holes());
        assert_eq!(open.holes(), requirement(&[(1, 1, 2)]));
        assert_eq!(open.closed(), closed);
        assert!(!closed.has_holes());
        assert_eq!(closed.holes(), Requirement::default());
    }
}

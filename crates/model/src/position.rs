//! A position: the batches that a store has applied.
//!
//! Invariant: a position only grows. It determines coverage, never counts: the seen-set makes
//! counts exact, so a wrong position could delay or repeat work but not change a count.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::settled_epochs::SettledEpochs;
use super::{BatchId, Epoch, Partition, Requirement, Sequence, Sequences};

/// The result of checking a delivered batch against a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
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
    #[must_use]
    pub fn judge(&self, sequence: Sequence, checksum: u32) -> Verdict {
        if !self.sequences.contains(sequence) {
            Verdict::New
        } else if sequence == self.sequences.last() && checksum != self.last_checksum {
            Verdict::Fork
        } else {
            Verdict::Applied
        }
    }
}

/// An epoch in a partition.
pub type EpochKey = (Partition, Epoch);

/// The number of changed epochs of a position, at least, before they are settled.
const CHANGED_MIN: usize = 256;

/// The applied sequences of each partition and epoch. Epochs are never removed, because nobody can
/// know that an epoch has ended. One without holes takes 32 bytes, which copies share.
#[derive(Debug, Clone, Default)]
pub struct Position {
    settled: SettledEpochs,
    /// The epochs with holes, and those that changed since they were settled: their whole parts.
    changed: BTreeMap<EpochKey, EpochPosition>,
    /// The number of changed epochs with which the next ones are settled.
    changed_max: usize,
}

impl Position {
    /// Checks a delivered batch by its id and checksum.
    #[must_use]
    pub fn judge(&self, id: BatchId, checksum: u32) -> Verdict {
        let part = self.get(id.partition, id.epoch);
        part.map_or(Verdict::New, |part| part.judge(id.sequence, checksum))
    }

    /// Records a batch as applied.
    pub fn record(&mut self, id: BatchId, checksum: u32) {
        let epoch = self.part((id.partition, id.epoch));
        if epoch.sequences.insert(id.sequence) && epoch.sequences.last() == id.sequence {
            epoch.last_checksum = checksum;
        }
    }

    /// Sets the part of one epoch, for decoders of stored positions.
    pub fn set(&mut self, partition: Partition, epoch: Epoch, part: EpochPosition) {
        *self.part((partition, epoch)) = part;
    }

    /// The part of one epoch, to be changed.
    fn part(&mut self, key: EpochKey) -> &mut EpochPosition {
        if self.changed.len() >= self.changed_max.max(CHANGED_MIN) {
            self.settled.take_from(&mut self.changed);
            // Each time all settled epochs are copied, so the more there are, the rarer it is.
            self.changed_max = 2 * self.changed.len() + self.settled.len() / 16;
        }
        let settled = &self.settled;
        let part = self.changed.entry(key);
        part.or_insert_with(|| settled.get(key).unwrap_or_default())
    }

    /// The epochs for which `keep` holds.
    #[must_use]
    pub fn filtered(&self, mut keep: impl FnMut(EpochKey, &EpochPosition) -> bool) -> Self {
        let mut kept = Self::default();
        for (partition, epoch, part) in self.iter() {
            if keep((partition, epoch), &part) {
                kept.set(partition, epoch, part.into_owned());
            }
        }
        kept
    }

    /// Adds everything that `other` contains. Of two last checksums, the one of the greater
    /// sequence is kept.
    pub fn union_with(&mut self, other: &Self) {
        for (partition, epoch, theirs) in other.iter() {
            let ours = self.get(partition, epoch);
            if ours.is_some_and(|ours| ours.sequences.includes(&theirs.sequences)) {
                continue;
            }
            let ours = self.part((partition, epoch));
            if theirs.sequences.last() > ours.sequences.last() {
                ours.last_checksum = theirs.last_checksum;
            }
            ours.sequences.union_with(&theirs.sequences);
        }
    }

    /// The parts of all epochs, in order of partition and epoch.
    pub fn iter(&self) -> impl Iterator<Item = (Partition, Epoch, Cow<'_, EpochPosition>)> {
        let mut changed = self.changed.iter().peekable();
        let mut settled = self.settled.iter().peekable();
        std::iter::from_fn(move || {
            let order = match (changed.peek(), settled.peek()) {
                (Some((changed, _)), Some((settled, _))) => (*changed).cmp(settled),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            if order == Ordering::Greater {
                let ((partition, epoch), part) = settled.next()?;
                return Some((partition, epoch, Cow::Owned(part)));
            }
            if order == Ordering::Equal {
                settled.next();
            }
            let (&(partition, epoch), part) = changed.next()?;
            Some((partition, epoch, Cow::Borrowed(part)))
        })
    }

    /// The part of one epoch.
    #[must_use]
    pub fn get(&self, partition: Partition, epoch: Epoch) -> Option<Cow<'_, EpochPosition>> {
        match self.changed.get(&(partition, epoch)) {
            Some(part) => Some(Cow::Borrowed(part)),
            None => self.settled.get((partition, epoch)).map(Cow::Owned),
        }
    }

    /// The number of (partition, epoch) pairs.
    #[must_use]
    pub fn len(&self) -> usize {
        let is_new = |key: &&EpochKey| self.settled.get(**key).is_none();
        self.settled.len() + self.changed.keys().filter(is_new).count()
    }

    /// Whether no batch was ever applied.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.settled.len() == 0 && self.changed.is_empty()
    }

    /// The number of holes: ranges of sequences that are missing below later ones.
    #[must_use]
    pub fn holes(&self) -> usize {
        let changed = self.changed.values();
        changed.map(|part| part.sequences.beyond().len()).sum()
    }

    /// Converts the whole position to a requirement for another replica.
    #[must_use]
    pub fn requirement(&self) -> Requirement {
        let mut requirement = Requirement::default();
        for (partition, epoch, part) in self.iter() {
            requirement.add_all(partition, epoch, &part.sequences);
        }
        requirement
    }

    /// The parts of the epochs with holes.
    #[must_use]
    pub fn with_holes(&self) -> Requirement {
        let mut held = Requirement::default();
        for (&(partition, epoch), part) in &self.changed {
            if !part.sequences.beyond().is_empty() {
                held.add_all(partition, epoch, &part.sequences);
            }
        }

        held
    }

    /// Returns one batch of `partition` that `requirement` includes and that is not applied. It is
    /// the last missing batch of the first epoch with missing batches, because batches mostly come
    /// in order.
    #[must_use]
    pub fn missing(&self, requirement: &Requirement, partition: Partition) -> Option<BatchId> {
        let of_partition = requirement.iter().filter(|&(of, _, _)| of == partition);
        let mut last_missing = of_partition.map(|(_, epoch, sequences)| BatchId {
            partition,
            epoch,
            sequence: match self.get(partition, epoch) {
                Some(part) => sequences.minus(&part.sequences).last(),
                None => sequences.last(),
            },
        });
        last_missing.find(|id| id.sequence > 0)
    }

    /// Whether the position covers `requirement` in `partition`: all its batches are applied.
    #[must_use]
    pub fn covers(&self, requirement: &Requirement, partition: Partition) -> bool {
        requirement
            .iter()
            .filter(|&(of, _, _)| of == partition)
            .all(|(_, epoch, sequences)| match self.get(partition, epoch) {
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
#[path = "position_tests.rs"]
mod tests;

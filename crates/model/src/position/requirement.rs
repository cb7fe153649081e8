//! A requirement: the batches that an answer must include, or that it does include.
//!
//! Invariant: the epochs are sorted and unique.

use smallvec::SmallVec;

use crate::{Epoch, Partition, Sequence, Sequences};

/// Maximum number of new epochs that a union inserts one by one.
const INSERTIONS_MAX: usize = 4;

/// A requirement: the batches that an answer must include, as a set of sequences per partition and
/// epoch.
///
/// Every read makes several requirements, nearly always with one epoch. One epoch is stored inline,
/// without an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requirement {
    /// In ascending order, without duplicates.
    epochs: SmallVec<[((Partition, Epoch), Sequences); 1]>,
}

impl Requirement {
    /// Adds every sequence up to `sequence`.
    pub fn add(&mut self, partition: Partition, epoch: Epoch, sequence: Sequence) {
        self.add_all(partition, epoch, &Sequences::up_to(sequence));
    }

    /// Adds every sequence of `sequences`.
    pub fn add_all(&mut self, partition: Partition, epoch: Epoch, sequences: &Sequences) {
        // Fast path: long lists are built in ascending order.
        if self
            .epochs
            .last()
            .is_none_or(|(last, _)| *last < (partition, epoch))
        {
            return self.epochs.push(((partition, epoch), sequences.clone()));
        }
        match self.find(partition, epoch) {
            Ok(at) => self.epochs[at].1.union_with(sequences),
            Err(at) => self
                .epochs
                .insert(at, ((partition, epoch), sequences.clone())),
        }
    }

    fn find(&self, partition: Partition, epoch: Epoch) -> Result<usize, usize> {
        self.epochs
            .binary_search_by_key(&(partition, epoch), |(of, _)| *of)
    }

    /// Adds everything that `other` contains.
    pub fn union_with(&mut self, other: &Self) {
        // A merge copies all epochs once, while each insertion may shift all of them. So insert
        // only if few epochs are new.
        let is_inserted = |(of, _): &&((Partition, Epoch), Sequences)| {
            self.find(of.0, of.1).is_err_and(|at| at < self.len())
        };
        if other.len() <= INSERTIONS_MAX
            || other
                .epochs
                .iter()
                .filter(is_inserted)
                .nth(INSERTIONS_MAX)
                .is_none()
        {
            for (partition, epoch, sequences) in other.iter() {
                self.add_all(partition, epoch, sequences);
            }
            return;
        }
        let mut ours = std::mem::take(&mut self.epochs).into_iter().peekable();
        for (of, sequences) in &other.epochs {
            while let Some(before) = ours.next_if(|(ours, _)| ours < of) {
                self.epochs.push(before);
            }
            let mut merged = ours.next_if(|(ours, _)| ours == of);
            match &mut merged {
                Some((_, merged)) => merged.union_with(sequences),
                None => merged = Some((*of, sequences.clone())),
            }
            self.epochs.extend(merged);
        }
        self.epochs.extend(ours);
    }

    /// The required sequences, in order of partition and epoch.
    pub fn iter(&self) -> impl Iterator<Item = (Partition, Epoch, &Sequences)> {
        self.epochs
            .iter()
            .map(|((partition, epoch), sequences)| (*partition, *epoch, sequences))
    }

    /// The required sequences of one epoch.
    #[must_use]
    pub fn get(&self, partition: Partition, epoch: Epoch) -> Option<&Sequences> {
        let at = self.find(partition, epoch).ok()?;
        self.epochs.get(at).map(|(_, sequences)| sequences)
    }

    /// The epochs that follow `after`, in order.
    pub fn iter_after(
        &self,
        after: Option<(Partition, Epoch)>,
    ) -> impl Iterator<Item = (Partition, Epoch, &Sequences)> {
        let first = self.epochs.partition_point(|(of, _)| Some(*of) <= after);
        self.epochs[first..]
            .iter()
            .map(|((partition, epoch), sequences)| (*partition, *epoch, sequences))
    }

    /// The last epoch in sort order.
    #[must_use]
    pub fn last_epoch(&self) -> Option<(Partition, Epoch)> {
        self.epochs.last().map(|(of, _)| *of)
    }

    /// The number of (partition, epoch) pairs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.epochs.len()
    }

    /// Returns the epochs that `other` does not fully contain. Unlike [`Self::minus`], keeps all
    /// sequences of these epochs.
    #[must_use]
    pub fn beyond(&self, other: &Self) -> Self {
        let has_more = |((partition, epoch), sequences): &&((Partition, Epoch), Sequences)| {
            let known = other.get(*partition, *epoch);
            !known.is_some_and(|known| known.includes(sequences))
        };
        let epochs = self.epochs.iter().filter(has_more).cloned().collect();
        Self { epochs }
    }

    /// Returns the part of this requirement that `other` does not contain.
    #[must_use]
    pub fn minus(&self, other: &Self) -> Self {
        let mut left = Self::default();
        for (partition, epoch, sequences) in self.iter() {
            let rest = match other.get(partition, epoch) {
                Some(held) => sequences.minus(held),
                None => sequences.clone(),
            };
            if rest.last() > 0 {
                left.epochs.push(((partition, epoch), rest));
            }
        }
        left
    }

    /// Returns the holes: sequences that are missing below later ones.
    #[must_use]
    pub fn holes(&self) -> Self {
        let mut holes = Self::default();
        for (partition, epoch, sequences) in self.iter() {
            let missing = Sequences::up_to(sequences.last()).minus(sequences);
            if missing.last() > 0 {
                holes.epochs.push(((partition, epoch), missing));
            }
        }
        holes
    }

    /// Adds all sequences before the required ones. A coordinator sends a batch only after the
    /// previous one was acknowledged, so a known sequence proves that all earlier sequences of its
    /// epoch exist.
    #[must_use]
    pub fn closed(mut self) -> Self {
        for (_, sequences) in &mut self.epochs {
            *sequences = Sequences::up_to(sequences.last());
        }
        self
    }

    /// Whether there are holes: sequences that are missing below later ones.
    #[must_use]
    pub fn has_holes(&self) -> bool {
        self.iter()
            .any(|(_, _, sequences)| !sequences.beyond().is_empty())
    }

    /// The number of required sequences, saturating at `u64::MAX`.
    #[must_use]
    pub fn count(&self) -> u64 {
        let counts = self.iter().map(|(_, _, sequences)| sequences.count());
        counts.fold(0, u64::saturating_add)
    }

    /// Whether nothing is required.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.iter().all(|(_, _, sequences)| sequences.last() == 0)
    }
}

impl<'s> FromIterator<(Partition, Epoch, &'s Sequences)> for Requirement {
    fn from_iter<I: IntoIterator<Item = (Partition, Epoch, &'s Sequences)>>(epochs: I) -> Self {
        let mut requirement = Self::default();
        for (partition, epoch, sequences) in epochs {
            requirement.add_all(partition, epoch, sequences);
        }
        requirement
    }
}

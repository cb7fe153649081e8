//! A requirement: the batches that an answer must include, or that it does include.
//!
//! Invariant: the epochs are sorted and unique.

use smallvec::SmallVec;

use crate::{Epoch, Sequence, Sequences};

/// Maximum number of new epochs that a union inserts one by one.
const INSERTIONS_MAX: usize = 4;

/// A requirement: the batches that an answer must include, as a set of sequences per epoch.
///
/// Every read makes several requirements, nearly always with one epoch. One epoch is stored inline,
/// without an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requirement {
    /// In ascending order, without duplicates.
    epochs: SmallVec<(Epoch, Sequences), 1>,
}

impl Requirement {
    /// Adds every sequence up to `sequence`.
    pub fn add(&mut self, epoch: Epoch, sequence: Sequence) {
        self.add_all(epoch, &Sequences::up_to(sequence));
    }

    /// Adds every sequence of `sequences`.
    pub fn add_all(&mut self, epoch: Epoch, sequences: &Sequences) {
        // Fast path: long lists are built in ascending order.
        if self.epochs.last().is_none_or(|(last, _)| *last < epoch) {
            return self.epochs.push((epoch, sequences.clone()));
        }
        match self.find(epoch) {
            Ok(at) => self.epochs[at].1.union_with(sequences),
            Err(at) => self.epochs.insert(at, (epoch, sequences.clone())),
        }
    }

    fn find(&self, epoch: Epoch) -> Result<usize, usize> {
        self.epochs.binary_search_by_key(&epoch, |(of, _)| *of)
    }

    /// Adds everything that `other` contains.
    pub fn union_with(&mut self, other: &Self) {
        // A merge copies all epochs once, while each insertion may shift all of them. So insert
        // only if few epochs are new.
        let is_inserted =
            |(of, _): &&(Epoch, Sequences)| self.find(*of).is_err_and(|at| at < self.len());
        if other.len() <= INSERTIONS_MAX
            || other
                .epochs
                .iter()
                .filter(is_inserted)
                .nth(INSERTIONS_MAX)
                .is_none()
        {
            for (epoch, sequences) in other.iter() {
                self.add_all(epoch, sequences);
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

    /// The required sequences, in order of their epochs.
    pub fn iter(&self) -> impl Iterator<Item = (Epoch, &Sequences)> {
        self.epochs
            .iter()
            .map(|(epoch, sequences)| (*epoch, sequences))
    }

    /// The required sequences of one epoch.
    pub fn get(&self, epoch: Epoch) -> Option<&Sequences> {
        let at = self.find(epoch).ok()?;
        self.epochs.get(at).map(|(_, sequences)| sequences)
    }

    /// The number of epochs.
    pub fn len(&self) -> usize {
        self.epochs.len()
    }

    /// Returns the epochs that `other` does not fully contain. Unlike [`Self::minus`], keeps all
    /// sequences of these epochs.
    pub fn beyond(&self, other: &Self) -> Self {
        let has_more = |(epoch, sequences): &&(Epoch, Sequences)| {
            let known = other.get(*epoch);
            !known.is_some_and(|known| known.includes(sequences))
        };
        let epochs = self.epochs.iter().filter(has_more).cloned().collect();
        Self { epochs }
    }

    /// Returns the part of this requirement that `other` does not contain.
    pub fn minus(&self, other: &Self) -> Self {
        let mut left = Self::default();
        for (epoch, sequences) in self.iter() {
            let rest = match other.get(epoch) {
                Some(held) => sequences.minus(held),
                None => sequences.clone(),
            };
            if rest.last() > 0 {
                left.epochs.push((epoch, rest));
            }
        }
        left
    }

    /// Returns the holes: sequences that are missing below later ones.
    pub fn holes(&self) -> Self {
        let mut holes = Self::default();
        for (epoch, sequences) in self.iter() {
            let missing = Sequences::up_to(sequences.last()).minus(sequences);
            if missing.last() > 0 {
                holes.epochs.push((epoch, missing));
            }
        }
        holes
    }

    /// Adds all sequences before the required ones. A coordinator sends a batch only after the
    /// previous one was acknowledged, so a known sequence proves that all earlier sequences of its
    /// epoch exist.
    pub fn closed(mut self) -> Self {
        for (_, sequences) in &mut self.epochs {
            *sequences = Sequences::up_to(sequences.last());
        }
        self
    }

    /// Whether there are holes: sequences that are missing below later ones.
    pub fn has_holes(&self) -> bool {
        self.iter()
            .any(|(_, sequences)| !sequences.beyond().is_empty())
    }

    /// The number of required sequences, saturating at `u64::MAX`.
    pub fn count(&self) -> u64 {
        let counts = self.iter().map(|(_, sequences)| sequences.count());
        counts.fold(0, u64::saturating_add)
    }

    /// Whether nothing is required.
    pub fn is_empty(&self) -> bool {
        self.iter().all(|(_, sequences)| sequences.last() == 0)
    }
}

impl<'s> FromIterator<(Epoch, &'s Sequences)> for Requirement {
    fn from_iter<I: IntoIterator<Item = (Epoch, &'s Sequences)>>(epochs: I) -> Self {
        let mut requirement = Self::default();
        for (epoch, sequences) in epochs {
            requirement.add_all(epoch, sequences);
        }
        requirement
    }
}

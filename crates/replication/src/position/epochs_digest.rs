//! The digest of a set of epochs, which lets two nodes compare epochs without sending them.
//!
//! Invariant: a digest depends on the set alone, not on the order in which epochs were added and
//! removed.
//!
//! The digest is the 128-bit sum of the elements' hashes (AdHash: Bellare and Micciancio, 1997). It
//! guards against accidental collisions, not forgery: nodes trust each other.

use serde::{Deserialize, Serialize};

use crate::{Epoch, Requirement, Sequences};
use headcount_model::SolePartition;

/// The digest of epochs with their sequences. The default is the digest of the empty set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochsDigest {
    epochs: u64,
    /// Little-endian.
    sum: [u8; 16],
}

impl EpochsDigest {
    /// The digest of all epochs of a requirement.
    pub fn of(requirement: &Requirement) -> Self {
        let mut digest = Self::default();
        digest.add_all(requirement);
        digest
    }

    /// The number of epochs.
    pub fn epochs(&self) -> u64 {
        self.epochs
    }

    /// Adds an epoch that the set does not have.
    pub fn add(&mut self, epoch: Epoch, sequences: &Sequences) {
        self.change(1, hash(epoch, sequences));
    }

    /// Adds epochs that the set does not have.
    pub fn add_all(&mut self, epochs: &Requirement) {
        for (epoch, sequences) in epochs.iter() {
            self.add(epoch, sequences);
        }
    }

    /// Removes an epoch that the set has with these sequences.
    pub fn remove(&mut self, epoch: Epoch, sequences: &Sequences) {
        self.change(-1, hash(epoch, sequences).wrapping_neg());
    }

    fn change(&mut self, epochs: i64, by: u128) {
        self.epochs = self.epochs.wrapping_add_signed(epochs);
        self.sum = u128::from_le_bytes(self.sum).wrapping_add(by).to_le_bytes();
    }
}

/// The first half of BLAKE3 over partition, epoch, and first and last sequence of each range, all
/// little-endian.
fn hash(epoch: Epoch, sequences: &Sequences) -> u128 {
    let mut bytes = smallvec::SmallVec::<u8, 64>::new();
    bytes.extend_from_slice_copy(&SolePartition::NUMBER.to_le_bytes());
    bytes.extend_from_slice_copy(&epoch.0.to_le_bytes());
    for (first, last) in sequences.ranges() {
        bytes.extend_from_slice_copy(&first.to_le_bytes());
        bytes.extend_from_slice_copy(&last.to_le_bytes());
    }
    let hash = blake3::hash(&bytes);
    u128::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(epochs: &[(u128, u64)]) -> EpochsDigest {
        let mut digest = EpochsDigest::default();
        for &(epoch, last) in epochs {
            digest.add(Epoch(epoch), &Sequences::up_to(last));
        }
        digest
    }

    #[test]
    fn only_the_set_determines_its_digest() {
        let mut digest = of(&[(1, 5), (2, 6), (3, 7)]);
        digest.remove(Epoch(2), &Sequences::up_to(6));
        assert_eq!(digest, of(&[(3, 7), (1, 5)]));
        assert_ne!(digest, of(&[(3, 5), (1, 7)]));
        assert_eq!(digest.epochs(), 2);
    }

    #[test]
    fn a_hole_changes_the_digest() {
        let mut digest = EpochsDigest::default();
        let with_hole = Sequences::of_ranges([(1, 2), (4, 5)]);
        digest.add(Epoch(1), &with_hole);
        assert_ne!(digest, of(&[(1, 5)]));
        assert_ne!(digest, of(&[(1, 2)]));
    }
}

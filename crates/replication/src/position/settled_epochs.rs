//! A compact sorted array of a position's epochs that have no holes and have not changed recently.
//!
//! Invariant: the array is sorted by key, immutable, and shared between clones.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::EpochPosition;
use crate::{Epoch, Sequence, Sequences};

/// Epochs whose sequences are contiguous from 1. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct SettledEpochs(Arc<Vec<SettledEpoch>>);

/// One epoch, in 32 bytes.
#[derive(Debug, Clone, Copy)]
struct SettledEpoch {
    /// Big-endian, so that byte order is numeric order. A `u128` would need 16-byte alignment.
    epoch: [u8; 16],
    last: Sequence,
    last_checksum: u32,
}

impl SettledEpoch {
    fn key(&self) -> Epoch {
        Epoch(u128::from_be_bytes(self.epoch))
    }

    fn part(&self) -> EpochPosition {
        EpochPosition {
            sequences: Sequences::up_to(self.last),
            last_checksum: self.last_checksum,
        }
    }
}

impl SettledEpochs {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The part of one epoch.
    pub(crate) fn get(&self, key: Epoch) -> Option<EpochPosition> {
        let at = self.0.binary_search_by_key(&key, SettledEpoch::key).ok()?;
        self.0.get(at).map(SettledEpoch::part)
    }

    /// The parts of all epochs, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Epoch, EpochPosition)> {
        self.0.iter().map(|epoch| (epoch.key(), epoch.part()))
    }

    /// Moves the epochs without holes from `changed` into the array. Epochs with holes stay in
    /// `changed`, and are removed from the array.
    pub(crate) fn take_from(&mut self, changed: &mut BTreeMap<Epoch, EpochPosition>) {
        let mut merged = Vec::with_capacity(self.0.len() + changed.len());
        let mut before = self.0.iter().peekable();
        changed.retain(|&key, part| {
            while let Some(epoch) = before.next_if(|epoch| epoch.key() < key) {
                merged.push(*epoch);
            }
            before.next_if(|epoch| epoch.key() == key);
            let has_holes = !part.sequences.beyond().is_empty();
            if !has_holes {
                merged.push(SettledEpoch {
                    epoch: key.0.to_be_bytes(),
                    last: part.sequences.prefix(),
                    last_checksum: part.last_checksum,
                });
            }
            has_holes
        });
        merged.extend(before);
        self.0 = Arc::new(merged);
    }
}

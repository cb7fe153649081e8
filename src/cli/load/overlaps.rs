//! Notices exports whose rows count twice with `--id-from-row`, because a cell was restated.
//!
//! Invariant: exports with different rows for the same tenant and time cause only a warning,
//! because the derivation of ids must never change.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// A hash of the tenant, and the time in Unix milliseconds.
type Instant = (u64, i64);

/// For each instant, the sum of the hashes of its rows' ids.
#[derive(Default)]
pub(super) struct Overlaps {
    present: HashMap<Instant, u64>,
    earlier: HashMap<Instant, u64>,
    hasher: RandomState,
}

impl Overlaps {
    pub(super) fn add(&mut self, tenant: &str, time_ms: i64, id: &str) {
        let sum = self.present.entry((self.hasher.hash_one(tenant), time_ms));
        let sum = sum.or_default();
        *sum = sum.wrapping_add(self.hasher.hash_one(id));
    }

    /// Counts the instants at which this argument differs from an earlier one. Returns the count
    /// and the earliest such time.
    pub(super) fn end_argument(&mut self) -> Option<(usize, i64)> {
        let present = std::mem::take(&mut self.present).into_iter();
        let differing = present.filter(|(at, sum)| self.earlier.entry(*at).or_insert(*sum) != sum);
        let times = differing.map(|((_, time_ms), _)| (1, time_ms));
        times.reduce(|(count, first), (_, time_ms)| (count + 1, first.min(time_ms)))
    }
}

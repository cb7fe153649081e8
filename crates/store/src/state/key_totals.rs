//! Numbers of keys, by kind.
//!
//! Invariant: every void (an id's tombstone) has its id key, so items = ids - voids.

use std::ops::{AddAssign, SubAssign};

use headcount_model::{GroupKind, GroupName};

/// See the module documentation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyTotals {
    pub(crate) horizons: u64,
    pub(crate) marks: u64,
    pub(crate) voids: u64,
    pub(crate) sightings: u64,
    pub(crate) reading_ids: u64,
    pub(crate) ids: u64,
}

impl KeyTotals {
    /// Sums the key counts of `groups` by kind.
    pub(crate) fn of<'g>(groups: impl IntoIterator<Item = (&'g GroupName, u64)>) -> Self {
        let mut totals = Self::default();
        for (group, keys) in groups {
            *totals.of_kind(group.kind()) += keys;
        }
        totals
    }

    pub(crate) fn of_kind(&mut self, kind: GroupKind) -> &mut u64 {
        match kind {
            GroupKind::Horizon => &mut self.horizons,
            GroupKind::Mark => &mut self.marks,
            GroupKind::Voids => &mut self.voids,
            GroupKind::Sightings => &mut self.sightings,
            GroupKind::ReadingIds => &mut self.reading_ids,
            GroupKind::Ids => &mut self.ids,
        }
    }

    /// Totals with `ids` ids and no other keys.
    pub(crate) fn of_ids(ids: u64) -> Self {
        Self {
            ids,
            ..Self::default()
        }
    }

    pub(crate) fn all(self) -> u64 {
        self.horizons + self.marks + self.voids + self.sightings + self.reading_ids + self.ids
    }

    fn combine(&mut self, other: Self, with: fn(u64, u64) -> u64) {
        self.horizons = with(self.horizons, other.horizons);
        self.marks = with(self.marks, other.marks);
        self.voids = with(self.voids, other.voids);
        self.sightings = with(self.sightings, other.sightings);
        self.reading_ids = with(self.reading_ids, other.reading_ids);
        self.ids = with(self.ids, other.ids);
    }
}

impl AddAssign for KeyTotals {
    fn add_assign(&mut self, other: Self) {
        self.combine(other, u64::saturating_add);
    }
}

impl SubAssign for KeyTotals {
    /// Saturates: only corruption that passes the checksums could make a total negative.
    fn sub_assign(&mut self, other: Self) {
        self.combine(other, u64::saturating_sub);
    }
}

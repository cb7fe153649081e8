//! Counts distinct tenants: exactly up to [`EXACT_MAX`], and as an estimate beyond.
//!
//! Invariant: the result depends on the names that were added, not on their order, and not on how
//! often they were added. So it survives a repeated commit, and an ingest of known tenants.
//!
//! It keeps the least hashes of all names. If they are spread evenly, the greatest of k kept ones
//! tells how dense they are (Beyer et al., "On synopses for distinct-value estimation under
//! multiset operations", SIGMOD 2007). The standard error is 1/√(k − 2), which is 0.8 %.

use std::collections::BTreeSet;

use headcount_model::{ErasedTenants, GroupKind, GroupName};

use crate::util::hash::{STORED_SEEDS, name_hash};

/// Number of tenants that are counted exactly.
pub(crate) const EXACT_MAX: usize = 16_384;
/// Number of hashes that are kept. One more shows that there are more.
const KEPT: usize = EXACT_MAX + 1;

/// The least hashes of the names that were added, ascending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DistinctNames(Vec<u64>);

impl DistinctNames {
    /// Restores what [`Self::hashes`] returned. `None` if it cannot have returned that.
    pub(crate) fn restored(hashes: Vec<u64>) -> Option<Self> {
        let is_valid = hashes.len() <= KEPT && hashes.is_sorted_by(|one, next| one < next);
        is_valid.then_some(Self(hashes))
    }

    /// The kept hashes, ascending.
    pub(crate) fn hashes(&self) -> &[u64] {
        &self.0
    }

    /// Adds the tenants of ids and of marks, and ignores other groups. Each kept hash moves at most
    /// once for all of them.
    pub(crate) fn add(&mut self, names: &[GroupName]) {
        let kept = &mut self.0;
        let greatest = kept.get(KEPT - 1).copied().unwrap_or(u64::MAX);
        let tenants = names.iter().filter(|group| {
            matches!(
                group.kind(),
                GroupKind::Ids | GroupKind::ReadingIds | GroupKind::Mark
            )
        });
        let hashes = tenants.map(|group| name_hash(group.tenant().as_str(), STORED_SEEDS));
        let is_new = |hash: &u64| *hash <= greatest && kept.binary_search(hash).is_err();
        let mut new: Vec<u64> = hashes.filter(is_new).collect();
        new.sort_unstable();
        new.dedup();
        let mut unmoved = kept.len();
        kept.resize(unmoved + new.len(), 0);
        for (lesser, hash) in new.into_iter().enumerate().rev() {
            let place = kept[..unmoved].partition_point(|other| *other < hash);
            kept.copy_within(place..unmoved, place + lesser + 1);
            kept[place + lesser] = hash;
            unmoved = place;
        }
        kept.truncate(KEPT);
    }

    /// Removes names, unless the number is an estimate anyway.
    pub(crate) fn remove(&mut self, names: &ErasedTenants) {
        if !names.is_empty() && self.0.len() < KEPT {
            let removed = names
                .iter()
                .map(|tenant| name_hash(tenant.as_str(), STORED_SEEDS));
            let removed = BTreeSet::from_iter(removed);
            self.0.retain(|hash| !removed.contains(hash));
        }
    }

    /// The number of distinct names.
    pub(crate) fn count(&self) -> u64 {
        match self.0.last() {
            Some(greatest) if self.0.len() == KEPT => {
                let part = *greatest as f64 / u64::MAX as f64;
                ((KEPT - 1) as f64 / part).round() as u64
            }
            _ => self.0.len() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(numbers: impl IntoIterator<Item = usize>) -> DistinctNames {
        let name = |number| GroupName::new(&format!("tenant-{number}")).expect("valid");
        let all: Vec<_> = numbers.into_iter().map(name).collect();
        let mut names = DistinctNames::default();
        all.chunks(700).for_each(|some| names.add(some));
        names
    }

    #[test]
    fn few_names_are_counted_exactly_and_many_nearly() {
        for count in [0, 1, 1_000, EXACT_MAX] {
            assert_eq!(names(0..count).count(), count as u64);
        }
        for count in [KEPT, 100_000, 1_000_000] {
            let error = names(0..count).count() as f64 / count as f64 - 1.0;
            assert!(error.abs() < 0.03, "{count}: {error}");
        }
    }

    #[test]
    fn order_and_repetition_change_nothing() {
        let once = names(0..40_000);
        assert_eq!(names((0..40_000).rev().chain(7..20_000)), once);
        assert_eq!(names([1, 2, 1, 3, 2]), names(1..=3));
        assert_eq!(DistinctNames::restored(once.hashes().to_vec()), Some(once));
        assert_eq!(DistinctNames::restored(vec![2, 1]), None);
    }
}

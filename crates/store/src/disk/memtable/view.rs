//! A memtable as it was at one commit, which is read while later commits add to it.
//!
//! Invariant: a view shows nothing of a later commit, and holds the memtable's lock for one slice
//! at a time. Keys and tenants are append-only, so their counts at that commit define the view.

use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;

use super::SharedMemtable;
use super::sorting::sort_keys;
use crate::disk::run::block::DecodedKeys;
use crate::{GroupCount, Key};
use headcount_model::GroupName;

/// Names or keys that are read under one lock: a few milliseconds at worst.
const SLICE: usize = 1 << 14;

/// See the module documentation.
pub(crate) struct MemtableView {
    memtable: Arc<SharedMemtable>,
    keys: usize,
    tenants: usize,
}

impl MemtableView {
    /// The view of the present commit.
    pub(crate) fn of(memtable: &Arc<SharedMemtable>) -> Self {
        let present = memtable.read();
        Self {
            memtable: Arc::clone(memtable),
            keys: present.keys.len(),
            tenants: present.tenants.len(),
        }
    }

    /// Whether a listing takes too long for a thread that serves others.
    pub(crate) fn has_many_tenants(&self) -> bool {
        self.tenants > SLICE
    }

    /// Whether it may have other keys than ids.
    pub(crate) fn has_other_kinds(&self) -> bool {
        self.memtable.read().tenants.has_other_kinds()
    }

    /// An upper bound on the number of the view's keys in `group`.
    pub(crate) fn count_max(&self, group: &GroupName) -> u64 {
        self.memtable.read().count(group)
    }

    /// Passes the keys to `take`.
    pub(crate) fn each_key(&self, mut take: impl FnMut(&Key)) {
        for slice in slices(0..self.keys) {
            let memtable = self.memtable.read();
            memtable.keys.as_slice()[slice].iter().for_each(&mut take);
        }
    }

    /// Passes the names of the tenants to `take`, by number.
    pub(crate) fn each_name(&self, mut take: impl FnMut(&GroupName)) {
        for slice in slices(0..self.tenants) {
            let memtable = self.memtable.read();
            memtable.tenants.names()[slice].iter().for_each(&mut take);
        }
    }

    /// Copies the keys.
    pub(crate) fn keys(&self) -> Vec<Key> {
        let mut keys = Vec::with_capacity(self.keys);
        for slice in slices(0..self.keys) {
            keys.extend_from_slice(&self.memtable.read().keys.as_slice()[slice]);
        }
        keys
    }

    /// Copies the keys, in the order of a run.
    pub(crate) fn sorted(&self) -> DecodedKeys {
        sort_keys(&self.names(), &self.keys())
    }

    /// Copies the names of the tenants, by number.
    pub(crate) fn names(&self) -> Vec<GroupName> {
        let mut names = Vec::with_capacity(self.tenants);
        for slice in slices(0..self.tenants) {
            names.extend_from_slice(&self.memtable.read().tenants.names()[slice]);
        }
        names
    }

    /// The first `limit` groups for which `is_before` is false, ascending.
    pub(crate) fn list(&self, is_before: impl Fn(&str) -> bool, limit: usize) -> Vec<GroupCount> {
        let mut least = BinaryHeap::new();
        // If names came in descending order, each would evict an entry of the heap. With slices in
        // bit-reversed (van der Corput) order, only the names of a few slices do.
        let mut scattered = Vec::from_iter(slices(0..self.tenants));
        scattered.sort_unstable_by_key(|slice| (slice.start / SLICE).reverse_bits());
        for slice in scattered {
            let tenants = &self.memtable.read().tenants;
            tenants.keep_least(slice, &is_before, &mut least, limit);
        }
        let least = least.into_sorted_vec();
        let places: HashMap<_, usize> = least.iter().map(|(_, number)| *number).zip(0..).collect();
        let present = self.memtable.read();
        let later = self.keys..present.keys.len();
        let counted = |(name, number)| (name, present.tenants.count_of(number));
        let mut listed: Vec<GroupCount> = least.into_iter().map(counted).collect();
        drop(present);
        // The counts include the keys of later commits, so subtract those keys.
        for slice in slices(later) {
            for key in &self.memtable.read().keys.as_slice()[slice] {
                if let Some(place) = places.get(&key.tenant()) {
                    listed[*place].1 -= 1;
                }
            }
        }
        listed
    }
}

fn slices(all: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let end = all.end;
    all.step_by(SLICE)
        .map(move |first| first..end.min(first + SLICE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memtable::Memtable;
    use headcount_model::ItemHash;
    use headcount_model::TenantRange;

    #[test]
    fn a_view_of_several_slices_shows_nothing_that_was_added_later() {
        let memtable = Arc::new(SharedMemtable::new(Memtable::with_capacity(0, 0)));
        let add = |tenants: usize, id| {
            let hash = ItemHash::of_id(id);
            for tenant in 0..tenants {
                let name = GroupName::new(&tenant.to_string()).expect("valid");
                memtable.write().insert(&name, &hash);
            }
        };
        add(SLICE + 100, "before");
        let range = TenantRange {
            prefix: String::new(),
            after: Some("163".to_owned()),
            limit: 300,
        };
        let listed = memtable
            .read()
            .tenants
            .list(|name| range.begins_after(name), range.limit);
        let view = MemtableView::of(&memtable);
        let keys = memtable.read().keys.as_slice().to_vec();
        add(SLICE + 200, "later");
        assert_eq!(
            view.list(|name| range.begins_after(name), range.limit),
            listed
        );
        assert_eq!(view.keys(), keys);
        assert_eq!(view.names(), memtable.read().tenants.names()[..SLICE + 100]);
    }
}

//! Counts of everything that is older than the memtable, for the tenants that were read last.
//!
//! Invariant: a count here is the sum over the frozen memtable and the runs of one generation of
//! the version. Flushes and compactions change it only for erased tenants, which are not read. A
//! new memtable, an ingest and a reopening begin a new generation.

use std::sync::Weak;

use hashbrown::HashMap;

use crate::disk::memtable::SharedMemtable;
use crate::state::tenants::long_name_bytes;
use headcount_model::GroupName;

/// A generation, and the count of a tenant in it.
type Counts = (u64, u64);

/// The most that the table takes for a tenant: a slot and its control byte, in a table that has
/// just doubled and is 7/16 full, while the table before still exists.
const TENANT_BYTES_MAX: usize = (size_of::<(GroupName, Counts)>() + 1) * 24 / 7;

/// See the module documentation.
pub(crate) struct CountCache {
    /// The memory limit. Exceeding it clears the cache: rereading a tenant costs a few blocks.
    bytes_max: usize,
    generation: u64,
    /// The memtable that was frozen when this generation began, until it is flushed.
    frozen: Weak<SharedMemtable>,
    counts: HashMap<GroupName, Counts>,
    bytes: usize,
}

impl CountCache {
    /// Makes a cache that takes at most `bytes_max`, or one tenant.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            generation: 0,
            frozen: Weak::new(),
            counts: HashMap::new(),
            bytes: 0,
        }
    }

    /// The count of a tenant, if it is known.
    pub(crate) fn get(&mut self, generation: u64, group: &GroupName) -> Option<u64> {
        let (of, count) = self.counts.get_mut(group)?;
        if self.generation != generation {
            return None;
        }
        if *of + 1 == generation {
            // Only now, because a freeze would have to do it for all tenants while reads wait.
            let frozen = self.frozen.upgrade()?;
            *count += frozen.read().count(group);
            *of = generation;
        }
        (*of == generation).then_some(*count)
    }

    /// Remembers the count of a tenant, unless another generation has begun.
    pub(crate) fn put(&mut self, generation: u64, group: &GroupName, count: u64) {
        if self.generation != generation {
            return;
        }
        let bytes = TENANT_BYTES_MAX + long_name_bytes(group);
        if self.bytes + bytes > self.bytes_max && !self.counts.contains_key(group) {
            (self.counts, self.bytes) = Default::default();
        }
        if self
            .counts
            .insert(group.clone(), (generation, count))
            .is_none()
        {
            self.bytes += bytes;
        }
    }

    /// Begins the generation in which `frozen` is not the memtable any more.
    pub(crate) fn freeze(&mut self, generation: u64, frozen: Weak<SharedMemtable>) {
        // A reopening, on another thread, may have begun a later generation.
        (self.generation, self.frozen) = (generation.max(self.generation), frozen);
    }

    /// Begins a generation with other keys.
    pub(crate) fn forget(&mut self, generation: u64) {
        *self = Self::new(self.bytes_max);
        self.freeze(generation, Weak::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_names_stay_within_the_limit() {
        const BYTES_MAX: usize = 1 << 20;
        for width in [8, 256] {
            let name = |number| GroupName::new(&format!("{number:0width$}")).expect("valid");
            let mut older = CountCache::new(BYTES_MAX);
            let mut greatest = 0;
            for number in 0..50_000 {
                older.put(0, &name(number), 1);
                assert_eq!(older.get(0, &name(number)), Some(1));
                let names_bytes = older.counts.len() * long_name_bytes(&name(0));
                greatest = greatest.max(older.counts.allocation_size() + names_bytes);
            }
            assert!(
                (BYTES_MAX / 4..=BYTES_MAX).contains(&greatest),
                "{greatest}"
            );
        }
    }
}

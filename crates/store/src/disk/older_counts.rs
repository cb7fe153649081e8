//! Counts of everything that is older than the memtable, for the tenants that were read last.
//!
//! Invariant: a count here is the sum over the frozen memtable and the runs of one generation of
//! the version. Flushes and compactions do not change that sum. A new memtable, and an ingest,
//! begin a new generation.

use std::sync::Weak;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::shared::SharedMemtable;
use crate::tenants::long_name_bytes;
use headcount_model::TenantName;

/// Maximum number of tenants. When there are more, all are forgotten: to read one again costs a few
/// blocks.
const TENANTS_MAX: usize = 1 << 16;
/// The same for the bytes of names that need an allocation.
const LONG_NAMES_BYTES_MAX: usize = 4 << 20;

/// See the module documentation.
#[derive(Default)]
pub(super) struct OlderCounts {
    generation: u64,
    /// The memtable that was frozen when this generation began, until it is flushed.
    frozen: Weak<SharedMemtable>,
    /// The counts of tenants, each with its generation.
    counts: HashMap<TenantName, (u64, SmallVec<[u64; 1]>)>,
    long_names_bytes: usize,
}

impl OlderCounts {
    /// The counts of a tenant, if they are known.
    pub(super) fn get(&mut self, generation: u64, tenant: &TenantName) -> Option<&[u64]> {
        let (of, counts) = self.counts.get_mut(tenant)?;
        if self.generation != generation {
            return None;
        }
        if *of + 1 == generation {
            // Only now, because a freeze would have to do it for all tenants while reads wait.
            let frozen = self.frozen.upgrade()?;
            frozen.read().tenants.add_to(counts, tenant.as_str());
            *of = generation;
        }
        (*of == generation).then_some(counts)
    }

    /// Remembers the counts of a tenant, unless another generation has begun.
    pub(super) fn put(&mut self, generation: u64, tenant: &TenantName, counts: &[u64]) {
        if self.generation != generation {
            return;
        }
        if self.counts.len() >= TENANTS_MAX || self.long_names_bytes >= LONG_NAMES_BYTES_MAX {
            (self.counts, self.long_names_bytes) = Default::default();
        }
        let counts = (generation, SmallVec::from_slice(counts));
        if self.counts.insert(tenant.clone(), counts).is_none() {
            self.long_names_bytes += long_name_bytes(tenant);
        }
    }

    /// Begins the generation in which `frozen` is not the memtable any more.
    pub(super) fn freeze(&mut self, generation: u64, frozen: Weak<SharedMemtable>) {
        (self.generation, self.frozen) = (generation, frozen);
    }

    /// Begins a generation with other keys.
    pub(super) fn forget(&mut self, generation: u64) {
        *self = Self::default();
        self.freeze(generation, Weak::new());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_forgotten_sooner() {
        let name = |number| TenantName::new(&format!("{number:0256}")).expect("valid");
        let (mut older, fitting) = (OlderCounts::default(), LONG_NAMES_BYTES_MAX / 256);
        (0..fitting).for_each(|number| older.put(0, &name(number), &[1]));
        assert_eq!(older.get(0, &name(0)), Some(&[1][..]));
        older.put(0, &name(fitting), &[1]);
        assert_eq!(older.get(0, &name(0)), None);
    }
}

//! The memtable: the committed keys that are not in a run yet, and their tenants.
//!
//! Invariant: within its capacity a set of keys never grows, so no insertion pauses to move
//! existing keys.

pub(crate) mod excerpt;
pub(crate) mod ledger;
pub(crate) mod meters;
pub(crate) mod pages;
mod record_index;
pub(crate) mod sorting;
pub(crate) mod tenant_rows;
pub(crate) mod view;

use parking_lot::RwLock;

use super::DiskOptions;
use super::run::block::DecodedKeys;
use crate::state::earliest::Earliest;
use crate::state::tenants::TenantTable;
use crate::util::hash::{fold, random};
use crate::util::hash_index::{self, HashIndex, TOUCHED_AT_ONCE};
use crate::{KEY_BYTES, Key};
use headcount_model::{GroupName, ItemHash};
use ledger::Ledger;
use meters::Meters;
use sorting::sort_keys;

/// Bytes per slot of the index, including keys at a load factor of 7/8.
pub(crate) const SLOT_BYTES: usize = hash_index::SLOT_BYTES + KEY_BYTES * 7 / 8;

/// A set that is cleared keeps its memory unless it has room for this many times its keys.
const SPARSE: usize = 16;

/// Hashes a key. `seeds` prevent clients from choosing ids that collide.
#[inline]
fn mix(key: &Key, seeds: (u64, u64)) -> u64 {
    let wide = u128::from_be_bytes(key.0);
    fold((wide >> 64) as u64 ^ seeds.0, wide as u64 ^ seeds.1)
}

/// The content of a memtable.
pub(crate) struct Memtable {
    pub(crate) keys: KeySet,
    pub(crate) tenants: TenantTable,
    pub(crate) ledger: Ledger,
    pub(crate) meters: Meters,
}

impl Memtable {
    /// Makes a memtable that holds `keys` keys and `tenants` tenants before it grows.
    pub(crate) fn with_capacity(keys: usize, tenants: usize) -> Self {
        Self {
            keys: KeySet::with_capacity(keys),
            tenants: TenantTable::with_capacity(tenants),
            ledger: Ledger::default(),
            meters: Meters::default(),
        }
    }

    /// Makes an empty memtable sized for as many tenants as this one has, and pre-faults its
    /// indexes if this one is busy. Otherwise the first commit would take the page faults while it
    /// locks readers out: 2 ms per MB on a virtual machine.
    pub(crate) fn successor(&self, options: &DiskOptions) -> Self {
        let keys = options.memtable_keys_max();
        let tenants = &self.tenants;
        let mut next = Self::with_capacity(keys, tenants.len());
        if self.is_busy(options) {
            next.keys.index.populate();
            next.tenants.populate();
        }
        next
    }

    /// Whether the memtable holds more than a few commits. Between two backups it may get only a
    /// few, which touch few pages.
    pub(crate) fn is_busy(&self, options: &DiskOptions) -> bool {
        self.keys.len() >= options.memtable_keys_max() / SPARSE
    }

    /// Whether it has this item of a tenant.
    pub(crate) fn contains(&self, group: &GroupName, hash: &ItemHash) -> bool {
        let number = self.tenants.number(group.as_str());
        number.is_some_and(|number| self.keys.contains(&Key::new(number, hash)))
    }

    /// The number of its keys in a group.
    pub(crate) fn count(&self, group: &GroupName) -> u64 {
        let number = self.tenants.number(group.as_str());
        number.map_or(0, |number| self.tenants.count_of(number))
    }

    /// Memory of the memtable in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.keys.bytes() + self.tenants.bytes() + self.ledger.bytes() + self.meters.bytes()
    }

    /// The number of its keys and rows, which decides when it is full and what a flush writes.
    pub(crate) fn entries(&self) -> usize {
        self.keys.len() + self.ledger.len()
    }

    /// Memory of its names in bytes.
    pub(crate) fn names_bytes(&self) -> usize {
        self.tenants.bytes() + self.ledger.names_bytes()
    }

    /// Adds an item of a tenant. Returns whether it was absent.
    pub(crate) fn insert(&mut self, group: &GroupName, hash: &ItemHash) -> bool {
        let tenants = &mut self.tenants;
        let known = tenants.number(group.as_str());
        let number = known.unwrap_or_else(|| tenants.add(group.clone()));
        let is_new = self.keys.insert(Key::new(number, hash));
        if is_new {
            tenants.count(number, 1);
        }
        is_new
    }

    /// Adds the ledger rows for a commit's keys, whose tenants must already be in the memtable. For
    /// `older`, see [`Ledger::apply`].
    pub(crate) fn derive(&mut self, keys: &[Key], older: &[Earliest]) {
        if self.tenants.has_other_kinds() {
            self.ledger.apply(self.tenants.names(), keys, older);
        }
    }

    /// Its keys, in the order of a run.
    pub(crate) fn sorted(&self) -> DecodedKeys {
        sort_keys(self.tenants.names(), self.keys.as_slice())
    }
}

/// A set of keys, in the order in which they were added.
pub(crate) struct KeySet {
    keys: Vec<Key>,
    index: HashIndex,
    seeds: (u64, u64),
}

impl KeySet {
    /// Makes a set that holds `capacity` keys before it grows.
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        Self {
            keys: Vec::with_capacity(capacity),
            index: HashIndex::new(capacity, []),
            seeds: (random(), random()),
        }
    }

    /// Prefetches the index slots of these keys into the CPU cache.
    #[inline]
    pub(crate) fn touch(&self, keys: impl Iterator<Item = Key>) {
        self.index.touch(keys.map(|key| mix(&key, self.seeds)));
    }

    /// Removes from `keys` each key that is in the set. `numbered` translates a key to the set's
    /// tenant numbers.
    #[inline]
    pub(crate) fn remove_from(&self, keys: &mut Vec<Key>, numbered: impl Fn(&Key) -> Key) {
        let mut kept = 0;
        for first in (0..keys.len()).step_by(TOUCHED_AT_ONCE) {
            let part = first..keys.len().min(first + TOUCHED_AT_ONCE);
            self.touch(keys[part.clone()].iter().map(&numbered));
            for at in part {
                let key = keys[at];
                keys[kept] = key;
                kept += usize::from(!self.contains(&numbered(&key)));
            }
        }
        keys.truncate(kept);
    }

    #[inline(always)]
    pub(crate) fn contains(&self, key: &Key) -> bool {
        let is_at = |place: usize| self.keys[place] == *key;
        self.index.find(mix(key, self.seeds), is_at).is_some()
    }

    /// Adds keys, which must be absent and differ from each other.
    pub(crate) fn insert_absent(&mut self, keys: &[Key]) {
        // Debug builds only, because the check costs a second lookup for every new key.
        debug_assert!(!keys.iter().any(|key| self.contains(key)), "inserted again");
        self.reserve(keys.len());
        let hashes = keys.iter().map(|key| mix(key, self.seeds));
        self.index.extend(self.keys.len(), hashes);
        self.keys.extend_from_slice(keys);
    }

    /// Adds `key`. Returns whether it was absent.
    // Inlining makes a loop over the keys of a commit one seventh cheaper. Without the attribute,
    // the compiler's choice depends on unrelated changes.
    #[inline(always)]
    pub(crate) fn insert(&mut self, key: Key) -> bool {
        if self.contains(&key) {
            return false;
        }
        self.reserve(1);
        self.index.insert(mix(&key, self.seeds), self.keys.len());
        self.keys.push(key);
        true
    }

    /// Makes room for `more` keys.
    #[inline]
    pub(crate) fn reserve(&mut self, more: usize) {
        let needed = self.keys.len() + more;
        if needed > self.index.capacity() {
            self.grow(2 * needed);
        }
    }

    #[cold]
    fn grow(&mut self, capacity: usize) {
        let hashes = self.keys.iter().map(|key| mix(key, self.seeds));
        self.index = HashIndex::new(capacity, hashes);
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Memory of the set in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.keys.capacity() * KEY_BYTES + self.index.bytes()
    }

    pub(crate) fn as_slice(&self) -> &[Key] {
        &self.keys
    }

    /// Removes all keys, in a time that is linear in their number. Keeps memory for about
    /// `capacity_kept` keys at most.
    pub(crate) fn clear(&mut self, capacity_kept: usize) {
        let keys = self.keys.len();
        let capacity = self.index.capacity();
        if keys > capacity_kept || capacity > SPARSE * (keys + SPARSE) {
            *self = Self::with_capacity(keys.min(capacity_kept));
        } else {
            self.keys.clear();
            self.index.clear();
        }
    }
}

/// The committed keys that are not in a run yet. Only the writer adds keys to a memtable, until it
/// is frozen.
pub(crate) type SharedMemtable = RwLock<Memtable>;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_plain_set(keys in prop::collection::vec(0_u8..32, 0..100)) {
            let mut set = KeySet::with_capacity(4);
            let mut model = BTreeSet::new();
            for byte in keys {
                let key = Key([byte; KEY_BYTES]);
                prop_assert_eq!(set.contains(&key), model.contains(&key));
                prop_assert_eq!(set.insert(key), model.insert(key));
            }
            let mut keys = set.as_slice().to_vec();
            keys.sort_unstable();
            prop_assert_eq!(keys, model.into_iter().collect::<Vec<_>>());
            set.clear(20);
            prop_assert!((0..32).all(|byte| set.insert(Key([byte; KEY_BYTES]))));
        }
    }
}

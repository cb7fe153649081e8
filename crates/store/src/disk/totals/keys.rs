//! Numbers different texts in order of first appearance, without an allocation for each.
//!
//! Invariant: texts are compared whole, so two texts never share a number.

use std::hash::{BuildHasher, Hasher};

use hashbrown::{DefaultHashBuilder, HashTable};

/// See the module documentation. The caller keeps the texts below 4 GiB.
#[derive(Clone, Default)]
pub(crate) struct Keys {
    joined: String,
    ends: Vec<u32>,
    index: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

/// Appends an element. Growth by doubling would waste up to half of a memory limit.
#[inline]
pub(crate) fn push_sparingly<T>(all: &mut Vec<T>, element: T) {
    if all.len() == all.capacity() {
        all.reserve_exact(1 + all.len() / 8);
    }
    all.push(element);
}

#[inline]
fn span(ends: &[u32], number: u32) -> std::ops::Range<usize> {
    let start = number.checked_sub(1).map_or(0, |it| ends[it as usize]);
    start as usize..ends[number as usize] as usize
}

impl Keys {
    #[inline]
    pub(crate) fn len(&self) -> u32 {
        self.ends.len() as u32
    }

    /// The memory that it has allocated.
    pub(crate) fn bytes(&self) -> usize {
        let ends = self.ends.capacity() * size_of::<u32>();
        self.joined.capacity() + ends + self.index.allocation_size()
    }

    #[inline]
    pub(crate) fn get(&self, number: u32) -> &str {
        &self.joined[span(&self.ends, number)]
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|number| self.get(number))
    }

    #[inline]
    fn hash(&self, key: &str) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(key.as_bytes());
        hasher.finish()
    }

    #[inline]
    fn find_hashed(&self, key: &str, hash: u64) -> Option<u32> {
        let joined = self.joined.as_bytes();
        let is_same = |number: &u32| joined[span(&self.ends, *number)] == *key.as_bytes();
        self.index.find(hash, is_same).copied()
    }

    #[inline]
    pub(crate) fn find(&self, key: &str) -> Option<u32> {
        (self.len() > 0).then(|| self.find_hashed(key, self.hash(key)))?
    }

    /// The number of a key, which is appended if it is new.
    #[inline]
    pub(crate) fn number(&mut self, key: &str) -> u32 {
        let hash = self.hash(key);
        self.find_hashed(key, hash).unwrap_or_else(|| {
            if self.index.len() == self.index.capacity() {
                self.rebuild_index(self.index.len() + 1);
            }
            if self.joined.len() + key.len() > self.joined.capacity() {
                self.joined.reserve_exact(key.len() + self.joined.len() / 8);
            }
            let number = self.len();
            self.joined.push_str(key);
            push_sparingly(&mut self.ends, self.joined.len() as u32);
            self.index_at(hash, number);
            number
        })
    }

    /// The index must have room, so it never hashes a key itself.
    #[inline]
    fn index_at(&mut self, hash: u64, number: u32) {
        assert!(self.index.len() < self.index.capacity());
        self.index.insert_unique(hash, number, |_| 0);
    }

    /// Reads the keys in their order. The table's own growth would miss the cache for each key.
    #[cold]
    fn rebuild_index(&mut self, capacity: usize) {
        drop(std::mem::take(&mut self.index));
        self.index.reserve(capacity, |_| 0);
        for number in 0..self.len() {
            self.index_at(self.hash(self.get(number)), number);
        }
    }

    /// Keeps the keys whose numbers are marked, and numbers them anew. Needs no second copy.
    pub(crate) fn retain(&mut self, is_kept: &[bool]) {
        let mut joined = std::mem::take(&mut self.joined).into_bytes();
        let mut marks = is_kept.iter();
        let mut read = 0;
        let mut written = 0;
        self.ends.retain_mut(|end| {
            let key = std::mem::replace(&mut read, *end as usize)..read;
            let is_kept = marks.next() == Some(&true);
            if is_kept {
                joined.copy_within(key.clone(), written);
                written += key.len();
                *end = written as u32;
            }
            is_kept
        });
        joined.truncate(written);
        joined.shrink_to_fit();
        self.ends.shrink_to_fit();
        // Whole texts were moved, so they are still UTF-8.
        self.joined = String::from_utf8(joined).unwrap_or_default();
        self.rebuild_index(self.ends.len());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_are_numbered_like_a_list_also_after_some_are_dropped(
            rounds in prop::collection::vec(prop::collection::vec("[aé\0]{0,4}", 0..60), 1..4),
        ) {
            let mut keys = Keys::default();
            let mut list = Vec::new();
            for round in &rounds {
                for key in round {
                    let known = list.iter().position(|other| *other == key);
                    prop_assert_eq!(keys.find(key), known.map(|at| at as u32));
                    prop_assert_eq!(keys.number(key) as usize, known.unwrap_or(list.len()));
                    list.extend(known.is_none().then_some(key));
                }
                keys.retain(&Vec::from_iter(list.iter().map(|key| key.len() % 3 != 1)));
                list.retain(|key| key.len() % 3 != 1);
                prop_assert!(keys.iter().eq(list.iter().map(|key| key.as_str())));
            }
        }
    }
}

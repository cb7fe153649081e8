//! A hash index over an append-only list: maps the hash of a value to its position.
//!
//! Invariant: an entry is in the first bucket, probing from its home bucket, that had room for it.
//! Buckets fill from their first slot, and at least one is never full.
//!
//! A bucket is one cache line, as in F14's vector map
//! (<https://engineering.fb.com/2019/04/25/developer-tools/f14/>). So a lookup and the insertion
//! after it cost one cache miss, and a batch can [load](HashIndex::touch) all of its cache lines at
//! once, which library hash tables do not offer. An entry has the position plus one in its low
//! bits, and bits of the hash in the others. An empty slot is 0.

use super::huge_pages::HugePages;

/// Bytes of a slot.
pub(crate) const SLOT_BYTES: usize = size_of::<u32>();
const BUCKET_SLOTS: usize = 16;
/// Entries for each bucket of a full index.
const BUCKET_LOAD: usize = 14;

/// Number of buckets that are loaded together. They stay in the fastest cache until they are used.
pub(crate) const TOUCHED_AT_ONCE: usize = 64;

type Bucket = [[u8; SLOT_BYTES]; BUCKET_SLOTS];

/// See the module documentation. Places are less than `u32::MAX`.
pub(crate) struct HashIndex {
    slots: HugePages,
    capacity: usize,
    /// The bits of an entry that are those of the hash.
    tag_mask: u32,
}

impl HashIndex {
    /// Makes an index with room for at least `capacity` values, and adds those with these hashes.
    pub(crate) fn new(capacity: usize, hashes: impl IntoIterator<Item = u64>) -> Self {
        let buckets = capacity.div_ceil(BUCKET_LOAD).max(1);
        let capacity = buckets * BUCKET_LOAD;
        let mut index = Self {
            slots: HugePages::zeroed(buckets * size_of::<Bucket>()),
            capacity,
            tag_mask: u32::MAX.unbounded_shl(capacity.ilog2() + 1),
        };
        index.extend(0, hashes.into_iter());
        index
    }

    /// The number of values that it has room for.
    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    /// Its memory in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.slots.len()
    }

    /// Makes the system provide the memory of an empty index now.
    pub(crate) fn populate(&mut self) {
        self.slots.populate();
    }

    pub(crate) fn clear(&mut self) {
        self.slots.fill(0);
    }

    #[inline]
    fn buckets(&self) -> &[Bucket] {
        self.slots.as_chunks().0.as_chunks().0
    }

    /// Loads the buckets of these hashes into the processor's cache. In this short loop it waits
    /// for many of them at the same time.
    #[inline]
    pub(crate) fn touch(&self, hashes: impl Iterator<Item = u64>) {
        let buckets = self.buckets();
        let first_bytes = hashes.map(|hash| buckets[home(hash, buckets.len())][0][0]);
        std::hint::black_box(first_bytes.fold(0, |all, byte| all | byte));
    }

    /// A branch-free guess at the position of the value with this hash. Usually right, but may be
    /// any number.
    #[inline]
    pub(crate) fn guess(&self, hash: u64) -> u32 {
        let buckets = self.buckets();
        self.place(self.matches(&buckets[home(hash, buckets.len())], hash))
    }

    /// The position of a value with this hash for which `is_at` is true.
    #[inline(always)]
    pub(crate) fn find(&self, hash: u64, is_at: impl Fn(usize) -> bool) -> Option<usize> {
        let buckets = self.buckets();
        let mut at = home(hash, buckets.len());
        loop {
            let bucket = &buckets[at];
            if self.matches(bucket, hash) != 0
                && let Some(place) = self.search(bucket, hash, &is_at)
            {
                return Some(place);
            }
            if !is_full(bucket) {
                return None;
            }
            at = next(at, buckets.len());
        }
    }

    /// Adds values at the positions from `first` on.
    pub(crate) fn extend(&mut self, mut first: usize, mut hashes: impl Iterator<Item = u64>) {
        let mut part = [0; TOUCHED_AT_ONCE];
        loop {
            let mut count = 0;
            for (slot, hash) in part.iter_mut().zip(&mut hashes) {
                (*slot, count) = (hash, count + 1);
            }
            self.touch(part[..count].iter().copied());
            for (place, hash) in (first..).zip(&part[..count]) {
                self.insert(*hash, place);
            }
            if count < TOUCHED_AT_ONCE {
                return;
            }
            first += count;
        }
    }

    /// Adds a value. Its position must be new, and less than the capacity.
    #[inline(always)]
    pub(crate) fn insert(&mut self, hash: u64, place: usize) {
        assert!(place < self.capacity, "the index is full");
        let entry = hash as u32 & self.tag_mask | (place as u32 + 1);
        let buckets: &mut [Bucket] = self.slots.as_chunks_mut().0.as_chunks_mut().0;
        let mut at = home(hash, buckets.len());
        loop {
            let bucket = &mut buckets[at];
            if !is_full(bucket) {
                // A binary search without branches.
                let is_used = |slot: usize| usize::from(bucket[slot] != [0; SLOT_BYTES]);
                let used = [8, 4, 2, 1]
                    .iter()
                    .fold(0, |used, step| used + step * is_used(used + step - 1));
                bucket[used] = entry.to_ne_bytes();
                return;
            }
            at = next(at, buckets.len());
        }
    }

    /// The bits of all entries that have the tag of `hash`. This compiles to vector instructions.
    #[inline]
    fn matches(&self, bucket: &Bucket, hash: u64) -> u32 {
        let matching = |entry| if self.has_tag(entry, hash) { entry } else { 0 };
        entries(bucket).fold(0, |all, entry| all | matching(entry))
    }

    // Inlined, it would keep `matches` from becoming vector instructions.
    #[inline(never)]
    fn search(&self, bucket: &Bucket, hash: u64, is_at: &impl Fn(usize) -> bool) -> Option<usize> {
        entries(bucket)
            .filter(|entry| self.has_tag(*entry, hash) && *entry != 0)
            .map(|entry| self.place(entry) as usize)
            .find(|place| is_at(*place))
    }

    #[inline]
    fn has_tag(&self, entry: u32, hash: u64) -> bool {
        entry & self.tag_mask == hash as u32 & self.tag_mask
    }

    #[inline]
    fn place(&self, entry: u32) -> u32 {
        (entry & !self.tag_mask).wrapping_sub(1)
    }
}

#[inline]
fn entries(bucket: &Bucket) -> impl Iterator<Item = u32> {
    bucket.iter().map(|slot| u32::from_ne_bytes(*slot))
}

#[inline]
fn is_full(bucket: &Bucket) -> bool {
    bucket[BUCKET_SLOTS - 1] != [0; SLOT_BYTES]
}

/// The first bucket for a hash, by its high bits.
#[inline]
fn home(hash: u64, buckets: usize) -> usize {
    (((hash >> 32) * buckets as u64) >> 32) as usize
}

#[inline]
fn next(at: usize, buckets: usize) -> usize {
    if at + 1 == buckets { 0 } else { at + 1 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    #[should_panic(expected = "the index is full")]
    fn a_position_beyond_the_capacity_panics() {
        let mut index = HashIndex::new(1, []);
        index.insert(0, index.capacity());
    }

    /// Many of them share a tag, or a bucket at either end.
    fn hash() -> impl Strategy<Value = u64> {
        let half = || prop_oneof![Just(0), Just(u32::MAX), any::<u32>()].prop_map(u64::from);
        (half(), half()).prop_map(|(high, low)| high << 32 | low)
    }

    proptest! {
        #[test]
        fn a_full_index_finds_each_value_and_offers_no_other_place(
            hashes in prop::collection::vec(hash(), 0..150),
            absent in hash(),
        ) {
            let index = HashIndex::new(hashes.len(), hashes.iter().copied());
            for (place, hash) in hashes.iter().enumerate() {
                prop_assert_eq!(index.find(*hash, |at| at == place), Some(place));
            }
            prop_assert_eq!(index.find(absent, |at| at >= hashes.len()), None);
        }
    }

    #[test]
    fn a_guess_is_right_if_no_other_entry_has_the_tag() {
        let index = HashIndex::new(3, [1 << 20, 2 << 20, 3 << 20]);
        assert_eq!(index.guess(2 << 20), 1);
    }
}

//! Numbers distinct texts: the shapes or the long dimensions of a chunk, or the tenants of a batch.
//!
//! Invariant: a search compares at most [`LISTED_MAX`] entries, however many there are.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::chunk::wide;

/// The entries that are searched one by one. Most dictionaries have one, and need no hash table.
const LISTED_MAX: usize = 8;

/// Numbers texts in order of first appearance. The texts are ranges of the owner's string.
#[derive(Debug, Clone, Default)]
pub(super) struct Dictionary {
    ranges: Vec<Range<u32>>,
    /// The numbers of all entries, once there are more than [`LISTED_MAX`].
    table: Option<Box<(HashTable<u32>, DefaultHashBuilder)>>,
}

impl Dictionary {
    pub(super) const fn new() -> Self {
        Self {
            ranges: Vec::new(),
            table: None,
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.ranges.len()
    }

    #[inline]
    pub(super) fn range(&self, number: usize) -> &Range<u32> {
        &self.ranges[number]
    }

    /// The number of `text`, which is appended to `texts` if it is new.
    pub(super) fn intern(&mut self, texts: &mut String, text: &str) -> usize {
        let start = texts.len() as u32;
        let found = if self.len() <= LISTED_MAX {
            let is_same = |at| texts.as_bytes()[wide(at)] == *text.as_bytes();
            self.ranges.iter().position(is_same)
        } else {
            self.find_in_table(texts, text)
        };
        found.unwrap_or_else(|| {
            texts.push_str(text);
            self.ranges.push(start..texts.len() as u32);
            self.len() - 1
        })
    }

    /// Adds the newest entries to the table, and searches it.
    fn find_in_table(&mut self, texts: &str, text: &str) -> Option<usize> {
        let (table, hasher) = &mut **self.table.get_or_insert_default();
        let bytes_of = |number: &u32| &texts.as_bytes()[wide(&self.ranges[*number as usize])];
        let digest_of = |number: &u32| hasher.hash_one(bytes_of(number));
        for number in table.len() as u32..self.ranges.len() as u32 {
            table.insert_unique(digest_of(&number), number, digest_of);
        }
        let text = text.as_bytes();
        let found = table.find(hasher.hash_one(text), |number| bytes_of(number) == text);
        found.map(|number| *number as usize)
    }

    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        let table = self.table.as_deref();
        self.ranges.capacity() * size_of::<Range<u32>>()
            + table.map_or(0, |(table, _)| table.allocation_size())
    }

    /// Also frees the table, which the next search builds again.
    pub(super) fn shrink_to_fit(&mut self) {
        self.ranges.shrink_to_fit();
        self.table = None;
    }

    pub(super) fn clear(&mut self) {
        self.ranges.clear();
        self.table = None;
    }
}

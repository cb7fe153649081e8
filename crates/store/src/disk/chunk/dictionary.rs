//! The distinct shapes, or the distinct long dimensions, of a chunk in memory.
//!
//! Invariant: a search compares at most [`LISTED_MAX`] entries. Chunks have no limit on their rows,
//! because all rows of one id are in one chunk.

use std::hash::BuildHasher;
use std::ops::Range;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::wide;
use crate::util::hash::{STORED_SEEDS, name_hash};

/// The entries that are searched one by one: an ordinary chunk has no more rows, and is too small
/// for a hash table to pay off.
const LISTED_MAX: usize = 512;

/// Numbers texts in order of first appearance. The texts are ranges of the chunk's string.
#[derive(Debug, Clone, Default)]
pub(super) struct Dictionary {
    /// For each text, a hash that speeds up the search, and its range.
    entries: Vec<(u32, Range<u32>)>,
    /// The numbers of all entries, once there are more than [`LISTED_MAX`].
    table: Option<Box<(HashTable<usize>, DefaultHashBuilder)>>,
}

impl Dictionary {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    #[inline]
    pub(super) fn range(&self, number: usize) -> &Range<u32> {
        &self.entries[number].1
    }

    /// The number of `text`, which is appended to `texts` if it is new.
    pub(super) fn intern(&mut self, texts: &mut String, text: &str) -> usize {
        let hash = name_hash(text, STORED_SEEDS) as u32;
        let start = texts.len() as u32;
        let found = if self.len() <= LISTED_MAX {
            let mut entries = self.entries.iter();
            entries.position(|(other, at)| *other == hash && texts[wide(at)] == *text)
        } else {
            self.find_in_table(texts, text)
        };
        found.unwrap_or_else(|| {
            texts.push_str(text);
            self.entries.push((hash, start..texts.len() as u32));
            self.len() - 1
        })
    }

    /// Adds the newest entries to the table, and searches it.
    #[cold]
    fn find_in_table(&mut self, texts: &str, text: &str) -> Option<usize> {
        let (table, hasher) = &mut **self.table.get_or_insert_default();
        let text_of = |number: &usize| &texts[wide(&self.entries[*number].1)];
        let digest_of = |number: &usize| hasher.hash_one(text_of(number));
        for number in table.len()..self.entries.len() {
            table.insert_unique(digest_of(&number), number, digest_of);
        }
        let found = table.find(hasher.hash_one(text), |number| text_of(number) == text);
        found.copied()
    }

    /// The bytes of its entries. Only chunks outside of memtables are large enough for a table.
    #[inline]
    pub(super) fn memory_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<(u32, Range<u32>)>()
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
        self.table = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_texts_are_found_in_a_table_also_after_clearing() {
        let mut dictionary = Dictionary::default();
        for prefix in ["a", "bb"] {
            let mut texts = String::new();
            for number in (0..4 * LISTED_MAX).flat_map(|new| [new, new / 2]) {
                let text = format!("{prefix}{number}");
                assert_eq!(dictionary.intern(&mut texts, &text), number);
            }
            let hashed = dictionary.table.as_ref().map(|table| table.0.len());
            assert_eq!(hashed, Some(4 * LISTED_MAX));
            dictionary.clear();
        }
    }
}

//! Builds a rollup from lines in any order.
//!
//! Invariant: [`Builder::memory_bytes`] includes what finishing needs, also the rollup itself.

use std::hash::BuildHasher;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};

use super::{KeyKind, Rollup, Totals, sort_key};
use crate::disk::chunk::texts::Texts;
use headcount_model::ItemHash;

/// The memory of a value besides its text: its totals, its offset, its entry in the rollup, and its
/// slot in the hash table or in the sorted order.
const VALUE_BYTES: usize = size_of::<Totals>() + 56;

/// Totals by text, in order of first appearance.
#[derive(Default)]
pub(crate) struct Builder {
    texts: Texts,
    totals: Vec<Totals>,
    table: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

impl Builder {
    pub(crate) fn memory_bytes(&self) -> usize {
        2 * self.texts.bytes() + self.totals.len() * VALUE_BYTES
    }

    /// The index of a text, for [`Self::add`].
    #[inline]
    pub(crate) fn index_of(&mut self, text: &str) -> u32 {
        let is_same = |index: &u32| self.texts.get(*index as usize) == text;
        let rehash = |index: &u32| self.hasher.hash_one(self.texts.get(*index as usize));
        match self
            .table
            .entry(self.hasher.hash_one(text), is_same, rehash)
        {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(slot) => {
                self.texts.push(text);
                self.totals.push(Totals::default());
                *slot.insert(self.totals.len() as u32 - 1).get()
            }
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, index: u32, added: Totals) {
        let totals = &mut self.totals[index as usize];
        *totals = *totals + added;
    }

    pub(crate) fn finish(self, kind: KeyKind) -> Rollup {
        let Self {
            texts,
            totals,
            table,
            ..
        } = self;
        drop(table);
        let hashes = (kind == KeyKind::Hash).then(|| ItemHash::of_ids(texts.iter()));
        let key = |index: usize| match &hashes {
            Some(hashes) => &hashes[index].0,
            None => texts.get(index).as_bytes(),
        };
        let has_entry = |index: &usize| kind == KeyKind::Text || !texts.get(*index).is_empty();
        let indexes = (0..texts.len()).filter(has_entry);
        let mut order: Vec<_> = indexes
            .map(|index| (sort_key(key(index)).0, index))
            .collect();
        order.sort_unstable_by(|(head, index), (other_head, other)| {
            head.cmp(other_head)
                .then_with(|| key(*index).cmp(key(*other)))
        });
        Rollup::of_sorted(
            order
                .into_iter()
                .map(|(_, index)| (key(index), totals[index])),
        )
    }
}

//! Splits the dimensions of a chunk's rows into one dictionary-encoded column per name.
//!
//! Invariant: a column has one code for each row whose shape has the name, in row order. So the
//! columns' total size does not depend on the number of different names.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::{Chunk, names_of, wide};
use headcount_model::{DIMENSIONS_MAX, texts_in};

/// Which columns a chunk has. The shapes determine that, so it is not stored.
pub(super) struct Schema<'s> {
    /// The dimension names, in order of first appearance.
    pub(super) names: Vec<&'s str>,
    /// For each shape, the columns of its dimensions.
    pub(super) columns_of: Vec<SmallVec<[usize; DIMENSIONS_MAX]>>,
}

impl<'s> Schema<'s> {
    pub(super) fn of(shapes: impl Iterator<Item = &'s str>) -> Self {
        let (mut names, mut indexes) = (Vec::new(), BTreeMap::new());
        let mut column = |name| {
            *indexes.entry(name).or_insert_with(|| {
                names.push(name);
                names.len() - 1
            })
        };
        let columns_of = shapes
            .map(|shape| names_of(shape).map(&mut column).collect())
            .collect();
        Self { names, columns_of }
    }

    /// The number of rows in each column, given the shape of each row.
    pub(super) fn lengths(&self, shape_of_rows: impl Iterator<Item = usize>) -> Vec<usize> {
        let (mut rows, mut lengths) = (vec![0; self.columns_of.len()], vec![0; self.names.len()]);
        shape_of_rows.for_each(|shape| rows[shape] += 1);
        for (columns, rows) in self.columns_of.iter().zip(rows) {
            columns.iter().for_each(|column| lengths[*column] += rows);
        }
        lengths
    }
}

/// The values of one dimension.
pub(super) struct Column<'c> {
    /// The distinct values, in order of first appearance.
    pub(super) dictionary: Vec<&'c str>,
    /// Indexes of the dictionary.
    pub(super) codes: Vec<u64>,
    known: HashMap<&'c str, u64>,
}

impl<'c> Column<'c> {
    pub(super) fn with_capacity(rows: usize) -> Self {
        Self {
            dictionary: Vec::new(),
            codes: Vec::with_capacity(rows),
            known: HashMap::with_capacity(rows),
        }
    }

    #[inline]
    pub(super) fn push(&mut self, text: &'c str) {
        let code = self.known.entry(text).or_insert_with(|| {
            self.dictionary.push(text);
            self.dictionary.len() as u64 - 1
        });
        self.codes.push(*code);
    }
}

/// A chunk with the columns of its dimensions, from which it is encoded and summarized.
pub(crate) struct SplitChunk<'c> {
    pub(crate) chunk: &'c Chunk,
    pub(super) schema: Schema<'c>,
    pub(super) columns: Vec<Column<'c>>,
}

impl Chunk {
    pub(crate) fn split(&self) -> SplitChunk<'_> {
        let schema = Schema::of(self.shapes());
        let lengths = schema.lengths(self.slots.iter().map(|slot| slot.shape as usize));
        let mut columns = Vec::from_iter(lengths.into_iter().map(Column::with_capacity));
        for slot in &self.slots {
            let mut texts = texts_in(&self.texts[wide(&slot.texts)]);
            for column in &schema.columns_of[slot.shape as usize] {
                columns[*column].push(texts.next().unwrap_or_default());
            }
        }
        SplitChunk {
            chunk: self,
            schema,
            columns,
        }
    }
}

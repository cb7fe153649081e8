//! Splits the dimensions of a chunk's rows into one dictionary-encoded column per name.
//!
//! Invariant: a column has one code for each row whose shape has the name, in row order. So the
//! columns' total size does not depend on the number of different names.

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::numbers::{SHORT_ROWS_MAX, Short, filled};
use headcount_model::{Chunk, DIMENSIONS_MAX, names_of, texts_in};

/// For each shape, the columns of its dimensions.
pub(super) type ColumnsOf = SmallVec<SmallVec<usize, DIMENSIONS_MAX>, 1>;

/// Which columns a chunk has. The shapes determine that, so it is not stored.
pub(super) struct Schema<'s> {
    /// The dimension names, in order of first appearance.
    pub(super) names: Short<&'s str>,
    pub(super) columns_of: ColumnsOf,
}

impl<'s> Schema<'s> {
    pub(super) fn of(shapes: impl Iterator<Item = &'s str>) -> Self {
        let mut names = Distinct::default();
        let columns_of = shapes
            .map(|shape| names_of(shape).map(|name| names.code(name)).collect())
            .collect();
        Self {
            names: names.texts,
            columns_of,
        }
    }

    /// The number of rows in each column, given the shape of each row.
    pub(super) fn lengths(&self, shape_of_rows: impl Iterator<Item = usize>) -> Short<usize> {
        let mut rows = filled(0, self.columns_of.len());
        let mut lengths = filled(0, self.names.len());
        shape_of_rows.for_each(|shape| rows[shape] += 1);
        for (columns, rows) in self.columns_of.iter().zip(rows) {
            columns.iter().for_each(|column| lengths[*column] += rows);
        }
        lengths
    }
}

/// Numbers distinct texts in order of first appearance.
#[derive(Default)]
pub(super) struct Distinct<'t> {
    pub(super) texts: Short<&'t str>,
    /// `None` while a linear search is faster.
    codes: Option<HashMap<&'t str, usize>>,
}

impl<'t> Distinct<'t> {
    #[inline]
    fn code(&mut self, text: &'t str) -> usize {
        let next = self.texts.len();
        let code = match &mut self.codes {
            Some(codes) => *codes.entry(text).or_insert(next),
            None => self
                .texts
                .iter()
                .position(|known| *known == text)
                .unwrap_or(next),
        };
        if code == next {
            self.texts.push(text);
            if self.codes.is_none() && self.texts.spilled() {
                self.codes = Some(self.texts.iter().copied().zip(0..).collect());
            }
        }
        code
    }
}

/// The values of one dimension.
pub(super) struct Column<'c> {
    pub(super) dictionary: Distinct<'c>,
    /// Indexes of the dictionary.
    pub(super) codes: Short<u64>,
}

impl<'c> Column<'c> {
    #[inline]
    pub(super) fn with_capacity(rows: usize) -> Self {
        Self {
            dictionary: Distinct {
                texts: Short::with_capacity(rows),
                codes: (rows > SHORT_ROWS_MAX).then(|| HashMap::with_capacity(rows)),
            },
            codes: Short::with_capacity(rows),
        }
    }

    #[inline]
    pub(super) fn push(&mut self, text: &'c str) {
        self.codes.push(self.dictionary.code(text) as u64);
    }
}

/// A chunk with the columns of its dimensions, from which it is encoded and summarized.
pub(crate) struct SplitChunk<'c> {
    pub(crate) chunk: &'c Chunk,
    pub(super) schema: Schema<'c>,
    pub(super) columns: Vec<Column<'c>>,
}

impl<'c> SplitChunk<'c> {
    pub(crate) fn of(chunk: &'c Chunk) -> Self {
        let schema = Schema::of(chunk.shapes());
        let lengths = schema.lengths(chunk.slots().iter().map(|slot| slot.shape as usize));
        let mut columns = Vec::from_iter(lengths.into_iter().map(Column::with_capacity));
        for slot in chunk.slots() {
            let mut texts = texts_in(chunk.texts_of(slot));
            for column in &schema.columns_of[slot.shape as usize] {
                columns[*column].push(texts.next().unwrap_or_default());
            }
        }
        Self {
            chunk,
            schema,
            columns,
        }
    }
}

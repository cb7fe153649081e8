//! Tables with a header somewhere near the top: delimited text and sheets.
//!
//! Invariant: a record is taken for a header only if it names every wanted column.

mod csv;
pub(crate) mod delimited;
pub(crate) mod detect;
mod directives;
mod exported;
pub(crate) mod header;

use headcount_model::BYTE_ORDER_MARK;

/// Removes the byte order marks that concatenated or appended files have before a row.
fn without_marks(mut cell: &[u8]) -> &[u8] {
    while let Some(rest) = cell.strip_prefix(BYTE_ORDER_MARK.as_bytes()) {
        cell = rest.trim_ascii_start();
    }
    cell
}

/// One row of a table. Its memory is reused for the next one.
#[derive(Debug, Clone, Default)]
pub(crate) struct TableRecord {
    /// The cells, one after the other.
    pub text: Vec<u8>,
    /// End of each cell in `text`.
    ends: Vec<usize>,
    /// Line on which the record begins, from 1.
    pub line: u64,
    /// Whether spaces around a cell were removed.
    trimmed: bool,
    /// Whether the first cell begins with a byte order mark outside quotes.
    is_marked: bool,
}

impl TableRecord {
    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether all cells are empty.
    pub(crate) fn is_blank(&self) -> bool {
        self.text.is_empty()
    }

    /// A cell; those beyond the last are empty.
    #[inline]
    pub(crate) fn cell(&self, index: usize) -> &[u8] {
        let Some(&end) = self.ends.get(index) else {
            return &[];
        };
        &self.text[index.checked_sub(1).map_or(0, |before| self.ends[before])..end]
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &[u8]> + Clone {
        (0..self.len()).map(|index| self.cell(index))
    }

    fn filled(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.cells().filter(|cell| !cell.is_empty())
    }

    fn names(&self) -> Vec<String> {
        self.cells()
            .map(|cell| String::from_utf8_lossy(cell).into_owned())
            .collect()
    }

    /// Ends the cell whose bytes were appended to `text`.
    #[inline]
    pub(crate) fn end_cell(&mut self) {
        self.ends.push(self.text.len());
    }

    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        self.trimmed = false;
    }
}

/// Whether a cell has as many digits as a month and its year, and hardly any letters.
fn is_like_time(cell: &[u8]) -> bool {
    let count = |is: fn(&u8) -> bool| cell.iter().filter(|byte| is(byte)).count();
    count(u8::is_ascii_digit) >= 6.max(count(u8::is_ascii_alphabetic))
}

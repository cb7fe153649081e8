//! Decides about the rows that lack a time: totals, footers, and rows that have lost theirs. Among
//! items, an empty id or tenant plays the part of the time.
//!
//! Invariant: a row with a time is never left out. A row without one is left out only if it has no
//! amount, or the sum of the dated rows. Any other is invalid.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use headcount_model::Decimal;

use super::RowValidator;
use crate::quote::shown;
use crate::total::{SHAPES, is_near, says_total, shape};
use crate::value::Value;
use crate::{FileFormat, FileReadError, ReaderEvent, RowProblem, Warning};

/// The most rows that wait for the end of their table. Earlier ones are judged by the rows so far.
const WAITING_ROWS_MAX: usize = 100;
/// More rows than this that lack a time, and have no amount to tell what they are, are no footer.
const FOOTER_ROWS_MAX: usize = 5;
/// The most rows of a file that are named when they are left out.
const NAMED_ROWS_MAX: u8 = 10;

/// A row without a time.
pub(crate) struct Undated {
    pub line: u64,
    /// Its first cell that is not empty.
    pub text: String,
    pub says_total: bool,
    /// The [`shape`] of its id, unless that is empty.
    id_shape: Option<usize>,
    /// One for each meter. There are none if the row is short, or the file has no amounts.
    pub amounts: Vec<Option<Decimal>>,
    /// Why the row is invalid, unless it is left out.
    pub problem: RowProblem,
}

/// What is known about the current table.
#[derive(Default)]
pub(super) struct Table {
    /// From the first dated row to the latest.
    dated_lines: Option<RangeInclusive<u64>>,
    /// For each [`shape`], whether a dated row has such an id. A footer's is unlike all of them.
    id_shapes: [bool; SHAPES],
    /// The judged rows that only their place can show to be footers.
    footers: usize,
    /// Of the dated rows, for each meter.
    sums: Vec<Decimal>,
    /// Each with its number in a JSON array.
    waiting: VecDeque<(Undated, Option<u64>)>,
}

impl Undated {
    pub(crate) fn new<'c>(
        line: u64,
        id: &[u8],
        mut cells: impl Iterator<Item = &'c [u8]> + Clone,
        problem: RowProblem,
    ) -> Self {
        Self {
            line,
            says_total: cells.clone().any(says_total),
            id_shape: (!id.is_empty()).then(|| shape(id)),
            text: shown(cells.next().unwrap_or_default()),
            amounts: Vec::new(),
            problem,
        }
    }

    /// Whether only its place shows that the row is no usage. A footer is outside the dated rows.
    fn needs_edge(&self) -> bool {
        self.amounts.is_empty()
    }

    fn has_amount(&self) -> bool {
        let mut amounts = self.amounts.iter().flatten();
        amounts.any(|amount| *amount != Decimal::ZERO)
    }
}

impl Table {
    fn surrounds(&self, row: &Undated) -> bool {
        (self.dated_lines.as_ref()).is_some_and(|lines| lines.contains(&row.line))
    }

    /// Whether a row without amounts is a title or a footer.
    fn is_footer(&self, row: &Undated) -> bool {
        let is_unlike_rows = !row.id_shape.is_some_and(|shape| self.id_shapes[shape]);
        // Without any dated row, a flag may name the wrong column.
        (row.says_total || is_unlike_rows && self.dated_lines.is_some())
            && !self.surrounds(row)
            && self.footers <= FOOTER_ROWS_MAX
    }

    /// Whether a row has the sums of the dated rows in all meters in which it has an amount.
    fn is_total(&self, row: &Undated) -> bool {
        let mut matches = (row.amounts.iter().zip(&self.sums))
            .filter_map(|(amount, sum)| Some((amount.filter(|it| *it != Decimal::ZERO)?, *sum)))
            .map(|(amount, sum)| is_near(amount, sum));
        if row.says_total {
            // The other columns may have averages.
            !row.has_amount() || matches.any(|is_sum| is_sum)
        } else {
            self.dated_lines.is_some() && matches.all(|is_sum| is_sum)
        }
    }
}

impl RowValidator<'_> {
    /// Adds a row with a time to the sums.
    #[inline]
    pub(super) fn add_dated(
        &mut self,
        line: u64,
        id: &Value<'_>,
        amounts: &[Option<Decimal>],
    ) -> Result<(), FileReadError> {
        let table = &mut self.table;
        let first = (table.dated_lines.as_ref()).map_or(line, |lines| *lines.start());
        table.dated_lines = Some(first..=line);
        table.id_shapes[shape(id.filled().unwrap_or_default())] = true;
        table.sums.resize(amounts.len(), Decimal::ZERO);
        for (sum, amount) in table.sums.iter_mut().zip(amounts) {
            *sum = *sum + amount.unwrap_or_default();
        }
        // A pipe may never end, so a row that turns out to be no footer is refused at once.
        let is_due = |table: &Table, row: &Undated| row.needs_edge() && table.surrounds(row);
        while let Some(at) = (self.table.waiting.iter()).position(|it| is_due(&self.table, &it.0)) {
            self.judge_undated(at)?;
        }
        Ok(())
    }

    /// Keeps a row without a time until the sums of its table are known.
    pub(crate) fn add_undated(&mut self, row: Undated) -> Result<(), FileReadError> {
        self.has_any = true;
        self.table.waiting.push_back((row, self.context.element));
        if self.table.waiting.len() > WAITING_ROWS_MAX {
            self.judge_undated(0)?;
        }
        Ok(())
    }

    /// Whether the row before `line` has no time either.
    pub(crate) fn follows_undated(&self, line: u64) -> bool {
        (self.table.waiting.back()).is_some_and(|(row, _)| row.line + 1 == line)
    }

    fn judge_undated(&mut self, at: usize) -> Result<(), FileReadError> {
        let Some((row, element)) = self.table.waiting.remove(at) else {
            return Ok(());
        };
        let line = row.line;
        self.table.footers += usize::from(row.needs_edge());
        let is_left_out = if row.needs_edge() {
            self.is_text_table() && self.table.is_footer(&row)
        } else {
            self.table.is_total(&row)
        };
        if !is_left_out {
            let problem = &if row.has_amount() {
                RowProblem::NoTotal(Box::new(row.problem), row.text)
            } else {
                row.problem
            };
            return self.tell(ReaderEvent::Invalid {
                line,
                element,
                problem,
            });
        }
        if self.undated_named < NAMED_ROWS_MAX {
            self.undated_named += 1;
            self.tell(ReaderEvent::Warning {
                line,
                kind: Warning::Totals,
                example: &row.text,
            })?;
        }
        self.tell(ReaderEvent::Null)
    }

    /// Whether the file is CSV or a sheet, which people edit and exports decorate.
    pub(super) fn is_text_table(&self) -> bool {
        let formats = [FileFormat::Csv, FileFormat::Xlsx].map(FileFormat::name);
        formats.contains(&self.detected.format)
    }

    /// Ends a table, and judges its rows without a time.
    pub(crate) fn end_table(&mut self) -> Result<(), FileReadError> {
        if self.backlog.is_some() {
            return Ok(());
        }
        while !self.table.waiting.is_empty() {
            self.judge_undated(0)?;
        }
        self.table = Table::default();
        Ok(())
    }
}

//! Shows each row's cells to the survey, and holds rows back while a spelling is in doubt.
//!
//! Invariant: rows are checked in their order, and none before its cells have one reading.

use std::borrow::Borrow;

use super::RowValidator;
use crate::seekable::no_copy;
use crate::source::Earlier;
use crate::survey::{ColumnExtent, HeldRows, SettledSpelling};
use crate::value::Value;
use crate::{FileFormat, FileReadError, ReaderEvent, RowProblem};

fn text_of<'v>(value: &'v Value<'_>) -> Option<&'v str> {
    Some(str::from_utf8(value.filled()?).ok()?.trim())
}

impl RowValidator<'_> {
    /// Surveys a row, and returns whether it must wait. Otherwise no earlier row waits any more.
    pub(super) fn must_wait<'v, V: Borrow<Value<'v>>>(
        &mut self,
        line: u64,
        value: &impl Fn(usize) -> V,
    ) -> Result<bool, FileReadError> {
        self.survey_cells(line, value);
        if self.survey.has_doubt() {
            let is_pipe = self.is_pipe();
            self.settle(if is_pipe {
                ColumnExtent::StartOfPipe
            } else {
                ColumnExtent::StartOfFile
            });
        }
        if !self.survey.has_doubt() {
            return self.release().map(|()| false);
        }
        if self.backlog.is_none() && self.is_pipe() {
            let (line, doubt) = self.doubt();
            self.tell(ReaderEvent::Waiting {
                line,
                doubt: &doubt,
            })?;
        }
        let backlog = self.backlog.get_or_insert_with(HeldRows::new);
        backlog.begin_row(line, &self.context).map_err(no_copy)?;
        for at in 0..self.wanted.len() {
            backlog.add(value(at).borrow()).map_err(no_copy)?;
        }
        self.tell(ReaderEvent::Checking).map(|()| true)
    }

    /// Shows a row's cells to the survey. A row that is going to be left out decides nothing.
    fn survey_cells<'v, V: Borrow<Value<'v>>>(&mut self, line: u64, value: &impl Fn(usize) -> V) {
        let names = 0..self.options.time_index().unwrap_or(self.options.keys());
        let is_null =
            |at: usize| !self.nulls[at].is_empty() && self.is_null(at, value(at).borrow());
        let is_undated =
            (self.options.time_index()).is_some_and(|at| !value(at).borrow().has_digit());
        let is_left_out = is_undated || names.into_iter().any(is_null);
        if let (Some(at), Some(times)) = (self.options.time_index(), &mut self.times)
            && let Some(text) = text_of(value(at).borrow()).filter(|_| !is_left_out)
        {
            self.survey.take_time(line, text, times);
        }
        for (at, column) in (self.options.keys()..).zip(&mut self.survey.amounts) {
            match text_of(value(at).borrow()) {
                Some(text) if is_left_out => column.take_left_out(text),
                Some(text) if !self.nulls[at].contains(&text) => column.take(line, text),
                _ => {}
            }
        }
    }

    /// Ends the survey, and checks the rows that have waited for that.
    pub(super) fn end_survey(&mut self) -> Result<(), FileReadError> {
        self.settle(ColumnExtent::Whole);
        if self.survey.has_doubt() {
            let (line, doubt) = self.doubt();
            return Err(FileReadError::Line(line, doubt));
        }
        if let Some(SettledSpelling { witness, flag }) = self.survey.dates.swapped() {
            let why = format!(
                "time {} is valid only with day and month swapped, and no row of the file speaks \
                 against that; use {flag}, or correct the row",
                witness.cell
            );
            return Err(FileReadError::Line(witness.line, why));
        }
        self.release()
    }

    /// Whether rows are posted as they arrive. A workbook or an archive is copied first.
    pub(crate) fn is_pipe(&self) -> bool {
        matches!(self.earlier, Earlier::Unknown) && self.detected.encoding.is_some()
    }

    fn settle(&mut self, extent: ColumnExtent) {
        // Spreadsheets write amounts as their locale shows them. Those with decimal commas save
        // CSV with semicolons.
        let is_of_spreadsheet = matches!(self.detected.delimiter, Some(';' | '\t' | '|'))
            || self.detected.format == FileFormat::Xlsx.name();
        (self.survey).settle(extent, !is_of_spreadsheet, self.times.as_mut());
    }

    /// The line of the first doubtful cell, and what each doubt needs.
    fn doubt(&self) -> (u64, String) {
        let mut doubts = Vec::from_iter(self.survey.doubts());
        doubts.sort_by_key(|doubt| doubt.witness.line);
        doubts.dedup_by(|one, other| one.flags == other.flags);
        let texts = doubts.iter().map(|doubt| {
            format!(
                "{} {} can be read in more than one way, unless another row tells which; name {}",
                doubt.what, doubt.witness.cell, doubt.flags
            )
        });
        let line = doubts.first().map_or(1, |doubt| doubt.witness.line);
        (line, Vec::from_iter(texts).join(". Also, "))
    }

    /// Reports the decisions, and checks the rows that have waited for them.
    fn release(&mut self) -> Result<(), FileReadError> {
        while let Some(decision) = self.survey.decisions.pop() {
            self.tell_decision(&decision)?;
        }
        let Some(backlog) = self.backlog.take() else {
            return Ok(());
        };
        let mut rows = backlog.replay().map_err(no_copy)?;
        let current = std::mem::take(&mut self.context);
        let mut values = vec![Value::Missing; self.wanted.len()];
        while let Some((line, context)) = rows.next(&mut values).map_err(no_copy)? {
            self.context = context;
            self.check_row(line, |at| &values[at])?;
        }
        self.context = current;
        Ok(())
    }

    pub(super) fn tell_decision(
        &mut self,
        decision: &SettledSpelling,
    ) -> Result<(), FileReadError> {
        self.tell(ReaderEvent::Decided {
            line: decision.witness.line,
            example: &decision.witness.cell,
            flag: &decision.flag,
        })
    }

    /// The problem of a cell that contradicts its column. Either may be wrong, so a file is refused
    /// even with `--skip-invalid`. A pipe's earlier rows are posted already.
    pub(super) fn contradiction(
        &self,
        line: u64,
        why: String,
    ) -> Result<RowProblem, FileReadError> {
        if self.is_pipe() {
            Ok(RowProblem::Contradiction(why))
        } else {
            Err(FileReadError::Line(line, why))
        }
    }
}

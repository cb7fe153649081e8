//! Lets each column decide how its dates and numbers are spelt. A column starts with all common
//! spellings, and each cell strikes out those that it does not fit.
//!
//! Invariant: a cell is read only if all remaining spellings give it the same value. From the first
//! cell for which they differ, rows wait in the [`HeldRows`] until one spelling is left.

mod amounts;
mod backlog;
mod dates;
mod ranges;

use std::fmt;

pub(crate) use self::amounts::{AmountSurvey, Misread};
pub(crate) use self::backlog::{Context, HeldRows, Posted};
pub(crate) use self::dates::DateSurvey;
use self::ranges::RangeSurvey;
use crate::ImportOptions;
use crate::quote::shown;
use crate::time::Times;

/// A cell that is kept as evidence for a message.
#[derive(Debug, Clone, Default)]
pub(crate) struct Witness {
    pub line: u64,
    /// The quoted value.
    pub cell: String,
}

impl Witness {
    pub(crate) fn new(line: u64, cell: &str) -> Self {
        let cell = shown(cell);
        Self { line, cell }
    }
}

impl fmt::Display for Witness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on line {}", self.cell, self.line)
    }
}

/// A spelling that a column has settled, and the flag that says the same.
pub(crate) struct SettledSpelling {
    pub witness: Witness,
    pub flag: String,
}

/// The first cell of a column that can be read in several ways, and the flags that choose one.
pub(crate) struct AmbiguousCell {
    /// `time` or `value`.
    pub what: &'static str,
    pub witness: Witness,
    pub flags: String,
}

/// How much of a column is known, which tells how much evidence a decision needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnExtent {
    /// The first rows of a file. Only a proof decides, because the rest can be awaited.
    StartOfFile,
    /// The rows of a pipe so far. The rest may take days, so the usual spelling decides too.
    StartOfPipe,
    Whole,
}

/// The surveys of a file's columns.
pub(crate) struct FileSurvey {
    pub dates: DateSurvey,
    pub ranges: RangeSurvey,
    /// One for each meter.
    pub amounts: Vec<AmountSurvey>,
    /// The decisions that are not reported yet.
    pub decisions: Vec<SettledSpelling>,
}

impl FileSurvey {
    pub(crate) fn new(options: &ImportOptions) -> Self {
        let decimal = options
            .readings
            .as_ref()
            .and_then(|readings| readings.decimal);
        Self {
            dates: DateSurvey::new(options.time.as_ref().and_then(|time| time.format.as_ref())),
            ranges: RangeSurvey::default(),
            amounts: vec![AmountSurvey::new(decimal); options.meters()],
            decisions: Vec::new(),
        }
    }

    /// Takes a cell of the time column, and updates how `times` reads the column.
    pub(crate) fn take_time(&mut self, line: u64, text: &str, times: &mut Times<'_>) {
        if times.suffix.is_none() {
            self.ranges.take(line, text);
        }
        self.decisions.extend(self.dates.take(line, text, times));
    }

    /// Decides what can be decided without a proof. `has_plain_points` is whether `1.250` is
    /// usually a plain number in this kind of file.
    pub(crate) fn settle(
        &mut self,
        extent: ColumnExtent,
        has_plain_points: bool,
        times: Option<&mut Times<'_>>,
    ) {
        if let Some(times) = times
            && let Some((suffix, decision)) = self.ranges.settle(extent)
        {
            times.suffix = Some(suffix);
            self.decisions.push(decision);
        }
        if extent != ColumnExtent::StartOfFile {
            (self.amounts.iter_mut()).for_each(|column| column.has_idle_doubt = false);
        }
        let has_comma = || self.amounts.iter().any(|column| column.point() == ',');
        if has_plain_points && extent != ColumnExtent::StartOfFile && !has_comma() {
            self.amounts.iter_mut().for_each(AmountSurvey::assume_plain);
        }
    }

    pub(crate) fn has_doubt(&self) -> bool {
        self.dates.has_doubt()
            || self.ranges.has_doubt()
            || self.amounts.iter().any(AmountSurvey::has_doubt)
    }

    pub(crate) fn doubts(&self) -> impl Iterator<Item = AmbiguousCell> {
        let amounts = self.amounts.iter().filter_map(AmountSurvey::doubt);
        (self.dates.doubt().into_iter().chain(self.ranges.doubt())).chain(amounts)
    }
}

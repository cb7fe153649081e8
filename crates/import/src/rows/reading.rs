//! Turns a row into a reading: an item with a time, amounts, dimensions and a revision.
//!
//! Invariant: the service would accept the reading. An empty amount is an absent meter, as a null
//! is in a post.

use std::borrow::{Borrow, Cow};

use headcount_calendar::parse_time_us;
use headcount_model::{Decimal, REVISION_MAX, check_dimension};

use super::RowValidator;
use crate::options::ColumnRole;
use crate::quote::shown;
use crate::survey::Misread;
use crate::time::{Times, without_format};
use crate::value::Value;
use crate::{
    FileReadError, ImportedReading, NamedColumn, ReaderEvent, ReadingOptions, RowProblem, amount,
};

const NO_VALUES: &str = "has none of the values; --null '' leaves such rows out";
const NO_REVISION: &str = "must be a whole number below 2^63, or a time; one without an offset \
    needs --tz";
const INVALID_REVISION: &str = "must be a whole number below 2^63; --revision N replaces it";
const ROUNDED: &str = "looks like a number that a spreadsheet has rounded; export the column \
    without exponents. If it is exact, add --literal with that text";
const LOST_DIGITS: &str = "is a number so long that its last digits are lost; export the column as \
    text. If it is exact, add --literal with that number";
pub(crate) const NO_DIMENSION: &str = "must have at most 512 bytes, and no character U+0000";

/// The amounts of a row.
#[derive(Default)]
pub(super) struct RowAmounts {
    /// One for each meter, unless it is left out or invalid.
    pub values: Vec<Option<Decimal>>,
    /// The currencies that the amounts show, each with the index of its meter.
    currencies: Vec<(usize, &'static str)>,
    /// Of the first invalid amount.
    problem: Option<RowProblem>,
    /// Whether an invalid amount has digits, and so is no mere word.
    pub is_malformed: bool,
}

impl RowValidator<'_> {
    /// Processes a row whose id, tenant and time are validated. `more` has its values, then its
    /// dimensions, then its revision.
    pub(super) fn reading<'v>(
        &mut self,
        line: u64,
        [id, tenant]: [&str; 2],
        time_ms: Option<i64>,
        options: &ReadingOptions,
        amounts: RowAmounts,
        more: &[impl Borrow<Value<'v>>],
    ) -> Result<(), FileReadError> {
        let revision = match self.revision(options, more.last().map(Borrow::borrow)) {
            Ok(revision) => revision,
            Err(problem) => return self.invalid(line, &problem),
        };
        let values = amounts.values;
        if let Some(problem) = amounts.problem {
            return self.invalid(line, &problem);
        }
        let texts = &more[values.len()..];
        if !values.is_empty() && values.iter().all(Option::is_none) {
            return if self.options.nulls.is_empty() {
                self.invalid(line, &RowProblem::Unusable("the row", NO_VALUES))
            } else {
                self.null()
            };
        }
        let columns = (self.options.keys() + values.len()..).zip(&options.dimensions);
        let mut dimensions = Vec::with_capacity(options.dimensions.len());
        for (text, (at, named)) in texts.iter().zip(columns) {
            match self.dimension(at, text.borrow(), named) {
                Ok(text) => dimensions.push(text),
                Err(problem) => return self.invalid(line, &problem),
            }
        }
        for (text, named) in dimensions.iter().zip(&options.dimensions) {
            self.warn_of_dimension(line, &named.column, text)?;
        }
        self.tell_units(line, tenant, &amounts.currencies)?;
        self.note_valid(line, tenant)?;
        let posted = std::mem::take(&mut self.context.posted);
        let mut reading = ImportedReading {
            id,
            tenant,
            time_ms,
            revision,
            columns: options,
            values: &values,
            dimensions: &dimensions,
            has_exact_names: self.has_exact_names(),
            says_total: self.context.says_total,
        };
        if options.as_posted {
            reading.columns = &posted.columns;
            (reading.values, reading.dimensions) = (&posted.values, &posted.dimensions);
        }
        self.tell(ReaderEvent::Reading { line, reading })
    }

    /// Warns if an export may have changed a dimension.
    fn warn_of_dimension(
        &mut self,
        line: u64,
        column: &str,
        text: &str,
    ) -> Result<(), FileReadError> {
        let Some(kind) = self.warning_of(text) else {
            return Ok(());
        };
        let mut warned = self.warned_dimensions.iter();
        if warned.any(|(earlier, name)| *earlier == kind && name == column) {
            return Ok(());
        }
        self.warned_dimensions.push((kind, column.to_owned()));
        self.tell(ReaderEvent::DimensionWarning {
            line,
            column,
            kind,
            value: text,
        })
    }

    /// Notes the `revision` of a row that has its own, as a post does.
    pub(crate) fn note_revision(&mut self, value: &Value<'_>) {
        let digits = (value.filled()).filter(|bytes| bytes.iter().all(u8::is_ascii_digit));
        let number = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let revision = number.filter(|number| *number <= REVISION_MAX);
        let is_invalid = revision.is_none() && !matches!(value, Value::Null | Value::Missing);
        (self.context.revision, self.context.has_invalid_revision) = (revision, is_invalid);
    }

    /// `last` is the row's last wanted value.
    fn revision(
        &self,
        options: &ReadingOptions,
        last: Option<&Value<'_>>,
    ) -> Result<u64, RowProblem> {
        if let (Some(column), Some(value)) = (&options.revision_column, last) {
            let refused = || problem("revision", column, value, NO_REVISION);
            return revision_of(value, self.times.as_ref()).ok_or_else(refused);
        }
        let is_read = !options.values.is_empty() || options.as_posted;
        match options.revision {
            None if is_read && self.context.has_invalid_revision => {
                Err(RowProblem::Unusable("revision", INVALID_REVISION))
            }
            given => Ok(given.or(self.context.revision).unwrap_or(0)),
        }
    }

    /// Reports the amounts of a row that `--null` skips. They have no say in their columns.
    pub(super) fn tell_left_out<'v>(
        &mut self,
        more: &[impl Borrow<Value<'v>>],
    ) -> Result<Vec<Option<Decimal>>, FileReadError> {
        let mut values = Vec::new();
        for (at, (named, value)) in self.options.value_columns().iter().zip(more).enumerate() {
            let amount = self.amount(at, value.borrow()).ok().flatten();
            values.push(amount.map(|(value, _)| value));
            if let Some((value, _)) = amount {
                let meter = &named.name;
                self.tell(ReaderEvent::LeftOut { meter, value })?;
            }
        }
        Ok(values)
    }

    /// Reads the amounts of a row. `more` is as for [`Self::reading`].
    #[inline]
    pub(super) fn amounts<'v>(
        &mut self,
        line: u64,
        more: &[impl Borrow<Value<'v>>],
    ) -> Result<RowAmounts, FileReadError> {
        let mut amounts = RowAmounts {
            values: vec![None; self.options.meters()],
            ..RowAmounts::default()
        };
        for (at, (named, value)) in self.options.value_columns().iter().zip(more).enumerate() {
            let value = value.borrow();
            let problem = match self.amount(at, value) {
                Ok(None) => None,
                Ok(Some((amount, currency))) => {
                    amounts.values[at] = Some(amount);
                    (amounts.currencies).extend((!currency.is_empty()).then_some((at, currency)));
                    None
                }
                Err(Misread::Cell(why)) => Some(problem("value", &named.column, value, why)),
                Err(Misread::Contradiction(why)) => {
                    let cell = shown(value.filled().unwrap_or_default());
                    Some(self.contradiction(line, format!("value {cell} {why}"))?)
                }
            };
            amounts.is_malformed |= problem.is_some() && value.has_digit();
            if problem.is_some() {
                amounts.problem = amounts.problem.or(problem);
            } else if let Some(decision) = self.survey.amounts[at].untold(value) {
                self.tell_decision(&decision)?;
            }
        }
        Ok(amounts)
    }

    /// The amount of the meter with index `at`, and its currency or `""`; `None` if it is absent.
    fn amount(
        &self,
        at: usize,
        value: &Value<'_>,
    ) -> Result<Option<(Decimal, &'static str)>, Misread> {
        let column = self.options.keys() + at;
        let refused = |why| Err(Misread::Cell(why));
        let text = match value {
            _ if self.is_null(column, value) => return Ok(None),
            Value::Null | Value::Missing | Value::Joined(_) => return Ok(None),
            Value::Time(_) => return refused("is a date or a time; format the column as numbers"),
            Value::Unusable(why) => return refused(why),
            Value::Number(text) | Value::Rounded(text) => {
                let amount = amount::stored(text).map_err(Misread::Cell)?;
                return Ok(Some((amount, "")));
            }
            Value::Text(bytes) => match str::from_utf8(bytes) {
                Ok(text) => text.trim(),
                Err(_) => return refused("is not text; name the file's encoding with --encoding"),
            },
        };
        if text.is_empty() || self.nulls[column].contains(&text) {
            Ok(None)
        } else if amount::is_rounded(text) && !self.options.is_literal(text.as_bytes()) {
            refused(ROUNDED)
        } else {
            self.survey.amounts[at].read(text).map(Some)
        }
    }

    fn dimension<'v>(
        &self,
        at: usize,
        value: &'v Value<'_>,
        column: &NamedColumn,
    ) -> Result<Cow<'v, str>, RowProblem> {
        let refused = |why| problem("dimension", &column.column, value, why);
        let text: Cow<'_, str> = match value.spelt().map_err(refused)? {
            _ if self.is_null(at, value) => "".into(),
            Cow::Borrowed(bytes)
                if matches!(value, Value::Rounded(_)) && !self.options.is_literal(bytes) =>
            {
                return Err(refused(LOST_DIGITS));
            }
            Cow::Borrowed(bytes) => str::from_utf8(bytes).map_err(|_| self.not_text())?.into(),
            Cow::Owned(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
        };
        check_dimension(&text).map_err(|_| refused(NO_DIMENSION))?;
        self.refuse_suspect(ColumnRole::Dimension, &text)
            .map(|()| text)
    }
}

fn revision_of(value: &Value<'_>, times: Option<&Times<'_>>) -> Option<u64> {
    let zone = times.and_then(|times| times.zone);
    if let Value::Time(moment) = value {
        return moment.microseconds(zone);
    }
    let text = value.spelt().ok()?;
    let text = str::from_utf8(&text).ok()?.trim();
    // A number with a fraction could be a version or a Unix time.
    if text.parse::<f64>().is_ok() {
        let whole = text.strip_suffix(".0").unwrap_or(text);
        return whole
            .parse()
            .ok()
            .filter(|revision| *revision <= REVISION_MAX);
    }
    parse_time_us(text, zone).ok().or_else(|| {
        let by_format = times.and_then(|times| times.format.as_ref()?.read(text).ok());
        by_format.or(without_format(text).ok())?.microseconds(zone)
    })
}

fn problem(what: &'static str, column: &str, value: &Value<'_>, why: &'static str) -> RowProblem {
    let text = value.spelt().ok().filter(|text| !text.is_empty());
    let text = text.map(|text| shown(text) + " ").unwrap_or_default();
    RowProblem::Cell(what, format!("{text}of {}", shown(column)), why)
}

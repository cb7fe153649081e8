//! Turns a row into a reading: an item with a time, amounts, dimensions and a revision.
//!
//! Invariant: the service would accept the reading. If `--null` omits one value, the row's other
//! values still count.

use std::borrow::{Borrow, Cow};

use headcount_calendar::parse_time_us;
use headcount_model::{Decimal, REVISION_MAX, check_dimension};

use super::Rows;
use super::last_row::RunningSum;
use crate::quote::shown;
use crate::time::without_format;
use crate::value::Value;
use crate::{
    Event, NamedColumn, Problem, ReadError, Reading, ReadingOptions, TimeOptions, Warning, amount,
};

const NO_VALUE: &str = "is empty, null or missing; --null COLUMN= leaves such values out";
const NO_VALUES: &str = "has none of the values; --null '' leaves such rows out";
const NO_REVISION: &str = "must be a whole number below 2^63, or a time; one without an offset \
    needs --tz";
pub(crate) const NO_DIMENSION: &str = "must have at most 512 bytes, and no character U+0000";

impl Rows<'_> {
    /// Processes a row whose id, tenant and time are validated. `more` has its values, then its
    /// dimensions, then its revision.
    pub(crate) fn reading<'v>(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
        time_ms: Option<i64>,
        options: &ReadingOptions,
        more: &[impl Borrow<Value<'v>>],
    ) -> Result<(), ReadError> {
        let revision = match self.revision(options, more.last().map(Borrow::borrow)) {
            Ok(revision) => revision,
            Err(problem) => return self.invalid(line, &problem),
        };
        let (amounts, texts) = more.split_at(options.values.len());
        let mut values = Vec::with_capacity(amounts.len());
        for (at, value) in amounts.iter().enumerate() {
            match self.amount(line, at, value.borrow(), options.decimal)? {
                Ok(amount) => values.push(amount),
                Err(why) => {
                    let problem = problem("value", &options.values[at].column, value.borrow(), why);
                    return self.invalid(line, &problem);
                }
            }
        }
        if !values.is_empty() && values.iter().all(Option::is_none) {
            return if self.options.nulls.is_empty() {
                self.invalid(line, &Problem::Unusable("the row", NO_VALUES))
            } else {
                self.null()
            };
        }
        let columns = (self.options.keys() + amounts.len()..).zip(&options.dimensions);
        let dimensions = texts.iter().zip(columns);
        let dimensions =
            dimensions.map(|(text, (at, named))| self.dimension(at, text.borrow(), named));
        let dimensions = match dimensions.collect::<Result<Vec<_>, _>>() {
            Ok(dimensions) => dimensions,
            Err(problem) => return self.invalid(line, &problem),
        };
        for text in [id, tenant] {
            self.warn_of_label(line, text.as_bytes())?;
        }
        for ((text, value), named) in dimensions.iter().zip(texts).zip(&options.dimensions) {
            self.warn_of_dimension(line, &named.column, value.borrow(), text)?;
        }
        self.note_valid(line, tenant)?;
        for (sum, value) in self.sums.iter_mut().zip(&values) {
            sum.push(line, value.unwrap_or_default());
        }
        let posted = std::mem::take(&mut self.posted);
        let mut reading = Reading {
            id,
            tenant,
            time_ms,
            revision,
            columns: options,
            values: &values,
            dimensions: &dimensions,
        };
        if options.as_posted {
            reading.columns = &posted.columns;
            (reading.values, reading.dimensions) = (&posted.values, &posted.dimensions);
        }
        self.tell(Event::Reading { line, reading })
    }

    /// Warns if a cell of a reading looks like the label of subtotals.
    pub(crate) fn warn_of_label(&mut self, line: u64, cell: &[u8]) -> Result<(), ReadError> {
        let kind = str::from_utf8(cell).ok().and_then(Warning::of_label);
        kind.map_or(Ok(()), |kind| self.warn(line, kind, cell))
    }

    /// Warns if an export may have changed a dimension. `text` is what is loaded for `value`.
    fn warn_of_dimension(
        &mut self,
        line: u64,
        column: &str,
        value: &Value<'_>,
        text: &str,
    ) -> Result<(), ReadError> {
        // A subtotal concerns the whole row, whichever column has its label.
        if let Some(kind) = Warning::of_label(text) {
            return self.warn(line, kind, text.as_bytes());
        }
        let kind = match value {
            Value::Rounded(_) if !text.is_empty() => Some(Warning::LostDigits),
            _ => Warning::of(text).or_else(|| self.altered(text)),
        };
        let Some(kind) = kind else { return Ok(()) };
        let mut warned = self.warned_dimensions.iter();
        if warned.any(|(earlier, name)| *earlier == kind && name == column) {
            return Ok(());
        }
        self.warned_dimensions.push((kind, column.to_owned()));
        self.tell(Event::DimensionWarning {
            line,
            column,
            kind,
            value: text,
        })
    }

    /// `last` is the row's last wanted value.
    fn revision(&self, options: &ReadingOptions, last: Option<&Value<'_>>) -> Result<u64, Problem> {
        if let (Some(column), Some(value)) = (&options.revision_column, last) {
            let refused = || problem("revision", column, value, NO_REVISION);
            return revision_of(value, self.options.time.as_ref()).ok_or_else(refused);
        }
        match (options.revision, self.own_revision) {
            (None, Err(why)) if !options.values.is_empty() || options.as_posted => {
                Err(Problem::Unusable("revision", why))
            }
            (given, own) => Ok(given.or(own.unwrap_or_default()).unwrap_or(0)),
        }
    }

    /// Reports the amounts of a row that `--null` skips. `more` is as for [`Self::reading`].
    pub(crate) fn tell_left_out<'v>(
        &mut self,
        line: u64,
        more: &[impl Borrow<Value<'v>>],
    ) -> Result<(), ReadError> {
        let Some(options) = &self.options.readings else {
            return Ok(());
        };
        for (at, (named, value)) in options.values.iter().zip(more).enumerate() {
            if let Ok(Some(value)) = self.amount(line, at, value.borrow(), options.decimal)? {
                let meter = &named.name;
                self.tell(Event::LeftOut { meter, value })?;
            }
        }
        Ok(())
    }

    /// The amount of the meter with index `at`, or why there is none.
    fn amount(
        &mut self,
        line: u64,
        at: usize,
        value: &Value<'_>,
        point: Option<char>,
    ) -> Result<Result<Option<Decimal>, &'static str>, ReadError> {
        let column = self.options.keys() + at;
        let text = match value {
            _ if self.is_null(column, value) => return Ok(Ok(None)),
            Value::Null | Value::Missing if self.is_cloud_event => return Ok(Ok(None)),
            Value::Null | Value::Missing | Value::Joined(_) => return Ok(Err(NO_VALUE)),
            Value::Time(_) => return Ok(Err("is a date or a time; format the column as numbers")),
            Value::Unusable(why) => return Ok(Err(why)),
            Value::Number(text) | Value::Rounded(text) => return Ok(amount::stored(text).map(Some)),
            Value::Text(bytes) => match str::from_utf8(bytes) {
                Ok(text) => text.trim(),
                Err(_) => return Ok(Err("is not text; name the file's encoding with --encoding")),
            },
        };
        if self.nulls[column].contains(&text) {
            return Ok(Ok(None));
        }
        let (amount, currency) = match amount::written(text, point) {
            Err(_) if text.is_empty() => return Ok(Err(NO_VALUE)),
            Err(why) => return Ok(Err(why)),
            Ok(read) => read,
        };
        let spelling = &mut self.spellings[at];
        if point.is_none() && !spelling.has_point && text.contains('.') {
            spelling.has_point = !amount::is_ambiguous(text);
            (spelling.ambiguous).get_or_insert_with(|| (line, text.to_owned()));
        }
        if spelling.currency.is_empty() {
            spelling.currency.push_str(currency);
        } else if !currency.is_empty() && spelling.currency != currency {
            self.warn(line, Warning::Currencies, text.as_bytes())?;
        }
        if text.contains("E+") {
            self.warn(line, Warning::RoundedAmount, text.as_bytes())?;
        }
        Ok(Ok(Some(amount)))
    }

    fn dimension<'v>(
        &self,
        at: usize,
        value: &'v Value<'_>,
        column: &NamedColumn,
    ) -> Result<Cow<'v, str>, Problem> {
        let refused = |why| problem("dimension", &column.column, value, why);
        let text: Cow<'_, str> = match value.spelt().map_err(refused)? {
            _ if self.is_null(at, value) => "".into(),
            Cow::Borrowed(bytes) => str::from_utf8(bytes).map_err(|_| self.not_text())?.into(),
            Cow::Owned(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
        };
        check_dimension(&text).map_err(|_| refused(NO_DIMENSION))?;
        Ok(text)
    }

    /// Warns of a last row that is the sum of the others, unless a label has caused a warning.
    pub(crate) fn check_last_row(&mut self) -> Result<(), ReadError> {
        match self.sums.iter().find_map(RunningSum::total) {
            Some((line, total)) if !self.warned.contains(&Warning::Subtotal) => {
                self.warn(line, Warning::SumOfRows, total.to_string().as_bytes())
            }
            _ => Ok(()),
        }
    }

    /// Warns of an amount column in which every point could be a thousands separator.
    pub(crate) fn check_points(&mut self) -> Result<(), ReadError> {
        let doubtful = self.spellings.iter().filter(|spelling| !spelling.has_point);
        match doubtful
            .filter_map(|spelling| spelling.ambiguous.clone())
            .min()
        {
            Some((line, text)) => self.warn(line, Warning::Point, text.as_bytes()),
            None => Ok(()),
        }
    }
}

fn revision_of(value: &Value<'_>, times: Option<&TimeOptions>) -> Option<u64> {
    let zone = times.and_then(|times| times.zone.as_ref());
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

fn problem(what: &'static str, column: &str, value: &Value<'_>, why: &'static str) -> Problem {
    let text = value.spelt().ok().filter(|text| !text.is_empty());
    let text = text.map(|text| shown(text) + " ").unwrap_or_default();
    Problem::Cell(what, format!("{text}of {}", shown(column)), why)
}

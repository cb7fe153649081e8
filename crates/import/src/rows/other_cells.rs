//! Reads what a row that is to be voided shows in cells that no flag selects.
//!
//! Invariant: only a void reads these cells, so no load's ids depend on them. A cell that can't be
//! read never makes a row invalid.

use std::borrow::Cow;

use headcount_calendar::{Numbers, parse_instant_ms};
use headcount_model::{Decimal, csv_unescaped};

use super::RowValidator;
use crate::options::ColumnRole;
use crate::time::without_format;
use crate::value::Value;
use crate::{FileReadError, ReaderEvent, RowProblem, Shown, ShownTime};

const MAY_BE_ESCAPED: &str = "has an apostrophe that a CSV export may have added for \
    spreadsheets. Void an unchanged export, or write the rows as NDJSON, which escapes nothing";

fn text_of(value: &Value<'_>) -> Option<String> {
    let text = String::from_utf8(value.spelt().ok()?.into_owned()).ok()?;
    (!text.is_empty()).then_some(text)
}

pub(crate) fn amount_of(value: &Value<'_>) -> Option<Decimal> {
    Decimal::value(&text_of(value)?).ok()
}

fn time_of(value: &Value<'_>) -> Option<i64> {
    let moment = match value {
        Value::Time(moment) => *moment,
        _ => {
            let text = text_of(value)?;
            match parse_instant_ms(text.trim(), Numbers::Json, None) {
                Ok(ms) => return Some(ms),
                Err(_) => without_format(text.trim()).ok()?,
            }
        }
    };
    i64::try_from(moment.microseconds(None)? / 1_000).ok()
}

impl RowValidator<'_> {
    /// Whether the rows' further cells matter. An id that is made of its row proves them already.
    #[inline]
    pub(crate) fn reads_shown(&self) -> bool {
        self.options.for_void && !self.options.has_id_from_row()
    }

    /// Notes what the next row shows. `field` returns the cell or the field with a name.
    pub(crate) fn note_shown<'v>(&mut self, field: impl Fn(&str, ColumnRole) -> Value<'v>) {
        self.context.shown = Shown::default();
        let time_in = |name: &str| time_of(&field(name, ColumnRole::Time)).map(ShownTime::At);
        if self.options.readings.is_none() {
            self.context.shown.time =
                (self.unused_times.as_deref().and_then(time_in)).unwrap_or_default();
            return;
        }
        let time = time_in("time").unwrap_or_default();
        let revision = text_of(&field("revision", ColumnRole::Dimension));
        let revision = revision.and_then(|text| text.parse().ok());
        let meter = text_of(&field("meter", ColumnRole::Dimension)).map(|meter| {
            let unescaped = self.unescaped("meter", &meter).map(Cow::into_owned);
            let meter = unescaped.unwrap_or_else(|_| meter.to_string());
            // Only an export of readings has revisions. In the others, `value` is no single amount.
            (
                meter,
                revision.and_then(|_| amount_of(&field("value", ColumnRole::Amount))),
            )
        });
        self.context.shown = Shown {
            time,
            revision,
            amounts: meter.into_iter().collect(),
        };
    }

    /// Sends what the current row shows.
    pub(crate) fn tell_shown(&mut self) -> Result<(), FileReadError> {
        let mut shown = std::mem::take(&mut self.context.shown);
        let has_times = self.options.readings.is_none() && self.unused_times.is_some();
        if has_times && shown.time == ShownTime::Absent {
            shown.time = ShownTime::Unread;
        }
        self.tell(ReaderEvent::Shown(&shown))
    }

    /// The name that a table's `cell` stands for. A void is permanent, so it refuses a doubtful
    /// one.
    pub(crate) fn unescaped<'t>(
        &self,
        what: &'static str,
        cell: &'t str,
    ) -> Result<Cow<'t, str>, RowProblem> {
        let Some(name) = csv_unescaped(cell).filter(|_| self.is_text_table()) else {
            return Ok(cell.into());
        };
        if self.is_own_export {
            Ok(name.into())
        } else if !self.reads_shown() {
            Ok(cell.into())
        } else {
            Err(RowProblem::Cell(
                what,
                crate::quote::shown(cell),
                MAY_BE_ESCAPED,
            ))
        }
    }
}

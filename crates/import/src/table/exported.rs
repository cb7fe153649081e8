//! Reads a row of `headcount readings --format csv`.
//!
//! Invariant: the row is the reading that was listed, in one of its meters.

use std::borrow::Cow;

use crate::RowProblem;
use crate::json::posted;
use crate::options::ColumnRole;
use crate::rows::{EXPORTED_COLUMNS, RowValidator};
use crate::survey::Posted;
use crate::value::Value;

/// Notes the value and the dimensions of an exported row. `cell` returns a column's value.
pub(super) fn note_row<'v>(
    cell: impl Fn(usize, ColumnRole) -> Value<'v>,
    rows: &mut RowValidator<'_>,
) -> Result<(), RowProblem> {
    let text = |name: &'static str| {
        let at = EXPORTED_COLUMNS.iter().position(|column| *column == name);
        let value = cell(at.unwrap_or_default(), ColumnRole::Dimension);
        let bytes = value
            .spelt()
            .map_err(|why| RowProblem::Unusable(name, why))?;
        let text = str::from_utf8(&bytes).map_err(|_| rows.not_text())?;
        rows.unescaped(name, text).map(Cow::into_owned)
    };
    if text("id")?.is_empty() {
        return Err(RowProblem::Unusable("the reading", posted::NO_ID));
    }
    let posted = Posted::of_cells(&text("meter")?, &text("value")?, &text("dimensions")?)?;
    let revision = text("revision")?;
    rows.context.posted = posted;
    rows.note_revision(&Value::Text(revision.as_bytes().into()));
    Ok(())
}

//! Reads a row of `headcount readings --format csv`.
//!
//! Invariant: the row is the reading that was listed, in one of its meters.

use std::borrow::Cow;

use crate::Problem;
use crate::json::posted;
use crate::options::Role;
use crate::rows::{EXPORTED_COLUMNS, Rows};
use crate::survey::Posted;
use crate::value::Value;

/// Notes the value and the dimensions of an exported row. `cell` returns a column's value.
pub(super) fn note_row<'v>(
    cell: impl Fn(usize, Role) -> Value<'v>,
    rows: &mut Rows<'_>,
) -> Result<(), Problem> {
    let text = |name: &'static str| {
        let at = EXPORTED_COLUMNS.iter().position(|column| *column == name);
        let value = cell(at.unwrap_or_default(), Role::Dimension);
        let bytes = value.spelt().map_err(|why| Problem::Unusable(name, why))?;
        let text = str::from_utf8(&bytes).map_err(|_| rows.not_text())?;
        rows.unescaped(name, text).map(Cow::into_owned)
    };
    if text("id")?.is_empty() {
        return Err(Problem::Unusable("the reading", posted::NO_ID));
    }
    let posted = Posted::of_cells(&text("meter")?, &text("value")?, &text("dimensions")?)?;
    let revision = text("revision")?;
    rows.context.posted = posted;
    rows.note_revision(&Value::Text(revision.as_bytes().into()));
    Ok(())
}

//! Extracts the values, the dimensions and the hash of a reading from a JSON row.
//!
//! Invariant: a row may lack a value or a dimension, but a name that no row has is reported.

use std::borrow::Cow;

use serde_json::value::RawValue;

use super::object::{self, ObjectMembers, find, members, objects, only_array, paths};
use super::wanted::missing;
use crate::options::ColumnRole;
use crate::row_id::Cells;
use crate::rows::RowValidator;
use crate::value::Value;
use crate::{FileReadError, ReaderEvent, RowProblem};

/// Maximum depth of a row that is hashed.
const DEPTH_MAX: usize = 32;

/// Tracks which value and dimension fields occur in a file's rows.
#[derive(Default)]
pub(super) struct More {
    /// For each field, whether any row had it.
    seen: Vec<bool>,
    /// For each field that the first row lacks: its index, the line, and the error if all rows do.
    unseen: Option<Vec<(usize, u64, String)>>,
    /// The field of currencies that no flag selects.
    currency: Option<String>,
}

impl More {
    /// The values, then the dimensions of a row.
    pub(super) fn find<'v, 'r: 'v>(
        &mut self,
        object: &ObjectMembers<'v>,
        rows: &RowValidator<'r>,
    ) -> Vec<Value<'v>> {
        let keys = rows.options.keys();
        let path = rows.path;
        self.seen.resize(rows.wanted.len() - keys, false);
        let values = (keys..).zip(&mut self.seen).map(|(at, seen)| {
            let value = match find(object, rows.wanted[at], rows.options.role(at)) {
                Value::Missing => path.value(rows.wanted[at]),
                found => found,
            };
            *seen |= !matches!(value, Value::Missing);
            value
        });
        values.collect()
    }

    /// Returns a problem if no row so far has had any of the value fields.
    pub(super) fn check(
        &mut self,
        line: u64,
        object: &ObjectMembers<'_>,
        rows: &RowValidator<'_>,
    ) -> Option<RowProblem> {
        let why = |at: usize| missing(rows.wanted[rows.options.keys() + at], object, rows);
        self.unseen.get_or_insert_with(|| {
            let unseen = (0..self.seen.len()).filter(|at| !self.seen[*at]);
            unseen.map(|at| (at, line, why(at))).collect()
        });
        let values = &self.seen[..rows.options.meters()];
        let has_none = !values.is_empty() && !values.contains(&true);
        (has_none && rows.options.nulls.is_empty()).then(|| RowProblem::NoField(why(0)))
    }

    /// Notes the row's currency. Listing all fields is slow, so the word must be there first.
    pub(super) fn note_currency(
        &mut self,
        object: &ObjectMembers<'_>,
        rows: &mut RowValidator<'_>,
    ) {
        let has_word = |text: &[u8]| {
            text.windows(8)
                .any(|it| it.eq_ignore_ascii_case(b"currency"))
        };
        let is_candidate = |(name, json): &(Cow<'_, [u8]>, &str)| {
            has_word(name) || json.starts_with('{') && has_word(json.as_bytes())
        };
        if self.currency.is_none() && rows.options.meters() > 0 && object.iter().any(is_candidate) {
            let mut names = Vec::from_iter(paths(object).into_iter().map(|(name, _)| name));
            self.currency = rows.currency_column(&names).map(|at| names.swap_remove(at));
        }
        if let Some(name) = &self.currency {
            rows.note_currency(&find(object, name, ColumnRole::Dimension));
        }
    }

    pub(super) fn finish(self, rows: &mut RowValidator<'_>) -> Result<(), FileReadError> {
        for (at, line, why) in self.unseen.iter().flatten() {
            if !self.seen[*at] {
                let line = *line;
                let name = rows.wanted[rows.options.keys() + at];
                rows.tell(ReaderEvent::NoField { line, name, why })?;
            }
        }
        Ok(())
    }
}

/// Hashes the flattened fields of a row for `--id-from-row`.
pub(super) fn hash(
    line: u64,
    object: &ObjectMembers<'_>,
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let may_be_around = rows.options.time.is_none() && rows.context.element.is_none();
    let array = only_array(object).filter(|_| may_be_around && !rows.context.is_cloud_event);
    if array.is_some_and(|array| objects(array).next().is_some()) {
        let why = "this may be a row, or have the rows in its array; add the --time-column of the \
                   load, which tells";
        return Err(FileReadError::Line(line, why.to_owned()));
    }
    let mut cells = Cells::default();
    for (name, json) in object {
        add(name, json, 1, &mut cells);
    }
    rows.hash_row(cells);
    Ok(())
}

fn add(path: &[u8], json: &str, depth: usize, cells: &mut Cells) {
    let mut add_inner = |name: &[u8], json: &str| {
        if cells.has_room(path.len()) {
            add(&[path, b".", name].concat(), json, depth + 1, cells);
        }
    };
    match json.as_bytes().first() {
        Some(b'{' | b'[') if depth >= DEPTH_MAX => {
            cells.fault = Some("can't be made of a row that is nested more than 32 deep");
        }
        Some(b'{') => {
            for (name, json) in members(json).unwrap_or_default() {
                add_inner(&name, json);
            }
        }
        Some(b'[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
            for (number, element) in (1_u32..).zip(elements) {
                add_inner(number.to_string().as_bytes(), element.get());
            }
        }
        Some(b'"' | b'n') => cells.add(path, &object::of_role(json, ColumnRole::Id)),
        _ => cells.add(path, &Value::Text(json.as_bytes().into())),
    }
}

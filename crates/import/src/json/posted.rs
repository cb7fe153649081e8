//! Reads rows in the body format of `POST /readings`, as `headcount readings` writes them.
//!
//! Invariant: no part of a row is dropped or guessed. An unknown field, a missing id or a missing
//! time makes the row invalid.

use std::borrow::Cow;

use headcount_model::{
    DIMENSIONS_MAX, Decimal, DecimalError, VALUES_MAX, check_dimension, check_meter_name, is_mark,
};

use super::object::{ObjectMembers, find, members, of_role};
use crate::amount::TOO_LARGE;
use crate::options::ColumnRole;
use crate::quote::shown;
use crate::rows::RowValidator;
use crate::rows::{NO_DIMENSION, amount_of};
use crate::survey::Posted;
use crate::value::Value;
use crate::{FileReadError, NamedColumn, RowProblem};

const FIELDS: [&str; 6] = ["tenant", "id", "time", "values", "dimensions", "revision"];

const UNKNOWN: &str = "is unknown: a reading has tenant, id, time, values, dimensions and \
    revision. For other JSON, name its amounts with --value-column, or its items with --id-column";
pub(crate) const NO_ID: &str = "has no id, so it would count again if it were posted again; an \
    export lacks the ids that its service keeps only as hashes. Load such readings from their \
    source";
const NO_NAME: &str = "needs a name of 1 to 64 bytes, without control characters and any of ,:/=";
const NO_NUMBER: &str = "must be a number like 820, \"-0.0125\" or 1.5e3";
const TWICE: &str = "occurs more than once";

/// Whether a row looks like a posted reading: it has a `values` object.
pub(super) fn has_values(object: &ObjectMembers<'_>) -> bool {
    (object.iter()).any(|(name, json)| **name == *b"values" && json.starts_with('{'))
}

/// The meters in a row's `values` object, each with its amount if that is valid.
pub(super) fn shown_amounts(object: &ObjectMembers<'_>) -> Vec<(String, Option<Decimal>)> {
    let values = object.iter().filter(|(name, _)| **name == *b"values");
    let amounts = values.filter_map(|(_, json)| present("values", json).ok());
    let shown = amounts.flatten().map(|(meter, json)| {
        let meter = String::from_utf8_lossy(&meter).into_owned();
        (meter, amount_of(&of_role(json, ColumnRole::Amount)))
    });
    shown.collect()
}

/// Processes a row. `keys` are its id, its tenant unless `--tenant` is set, and its time.
pub(super) fn take(
    line: u64,
    object: &ObjectMembers<'_>,
    keys: &[Value<'_>],
    rows: &mut RowValidator<'_>,
) -> Result<(), FileReadError> {
    let lacking = keys.iter().position(Value::is_empty);
    rows.context.posted = match (parse(object), lacking.map(|at| rows.options.role(at))) {
        (Ok(posted), None) => posted,
        (Err(problem), _) => return rows.invalid(line, &problem),
        (_, Some(role)) => {
            let why = match role {
                ColumnRole::Id => NO_ID,
                ColumnRole::Tenant => "has no tenant; name one with --tenant",
                _ => "has no time, and no reading of a file is dated by the clock",
            };
            return rows.invalid(line, &RowProblem::Unusable("the reading", why));
        }
    };
    rows.note_revision(&find(object, "revision", ColumnRole::Id));
    rows.row(line, |at| &keys[at])
}

fn parse(object: &ObjectMembers<'_>) -> Result<Posted, RowProblem> {
    let mut posted = Posted::default();
    for (at, (name, json)) in object.iter().enumerate() {
        match &**name {
            name if !FIELDS.iter().any(|field| field.as_bytes() == name) => {
                return Err(RowProblem::Cell("field", shown(name), UNKNOWN));
            }
            _ if object[..at].iter().any(|(earlier, _)| earlier == name) => {
                return Err(RowProblem::Cell("field", shown(name), TWICE));
            }
            b"values" => posted.add_values(json)?,
            b"dimensions" => posted.add_dimensions(json)?,
            _ => {}
        }
    }
    if posted.values.is_empty() {
        Err(RowProblem::Unusable("the reading", "has no values"))
    } else {
        Ok(posted)
    }
}

impl Posted {
    /// The reading in the cells of a CSV export, which has a row for each meter.
    pub(crate) fn of_cells(meter: &str, value: &str, dimensions: &str) -> Result<Self, RowProblem> {
        let mut posted = Self::default();
        posted.add_value(meter.as_bytes(), &Value::Text(value.as_bytes().into()))?;
        if !dimensions.is_empty() {
            posted.add_dimensions(dimensions)?;
        }
        Ok(posted)
    }

    fn add_values(&mut self, json: &str) -> Result<(), RowProblem> {
        present("values", json)?
            .try_for_each(|(name, json)| self.add_value(&name, &of_role(json, ColumnRole::Amount)))
    }

    fn add_value(&mut self, meter: &[u8], value: &Value<'_>) -> Result<(), RowProblem> {
        let refused = |why| RowProblem::Cell("value", format!("of {}", shown(meter)), why);
        let text = value.spelt().map_err(|_| refused(NO_NUMBER))?;
        let amount = match Decimal::value(&String::from_utf8_lossy(&text)) {
            Ok(amount) => amount,
            Err(DecimalError::Form) => return Err(refused(NO_NUMBER)),
            Err(DecimalError::TooLarge(_)) => return Err(refused(TOO_LARGE)),
        };
        if self.values.len() == VALUES_MAX {
            return Err(refused("is beyond the 16 that a reading may have"));
        }
        add_name(&mut self.columns.values, meter).map_err(refused)?;
        self.values.push(Some(amount));
        Ok(())
    }

    fn add_dimensions(&mut self, json: &str) -> Result<(), RowProblem> {
        let filled = present("dimensions", json)?.filter(|(_, json)| *json != "\"\"");
        let mut own = 0;
        for (name, json) in filled {
            let refused = |why| RowProblem::Cell("dimension", shown(&name), why);
            let value = of_role(json, ColumnRole::Dimension);
            let text = value.spelt();
            let text = text.map_err(|_| refused("must be a string, an integer or a boolean"))?;
            let text = String::from_utf8_lossy(&text).into_owned();
            check_dimension(&text).map_err(|_| refused(NO_DIMENSION))?;
            own += usize::from(!str::from_utf8(&name).is_ok_and(is_mark));
            if own > DIMENSIONS_MAX {
                return Err(refused("is beyond the 8 that a reading may have"));
            }
            add_name(&mut self.columns.dimensions, &name).map_err(refused)?;
            self.dimensions.push(text.into());
        }
        Ok(())
    }
}

/// The non-null members of a field's object. Null counts as an empty object, and so does `[]`,
/// as PHP writes an empty map.
fn present<'j>(
    field: &'static str,
    json: &'j str,
) -> Result<impl Iterator<Item = (Cow<'j, [u8]>, &'j str)>, RowProblem> {
    let is_empty_array = (json.strip_prefix('[')).is_some_and(|rest| rest.trim_start() == "]");
    let all = members(if json == "null" || is_empty_array {
        "{}"
    } else {
        json
    });
    let all = all.map_err(|_| RowProblem::Unusable(field, "must be an object"))?;
    Ok(all.into_iter().filter(|(_, json)| *json != "null"))
}

fn add_name(columns: &mut Vec<NamedColumn>, name: &[u8]) -> Result<(), &'static str> {
    let name = String::from_utf8_lossy(name).into_owned();
    check_meter_name(&name).map_err(|_| NO_NAME)?;
    if columns.iter().any(|column| column.name == name) {
        return Err(TWICE);
    }
    let column = String::new();
    columns.push(NamedColumn { name, column });
    Ok(())
}

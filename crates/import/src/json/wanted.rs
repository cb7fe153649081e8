//! Whether a JSON object has the wanted fields, and what to say if it lacks one.
//!
//! Invariant: a partition column in the file's path can replace a missing field. No command is
//! suggested that would take an object with rows inside for one row.

use super::nested::{JsonKind, Nested, find_nested};
use super::object::{ObjectMembers, find, objects, only_array, paths};
use crate::columns::names_of;
use crate::hint;
use crate::quote::{listed, shown};
use crate::rows::RowValidator;

/// Whether the object or the file's path supplies the wanted value `index`.
fn has(object: &ObjectMembers<'_>, index: usize, rows: &RowValidator<'_>) -> bool {
    let role = rows.options.role(index);
    let is_filled = |name: &str| find(object, name, role).filled().is_some();
    let mut names = names_of(index, is_filled, rows).into_iter();
    names.all(|name| is_filled(name) || rows.path.has(name))
}

pub(super) fn is_row(object: &ObjectMembers<'_>, rows: &RowValidator<'_>) -> bool {
    (0..rows.options.keys()).all(|index| has(object, index, rows))
}

fn names(object: &ObjectMembers<'_>) -> Vec<String> {
    paths(object).into_iter().map(|(path, _)| path).collect()
}

pub(super) fn missing(path: &str, object: &ObjectMembers<'_>, rows: &RowValidator<'_>) -> String {
    let own = names(object);
    let nested = find_nested(object, rows);
    if nested.is_empty() || is_row(object, rows) {
        return hint::missing("the row has no field", path, &own, rows);
    }
    if let [
        Nested {
            path: name,
            kind: JsonKind::Array,
        },
    ] = &nested[..]
        && rows.context.element.is_none()
        && own.contains(name)
        && !own.iter().any(|name| rows.is_wanted(name))
        && let Some(first) = only_array(object).and_then(|array| objects(array).next())
        && let Some(lacking) = (0..rows.options.keys()).find(|&index| !has(&first, index, rows))
        && find_nested(&first, rows).is_empty()
    {
        let opening = format!("the row, with its array {}, has no field", shown(name));
        return hint::missing_inside(&opening, rows.wanted[lacking], &names(&first), &own, rows);
    }
    format!(
        "{}; the object around them has no field {path}, but {}. Name its fields with flags only \
         if the whole object is one row",
        extraction(&nested),
        listed(&own)
    )
}

/// How to get at the rows in these places.
fn extraction(nested: &[Nested]) -> String {
    const JQ: &str = "(before 1.7, jq rounds long numbers)";
    let [Nested { path, kind }] = nested else {
        let paths = Vec::from_iter(nested.iter().map(|place| place.path.clone()));
        return format!(
            "if the rows are in {}, take them out of each first {JQ}",
            listed(&paths)
        );
    };
    match kind {
        JsonKind::Array => {
            format!(
                "if the rows are in the array {}, take them out first {JQ}",
                shown(path)
            )
        }
        JsonKind::Keyed if path.is_empty() => format!(
            "if the rows are the values of this object, write them as an array, as with PHP's \
             array_values() or jq '[.[]]' {JQ}"
        ),
        JsonKind::Keyed => format!(
            "if the rows are the values of the object {}, write them as an array, as with PHP's \
             array_values() or jq {JQ}",
            shown(path)
        ),
        JsonKind::Columns => {
            "if the fields are columns of numbered values, write one object per row, \
                          as with orient=\"records\" in pandas"
                .to_owned()
        }
    }
}

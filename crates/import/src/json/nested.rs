//! Finds the places inside a JSON object that may hold rows of their own.
//!
//! Invariant: the result only shapes advice. Flags that are guessed for such an object would load
//! one row in place of many, so in doubt a place is reported.

use std::collections::HashSet;

use super::object::{ObjectMembers, is_numbered, members, objects, paths};
use crate::hint::{is_likely_id, is_usual_name};
use crate::rows::RowValidator;

/// Maximum depth of the objects that are searched.
const DEPTH_MAX: usize = 4;

const COLLECTIONS: [&str; 6] = ["data", "rows", "items", "records", "results", "events"];

/// A place that may hold rows.
pub(super) struct Nested {
    /// The dotted path; empty for the object itself.
    pub path: String,
    pub kind: JsonKind,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum JsonKind {
    Array,
    /// An object with a row under each name, as PHP writes an array with gaps.
    Keyed,
    /// An object of columns whose cells are named by row numbers, as pandas writes a table.
    Columns,
}

pub(super) fn find_nested(object: &ObjectMembers<'_>, rows: &RowValidator<'_>) -> Vec<Nested> {
    let mut found = Vec::new();
    let is_column = |json| members(json).is_ok_and(|cells| is_numbered(&cells));
    if !object.is_empty() && object.iter().all(|(_, json)| is_column(json)) && !is_numbered(object)
    {
        let has_cells = |json| members(json).is_ok_and(|cells| !cells[0].1.starts_with('{'));
        if has_cells(object[0].1) {
            let path = String::new();
            let kind = JsonKind::Columns;
            return vec![Nested { path, kind }];
        }
    }
    search(object, "", 0, rows, &mut found);
    found
}

fn search(
    object: &ObjectMembers<'_>,
    path: &str,
    depth: usize,
    rows: &RowValidator<'_>,
    found: &mut Vec<Nested>,
) {
    if is_keyed(object, depth == 0 || names_rows(path), rows) {
        let path = path.to_owned();
        let kind = JsonKind::Keyed;
        return found.push(Nested { path, kind });
    }
    for (name, json) in object
        .iter()
        .filter(|(_, json)| json.starts_with(['[', '{']))
    {
        let name = String::from_utf8_lossy(name);
        let path = match depth {
            0 => format!("{name:.200}"),
            _ => format!("{path}.{name:.200}"),
        };
        let is_list = rows.context.element.is_none()
            && json.starts_with('[')
            && names_rows(&name)
            && json.contains(',');
        if is_list || may_be_rows(json, rows) {
            let kind = JsonKind::Array;
            found.push(Nested { path, kind });
        } else if let (Ok(inner), true) = (members(json), depth < DEPTH_MAX) {
            search(&inner, &path, depth + 1, rows, found);
        }
    }
}

/// Whether a path ends with a usual name of a collection, or with the plural of an id.
fn names_rows(path: &str) -> bool {
    let name = path.rsplit('.').next().unwrap_or(path);
    let is_collection = |usual: &&str| usual.eq_ignore_ascii_case(name);
    COLLECTIONS.iter().any(is_collection) || name.strip_suffix('s').is_some_and(is_likely_id)
}

fn is_id(name: &str, rows: &RowValidator<'_>) -> bool {
    rows.is_wanted(name) || is_likely_id(name)
}

/// Whether `json` is an array of objects with ids. Outside an array of rows, where an object is
/// often a whole response, any array of several objects or arrays qualifies.
fn may_be_rows(json: &str, rows: &RowValidator<'_>) -> bool {
    let Some(elements) = json.strip_prefix('[') else {
        return false;
    };
    let has_id = |first: ObjectMembers<'_>| paths(&first).iter().any(|(path, _)| is_id(path, rows));
    let mut inner = objects(json);
    inner.next().is_some_and(has_id)
        || rows.context.element.is_none()
            && (inner.next().is_some() || elements.trim_start().starts_with('['))
}

/// Whether the members of an object look like rows: numbered objects, or objects that are alike.
/// `{"user":{"id":1},"org":{"id":2}}` is one row, which its names reveal. If `may_be_all`, an
/// object of nothing but objects qualifies when two of them share any field.
fn is_keyed(object: &ObjectMembers<'_>, may_be_all: bool, rows: &RowValidator<'_>) -> bool {
    let is_all_objects = may_be_all && object.iter().all(|(_, json)| json.starts_with('{'));
    let mut seen = HashSet::new();
    for (name, json) in object.iter().filter(|(_, json)| json.starts_with('{')) {
        let name = String::from_utf8_lossy(name);
        if name.parse::<i128>().is_ok() {
            return true;
        } else if is_usual_name(&name) {
            continue;
        }
        let is_key = is_all_objects || name.contains(|letter: char| letter.is_ascii_digit());
        let inner = paths(&members(json).unwrap_or_default());
        let mut telling = inner
            .into_iter()
            .filter(|(path, _)| is_key || is_id(path, rows) || is_usual_name(path));
        if telling.any(|(path, _)| !seen.insert(path)) {
            return true;
        }
    }
    false
}

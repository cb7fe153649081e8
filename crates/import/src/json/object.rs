//! The members of a JSON object, and their values by name or dotted path.
//!
//! Invariant: a value means what it means in `POST /items`: a string is its text, an integer its
//! digits, and nothing else is a value. Only a time and an amount may be any number, and only a
//! dimension a boolean.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::RowProblem;
use crate::names::is_named;
use crate::options::ColumnRole;
use crate::quote::shown;
use crate::value::Value;
use headcount_parse::{WrittenField, value_at};

/// Maximum depth of the paths that are listed.
const LISTED_DEPTH_MAX: usize = 3;

/// Room for this many members spares most rows the growth of their list.
const USUAL_MEMBERS: usize = 16;

/// Maximum size in bytes of a time that is an object, which bounds its depth.
const DATE_BYTES_MAX: usize = 256;

const IS_OBJECT: &str = "is an object; name its field by a dotted path";
const NO_TEXT: &str =
    "must be a string or an integer, not an object; name its field by a dotted path";
const IS_COLUMN: &str = "is an object of numbered values, so it may be a whole column; write one \
    object per row, as with orient=\"records\" in pandas";

/// The names of an object's members, with the JSON of their values.
pub(super) type ObjectMembers<'a> = Vec<(Cow<'a, [u8]>, &'a str)>;

pub(super) fn members(json: &str) -> serde_json::Result<ObjectMembers<'_>> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let members = parser.deserialize_map(MembersVisitor)?;
    parser.end().map(|()| members)
}

struct MembersVisitor;

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = ObjectMembers<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<ObjectMembers<'de>, A::Error> {
        let mut members = Vec::with_capacity(USUAL_MEMBERS);
        while let Some((name, value)) = object.next_entry::<&RawValue, &RawValue>()? {
            members.extend(string(name.get()).map(|name| (name, value.get())));
        }
        Ok(members)
    }
}

/// The text of a JSON string; `None` if it has one half of a surrogate pair.
fn string(json: &str) -> Option<Cow<'_, [u8]>> {
    let inner = json.as_bytes().get(1..json.len() - 1)?;
    if inner.contains(&b'\\') {
        Some(
            serde_json::from_str::<String>(json)
                .ok()?
                .into_bytes()
                .into(),
        )
    } else {
        Some(inner.into())
    }
}

/// The value at a path, whose names may be in another case.
pub(super) fn find<'a>(object: &ObjectMembers<'a>, path: &str, role: ColumnRole) -> Value<'a> {
    let members = object.iter().map(|(name, json)| (&**name, *json));
    match value_at(members, path, is_named) {
        WrittenField::Missing => Value::Missing,
        WrittenField::Repeated => Value::Unusable("occurs more than once"),
        WrittenField::Once(json) => of_role(json, role),
    }
}

/// A value for this role, from valid JSON.
#[inline]
pub(crate) fn of_role(json: &str, role: ColumnRole) -> Value<'_> {
    match (role, json.as_bytes().first()) {
        (ColumnRole::Time, _) => time(json),
        (ColumnRole::Amount, Some(b'-' | b'0'..=b'9')) => Value::Number(json.into()),
        (ColumnRole::Amount, Some(b'{')) => Value::Unusable(of_object(json, IS_OBJECT)),
        (ColumnRole::Amount, Some(b'[' | b't' | b'f')) => {
            Value::Unusable("must be a number or a string")
        }
        (ColumnRole::Dimension, Some(b't' | b'f')) => Value::Text(json.as_bytes().into()),
        _ => value(json),
    }
}

/// Whether an object has members, and all their names are integers.
pub(super) fn is_numbered(object: &ObjectMembers<'_>) -> bool {
    let is_number =
        |name: &[u8]| str::from_utf8(name).is_ok_and(|name| name.parse::<i128>().is_ok());
    !object.is_empty() && object.iter().all(|(name, _)| is_number(name))
}

/// Why an object is no value. A path into numbered values would read only one of them.
#[cold]
fn of_object(json: &str, usually: &'static str) -> &'static str {
    match members(json) {
        Ok(object) if is_numbered(&object) => IS_COLUMN,
        _ => usually,
    }
}

/// An id or a tenant, from valid JSON.
fn value(json: &str) -> Value<'_> {
    Value::Unusable(match json.as_bytes().first() {
        Some(b'"') => match string(json) {
            Some(text) => return Value::Text(text),
            None => "must not contain one half of a surrogate pair (\\ud800 to \\udfff)",
        },
        Some(b'n') => return Value::Null,
        Some(b'{') => of_object(json, NO_TEXT),
        Some(b'[') => "must be a string or an integer, not an array",
        Some(b't' | b'f') => "must be a string or an integer, not a boolean",
        _ if json.contains(['.', 'e', 'E']) => {
            "must be a string or an integer, not a number with a fraction or an exponent, such as \
             5.0; export it as text"
        }
        _ => return Value::Text(json.as_bytes().into()),
    })
}

/// A time, from valid JSON.
pub(crate) fn time(json: &str) -> Value<'_> {
    match json.as_bytes().first() {
        Some(b'-' | b'0'..=b'9') => Value::Text(json.as_bytes().into()),
        Some(b'{') => match members(json).as_deref() {
            // MongoDB's Extended JSON, which has the second inside the first.
            Ok([(name, inner)]) if **name == *b"$date" && json.len() <= DATE_BYTES_MAX => {
                time(inner)
            }
            Ok([(name, inner)]) if **name == *b"$numberLong" => value(inner),
            _ => Value::Unusable(of_object(json, IS_OBJECT)),
        },
        Some(b'[' | b't' | b'f') => Value::Unusable("must be a string or a number"),
        _ => value(json),
    }
}

pub(super) fn not_an_object(json: &str, error: &serde_json::Error) -> RowProblem {
    let example = shown(json.trim());
    if error.is_data() {
        return RowProblem::Json(format!("a row must be a JSON object, not {example}"));
    }
    // The parser's place is one within the row, which would be confused with that in the file.
    let text = error.to_string();
    let what = text
        .rsplit_once(" at line ")
        .map_or(&*text, |(what, _)| what);
    let hint = if error.is_eof() {
        "; if objects span lines, use --format json"
    } else {
        ""
    };
    let field = field_at(json, error).map(|name| format!(" for the field {}", shown(name)));
    let field = field.unwrap_or_default();
    RowProblem::Json(format!("is not JSON: {what}{field} in {example}{hint}"))
}

/// The field whose value is a bare word such as `NaN`, if that is the `error`.
fn field_at<'j>(json: &'j str, error: &serde_json::Error) -> Option<&'j str> {
    let line = json.lines().nth(error.line().checked_sub(1)?)?;
    let (before, value) = line.get(..error.column())?.rsplit_once(':')?;
    let name = before.trim_end().strip_suffix('"')?.rsplit('"').next();
    let is_word = |word: &str| !word.is_empty() && word.chars().all(char::is_alphabetic);
    name.filter(|_| is_word(value.trim_start_matches([' ', '-'])))
}

/// The dotted paths of an object's values, with their JSON.
pub(super) fn paths<'a>(object: &ObjectMembers<'a>) -> Vec<(String, &'a str)> {
    paths_at(object, 1)
}

fn paths_at<'a>(object: &ObjectMembers<'a>, depth: usize) -> Vec<(String, &'a str)> {
    let mut all = Vec::new();
    for (name, json) in object {
        let name = String::from_utf8_lossy(name);
        match members(json) {
            Ok(inner) if depth < LISTED_DEPTH_MAX => {
                let inner = paths_at(&inner, depth + 1).into_iter();
                all.extend(inner.map(|(path, json)| (format!("{name:.200}.{path}"), json)));
            }
            _ => all.push((name.into_owned(), *json)),
        }
    }
    all
}

/// The JSON of an object's array, unless it has several.
pub(super) fn only_array<'a>(object: &ObjectMembers<'a>) -> Option<&'a str> {
    let mut arrays = object.iter().filter(|(_, json)| json.starts_with('['));
    arrays
        .next()
        .filter(|_| arrays.next().is_none())
        .map(|(_, json)| *json)
}

/// The objects in an array.
pub(super) fn objects(array: &str) -> impl Iterator<Item = ObjectMembers<'_>> {
    let elements: Vec<&RawValue> = serde_json::from_str(array).unwrap_or_default();
    elements
        .into_iter()
        .filter_map(|element| members(element.get()).ok())
}

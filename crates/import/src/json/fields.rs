//! Takes the id, the tenant and the time from a JSON object, by name or dotted path.
//!
//! Invariant: a value means what it means in `POST /items`: a string is its text, an integer its
//! digits, and nothing else is a value. Only a time may be any number.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::columns::{self, Found};
use crate::event::shown;
use crate::rows::{Rows, Value};
use crate::{Options, Problem, ReadError};

/// Maximum depth of the paths that a message lists.
const LISTED_DEPTH_MAX: usize = 3;

/// Maximum number of wanted fields: id, tenant and time.
const WANTED_MAX: usize = 3;

/// The names of an object's members, with the JSON of their values.
type Members<'a> = Vec<(Cow<'a, [u8]>, &'a str)>;

/// The wanted fields of a file's rows.
pub(super) struct Fields<'a> {
    paths: Vec<&'a str>,
    /// For each, whether a row had it.
    seen: [bool; WANTED_MAX],
    /// The error if no row has it: with `--null`, a mistyped name would leave out every row.
    unseen: [Option<ReadError>; WANTED_MAX],
}

impl<'a> Fields<'a> {
    pub(super) fn new(options: &'a Options) -> Self {
        Self {
            paths: options.wanted(),
            seen: [false; WANTED_MAX],
            unseen: Default::default(),
        }
    }

    pub(super) fn take(
        &mut self,
        line: u64,
        json: &[u8],
        rows: &mut Rows<'_>,
    ) -> Result<(), ReadError> {
        let Ok(json) = str::from_utf8(json) else {
            return rows.invalid(line, &rows.not_text());
        };
        let object = match members(json) {
            Ok(object) => object,
            Err(error) => return rows.invalid(line, &not_an_object(json, &error)),
        };
        let time = rows.options.time_index();
        let mut values = [const { Value::Missing }; WANTED_MAX];
        for (at, path) in self.paths.iter().enumerate() {
            values[at] = find(&object, path, time == Some(at));
            self.seen[at] |= !matches!(values[at], Value::Missing);
        }
        for at in 0..self.paths.len() {
            if !self.seen[at] && self.unseen[at].is_none() {
                let why = missing(self.paths[at], &object, rows);
                // The lack of a time leaves no row out.
                let needs_time =
                    time == Some(at) && !values[..at].iter().any(|it| rows.is_null(it));
                if rows.options.nulls.is_empty() || needs_time {
                    return rows.invalid(line, &Problem::NoField(why));
                }
                self.unseen[at] = Some(ReadError::Line(line, why));
            }
        }
        rows.row(line, |at| &values[at])
    }

    pub(super) fn finish(self) -> Result<(), ReadError> {
        let mut fields = self.unseen.into_iter().zip(self.seen);
        fields
            .find_map(|(error, seen)| error.filter(|_| !seen))
            .map_or(Ok(()), Err)
    }
}

fn members(json: &str) -> serde_json::Result<Members<'_>> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let members = parser.deserialize_map(MembersVisitor)?;
    parser.end().map(|()| members)
}

struct MembersVisitor;

impl<'de> Visitor<'de> for MembersVisitor {
    type Value = Members<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Members<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = object.next_entry::<&RawValue, &RawValue>()? {
            members.extend(string(name.get()).map(|name| (name, value.get())));
        }
        Ok(members)
    }
}

/// The text of a JSON string; `None` if it has one half of a surrogate pair.
fn string(json: &str) -> Option<Cow<'_, [u8]>> {
    let inner = json.as_bytes().get(1..json.len() - 1)?;
    match inner.contains(&b'\\') {
        false => Some(inner.into()),
        true => Some(
            serde_json::from_str::<String>(json)
                .ok()?
                .into_bytes()
                .into(),
        ),
    }
}

/// The value at a path. A name with dots in it wins over nested objects.
fn find<'a>(object: &Members<'a>, path: &str, is_time: bool) -> Value<'a> {
    let nested = path
        .rmatch_indices('.')
        .map(|(at, _)| (&path[..at], Some(&path[at + 1..])));
    for (name, rest) in std::iter::once((path, None)).chain(nested) {
        let json = match columns::find(object.iter().map(|(name, _)| &**name), name) {
            Found::Nowhere => continue,
            Found::Twice => return Value::Unusable("occurs more than once"),
            Found::At(at) => object[at].1,
        };
        return match rest {
            None if is_time => time(json),
            None => value(json),
            Some(rest) => members(json).map_or(Value::Missing, |inner| find(&inner, rest, is_time)),
        };
    }
    Value::Missing
}

fn value(json: &str) -> Value<'_> {
    Value::Unusable(match json.as_bytes().first() {
        Some(b'"') => match string(json) {
            Some(text) => return Value::Text(text),
            None => "must not contain one half of a surrogate pair (\\ud800 to \\udfff)",
        },
        Some(b'n') => return Value::Null,
        Some(b'{') => {
            "must be a string or an integer, not an object; name its field by a dotted path"
        }
        Some(b'[') => "must be a string or an integer, not an array",
        Some(b't' | b'f') => "must be a string or an integer, not a boolean",
        _ if json.contains(['.', 'e', 'E']) => {
            "must be a string or an integer, not a number with a fraction or an exponent, such as \
             5.0; export it as text"
        }
        _ => return Value::Text(json.as_bytes().into()),
    })
}

fn time(json: &str) -> Value<'_> {
    match json.as_bytes().first() {
        Some(b'-' | b'0'..=b'9') => Value::Text(json.as_bytes().into()),
        Some(b'{') => Value::Unusable("is an object; name its field by a dotted path"),
        Some(b'[' | b't' | b'f') => Value::Unusable("must be a string or a number"),
        _ => value(json),
    }
}

fn not_an_object(json: &str, error: &serde_json::Error) -> Problem {
    let example = shown(json.trim());
    if error.is_data() {
        return Problem::Json(format!("a row must be a JSON object, not {example}"));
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
    Problem::Json(format!("is not JSON: {what} in {example}{hint}"))
}

fn missing(path: &str, object: &Members<'_>, rows: &Rows<'_>) -> String {
    let has_rows = |json: &str| {
        json.strip_prefix('[')
            .is_some_and(|it| it.trim().starts_with('{'))
    };
    let opening = match object.iter().find(|(_, json)| has_rows(json)) {
        Some((name, _)) => format!(
            "if the rows are in the array {}, take that out first, as with jq; the object around \
             it has no field",
            shown(name)
        ),
        None => "the row has no field".to_owned(),
    };
    columns::missing(&opening, path, &paths(object, 1), rows)
}

fn paths(object: &Members<'_>, depth: usize) -> Vec<String> {
    let mut all = Vec::new();
    for (name, json) in object {
        let name = String::from_utf8_lossy(name);
        match members(json) {
            Ok(inner) if depth < LISTED_DEPTH_MAX => {
                let inner = paths(&inner, depth + 1);
                all.extend(inner.iter().map(|path| format!("{name:.200}.{path}")));
            }
            _ => all.push(name.into_owned()),
        }
    }
    all
}

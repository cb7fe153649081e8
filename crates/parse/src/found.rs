//! Adds to the error of a missing field what its object has instead, and what is expected.
//!
//! Invariant: this runs only after a body has errors, so valid posts pay nothing for it. It reads
//! the body once more, and the text that it adds has a bounded length.

use std::fmt::Write;

use crate::ItemError;
use crate::faults::pointer_to;
use crate::json::{WrittenField, each_element, each_member};
use crate::options::BodyFormat;
use crate::outcome::INVALID_ITEMS_MAX;
use crate::path::{PathSearch, look_all};

/// The most fields that an error lists.
const LISTED_FIELDS_MAX: usize = 8;

/// The most characters of a name that an error shows.
const SHOWN_CHARS_MAX: usize = 40;

/// Fields that may be absent. Like the required fields, they explain no missing field.
const OPTIONAL: [&str; 4] = ["tenant", "time", "dimensions", "revision"];

/// A body whose syntax has been checked, and the paths that each of its objects must have.
pub(crate) struct Body<'b> {
    pub(crate) format: BodyFormat,
    pub(crate) text: &'b [u8],
    pub(crate) required: &'b [&'b str],
}

impl Body<'_> {
    /// Extends the errors of the first [`INVALID_ITEMS_MAX`] items that may lack a field, as far as
    /// `has_room` grants the bytes.
    #[cold]
    pub(crate) fn explain(
        &self,
        errors: &mut [ItemError],
        has_room: &mut dyn FnMut(usize) -> bool,
    ) {
        let is_array = self.format == BodyFormat::Json && self.text.trim_ascii().starts_with(b"[");
        let pointers = Vec::from_iter(self.required.iter().map(|path| pointer_to(path.split('.'))));
        let path_of = |error: &ItemError| {
            let position = if is_array {
                error.index.to_string().len() + 1
            } else {
                0
            };
            let own = error.pointer.get(position..)?;
            let at = pointers.iter().position(|pointer| pointer == own)?;
            (error.code == ItemError::INVALID).then_some(self.required[at])
        };
        let mut items = (errors.chunk_by_mut(|one, next| one.index == next.index))
            .filter(|errors| errors.iter().any(|error| path_of(error).is_some()))
            .take(INVALID_ITEMS_MAX)
            .peekable();
        if items.peek().is_none() {
            return;
        }
        self.each_item(is_array, |index, json| {
            let errors = items.next_if(|errors| errors[0].index == index);
            let mut is_first = true;
            for error in errors.into_iter().flatten() {
                let text = path_of(error).and_then(|path| self.about(json, path, is_first));
                if let Some(text) = text.filter(|text| has_room(text.len())) {
                    error.detail += &text;
                    is_first = false;
                }
            }
            items.peek().is_some()
        });
    }

    /// Passes the index and the JSON of each item to `take`, until that returns false.
    fn each_item(&self, is_array: bool, mut take: impl FnMut(usize, &str) -> bool) {
        let text = |bytes| str::from_utf8(bytes).unwrap_or_default().trim_ascii();
        if is_array {
            each_element(text(self.text), take);
        } else if self.format == BodyFormat::Json {
            take(0, text(self.text));
        } else {
            let mut lines = self.text.split(|byte| *byte == b'\n').enumerate();
            lines.all(|(index, line)| take(index, text(line)));
        }
    }

    /// What to add to an error at `path`, if `object` lacks that field and has unknown fields. Only
    /// an item's first such error describes the whole object.
    fn about(&self, object: &str, path: &str, is_first: bool) -> Option<String> {
        let mut search = PathSearch::new(path, None);
        let mut survey = Survey::default();
        each_member(object, |name, json| {
            look_all([&mut search], &name, json);
            survey.add(&name, json, path, self.required);
        });
        if search.found != WrittenField::Missing || !survey.has_unknown {
            return None;
        }
        let advice = survey.advice(path);
        if !is_first {
            return survey
                .other_case
                .and(advice)
                .map(|text| format!(". {text}"));
        }
        let mut text = format!(". Found an object with {}", survey.listed.join(", "));
        if survey.count > LISTED_FIELDS_MAX {
            let _ = write!(text, " and {} more", survey.count - LISTED_FIELDS_MAX);
        }
        let _ = write!(
            text,
            "; expected an object with {}",
            self.required.join(", ")
        );
        text += match self.format {
            BodyFormat::Ndjson => " on each line",
            // The media type of CloudEvents decides between one event and an array.
            BodyFormat::Json if self.required.contains(&"specversion") => "",
            BodyFormat::Json => ", or an array of such objects",
        };
        text.extend(advice.map(|advice| format!(". {advice}")));
        Some(text)
    }
}

/// What the fields of an object reveal about a missing field.
#[derive(Default)]
struct Survey {
    count: usize,
    listed: Vec<String>,
    has_unknown: bool,
    /// The quoted name that differs from the missing name only in case or spaces.
    other_case: Option<String>,
    /// Whether a field is an array of objects, or an object with the missing field.
    has_inner_items: bool,
    /// Whether an object has a number as its name, as when PHP encodes an array with gaps.
    has_numbered_items: bool,
}

impl Survey {
    fn add(&mut self, name: &str, json: &str, missing: &str, required: &[&str]) {
        let outer = missing.split('.').next().unwrap_or(missing);
        let is_alike = |name: &str| name.trim().eq_ignore_ascii_case(outer);
        let is_payload =
            required.contains(&"specversion") && name == "data" && json.starts_with('{');
        self.has_unknown |= !required.contains(&name) && !OPTIONAL.contains(&name) && !is_payload;
        if name != outer && is_alike(name) && self.other_case.is_none() {
            self.other_case = Some(shown(name));
        }
        let kind = if let Some(elements) = json.strip_prefix('[') {
            self.has_inner_items |= elements.trim_ascii_start().starts_with('{');
            " (an array)"
        } else if json.starts_with('{') && !is_payload {
            each_member(json, |inner, _| self.has_inner_items |= is_alike(&inner));
            self.has_numbered_items |= name.parse::<u64>().is_ok();
            " (an object)"
        } else {
            ""
        };
        self.count += 1;
        if self.count <= LISTED_FIELDS_MAX {
            self.listed.push(shown(name) + kind);
        }
    }

    fn advice(&self, missing: &str) -> Option<String> {
        if let Some(name) = &self.other_case {
            let outer = missing.split('.').next().unwrap_or(missing);
            Some(format!(
                "Names must match exactly, also in case: write {name} as {outer:?}"
            ))
        } else if self.has_numbered_items {
            Some("Send the numbered objects as an array; in PHP, use array_values()".to_owned())
        } else {
            let text = "If the items are inside this object, send them all without it";
            self.has_inner_items.then(|| text.to_owned())
        }
    }
}

/// Quotes, escapes and shortens a name.
fn shown(name: &str) -> String {
    match name.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{:?}…", &name[..end]),
        None => format!("{name:?}"),
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{JSON, parse_items, parse_json};
    use crate::{BodyFormat, BodySpec, Invalid, ParseError, parse};
    use headcount_model::PostKind;

    fn details(parsed: Result<crate::Items, ParseError>) -> Vec<String> {
        let errors = match parsed {
            Err(ParseError::Invalid(errors)) => errors,
            other => other.expect("JSON").left_out,
        };
        errors.into_iter().map(|error| error.detail).collect()
    }

    #[test]
    fn a_missing_field_is_explained_in_items_events_and_readings() {
        for (body, found, advice) in [
            (
                r#"{"0":{"id":1},"2":{"id":3}}"#,
                r#""0" (an object), "2" (an"#,
                "array_values()",
            ),
            (
                r#" {"batch":[ {"id":1}]} "#,
                r#""batch" (an array);"#,
                "without it",
            ),
            (
                r#"{"event":{"ID":1}}"#,
                r#""event" (an object);"#,
                "without it",
            ),
            (
                r#"{"ID":"1","Tenant":"a"}"#,
                r#""ID", "Tenant";"#,
                r#"write "ID" as "id""#,
            ),
            (
                "\u{feff}[{\"\\u0049d\":1}]",
                r#""Id";"#,
                r#"write "Id" as "id""#,
            ),
            (
                r#"{"tenant":"a","ids":[1]}"#,
                r#""tenant", "ids" (an array)"#,
                "such objects",
            ),
        ] {
            for kind in [PostKind::Items, PostKind::Events, PostKind::Readings] {
                let spec = BodySpec::new(kind, JSON, 9);
                let parsed = parse(&spec, body.as_bytes(), 0, Invalid::RefusesAll.into());
                let first = &details(parsed)[0];
                let start = format!("id is missing. Found an object with {found}");
                assert!(
                    first.starts_with(&start) && first.ends_with(advice),
                    "{first}"
                );
                assert!(
                    first.contains("expected an object with id, tenant"),
                    "{first}"
                );
            }
        }
    }

    #[test]
    fn each_item_is_explained_by_its_own_fields() {
        let items = [
            r#"{"id":1,"Tenant":"a"}"#,
            r#"{"id":"","x":1,"tenant":"a"}"#,
            r#"{"k":1}"#,
        ];
        let array = format!(
            "[{}{}]",
            r#"{"id":1,"tenant":"a"},"#.repeat(9),
            items.join(",")
        );
        for (format, body) in [
            (BodyFormat::Json, array),
            (BodyFormat::Ndjson, items.join("\r\n\n")),
        ] {
            let parsed = parse_items(
                format,
                body.as_bytes(),
                99,
                Invalid::IsLeftOut(&mut |_| true),
            );
            let told = details(parsed);
            assert!(
                told[0].ends_with(r#"write "Tenant" as "tenant""#),
                "{told:?}"
            );
            assert_eq!(told[1], "id must not be empty");
            assert!(told[2].contains(r#"with "k";"#), "{told:?}");
            assert_eq!(told[3], "tenant is missing");
        }
    }

    #[test]
    fn the_names_in_an_error_are_bounded_text() {
        let fields = (0..500).map(|at| format!(r#""\u001b\n{}{at}":1"#, "é".repeat(500)));
        let body = format!("{{{}}}", Vec::from_iter(fields).join(","));
        let first = &details(parse_json(body.as_bytes(), 9))[0];
        assert!(
            first.len() < 1_000 && first.contains("and 492 more"),
            "{first}"
        );
        assert!(!first.contains(char::is_control), "{first}");
    }
}

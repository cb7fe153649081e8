//! Reads the values and the dimensions of a reading, from their objects or from the URL's paths.
//!
//! Invariant: each name, amount and text that is read is valid, and no text is empty.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::ReadingFields;
use crate::Mapping;
use crate::faults::{Faults, ItemLocation, REPEATED, UNPAIRED, shortened};
use crate::json::{Field, WrittenField, each_member, field_of_json};
use crate::plain::{PlainField, plain_text};
use headcount_model::{
    DIMENSION_BYTES_MAX, DIMENSIONS_MAX, Decimal, STORED_DIMENSIONS_MAX, VALUES_MAX,
    check_dimension, check_meter_name,
};

/// Values or dimensions with their names.
pub(super) type NamedMembers<'a, T> = SmallVec<(Cow<'a, str>, T), DIMENSIONS_MAX>;

/// The JSON of a field, unless it is absent or null.
pub(super) fn present(field: WrittenField<'_>) -> Option<Result<&str, &'static str>> {
    match field {
        WrittenField::Missing | WrittenField::Once("null") => None,
        WrittenField::Once(json) => Some(Ok(json)),
        WrittenField::Repeated => Some(Err(REPEATED)),
    }
}

/// What parsing non-null JSON returns. `Ok(None)` if the value counts as absent; `Err` says why it
/// is invalid.
type Parsed<T> = Result<Option<T>, String>;

#[inline]
fn amount(json: &str) -> Parsed<Decimal> {
    let unquoted = json.strip_circumfix('"', '"');
    match Decimal::value(unquoted.unwrap_or(json)) {
        Ok(amount) => Ok(Some(amount)),
        Err(_) => other_amount(json),
    }
}

/// Parses an amount that has escapes, or explains why `json` is no amount.
#[cold]
fn other_amount(json: &str) -> Parsed<Decimal> {
    let read = match (json.as_bytes().first(), field_of_json(json)) {
        (_, Field::Other(found)) => return Err(format!("must be a number, not {found}")),
        (Some(b'"'), text) => Decimal::value(text.text().unwrap_or_default()),
        _ => Decimal::value(json),
    };
    read.map(Some).map_err(|why| why.to_string())
}

#[inline]
fn dimension(json: &str) -> Parsed<Cow<'_, str>> {
    match plain_text(json) {
        // Only an escape can write a zero byte.
        Some(text) if (1..=DIMENSION_BYTES_MAX).contains(&text.len()) => Ok(Some(text.into())),
        _ => other_dimension(json),
    }
}

fn other_dimension(json: &str) -> Parsed<Cow<'_, str>> {
    const MUST: &str = "must be a string, an integer or a boolean, not";
    let text = match field_of_json(json) {
        Field::Text(text) => text,
        _ if matches!(json, "true" | "false") => json.into(),
        Field::Unpaired => return Err(UNPAIRED.to_owned()),
        Field::Other(found) => return Err(format!("{MUST} {found}")),
        _ => return Err(format!("{MUST} a number with a fraction or an exponent")),
    };
    check_dimension(&text).map_err(|error| error.to_string())?;
    Ok(Some(text).filter(|text| !text.is_empty()))
}

/// Reads values or dimensions, and adds their errors.
pub(super) struct MembersReader<'m, 'f> {
    pub(super) place: ItemLocation,
    pub(super) faults: &'m mut Faults<'f>,
    pub(super) is_valid: bool,
}

impl MembersReader<'_, '_> {
    fn refuse(&mut self, path: &[&str], why: &str) {
        self.is_valid = false;
        self.faults.of_reading(self.place, path, &why);
    }

    #[inline]
    pub(super) fn read_all<'a>(
        &mut self,
        mapping: &'a Mapping,
        fields: &ReadingFields<'a>,
        amounts: &mut NamedMembers<'a, Decimal>,
        texts: &mut NamedMembers<'a, Cow<'a, str>>,
    ) {
        let values = &mapping.values;
        let scanned = &fields.scanned;
        let (of_values, of_dimensions) = fields.mapped.split_at(values.len());
        if values.is_empty() {
            let object = (fields.values, &scanned.members[scanned.values.clone()]);
            self.of_object(("values", VALUES_MAX), object, amount, amounts);
        } else {
            self.of_paths(values, of_values, amount, amounts);
        }
        let is_object =
            !matches!(fields.dimensions, WrittenField::Once(json) if !json.starts_with('{'));
        match &mapping.dimensions {
            Some(paths) => self.of_paths(paths, of_dimensions, dimension, texts),
            // In arbitrary JSON, the name may stand for a size, as in `"dimensions":1536`.
            None if !values.is_empty() && !is_object => {}
            None => {
                let members = &scanned.members[scanned.dimensions.clone()];
                let object = (fields.dimensions, members);
                self.of_object(
                    ("dimensions", STORED_DIMENSIONS_MAX),
                    object,
                    dimension,
                    texts,
                );
            }
        }
    }

    /// Reads the members of an object, at most `most + 1` so that an excess shows. Only the first
    /// error is added. `scanned` has all members, or none.
    #[inline]
    fn of_object<'a, T>(
        &mut self,
        (field, most): (&str, usize),
        (object, scanned): (WrittenField<'a>, &[PlainField<'a>]),
        read: impl Fn(&'a str) -> Parsed<T>,
        all: &mut NamedMembers<'a, T>,
    ) {
        let mut error = None;
        let mut take = |name: Cow<'a, str>, json: &'a str| {
            if json == "null" || error.is_some() || all.len() > most {
                return;
            }
            let named = check_meter_name(&name).map_err(|why| why.to_string());
            match named.and_then(|()| read(json)) {
                Ok(Some(parsed)) => all.push((name, parsed)),
                Ok(None) => {}
                Err(why) => error = Some((name, why)),
            }
        };
        match present(object) {
            _ if !scanned.is_empty() => {
                (scanned.iter()).for_each(|&(name, json)| take(name.into(), json));
            }
            None => {}
            Some(Err(why)) => self.refuse(&[field], why),
            Some(Ok(json)) if is_empty_array(json) => {}
            Some(Ok(json)) if !json.starts_with('{') => {
                self.refuse(&[field], r#"must be an object, like {"name":1}"#);
            }
            Some(Ok(json)) => each_member(json, take),
        }
        if let Some((name, why)) = error {
            self.refuse(&[field, shortened(&name)], &why);
        }
    }

    fn of_paths<'a, T>(
        &mut self,
        paths: &'a [(String, String)],
        found: &[WrittenField<'a>],
        read: impl Fn(&'a str) -> Parsed<T>,
        all: &mut NamedMembers<'a, T>,
    ) {
        for ((name, path), json) in paths.iter().zip(found) {
            let named = check_meter_name(name).map_err(|why| why.to_string());
            match present(*json).map_or(Ok(None), |json| named.and(read(json?))) {
                Ok(found) => all.extend(found.map(|parsed| (name.into(), parsed))),
                Err(why) => self.refuse(&Vec::from_iter(path.split('.')), &why),
            }
        }
    }
}

/// PHP and Lua write an empty map as `[]`.
fn is_empty_array(json: &str) -> bool {
    (json.strip_prefix('[')).is_some_and(|rest| rest.trim_ascii_start() == "]")
}

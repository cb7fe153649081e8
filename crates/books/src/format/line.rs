//! An entry as one line of JSON: in a list of the service, or in the books.
//!
//! Invariant: a line of the books has the same members in the same order, without spaces, however a
//! proxy has reformatted the list.
//!
//! A memo entry has `"sign":0`, so that whoever adds up signs bills nothing for it. Its last
//! member, `memo`, has the sign that it is decoded with.

use std::borrow::Cow;
use std::ops::Not;

use headcount_calendar::{Numbers, UtcTime, parse_instant_ms};
use headcount_model::{Decimal, Version};
use serde::{Serialize, Serializer};
use smallvec::SmallVec;

/// What follows the dimensions in a line that bills an entry.
pub(super) const BILLED_END: &str = r#","sign":1}"#;

/// Names with their values, ascending by name. Unlike a map, a few need no allocation.
pub(super) type NamedValues<'a, T> = SmallVec<(Cow<'a, str>, T), 4>;

/// The fields of a line, which borrow from its JSON or from a [`Line`]. Most entries are tallied
/// and written in this form, without an allocation.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct LineFields<'a> {
    pub id: Option<Cow<'a, str>>,
    #[serde(rename = "time", serialize_with = "as_time")]
    pub time_ms: u64,
    pub revision: u64,
    #[serde(serialize_with = "as_object")]
    pub values: NamedValues<'a, Decimal>,
    #[serde(serialize_with = "as_object")]
    pub dimensions: NamedValues<'a, Cow<'a, str>>,
    /// 1 if billed, -1 if refunded, 0 for a list entry.
    #[serde(skip_serializing_if = "has_no_sign")]
    pub sign: i8,
    #[serde(skip_serializing_if = "Not::not")]
    pub voided: bool,
    /// Whether `--refund-missing` refunded the entry, so that it may be billed again.
    #[serde(skip_serializing_if = "Not::not")]
    pub missing: bool,
    /// The JSON from `"id"` to the end of the dimensions, if the entry was read from a plain line.
    #[serde(skip)]
    pub(super) members: Option<&'a str>,
}

/// An [`LineFields`] that owns its content, as a version that can be sorted and compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    pub id: Option<String>,
    pub version: Version,
    pub sign: i8,
    pub voided: bool,
    pub missing: bool,
}

fn as_time<S: Serializer>(time_ms: &u64, to: S) -> Result<S::Ok, S::Error> {
    UtcTime(*time_ms).serialize(to)
}

fn as_object<S: Serializer, T: Serialize>(
    named: &NamedValues<'_, T>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_map(named.iter().map(|(name, value)| (name, value)))
}

fn has_no_sign(sign: &i8) -> bool {
    *sign == 0
}

pub(crate) fn time_ms(text: &str) -> Result<u64, String> {
    let ms = parse_instant_ms(text, Numbers::Plain, None).map_err(|why| format!("time {why}"))?;
    Ok(ms.cast_unsigned())
}

impl<'a> LineFields<'a> {
    /// The list entry of a version.
    pub(crate) fn of(id: Option<&'a str>, version: &'a Version) -> Self {
        let parts = version.parts();
        let values = parts.values();
        let dimensions = parts.dimensions();
        Self {
            id: id.map(Cow::from),
            time_ms: parts.time_ms,
            revision: parts.revision,
            values: values.map(|(meter, value)| (meter.into(), value)).collect(),
            dimensions: dimensions
                .map(|(name, text)| (name.into(), text.into()))
                .collect(),
            ..Self::default()
        }
    }

    /// Appends the entry as a line of the books.
    pub(crate) fn encode(&self, tenant: &str, lines: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct Encoded<'e, 'a> {
            tenant: &'e str,
            #[serde(flatten)]
            entry: &'e LineFields<'a>,
        }
        // All keys are strings, and writing to a vector cannot fail.
        if let (Some(members), 1, false, false) =
            (self.members, self.sign, self.voided, self.missing)
        {
            lines.extend_from_slice(b"{\"tenant\":");
            let _ = serde_json::to_writer(&mut *lines, tenant);
            for text in [",", members, BILLED_END] {
                lines.extend_from_slice(text.as_bytes());
            }
        } else {
            let _ = serde_json::to_writer(
                &mut *lines,
                &Encoded {
                    tenant,
                    entry: self,
                },
            );
        }
        lines.push(b'\n');
    }

    /// Appends the entry as a line that bills nothing.
    pub(crate) fn encode_as_memo(&self, tenant: &str, lines: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct Memo<'e, 'a> {
            tenant: &'e str,
            #[serde(flatten)]
            entry: LineFields<'a>,
            sign: i8,
            memo: i8,
        }
        let memo = Memo {
            tenant,
            entry: LineFields {
                sign: 0,
                ..self.clone()
            },
            sign: 0,
            memo: self.sign,
        };
        // All keys are strings, and writing to a vector cannot fail.
        let _ = serde_json::to_writer(&mut *lines, &memo);
        lines.push(b'\n');
    }

    pub(crate) fn dimensions(&self) -> impl Iterator<Item = (&str, &str)> {
        self.dimensions
            .iter()
            .map(|(name, text)| (&**name, &**text))
    }

    /// The text of a dimension, which is empty if the entry lacks the dimension.
    pub(crate) fn dimension(&self, name: &str) -> &str {
        let found = self.dimensions().find(|(other, _)| *other == name);
        found.map_or("", |(_, text)| text)
    }

    pub(crate) fn into_line(mut self) -> Result<Line, String> {
        let rank = (self.revision, self.time_ms);
        let version = Version::new(rank, &mut self.values, &mut self.dimensions);
        Ok(Line {
            version: version.map_err(|why| format!("a reading {why}"))?,
            id: self.id.map(Cow::into_owned),
            sign: self.sign,
            voided: self.voided,
            missing: self.missing,
        })
    }
}

impl Line {
    pub(crate) fn entry(&self) -> LineFields<'_> {
        LineFields {
            sign: self.sign,
            voided: self.voided,
            missing: self.missing,
            ..LineFields::of(self.id.as_deref(), &self.version)
        }
    }
}

/// Recognizes the lines of a tenant that bill a list entry, without decoding them.
pub(crate) struct BilledLines {
    /// What precedes the entry's members.
    head: String,
}

impl BilledLines {
    pub(crate) fn of(tenant: &str) -> Self {
        let head = format!("{{\"tenant\":{},", serde_json::Value::from(tenant));
        Self { head }
    }

    /// Whether `line` bills the entry `listed`. An entry in another spelling is not recognized.
    pub(crate) fn bills(&self, line: &str, listed: &str) -> bool {
        let billed = || line.strip_circumfix(&self.head, BILLED_END);
        let members = || listed.strip_circumfix('{', '}');
        billed().is_some_and(|billed| Some(billed) == members())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: &str = concat!(
        r#"{"id":"é","time":"2025-05-01T00:00:00Z","revision":0,"#,
        r#""values":{"a":"1.5","b":"2"},"dimensions":{"m":"x","u":"y"}}"#
    );

    fn booked(tenant: &str, listed: &str, sign: i8) -> String {
        let mut entry = LineFields::decode(listed).unwrap();
        let mut line = Vec::new();
        entry.sign = sign;
        entry.encode(tenant, &mut line);
        String::from_utf8(line).unwrap().trim_end().to_owned()
    }

    #[test]
    fn every_spelling_of_an_entry_is_booked_as_the_same_line() {
        let reformatted = r#"{ "dimensions": {"u": "y", "m": "x"}, "id": "\u00e9", "revision": 0,
            "time": "2025-05-01T00\u003a00:00Z", "values": {"b": "2", "a": "1.5"} }"#;
        assert_eq!(booked("t", reformatted, 1), booked("t", LISTED, 1));
    }

    #[test]
    fn only_the_line_that_bills_an_entry_is_recognized() {
        let lines = BilledLines::of("t\"");
        assert!(lines.bills(&booked("t\"", LISTED, 1), LISTED));
        assert!(!lines.bills(&booked("t\"", LISTED, -1), LISTED));
        assert!(!lines.bills(&booked("t\"", &LISTED.replace('y', "z"), 1), LISTED));
    }
}

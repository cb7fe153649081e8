//! A CloudEvent in binary mode: its attributes are the headers `ce-*` (HTTP binding, §3.1.3).
//!
//! Invariant: a value is unquoted, and then percent-decoded once. An ambiguous value is an error,
//! since a different decoding would give a different id or tenant.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use serde_json::value::RawValue;

use super::{Attribute, Attributes, CloudEventParser, Fault, Name};
use crate::collector::{Collector, RawItem};
use crate::json::FieldName;
use crate::{BodySpec, Encoding, ItemError, Items, ParseError, Rules};
use headcount_model::{PostKind, is_percent_encoded};

fn name_of(header: &str) -> Option<Name> {
    header.strip_prefix("ce-").and_then(Name::of)
}

/// Whether [`parse_binary`] reads the header with this name, which is in lower case.
pub fn is_attribute_header(name: &str) -> bool {
    name_of(name).is_some()
}

/// Parses the CloudEvent in the headers of a request, whose names are in lower case. `now_ms` is
/// the present Unix time. Errors point at attributes as if the event were in JSON.
///
/// # Errors
/// [`ParseError::Invalid`] and [`ParseError::NoRoom`].
pub fn parse_binary(
    headers: &mut dyn Iterator<Item = (&str, &[u8])>,
    now_ms: u64,
    rules: Rules<'_>,
) -> Result<Items, ParseError> {
    let mut attributes = Attributes::default();
    for (name, value) in headers {
        if let Some(name) = name_of(name) {
            attributes.set(name, decoded(value));
        }
    }
    let spec = BodySpec::new(PostKind::Events, Encoding::CloudEvent, 1);
    let parser = CloudEventParser::new((now_ms / 1_000).cast_signed());
    let mut collector = Collector::new(parser, &spec, rules);
    collector.take(0, None, &RawItem::Object(attributes));
    collector.finish()
}

/// Converts a binary-mode CloudEvent to the JSON format: the `ce-*` headers become attributes, and
/// a non-empty body becomes `data`.
///
/// # Errors
/// If a header cannot be decoded, or the body is not JSON.
pub fn structured(
    headers: &mut dyn Iterator<Item = (&str, &[u8])>,
    body: &[u8],
) -> Result<String, ParseError> {
    let mut members = Vec::new();
    for (name, value) in
        headers.filter_map(|(name, value)| Some((name.strip_prefix("ce-")?, value)))
    {
        let text = decoded(value).map_err(|fault| {
            ParseError::Invalid(vec![ItemError {
                index: 0,
                pointer: format!("/{name}"),
                detail: format!("{name} {fault}"),
                code: ItemError::INVALID,
            }])
        })?;
        members.push(format!("{}:{}", Value::from(name), Value::from(text)));
    }
    if !body.trim_ascii().is_empty() {
        let data: &RawValue =
            serde_json::from_slice(body).map_err(|error| ParseError::Malformed {
                line: None,
                detail: error.to_string(),
            })?;
        members.push(format!("\"data\":{data}"));
    }
    Ok(format!("{{{}}}", members.join(",")))
}

fn decoded(value: &[u8]) -> Attribute<'_> {
    let text = std::str::from_utf8(value.trim_ascii()).map_err(|_| Fault::NotUtf8)?;
    if text.contains('"') {
        Ok(Cow::Owned(percent_decoded(&unquoted(text)?)?.into_owned()))
    } else {
        percent_decoded(text)
    }
}

fn percent_decoded(text: &str) -> Attribute<'_> {
    if is_percent_encoded(text) {
        (percent_decode_str(text).decode_utf8()).map_err(|_| Fault::NotUtf8)
    } else {
        Err(Fault::Percent)
    }
}

/// Removes quotation marks, and the backslashes of escapes between them (RFC 9110 §5.6.4).
fn unquoted(text: &str) -> Result<String, Fault> {
    let mut plain = String::new();
    let mut is_quoted = false;
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        match next {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => plain.extend(chars.next()),
            _ => plain.push(next),
        }
    }
    if is_quoted {
        Err(Fault::Quote)
    } else {
        Ok(plain)
    }
}

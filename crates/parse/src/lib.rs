//! Parses request bodies into items, events and readings: JSON (one or an array), NDJSON (one per
//! line), and CloudEvents.
//!
//! Invariant: parsing is all or nothing, unless invalid items are left out: it returns either all
//! items of the body, which are valid, or an error that names what is wrong and where in the whole
//! body. No input causes a panic. Allocations are bounded by the size of the body, except for the
//! errors of items that are left out, for which room is requested first.

mod cloud_event;
mod collector;
mod event;
#[cfg(test)]
mod event_tests;
mod faults;
mod findings;
mod ignored;
mod item;
mod json;
mod named;
#[cfg(test)]
mod named_tests;
#[cfg(test)]
mod number_tests;
mod plain;
mod reading;
#[cfg(test)]
mod reading_tests;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeSeed;
use serde_json::value::RawValue;
use thiserror::Error;

use crate::cloud_event::CloudEventShape;
use crate::collector::{Collector, Shape};
use crate::event::EventShape;
use crate::item::ItemShape;
use crate::json::{BodySeed, ItemSeed, Raw, RawItem, read_unpaired, unpaired_item};
use crate::named::NamedShape;
use crate::plain::Taken;
use crate::reading::ReadingShape;
use headcount_model::{BYTE_ORDER_MARK, ErasedTenants, GroupedItems, Quarter};

pub use crate::cloud_event::binary::{
    is_attribute_header, parse_binary, parse_binary_by, structured,
};
pub use crate::cloud_event::one::{CloudEvent, parse_cloud_event};
pub use crate::findings::{ByReason, Finding, Findings, Reason};
pub use crate::named::{Layout, PATH_CHARS_MAX, Timing};
pub use crate::reading::{Mapping, ReadingRules};

/// Maximum number of invalid items that the error of a rejected body names.
pub const INVALID_ITEMS_MAX: usize = 100;

/// What is wrong with an erased tenant. It continues the name of the field.
pub const ERASED: &str = "is erased, and takes no items, events or voids";

/// The format of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// One item, or an array of items.
    Json,
    /// One item per line, without brackets and commas.
    Ndjson,
}

/// What a body has whose items get a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dated {
    /// Items. All get the present time; a field `time` is ignored.
    Items(Format),
    /// Events: items that may have a field `time`.
    Events(Format),
    /// One CloudEvent in its JSON format.
    CloudEvent,
    /// An array of CloudEvents.
    CloudEventBatch,
}

/// How a body with invalid items is handled.
pub enum Invalid<'r> {
    /// The body is rejected.
    RefusesAll,
    /// The valid items are returned, with the errors of the others. The function is called before
    /// each error is kept, and returns whether there is room for that many bytes.
    IsLeftOut(&'r mut dyn FnMut(usize) -> bool),
}

/// What the caller decides about invalid items.
pub struct Rules<'r> {
    /// How they are handled.
    pub invalid: Invalid<'r>,
    /// Tenants whose items are invalid. That costs a search for each item.
    pub erased: Option<&'r ErasedTenants>,
    /// Where invalid and doubtful items are counted, also if the body is rejected for them.
    pub findings: Option<&'r mut Findings>,
}

impl<'r> From<Invalid<'r>> for Rules<'r> {
    fn from(invalid: Invalid<'r>) -> Self {
        Self {
            invalid,
            erased: None,
            findings: None,
        }
    }
}

/// An error of one item.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = Fault))]
pub struct ItemError {
    /// The index of the item in the array or, in NDJSON, of its line. It starts at 0.
    pub index: usize,
    /// A JSON Pointer (RFC 6901) to the error, within the body or, in NDJSON, within the line.
    pub pointer: String,
    /// What is wrong.
    pub detail: String,
}

/// Why a body is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ParseError {
    /// The body is not valid JSON or NDJSON.
    #[error("{detail}")]
    Malformed {
        /// In NDJSON, the index of the line.
        line: Option<usize>,
        /// What is wrong, and where.
        detail: String,
    },
    /// Some items are invalid: the errors of the first [`INVALID_ITEMS_MAX`] invalid items.
    #[error("the items have {} errors", .0.len())]
    Invalid(Vec<ItemError>),
    /// There are more items than allowed.
    #[error("the body has more than {0} items")]
    TooMany(usize),
    /// There is no room for the errors of the invalid items.
    #[error("no room for the errors of the invalid items")]
    NoRoom,
}

/// A body's items.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Items {
    /// The valid items by tenant, and events also by quarter-hour.
    pub tenants: GroupedItems,
    /// The number of these items, including duplicates.
    pub count: usize,
    /// The errors of the items that were left out, in their order; see [`Invalid::IsLeftOut`].
    pub left_out: Vec<ItemError>,
}

/// Parses a JSON body: one item, or an array of at most `items_max` items.
///
/// # Errors
/// [`ParseError`]. The whole body is read first: malformed JSON takes precedence over invalid
/// items.
pub fn parse_json(body: &[u8], items_max: usize) -> Result<Items, ParseError> {
    parse(Format::Json, body, items_max, Invalid::RefusesAll)
}

/// Parses an NDJSON body: one item per line, at most `items_max` items. Blank lines are skipped.
///
/// # Errors
/// [`ParseError`]. The whole body is read first: malformed JSON takes precedence over invalid
/// items.
pub fn parse_ndjson(body: &[u8], items_max: usize) -> Result<Items, ParseError> {
    parse(Format::Ndjson, body, items_max, Invalid::RefusesAll)
}

/// Parses a body of at most `items_max` items, including invalid ones. With
/// [`Invalid::IsLeftOut`], a line of NDJSON that is not JSON is an invalid item.
///
/// # Errors
/// [`ParseError`]. The whole body is read first: malformed JSON takes precedence over invalid
/// items.
pub fn parse(
    format: Format,
    body: &[u8],
    items_max: usize,
    invalid: Invalid<'_>,
) -> Result<Items, ParseError> {
    parse_by(format, body, items_max, invalid.into())
}

/// Like [`parse`], with all [`Rules`].
///
/// # Errors
/// As for [`parse`].
pub fn parse_by(
    format: Format,
    body: &[u8],
    items_max: usize,
    rules: Rules<'_>,
) -> Result<Items, ParseError> {
    let collector = Collector::new(ItemShape::new(None), items_max, rules);
    read(format, body, collector)
}

/// Parses a body as [`parse`] does, into events. `now` is the present Unix time in seconds: the
/// time of events that have none.
///
/// # Errors
/// As for [`parse`].
pub fn parse_dated(
    dated: Dated,
    now: i64,
    body: &[u8],
    items_max: usize,
    invalid: Invalid<'_>,
) -> Result<Items, ParseError> {
    parse_dated_by(dated, now, body, items_max, invalid.into())
}

/// Like [`parse_dated`], with all [`Rules`].
///
/// # Errors
/// As for [`parse`].
pub fn parse_dated_by(
    dated: Dated,
    now: i64,
    body: &[u8],
    items_max: usize,
    rules: Rules<'_>,
) -> Result<Items, ParseError> {
    match dated {
        Dated::Items(format) => {
            let shape = ItemShape::new(Some(Quarter::nearest(now)));
            read(format, body, Collector::new(shape, items_max, rules))
        }
        Dated::Events(format) => {
            let shape = EventShape::new(now);
            read(format, body, Collector::new(shape, items_max, rules))
        }
        Dated::CloudEvent | Dated::CloudEventBatch => {
            cloud_event::check_mode(dated == Dated::CloudEventBatch, body)?;
            let collector = Collector::new(CloudEventShape::new(now), items_max, rules);
            read(Format::Json, body, collector)
        }
    }
}

/// Parses a body as [`parse_by`] does, with the fields that `layout` names. Unlike in
/// [`parse_dated`], a field `value` is ignored: its sender may be unable to leave it out.
///
/// # Errors
/// As for [`parse`].
pub fn parse_named(
    (layout, timing): (&Layout, Timing),
    format: Format,
    body: &[u8],
    items_max: usize,
    rules: Rules<'_>,
) -> Result<Items, ParseError> {
    let collector = Collector::new(NamedShape::new(layout, timing), items_max, rules);
    read(format, body, collector.naming(layout))
}

/// Parses a body of readings, which has the form of one of events.
///
/// # Errors
/// As for [`parse`].
pub fn parse_readings(
    reading: ReadingRules<'_>,
    dated: Dated,
    body: &[u8],
    items_max: usize,
    rules: Rules<'_>,
) -> Result<Items, ParseError> {
    let format = match dated {
        Dated::Items(format) | Dated::Events(format) => Some(format),
        Dated::CloudEvent | Dated::CloudEventBatch => {
            cloud_event::check_mode(dated == Dated::CloudEventBatch, body)?;
            None
        }
    };
    let collector = Collector::new(
        ReadingShape::new(reading, format.is_none()),
        items_max,
        rules,
    );
    read(
        format.unwrap_or(Format::Json),
        body,
        collector.naming(reading.layout),
    )
}

/// Reads a whole body. Each shape has its own copy of the code, so items do not pay for events.
fn read<S: Shape>(
    format: Format,
    body: &[u8],
    mut collector: Collector<'_, S>,
) -> Result<Items, ParseError> {
    let text = body
        .strip_prefix(BYTE_ORDER_MARK.as_bytes())
        .unwrap_or(body);
    let skipped = body.len() - text.len();
    match (std::str::from_utf8(text), format) {
        (Ok(text), Format::Json) => read_json(text, skipped, &mut collector)?,
        (Ok(text), Format::Ndjson) => {
            for (index, line) in text.split('\n').enumerate() {
                read_line(index, line, skipped, &mut collector)?;
            }
        }
        (Err(_), Format::Ndjson) if collector.leaves_out() => {
            read_bytes(text, skipped, &mut collector)?;
        }
        // Ignored fields must be UTF-8 as well.
        (Err(error), Format::Ndjson) => {
            let valid = &text[..error.valid_up_to()];
            let begin = valid.iter().rposition(|byte| *byte == b'\n');
            let index = valid.iter().filter(|byte| **byte == b'\n').count();
            let what = not_utf8_in_line(valid.len() - begin.map_or(0, |begin| begin + 1));
            return Err(ParseError::Malformed {
                line: Some(index),
                detail: format!("line index {index}: {what}"),
            });
        }
        (Err(error), Format::Json) => {
            return Err(ParseError::Malformed {
                line: None,
                detail: format!("invalid UTF-8 at byte {}", skipped + error.valid_up_to()),
            });
        }
    }
    collector.finish()
}

/// Reads a JSON body, after the first `skipped` bytes of it.
fn read_json<S: Shape>(
    text: &str,
    skipped: usize,
    collector: &mut Collector<'_, S>,
) -> Result<(), ParseError> {
    let Taken::Elements(taken) = plain::read_body(text, collector) else {
        return Ok(());
    };
    let mut json = serde_json::Deserializer::from_str(text);
    let seed = BodySeed { collector, taken };
    let mut parsed = seed.deserialize(&mut json).and_then(|()| json.end());
    if parsed.is_err() && !collector.is_stopped() && may_be_unpaired(text) {
        collector.start_again();
        parsed = read_unpaired(text, collector);
    }
    match parsed {
        Err(error) if !collector.is_stopped() => {
            let (what, line, column) = placed(&error, skipped);
            Err(ParseError::Malformed {
                line: None,
                detail: match line {
                    0 => what,
                    _ => format!("{what} at line {line} column {column}"),
                },
            })
        }
        // If the collector has stopped, `finish` returns the error.
        _ => Ok(()),
    }
}

/// Reads the line with this index. `skipped` is the number of bytes of the body that were skipped
/// before the first line.
fn read_line<S: Shape>(
    index: usize,
    line: &str,
    skipped: usize,
    collector: &mut Collector<'_, S>,
) -> Result<(), ParseError> {
    if collector.is_stopped() || line.bytes().all(|byte| byte.is_ascii_whitespace()) {
        return Ok(());
    }
    if let Some(fields) = plain::read_alone(collector.shape(), line) {
        collector.take(index, None, &RawItem::Object(fields));
        return Ok(());
    }
    let mut json = serde_json::Deserializer::from_str(line);
    let seed = ItemSeed::<S, false>(collector.shape());
    let parsed = seed.deserialize(&mut json).and_then(|item| {
        json.end()?;
        Ok(item)
    });
    let error = match parsed.or_else(|error| unpaired_line(collector.shape(), line).ok_or(error)) {
        Ok(item) => {
            collector.take(index, None, &item);
            return Ok(());
        }
        Err(error) => error,
    };
    // The line number in the error is always 1, which would be confusing next to the line's index.
    let (what, _, column) = placed(&error, if index == 0 { skipped } else { 0 });
    let what = format!("{what} at column {column}");
    if collector.leaves_out() {
        collector.take_broken(index, format!("is not JSON: {what}"));
        return Ok(());
    }
    Err(ParseError::Malformed {
        line: Some(index),
        detail: format!("line index {index}: {what}"),
    })
}

/// Returns the item of a line in which a string has half of a surrogate pair, if the line is
/// otherwise JSON.
fn unpaired_line<'a, S: Shape>(shape: &S, line: &'a str) -> Option<Raw<'a, S>> {
    let json: Option<&RawValue> = may_be_unpaired(line)
        .then(|| serde_json::from_str(line).ok())
        .flatten();
    json.and_then(|json| unpaired_item(shape, json).ok())
}

/// Whether half of a surrogate pair may be the only reason why `json` could not be read.
fn may_be_unpaired(json: &str) -> bool {
    json.contains("\\u")
}

/// Reads lines, and leaves out those that are not UTF-8.
fn read_bytes<S: Shape>(
    text: &[u8],
    skipped: usize,
    collector: &mut Collector<'_, S>,
) -> Result<(), ParseError> {
    for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
        match std::str::from_utf8(line) {
            Ok(line) => read_line(index, line, skipped, collector)?,
            Err(error) if !collector.is_stopped() => {
                collector.take_broken(index, not_utf8_in_line(error.valid_up_to()));
            }
            Err(_) => break,
        }
    }
    Ok(())
}

fn not_utf8_in_line(valid_bytes: usize) -> String {
    format!("invalid UTF-8 at column {}", valid_bytes + 1)
}

/// Returns what is wrong, and its line and column in the body; both are 0 if unknown.
fn placed(error: &serde_json::Error, skipped: usize) -> (String, usize, usize) {
    let (line, column) = (error.line(), error.column());
    let text = error.to_string();
    let place = format!(" at line {line} column {column}");
    let what = text.strip_suffix(&place).unwrap_or(&text).to_owned();
    (
        what,
        line,
        if line == 1 { column + skipped } else { column },
    )
}

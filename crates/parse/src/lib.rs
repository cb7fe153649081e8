//! Parses request bodies into items, events and readings: JSON (one or an array), NDJSON (one per
//! line), and CloudEvents.
//!
//! Invariant: parsing is all or nothing, unless invalid items are left out: it returns either all
//! items of the body, which are valid, or an error that names what is wrong and where in the whole
//! body. No input causes a panic. Allocations are bounded by the size of the body, except for the
//! errors of items that are left out, for which memory is reserved first.
//!
//! The layers, from the bottom: JSON fields (`plain`, `json`); options, errors and findings; the
//! collector; the shapes of items, events and readings; the readers of a body (`body`, `seeds`).

mod body;
mod cloud_event;
mod collector;
mod event;
#[cfg(test)]
mod event_tests;
mod faults;
mod findings;
mod found;
mod ignored;
mod item;
mod json;
mod named;
#[cfg(test)]
mod named_tests;
#[cfg(test)]
mod number_tests;
mod options;
mod outcome;
mod path;
mod plain;
mod posted;
mod reading;
#[cfg(test)]
mod reading_tests;
mod seeds;
#[cfg(test)]
mod tests;
mod zoned;

use crate::body::read;
use crate::cloud_event::CloudEventShape;
use crate::collector::Collector;
use crate::event::EventShape;
use crate::item::ItemShape;
use crate::named::NamedShape;
use crate::reading::ReadingShape;
use headcount_model::Quarter;

pub use crate::cloud_event::binary::{
    is_attribute_header, parse_binary, parse_binary_by, structured,
};
pub use crate::cloud_event::one::{CloudEvent, parse_cloud_event};
pub use crate::findings::{ByReason, Finding, Findings, Reason};
pub use crate::json::Written;
pub use crate::options::{Dated, Format, Invalid, Layout, PATH_CHARS_MAX, Rules, Timing};
pub use crate::outcome::{ERASED, INVALID_ITEMS_MAX, ItemError, Items, ParseError};
pub use crate::path::{IsAlike, value_at};
pub use crate::posted::{PostedReading, Rival};
pub use crate::reading::embedded::{EmbeddedReading, ValidReading};
pub use crate::reading::{Mapping, ReadingRules};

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

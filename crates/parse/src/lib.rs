//! Parses request bodies into items, events and readings: JSON (one or an array), NDJSON (one per
//! line), and CloudEvents.
//!
//! Invariant: parsing is all or nothing, unless invalid items are left out: it returns either all
//! items of the body, which are valid, or an error that names what is wrong and where in the whole
//! body. No input causes a panic. Allocations are bounded by the size of the body, except for the
//! errors of items that are left out, for which memory is reserved first.
//!
//! The layers, from the bottom: JSON fields (`plain`, `json`); options, errors and findings; the
//! collector; the parsers of items, events and readings; the readers of a body (`body`, `seeds`).

mod body;
mod clock;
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
use crate::cloud_event::CloudEventParser;
use crate::collector::Collector;
use crate::event::EventParser;
use crate::item::ItemParser;
use crate::named::NamedParser;
use crate::outcome::INVALID_ITEMS_MAX;
use crate::reading::{ReadingParser, ReadingRules};
use headcount_model::PostKind;

pub use crate::cloud_event::binary::{is_attribute_header, parse_binary, structured};
pub use crate::cloud_event::one::{CloudEvent, parse_cloud_event};
pub use crate::findings::{ByReason, Finding, Findings, Reason};
pub use crate::json::WrittenField;
pub use crate::options::{
    BodyFormat, BodySpec, Encoding, FieldNames, Invalid, Mapping, PATH_CHARS_MAX, Rules,
};
pub use crate::outcome::{ERASED, ItemError, Items, ParseError};
pub use crate::path::{IsAlike, value_at};
pub use crate::posted::{PostedReading, Rival};
pub use crate::reading::embedded::{EmbeddedReading, ValidReading};

/// Parses a body. `now_ms` is the present Unix time in milliseconds, which matters only if the
/// body [needs the clock](BodySpec::needs_clock). With [`Invalid::IsLeftOut`], a line of NDJSON
/// that is not JSON is an invalid item.
///
/// # Errors
/// [`ParseError`]. The whole body is read first: malformed JSON takes precedence over invalid
/// items.
pub fn parse(
    spec: &BodySpec,
    body: &[u8],
    now_ms: u64,
    rules: Rules<'_>,
) -> Result<Items, ParseError> {
    let (format, are_cloud_events) = match spec.encoding {
        Encoding::Plain(format) => (format, false),
        Encoding::CloudEvent | Encoding::CloudEventBatch => {
            cloud_event::check_mode(spec.encoding == Encoding::CloudEventBatch, body)?;
            (BodyFormat::Json, true)
        }
    };
    let now = (now_ms / 1_000).cast_signed();
    match (spec.kind, spec.names.as_deref()) {
        (PostKind::Readings, names) => {
            let (usual_names, usual_mapping) = Default::default();
            let reading = ReadingRules {
                names: names.unwrap_or(&usual_names),
                mapping: spec.mapping.as_deref().unwrap_or(&usual_mapping),
                now_ms,
            };
            let parser = ReadingParser::new(reading, are_cloud_events);
            read(format, body, Collector::new(parser, spec, rules))
        }
        _ if are_cloud_events => {
            let parser = CloudEventParser::new(now);
            read(format, body, Collector::new(parser, spec, rules))
        }
        (_, Some(names)) => {
            let parser = NamedParser::new(names, spec, now);
            read(format, body, Collector::new(parser, spec, rules))
        }
        (PostKind::Events, None) => {
            let parser = EventParser::new(now);
            read(format, body, Collector::new(parser, spec, rules))
        }
        (PostKind::Items | PostKind::Voids | PostKind::ReadingVoids, None) => {
            let parser = ItemParser::new(spec.quarter_of_all(now));
            read(format, body, Collector::new(parser, spec, rules))
        }
    }
}

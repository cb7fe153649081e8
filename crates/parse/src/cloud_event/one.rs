//! Parses a single CloudEvent for a caller that needs its id as text, such as the file importer.
//!
//! Invariant: the event is valid exactly if `POST /events` accepts it, and gets the same id, tenant
//! and time.

use serde::de::DeserializeSeed;

use super::{CloudEventParser, Name};
use crate::body::unpaired_line;
use crate::collector::{ElementParser, RawItem};
use crate::faults::{Faults, ItemLocation};
use crate::seeds::ItemSeed;
use crate::zoned::without_zone;
use crate::{Invalid, ParseError};
use headcount_calendar::{Numbers, parse_instant};

/// The parts of a CloudEvent that matter for counting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudEvent {
    /// Its `subject`.
    pub tenant: String,
    /// Its `source`, a space, and its `id`.
    pub id: String,
    /// Its `time` in Unix seconds, if it has one.
    pub time: Option<i64>,
}

/// Parses one CloudEvent in its JSON format. `now` is the current Unix time in seconds.
///
/// # Errors
/// The event is invalid. The messages are the same as for `POST /events`.
pub fn parse_cloud_event(json: &str, now: i64) -> Result<CloudEvent, String> {
    let mut parser = CloudEventParser::new(now);
    let mut text = serde_json::Deserializer::from_str(json);
    let read = ItemSeed::<_, false>(&parser).deserialize(&mut text);
    let read = read.and_then(|item| text.end().map(|()| item));
    let event = match read.or_else(|error| unpaired_line(&parser, json).ok_or(error)) {
        Ok(RawItem::Object(event)) => event,
        Ok(RawItem::Other(found)) => {
            return Err(format!(
                "must be {}, not {found}",
                CloudEventParser::EXPECTED
            ));
        }
        Err(error) => return Err(format!("is not JSON: {error}")),
    };
    let mut faults = Faults::new(Invalid::RefusesAll.into());
    parser.take(&event, ItemLocation::alone(0), &mut faults);
    if let Err(ParseError::Invalid(errors)) = faults.finish(1) {
        return Err(Vec::from_iter(errors.into_iter().map(|error| error.detail)).join("; "));
    }
    let time = event.text(Name::Time).ok();
    Ok(CloudEvent {
        tenant: event.text(Name::Subject).unwrap_or_default().to_owned(),
        id: parser.id,
        time: time.and_then(|text| parse_instant(without_zone(text).ok()?, Numbers::Plain).ok()),
    })
}

//! Parses a CloudEvent 1.0 (<https://github.com/cloudevents/spec>). Its tenant is `subject`; its id
//! is `source`, a space, and `id`.
//!
//! Invariant: two CloudEvents have the same id only if `source` and `id` are the same, in whichever
//! mode they arrive. That is why a `source` must not contain a space; no valid URI does.

pub(crate) mod binary;
pub(crate) mod one;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use serde::de::MapAccess;
use serde_json::value::RawValue;
use thiserror::Error;

use crate::collector::ElementParser;
use crate::event::NOT_SUMMED;
use crate::faults::{Faults, ItemLocation, MISSING, REPEATED, UNPAIRED, When};
use crate::ignored::Ignored;
use crate::json::{Field, FieldName, field, next_name};
use crate::outcome::Items;
use crate::zoned::without_zone;
use crate::{ItemError, ParseError};
use headcount_calendar::{Numbers, TimeError, event_quarter, parse_instant};
use headcount_model::{
    BYTE_ORDER_MARK, CheckedTenant, Grouper, ITEM_ID_CHARS_MAX, NameError, Quarter, check_item_id,
};

/// The attributes that are read. No others count, and neither does the data.
#[derive(Debug, Clone, Copy)]
enum Name {
    Specversion,
    Type,
    Source,
    Id,
    Subject,
    Time,
    Value,
}

impl FieldName for Name {
    fn of(name: &str) -> Option<Self> {
        match name {
            "specversion" => Some(Self::Specversion),
            "type" => Some(Self::Type),
            "source" => Some(Self::Source),
            "id" => Some(Self::Id),
            "subject" => Some(Self::Subject),
            "time" => Some(Self::Time),
            "value" => Some(Self::Value),
            _ => None,
        }
    }
}

/// What is wrong with an attribute. The messages follow the attribute's name.
#[derive(Debug, Clone, Copy, Error)]
enum Fault {
    #[error("{MISSING}")]
    Missing,
    #[error("{MISSING}: it names the tenant")]
    NoTenant,
    #[error("{REPEATED}")]
    Repeated,
    #[error("{UNPAIRED}")]
    Unpaired,
    #[error("must be a string, not {0}")]
    NoString(&'static str),
    #[error("has a % that begins no percent-encoding in its header: write it as %25")]
    Percent,
    #[error("has a quotation mark that is not closed in its header: write it as %22")]
    Quote,
    #[error("must be UTF-8, percent-encoded in its header")]
    NotUtf8,
    #[error("must be \"1.0\"")]
    Version,
    #[error("must not contain a space, because it is a URI reference")]
    Space,
    #[error("and source must together have at most {} characters", ITEM_ID_CHARS_MAX - 1)]
    TooLong,
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Time(#[from] TimeError),
}

/// The text of an attribute, or why it has none.
type Attribute<'a> = Result<Cow<'a, str>, Fault>;

/// The attributes of a CloudEvent, indexed by [`Name`]; `None` if absent.
#[derive(Default)]
pub(crate) struct Attributes<'a> {
    known: [Option<Attribute<'a>>; Name::Value as usize + 1],
    ignored: Ignored<'a>,
}

impl<'a> Attributes<'a> {
    fn set(&mut self, name: Name, value: Attribute<'a>) {
        let kept = &mut self.known[name as usize];
        *kept = Some(match kept {
            None => value,
            Some(_) => Err(Fault::Repeated),
        });
    }

    /// Stores a field if it is a known attribute.
    pub(crate) fn note(&mut self, name: &str, json: &'a RawValue) {
        Name::of(name)
            .into_iter()
            .for_each(|name| self.set(name, attribute(json)));
    }

    fn text(&self, name: Name) -> Result<&str, Fault> {
        let kept = self.known[name as usize].as_ref().ok_or(Fault::Missing)?;
        kept.as_deref().map_err(|fault| *fault)
    }

    /// An attribute that must be a string of the specification's type system, and not empty.
    fn required(&self, name: Name) -> Result<&str, Fault> {
        match self.text(name)? {
            "" => Err(NameError::Empty.into()),
            text if text.chars().any(char::is_control) => Err(NameError::Control.into()),
            text => Ok(text),
        }
    }

    fn version(&self) -> Result<(), Fault> {
        match self.text(Name::Specversion)? {
            "1.0" => Ok(()),
            _ => Err(Fault::Version),
        }
    }

    fn source(&self) -> Result<&str, Fault> {
        match self.required(Name::Source)? {
            source if source.contains(' ') => Err(Fault::Space),
            source => Ok(source),
        }
    }

    fn tenant(&self) -> Result<CheckedTenant<'_>, Fault> {
        match self.text(Name::Subject) {
            Err(Fault::Missing) => Err(Fault::NoTenant),
            text => Ok(CheckedTenant::new(text?)?),
        }
    }

    fn quarter(&self, now: i64) -> Result<Quarter, Fault> {
        match self.text(Name::Time) {
            Err(Fault::Missing) => Ok(Quarter::nearest(now)),
            text => {
                let seconds = parse_instant(without_zone(text?)?, Numbers::Plain)?;
                Ok(event_quarter(seconds, now)?)
            }
        }
    }
}

/// Converts a JSON value. `null` means that the attribute is not set (JSON format, §2.2).
fn attribute(json: &RawValue) -> Attribute<'_> {
    match field(json) {
        Field::Text(text) if json.get().starts_with('"') => Ok(text),
        Field::Unpaired => Err(Fault::Unpaired),
        Field::Other(_) if json.get() == "null" => Err(Fault::Missing),
        Field::Other(found) => Err(Fault::NoString(found)),
        _ => Err(Fault::NoString("a number")),
    }
}

/// Rejects a batch that is an object, and a single event that is an array. The parser reports all
/// other wrong bodies.
pub(crate) fn check_mode(is_batch: bool, body: &[u8]) -> Result<(), ParseError> {
    let text = body.strip_prefix(BYTE_ORDER_MARK.as_bytes());
    let detail = match (is_batch, text.unwrap_or(body).trim_ascii_start().first()) {
        (true, Some(b'{')) => {
            "must be an array: send one CloudEvent with Content-Type: application/cloudevents+json"
        }
        (false, Some(b'[')) => {
            "must be one CloudEvent: send an array with Content-Type: \
             application/cloudevents-batch+json"
        }
        _ => return Ok(()),
    };
    Err(ParseError::Invalid(vec![ItemError {
        index: 0,
        pointer: String::new(),
        detail: detail.to_owned(),
        code: ItemError::INVALID,
    }]))
}

/// Parses and collects CloudEvents.
pub(crate) struct CloudEventParser {
    /// The present Unix time, in seconds.
    now: i64,
    sightings: Grouper,
    /// The id of the last event; the buffer is reused.
    id: String,
}

impl CloudEventParser {
    pub(crate) fn new(now: i64) -> Self {
        Self {
            now,
            sightings: Grouper::default(),
            id: String::new(),
        }
    }

    /// Returns the tenant and the quarter-hour of an event whose attributes are valid; otherwise
    /// adds their errors.
    pub(crate) fn check<'e>(
        &mut self,
        event: &'e Attributes<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<(CheckedTenant<'e>, Quarter)> {
        let version = faults.checked(place, "specversion", event.version());
        let kind = faults.checked(place, "type", event.required(Name::Type));
        let source = faults.checked(place, "source", event.source());
        let id = event.required(Name::Id);
        let id = id.and_then(|id| source.map(|source| self.join(source, id)).transpose());
        let id = faults.checked(place, "id", id).flatten();
        let tenant = faults.checked(place, "subject", event.tenant());
        let tenant = tenant.and_then(|tenant| faults.unless_barred(place, "subject", tenant));
        let quarter = event.quarter(self.now);
        if matches!(quarter, Err(Fault::Time(TimeError::Late))) {
            faults.next_code = ItemError::TIME_AHEAD;
        }
        let quarter = faults.checked(place, "time", quarter);
        version.and(kind).and(id).and(tenant).zip(quarter)
    }

    /// The id of the event that was checked last.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Makes the event's id. It obeys the rules of all ids, so that it can be looked up.
    fn join(&mut self, source: &str, id: &str) -> Result<(), Fault> {
        self.id.clear();
        self.id.extend([source, " ", id]);
        // Both parts are already validated, so only the length can be wrong.
        check_item_id(&self.id).map_err(|_| Fault::TooLong)
    }
}

impl ElementParser for CloudEventParser {
    type Fields<'a> = Attributes<'a>;

    const EXPECTED: &'static str = "a CloudEvent, which is an object";

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<Attributes<'de>, A::Error> {
        let mut attributes = Attributes::default();
        while let Some(name) = next_name::<A, UNPAIRED>(&mut object)? {
            let value: &RawValue = object.next_value()?;
            match Name::of(&name) {
                Some(name) => attributes.set(name, attribute(value)),
                None => attributes.ignored.note(name, value.get()),
            }
        }
        Ok(attributes)
    }

    fn take(&mut self, event: &Attributes<'_>, place: ItemLocation, faults: &mut Faults<'_>) {
        let checked = self.check(event, place, faults);
        if !matches!(event.text(Name::Value), Err(Fault::Missing)) {
            return faults.of_field(place, "value", &NOT_SUMMED);
        }
        let when = (event.text(Name::Time)).map_or(When::Missing, |text| When::Own(text, self.now));
        if let Some((tenant, quarter)) = checked
            && faults.is_as_meant(place, tenant, when, &event.ignored)
            && !faults.refuse_all()
        {
            self.sightings.add(tenant, Some(quarter), &self.id);
        }
    }

    fn tenant<'f>(&'f self, event: &'f Attributes<'_>) -> Option<&'f str> {
        event.text(Name::Subject).ok()
    }

    fn required(&self) -> Vec<&str> {
        vec!["specversion", "type", "source", "id", "subject"]
    }

    fn clear(&mut self) {
        self.sightings = Grouper::default();
    }

    fn into_items(self) -> Items {
        self.sightings.finish().into()
    }
}

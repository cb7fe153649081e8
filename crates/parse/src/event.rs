//! The shape of an event: an item that may have a time.
//!
//! Invariant: only an event without `time` gets the clock's. A time that cannot be read, also
//! `null`, is an error: the event would count in a period in which it did not happen.

use std::marker::PhantomData;

use serde::de::{IgnoredAny, MapAccess};
use serde_json::value::RawValue;
use thiserror::Error;

use crate::collector::Shape;
use crate::faults::{Faults, Place, REPEATED};
use crate::item::{ItemFields, ItemShape};
use crate::json::{Field, FieldName, NameSeed, Written, field, field_of_json};
use crate::plain::Scanner;
use headcount_calendar::{Numbers, TimeError, event_quarter, parse_instant, parse_unix};
use headcount_model::{GroupedItems, Grouper, Quarter};

/// Why an event must not have a field `value`.
pub(crate) const NOT_SUMMED: &str =
    "is not supported: ids are counted, and nothing is summed. Leave it out";

/// Why an event must not have a field `specversion`: as a CloudEvent, it has another id and tenant.
const OTHER_TYPE: &str = "marks a CloudEvent: send one with Content-Type: \
                          application/cloudevents+json, or an array with \
                          application/cloudevents-batch+json";

/// Reads events, and keeps them.
pub(crate) struct EventShape {
    /// The present Unix time, in seconds.
    now: i64,
    sightings: Grouper,
}

/// The fields of an event.
#[derive(Default)]
pub(crate) struct EventFields<'a> {
    item: ItemFields<'a>,
    time: Written<'a>,
    has_value: bool,
    has_specversion: bool,
}

enum Name {
    Id,
    Tenant,
    Time,
    Value,
    Specversion,
}

impl FieldName for Name {
    fn of(name: &str) -> Option<Self> {
        match name {
            "id" => Some(Self::Id),
            "tenant" => Some(Self::Tenant),
            "time" => Some(Self::Time),
            "value" => Some(Self::Value),
            "specversion" => Some(Self::Specversion),
            _ => None,
        }
    }
}

/// Why a field is not a time. The messages continue "time …".
#[derive(Debug, Error)]
enum TimeFault {
    #[error(transparent)]
    Time(#[from] TimeError),
    #[error("{REPEATED}")]
    Repeated,
    #[error("must be a string or a number, not {0}; leave it out to use the clock of the service")]
    Other(&'static str),
}

impl EventShape {
    pub(crate) fn new(now: i64) -> Self {
        let sightings = Grouper::default();
        Self { now, sightings }
    }

    fn quarter(&self, time: Written<'_>) -> Result<Quarter, TimeFault> {
        match time {
            Written::Missing => Ok(Quarter::nearest(self.now)),
            Written::Repeated => Err(TimeFault::Repeated),
            Written::Once(json) => Ok(event_quarter(seconds_of_json(json)?, self.now)?),
        }
    }
}

fn seconds_of_json(json: &str) -> Result<i64, TimeFault> {
    if let Some(b'-' | b'0'..=b'9') = json.as_bytes().first() {
        return Ok(parse_unix(json)?);
    }
    match field_of_json(json) {
        // Many writers of JSON put integers of 64 bits in quotes.
        Field::Text(text) => Ok(parse_instant(&text, Numbers::Plain)?),
        Field::Other(found) => Err(TimeFault::Other(found)),
        _ => Err(TimeError::Form.into()),
    }
}

impl Shape for EventShape {
    type Fields<'a> = EventFields<'a>;

    const EXPECTED: &'static str = ItemShape::EXPECTED;

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        mut object: A,
    ) -> Result<EventFields<'de>, A::Error> {
        let (mut id, mut tenant, mut time) = (Field::Missing, Field::Missing, Written::Missing);
        let (mut has_value, mut has_specversion) = (false, false);
        while let Some(name) = object.next_key_seed(NameSeed::<_, UNPAIRED>(PhantomData))? {
            match name {
                Some(Name::Id) => id.set(field(object.next_value()?)),
                Some(Name::Tenant) => tenant.set(field(object.next_value()?)),
                Some(Name::Time) => time.set(object.next_value::<&RawValue>()?.get()),
                Some(Name::Value | Name::Specversion) | None => {
                    has_value |= matches!(name, Some(Name::Value));
                    has_specversion |= matches!(name, Some(Name::Specversion));
                    object.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(EventFields {
            item: ItemFields { id, tenant },
            time,
            has_value,
            has_specversion,
        })
    }

    fn read_plain<'a>(scanner: &mut Scanner<'a>) -> Option<EventFields<'a>> {
        let mut fields = EventFields::default();
        scanner.object(|name, value| match Name::of(name) {
            Some(Name::Id) => fields.item.id.set(value.into()),
            Some(Name::Tenant) => fields.item.tenant.set(value.into()),
            Some(Name::Time) => fields.time.set(value.json),
            Some(Name::Value) => fields.has_value = true,
            Some(Name::Specversion) => fields.has_specversion = true,
            None => {}
        })?;
        Some(fields)
    }

    fn take(&mut self, fields: &EventFields<'_>, place: Place, faults: &mut Faults<'_>) {
        if fields.has_specversion {
            return faults.of_field(place, "specversion", &OTHER_TYPE);
        }
        let item = fields.item.check(place, faults);
        let quarter = faults.checked(place, "time", self.quarter(fields.time));
        if fields.has_value {
            return faults.of_field(place, "value", &NOT_SUMMED);
        }
        if let (Some((tenant, id)), Some(quarter), false) = (item, quarter, faults.refuse_all()) {
            self.sightings.add(tenant, Some(quarter), id);
        }
    }

    fn clear(&mut self) {
        self.sightings = Grouper::default();
    }

    fn into_groups(self) -> GroupedItems {
        self.sightings.finish()
    }
}

//! Parses events: items that may have a time.
//!
//! Invariant: only an event without `time` gets the current time. An unparsable time, including
//! `null`, is an error: the event would count in a period in which it did not happen.

use std::borrow::Cow;

use jiff::tz::TimeZone;
use serde::de::MapAccess;
use serde_json::value::RawValue;
use thiserror::Error;

use crate::collector::Shape;
use crate::faults::{Faults, ItemLocation, REPEATED, When};
use crate::item::{ItemFields, ItemShape};
use crate::json::{Field, FieldName, Written, field_of_json, next_name};
use crate::outcome::Items;
use crate::plain::Scanner;
use crate::zoned::without_zone;
use crate::{ItemError, Reason};
use headcount_calendar::{
    Numbers, TimeError, event_quarter, parse_instant_in, parse_instant_ms, parse_unix,
};
use headcount_model::{Grouper, Quarter};

/// Why an event must not have a field `value`.
pub(crate) const NOT_SUMMED: &str = "is not supported: ids are counted, and nothing is summed. \
                                     Leave it out, or send amounts to POST /readings";

/// Why an event must not have a field `specversion`: as a CloudEvent, it has another id and tenant.
pub(crate) const OTHER_TYPE: &str = "marks a CloudEvent: send one with Content-Type: \
                          application/cloudevents+json, or an array with \
                          application/cloudevents-batch+json";

/// Parses and collects events.
pub(crate) struct EventShape {
    clock: Clock<'static>,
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

/// Why a field is not a time. The messages follow "time …".
#[derive(Debug, Error)]
enum TimeFault {
    #[error(transparent)]
    Time(#[from] TimeError),
    #[error("{REPEATED}")]
    Repeated,
    #[error("must be a string or a number, not {0}; leave it out to use the clock of the service")]
    Other(&'static str),
}

/// Reads the times of events.
#[derive(Clone, Copy)]
pub(crate) struct Clock<'z> {
    /// The present Unix time, in seconds.
    pub(crate) now: i64,
    /// The zone of times without an offset. If `None`, such times are invalid.
    pub(crate) zone: Option<&'z TimeZone>,
}

impl Clock<'_> {
    /// Records an occurrence of the time field. A log shipper may add a duplicate in another format
    /// or precision, so duplicates are an error only if their whole seconds differ.
    #[inline]
    pub(crate) fn set<'a>(self, time: &mut Written<'a>, json: &'a str) {
        match *time {
            Written::Missing => *time = Written::Once(json),
            Written::Once(first) if self.is_same(first, json) => {}
            _ => *time = Written::Repeated,
        }
    }

    #[cold]
    fn is_same(self, first: &str, second: &str) -> bool {
        matches!((self.seconds(first), self.seconds(second)), (Ok(a), Ok(b)) if a == b)
    }

    /// Returns the quarter-hour of an event; otherwise adds its error.
    #[inline]
    pub(crate) fn quarter(
        self,
        time: Written<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<Quarter> {
        let quarter = match time {
            Written::Missing => Ok(Quarter::nearest(self.now)),
            Written::Repeated => Err(TimeFault::Repeated),
            Written::Once(json) => self
                .seconds(json)
                .and_then(|seconds| Ok(event_quarter(seconds, self.now)?)),
        };
        match quarter {
            Err(TimeFault::Time(TimeError::NoOffset)) => faults.because(Reason::OFFSET),
            Err(TimeFault::Time(TimeError::Late)) => faults.next_code = ItemError::TIME_AHEAD,
            _ => {}
        }
        faults.checked(place, "time", quarter)
    }

    /// Returns the Unix time of a reading in milliseconds; otherwise adds its error.
    pub(crate) fn milliseconds(
        self,
        time: Written<'_>,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<u64> {
        let (Some(_), Written::Once(json)) = (self.quarter(time, place, faults), time) else {
            return None;
        };
        let text = field_of_json(json);
        let read = without_zone(text.text().unwrap_or(json))
            .and_then(|text| parse_instant_ms(text, Numbers::Json, self.zone));
        faults.checked(place, "time", read).map(i64::cast_unsigned)
    }

    #[inline]
    pub(crate) fn when(self, time: Written<'_>) -> When<'_> {
        match time {
            Written::Once(json) => When::Own(json.trim_matches('"'), self.now),
            Written::Missing | Written::Repeated => When::Missing,
        }
    }

    fn seconds(self, json: &str) -> Result<i64, TimeFault> {
        if let Some(b'-' | b'0'..=b'9') = json.as_bytes().first() {
            return Ok(parse_unix(json)?);
        }
        match field_of_json(json) {
            // Many writers of JSON put integers of 64 bits in quotes.
            Field::Text(text) => Ok(parse_instant_in(
                without_zone(&text)?,
                Numbers::Plain,
                self.zone,
            )?),
            Field::Other(found) => Err(TimeFault::Other(found)),
            _ => Err(TimeError::Form.into()),
        }
    }
}

impl EventShape {
    pub(crate) fn new(now: i64) -> Self {
        let (clock, sightings) = (Clock { now, zone: None }, Grouper::default());
        Self { clock, sightings }
    }
}

impl<'a> EventFields<'a> {
    /// Adds a field whose value is `json`. `text` converts the value for an id or a tenant.
    #[inline]
    fn set(&mut self, name: Cow<'a, str>, json: &'a str, text: impl FnOnce() -> Field<'a>) {
        match Name::of(&name) {
            Some(Name::Id) => self.item.id.set(text()),
            Some(Name::Tenant) => self.item.tenant.set(text()),
            // Comparing two times does not depend on `now`.
            Some(Name::Time) => Clock { now: 0, zone: None }.set(&mut self.time, json),
            Some(Name::Value) => self.has_value = true,
            Some(Name::Specversion) => self.has_specversion = true,
            None => self.item.ignored.note(name, json),
        }
    }
}

impl Shape for EventShape {
    type Fields<'a> = EventFields<'a>;

    const EXPECTED: &'static str = ItemShape::EXPECTED;

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<EventFields<'de>, A::Error> {
        let mut fields = EventFields::default();
        while let Some(name) = next_name::<A, UNPAIRED>(&mut object)? {
            let json = object.next_value::<&RawValue>()?.get();
            fields.set(name, json, || field_of_json(json));
        }
        Ok(fields)
    }

    fn read_plain<'a>(&self, scanner: &mut Scanner<'a>) -> Option<EventFields<'a>> {
        let mut fields = EventFields::default();
        scanner.object(|name, value| fields.set(name.into(), value.json, || value.into()))?;
        Some(fields)
    }

    fn take(&mut self, fields: &EventFields<'_>, place: ItemLocation, faults: &mut Faults<'_>) {
        if fields.has_specversion {
            return faults.of_field(place, "specversion", &OTHER_TYPE);
        }
        let item = fields.item.check(place, faults);
        let quarter = self.clock.quarter(fields.time, place, faults);
        if fields.has_value {
            return faults.of_field(place, "value", &NOT_SUMMED);
        }
        let when = self.clock.when(fields.time);
        if let (Some((tenant, id)), Some(quarter)) = (item, quarter)
            && faults.is_as_meant(place, tenant, when, &fields.item.ignored)
            && !faults.refuse_all()
        {
            self.sightings.add(tenant, Some(quarter), id);
        }
    }

    fn tenant<'f>(&'f self, fields: &'f EventFields<'_>) -> Option<&'f str> {
        fields.item.tenant.text()
    }

    fn clear(&mut self) {
        self.sightings = Grouper::default();
    }

    fn into_items(self) -> Items {
        self.sightings.finish().into()
    }
}

//! Parses events: items that may have a time.
//!
//! Invariant: a field that marks a reading or a CloudEvent is an error, so that neither is counted
//! as an event by mistake.

use std::borrow::Cow;

use serde::de::MapAccess;
use serde_json::value::RawValue;

use crate::clock::Clock;
use crate::collector::ElementParser;
use crate::faults::{Faults, ItemLocation};
use crate::item::{ItemFields, ItemParser};
use crate::json::{Field, FieldName, WrittenField, field_of_json, next_name};
use crate::outcome::Items;
use crate::plain::PlainScanner;
use headcount_model::Grouper;

/// Why an event must not have a field `value`.
pub(crate) const NOT_SUMMED: &str = "is not supported: ids are counted, and nothing is summed. \
                                     Leave it out, or send amounts to POST /readings";

/// Why an event must not have a field `specversion`: as a CloudEvent, it has another id and tenant.
pub(crate) const OTHER_TYPE: &str = "marks a CloudEvent: send one with Content-Type: \
                          application/cloudevents+json, or an array with \
                          application/cloudevents-batch+json";

/// Parses and collects events.
pub(crate) struct EventParser {
    clock: Clock<'static>,
    sightings: Grouper,
}

/// The fields of an event.
#[derive(Default)]
pub(crate) struct EventFields<'a> {
    item: ItemFields<'a>,
    time: WrittenField<'a>,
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

impl EventParser {
    pub(crate) fn new(now: i64) -> Self {
        let clock = Clock { now, zone: None };
        let sightings = Grouper::default();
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

impl ElementParser for EventParser {
    type Fields<'a> = EventFields<'a>;

    const EXPECTED: &'static str = ItemParser::EXPECTED;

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

    fn read_plain<'a>(&self, scanner: &mut PlainScanner<'a>) -> Option<EventFields<'a>> {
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

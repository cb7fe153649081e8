//! Parses arbitrary JSON objects, whose fields the URL of the post names.
//!
//! Invariant: a field that is named must be there; the clock and `tenant=` never stand in for it.
//! Values mean what they mean under the usual names.

use serde::de::MapAccess;
use serde_json::value::RawValue;

use crate::clock::Clock;
use crate::collector::ElementParser;
use crate::event::OTHER_TYPE;
use crate::faults::{Faults, ItemLocation, MISSING, When};
use crate::ignored::Ignored;
use crate::item::checked_id;
use crate::json::{Field, WrittenField, next_name};
use crate::options::{BodySpec, FieldNames};
use crate::outcome::Items;
use crate::path::{PathSearch, look_all};
use headcount_model::{CheckedTenant, Grouper, PostKind, Quarter};

/// Reads items by their [`FieldNames`], and keeps them.
pub(crate) struct NamedParser<'l> {
    names: &'l FieldNames,
    /// Reads the times of events; `None` for items.
    clock: Option<Clock<'l>>,
    /// The quarter-hour of all items, if they are dated.
    quarter: Option<Quarter>,
    items: Grouper,
}

pub(crate) struct NamedFields<'a> {
    id: Field<'a>,
    tenant: Field<'a>,
    time: WrittenField<'a>,
    has_specversion: bool,
    ignored: Ignored<'a>,
}

impl<'l> NamedParser<'l> {
    pub(crate) fn new(names: &'l FieldNames, spec: &BodySpec, now: i64) -> Self {
        let zone = names.zone.as_ref();
        Self {
            names,
            clock: (spec.kind == PostKind::Events).then_some(Clock { now, zone }),
            quarter: spec.quarter_of_all(now),
            items: Grouper::default(),
        }
    }
}

/// The tenant of an item, or else the one that the URL names.
pub(crate) fn tenant_of<'f>(names: &'f FieldNames, field: &'f Field<'_>) -> Option<&'f str> {
    match (field, &names.tenant_field) {
        (Field::Text(text), _) => Some(text),
        (Field::Missing | Field::Other("null"), None) => {
            names.tenant.as_ref().map(|tenant| tenant.as_str())
        }
        _ => None,
    }
}

pub(crate) fn checked_tenant<'f>(
    names: &'f FieldNames,
    field: &'f Field<'_>,
    place: ItemLocation,
    faults: &mut Faults<'_>,
) -> Option<CheckedTenant<'f>> {
    let tenant = match tenant_of(names, field) {
        Some(name) => faults.checked(place, "tenant", CheckedTenant::new(name)),
        None => faults.field(place, "tenant", field, CheckedTenant::new),
    }?;
    if (names.tenant.as_ref()).is_some_and(|expected| expected.as_str() != tenant.as_str()) {
        faults.of_field(place, "tenant", &"is not the tenant that the URL names");
        return None;
    }
    faults.unless_barred(place, "tenant", tenant)
}

impl ElementParser for NamedParser<'_> {
    type Fields<'a> = NamedFields<'a>;

    const EXPECTED: &'static str = "an object";

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<NamedFields<'de>, A::Error> {
        let [mut id, mut tenant] =
            ["id", "tenant"].map(|field| PathSearch::new(self.names.path(field), None));
        let mut time = PathSearch::new(self.names.path("time"), self.clock);
        let has_times = self.clock.is_some();
        let mut ignored = Ignored::default();
        let mut has_specversion = false;
        while let Some(name) = next_name::<A, UNPAIRED>(&mut object)? {
            let json = object.next_value::<&RawValue>()?.get();
            has_specversion |= name == "specversion";
            let time = has_times.then_some(&mut time);
            if !look_all([&mut id, &mut tenant].into_iter().chain(time), &name, json) {
                ignored.note_of_log(name, json);
            }
        }
        Ok(NamedFields {
            id: id.field(),
            tenant: tenant.field(),
            time: time.found,
            has_specversion,
            ignored,
        })
    }

    fn take(&mut self, fields: &NamedFields<'_>, place: ItemLocation, faults: &mut Faults<'_>) {
        let names = self.names;
        let clock = self.clock;
        // Its `id` alone would count beside its `source` and `id`.
        if fields.has_specversion && clock.is_some() && names.id_field.is_none() {
            return faults.of_field(place, "specversion", &OTHER_TYPE);
        }
        let id = checked_id(&fields.id, place, faults);
        let tenant = checked_tenant(names, &fields.tenant, place, faults);
        let (quarter, when) = match (clock, fields.time) {
            (Some(_), WrittenField::Missing) if names.time_field.is_some() => {
                return faults.of_field(place, "time", &MISSING);
            }
            (Some(clock), time) => (
                clock.quarter(time, place, faults).map(Some),
                clock.when(time),
            ),
            (None, _) => (
                Some(self.quarter),
                self.quarter.map_or(When::Never, |_| When::Now),
            ),
        };
        if let (Some(id), Some(tenant), Some(quarter)) = (id, tenant, quarter)
            && faults.is_as_meant(place, tenant, when, &fields.ignored)
            && !faults.refuse_all()
        {
            self.items.add(tenant, quarter, id);
        }
    }

    fn tenant<'f>(&'f self, fields: &'f NamedFields<'_>) -> Option<&'f str> {
        tenant_of(self.names, &fields.tenant)
    }

    fn required(&self) -> Vec<&str> {
        self.names.required()
    }

    fn is_full(&self) -> bool {
        self.items.is_full()
    }

    fn clear(&mut self) {
        self.items = Grouper::default();
    }

    fn into_items(self) -> Items {
        self.items.finish().into()
    }
}

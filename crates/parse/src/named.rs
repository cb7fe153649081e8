//! The shape of arbitrary JSON objects, whose fields the URL of the post names.
//!
//! Invariant: a field that is named must be there; the clock and `tenant=` never stand in for it.
//! Values mean what they mean under the usual names.

use serde::de::MapAccess;
use serde_json::value::RawValue;

use crate::collector::Shape;
use crate::event::{Clock, OTHER_TYPE};
use crate::faults::{Faults, ItemLocation, MISSING, When};
use crate::ignored::Ignored;
use crate::item::checked_id;
use crate::json::{Field, Written, next_name};
use crate::options::{Layout, Timing};
use crate::outcome::Items;
use crate::path::Search;
use headcount_model::{CheckedTenant, Grouper, Quarter};

/// Reads items by a [`Layout`], and keeps them.
pub(crate) struct NamedShape<'l> {
    layout: &'l Layout,
    timing: Timing,
    items: Grouper,
}

pub(crate) struct NamedFields<'a> {
    id: Field<'a>,
    tenant: Field<'a>,
    time: Written<'a>,
    has_specversion: bool,
    ignored: Ignored<'a>,
}

impl<'l> NamedShape<'l> {
    pub(crate) fn new(layout: &'l Layout, timing: Timing) -> Self {
        Self {
            layout,
            timing,
            items: Grouper::default(),
        }
    }

    /// What reads the times of events; `None` for items.
    fn clock(&self) -> Option<Clock<'l>> {
        let zone = self.layout.zone.as_ref();
        match self.timing {
            Timing::Own(now) => Some(Clock { now, zone }),
            Timing::Undated | Timing::Now(_) => None,
        }
    }
}

/// The tenant of an item, or else that of the layout.
pub(crate) fn tenant_of<'f>(layout: &'f Layout, field: &'f Field<'_>) -> Option<&'f str> {
    match (field, &layout.tenant_field) {
        (Field::Text(text), _) => Some(text),
        (Field::Missing | Field::Other("null"), None) => {
            layout.tenant.as_ref().map(|tenant| tenant.as_str())
        }
        _ => None,
    }
}

pub(crate) fn checked_tenant<'f>(
    layout: &'f Layout,
    field: &'f Field<'_>,
    place: ItemLocation,
    faults: &mut Faults<'_>,
) -> Option<CheckedTenant<'f>> {
    let tenant = match tenant_of(layout, field) {
        Some(name) => faults.checked(place, "tenant", CheckedTenant::new(name)),
        None => faults.field(place, "tenant", field, CheckedTenant::new),
    }?;
    if (layout.tenant.as_ref()).is_some_and(|expected| expected.as_str() != tenant.as_str()) {
        faults.of_field(place, "tenant", &"is not the tenant that the URL names");
        return None;
    }
    faults.unless_barred(place, "tenant", tenant)
}

impl Shape for NamedShape<'_> {
    type Fields<'a> = NamedFields<'a>;

    const EXPECTED: &'static str = "an object";

    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<NamedFields<'de>, A::Error> {
        let [mut id, mut tenant] =
            ["id", "tenant"].map(|field| Search::new(self.layout.path(field), None));
        let mut time = Search::new(self.layout.path("time"), self.clock());
        let has_times = self.clock().is_some();
        let (mut ignored, mut has_specversion) = (Ignored::default(), false);
        while let Some(name) = next_name::<A, UNPAIRED>(&mut object)? {
            let json = object.next_value::<&RawValue>()?.get();
            has_specversion |= name == "specversion";
            let is_time = has_times && time.look(&name, json);
            if !(id.look(&name, json) | tenant.look(&name, json) | is_time) {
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
        let (layout, clock) = (self.layout, self.clock());
        // Its `id` alone would count beside its `source` and `id`.
        if fields.has_specversion && clock.is_some() && layout.id_field.is_none() {
            return faults.of_field(place, "specversion", &OTHER_TYPE);
        }
        let id = checked_id(&fields.id, place, faults);
        let tenant = checked_tenant(layout, &fields.tenant, place, faults);
        let quarter = match (clock, self.timing, fields.time) {
            (Some(_), _, Written::Missing) if layout.time_field.is_some() => {
                return faults.of_field(place, "time", &MISSING);
            }
            (Some(clock), _, time) => clock.quarter(time, place, faults).map(Some),
            (None, Timing::Now(now), _) => Some(Some(Quarter::nearest(now))),
            (None, ..) => Some(None),
        };
        let when = match (clock, self.timing) {
            (Some(clock), _) => clock.when(fields.time),
            (None, Timing::Undated) => When::Never,
            (None, _) => When::Now,
        };
        if let (Some(id), Some(tenant), Some(quarter)) = (id, tenant, quarter)
            && faults.is_as_meant(place, tenant, when, &fields.ignored)
            && !faults.refuse_all()
        {
            self.items.add(tenant, quarter, id);
        }
    }

    fn tenant<'f>(&'f self, fields: &'f NamedFields<'_>) -> Option<&'f str> {
        tenant_of(self.layout, &fields.tenant)
    }

    fn required(&self) -> Vec<&str> {
        self.layout.required()
    }

    fn clear(&mut self) {
        self.items = Grouper::default();
    }

    fn into_items(self) -> Items {
        self.items.finish().into()
    }
}

//! Parses items: an id and a tenant.
//!
//! Invariant: all other fields are ignored, but the amounts of a reading are an error.

use serde::de::MapAccess;
use serde_json::value::RawValue;

use crate::collector::ElementParser;
use crate::faults::{Faults, ItemLocation, When};
use crate::ignored::Ignored;
use crate::json::{Field, FieldName, field, next_name};
use crate::outcome::Items;
use crate::plain::PlainScanner;
use headcount_model::{CheckedTenant, Grouper, Quarter, check_item_id};

/// Parses items, and collects them by tenant.
pub(crate) struct ItemParser {
    items: Grouper,
    /// The quarter-hour of all items, if they are dated.
    quarter: Option<Quarter>,
}

/// The fields of an item.
#[derive(Default)]
pub(crate) struct ItemFields<'a> {
    pub(crate) id: Field<'a>,
    pub(crate) tenant: Field<'a>,
    pub(crate) ignored: Ignored<'a>,
}

enum Name {
    Id,
    Tenant,
}

impl FieldName for Name {
    fn of(name: &str) -> Option<Self> {
        match name {
            "id" => Some(Self::Id),
            "tenant" => Some(Self::Tenant),
            _ => None,
        }
    }
}

impl ItemFields<'_> {
    /// Returns the tenant and the id if both are valid; otherwise adds their errors.
    #[inline]
    pub(crate) fn check(
        &self,
        place: ItemLocation,
        faults: &mut Faults<'_>,
    ) -> Option<(CheckedTenant<'_>, &str)> {
        let id = checked_id(&self.id, place, faults);
        let tenant = faults.field(place, "tenant", &self.tenant, CheckedTenant::new);
        faults.unless_barred(place, "tenant", tenant?).zip(id)
    }
}

/// Returns an id if it is valid; otherwise adds its error.
#[inline]
pub(crate) fn checked_id<'f>(
    id: &'f Field<'_>,
    place: ItemLocation,
    faults: &mut Faults<'_>,
) -> Option<&'f str> {
    faults.field(place, "id", id, |id| check_item_id(id).map(|()| id))
}

impl ItemParser {
    pub(crate) fn new(quarter: Option<Quarter>) -> Self {
        let items = Grouper::default();
        Self { items, quarter }
    }
}

impl ElementParser for ItemParser {
    type Fields<'a> = ItemFields<'a>;

    const EXPECTED: &'static str = "an object with the fields id and tenant";

    #[inline]
    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        &self,
        mut object: A,
    ) -> Result<ItemFields<'de>, A::Error> {
        let mut fields = ItemFields::default();
        while let Some(name) = next_name::<A, UNPAIRED>(&mut object)? {
            let value: &RawValue = object.next_value()?;
            match Name::of(&name) {
                Some(Name::Id) => fields.id.set(field(value)),
                Some(Name::Tenant) => fields.tenant.set(field(value)),
                None => fields.ignored.note(name, value.get()),
            }
        }
        Ok(fields)
    }

    #[inline]
    fn read_plain<'a>(&self, scanner: &mut PlainScanner<'a>) -> Option<ItemFields<'a>> {
        let mut fields = ItemFields::default();
        scanner.object(|name, value| match Name::of(name) {
            Some(Name::Id) => fields.id.set(value.into()),
            Some(Name::Tenant) => fields.tenant.set(value.into()),
            None => fields.ignored.note(name.into(), value.json),
        })?;
        Some(fields)
    }

    #[inline]
    fn take(&mut self, fields: &ItemFields<'_>, place: ItemLocation, faults: &mut Faults<'_>) {
        let when = self.quarter.map_or(When::Never, |_| When::Now);
        if let Some((tenant, id)) = fields.check(place, faults)
            && faults.is_as_meant(place, tenant, when, &fields.ignored)
            && !faults.refuse_all()
        {
            self.items.add(tenant, self.quarter, id);
        }
    }

    fn tenant<'f>(&'f self, fields: &'f ItemFields<'_>) -> Option<&'f str> {
        fields.tenant.text()
    }

    fn clear(&mut self) {
        self.items = Grouper::default();
    }

    fn into_items(self) -> Items {
        self.items.finish().into()
    }
}

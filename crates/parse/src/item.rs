//! The shape of an item: an id and a tenant.
//!
//! Invariant: all other fields are ignored, whatever they are called.

use std::marker::PhantomData;

use serde::de::{IgnoredAny, MapAccess};

use crate::collector::Shape;
use crate::faults::{Faults, Place};
use crate::json::{Field, FieldName, NameSeed, field};
use headcount_model::{CheckedTenant, GroupName, ItemHash, Quarter, TenantItems, check_item_id};

/// Reads items, and keeps them by tenant.
pub(crate) struct ItemShape {
    tenants: Vec<TenantItems>,
    /// The quarter-hour of all items, if they are dated.
    quarter: Option<Quarter>,
}

/// The fields of an item.
pub(crate) struct ItemFields<'a> {
    pub(crate) id: Field<'a>,
    pub(crate) tenant: Field<'a>,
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
        place: Place,
        faults: &mut Faults<'_>,
    ) -> Option<(CheckedTenant<'_>, &str)> {
        let id = faults.field(place, "id", &self.id, |id| check_item_id(id).map(|()| id));
        let tenant = faults.field(place, "tenant", &self.tenant, CheckedTenant::new);
        faults.unless_erased(place, "tenant", tenant?).zip(id)
    }
}

impl ItemShape {
    pub(crate) fn new(quarter: Option<Quarter>) -> Self {
        let tenants = Vec::new();
        Self { tenants, quarter }
    }
}

impl Shape for ItemShape {
    type Fields<'a> = ItemFields<'a>;

    const EXPECTED: &'static str = "an object with the fields id and tenant";

    #[inline]
    fn read<'de, A: MapAccess<'de>, const UNPAIRED: bool>(
        mut object: A,
    ) -> Result<ItemFields<'de>, A::Error> {
        let mut id = Field::Missing;
        let mut tenant = Field::Missing;
        while let Some(name) = object.next_key_seed(NameSeed::<_, UNPAIRED>(PhantomData))? {
            match name {
                Some(Name::Id) => id.set(field(object.next_value()?)),
                Some(Name::Tenant) => tenant.set(field(object.next_value()?)),
                None => {
                    object.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(ItemFields { id, tenant })
    }

    #[inline]
    fn take(&mut self, fields: &ItemFields<'_>, place: Place, faults: &mut Faults<'_>) {
        let Some((tenant, id)) = fields.check(place, faults) else {
            return;
        };
        if faults.refuse_all() {
            return;
        }
        let hash = ItemHash::of_id(id);
        match self.tenants.last_mut() {
            // Consecutive items often have the same tenant.
            Some(last) if last.tenant.as_str() == tenant.as_str() => last.hashes.push(hash),
            _ => self.tenants.push(TenantItems {
                tenant: tenant.into(),
                hashes: [hash].into(),
            }),
        }
    }

    fn clear(&mut self) {
        self.tenants.clear();
    }

    fn into_groups(mut self) -> Vec<TenantItems> {
        if let Some(quarter) = self.quarter {
            for group in &mut self.tenants {
                group.tenant = GroupName::of_sightings(group.tenant.tenant(), quarter);
            }
        }
        self.tenants
    }
}

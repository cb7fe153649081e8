//! Adds up the meters of tenants that have very many, from their lists of readings. A read of one
//! meter passes all of a tenant's readings, so reading each meter would take quadratic time.
//!
//! Invariant: the amounts equal those of the meters' own reads.

use std::collections::BTreeMap;

use headcount_client::{ClientError, ListedReading, ReadingsParams};
use headcount_model::{Decimal, RESERVED_DIMENSION};
use jiff::Timestamp;

use crate::error::Error;
use crate::expiry::{END_OF_TIME, HorizonRise, amount};
use crate::plan::ExpiringAmounts;

/// A tenant's amounts of one meter in one period.
#[derive(Default)]
pub(crate) struct TenantAmounts {
    pub amounts: ExpiringAmounts,
    pub has_negative: bool,
}

/// The amounts in one period, by meter and tenant.
#[derive(Default)]
pub(crate) struct ListedAmounts(BTreeMap<String, BTreeMap<String, TenantAmounts>>);

impl ListedAmounts {
    /// The amounts that expire, and those that stay.
    pub(crate) async fn read(
        expiry: &HorizonRise<'_>,
        tenants: &[String],
    ) -> Result<[Self; 2], Error> {
        let expiring = Self::between(expiry, tenants, [expiry.start, expiry.horizon]).await?;
        let staying = Self::between(expiry, tenants, [expiry.horizon, END_OF_TIME]).await?;
        Ok([expiring, staying])
    }

    async fn between(
        expiry: &HorizonRise<'_>,
        tenants: &[String],
        [from, to]: [Timestamp; 2],
    ) -> Result<Self, Error> {
        let mut listed = Self::default();
        let mut added = Ok(());
        for tenant in tenants {
            // A list has the estimates of open reservations, but a meter's read does not.
            let period = ReadingsParams::default()
                .start(from.to_string())
                .to(to.to_string())
                .filter(RESERVED_DIMENSION, "");
            let add = |reading| {
                if added.is_ok() {
                    added = listed.add(tenant, reading);
                }
            };
            expiry.each_reading(tenant, period, add).await?;
        }
        Ok(added.map(|()| listed)?)
    }

    fn add(&mut self, tenant: &str, reading: ListedReading) -> Result<(), ClientError> {
        for (meter, value) in reading.values {
            let value = amount(Some(&value))?;
            let tenants = self.0.entry(meter).or_default();
            let own = tenants.entry(tenant.to_owned()).or_default();
            own.amounts.count = own.amounts.count + Decimal::from(1_i64);
            own.amounts.sum = own.amounts.sum + value;
            own.has_negative |= value < Decimal::ZERO;
        }
        Ok(())
    }

    /// The tenants that have amounts of `meter`, ascending.
    pub(crate) fn of(&self, meter: &str) -> impl Iterator<Item = (&String, &TenantAmounts)> {
        self.0.get(meter).into_iter().flatten()
    }
}

//! Finds the wallets whose loss a tenant's expiring sum hides.
//!
//! Invariant: nothing is written. Every dimension in which a negative amount expires is examined,
//! or its tenant is reported.

use std::collections::BTreeSet;

use headcount_client::command::first_names;
use headcount_client::{MeterParams, MeterTenants, ReadingsParams};
use headcount_model::{CARRY_DIMENSION, Decimal, is_mark, shell_flag};

use crate::carry::Wallets;
use crate::error::Error;
use crate::expiry::{END_OF_TIME, ExactPages, ExpiryMeter, HorizonRise, amount, params};
use crate::names::TENANT_DIMENSIONS_MAX;
use crate::options::Carry;

/// The first value of a dimension whose sum is negative.
pub struct Credit {
    /// The dimension's name.
    pub dimension: String,
    value: String,
    tenant: String,
}

/// What an expiry would lose in one meter.
#[derive(Default)]
pub struct Hidden {
    /// One for each dimension that has wallets, and that no carry names.
    pub credits: Vec<Credit>,
    /// The tenants whose negative amounts have too many dimensions to examine.
    unchecked: Vec<String>,
}

impl Hidden {
    pub(crate) async fn read(
        expiry: &HorizonRise<'_>,
        names: &ExpiryMeter,
        wallets: Option<&Wallets>,
    ) -> Result<Self, Error> {
        let carried = wallets.filter(|wallets| wallets.is_requested);
        let mut hidden = Self::default();
        if carried.is_none() && expiry.options.allow_negative.contains(&names.name) {
            return Ok(hidden);
        }
        let search = Search {
            expiry,
            meter: &names.name,
            owners: &names.owners,
            named: carried.map_or(&[], |wallets| &wallets.flag.dimensions),
            is_carried: wallets.is_some(),
        };
        if carried.is_some_and(|wallets| wallets.flag.merges_others) {
            return Ok(hidden);
        }
        let mut dimensions = names.dimensions.clone();
        for tenant in &names.crowded {
            match search.negative_dimensions(tenant).await? {
                Some(found) => dimensions.extend(found),
                None => hidden.unchecked.push(tenant.clone()),
            }
        }
        // The guards of a carry cover its own dimensions, and those of the previous carry.
        dimensions.retain(|name| {
            let is_guarded =
                |it: &Wallets| it.flag.dimensions.contains(name) || it.dropped.contains(name);
            name != CARRY_DIMENSION && !is_mark(name) && !wallets.is_some_and(is_guarded)
        });
        for dimension in &dimensions {
            hidden.credits.extend(search.credit(dimension).await?);
        }
        Ok(hidden)
    }

    /// The reasons why the expiry needs `--force`. `flag` is the meter's `--carry`.
    pub(crate) fn objections(&self, meter: &str, flag: Option<&Carry>) -> Vec<String> {
        let mut objections = Vec::new();
        let otherwise = flag.map_or_else(
            || {
                let flag = shell_flag("--allow-negative", meter);
                format!("if the negative amounts are refunds, pass {flag}")
            },
            |flag| {
                let flag = Carry {
                    merges_others: true,
                    ..flag.clone()
                };
                format!("if no limit has another dimension in `where`, end with a colon ({flag})")
            },
        );
        if let [first, ..] = &self.credits[..] {
            let found = self.credits.iter().map(|credit| &credit.dimension);
            let named = flag.into_iter().flat_map(|flag| &flag.dimensions);
            let all = Vec::from_iter(named.chain(found).map(String::as_str)).join(",");
            objections.push(format!(
                "wallets of {meter} would be lost, such as {}={:?} of the tenant {:?}, which has a \
                 negative sum, so name their dimensions ({}) or, {otherwise}",
                first.dimension,
                first.value,
                first.tenant,
                shell_flag("--carry", &format!("{meter}:{all}"))
            ));
        }
        if !self.unchecked.is_empty() {
            objections.push(format!(
                "the negative amounts of {meter} have too many dimensions to look for wallets (the \
                 tenants {}); {otherwise}",
                first_names(self.unchecked.iter())
            ));
        }
        objections
    }
}

/// The reads of one meter.
struct Search<'a> {
    expiry: &'a HorizonRise<'a>,
    meter: &'a str,
    owners: &'a [MeterTenants],
    /// The dimensions of the requested carry.
    named: &'a [String],
    /// Whether the meter is carried now, or was before.
    is_carried: bool,
}

impl Search<'_> {
    fn pages(&self, params: MeterParams, by: &[String]) -> ExactPages<'_> {
        self.expiry.pages_of(self.owners, params, by)
    }

    fn expiring(&self, measure: &str) -> MeterParams {
        let HorizonRise { start, horizon, .. } = self.expiry;
        params(self.meter, measure, *start, *horizon)
    }

    /// Returns a wallet of the dimension that shows that balances would be lost.
    async fn credit(&self, dimension: &str) -> Result<Option<Credit>, Error> {
        let is_negative = |sum| sum < Decimal::ZERO;
        let unexpired = |measure| params(self.meter, measure, self.expiry.start, END_OF_TIME);
        let mut has_sum = false;
        let note = |sum| {
            has_sum |= sum != Decimal::ZERO;
            is_negative(sum)
        };
        let mut credit = self.find(self.expiring("sum"), dimension, note).await?;
        if self.is_carried && credit.is_none() && has_sum {
            // A wallet whose purchase stays must keep the debt that expires.
            credit = self.find(unexpired("sum"), dimension, is_negative).await?;
        }
        if self.is_carried || credit.is_none() {
            return Ok(credit);
        }
        // A spend has the dimensions of its wallet. One that no usage has only labels refunds.
        let is_usage = |max| max > Decimal::ZERO;
        let usage = self.find(unexpired("max"), dimension, is_usage).await?;
        Ok(usage.and(credit))
    }

    /// Returns the first value of the dimension whose total `matches`, within the named wallets.
    async fn find(
        &self,
        params: MeterParams,
        dimension: &str,
        mut matches: impl FnMut(Decimal) -> bool,
    ) -> Result<Option<Credit>, Error> {
        let by = [self.named, &[dimension.to_owned()]].concat();
        let mut pages = self.pages(params, &by);
        while let Some(page) = pages.next().await? {
            let begun = page.tenants.into_iter().map(|row| (row.tenant, row.groups));
            for (tenant, groups) in page.continued.into_iter().chain(begun) {
                for mut group in groups {
                    if let Some(value) = group.dimensions.remove(dimension).flatten()
                        && matches(amount(group.total.as_deref())?)
                    {
                        return Ok(Some(Credit {
                            dimension: dimension.to_owned(),
                            value,
                            tenant,
                        }));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The dimensions of a tenant's expiring negative amounts; `None` if there are too many.
    async fn negative_dimensions(&self, tenant: &str) -> Result<Option<BTreeSet<String>>, Error> {
        let expiring = ReadingsParams::default().to(self.expiry.horizon.to_string());
        let mut names = BTreeSet::new();
        self.expiry
            .each_reading(tenant, expiring.meter(self.meter), |reading| {
                let is_negative = reading.values.values().any(|it| it.starts_with('-'));
                if is_negative && names.len() <= TENANT_DIMENSIONS_MAX {
                    names.extend(reading.dimensions.into_keys());
                }
            })
            .await?;
        Ok((names.len() <= TENANT_DIMENSIONS_MAX).then_some(names))
    }
}

//! Finds the losses that a tenant's expiring sum hides: wallets, and open reservations.
//!
//! Invariant: nothing is written. Every dimension in which a negative amount expires is examined,
//! or its tenant is reported.

use std::collections::BTreeSet;

use headcount_books::OPEN_DIMENSION;
use headcount_client::{MeterRequest, ReadingsRequest};
use headcount_model::Decimal;

use super::ExpireError;
use super::carry::{CARRY, Carry, Wallets};
use super::names::TENANT_DIMENSIONS_MAX;
use super::pages::{END_OF_TIME, Meter, Service, amount, request};
use crate::cli::client::meter_hint;

/// The first value of a dimension whose sum is negative.
pub(super) struct Credit {
    pub dimension: String,
    value: String,
    tenant: String,
}

/// What an expiry would lose in one meter.
#[derive(Default)]
pub(super) struct Hidden {
    /// The number of estimates that a carry would make permanent, or that hide a negative sum.
    pub open_reservations: Decimal,
    /// One for each dimension that has wallets, and that no carry names.
    pub credits: Vec<Credit>,
    /// The tenants whose negative amounts have too many dimensions to examine.
    unchecked: Vec<String>,
}

impl Hidden {
    pub(super) async fn read(
        service: &Service<'_>,
        names: &Meter,
        wallets: Option<&Wallets>,
    ) -> Result<Self, ExpireError> {
        let carried = wallets.filter(|wallets| wallets.is_requested);
        let mut hidden = Self::default();
        if carried.is_none() && service.args.allow_negative.contains(&names.name) {
            return Ok(hidden);
        }
        let mut search = Search {
            service,
            meter: &names.name,
            named: carried.map_or(&[], |wallets| &wallets.flag.dimensions),
            is_carried: wallets.is_some(),
            has_estimates: false,
        };
        let open = search.open_reservations(names).await?;
        search.has_estimates = open > Decimal::ZERO;
        if search.has_estimates && (carried.is_some() || search.has_settled_credit().await?) {
            hidden.open_reservations = open;
        }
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
            name != CARRY && name != OPEN_DIMENSION && !wallets.is_some_and(is_guarded)
        });
        for dimension in &dimensions {
            hidden.credits.extend(search.credit(dimension).await?);
        }
        Ok(hidden)
    }

    /// The reasons why the expiry needs `--force`. `flag` is the meter's `--carry`.
    pub(super) fn objections(&self, meter: &str, flag: Option<&Carry>) -> Vec<String> {
        let mut objections = Vec::new();
        if self.open_reservations > Decimal::ZERO {
            let harm = flag.map_or_else(
                || format!("a negative sum of {meter} is hidden by open reservations"),
                |flag| format!("{flag} would make the estimates of open reservations permanent"),
            );
            objections.push(format!(
                "{harm} ({} in all), so settle or sweep them first (`headcount readings --where \
                 {OPEN_DIMENSION}:true` lists them)",
                self.open_reservations
            ));
        }
        let otherwise = flag.map_or_else(
            || format!("if the negative amounts are refunds, pass --allow-negative {meter}"),
            |flag| {
                let flag = flag.to_string();
                let flag = flag.trim_end_matches(':');
                format!("if no limit has another dimension in `where`, end with a colon ({flag}:)")
            },
        );
        if let [first, ..] = &self.credits[..] {
            let found = self.credits.iter().map(|credit| &credit.dimension);
            let named = flag.into_iter().flat_map(|flag| &flag.dimensions);
            let all = Vec::from_iter(named.chain(found).map(String::as_str)).join(",");
            objections.push(format!(
                "wallets of {meter} would be lost, such as {}={:?} of the tenant {:?}, which has a \
                 negative sum, so name their dimensions (--carry {meter}:{all}) or, {otherwise}",
                first.dimension, first.value, first.tenant
            ));
        }
        if !self.unchecked.is_empty() {
            objections.push(format!(
                "the negative amounts of {meter} have too many dimensions to look for wallets (the \
                 tenants {}); {otherwise}",
                meter_hint::names(self.unchecked.iter())
            ));
        }
        objections
    }
}

/// The reads of one meter.
struct Search<'a> {
    service: &'a Service<'a>,
    meter: &'a str,
    /// The dimensions of the requested carry.
    named: &'a [String],
    /// Whether the meter is carried now, or was before.
    is_carried: bool,
    has_estimates: bool,
}

impl Search<'_> {
    fn expiring(&self, measure: &str) -> MeterRequest {
        let Service { start, horizon, .. } = self.service;
        request(self.meter, measure, *start, *horizon)
    }

    /// The expiring sums without estimates, as a sweep would leave them.
    fn settled(&self) -> MeterRequest {
        let mut settled = self.expiring("sum");
        settled.filters = Vec::from(["", "false"].map(|it| (OPEN_DIMENSION.into(), it.into())));
        settled
    }

    /// The number of expiring reservations; 0 if they all have zeros, which change no balance.
    async fn open_reservations(&self, names: &Meter) -> Result<Decimal, ExpireError> {
        if !names.dimensions.contains(OPEN_DIMENSION) && names.crowded.is_empty() {
            return Ok(Decimal::ZERO);
        }
        let open = |measure| {
            let mut open = self.expiring(measure);
            open.filters = vec![(OPEN_DIMENSION.to_owned(), "true".to_owned())];
            self.service.pages(open)
        };
        let mut has_amount = false;
        let note = |_: &str, sum| has_amount |= sum != Decimal::ZERO;
        open("sum").total(note).await?;
        if !has_amount {
            return Ok(Decimal::ZERO);
        }
        open("count").total(|_, _| {}).await
    }

    async fn has_settled_credit(&self) -> Result<bool, ExpireError> {
        let mut has_credit = false;
        let note = |_: &str, sum| has_credit |= sum < Decimal::ZERO;
        self.service.pages(self.settled()).total(note).await?;
        Ok(has_credit)
    }

    /// Returns a wallet of the dimension that shows that balances would be lost.
    async fn credit(&self, dimension: &str) -> Result<Option<Credit>, ExpireError> {
        let is_negative = |sum| sum < Decimal::ZERO;
        let unexpired = |measure| request(self.meter, measure, self.service.start, END_OF_TIME);
        let mut has_sum = false;
        let note = |sum| {
            has_sum |= sum != Decimal::ZERO;
            is_negative(sum)
        };
        let mut credit = self.find(self.expiring("sum"), dimension, note).await?;
        if credit.is_none() && self.has_estimates {
            credit = self.find(self.settled(), dimension, is_negative).await?;
        }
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
        mut request: MeterRequest,
        dimension: &str,
        mut matches: impl FnMut(Decimal) -> bool,
    ) -> Result<Option<Credit>, ExpireError> {
        request.by = [self.named, &[dimension.to_owned()]].concat();
        let mut pages = self.service.pages(request);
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
    async fn negative_dimensions(
        &self,
        tenant: &str,
    ) -> Result<Option<BTreeSet<String>>, ExpireError> {
        let request = ReadingsRequest {
            to: Some(self.service.horizon.to_string()),
            meters: vec![self.meter.to_owned()],
            ..ReadingsRequest::default()
        };
        let mut names = BTreeSet::new();
        self.service
            .each_reading(tenant, request, |reading| {
                let is_negative = reading.values.values().any(|it| it.starts_with('-'));
                if is_negative && names.len() <= TENANT_DIMENSIONS_MAX {
                    names.extend(reading.dimensions.into_keys());
                }
            })
            .await?;
        Ok((names.len() <= TENANT_DIMENSIONS_MAX).then_some(names))
    }
}

//! The reads that an expiry makes.
//!
//! Invariant: every page is strong and exact. No request covers more than a page of tenants, so the
//! service's time limit for totals does not apply.

use std::collections::{BTreeSet, VecDeque};

use headcount_client::command::{ListPages, MeterList, PageSize, ReadingList, ServiceClient};
use headcount_client::{
    ClientError, ListedReading, MeterPage, MeterParams, MeterTenants, ReadingsParams, UsageParams,
};
use headcount_model::Decimal;
use jiff::Timestamp;

use crate::error::Error;
use crate::options::ExpiryOptions;

const PAGE_TENANTS_MAX: usize = 1_000;
/// Each page of a tenant's groups scans the whole period, so pages should be few.
const PAGE_GROUPS_MAX: usize = 10_000;
/// The year 9999. The default end of a period would miss readings dated ahead.
pub(crate) const END_OF_TIME: Timestamp = Timestamp::constant(253_370_764_800, 0);

/// A meter that the expiry reads.
#[derive(Default)]
pub(crate) struct ExpiryMeter {
    pub name: String,
    /// May lack the dimensions that only the `crowded` tenants have, unless `--carry` names them.
    pub dimensions: BTreeSet<String>,
    /// The tenants that have too many dimensions to examine one by one.
    pub crowded: Vec<String>,
    /// Selections in ascending order that cover the meter's tenants; empty for all tenants.
    pub owners: Vec<MeterTenants>,
    /// Whether only [listed](crate::listed) tenants have the meter.
    pub is_listed: bool,
}

/// A rise of the horizon from `start` to `horizon`.
pub(crate) struct HorizonRise<'a> {
    pub service: &'a ServiceClient,
    pub options: &'a ExpiryOptions,
    pub on_stage: &'a dyn Fn(String),
    /// The earliest instant that has not expired yet.
    pub start: Timestamp,
    pub horizon: Timestamp,
}

impl HorizonRise<'_> {
    /// Fails if the service's horizon is no longer `start`.
    pub(crate) async fn check_horizon(&self) -> Result<(), Error> {
        let now = self.service.retried(|| self.service.api.horizon()).await?;
        now.exact.ok_or(Error::NotExact)?;
        let now = now.expired_before.as_deref().map(instant).transpose()?;
        match now.unwrap_or(Timestamp::UNIX_EPOCH) {
            now if now == self.start => Ok(()),
            now => Err(Error::Overtaken(now.to_string())),
        }
    }

    /// Passes a tenant's readings to `each`.
    pub(crate) async fn each_reading(
        &self,
        tenant: &str,
        params: ReadingsParams,
        mut each: impl FnMut(ListedReading),
    ) -> Result<(), Error> {
        let tenant = tenant.to_owned();
        let params = params.consistency("strong");
        let list = ReadingList { tenant, params };
        let mut pages = self.service.pages(list, ReadingList::PAGE_SIZE);
        while let Some(page) = pages.next().await.map_err(failure)? {
            page.exact.ok_or(Error::NotExact)?;
            page.readings()?.into_iter().for_each(&mut each);
        }
        Ok(())
    }

    /// The pages of all tenants, with the groups of the dimensions `by`.
    pub(crate) fn pages(&self, params: MeterParams, by: &[String]) -> ExactPages<'_> {
        self.pages_of(&[], params, by)
    }

    /// Like [`Self::pages`], but only of the `owners` if there are any.
    pub(crate) fn pages_of(
        &self,
        owners: &[MeterTenants],
        params: MeterParams,
        by: &[String],
    ) -> ExactPages<'_> {
        let all = [with_prefix("")];
        let owners = if owners.is_empty() { &all } else { owners };
        let params = by.iter().fold(params, MeterParams::by);
        let limit_max = if by.is_empty() {
            PAGE_TENANTS_MAX
        } else {
            PAGE_GROUPS_MAX
        };
        let pages = owners.iter().map(|tenants| {
            let tenants = tenants.clone();
            let params = params.clone();
            let list = MeterList { tenants, params };
            self.service.pages(list, PageSize::adaptive(limit_max))
        });
        ExactPages(pages.collect())
    }
}

fn failure(error: ClientError) -> Error {
    match error.expired_before() {
        Some(horizon) => Error::Overtaken(horizon.to_owned()),
        None => error.into(),
    }
}

pub(crate) fn with_prefix(prefix: &str) -> MeterTenants {
    MeterTenants::All {
        prefix: prefix.to_owned(),
        at_least: None,
    }
}

pub(crate) fn params(meter: &str, measure: &str, from: Timestamp, to: Timestamp) -> MeterParams {
    let period = UsageParams::new(from.to_string()).to(to.to_string());
    MeterParams::new(meter, period.measure(measure).consistency("strong"))
}

pub(crate) fn amount(total: Option<&str>) -> Result<Decimal, ClientError> {
    Decimal::sum(total.unwrap_or_default())
        .map_err(|why| ClientError::Unexpected(format!("a total {why}")))
}

pub(crate) fn instant(text: &str) -> Result<Timestamp, ClientError> {
    let invalid = |_| ClientError::Unexpected(format!("its horizon {text:?} is not a time"));
    text.parse().map_err(invalid)
}

/// The pages of some selections of tenants, one selection after the other.
pub(crate) struct ExactPages<'a>(VecDeque<ListPages<'a, MeterList>>);

impl ExactPages<'_> {
    pub(crate) async fn next(&mut self) -> Result<Option<MeterPage>, Error> {
        while let Some(pages) = self.0.front_mut() {
            if let Some(page) = pages.next().await.map_err(failure)? {
                return page.exact.then_some(Some(page)).ok_or(Error::NotExact);
            }
            self.0.pop_front();
        }
        Ok(None)
    }

    /// Adds up the tenants' totals, and passes each to `each`.
    pub(crate) async fn total(
        mut self,
        mut each: impl FnMut(&str, Decimal),
    ) -> Result<Decimal, Error> {
        let mut total = Decimal::ZERO;
        while let Some(page) = self.next().await? {
            for row in &page.tenants {
                let amount = amount(row.total.as_deref())?;
                each(&row.tenant, amount);
                total = total + amount;
            }
        }
        Ok(total)
    }
}

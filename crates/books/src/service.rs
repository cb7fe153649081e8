//! The reads that a closing makes.
//!
//! Invariant: each is strong, and fails unless it is exact.

use std::time::Duration;

use futures_util::future::try_join_all;
use headcount_client::{
    Client, ClientError, MeterRequest, MeterUsage, PublicClient, ReadingLookup, ReadingsPage,
    ReadingsRequest, Retries, UsageRequest,
};
use headcount_model::Decimal;

use crate::accounts::{Checksum, Measure};
use crate::error::Error;
use crate::manifest::{Period, Tenants};
use crate::totals::Group;

/// The tenants or totals that are read at once.
pub(crate) const PARALLEL_MAX: usize = 4;

pub(crate) struct Service {
    client: Client,
    /// For lists, whose entries it leaves undecoded.
    lists: PublicClient,
    retry_for: Duration,
}

/// One measure of one meter in a period, by the period's dimensions.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    pub period: &'a Period,
    pub meter: &'a str,
    pub measure: Measure,
}

impl<'a> Question<'a> {
    /// All questions about a period.
    pub(crate) fn all(period: &'a Period) -> impl Iterator<Item = Self> {
        period.meters.iter().flat_map(move |meter| {
            Measure::ALL.map(|measure| Self {
                period,
                meter,
                measure,
            })
        })
    }

    fn request(self) -> MeterRequest {
        MeterRequest {
            meter: self.meter.to_owned(),
            period: UsageRequest {
                from: self.period.from.clone(),
                to: Some(self.period.to.clone()),
                measure: Some(self.measure.as_str().to_owned()),
                ..UsageRequest::default()
            },
            by: self.period.by.clone(),
            ..MeterRequest::default()
        }
    }

    fn checksum(self, usage: &MeterUsage) -> Result<Checksum, Error> {
        let whole = (&Group::new(), &usage.total);
        let groups = usage.groups.iter().map(|it| (&it.dimensions, &it.total));
        let mut sum = Checksum::default();
        for (group, total) in groups.chain(self.period.by.is_empty().then_some(whole)) {
            let amount = Decimal::sum(total.as_deref().unwrap_or_default());
            let amount = amount.map_err(|why| ClientError::Unexpected(format!("a total {why}")))?;
            sum += Checksum::of(self.meter, group, self.measure, amount);
        }
        Ok(sum)
    }
}

/// A tenant's part of the answer to a [`Question`].
pub(crate) struct Answer {
    pub tenant: String,
    pub checksum: Checksum,
    pub warnings: Vec<String>,
}

impl Service {
    pub(crate) fn new(url: &str, key: &str, retry_for: Duration) -> Result<Self, Error> {
        let options = headcount_client::Options {
            key: Some(key.to_owned()),
            retry_for,
            strong: true,
            ..Default::default()
        };
        Ok(Self {
            client: Client::with_options([url], options)?,
            lists: PublicClient::new(url)?.with_key(key)?,
            retry_for,
        })
    }

    /// Asks for one tenant, or for all that have the meter.
    pub(crate) async fn ask(
        &self,
        tenants: &Tenants,
        question: Question<'_>,
        mut each: impl FnMut(Answer),
    ) -> Result<(), Error> {
        let mut take = |usage: MeterUsage| {
            each(Answer {
                checksum: question.checksum(&usage)?,
                tenant: usage.tenant,
                warnings: usage.warnings,
            });
            Ok(())
        };
        let mut pages = match tenants {
            Tenants::Tenant(name) => {
                return take(self.client.meter(name, &question.request()).await?);
            }
            Tenants::Prefix(prefix) => {
                (self.client).meter_by_tenant(prefix, None, &question.request())
            }
        };
        while let Some(page) = pages.next_page().await? {
            page.into_iter().try_for_each(&mut take)?;
        }
        Ok(())
    }

    /// The checksum of a tenant's totals in these periods together.
    pub(crate) async fn checksum(&self, tenant: &str, of: &[Period]) -> Result<Checksum, Error> {
        let mut sum = Checksum::default();
        for question in of.iter().flat_map(Question::all) {
            sum += question.checksum(&self.client.meter(tenant, &question.request()).await?)?;
        }
        Ok(sum)
    }

    /// The names of a tenant's meters.
    pub(crate) async fn meters(&self, tenant: &str) -> Result<Vec<String>, Error> {
        let meters = self.client.meters(tenant).await?;
        Ok(meters.into_iter().map(|it| it.meter).collect())
    }

    pub(crate) async fn page(
        &self,
        tenant: &str,
        period: &Period,
        cursor: Option<&str>,
    ) -> Result<ReadingsPage, Error> {
        let request = ReadingsRequest {
            from: Some(period.from.clone()),
            to: Some(period.to.clone()),
            meters: period.meters.clone(),
            consistency: Some("strong".to_owned()),
            ..ReadingsRequest::default()
        };
        let mut retries = Retries::new(self.retry_for);
        loop {
            match self.lists.readings_page(tenant, &request, cursor).await {
                Ok(page) => return page.exact.then_some(page).ok_or(Error::NotExact),
                Err(error) => tokio::time::sleep(retries.after(error)?).await,
            }
        }
    }

    /// Looks up ids, all at once.
    pub(crate) async fn look_up(
        &self,
        tenant: &str,
        ids: impl Iterator<Item = &str>,
    ) -> Result<Vec<ReadingLookup>, Error> {
        Ok(try_join_all(ids.map(|id| self.client.lookup_reading(tenant, id))).await?)
    }
}

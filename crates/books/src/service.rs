//! The reads that a closing makes.
//!
//! Invariant: each is strong, and fails unless it is exact.

use std::time::Duration;

use futures_util::future::try_join_all;
use headcount_client::{
    Client, ClientError, MeterGroup, MeterRequest, MeterTenants, PublicClient, ReadingLookup,
    ReadingsPage, ReadingsRequest, Retries, UsageRequest,
};
use headcount_model::Decimal;

use crate::accounts::{Checksum, Measure};
use crate::error::Error;
use crate::manifest::{Period, Tenants};
use crate::totals::Group;

/// The tenants or totals that are read at once.
pub(crate) const PARALLEL_MAX: usize = 4;
const STRONG: &str = "strong";

pub(crate) struct Service {
    client: Client,
    /// For what comes in pages: the other client would collect a tenant's groups.
    pages: PublicClient,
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
                consistency: Some(STRONG.to_owned()),
                ..UsageRequest::default()
            },
            by: self.period.by.clone(),
            ..MeterRequest::default()
        }
    }

    fn checksum(self, group: &Group, total: Option<&str>) -> Result<Checksum, Error> {
        let amount = Decimal::sum(total.unwrap_or_default());
        let amount = amount.map_err(|why| ClientError::Unexpected(format!("a total {why}")))?;
        Ok(Checksum::of(self.meter, group, self.measure, amount))
    }

    fn checksum_of_groups(self, groups: &[MeterGroup]) -> Result<Checksum, Error> {
        let mut sum = Checksum::default();
        for group in groups {
            sum += self.checksum(&group.dimensions, group.total.as_deref())?;
        }
        Ok(sum)
    }
}

/// What one page of the answer to a [`Question`] has of a tenant.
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
            pages: PublicClient::new(url)?.with_key(key)?,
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
        let tenants = match tenants.clone() {
            Tenants::Tenant(name) => MeterTenants::One(name),
            Tenants::Prefix(prefix) => MeterTenants::All {
                prefix,
                at_least: None,
            },
        };
        let (request, mut cursor) = (question.request(), None);
        loop {
            let read = || (self.pages).meter_page(&tenants, &request, cursor.as_deref());
            let page = self.retried(read).await?;
            page.exact.then_some(()).ok_or(Error::NotExact)?;
            if let Some((tenant, groups)) = page.continued {
                each(Answer {
                    tenant,
                    checksum: question.checksum_of_groups(&groups)?,
                    warnings: Vec::new(),
                });
            }
            for usage in page.tenants {
                each(Answer {
                    checksum: match request.by.is_empty() {
                        true => question.checksum(&Group::new(), usage.total.as_deref())?,
                        false => question.checksum_of_groups(&usage.groups)?,
                    },
                    tenant: usage.tenant,
                    warnings: usage.warnings,
                });
            }
            let Some(next) = page.next_cursor else {
                return Ok(());
            };
            cursor = Some(next);
        }
    }

    async fn retried<T, F>(&self, read: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut retries = Retries::new(self.retry_for);
        loop {
            match read().await {
                Err(error) => tokio::time::sleep(retries.after(error)?).await,
                answer => return answer,
            }
        }
    }

    /// The checksum of a tenant's totals in these periods together.
    pub(crate) async fn checksum(&self, tenant: &str, of: &[Period]) -> Result<Checksum, Error> {
        let (tenant, mut sum) = (Tenants::Tenant(tenant.to_owned()), Checksum::default());
        for question in of.iter().flat_map(Question::all) {
            self.ask(&tenant, question, |it| sum += it.checksum).await?;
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
            consistency: Some(STRONG.to_owned()),
            ..ReadingsRequest::default()
        };
        let read = || self.pages.readings_page(tenant, &request, cursor);
        let page = self.retried(read).await?;
        page.exact.then_some(page).ok_or(Error::NotExact)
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

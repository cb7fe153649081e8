//! The reads of meters of the batching client.
//!
//! Invariant: `Ok` is exact, and a tenant comes once, with all its groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Client;
use super::concern::Concern;
use super::failover::{exact_if, with_exactness, within};
use super::types::ReadError;
use crate::error::ClientError;
use crate::meters::{MeterNames, MeterTenants, MeterUsage, Meters};
use crate::paging::NextPage;
use crate::params::{MeterParams, QueryPairs};
use crate::read_call::ReadCall;
use crate::route::TenantRoute;
use crate::total::MeterTotal;

/// The amounts that currently count for one reading id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReadingLookup {
    /// By meter. It is empty if the id is unknown, voided or wholly expired.
    pub meters: BTreeMap<String, MeterValue>,
    /// The revision of each meter whose amount has expired. Only a greater revision counts again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub expired: BTreeMap<String, u64>,
    /// Whether the id is voided, and so never counts.
    pub voided: bool,
    /// Whether the reading's tenant is erased.
    #[serde(default)]
    pub erased: bool,
}

/// What an id adds to one meter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeterValue {
    /// The amount, as a decimal.
    pub value: String,
    /// The reading's time, in RFC 3339.
    pub time: String,
    /// The reading's revision.
    pub revision: u64,
    /// The reading's dimensions by name.
    pub dimensions: BTreeMap<String, String>,
}

impl Client {
    /// Looks up the id of a reading.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn lookup_reading(
        &self,
        tenant: &str,
        id: &str,
    ) -> Result<ReadingLookup, ReadError<ReadingLookup>> {
        let call = ReadCall::json(TenantRoute::reading(tenant, id)?.target, QueryPairs::new());
        self.read(Concern::Readings(tenant), call).await
    }

    /// Returns the meters of a tenant, with the names of their dimensions.
    ///
    /// # Errors
    /// [`ReadError`]. A list that the service has cut short is inexact.
    pub async fn meters(
        &self,
        tenant: &str,
    ) -> Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>> {
        let read = self.read(Concern::Readings(tenant), Meters::call(tenant)?);
        let (answer, is_exact) = with_exactness(read.await)?;
        exact_if(is_exact && !answer.truncated, answer.meters)
    }

    /// Returns the amounts of a tenant in a meter, with the groups of all pages.
    ///
    /// # Errors
    /// [`ReadError`]. An inexact answer has the groups so far.
    pub async fn meter_with(
        &self,
        tenant: &str,
        params: &MeterParams,
    ) -> Result<MeterUsage, ReadError<MeterUsage>> {
        let pages = self.meter_pages(MeterTenants::One(tenant.to_owned()), params);
        pages.only_tenant().await
    }

    /// Live totals: lists the amounts of the tenants that begin with `prefix` and have the
    /// meter, or of those whose total is `at_least` a decimal. All pages have the same period.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// use headcount_client::{MeterParams, Reading, UsageParams};
    ///
    /// for (tenant, id, tokens) in [("acme", "1", 800), ("acme", "2", 20), ("zeta", "1", 5)] {
    ///     client.add_reading(Reading::new(tenant, id).value("tokens", tokens)).await?;
    /// }
    /// let tokens = MeterParams::new("tokens", UsageParams::new("2025-05-01"));
    /// let mut pages = client.meter_by_tenant_with("", None, &tokens);
    /// let mut invoices = Vec::new();
    /// while let Some(page) = pages.next_page().await? {
    ///     for row in page {
    ///         invoices.push((row.tenant, row.total.unwrap_or_default()));
    ///     }
    /// }
    /// assert_eq!(invoices, [("acme".into(), "820".into()), ("zeta".into(), "5".into())]);
    /// # Ok(()) }
    /// ```
    pub fn meter_by_tenant_with(
        &self,
        prefix: &str,
        at_least: Option<&str>,
        params: &MeterParams,
    ) -> MeterPages {
        let prefix = prefix.to_owned();
        let at_least = at_least.map(str::to_owned);
        self.meter_pages(MeterTenants::All { prefix, at_least }, params)
    }

    /// Adds up the sums or counts of the tenants that begin with `prefix` and that the key may
    /// read.
    ///
    /// # Errors
    /// [`ReadError`]; also for more than 10,000 groups, or if the service needs more than 60 s.
    pub async fn meter_total_with(
        &self,
        prefix: &str,
        params: &MeterParams,
    ) -> Result<MeterTotal, ReadError<MeterTotal>> {
        let call = params.total_call(prefix)?;
        self.read(Concern::ReadingsBelow(prefix), call).await
    }

    fn meter_pages(&self, tenants: MeterTenants, params: &MeterParams) -> MeterPages {
        MeterPages {
            client: self.clone(),
            tenants,
            params: params.clone(),
            next: NextPage::First,
            open: None,
            warnings: Vec::new(),
        }
    }
}

/// The amounts of tenants in byte order, read page by page.
#[derive(Debug)]
#[must_use = "nothing is read before `next_page`"]
pub struct MeterPages {
    client: Client,
    tenants: MeterTenants,
    params: MeterParams,
    next: NextPage,
    /// The last tenant so far, whose groups may continue.
    open: Option<MeterUsage>,
    warnings: Vec<String>,
}

impl MeterPages {
    /// Warnings of a possibly mistaken period, meter or dimension, once a page has been read. A
    /// mistyped meter returns no tenant rows that could carry the warnings.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the next tenants, each with all its groups, or `None` after the last.
    ///
    /// # Errors
    /// [`ReadError`]. The next call asks for the same page.
    pub async fn next_page(
        &mut self,
    ) -> Result<Option<Vec<MeterUsage>>, ReadError<Vec<MeterUsage>>> {
        within(self.client.deadline, self.read_page()).await
    }

    /// Reads all pages of [`MeterTenants::One`].
    async fn only_tenant(mut self) -> Result<MeterUsage, ReadError<MeterUsage>> {
        let read = self.next_page().await.map(Option::unwrap_or_default);
        let (mut all, is_exact) = with_exactness(read)?;
        let missing = || ClientError::Unexpected("it has no tenant".to_owned());
        exact_if(is_exact, all.pop().ok_or_else(missing)?)
    }

    async fn read_page(&mut self) -> Result<Option<Vec<MeterUsage>>, ReadError<Vec<MeterUsage>>> {
        while !self.next.is_none() {
            let call = self.params.page_call(&self.tenants, self.next.cursor())?;
            let concern = match &self.tenants {
                MeterTenants::One(tenant) => Concern::Readings(tenant),
                MeterTenants::All { prefix, .. } => Concern::ReadingsBelow(prefix),
            };
            let (page, _) = with_exactness(self.client.read(concern, call).await)?;
            page.check_after(self.open.as_ref().map(|open| open.tenant.as_str()))?;
            self.params.keep_period_of(&page);
            if self.next.cursor().is_none() {
                self.warnings.clone_from(&page.warnings);
            }
            let mut open = if page.exact {
                self.open.take()
            } else {
                self.open.clone()
            };
            if let (Some(open), Some((_, groups))) = (&mut open, page.continued) {
                open.groups.extend(groups);
            }
            let mut whole = Vec::from_iter(open.into_iter().chain(page.tenants));
            if !page.exact {
                return Err(ReadError::Inexact(whole));
            }
            self.next = NextPage::at(page.next_cursor.as_deref());
            if !self.next.is_none() {
                self.open = whole.pop();
            }
            if !whole.is_empty() {
                return Ok(Some(whole));
            }
        }
        Ok(None)
    }
}

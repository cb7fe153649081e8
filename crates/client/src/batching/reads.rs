//! The reads of the batching client. By default each first delivers the items that it needs.
//!
//! Invariant: `Ok` is exact, and includes every item of this client that was acknowledged.

use serde::{Deserialize, Serialize};

use super::Client;
use super::concern::Concern;
use super::failover::{exact_if, with_exactness, within};
use super::types::ReadError;
use crate::cohorts::TenantCohorts;
use crate::error::ClientError;
use crate::paging::NextPage;
use crate::params::{CountsParams, QueryPairs, TenantsParams, UsageParams};
use crate::public::{CountsResponse, TenantCount, requests};
use crate::read_call::ReadCall;
use crate::route::TenantRoute;
use crate::usage::{TenantUsage, UsagePageRequest};

/// The result of looking up an id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Lookup {
    /// Whether the id is in its tenant's count.
    pub counted: bool,
    /// Whether the id is voided, and so never counts.
    #[serde(default)]
    pub voided: bool,
    /// Whether the id's tenant is erased.
    #[serde(default)]
    pub erased: bool,
}

/// The count of a tenant that was asked for by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Count {
    /// The tenant.
    pub tenant: String,
    /// The number of the tenant's distinct ids.
    pub count: u64,
    /// Whether the tenant is erased.
    #[serde(default)]
    pub erased: bool,
}

#[derive(Deserialize)]
struct OneCount {
    count: u64,
}

impl Client {
    /// Returns the number of distinct ids of a tenant.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn count(&self, tenant: &str) -> Result<u64, ReadError<u64>> {
        let route = TenantRoute::count(tenant)?;
        let call = if route.is_by_query {
            ReadCall::json(route.target, QueryPairs::new()).and_then(|answer: CountsResponse| {
                let count = answer.counts.first().map(|row| row.count);
                count.ok_or_else(|| ClientError::Unexpected("it has no count".to_owned()))
            })
        } else {
            ReadCall::json(route.target, QueryPairs::new()).and_then(|OneCount { count }| Ok(count))
        };
        self.read(Concern::Ids(tenant), call).await
    }

    /// Returns the counts of tenants. Each request, of about 80 UUIDs, reads one point in time.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn counts(
        &self,
        tenants: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Vec<Count>, ReadError<Vec<Count>>> {
        within(self.deadline, self.read_counts(&CountsParams::new(tenants))).await
    }

    async fn read_counts(
        &self,
        params: &CountsParams,
    ) -> Result<Vec<Count>, ReadError<Vec<Count>>> {
        let mut counts = Vec::new();
        let mut are_exact = true;
        for some in requests(&params.tenants) {
            let read = self.read(Concern::IdsOfEach(some), params.call(some)).await;
            let (answer, is_exact) = with_exactness(read)?;
            are_exact &= is_exact;
            counts.extend(answer.counts.into_iter().map(|row| Count {
                tenant: row.tenant,
                count: row.count,
                erased: row.erased,
            }));
        }
        exact_if(are_exact, counts)
    }

    /// Looks up an id.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn lookup(&self, tenant: &str, id: &str) -> Result<Lookup, ReadError<Lookup>> {
        let call = ReadCall::json(TenantRoute::item(tenant, id)?.target, QueryPairs::new());
        self.read(Concern::Ids(tenant), call).await
    }

    /// Returns the usage of a tenant in a period.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn usage_with(
        &self,
        tenant: &str,
        period: &UsageParams,
    ) -> Result<TenantUsage, ReadError<TenantUsage>> {
        self.read(Concern::Ids(tenant), period.usage_call(tenant)?)
            .await
    }

    /// Returns the cohorts of a tenant in a period, which has no `measure` and at most 100 buckets.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn cohorts_with(
        &self,
        tenant: &str,
        period: &UsageParams,
    ) -> Result<TenantCohorts, ReadError<TenantCohorts>> {
        self.read(Concern::Ids(tenant), period.cohorts_call(tenant)?)
            .await
    }

    /// Lists the tenants that begin with `prefix`, with their counts.
    pub fn tenants(&self, prefix: &str) -> Pages<TenantCount> {
        self.pages(prefix, UsageParams::new(""), |_, page| {
            let mut params = TenantsParams::default();
            params = page.prefix.iter().fold(params, TenantsParams::prefix);
            params = page.cursor.iter().fold(params, TenantsParams::cursor);
            params = page.limit.into_iter().fold(params, TenantsParams::limit);
            params.call().and_then(|page| {
                Ok(TenantRows {
                    rows: page.tenants,
                    next_cursor: page.next_cursor,
                    period_end: None,
                })
            })
        })
    }

    /// Lists the usage of the tenants that begin with `prefix`. All pages have the same period.
    pub fn usage_by_tenant_with(&self, prefix: &str, period: &UsageParams) -> Pages<TenantUsage> {
        self.pages(prefix, period.clone(), |period, page| {
            period.page_call(page).and_then(|page| {
                let last = page.tenants.first().and_then(|it| it.buckets.last());
                Ok(TenantRows {
                    period_end: last.map(|bucket| bucket.to.clone()),
                    rows: page.tenants,
                    next_cursor: page.next_cursor,
                })
            })
        })
    }

    fn pages<T>(&self, prefix: &str, period: UsageParams, call: PageCall<T>) -> Pages<T> {
        Pages {
            client: self.clone(),
            prefix: prefix.to_owned(),
            period,
            limit: None,
            call,
            next: NextPage::First,
        }
    }
}

/// A page of either list of tenants.
struct TenantRows<T> {
    rows: Vec<T>,
    next_cursor: Option<String>,
    period_end: Option<String>,
}

type PageCall<T> = fn(&UsageParams, &UsagePageRequest) -> ReadCall<TenantRows<T>>;

/// A list of tenants in byte order, read page by page.
#[derive(Debug)]
#[must_use = "nothing is read before `next_page`"]
pub struct Pages<T> {
    client: Client,
    prefix: String,
    /// A list of counts ignores the period.
    period: UsageParams,
    limit: Option<usize>,
    call: PageCall<T>,
    next: NextPage,
}

impl<T> Pages<T> {
    /// Sets the maximum number of tenants in a page.
    pub fn page_size(mut self, tenants: usize) -> Self {
        self.limit = Some(tenants);
        self
    }

    /// Returns the next page, or `None` after the last.
    ///
    /// # Errors
    /// [`ReadError`]. The next call asks for the same page.
    pub async fn next_page(&mut self) -> Result<Option<Vec<T>>, ReadError<Vec<T>>> {
        if self.next.is_none() {
            return Ok(None);
        }
        let asked = UsagePageRequest {
            prefix: Some(self.prefix.clone()),
            cursor: self.next.cursor().map(str::to_owned),
            limit: self.limit,
        };
        let call = (self.call)(&self.period, &asked);
        let read = self.client.read(Concern::AllBelow(&self.prefix), call);
        let (page, is_exact) = with_exactness(read.await)?;
        let rows = exact_if(is_exact, page.rows)?;
        // The default end of a period moves every quarter of an hour.
        self.period.to = self.period.to.take().or(page.period_end);
        self.next = NextPage::at(page.next_cursor.as_deref());
        Ok(Some(rows))
    }
}

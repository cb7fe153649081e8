//! The reads of the batching client. By default each first delivers the items that it needs.
//!
//! Invariant: `Ok` is exact, and includes every item of this client that was acknowledged.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Client;
use super::concern::Concern;
use super::types::ReadError;
use crate::cohorts::TenantCohorts;
use crate::error::ClientError;
use crate::params::{Query, UsageParams};
use crate::public::{TenantCount, requests};
use crate::route::Route;
use crate::tenants::{self, TenantsPage, check_cursor};
use crate::usage::{self, TenantUsage, UsagePage};

/// How long the service may scan for a read of usage, or a page of readings.
const SCAN_TIMEOUT: Duration = Duration::from_secs(60);

type Decode<T> = fn(&Value) -> Result<T, ClientError>;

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

impl Client {
    /// Returns the number of distinct ids of a tenant.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn count(&self, tenant: &str) -> Result<u64, ReadError<u64>> {
        let route = Route::count(tenant)?;
        let count: Decode<u64> = if route.is_by_query {
            |answer| decode(&answer["counts"][0]["count"])
        } else {
            |answer| decode(&answer["count"])
        };
        let answer = self.read(Concern::Ids(tenant), &route.target, Query::new());
        exact(&answer.await?, count)
    }

    /// Returns the counts of tenants. Each request, of about 80 UUIDs, reads one point in time.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn counts(
        &self,
        tenants: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Vec<Count>, ReadError<Vec<Count>>> {
        let tenants = Vec::from_iter(tenants.into_iter().map(Into::into));
        within(self.deadline, self.read_counts(&tenants)).await
    }

    async fn read_counts(&self, tenants: &[String]) -> Result<Vec<Count>, ReadError<Vec<Count>>> {
        let mut counts = Vec::new();
        let mut is_exact = true;
        for some in requests(tenants) {
            let query = some
                .iter()
                .map(|tenant| ("tenant", tenant.clone()))
                .collect();
            let answer = self.read(Concern::IdsOfEach(some), "counts", query).await?;
            is_exact &= answer["exact"] == true;
            counts.extend(decode::<Vec<Count>>(&answer["counts"])?);
        }
        if is_exact {
            Ok(counts)
        } else {
            Err(ReadError::Inexact(counts))
        }
    }

    /// Looks up an id.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn lookup(&self, tenant: &str, id: &str) -> Result<Lookup, ReadError<Lookup>> {
        let route = Route::item(tenant, id)?;
        let answer = self.read(Concern::Ids(tenant), &route.target, Query::new());
        exact(&answer.await?, decode)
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
        let route = Route::usage(tenant)?;
        let answer = self.read(Concern::Ids(tenant), &route.target, period.query());
        exact(&answer.await?, decode)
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
        let route = Route::cohorts(tenant)?;
        let answer = self.read(Concern::Ids(tenant), &route.target, period.query());
        exact(&answer.await?, decode)
    }

    /// Lists the tenants that begin with `prefix`, with their counts.
    pub fn tenants(&self, prefix: &str) -> Pages<TenantCount> {
        self.pages("tenants", prefix, Query::new(), counts)
    }

    /// Lists the usage of the tenants that begin with `prefix`. All pages have the same period.
    pub fn usage_by_tenant_with(&self, prefix: &str, period: &UsageParams) -> Pages<TenantUsage> {
        self.pages("usage", prefix, period.query(), |page| {
            Ok(UsagePage::from(decode::<usage::Listed>(page)?).tenants)
        })
    }

    fn pages<T>(
        &self,
        path: &'static str,
        prefix: &str,
        mut query: Query,
        rows: Decode<Vec<T>>,
    ) -> Pages<T> {
        query.push(("prefix", prefix.to_owned()));
        Pages {
            client: self.clone(),
            prefix: prefix.to_owned(),
            path,
            query,
            rows,
            cursor: None,
            is_done: false,
        }
    }

    pub(super) async fn read<T>(
        &self,
        concern: Concern<'_>,
        path: &str,
        query: Query,
    ) -> Result<Value, ReadError<T>> {
        within(self.deadline, self.read_unbounded(concern, path, query)).await
    }

    async fn read_unbounded<T>(
        &self,
        concern: Concern<'_>,
        path: &str,
        mut query: Query,
    ) -> Result<Value, ReadError<T>> {
        if self.flushes {
            self.queue.flush_for_read(concern).await?;
        }
        let transport = &self.queue.transport;
        let (mut tokens, needs_strong) = {
            let session = transport.session.lock();
            (session.tokens.clone(), session.needs_strong)
        };
        let own = tokens.len();
        let given = query.extract_if(.., |(name, _)| *name == "after");
        tokens.extend(given.map(|(_, token)| token));
        if !transport.options.strong && !needs_strong {
            match self.ask(path, &query, &tokens, false).await {
                // A restored service lacks old tokens.
                Err(ClientError::Refused { status: 400, .. }) if tokens.len() > 1 => {}
                Ok(answer) if answer["exact"] != true && tokens.len() > 1 => {}
                answer => return Ok(answer?),
            }
        }
        let latest = &tokens[tokens.len().saturating_sub(1)..];
        let answer = self.ask(path, &query, latest, true).await?;
        if own > 1 && answer["exact"] == true {
            transport.session.lock().fall_back();
        }
        Ok(answer)
    }

    /// Asks one coordinator after another until an answer is exact.
    async fn ask(
        &self,
        path: &str,
        query: &Query,
        tokens: &[String],
        strong: bool,
    ) -> Result<Value, ClientError> {
        let transport = &self.queue.transport;
        let mut query = query.clone();
        query.extend(tokens.iter().map(|token| ("after", token.clone())));
        if strong {
            query.retain(|(name, _)| *name != "consistency");
            query.push(("consistency", "strong".to_owned()));
        }
        let timeout = if has(&query, "from") || has(&query, "order") {
            transport.options.timeout.saturating_add(SCAN_TIMEOUT)
        } else {
            transport.options.timeout
        };
        let mut answer = Value::Null;
        for _ in &transport.nodes {
            let asked = transport.request(path, |http, url| {
                http.get(url).query(&query).timeout(timeout)
            });
            answer = asked.await?;
            if answer["exact"] == true {
                break;
            }
            transport.prefer_next();
        }
        Ok(answer)
    }
}

/// A list of tenants in byte order, read page by page.
#[derive(Debug)]
#[must_use = "nothing is read before `next_page`"]
pub struct Pages<T> {
    client: Client,
    prefix: String,
    path: &'static str,
    query: Query,
    rows: Decode<Vec<T>>,
    cursor: Option<String>,
    is_done: bool,
}

impl<T> Pages<T> {
    /// Sets the maximum number of tenants in a page.
    pub fn page_size(mut self, tenants: usize) -> Self {
        self.query.retain(|(name, _)| *name != "limit");
        self.query.push(("limit", tenants.to_string()));
        self
    }

    /// Returns the next page, or `None` after the last.
    ///
    /// # Errors
    /// [`ReadError`]. The next call asks for the same page.
    pub async fn next_page(&mut self) -> Result<Option<Vec<T>>, ReadError<Vec<T>>> {
        if self.is_done {
            return Ok(None);
        }
        let mut query = self.query.clone();
        query.extend(self.cursor.clone().map(|cursor| ("cursor", cursor)));
        let concern = Concern::AllBelow(&self.prefix);
        let page = self.client.read(concern, self.path, query).await?;
        let rows = exact(&page, self.rows)?;
        let next = page["next_cursor"].as_str();
        check_cursor(self.cursor.as_deref(), next)?;
        // The default end of a period moves every quarter of an hour.
        if let Some(last) = page["tenants"][0]["buckets"]
            .as_array()
            .and_then(|all| all.last())
            && !has(&self.query, "to")
        {
            self.query.push(("to", decode(&last["to"])?));
        }
        self.cursor = next.map(str::to_owned);
        self.is_done = next.is_none();
        Ok(Some(rows))
    }
}

/// Applies an optional deadline to a whole call, which may consist of several reads.
pub(super) async fn within<A, T>(
    deadline: Option<Duration>,
    call: impl Future<Output = Result<A, ReadError<T>>>,
) -> Result<A, ReadError<T>> {
    match deadline {
        Some(limit) => {
            (tokio::time::timeout(limit, call).await).unwrap_or(Err(ReadError::Deadline))
        }
        None => call.await,
    }
}

fn has(query: &Query, parameter: &str) -> bool {
    query.iter().any(|(name, _)| *name == parameter)
}

fn counts(answer: &Value) -> Result<Vec<TenantCount>, ClientError> {
    Ok(TenantsPage::from(decode::<tenants::Listed>(answer)?).tenants)
}

pub(super) fn decode<T: DeserializeOwned>(answer: &Value) -> Result<T, ClientError> {
    T::deserialize(answer).map_err(|error| ClientError::Unexpected(error.to_string()))
}

pub(super) fn exact<T>(answer: &Value, decode: Decode<T>) -> Result<T, ReadError<T>> {
    if answer["exact"] == true {
        Ok(decode(answer)?)
    } else {
        Err(ReadError::Inexact(decode(answer)?))
    }
}

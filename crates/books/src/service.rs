//! The reads that a closing makes.
//!
//! Invariant: every read is strong, and fails unless its answer is exact.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::{
    Client, ClientError, MeterNames, MeterRequest, MeterTenants, PublicClient, ReadError,
    ReadingLookup, ReadingsPage, ReadingsRequest, Retries, TenantsRequest, UsageRequest,
};
use headcount_model::{Aggregate, Decimal, TENANT_CHARS_MAX};
use jiff::Timestamp;

use crate::error::Error;
use crate::format::manifest::Tenants;

/// How many tenants or totals are read concurrently.
pub(crate) const PARALLEL_MAX: usize = 4;
const STRONG: &str = "strong";
/// Limits on a lookup's ids and their size in the URL. Proxies often refuse more than 8 KiB.
const LOOKUP_IDS_MAX: usize = 256;
const LOOKUP_BYTES_MAX: usize = 4 << 10;
/// The largest page of tenants for which the service needs no permit.
const PAGE_TENANTS_MAX: usize = 1_000;
/// The default end of a period would miss readings dated ahead.
const END_OF_TIME: &str = "9999-01-01T00:00:00Z";
/// Follows a folder's prefix in the name of a tenant that no key is meant for.
const IMPROBABLE_NAME: &str = "¤headcount-close";

pub(crate) struct Service {
    client: Client,
    /// For reading page by page; `client` would collect all pages in memory.
    pages: PublicClient,
    retry_for: Duration,
    on_wait: OnWait,
    /// Whether a request has failed since the last answer. Concurrent requests report one outage.
    is_waiting: AtomicBool,
}

/// Gets the cause of an outage.
pub(crate) type OnWait = Box<dyn Fn(&str) + Send + Sync>;

/// One measure of one meter between two instants.
#[derive(Clone, Copy)]
pub(crate) struct Question<'a> {
    pub meter: &'a str,
    pub measure: Aggregate,
    pub span: [&'a str; 2],
}

impl Question<'_> {
    fn request(self) -> MeterRequest {
        let [from, to] = self.span.map(str::to_owned);
        MeterRequest {
            meter: self.meter.to_owned(),
            period: UsageRequest {
                from,
                to: Some(to),
                measure: Some(self.measure.as_str().to_owned()),
                consistency: Some(STRONG.to_owned()),
                ..UsageRequest::default()
            },
            ..MeterRequest::default()
        }
    }
}

fn meter_tenants(tenants: &Tenants) -> MeterTenants {
    match tenants.clone() {
        Tenants::Tenant(name) => MeterTenants::One(name),
        Tenants::Prefix(prefix) => MeterTenants::All {
            prefix,
            at_least: None,
        },
    }
}

/// Whether the error means that release 0.5, or a proxy, does not support the request.
pub(crate) fn is_unsupported(error: &ClientError) -> bool {
    error.is_older_counter()
        || matches!(
            error,
            ClientError::Refused {
                status: 400 | 404 | 405 | 414,
                ..
            }
        )
}

/// Splits ids into batches that each fit in one lookup.
fn batches<'a>(mut ids: &'a [&'a str]) -> impl Iterator<Item = &'a [&'a str]> {
    let encoded = |byte: u8| {
        if byte.is_ascii_alphanumeric() {
            1
        } else {
            "%00".len()
        }
    };
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = ids.iter().take(LOOKUP_IDS_MAX).take_while(|id| {
            bytes += "&id=".len() + id.bytes().map(encoded).sum::<usize>();
            bytes <= LOOKUP_BYTES_MAX
        });
        ids.split_off(..fitting.count().max(1))
    })
}

impl Service {
    pub(crate) fn new(
        url: &str,
        key: &str,
        retry_for: Duration,
        on_wait: OnWait,
    ) -> Result<Self, Error> {
        let options = headcount_client::Options {
            key: Some(key.to_owned()),
            // `retried` reports the wait.
            retry_for: Duration::ZERO,
            strong: true,
            ..Default::default()
        };
        Ok(Self {
            client: Client::with_options([url], options)?,
            pages: PublicClient::new(url)?.with_key(key)?,
            retry_for,
            on_wait,
            is_waiting: AtomicBool::new(false),
        })
    }

    /// The instant before which readings have expired. A proxy may block this route; a read of an
    /// expired period then reports the horizon.
    pub(crate) async fn horizon(&self, retry_for: Duration) -> Result<Option<Timestamp>, Error> {
        let answer = match self.retried_for(retry_for, || self.pages.horizon()).await {
            Err(error) if is_unsupported(&error) || error.is_foreign() => return Ok(None),
            answer => answer?,
        };
        answer.exact.then_some(()).ok_or(Error::NotExact)?;
        let parsed = answer.expired_before.map(|text| text.parse()).transpose();
        parsed.map_err(|why| ClientError::Unexpected(format!("the horizon: {why}")).into())
    }

    /// Fails unless the key reads every possible tenant of a prefix. A list silently omits the
    /// tenants that a key may not read, but a read of one such tenant is refused.
    pub(crate) async fn check_key(
        &self,
        tenants: &Tenants,
        question: Question<'_>,
    ) -> Result<(), Error> {
        let Tenants::Prefix(prefix) = tenants else {
            return Ok(());
        };
        let name = prefix.chars().chain(IMPROBABLE_NAME.chars());
        let tenant = Tenants::Tenant(name.take(TENANT_CHARS_MAX).collect());
        match self.totals(&tenant, question, |_, _| {}).await {
            Err(Error::Service(ClientError::Refused { status: 403, .. })) => {
                Err(Error::RestrictedKey(tenants.clone()))
            }
            read => read,
        }
    }

    /// Calls `each` with the total of a single tenant, or of every selected tenant with the meter.
    pub(crate) async fn totals(
        &self,
        tenants: &Tenants,
        question: Question<'_>,
        mut each: impl FnMut(String, Decimal),
    ) -> Result<(), Error> {
        let tenants = meter_tenants(tenants);
        let (request, mut cursor) = (question.request(), None);
        loop {
            let read = || (self.pages).meter_page(&tenants, &request, cursor.as_deref());
            let page = self.retried(read).await?;
            page.exact.then_some(()).ok_or(Error::NotExact)?;
            for usage in page.tenants.into_iter().filter(|usage| !usage.erased) {
                // A period without readings has no maximum.
                if question.measure == Aggregate::Max && usage.total.is_none() {
                    continue;
                }
                let total = Decimal::sum(&usage.total.unwrap_or_default());
                each(
                    usage.tenant,
                    total.map_err(|why| ClientError::Unexpected(format!("a total {why}")))?,
                );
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
        self.retried_for(self.retry_for, read).await
    }

    async fn retried_for<T, F>(
        &self,
        limit: Duration,
        read: impl Fn() -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut retries = Retries::new(limit);
        loop {
            let error = match read().await {
                Err(error) if !error.is_older_counter() => error,
                answer => {
                    self.is_waiting.store(false, Ordering::Relaxed);
                    return answer;
                }
            };
            let delay = retries.after(error.clone())?;
            if !self.is_waiting.swap(true, Ordering::Relaxed) {
                (self.on_wait)(&format!("{error}; retrying for up to {limit:?}"));
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Does the same as [`Self::retried`] for a read whose answer may be inexact.
    async fn retried_read<T, F>(&self, read: impl Fn() -> F) -> Result<T, ReadError<T>>
    where
        F: Future<Output = Result<T, ReadError<T>>>,
    {
        let answered = self.retried(|| async {
            match read().await {
                Err(ReadError::Request(error)) => Err(error),
                answered => Ok(answered),
            }
        });
        answered.await.map_err(ReadError::Request)?
    }

    /// Reads the tenants' meters and dimensions. A truncated list is inexact.
    pub(crate) async fn meter_names(
        &self,
        tenants: &Tenants,
    ) -> Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>> {
        match tenants {
            Tenants::Tenant(name) => self.retried_read(|| self.client.meters(name)).await,
            Tenants::Prefix(prefix) => self.retried_read(|| self.pages.all_meters(prefix)).await,
        }
    }

    /// Lists the tenants that begin with `prefix`, in ascending order.
    pub(crate) async fn tenant_names(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let mut request = TenantsRequest {
            prefix: Some(prefix.to_owned()),
            limit: Some(PAGE_TENANTS_MAX),
            consistency: Some(STRONG.to_owned()),
            ..TenantsRequest::default()
        };
        let mut names = BTreeSet::new();
        loop {
            let page = self.retried(|| self.pages.tenants(&request)).await?;
            page.exact.then_some(()).ok_or(Error::NotExact)?;
            names.extend(page.tenants.into_iter().map(|row| row.tenant));
            request.cursor = page.next_cursor;
            if request.cursor.is_none() {
                return Ok(Vec::from_iter(names));
            }
        }
    }

    /// Whether any reading from `since` on has the meter, and the dimension if there is one.
    pub(crate) async fn has(
        &self,
        tenants: &Tenants,
        meter: &str,
        dimension: Option<&str>,
        since: Timestamp,
    ) -> Result<bool, Error> {
        let (since, measure) = (since.to_string(), Aggregate::Count);
        let question = Question {
            meter,
            measure,
            span: [&since, END_OF_TIME],
        };
        let (tenants, mut request, mut cursor) = (meter_tenants(tenants), question.request(), None);
        request.by.extend(dimension.map(str::to_owned));
        loop {
            let read = || (self.pages).meter_page(&tenants, &request, cursor.as_deref());
            let page = self.retried(read).await?;
            page.exact.then_some(()).ok_or(Error::NotExact)?;
            let is_found = if dimension.is_some() {
                let continued = page.continued.iter().flat_map(|(_, groups)| groups);
                let mut groups = continued.chain(page.tenants.iter().flat_map(|row| &row.groups));
                groups.any(|group| group.dimensions.values().any(Option::is_some))
            } else {
                let mut counts = page.tenants.iter().filter_map(|row| row.total.as_deref());
                counts.any(|count| count != "0")
            };
            if is_found || page.next_cursor.is_none() {
                return Ok(is_found);
            }
            cursor = page.next_cursor;
        }
    }

    pub(crate) async fn page(
        &self,
        tenant: &str,
        meters: &BTreeSet<&str>,
        [from, to]: [&str; 2],
        cursor: Option<&str>,
    ) -> Result<ReadingsPage, Error> {
        let request = ReadingsRequest {
            from: Some(from.to_owned()),
            to: Some(to.to_owned()),
            meters: meters.iter().copied().map(str::to_owned).collect(),
            consistency: Some(STRONG.to_owned()),
            ..ReadingsRequest::default()
        };
        let read = || self.pages.readings_page(tenant, &request, cursor);
        let page = self.retried(read).await?;
        page.exact.then_some(page).ok_or(Error::NotExact)
    }

    /// Looks up ids, and returns an answer for each.
    pub(crate) async fn look_up(
        &self,
        tenant: &str,
        ids: &[&str],
    ) -> Result<Vec<ReadingLookup>, Error> {
        let reads = stream::iter(batches(ids)).map(|batch| self.look_up_batch(tenant, batch));
        reads.buffered(PARALLEL_MAX).try_concat().await
    }

    async fn look_up_batch(&self, tenant: &str, ids: &[&str]) -> Result<Vec<ReadingLookup>, Error> {
        if ids.len() > 1 {
            match self
                .retried(|| self.pages.lookup_readings(tenant, ids))
                .await
            {
                Err(error) if is_unsupported(&error) => {}
                found => return Ok(found?),
            }
        }
        let reads = stream::iter(ids)
            .map(|id| self.retried_read(|| self.client.lookup_reading(tenant, id)));
        Ok(reads.buffered(PARALLEL_MAX).try_collect().await?)
    }
}

//! The reads that a closing makes.
//!
//! Invariant: every read is strong, and fails unless its answer is exact.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::{
    Client, ClientError, MeterNames, MeterRequest, MeterTenants, PublicClient, ReadError,
    ReadingLookup, ReadingsPage, ReadingsRequest, Retries, UsageRequest,
};
use headcount_model::{Aggregate, Decimal};
use jiff::Timestamp;

use crate::error::Error;
use crate::format::manifest::Tenants;

/// How many tenants or totals are read concurrently.
pub(crate) const PARALLEL_MAX: usize = 4;
const STRONG: &str = "strong";
/// Limits on a lookup's ids and their size in the URL. Proxies often refuse more than 8 KiB.
const LOOKUP_IDS_MAX: usize = 256;
const LOOKUP_BYTES_MAX: usize = 4 << 10;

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

/// The meters that the tenants have, with their dimensions.
#[derive(Default)]
pub(crate) struct Names {
    pub meters: BTreeMap<String, BTreeSet<String>>,
    pub is_truncated: bool,
    /// Whether only the tenants that have a billed meter were queried.
    pub lacks_unbilled_tenants: bool,
}

impl Names {
    fn add(
        &mut self,
        read: Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>>,
    ) -> Result<(), Error> {
        self.is_truncated |= read.is_err();
        let meters = match read {
            Ok(meters) | Err(ReadError::Inexact(meters)) => meters,
            Err(error) => return Err(error.into()),
        };
        for names in meters {
            self.meters
                .entry(names.meter)
                .or_default()
                .extend(names.dimensions);
        }
        Ok(())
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

    /// Calls `each` with the total of a single tenant, or of every selected tenant with the meter.
    pub(crate) async fn totals(
        &self,
        tenants: &Tenants,
        question: Question<'_>,
        mut each: impl FnMut(String, Decimal),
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

    /// Reads the tenants' meters and dimensions. On release 0.5, falls back to one request for each
    /// `known` tenant.
    pub(crate) async fn names(
        &self,
        tenants: &Tenants,
        known: impl Iterator<Item = &String>,
    ) -> Result<Names, Error> {
        let mut names = Names::default();
        if let Tenants::Prefix(prefix) = tenants {
            match self.retried_read(|| self.pages.all_meters(prefix)).await {
                Err(ReadError::Request(error)) if is_unsupported(&error) => {
                    names.lacks_unbilled_tenants = true;
                }
                read => return names.add(read).map(|()| names),
            }
        }
        let mut reads = stream::iter(known)
            .map(|tenant| self.retried_read(|| self.client.meters(tenant)))
            .buffer_unordered(PARALLEL_MAX);
        while let Some(read) = reads.next().await {
            names.add(read)?;
        }
        Ok(names)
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

//! Reads the pages of a meter for an expiry.
//!
//! Invariant: every page is strong and exact. No request covers more than a page of tenants, so the
//! service's time limit for totals does not apply.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use headcount_client::{
    ClientError, ListedReading, MeterPage, MeterParams, MeterRequest, MeterTenants, PublicClient,
    ReadingsRequest, UsageRequest,
};
use headcount_model::Decimal;
use jiff::Timestamp;

use super::{ExpireArgs, ExpireError, instant};
use crate::cli::client::retry::{retried, warn};
use crate::cli::output::progress::Progress;
use crate::cli::usage::read_shrinking;

const PAGE_TENANTS_MAX: usize = 1_000;
/// A meter that the expiry reads.
#[derive(Default)]
pub(super) struct Meter {
    pub name: String,
    /// May lack the dimensions that only the `crowded` tenants have, unless `--carry` names them.
    pub dimensions: BTreeSet<String>,
    /// The tenants that have too many dimensions to examine one by one.
    pub crowded: Vec<String>,
}

/// Each page of a tenant's groups scans the whole period, so pages should be few.
const PAGE_GROUPS_MAX: usize = 10_000;
/// The year 9999. The default end of a period would miss readings dated ahead.
pub(super) const END_OF_TIME: Timestamp = Timestamp::constant(253_370_764_800, 0);

/// A service whose horizon is about to rise.
pub(super) struct Service<'a> {
    pub(super) client: &'a PublicClient,
    pub(super) args: &'a ExpireArgs,
    pub(super) progress: Progress,
    /// The earliest instant that has not expired yet.
    pub(super) start: Timestamp,
    pub(super) horizon: Timestamp,
    /// How many of the command's requests had to be retried.
    pub(super) retries: &'a AtomicUsize,
}

impl Service<'_> {
    pub(super) fn tell_of_retry(&self, text: &str) {
        self.retries.fetch_add(1, Ordering::Relaxed);
        warn(text, self.args.json);
    }

    /// When this number rises, earlier answers may be as old as an outage is long.
    pub(super) fn retries(&self) -> usize {
        self.retries.load(Ordering::Relaxed)
    }

    /// Fails if the service's horizon is no longer `start`.
    pub(super) async fn check_horizon(&self) -> Result<(), ExpireError> {
        let read = async || self.client.horizon().await;
        let now = retried(self.args.retry, |text| self.tell_of_retry(text), read).await?;
        now.exact.then_some(()).ok_or(ExpireError::NotExact)?;
        let now = now.expired_before.as_deref().map(instant).transpose()?;
        match now.unwrap_or(Timestamp::UNIX_EPOCH) {
            now if now == self.start => Ok(()),
            now => Err(ExpireError::Overtaken(now.to_string())),
        }
    }

    /// Passes a tenant's readings to `each`.
    pub(super) async fn each_reading(
        &self,
        tenant: &str,
        mut request: ReadingsRequest,
        mut each: impl FnMut(ListedReading),
    ) -> Result<(), ExpireError> {
        request.consistency = Some("strong".to_owned());
        let (client, mut cursor) = (self.client, None::<String>);
        loop {
            let read = async || (client.readings_page(tenant, &request, cursor.as_deref())).await;
            let page = retried(self.args.retry, |text| self.tell_of_retry(text), read).await?;
            page.exact.then_some(()).ok_or(ExpireError::NotExact)?;
            page.readings()?.into_iter().for_each(&mut each);
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    /// The pages of all tenants.
    pub(super) fn pages(&self, request: MeterRequest) -> Pages<'_> {
        Pages {
            service: self,
            tenants: MeterTenants::All {
                prefix: String::new(),
                at_least: None,
            },
            request,
            limit: PAGE_GROUPS_MAX,
            cursor: None,
            is_done: false,
        }
    }
}

pub(super) fn request(meter: &str, measure: &str, from: Timestamp, to: Timestamp) -> MeterRequest {
    MeterRequest {
        meter: meter.to_owned(),
        period: UsageRequest {
            from: from.to_string(),
            to: Some(to.to_string()),
            measure: Some(measure.to_owned()),
            consistency: Some("strong".to_owned()),
            ..UsageRequest::default()
        },
        ..MeterRequest::default()
    }
}

pub(super) fn amount(total: Option<&str>) -> Result<Decimal, ClientError> {
    Decimal::sum(total.unwrap_or_default())
        .map_err(|why| ClientError::Unexpected(format!("a total {why}")))
}

pub(super) struct Pages<'a> {
    service: &'a Service<'a>,
    pub tenants: MeterTenants,
    request: MeterRequest,
    limit: usize,
    cursor: Option<String>,
    is_done: bool,
}

impl Pages<'_> {
    pub(super) async fn next(&mut self) -> Result<Option<MeterPage>, ExpireError> {
        if self.is_done {
            return Ok(None);
        }
        let Service { client, args, .. } = self.service;
        let limit_max = if self.request.by.is_empty() {
            PAGE_TENANTS_MAX
        } else {
            PAGE_GROUPS_MAX
        };
        let mut limit = self.limit.min(limit_max);
        let read = async |limit| {
            let params = MeterParams::from(&self.request).limit(limit);
            client
                .meter_page_with(&self.tenants, &params, self.cursor.as_deref())
                .await
        };
        let tell = |text: &str| self.service.tell_of_retry(text);
        let page = read_shrinking(args.retry, true, &mut limit, tell, read).await;
        let mut page = page.map_err(|error| match error.expired_before() {
            Some(horizon) => ExpireError::Overtaken(horizon.to_owned()),
            None => error.into(),
        })?;
        if !page.exact {
            return Err(ExpireError::NotExact);
        }
        self.service.progress.tick();
        (self.cursor, self.limit) = (page.next_cursor.take(), 2 * limit);
        self.is_done = self.cursor.is_none();
        Ok(Some(page))
    }

    /// Adds up the tenants' totals, and passes each to `each`.
    pub(super) async fn total(
        mut self,
        mut each: impl FnMut(&str, Decimal),
    ) -> Result<Decimal, ExpireError> {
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

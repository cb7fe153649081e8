//! `headcount usage`: the ids or the amounts of a period, for one tenant or for all.
//!
//! Invariant: all pages have one period, and one page is in memory at a time. The exit status is 0
//! only if the answer is complete, and as exact as asked for.

mod args;
mod cohort_table;
mod cohorts;
mod layout;
mod meter;
mod meter_layout;
mod meter_table;
mod table;

use std::collections::BTreeSet;
use std::io::IsTerminal;

use headcount_client::{ClientError, PublicClient, UsagePage, UsagePageRequest, UsageRequest};
use indicatif::ProgressBar;
use jiff::Timestamp;
use thiserror::Error;

use self::args::UsageFormat;
pub use self::args::{PeriodArgs, UsageArgs, ZoneGiven};
pub(super) use self::args::{filter, name};
pub use self::cohorts::{CohortsArgs, cohorts};
use self::layout::Layout;
pub(super) use self::meter::{ERASED_READINGS, NO_TENANTS, names, unknown_name};
pub(super) use self::meter_table::with_commas;
pub(super) use self::table::date;
use super::export::progress_bar;
use super::print::print;
use super::retry::{Retry, remedy, warn};

/// Tenants in a page; the limit of the API, which makes pages of many buckets smaller itself.
const PAGE_TENANTS_MAX: usize = 1_000;
/// The same for the groups of a meter. Each page scans the whole period, so pages should be few.
const PAGE_GROUPS_MAX: usize = 10_000;
/// By how much a page shrinks if the service can't scan it.
const PAGE_DIVISOR: usize = 10;

/// What a user sees who has posted only items.
const NO_EVENTS: &str = "there are no such events in this period. Items without a time are in \
    none: post to /events, or use load --time-column or add --time";
const ERASED: &str = "the tenant is erased, with all its events";

/// Why the usage is not what was asked for.
#[derive(Debug, Error)]
pub enum UsageError {
    /// Nothing was printed.
    #[error("{0}{remedy}", remedy = remedy(.0))]
    Client(#[from] ClientError),
    /// A page failed after this number of tenants.
    #[error("the usage is incomplete after {0} tenants: {1}{remedy}", remedy = remedy(.1))]
    Incomplete(u64, ClientError),
    /// An answer was not exact.
    #[error(
        "the usage is not exact: it may lack events and tenants; see `headcount status`, then run \
         the command again"
    )]
    NotExact,
    /// An answer lacked these partitions.
    #[error(
        "the usage is not exact: it lacks the partitions {0:?}; see `headcount status`, then run \
         the command again"
    )]
    Partial(Vec<u16>),
    /// This measure was asked of a meter.
    #[error("--measure {0} counts ids; with --meter, use sum, count, max or latest")]
    MeasureOfIds(String),
}

/// Prints the usage of a tenant, or of all. Returns whether all of it was written.
///
/// # Errors
/// It is incomplete, or less exact than asked for.
pub async fn usage(args: &UsageArgs) -> Result<bool, UsageError> {
    let progress = match args.tenant {
        Some(_) => ProgressBar::hidden(),
        None => progress_bar(),
    };
    let printed = match &args.meter {
        Some(meter) => meter::print_pages(args, meter, &progress).await,
        None => print_pages(args, &progress).await,
    };
    progress.finish_and_clear();
    printed
}

async fn print_pages(args: &UsageArgs, progress: &ProgressBar) -> Result<bool, UsageError> {
    let (mut pager, mut cursor) = (Pager::new(args)?, None);
    let mut request = args.request(Timestamp::now());
    let mut layout = Layout::new(args, std::io::stdout().is_terminal());
    let tell = |text: &str| progress.suspend(|| warn(text, args.json));
    let (mut exact, mut missing, mut has_events) = (true, BTreeSet::new(), false);
    let mut is_erased = false;
    loop {
        let read = pager.next(tell, async |client, limit| {
            read(args, client, &request, cursor.clone(), limit).await
        });
        let page = read.await.map_err(|it| match layout.listed() {
            0 => UsageError::Client(it),
            listed => UsageError::Incomplete(listed, it),
        })?;
        if let (Some(first), 0) = (page.tenants.first(), layout.listed()) {
            first.warnings.iter().for_each(|it| tell(it));
        }
        if !print(&layout.page(&page)) {
            return Ok(false);
        }
        exact &= page.exact;
        // A window may have ids although the period has none.
        let mut buckets = page.tenants.iter().flat_map(|tenant| &tenant.buckets);
        has_events |= buckets.any(|bucket| bucket.count > 0);
        is_erased |= page.tenants.iter().any(|tenant| tenant.erased);
        missing.extend(page.missing_partitions);
        // The default end moves with the clock of the service.
        if let Some(last) = page.tenants.first().and_then(|it| it.buckets.last()) {
            request.to.get_or_insert_with(|| last.to.clone());
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
        progress.set_position(layout.listed());
    }
    let is_written = print(&layout.tail(exact));
    if is_erased {
        tell(ERASED);
    } else if exact && !has_events && args.format == UsageFormat::Table && !args.json {
        tell(NO_EVENTS);
    }
    verdict(args.list.consistency.as_deref(), exact, missing).map(|()| is_written)
}

/// Checks that a complete answer is as exact as asked for.
fn verdict(
    consistency: Option<&str>,
    exact: bool,
    missing: BTreeSet<u16>,
) -> Result<(), UsageError> {
    let may_be_inexact = consistency == Some("eventual");
    match (missing.is_empty(), exact || may_be_inexact) {
        (false, _) => Err(UsageError::Partial(missing.into_iter().collect())),
        (true, false) => Err(UsageError::NotExact),
        (true, true) => Ok(()),
    }
}

/// Sizes and retries the pages of an answer.
struct Pager<'a> {
    args: &'a UsageArgs,
    client: PublicClient,
    limit: usize,
    limit_max: usize,
}

impl<'a> Pager<'a> {
    fn new(args: &'a UsageArgs) -> Result<Self, ClientError> {
        let limit_max = match args.meter {
            Some(_) => PAGE_GROUPS_MAX,
            None => PAGE_TENANTS_MAX,
        };
        Ok(Self {
            args,
            client: PublicClient::new(&args.list.node.url)?.with_key(&args.list.key.key)?,
            limit: limit_max,
            limit_max,
        })
    }

    /// Reads the next page. Pages shrink around tenants with many events, and grow again.
    async fn next<T>(
        &mut self,
        tell: impl Fn(&str),
        read: impl AsyncFn(&PublicClient, usize) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retry = Retry::new(self.args.list.retry);
        let page = loop {
            let error = match read(&self.client, self.limit).await {
                Ok(page) => break page,
                Err(error) => error,
            };
            if self.args.tenant.is_none() && self.limit > 1 && smaller_page_may_help(&error) {
                self.limit = self.limit.div_ceil(PAGE_DIVISOR);
                if !error.is_retryable() {
                    continue;
                }
            }
            retry.after(error, &tell).await?;
        };
        self.limit = self.limit_max.min(2 * self.limit);
        Ok(page)
    }
}

/// Reads a page of ids. The usage of one tenant is a single page.
async fn read(
    args: &UsageArgs,
    client: &PublicClient,
    request: &UsageRequest,
    cursor: Option<String>,
    limit: usize,
) -> Result<UsagePage, ClientError> {
    let Some(tenant) = &args.tenant else {
        let page = UsagePageRequest {
            prefix: args.list.prefix.clone(),
            cursor,
            limit: Some(limit),
        };
        return match args.window {
            Some(steps) => Ok(client
                .rolling_usage_page(request, &page, steps)
                .await?
                .usage),
            None => client.usage_page(request, &page).await,
        };
    };
    let tenant = tenant.as_str();
    let usage = match args.window {
        Some(steps) => client.rolling_usage(tenant, request, steps).await?.usage,
        None => client.usage(tenant, request).await?,
    };
    Ok(UsagePage {
        next_cursor: None,
        exact: usage.exact,
        missing_partitions: usage.missing_partitions.clone(),
        tenants: vec![usage],
    })
}

/// A scan of too many events is refused, and one that takes too long ends with 5xx.
fn smaller_page_may_help(error: &ClientError) -> bool {
    error.is_scan_too_large() || matches!(error, ClientError::Unavailable { status: 500.., .. })
}

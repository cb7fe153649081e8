//! Reads and prints the pages of a report, of ids or of a meter.
//!
//! Invariant: one page is in memory at a time, and a report that is incomplete or less exact than
//! asked for ends in an error.

use std::collections::BTreeSet;

use headcount_client::{ClientError, PublicClient};
use indicatif::ProgressBar;

use super::output::Output;
use super::{UsageArgs, UsageError};
use crate::cli::client::retry::{Retry, RetryArgs, warn};
use crate::cli::output::print::print;

/// The factor by which the page size shrinks when a scan is too large.
const PAGE_DIVISOR: usize = 10;

/// What differs between the reports of ids and of meters.
pub(super) trait Report {
    type Page;

    /// The largest `limit` of a page.
    const LIMIT_MAX: usize;

    async fn read(
        &self,
        client: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Self::Page, ClientError>;

    /// Formats a page, and pins the period for the following pages.
    fn take(&mut self, page: Self::Page, output: &mut Output) -> PageText;

    /// The text that closes the last tenant, which was left open in case more groups followed.
    fn close(&mut self, _: &Output) -> String {
        String::new()
    }

    /// A hint that explains an empty report.
    async fn hint(&self, client: &PublicClient, exact: bool) -> Option<String>;
}

/// A page, ready to print.
pub(super) struct PageText {
    pub text: String,
    pub warnings: Vec<String>,
    pub exact: bool,
    pub missing_partitions: Vec<u16>,
    pub next_cursor: Option<String>,
}

/// Prints all pages. Returns whether all were written.
pub(super) async fn print_pages<R: Report>(
    args: &UsageArgs,
    mut report: R,
    progress: &ProgressBar,
) -> Result<bool, UsageError> {
    let client = PublicClient::new(&args.list.node.url)?.with_key(&args.list.key.key)?;
    let tell = |text: &str| progress.suspend(|| warn(text, args.json));
    let mut output = Output::new(args);
    let (mut cursor, mut limit) = (None::<String>, R::LIMIT_MAX);
    let (mut exact, mut missing) = (true, BTreeSet::new());
    let has_pages = args.lists_tenants() && args.top.is_none();
    loop {
        let read = async |limit| report.read(&client, cursor.as_deref(), limit).await;
        let page = read_shrinking(args.list.retry, has_pages, &mut limit, tell, read).await;
        let page = page.map_err(|error| match output.listed {
            0 => UsageError::Client(error),
            listed => UsageError::Incomplete(listed, error),
        })?;
        limit = R::LIMIT_MAX.min(2 * limit);
        let page = report.take(page, &mut output);
        page.warnings.iter().for_each(|warning| tell(warning));
        if !print(&page.text) {
            return Ok(false);
        }
        exact &= page.exact;
        missing.extend(page.missing_partitions);
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
        progress.set_position(output.listed);
    }
    let is_written = print(&(report.close(&output) + &output.tail(exact)));
    if let Some(hint) = report.hint(&client, exact).await {
        tell(&hint);
    }
    verdict(args.list.consistency.as_deref(), exact, missing).map(|()| is_written)
}

/// Reads a page, with retries. Lowers `limit` around tenants with many events.
pub(in crate::cli) async fn read_shrinking<T>(
    retry: RetryArgs,
    has_pages: bool,
    limit: &mut usize,
    tell: impl Fn(&str),
    read: impl AsyncFn(usize) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut retry = Retry::new(retry);
    loop {
        let error = match read(*limit).await {
            Ok(page) => return Ok(page),
            Err(error) => error,
        };
        if has_pages && *limit > 1 && smaller_page_may_help(&error) {
            *limit = limit.div_ceil(PAGE_DIVISOR);
            if !error.is_retryable() {
                continue;
            }
        }
        retry.after(error, &tell).await?;
    }
}

/// A scan of too many events is refused, and one that takes too long ends with 5xx.
fn smaller_page_may_help(error: &ClientError) -> bool {
    error.is_scan_too_large() || matches!(error, ClientError::Unavailable { status: 500.., .. })
}

/// Checks that a complete answer is as exact as asked for.
pub(super) fn verdict(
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

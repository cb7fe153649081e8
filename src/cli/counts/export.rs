//! `headcount tenants` and `export`: every tenant's count on standard output.
//!
//! Invariant: one page is in memory at a time. The exit status is 0 only if the list is complete
//! and every page is as exact as asked for.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use clap::{Args, ValueEnum};
use indicatif::{HumanCount, ProgressBar, ProgressState, ProgressStyle};
use thiserror::Error;

use super::listing::Layout;
use crate::cli::client::meter_hint::MeterHint;
use crate::cli::client::retry::{Retry, RetryArgs, remedy, warn};
use crate::cli::output::print::print;
use crate::cli::{KeyArgs, UrlArgs};
use headcount_client::{ClientError, PublicClient, TenantsPage, TenantsRequest};
use headcount_model::plural::counted;

/// Tenants in a page; the limit of the API. A counter scans all its recent tenants for each page,
/// however small.
const PAGE_TENANTS: usize = 10_000;
/// A page size that every release accepts.
const SMALL_PAGE_TENANTS: usize = 1_000;

/// Which tenants to list, and from where.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// List only tenants whose names begin with this text.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub prefix: Option<String>,
    /// Which acknowledged posts the counts must include: session (this coordinator's; the default),
    /// strong (every coordinator's) or eventual (no guarantee, no waiting). Except with eventual,
    /// the exit status is 1 if the result is not exact.
    #[arg(long, value_name = "LEVEL", value_parser = ["session", "strong", "eventual"])]
    pub consistency: Option<String>,
    /// Wait until the counts include a post: pass the token from that post's response.
    #[arg(long, value_name = "TOKEN")]
    pub after: Option<String>,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
}

impl ListArgs {
    /// The request for the first page of tenants.
    pub(crate) fn request(&self) -> TenantsRequest {
        TenantsRequest {
            prefix: self.prefix.clone(),
            cursor: None,
            limit: Some(PAGE_TENANTS),
            consistency: self.consistency.clone(),
            after: self.after.clone(),
        }
    }
}

/// The arguments of `headcount tenants`.
#[derive(Debug, Args)]
pub struct TenantsArgs {
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

/// The arguments of `headcount export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// Format of the output.
    #[arg(long, value_name = "FORMAT", default_value = "csv", ignore_case = true)]
    pub format: ExportFormat,
    /// Like --format ndjson, with warnings and errors in JSON too.
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
}

/// A format of `headcount export`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ExportFormat {
    /// A header, and the columns tenant and count.
    Csv,
    /// One JSON object per line.
    #[value(alias = "jsonl")]
    Ndjson,
}

/// Why a list of tenants failed, or is incomplete or inexact.
#[derive(Debug, Error)]
pub enum ListError {
    /// Nothing was listed.
    #[error("{0}{remedy}", remedy = remedy(.0))]
    Client(#[from] ClientError),
    /// A page failed after this number of tenants.
    #[error(
        "the list is incomplete after {listed}: {1}{remedy}",
        listed = counted(.0, "tenant"),
        remedy = remedy(.1)
    )]
    Incomplete(u64, ClientError),
    /// A page was not exact.
    #[error(
        "the list is not exact: counts may be outdated and tenants may be missing; see \
         `headcount status`, then run the command again"
    )]
    NotExact,
    /// A page lacked these partitions.
    #[error(
        "the list is not exact: it lacks the partitions {0:?}; see `headcount status`, then run \
         the command again"
    )]
    Partial(Vec<u16>),
}

/// Prints the tenants with their counts. Returns whether all were written.
///
/// # Errors
/// The list is incomplete, or less exact than asked for.
pub async fn tenants(args: &TenantsArgs) -> Result<bool, ListError> {
    let layout = if args.json {
        Layout::Json
    } else {
        Layout::Text
    };
    list(&args.list, layout, args.json, &ProgressBar::hidden()).await
}

/// Prints the tenants with their counts for another program. Returns whether all were written.
///
/// # Errors
/// The list is incomplete, or less exact than asked for.
pub async fn export(args: &ExportArgs) -> Result<bool, ListError> {
    let layout = match (args.json, args.format) {
        (false, ExportFormat::Csv) => Layout::Csv,
        _ => Layout::Ndjson,
    };
    let progress = progress_bar("tenant");
    let listed = list(&args.list, layout, args.json, &progress).await;
    progress.finish_and_clear();
    listed
}

async fn list(
    args: &ListArgs,
    layout: Layout,
    json: bool,
    progress: &ProgressBar,
) -> Result<bool, ListError> {
    let client = PublicClient::new(&args.node.url)?.with_key(&args.key.key)?;
    let mut request = args.request();
    let terminal = std::io::stdout().is_terminal();
    let tell = |text: &str| progress.suspend(|| warn(text, json));
    let (mut listed, mut exact, mut missing) = (0, true, BTreeSet::new());
    // Print the header with the first page, so that a failure never looks like an empty list.
    let mut head = layout.head();
    let mut has_items = false;
    let mut retry = args.retry.at_first();
    loop {
        let page = match read_page(&client, &mut request, retry, tell).await {
            Ok(page) => page,
            Err(error) if listed == 0 => return Err(error.into()),
            Err(error) => return Err(ListError::Incomplete(listed, error)),
        };
        retry = args.retry;
        let rows = layout.rows(&page.tenants, listed, terminal);
        if !(print(std::mem::take(&mut head)) && print(&rows)) {
            return Ok(false);
        }
        listed += page.tenants.len() as u64;
        has_items |= page.tenants.iter().any(|row| row.count > 0);
        exact &= page.exact;
        missing.extend(page.missing_partitions);
        request.cursor = page.next_cursor;
        if request.cursor.is_none() {
            let is_written = print(&layout.tail(exact));
            if is_written && layout == Layout::Text && exact && listed > 0 && !has_items {
                let meters = MeterHint::new(&client, &args.node);
                if let Some(hint) = meters.for_prefix(args.prefix.as_deref()).await {
                    tell(&hint);
                }
            }
            return verdict(exact, missing, args.consistency.as_deref()).map(|()| is_written);
        }
        progress.set_position(listed);
    }
}

/// Reads one page, with retries. A reduced page size stays in `request` for later pages.
pub(crate) async fn read_page(
    client: &PublicClient,
    request: &mut TenantsRequest,
    retry: RetryArgs,
    tell: impl Fn(&str),
) -> Result<TenantsPage, ClientError> {
    let mut retry = Retry::new(retry);
    loop {
        let error = match client.tenants(request).await {
            Ok(page) => return Ok(page),
            Err(error) => error,
        };
        let was_large = request.limit > Some(SMALL_PAGE_TENANTS);
        if small_page_may_help(&error) {
            request.limit = Some(SMALL_PAGE_TENANTS);
            if was_large && !error.is_retryable() {
                continue;
            }
        }
        retry.after(error, &tell).await?;
    }
}

/// Older servers reject large pages with 400; any server may run out of memory or time (5xx).
fn small_page_may_help(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused { status: 400, .. } | ClientError::Unavailable { status: 500.., .. }
    )
}

/// Whether a list is as exact as its level of consistency asks, by the rule of `headcount count`.
fn verdict(exact: bool, missing: BTreeSet<u16>, level: Option<&str>) -> Result<(), ListError> {
    match (missing.is_empty(), exact || level == Some("eventual")) {
        (false, _) => Err(ListError::Partial(missing.into_iter().collect())),
        (true, false) => Err(ListError::NotExact),
        (true, true) => Ok(()),
    }
}

/// A spinner that shows how many of `noun` have been listed.
pub(crate) fn progress_bar(noun: &'static str) -> ProgressBar {
    // Rows printed to a terminal already show progress.
    if !std::io::stderr().is_terminal() || std::io::stdout().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{spinner} {listed}, {msg}{elapsed}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_spinner());
    let listed = move |state: &ProgressState, text: &mut dyn std::fmt::Write| {
        let _ = text.write_str(&counted(HumanCount(state.pos()), noun));
    };
    ProgressBar::no_length().with_style(style.with_key("listed", listed))
}

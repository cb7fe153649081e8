//! `headcount tenants` and `export`: every tenant's count on standard output.
//!
//! Invariant: one page is in memory at a time. The exit status is 0 only if the list is complete
//! and every page is as exact as asked for.

use std::io::IsTerminal;

use clap::{Args, ValueEnum};
use indicatif::{HumanCount, ProgressBar, ProgressState, ProgressStyle};

use super::listing::ListFormat;
use crate::cli::client::connect::connect;
use crate::cli::client::consistency::ConsistencyArgs;
use crate::cli::client::listing::{ListError, Listing, Wording};
use crate::cli::client::meter_hint::MeterHint;
use crate::cli::client::retry::{RetryArgs, warn};
use crate::cli::output::print::print;
use crate::cli::{KeyArgs, UrlArgs};
use headcount_client::command::{ListPages, PageSize, ServiceClient};
use headcount_client::{ClientError, TenantsParams};
use headcount_model::plural::counted;

/// A counter scans all its recent tenants for each page, however small, so pages have the API's
/// limit. The smaller size is the largest for which the service needs no permit.
const PAGE_SIZE: PageSize = PageSize::falling_back(10_000, 1_000);

/// Which tenants to list, and from where.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// List only tenants whose names begin with this text.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    pub prefix: Option<String>,
    /// How to read.
    #[command(flatten)]
    pub consistency: ConsistencyArgs,
    /// Wait until the counts include a post: pass the token from that post's response.
    #[arg(long, value_name = "TOKEN")]
    pub after: Option<String>,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
}

impl ListArgs {
    /// Connects to the service. A warning about an outage interrupts `progress`.
    pub(crate) fn connect(
        &self,
        json: bool,
        progress: &ProgressBar,
    ) -> Result<ServiceClient, ClientError> {
        let progress = progress.clone();
        let tell = move |text: &str| progress.suspend(|| warn(text, json));
        let service = connect(&self.node, &self.key, self.retry.retry_for_s, tell)?;
        Ok(self.consistency.applied_to(service))
    }

    /// The pages of the selected tenants.
    pub(crate) fn tenants<'a>(&self, service: &'a ServiceClient) -> ListPages<'a, TenantsParams> {
        let mut params = TenantsParams::default().consistency(self.consistency.level());
        params = self.prefix.iter().fold(params, TenantsParams::prefix);
        params = self.after.iter().fold(params, TenantsParams::after);
        service.pages(params, PAGE_SIZE)
    }
}

/// The arguments of `headcount tenants`.
#[derive(Debug, Args)]
pub(crate) struct TenantsArgs {
    /// Which tenants to list.
    #[command(flatten)]
    pub list: ListArgs,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
}

/// The arguments of `headcount export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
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
pub(crate) enum ExportFormat {
    /// A header, and the columns tenant and count.
    Csv,
    /// One JSON object per line.
    #[value(alias = "jsonl")]
    Ndjson,
}

const WORDING: Wording = Wording {
    whole: "list",
    row: "tenant",
    doubt: "counts may be outdated and tenants may be missing",
};

/// Prints the tenants with their counts. Returns whether all were written.
///
/// # Errors
/// The list is incomplete, or less exact than asked for.
pub(crate) async fn tenants(args: &TenantsArgs) -> Result<bool, ListError> {
    let format = if args.json {
        ListFormat::Json
    } else {
        ListFormat::Text
    };
    list(&args.list, format, args.json, &ProgressBar::hidden()).await
}

/// Prints the tenants with their counts for another program. Returns whether all were written.
///
/// # Errors
/// The list is incomplete, or less exact than asked for.
pub(crate) async fn export(args: &ExportArgs) -> Result<bool, ListError> {
    let format = match (args.json, args.format) {
        (false, ExportFormat::Csv) => ListFormat::Csv,
        _ => ListFormat::Ndjson,
    };
    let progress = progress_bar("tenant");
    let listed = list(&args.list, format, args.json, &progress).await;
    progress.finish_and_clear();
    listed
}

async fn list(
    args: &ListArgs,
    format: ListFormat,
    json: bool,
    progress: &ProgressBar,
) -> Result<bool, ListError> {
    let service = args.connect(json, progress)?;
    let terminal = std::io::stdout().is_terminal();
    let mut listed = 0;
    let mut listing = Listing::new(WORDING);
    // Print the header with the first page, so that a failure never looks like an empty list.
    let mut head = format.head();
    let mut has_items = false;
    let mut pages = args.tenants(&service);
    while let Some(page) = (pages.next().await).map_err(|it| listing.broken_off(listed, it))? {
        let rows = format.rows(&page.tenants, listed, terminal);
        if !(print(std::mem::take(&mut head)) && print(&rows)) {
            return Ok(false);
        }
        listed += page.tenants.len() as u64;
        has_items |= page.tenants.iter().any(|row| row.count > 0);
        listing.add_page(page.exact, &page.missing_partitions);
        progress.set_position(listed);
    }
    let exact = listing.is_exact;
    let is_written = print(&format.tail(exact));
    if is_written && format == ListFormat::Text && exact && listed > 0 && !has_items {
        let meters = MeterHint::new(&service.api, &args.node);
        if let Some(hint) = meters.for_prefix(args.prefix.as_deref()).await {
            progress.suspend(|| warn(&hint, json));
        }
    }
    listing.verdict(&args.consistency).map(|()| is_written)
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

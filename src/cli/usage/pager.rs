//! Reads and prints the pages of a report, of ids or of a meter.
//!
//! Invariant: one page is in memory at a time, and a report that is incomplete or less exact than
//! asked for ends in an error.

use headcount_client::PublicClient;
use headcount_client::command::{PageSize, PagedList, ServiceClient};
use indicatif::ProgressBar;

use super::UsageArgs;
use super::output::Output;
use crate::cli::client::listing::{ListError, Listing, Wording};
use crate::cli::client::retry::warn;
use crate::cli::output::print::print;

pub(super) const WORDING: Wording = Wording {
    whole: "usage",
    row: "tenant",
    doubt: "it may lack events and tenants",
};

/// What differs between the reports of ids and of meters.
pub(super) trait UsageReport: PagedList {
    /// The largest `limit` of a page.
    const LIMIT_MAX: usize;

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
}

/// Prints all pages. Returns whether all were written.
pub(super) async fn print_pages<R: UsageReport>(
    args: &UsageArgs,
    service: &ServiceClient,
    report: R,
    progress: &ProgressBar,
) -> Result<bool, ListError> {
    let tell = |text: &str| progress.suspend(|| warn(text, args.json));
    let mut output = Output::new(args);
    let mut listing = Listing::new(WORDING);
    let size = if args.lists_tenants() && args.top.is_none() {
        PageSize::adaptive(R::LIMIT_MAX)
    } else {
        PageSize::fixed(R::LIMIT_MAX)
    };
    let mut pages = service.pages(report, size);
    while let Some(page) =
        (pages.next().await).map_err(|it| listing.broken_off(output.listed, it))?
    {
        let page = pages.list.take(page, &mut output);
        page.warnings.iter().for_each(|warning| tell(warning));
        if !print(&page.text) {
            return Ok(false);
        }
        listing.add_page(page.exact, &page.missing_partitions);
        progress.set_position(output.listed);
    }
    let mut report = pages.list;
    let exact = listing.is_exact;
    let is_written = print(&(report.close(&output) + &output.tail(exact)));
    if let Some(hint) = report.hint(&service.api, exact).await {
        tell(&hint);
    }
    listing.verdict(&args.list.consistency).map(|()| is_written)
}

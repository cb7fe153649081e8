//! `headcount usage`: the ids or the amounts of a period, for one tenant or for all.
//!
//! Invariant: all pages have one period, and one page is in memory at a time. The exit status is 0
//! only if the answer is complete, and as exact as asked for.

mod args;
mod cohort_table;
mod cohorts;
mod cohorts_args;
mod ids;
mod layout;
mod meter;
mod meter_layout;
mod meter_table;
mod output;
mod pager;
mod table;

use indicatif::ProgressBar;

pub(crate) use self::args::UsageArgs;
pub(super) use self::args::{filter, name};
pub(crate) use self::cohorts::cohorts;
pub(crate) use self::cohorts_args::CohortsArgs;
use self::ids::IdReport;
use self::meter::MeterReport;
pub(super) use self::meter::{ERASED_READINGS, NO_TENANTS};
pub(super) use self::meter_table::with_commas;
use self::pager::print_pages;
pub(super) use self::table::date;
use super::client::listing::ListError;
use super::counts::export::progress_bar;

/// Prints the usage of a tenant, or of all. Returns whether all of it was written.
///
/// # Errors
/// The report is incomplete, or less exact than requested.
pub(crate) async fn usage(args: &UsageArgs) -> Result<bool, ListError> {
    let progress = match args.tenant {
        Some(_) => ProgressBar::hidden(),
        None => progress_bar("tenant"),
    };
    let service = &args.list.connect(args.json, &progress)?;
    let printed = match &args.meter {
        Some(meter) => {
            let report = MeterReport::new(args, meter)?;
            print_pages(args, service, report, &progress).await
        }
        None => print_pages(args, service, IdReport::new(args), &progress).await,
    };
    progress.finish_and_clear();
    printed
}

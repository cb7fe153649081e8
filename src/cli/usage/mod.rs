//! `headcount usage`: the ids or the amounts of a period, for one tenant or for all.
//!
//! Invariant: all pages have one period, and one page is in memory at a time. The exit status is 0
//! only if the answer is complete, and as exact as asked for.

mod args;
mod cohort_table;
mod cohorts;
mod estimates;
mod ids;
mod layout;
mod meter;
mod meter_layout;
mod meter_table;
mod output;
mod pager;
mod table;

use headcount_client::ClientError;
use headcount_model::plural::counted;
use indicatif::ProgressBar;
use thiserror::Error;

pub use self::args::{PeriodArgs, UsageArgs, ZoneGiven};
pub(super) use self::args::{filter, name};
pub use self::cohorts::{CohortsArgs, cohorts};
use self::ids::IdReport;
use self::meter::MeterReport;
pub(super) use self::meter::{ERASED_READINGS, NO_TENANTS};
pub(super) use self::meter_table::with_commas;
use self::pager::print_pages;
pub(super) use self::pager::read_shrinking;
pub(super) use self::table::date;
use super::client::retry::period_error;
use super::counts::export::progress_bar;

/// Why a usage report failed, or is incomplete or inexact.
#[derive(Debug, Error)]
pub enum UsageError {
    /// Nothing was printed.
    #[error("{why}", why = period_error(.0))]
    Client(#[from] ClientError),
    /// A page failed after this number of tenants.
    #[error(
        "the usage is incomplete after {listed}: {why}",
        listed = counted(.0, "tenant"),
        why = period_error(.1)
    )]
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
    /// This measure counts ids, but was combined with `--meter`.
    #[error(
        "--measure {0} counts ids; with --meter, use sum, count, max, latest, distinct or digest"
    )]
    MeasureOfIds(String),
}

/// Prints the usage of a tenant, or of all. Returns whether all of it was written.
///
/// # Errors
/// The report is incomplete, or less exact than requested.
pub async fn usage(args: &UsageArgs) -> Result<bool, UsageError> {
    let progress = match args.tenant {
        Some(_) => ProgressBar::hidden(),
        None => progress_bar("tenant"),
    };
    let printed = match &args.meter {
        Some(meter) => print_pages(args, MeterReport::new(args, meter).await?, &progress).await,
        None => print_pages(args, IdReport::new(args), &progress).await,
    };
    progress.finish_and_clear();
    printed
}

//! `headcount purge`: removes erased tenants, and stale readings, from the files of all counters.
//!
//! Invariant: a counter counts as purged only if its purge began and ended without a problem. A
//! later response does not clear a problem, because the response may describe an earlier purge.

use std::time::Duration;

use clap::Args;
use thiserror::Error;

use crate::cli::client::connect::connect;
use crate::cli::client::retry::{RetryArgs, remedy};
use crate::cli::output::print::{print, print_error};
use crate::cli::output::progress::ProgressLine;
use crate::cli::{KeyArgs, UrlArgs};
use headcount_client::command::ServiceClient;
use headcount_client::{ClientError, CounterPurge};
use headcount_model::plural::{agree, counted};
use indicatif::HumanCount;

/// The first pause between requests for the progress; it doubles.
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_secs(1);

const PURGED_TENANTS: &str = "Purged the erased tenants, if any. Earlier backups still have them.\n\
    Voided and corrected readings may remain on disk; purge --readings removes them.\n";
const PURGED_READINGS: &str = "Purged the erased tenants, voided readings and replaced versions.\n\
    Earlier backups and closings still have them.\n";

/// The arguments of `headcount purge`.
#[derive(Debug, Args)]
pub(crate) struct PurgeArgs {
    /// Also remove voided readings, and old versions that corrections have fully replaced. This
    /// rewrites all readings, so a counter may need as much free disk space as one partition takes.
    #[arg(long)]
    pub readings: bool,
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
}

/// Why keys of erased tenants may remain.
#[derive(Debug, Error)]
pub(crate) enum PurgeError {
    /// A request failed.
    #[error("{0}{remedy}", remedy = remedy(.0))]
    Client(#[from] ClientError),
    /// Not every counter has purged, or none is known.
    #[error(
        "only {purged} of {stores} {} purged; see `headcount status`, then run the command again",
        agree(*.stores as u64, "store is", "stores are")
    )]
    Incomplete {
        /// The number of purged stores.
        purged: usize,
        /// The number of all stores: a counter has one for each of its partitions.
        stores: usize,
    },
}

/// Begins a purge, and shows its progress until it ends. Returns whether the result was written.
///
/// # Errors
/// A counter did not purge, or that is not known.
pub(crate) async fn purge(args: &PurgeArgs) -> Result<bool, PurgeError> {
    let service = connect(&args.node, &args.key, args.retry.retry_for_s, print_error)?;
    purge_all(&service, args.readings).await?;
    Ok(print(if args.readings {
        PURGED_READINGS
    } else {
        PURGED_TENANTS
    }))
}

/// Lets every counter purge, shows the progress, and names the counters that failed.
pub(super) async fn purge_all(service: &ServiceClient, readings: bool) -> Result<(), PurgeError> {
    let counters = follow_rounds(service, readings).await?;
    let stores = counters.len();
    let mut purged = 0;
    for counter in counters {
        let name = match counter.partition {
            Some(partition) => format!("{}, partition {partition},", counter.name),
            None => counter.name,
        };
        match counter.problem {
            Some(problem) => print_error(&format!("counter {name} did not purge: {problem}")),
            None => purged += 1,
        }
    }
    if purged < stores || stores == 0 {
        return Err(PurgeError::Incomplete { purged, stores });
    }
    Ok(())
}

/// Repeats the purge while the number of partitions that lack space falls: other partitions on the
/// same disk may have freed space.
async fn follow_rounds(
    service: &ServiceClient,
    readings: bool,
) -> Result<Vec<CounterPurge>, ClientError> {
    let mut lacked = usize::MAX;
    loop {
        let counters = follow(service, readings).await?;
        let lacking = counters
            .iter()
            .filter(|counter| counter.partition.is_some() && counter.lacks_space)
            .count();
        if lacking == 0 || lacking >= lacked {
            return Ok(counters);
        }
        lacked = lacking;
    }
}

/// Returns how the purge ended at each counter.
async fn follow(service: &ServiceClient, readings: bool) -> Result<Vec<CounterPurge>, ClientError> {
    let progress = ProgressLine::new("waiting for the counters to begin");
    let begin = || async {
        if readings {
            service.api.begin_readings_purge().await
        } else {
            service.api.begin_purge().await
        }
    };
    let status = || async {
        if readings {
            service.api.readings_purge_status().await
        } else {
            service.api.purge_status().await
        }
    };
    let begun = service.retried(begin).await?;
    let mut counters = begun.counters;
    let mut pause = POLL_MIN;
    while counters.iter().any(is_purging) {
        let purging = counters.iter().filter(|counter| is_purging(counter));
        let text = match purging.fold(0, |sum, counter| counter.keys_left.saturating_add(sum)) {
            0 => "purging".to_owned(),
            keys => format!("purging: {} left to read", counted(HumanCount(keys), "key")),
        };
        progress.show(text);
        tokio::time::sleep(pause).await;
        pause = POLL_MAX.min(2 * pause);
        let now = service.retried(status).await?;
        update(&mut counters, &now.counters);
    }
    Ok(counters)
}

fn is_purging(counter: &CounterPurge) -> bool {
    counter.running && counter.problem.is_none()
}

fn update(counters: &mut [CounterPurge], now: &[CounterPurge]) {
    for counter in counters.iter_mut().filter(|counter| is_purging(counter)) {
        let mut all = now.iter();
        match all
            .find(|latest| latest.name == counter.name && latest.partition == counter.partition)
        {
            Some(state) => counter.clone_from(state),
            None => counter.problem = Some("the coordinator no longer lists it".to_owned()),
        }
    }
}

//! `headcount expire`: carries balances, raises the horizon, and purges the earlier readings.
//!
//! Invariant: the horizon that is posted is the horizon that was shown.

mod report;

use std::io::IsTerminal;

use clap::Args;
use headcount_calendar::{Numbers, TimeError, parse_instant_ms, zone};
use headcount_client::command::ServiceClient;
use headcount_expire::{Carry, Error, Expirer, ExpiryOptions};
use jiff::tz::TimeZone;
use thiserror::Error;

use super::purge::{PurgeError, purge_all};
use crate::cli::admin::operator::confirm;
use crate::cli::client::connect::connect;
use crate::cli::client::retry::{RetryArgs, warner};
use crate::cli::output::print::{print, print_aside, print_error, print_json};
use crate::cli::output::progress::ProgressLine;
use crate::cli::usage::name;
use crate::cli::{KeyArgs, UrlArgs};

/// The arguments of `headcount expire`.
#[derive(Debug, Args)]
#[command(after_help = "\
See what would expire:
  headcount expire --before 2025-06-01 --tz Europe/Berlin --dry-run

Make the old periods final, then expire their readings but keep the prepaid credits:
  headcount close books --from 2026-06-01 --to 2026-07-01 --final-before 2025-06-01 &&
  headcount expire --before 2025-06-01 --tz Europe/Berlin --carry credits --yes")]
pub(crate) struct ExpireArgs {
    /// Expire the readings dated before this: a date in --tz, such as 2025-06-01, or a time with an
    /// offset, such as 2025-06-01T00:00:00Z. Must be at least seven days ago.
    #[arg(long, value_name = "DATE")]
    before: String,
    /// Time zone of --before, such as Europe/Berlin or UTC. Use the zone of your billing periods.
    #[arg(long, value_name = "ZONE", value_parser = zone)]
    tz: Option<TimeZone>,
    /// Carry each tenant's sum of this meter across the horizon, so that prepaid balances and debts
    /// stay the same. credits:user keeps a balance for each value of the dimension user. A final
    /// colon, as in credits: or credits:user:, says that no other dimension has balances.
    /// Repeatable.
    #[arg(long, value_name = "METER[:DIMENSION,...]", value_parser = Carry::parse)]
    carry: Vec<Carry>,
    /// Expire this meter's negative sums, because they are refunds and not prepaid balances. The
    /// other guards still apply. Repeatable.
    #[arg(long, value_name = "METER", value_parser = name)]
    allow_negative: Vec<String>,
    /// Expire even if half of all amounts or more would go. The other guards still apply.
    #[arg(long)]
    allow_most: bool,
    /// Expire even if half of all amounts or more would go, if prepaid balances would be lost or
    /// merged, or if the API key may not read the amounts. Do not use this in a scheduled job.
    #[arg(long)]
    force: bool,
    /// Only show what would expire, and up to 1,000 carried balances of each meter.
    #[arg(long)]
    dry_run: bool,
    /// Print the dry run as a JSON object. In its field carried, merged_dimensions has the
    /// dimensions with wallets that would stop the expiry.
    #[arg(long, requires = "dry_run")]
    json: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: UrlArgs,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    retry: RetryArgs,
}

/// Why readings were not expired, or may still be on disk.
#[derive(Debug, Error)]
pub(crate) enum ExpireError {
    /// The date has neither an offset nor a zone.
    #[error(
        "nothing was expired: --before needs the time zone of your billing periods, such as --tz \
         Europe/Berlin or --tz UTC"
    )]
    NoZone,
    /// The horizon has not risen, or that is not known.
    #[error(transparent)]
    Expiry(#[from] Error),
    /// The horizon is durable, but not every counter has purged.
    #[error("the readings have expired, but may still be on disk: {0}")]
    Purge(#[from] PurgeError),
}

/// Shows what would expire, asks, carries balances, raises the horizon and purges. Returns whether
/// the expiry was confirmed, and the result written.
///
/// # Errors
/// The readings have not expired, or are not purged everywhere.
pub(crate) async fn expire(args: &ExpireArgs) -> Result<bool, ExpireError> {
    let service = connect(
        &args.node,
        &args.key,
        args.retry.retry_for_s,
        warner(args.json),
    );
    let service = &service.map_err(Error::Client)?;
    let tz = args.tz.as_ref();
    let zone = &args.tz.clone().unwrap_or(TimeZone::UTC);
    // The service judges the date, but its message can't name the flag.
    if parse_instant_ms(&args.before, Numbers::Plain, tz) == Err(TimeError::NoOffset) {
        return Err(ExpireError::NoZone);
    }
    let tz = tz.and_then(TimeZone::iana_name);
    let mut plan = with_progress(service, args, async |it| it.plan(&args.before, tz).await).await?;
    if args.json {
        return Ok(print_json(&report::json(&plan)));
    }
    let objections = if args.force {
        Vec::new()
    } else {
        plan.objections()
    };
    let question = report::text_with_consequences(&plan, zone);
    if args.dry_run {
        let needs = objections
            .iter()
            .map(|why| format!("Needs --force: {why}.\n"));
        let needs = needs.collect::<String>();
        return Ok(print(&format!(
            "{question}\n{needs}Dry run: nothing was expired\n"
        )));
    } else if !objections.is_empty() {
        print_aside(&report::text(&plan, zone));
        return Err(Error::NeedsForce(objections).into());
    } else if args.yes {
        print_aside(&report::text(&plan, zone));
    } else if !confirm(&question, false) {
        if !std::io::stdin().is_terminal() {
            print_error("to expire without a terminal, pass --yes");
        }
        return Ok(false);
    }
    let raised = with_progress(service, args, async |expirer| {
        if !args.yes {
            // Late readings may have arrived while the prompt waited.
            expirer.reread(&mut plan).await?;
        }
        expirer.carry_out(&mut plan).await
    })
    .await;
    if raised.as_ref().is_err_and(Error::is_objection) {
        print_aside(&report::text(&plan, zone));
    }
    // A closed pipe must not prevent the purge.
    let _ = print(&format!("Readings before {} have expired.\n", raised?));
    purge_all(service, true).await?;
    Ok(print(
        "Purged the expired readings. Earlier backups and closings still have them.\n",
    ))
}

/// Shows the stages of `work` until it ends.
async fn with_progress<T>(
    service: &ServiceClient,
    args: &ExpireArgs,
    work: impl AsyncFnOnce(Expirer<'_>) -> T,
) -> T {
    let options = &ExpiryOptions {
        carry: args.carry.clone(),
        allow_negative: args.allow_negative.clone(),
        allow_most: args.allow_most,
        force: args.force,
        finds_objections: args.json || !args.force,
        dry_run: args.dry_run,
    };
    let progress = ProgressLine::after_delay(args.json);
    let on_stage = &|stage| {
        if !args.json {
            progress.show(stage);
        }
    };
    let expirer = Expirer {
        service,
        options,
        on_stage,
    };
    progress.during(work(expirer)).await
}

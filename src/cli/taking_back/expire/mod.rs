//! `headcount expire`: carries balances, raises the horizon, and purges the earlier readings.
//!
//! Invariant: the horizon that is posted is the horizon that was shown. Without `--force`, it rises
//! only after exact reads of all meters have raised no objection. Those reads and the carry are
//! repeated after an outage, during which late readings may have arrived.

mod carry;
mod hidden;
mod names;
mod pages;
mod plan;
mod survey;

use std::io::IsTerminal;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Args;
use headcount_calendar::{Numbers, TimeError, parse_instant_ms, zone};
use headcount_client::{ClientError, PublicClient};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use thiserror::Error;

use self::carry::{Carry, carry};
use self::pages::Service;
use self::plan::Plan;
use self::survey::survey;
use super::purge::{Purge, PurgeError, purge_all};
use crate::cli::admin::operator::confirm;
use crate::cli::client::retry::{Retry, RetryArgs, remedy, retried, warn};
use crate::cli::output::print::{print, print_aside, print_error, print_json};
use crate::cli::output::progress::Progress;
use crate::cli::usage::name;
use crate::cli::{KeyArgs, UrlArgs};

/// How often in a row a plan is read again because one of its requests had to be retried. The limit
/// lets an expiry finish on a service that fails a share of all requests.
const REREADS_MAX: usize = 2;

/// The arguments of `headcount expire`.
#[derive(Debug, Args)]
#[command(after_help = "\
See what would expire:
  headcount expire --before 2025-06-01 --tz Europe/Berlin --dry-run

Make the old periods final, then expire their readings but keep the prepaid credits:
  headcount close books --from 2026-06-01 --to 2026-07-01 --final-before 2025-06-01 &&
  headcount expire --before 2025-06-01 --tz Europe/Berlin --carry credits --yes")]
pub struct ExpireArgs {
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
    /// Only show what would expire.
    #[arg(long)]
    dry_run: bool,
    /// Print the dry run as a JSON object.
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
#[non_exhaustive]
pub enum ExpireError {
    /// The date has neither an offset nor a zone.
    #[error(
        "nothing was expired: --before needs the time zone of your billing periods, such as --tz \
         Europe/Berlin or --tz UTC"
    )]
    NoZone,
    /// A request before the expiry failed.
    #[error("nothing was expired: {0}{remedy}", remedy = remedy(.0))]
    Client(#[from] ClientError),
    /// A read before the expiry was not exact.
    #[error(
        "nothing was expired: the service can't answer exactly; see `headcount status`, then run \
         the command again"
    )]
    NotExact,
    /// Only `--force` overrides these objections.
    #[error(
        "nothing was expired: {}. To expire anyway, which cannot be undone, pass --force",
        .0.join("; and ")
    )]
    NeedsForce(Vec<String>),
    /// The balances can't be carried, even with `--force`.
    #[error("nothing was expired: {0}")]
    Carry(String),
    /// The horizon is no longer the one that the plan was made for.
    #[error(
        "this run expired nothing: the horizon has moved to {0} meanwhile; if another program is \
         expiring, let it finish, then run the command again"
    )]
    Overtaken(String),
    /// The new horizon was not acknowledged, and must not be posted again.
    #[error("{0}\nAn earlier attempt to expire is unacknowledged, and may still take effect")]
    NotRepeated(Box<Self>),
    /// The carry failed, perhaps between the halves of a pair.
    #[error("{0}\nSome balances may be too low until `headcount expire --carry` succeeds")]
    CarryInterrupted(Box<Self>),
    /// The new horizon was not acknowledged.
    #[error("the expiry is unacknowledged, but may have begun: {0}{remedy}", remedy = remedy(.0))]
    Unacknowledged(ClientError),
    /// The horizon is durable, but not every counter has purged.
    #[error("the readings have expired, but may still be on disk: {0}")]
    Purge(#[from] PurgeError),
}

/// Shows what would expire, asks, carries balances, raises the horizon and purges. Returns whether
/// the expiry was confirmed, and the result written.
///
/// # Errors
/// The readings have not expired, or are not purged everywhere.
pub async fn expire(args: &ExpireArgs) -> Result<bool, ExpireError> {
    let client = &PublicClient::new(&args.node.url)?.with_key(&args.key.key)?;
    let retries = &AtomicUsize::new(0);
    let mut plan = read_plan(client, args, new_horizon(client, args).await?, retries).await?;
    if args.json {
        return Ok(print_json(&plan.json()));
    }
    let objections = objections(&plan, args);
    if args.dry_run {
        let needs = objections
            .iter()
            .map(|why| format!("Needs --force: {why}.\n"));
        let (what, needs) = (plan.text_with_consequences(), needs.collect::<String>());
        return Ok(print(&format!(
            "{what}\n{needs}Dry run: nothing was expired\n"
        )));
    } else if !objections.is_empty() {
        print_aside(&plan.text());
        return Err(ExpireError::NeedsForce(objections));
    } else if args.yes {
        print_aside(&plan.text());
    } else if confirm(&plan.text_with_consequences(), false) {
        // Late readings may have arrived while the prompt waited.
        reread(client, args, &mut plan, retries).await?;
    } else {
        if !std::io::stdin().is_terminal() {
            print_error("to expire without a terminal, pass --yes");
        }
        return Ok(false);
    }
    let horizon = carry_and_raise(client, args, plan, retries).await?;
    // A closed pipe must not prevent the purge.
    let _ = print(&format!("Readings before {horizon} have expired.\n"));
    purge_all(
        client,
        Purge {
            readings: true,
            begin: args.retry,
            retry: args.retry,
        },
    )
    .await?;
    Ok(print(
        "Purged the expired readings. Earlier backups and closings still have them.\n",
    ))
}

fn objections(plan: &Plan, args: &ExpireArgs) -> Vec<String> {
    if args.force {
        Vec::new()
    } else {
        plan.objections()
    }
}

/// Carries out a confirmed plan. Returns the resulting horizon.
async fn carry_and_raise(
    client: &PublicClient,
    args: &ExpireArgs,
    mut plan: Plan,
    retries: &AtomicUsize,
) -> Result<String, ExpireError> {
    prepare(client, args, &mut plan, retries).await?;
    let mut retry = Retry::new(args.retry);
    loop {
        // Posted even if it does not rise: an interrupted expiry may have missed some partitions.
        // Forced, because the route has a time limit, and does not know what the flags allow.
        let error = match client.force_expiry(&plan.horizon.to_string(), None).await {
            Ok(horizon) => return Ok(horizon),
            Err(error) => error,
        };
        let waited = retry.after(error, print_error).await;
        waited.map_err(ExpireError::Unacknowledged)?;
        let prepared = async {
            reread(client, args, &mut plan, retries).await?;
            prepare(client, args, &mut plan, retries).await
        };
        prepared.await.map_err(|error| match error {
            ExpireError::Client(error) => ExpireError::Unacknowledged(error),
            error => ExpireError::NotRepeated(Box::new(error)),
        })?;
    }
}

/// Carries the balances, and starts over if a request has waited since the plan was read.
async fn prepare(
    client: &PublicClient,
    args: &ExpireArgs,
    plan: &mut Plan,
    retries: &AtomicUsize,
) -> Result<(), ExpireError> {
    let mut rereads = 0..REREADS_MAX;
    loop {
        let carried = carry(&service(client, args, plan, retries), &plan.carried()).await;
        carried.map_err(|error| ExpireError::CarryInterrupted(Box::new(error)))?;
        if retries.load(Ordering::Relaxed) == 0 || rereads.next().is_none() {
            return Ok(());
        }
        reread(client, args, plan, retries).await?;
    }
}

/// Replaces the plan by a current one for the same horizon, unless that one meets objections.
async fn reread(
    client: &PublicClient,
    args: &ExpireArgs,
    plan: &mut Plan,
    retries: &AtomicUsize,
) -> Result<(), ExpireError> {
    retries.store(0, Ordering::Relaxed);
    let depends_on_amounts = plan.rises() && !(args.force && args.carry.is_empty());
    if !depends_on_amounts {
        return Ok(());
    }
    *plan = read_plan(client, args, plan.horizon, retries).await?;
    let objections = objections(plan, args);
    if objections.is_empty() {
        return Ok(());
    }
    print_aside(&plan.text());
    Err(ExpireError::NeedsForce(objections))
}

/// The horizon that the expiry would result in.
async fn new_horizon(client: &PublicClient, args: &ExpireArgs) -> Result<Timestamp, ExpireError> {
    // The service judges the date, but its message can't name the flag.
    if parse_instant_ms(&args.before, Numbers::Plain, args.tz.as_ref()) == Err(TimeError::NoOffset)
    {
        return Err(ExpireError::NoZone);
    }
    let tell = |text: &str| warn(text, args.json);
    let tz = args.tz.as_ref().and_then(TimeZone::iana_name);
    let preview = async || client.preview_expiry(&args.before, tz).await;
    Ok(instant(
        &retried(args.retry.at_first(), tell, preview).await?,
    )?)
}

async fn read_plan(
    client: &PublicClient,
    args: &ExpireArgs,
    horizon: Timestamp,
    retries: &AtomicUsize,
) -> Result<Plan, ExpireError> {
    let plan = read_amounts(client, args, horizon, retries).await?;
    if let (Err(why), [_, ..]) = (&plan.meters, &args.carry[..]) {
        return Err(ExpireError::Carry(format!(
            "--carry can't read the balances, because {why}"
        )));
    }
    Ok(plan)
}

async fn read_amounts(
    client: &PublicClient,
    args: &ExpireArgs,
    horizon: Timestamp,
    retries: &AtomicUsize,
) -> Result<Plan, ExpireError> {
    let tell = |text: &str| warn(text, args.json);
    let mut plan = Plan {
        horizon,
        current: None,
        allows_most: args.allow_most,
        zone: args.tz.clone().unwrap_or(TimeZone::UTC),
        meters: Err("the API key lacks the scope read"),
        unchecked: None,
    };
    let current = match retried(args.retry, tell, async || client.horizon().await).await {
        Err(ClientError::Refused { status: 403, .. }) => return Ok(plan),
        Ok(current) if !current.exact => return Err(ExpireError::NotExact),
        current => current?.expired_before,
    };
    plan.current = current.as_deref().map(instant).transpose()?;
    plan.meters = if plan.rises() {
        let mut survey = survey(&service(client, args, &plan, retries)).await?;
        plan.unchecked = survey.as_mut().and_then(|survey| survey.unchecked.take());
        let meters = survey.map(|survey| survey.splits);
        meters.ok_or("the service has too many meters and dimensions to list")
    } else {
        Ok(Vec::new())
    };
    Ok(plan)
}

fn service<'a>(
    client: &'a PublicClient,
    args: &'a ExpireArgs,
    plan: &Plan,
    retries: &'a AtomicUsize,
) -> Service<'a> {
    Service {
        client,
        args,
        progress: Progress::after_delay(args.json),
        start: plan.current.unwrap_or(Timestamp::UNIX_EPOCH),
        horizon: plan.horizon,
        retries,
    }
}

fn instant(text: &str) -> Result<Timestamp, ClientError> {
    let invalid = |_| ClientError::Unexpected(format!("its horizon {text:?} is not a time"));
    text.parse().map_err(invalid)
}

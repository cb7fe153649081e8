//! `headcount add`: posts the ids on the command line.
//!
//! Invariant: nothing is posted unless every argument is valid, and no mistyped flag is taken for
//! an id.

use bytes::Bytes;
use clap::{ArgAction, Args};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};
use thiserror::Error;

use super::client::connect::connect;
use super::client::retry::{RetryArgs, remedy, warner};
use super::output::print::{print, print_json};
use super::{KeyArgs, UrlArgs};
use headcount_calendar::{Numbers, TimeError, event_quarter, parse_instant};
use headcount_client::ClientError;
use headcount_client::command::ServiceClient;
use headcount_model::plural::{counted, counted_as};
use headcount_model::{Decimal, NameError, PostKind, TenantName, check_item_id, check_meter_name};

/// Maximum number of ids in a request. With the longest names it fits the default limit of a body.
pub(super) const REQUEST_ITEMS_MAX: usize = 1_000;

/// The arguments of `headcount add`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct AddArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Tenant to count the ids for.
    #[arg(value_name = "TENANT", required = true, allow_negative_numbers = true)]
    pub tenant: Option<String>,
    /// Ids to add. An id that the tenant already has is not counted again.
    #[arg(value_name = "ID", required = true, allow_negative_numbers = true)]
    pub ids: Vec<String>,
    /// Record the ids as events at this time, for `headcount usage`: a time such as
    /// 2025-05-01T12:00:00Z, a Unix time, or now.
    #[arg(long, value_name = "TIME", value_parser = event_time)]
    pub time: Option<i64>,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
    /// Print a JSON object.
    #[arg(long)]
    pub json: bool,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    // Clap's own -h would answer an id such as -hX3 with the help, and exit status 0.
    #[arg(short = 'h', conflicts_with_all = ["tenant", "ids"], hide = true)]
    short_help: bool,
}

/// Parses `--time` to Unix seconds. `now` is read once, so that a retry has the same time.
fn event_time(text: &str) -> Result<i64, String> {
    let now = Timestamp::now().as_second();
    let seconds = match text {
        "now" => Ok(now),
        _ => parse_instant(text, Numbers::Json),
    };
    let checked = seconds.and_then(|seconds| event_quarter(seconds, now).map(|_| seconds));
    checked.map_err(|error| match error {
        TimeError::Late => "it is more than a day ahead of this machine's clock".to_owned(),
        _ => format!("it {error}"),
    })
}

/// Why ids were not added.
#[derive(Debug, Error)]
pub(crate) enum AddError {
    /// The tenant or an id is not valid.
    #[error("the {0} {1:?} {2}; nothing was added")]
    Invalid(&'static str, String, NameError),
    /// An id is spelled like an amount.
    #[error(
        "{0:?} would count as an id, not as an amount; nothing was added. Send amounts with \
         `headcount load --readings` or `headcount spend`. If it is an id, put -- before the tenant"
    )]
    Amount(String),
    /// The URL or the key is not valid.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A request failed.
    #[error(
        "{accepted} of {} acknowledged{}: {}{}",
        counted_as(.ids, "id was", "ids were"),
        if *.in_doubt { ", and others may count (no id counts twice)" } else { "" },
        with_reason(.error),
        remedy(.error)
    )]
    Stopped {
        /// The number of acknowledged ids.
        accepted: u64,
        /// The number of all ids.
        ids: usize,
        /// Whether the outcome of an attempt is unknown.
        in_doubt: bool,
        /// The last failure.
        error: ClientError,
    },
}

/// Formats an error with the first item's reason. The ids belong to one tenant and were validated
/// locally, so the service rejects all for the same reason, such as an erased tenant.
pub(super) fn with_reason(error: &ClientError) -> String {
    if let ClientError::Refused {
        status,
        item_errors,
        ..
    } = error
        && let Some((_, reason)) = item_errors.first()
    {
        return format!("rejected with {status}: {reason}");
    }
    error.to_string()
}

/// What the service acknowledged.
#[derive(Serialize)]
struct Added {
    accepted: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    new: Option<u64>,
}

/// Finds an argument that is spelled like an amount of `headcount spend`.
fn find_amount(ids: &[String]) -> Option<&String> {
    ids.iter().find(|id| {
        id.split_once('=').is_some_and(|(meter, amount)| {
            check_meter_name(meter).is_ok() && Decimal::sum(amount).is_ok()
        })
    })
}

/// Posts ids of one tenant. Returns whether the result was written.
///
/// # Errors
/// An argument is invalid, or not every id was acknowledged.
pub(crate) async fn add(args: &AddArgs) -> Result<bool, AddError> {
    let (Some(tenant), false) = (&args.tenant, args.short_help) else {
        // This prints the help and ends the process.
        let _ = super::parse(["headcount", "add", "--help"].map(Into::into));
        return Ok(false);
    };
    TenantName::new(tenant).map_err(|why| AddError::Invalid("tenant", tenant.clone(), why))?;
    for id in &args.ids {
        check_item_id(id).map_err(|why| AddError::Invalid("id", id.clone(), why))?;
    }
    let service = connect(
        &args.node,
        &args.key,
        args.retry.retry_for_s,
        warner(args.json),
    )?;
    // Clap drops the `--` after which scripts pass arbitrary ids.
    let are_literal = std::env::args_os().any(|arg| arg == "--");
    if let Some(amount) = find_amount(&args.ids).filter(|_| !are_literal) {
        return Err(AddError::Amount(amount.clone()));
    }
    let item = |id| match args.time {
        Some(seconds) => json!({"id": id, "tenant": tenant, "time": seconds}),
        None => json!({"id": id, "tenant": tenant}),
    };
    let items = Vec::from_iter(args.ids.iter().map(item));
    let to = if args.time.is_some() {
        PostKind::Events
    } else {
        PostKind::Items
    };
    let posted = post(&service, to, &items, REQUEST_ITEMS_MAX).await;
    let new = posted.map_err(|stop| AddError::Stopped {
        accepted: stop.accepted as u64,
        ids: items.len(),
        in_doubt: stop.in_doubt,
        error: stop.error,
    })?;
    let accepted = items.len() as u64;
    Ok(match (args.json, new) {
        (true, _) => print_json(&Added { accepted, new }),
        (false, Some(new)) => print(&format!("{accepted} accepted, {new} new\n")),
        (false, None) => print(&format!("{accepted} accepted\n")),
    })
}

/// Why not all items were acknowledged.
pub(super) struct AddStop {
    /// The number of acknowledged items.
    pub accepted: usize,
    /// Whether unacknowledged items may have been counted too.
    pub in_doubt: bool,
    pub error: ClientError,
}

/// Posts items in requests of at most `size` until all are acknowledged. Returns the number of new
/// ids if that is known.
pub(super) async fn post(
    service: &ServiceClient,
    target: PostKind,
    items: &[Value],
    mut size: usize,
) -> Result<Option<u64>, AddStop> {
    // The items before `doubted` were in an attempt whose outcome is unknown.
    let mut accepted = 0;
    let mut doubted = 0;
    let mut new = Some(0_u64);
    let mut retry = service.retry();
    while let Some(part) = items[accepted..].chunks(size).next() {
        let lines = part.iter().map(|item| item.to_string() + "\n");
        let body = Bytes::from(lines.collect::<String>());
        let sent = part.len() as u64;
        let (error, may_count) = match service.api.post(target, body, false).await {
            Ok(posted) if posted.accepted == sent => {
                // If a failed attempt counted the ids, its retry reports them as known.
                let told = posted.new.filter(|&new| doubted <= accepted || new == sent);
                new = new.zip(told).map(|(sum, told)| sum.saturating_add(told));
                (accepted, retry) = (accepted + part.len(), service.retry());
                continue;
            }
            Ok(posted) => {
                let why = format!(
                    "it accepted {} of {}",
                    posted.accepted,
                    counted(sent, "item")
                );
                (ClientError::Unexpected(why), true)
            }
            Err(failed) => (failed.error, failed.may_count),
        };
        if may_count {
            doubted = doubted.max(accepted + part.len());
        }
        if error.asks_for_halves() && part.len() > 1 {
            size = part.len() / 2;
            continue;
        }
        let waited = retry.after(error).await;
        waited.map_err(|error| AddStop {
            accepted,
            in_doubt: doubted > accepted,
            error,
        })?;
    }
    Ok(new)
}

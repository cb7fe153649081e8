//! `headcount erase`: erases tenants, and optionally reopens their names.
//!
//! Invariant: only tenants that were shown are erased, and none before the service has said that
//! the key may erase them all and, with `--reopen`, that it can reopen them.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use clap::Args;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use indicatif::HumanCount;
use thiserror::Error;

use super::reading_count::{ReadingCount, count_readings};
use crate::cli::admin::operator::confirm;
use crate::cli::client::connect::connect;
use crate::cli::client::retry::{RetryArgs, remedy};
use crate::cli::counts::listing::visible;
use crate::cli::output::print::{print, print_error};
use crate::cli::output::table::table;
use crate::cli::{KeyArgs, UrlArgs};
use headcount_client::command::{PageSize, ServiceClient};
use headcount_client::{
    ClientError, CountsParams, ErasurePreview, PublicClient, TenantCount, TenantsParams,
};
use headcount_model::plural::counted;
use headcount_model::{ERASED_TENANTS_MAX, TenantName};

/// Requests in flight.
const REQUESTS_MAX: usize = 8;
/// Names that are reopened together, and so share a rewrite of the run that has their marks.
const REOPENINGS_MAX: usize = 32;
/// Tenants in a page of the list.
const PAGE_TENANTS_MAX: usize = 1_000;

const UNLISTED: &str =
    "--prefix does not find tenants that are erased, or whose ids are all voided: name those";

/// The arguments of `headcount erase`.
#[derive(Debug, Args)]
#[command(after_help = "\
Erase a customer, and remove the data from disk:
  headcount erase acme
  headcount purge

Start over after a wrong load (single node only):
  headcount erase acme --reopen")]
pub(crate) struct EraseArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Tenant to erase.
    #[arg(value_name = "TENANT", required_unless_present = "prefix")]
    #[arg(allow_negative_numbers = true, value_parser = TenantName::new)]
    pub tenants: Vec<TenantName>,
    /// Erase every tenant that `headcount tenants --prefix TEXT` lists. The API key also needs the
    /// read scope.
    #[arg(long, value_name = "TEXT", conflicts_with = "tenants", value_parser = prefix)]
    pub prefix: Option<String>,
    /// Also purge the tenants, and let them accept posts again, with no items and no voids. Works
    /// on already erased tenants too. Not available in a cluster.
    #[arg(long)]
    pub reopen: bool,
    /// Only show what would be erased.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
}

fn prefix(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("an empty prefix would erase every tenant"),
        _ => Ok(text.to_owned()),
    }
}

/// Why not every tenant was erased, or reopened.
#[derive(Debug, Error)]
pub(crate) enum EraseError {
    /// A request before the first erasure failed.
    #[error("nothing was erased: {0}{remedy}", remedy = remedy(.0))]
    Client(#[from] ClientError),
    /// The key may not list the tenants of the prefix.
    #[error("nothing was erased: --prefix needs the scope read for these tenants, too: {0}")]
    MayNotList(ClientError),
    /// The list may lack tenants.
    #[error(
        "nothing was erased: the list of tenants is not exact; see `headcount status`, or name \
         the tenants"
    )]
    NotExact,
    /// No listed tenant has this prefix.
    #[error("nothing was erased: no tenant begins with {0:?}. {UNLISTED}")]
    NoTenant(String),
    /// The prefix has more tenants than can be erased.
    #[error("nothing was erased: at most {ERASED_TENANTS_MAX} tenants can be; use a longer prefix")]
    TooMany,
    /// A cluster was asked to reopen names.
    #[error(
        "nothing was erased: a cluster cannot reopen a name. Void the wrong ids, or erase without \
         --reopen and use a new name; neither can be undone"
    )]
    InCluster,
    /// The erasure of this tenant was not acknowledged.
    #[error(
        "stopped at {0:?}, which {state}: {1}{remedy}",
        state = if .1.is_retryable() { "may be erased or not" } else { "was refused" },
        remedy = remedy(.1)
    )]
    Erase(String, ClientError),
    /// The reopening of this tenant was not acknowledged.
    #[error("stopped while reopening {0:?}: {1}")]
    Reopen(String, ClientError),
}

/// A tenant, with its count if the key may read.
type Chosen = (String, Option<TenantCount>);

/// Shows what would be erased, asks, and erases it. Returns whether that was confirmed.
///
/// # Errors
/// Not every tenant was erased, or reopened. Standard output has those that were.
pub(crate) async fn erase(args: &EraseArgs) -> Result<bool, EraseError> {
    let service = &connect(&args.node, &args.key, args.retry.retry_for_s, print_error)?;
    let chosen = match &args.prefix {
        Some(prefix) => listed(service, prefix).await?,
        None => named(service, args).await?,
    };
    let names = Vec::from_iter(chosen.iter().map(|(name, _)| name.as_str()));
    let previews =
        stream::iter(&names).map(|name| service.retried(|| service.api.preview_erasure(name)));
    let previews: Vec<_> = previews.buffered(REQUESTS_MAX).try_collect().await?;
    let can_reopen = previews.iter().all(|preview| preview.can_reopen);
    if args.reopen && !can_reopen {
        return Err(EraseError::InCluster);
    }
    let readings = stream::iter(&chosen).map(|tenant| readings_of(&service.api, tenant));
    let readings: Vec<_> = readings.buffered(REQUESTS_MAX).collect().await;
    let what =
        overview(&chosen, &previews, &readings) + &consequences(args, names.len(), can_reopen);
    if args.dry_run {
        return Ok(print(&format!("{what}\nDry run: nothing was erased\n")));
    }
    if !confirm(&what, args.yes) {
        if !std::io::stdin().is_terminal() {
            print_error("to erase without a terminal, pass --yes");
        }
        return Ok(false);
    }
    let done = carry_out(service, &names, args).await;
    if done.is_err() && args.reopen {
        print_error("name each tenant that is not reopened to `headcount erase --reopen` again");
    }
    done.map(|()| true)
}

async fn named(service: &ServiceClient, args: &EraseArgs) -> Result<Vec<Chosen>, ClientError> {
    let names = BTreeSet::from_iter(args.tenants.iter().map(|tenant| tenant.as_str().to_owned()));
    let params = CountsParams::new(&names);
    let mut counts = match service.retried(|| service.api.counts_with(&params)).await {
        Ok(counts) => counts.into_iter(),
        // Erasing needs neither the scope read nor a counter that answers.
        Err(ClientError::Refused { status: 403, .. } | ClientError::Unavailable { .. }) => {
            Vec::new().into_iter()
        }
        Err(error) => return Err(error),
    };
    Ok(names
        .into_iter()
        .map(|name| (name, counts.next().map(|(count, _)| count)))
        .collect())
}

async fn listed(service: &ServiceClient, prefix: &str) -> Result<Vec<Chosen>, EraseError> {
    let params = TenantsParams::default()
        .prefix(prefix)
        .consistency("strong");
    let mut pages = service.pages(params, PageSize::fixed(PAGE_TENANTS_MAX));
    let failed = |error| match error {
        ClientError::Refused { status: 403, .. } => EraseError::MayNotList(error),
        _ => error.into(),
    };
    let mut chosen = Vec::new();
    while let Some(page) = pages.next().await.map_err(failed)? {
        if !page.exact {
            return Err(EraseError::NotExact);
        }
        if page
            .tenants
            .iter()
            .any(|row| !row.tenant.starts_with(prefix))
        {
            let why = "it lists other tenants; check that no proxy ignores the query";
            return Err(ClientError::Unexpected(why.to_owned()).into());
        }
        let rows = page.tenants.into_iter();
        chosen.extend(rows.map(|row| (row.tenant.clone(), Some(row))));
        if chosen.len() > ERASED_TENANTS_MAX {
            return Err(EraseError::TooMany);
        }
    }
    if chosen.is_empty() {
        return Err(EraseError::NoTenant(prefix.to_owned()));
    }
    Ok(chosen)
}

/// `None` if the tenant can't be read, which does not prevent its erasure.
async fn readings_of(client: &PublicClient, (name, row): &Chosen) -> Option<ReadingCount> {
    row.as_ref()?;
    count_readings(client, name).await.ok()
}

fn overview(
    chosen: &[Chosen],
    previews: &[ErasurePreview],
    readings: &[Option<ReadingCount>],
) -> String {
    const UNREADABLE: &str = "not readable";
    let rows = chosen.iter().zip(previews).zip(readings);
    let rows = rows.map(|(((name, row), preview), readings)| {
        let count = match row {
            Some(row) if preview.erased && row.count > 0 => {
                format!("{} (erased only in part)", HumanCount(row.count))
            }
            _ if preview.erased => "erased already".to_owned(),
            None => UNREADABLE.to_owned(),
            Some(row) if !row.exact => format!("{} (not exact)", HumanCount(row.count)),
            Some(row) if row.count == 0 && *readings == Some(ReadingCount::Exactly(0)) => {
                "0 (check the name)".to_owned()
            }
            Some(row) => HumanCount(row.count).to_string(),
        };
        let readings = readings.map_or_else(|| UNREADABLE.to_owned(), |count| count.to_string());
        [visible(name, true).into_owned(), count, readings]
    });
    let head = ["TENANT", "ITEMS", "READINGS"].map(str::to_owned);
    table(1, [head].into_iter().chain(rows).collect())
}

fn consequences(args: &EraseArgs, tenants: usize, can_reopen: bool) -> String {
    let unlisted = args.prefix.as_ref().map(|_| format!("{UNLISTED}.\n"));
    let tenants = counted(HumanCount(tenants as u64), "tenant");
    let afterwards = match (args.reopen, can_reopen) {
        (true, _) => "Each name then comes back empty, after a purge that may take minutes.",
        (false, true) => "An erased name takes no items until `headcount erase --reopen`.",
        (false, false) => "In a cluster the name cannot come back: its items are refused for ever.",
    };
    format!(
        "{}This erases {tenants} permanently, with all items, events, readings and voids.\n\
         {afterwards}",
        unlisted.unwrap_or_default()
    )
}

/// Erases all tenants before reopening any, so that one purge covers them all.
async fn carry_out(
    service: &ServiceClient,
    names: &[&str],
    args: &EraseArgs,
) -> Result<(), EraseError> {
    let erase = async |name: &str| {
        let erased = service.retried(|| service.api.erase(name)).await;
        erased.map_err(|error| EraseError::Erase(name.to_owned(), error))
    };
    in_groups(names, REQUESTS_MAX, "erased", erase).await?;
    // "Was not erased" is a success too: an attempt whose response was lost reopened the name.
    let reopen = async |name: &str| {
        let reopened = service.retried(|| service.api.reopen(name)).await;
        reopened.map_err(|error| EraseError::Reopen(name.to_owned(), error))
    };
    if args.reopen {
        in_groups(names, REOPENINGS_MAX, "reopened", reopen).await
    } else {
        Ok(())
    }
}

/// Sends `at_once` requests at a time until one fails, and prints each sent request's outcome.
async fn in_groups<T>(
    names: &[&str],
    at_once: usize,
    done: &str,
    request: impl AsyncFn(&str) -> Result<T, EraseError>,
) -> Result<(), EraseError> {
    for names in names.chunks(at_once) {
        let outcomes = join_all(names.iter().map(|name| request(name))).await;
        let mut failure = None;
        for (name, outcome) in names.iter().zip(outcomes) {
            match outcome {
                Ok(_) => tell(name, done),
                Err(error) if failure.is_some() => print_error(&error.to_string()),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn tell(name: &str, what: &str) {
    let name = visible(name, std::io::stdout().is_terminal());
    // A closed pipe must not leave the work half done.
    let _ = print(&format!("{name}\t{what}\n"));
}

//! `headcount void`: takes back the ids on the command line, or the rows of files.
//!
//! Invariant: a void is permanent, so arguments that might be file names are never treated as a
//! tenant and ids.

use std::path::Path;

use clap::builder::Resettable;
use clap::{ArgAction, Args};
use serde_json::json;
use thiserror::Error;

use crate::cli::add::{REQUEST_ITEMS_MAX, post, with_reason};
use crate::cli::client::doubts::Doubt;
use crate::cli::client::retry::{RetryArgs, remedy, warn};
use crate::cli::client::target::Target;
use crate::cli::load::{LoadArgs, LoadError, post_files};
use crate::cli::output::print::{print, print_json};
use headcount_client::{ClientError, PublicClient};
use headcount_model::plural::agree;
use headcount_model::{NameError, TenantName, check_item_id};

/// Extensions by which an argument is taken for a file, even for one that does not exist.
const EXTENSIONS: [&str; 13] = [
    "csv", "tsv", "psv", "tab", "txt", "dat", "json", "jsonl", "ndjson", "parquet", "xlsx", "gz",
    "zst",
];

/// A warning, because an export of one meter or period hides the ids' other values.
const ALL_METERS: &str = "a void removes all meters of an id, in every period and revision";

/// The arguments of `headcount void`.
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    override_usage = "headcount void [OPTIONS] <TENANT> <ID>...\n       \
                      headcount void [OPTIONS] [FILE]...",
    mut_arg("files", |arg| arg.allow_negative_numbers(true)
        .help("A tenant and its ids, or files or folders of items to void (- is standard input)")),
    mut_arg("tenant", |arg| arg.help("Tenant for --id, or for all rows of the files")),
    mut_arg("time_column", |arg| arg
        .help("Column that holds the time. Only validated: a void applies to every period")),
    mut_arg("value_columns", |arg| arg.requires("readings")
        .help("Column that holds an amount. Only validated and summed: a void covers all meters")),
    mut_arg("id_from_row", |arg| arg.requires(Resettable::Reset).requires("readings")),
    mut_arg("revision", |arg| arg.help("Ignored: an id is voided whatever its revision")),
    after_help = "\
Void two ids:
  headcount void acme 5 6

See which items of a file would be voided, then void them:
  headcount void test-users.csv --id-column user --tenant acme --dry-run
  headcount void test-users.csv --id-column user --tenant acme

Void a reading, or wrong rows that were loaded with --id-from-row:
  headcount void --readings acme req-1
  headcount void --readings wrong.csv --id-from-row --tenant acme --time-column at --tz UTC

In a script, or if a name looks like a file:
  headcount void --tenant=acme --id=report.csv"
)]
pub struct VoidArgs {
    /// Id to void for --tenant; never treated as a file name. Repeatable.
    #[arg(
        long = "id",
        value_name = "ID",
        requires = "tenant",
        conflicts_with = "files"
    )]
    #[arg(allow_negative_numbers = true)]
    pub ids: Vec<String>,
    /// Void readings, in all meters, instead of items and events. Readings have their own ids, so a
    /// void without this flag does not affect them.
    #[arg(long)]
    pub readings: bool,
    /// The files and how to read them. In place of files it may have a tenant and its ids.
    #[command(flatten)]
    pub load: LoadArgs,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    // Clap's own -h would answer an id such as -hX3 with the help, and exit status 0.
    #[arg(short = 'h', conflicts_with_all = ["files", "ids"], hide = true)]
    short_help: bool,
}

/// Why not every id was voided.
#[derive(Debug, Error)]
pub enum VoidError {
    /// The arguments are not all files, and not clearly a tenant and its ids.
    #[error(
        "there is no file {0:?}; nothing was voided. To void ids, write `headcount void TENANT \
         ID...`, or --tenant TENANT --id ID if a name looks like a file. To void a file's ids for \
         one tenant, write --tenant TENANT FILE. A void cannot be undone"
    )]
    NoFile(String),
    /// All arguments exist, but the first is a folder, and they could be a tenant and its ids.
    #[error(
        "{0:?} may be a folder or a tenant; nothing was voided. Write {0}/ for the folder, or \
         --tenant TENANT --id ID"
    )]
    FolderOrTenant(String),
    /// `--id` came with an option for files.
    #[error("--id takes no options for files; did you mean --id-column? Nothing was voided")]
    IdWithFileOption,
    /// The tenant or an id is not valid.
    #[error("the {0} {1:?} {2}; nothing was voided")]
    Invalid(&'static str, String, NameError),
    /// The URL or the key is not valid.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Not every row of the files was voided.
    #[error(transparent)]
    Files(#[from] LoadError),
    /// A request failed.
    #[error(
        "{accepted} of {ids} {} voided{}: {}{}",
        agree(*.ids as u64, "id was", "ids were"),
        if *.in_doubt { ", and others may be" } else { "" },
        with_reason(.error),
        remedy(.error)
    )]
    Stopped {
        /// The number of acknowledged voids.
        accepted: usize,
        /// The number of all ids.
        ids: usize,
        /// Whether the outcome of an attempt is unknown.
        in_doubt: bool,
        /// The last failure.
        error: ClientError,
    },
}

impl VoidError {
    /// The exit status, which after a signal is that of `load`.
    #[must_use]
    pub fn exit_status(&self) -> u8 {
        match self {
            Self::Files(error) => error.exit_status(),
            _ => 1,
        }
    }
}

/// Voids ids of one tenant, or the items of files.
///
/// # Errors
/// The arguments are invalid or ambiguous, or not every void was acknowledged.
pub async fn void(args: &VoidArgs) -> Result<(), VoidError> {
    if args.short_help {
        // This prints the help and ends the process.
        let _ = crate::cli::parse(["headcount", "void", "--help"].map(Into::into));
        return Ok(());
    }
    let target = if args.readings {
        Target::ReadingVoids
    } else {
        Target::Voids
    };
    let named = named_ids(args)?;
    if args.readings {
        warn(ALL_METERS, args.load.json);
    }
    if let Some((tenant, ids)) = named {
        return void_ids(tenant, ids, &args.load, target).await;
    }
    Ok(post_files(&args.load, target).await?)
}

/// The tenant and the ids on the command line; `None` if it names files.
fn named_ids(args: &VoidArgs) -> Result<Option<(&str, &[String])>, VoidError> {
    let (load, words) = (&args.load, args.load.files.as_slice());
    if !args.ids.is_empty() {
        return match &load.tenant {
            Some(tenant) if !load.describes_files() => Ok(Some((tenant.as_str(), &args.ids))),
            _ => Err(VoidError::IdWithFileOption),
        };
    }
    let is_missing = |word: &&String| *word != "-" && !Path::new(word).exists();
    let Some(missing) = words.iter().find(is_missing) else {
        let is_named_bare = |word: &String| !word.contains('/') && !is_named_like_file(word);
        let may_mean_ids =
            load.tenant.is_none() && !load.describes_files() && words.iter().all(is_named_bare);
        return match words {
            [first, _, ..] if may_mean_ids && Path::new(first).is_dir() => {
                Err(VoidError::FolderOrTenant(first.clone()))
            }
            _ => Ok(None),
        };
    };
    let may_mean_files = load.tenant.is_some()
        || load.describes_files()
        || words.iter().any(|word| is_like_file(word));
    match words {
        [tenant, ids @ ..] if !ids.is_empty() && !may_mean_files && !tenant.contains('/') => {
            Ok(Some((tenant, ids)))
        }
        _ => Err(VoidError::NoFile(missing.clone())),
    }
}

/// Whether `word` looks like a file. Folders do not count: a folder that happens to have a tenant's
/// name must not change what is voided.
fn is_like_file(word: &str) -> bool {
    is_named_like_file(word)
        || Path::new(word)
            .metadata()
            .is_ok_and(|metadata| !metadata.is_dir())
}

fn is_named_like_file(word: &str) -> bool {
    let extension = Path::new(word).extension().unwrap_or_default();
    word == "-"
        // A shell passes on a pattern that matches nothing.
        || word.contains('*')
        || EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
}

async fn void_ids(
    tenant: &str,
    ids: &[String],
    args: &LoadArgs,
    target: Target,
) -> Result<(), VoidError> {
    TenantName::new(tenant).map_err(|why| VoidError::Invalid("tenant", tenant.to_owned(), why))?;
    for id in ids {
        check_item_id(id).map_err(|why| VoidError::Invalid("id", id.clone(), why))?;
    }
    if !args.dry_run {
        post_ids(tenant, ids, args, target).await?;
    }
    let kind = if target.is_of_readings() {
        "the readings "
    } else {
        ""
    };
    // The ids are voided even if the result can't be written.
    let _ = match (args.dry_run, args.json) {
        (false, false) => print(&format!("{} voided\n", ids.len())),
        (false, true) => print_json(&json!({"accepted": ids.len()})),
        (true, false) => print(&format!(
            "Dry run: would void {kind}{ids:?} of the tenant {tenant:?}\n"
        )),
        (true, true) => print_json(&json!({"dry_run": true, "tenant": tenant, "ids": ids})),
    };
    Ok(())
}

async fn post_ids(
    tenant: &str,
    ids: &[String],
    args: &LoadArgs,
    target: Target,
) -> Result<(), VoidError> {
    let client = PublicClient::new(&args.node.url)?.with_key(&args.key.key)?;
    let retry = RetryArgs {
        retry_for_s: args.retry_for_s,
    };
    let doubt = Doubt::of(&client, tenant, target).await;
    let items = Vec::from_iter(ids.iter().map(|id| json!({"id": id, "tenant": tenant})));
    let size = args.batch_items.clamp(1, REQUEST_ITEMS_MAX);
    let posted = post(&client, target, &items, size, retry, args.json).await;
    posted.map_err(|stop| VoidError::Stopped {
        accepted: stop.accepted,
        ids: ids.len(),
        in_doubt: stop.in_doubt,
        error: stop.error,
    })?;
    if let Some(doubt) = doubt {
        warn(&doubt.warning(tenant), args.json);
    }
    Ok(())
}

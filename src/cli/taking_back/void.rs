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
use crate::cli::client::connect::connect;
use crate::cli::client::retry::{remedy, warner};
use crate::cli::load::{Check, LoadArgs, LoadError, post_files};
use crate::cli::output::print::{print, print_json};
use crate::cli::void_check::{
    CheckError, LookUp, VoidEffect, VoidRowPlace, VoidRows, check, check_scope,
};
use headcount_client::ClientError;
use headcount_client::command::RetryLimits;
use headcount_import::Shown;
use headcount_model::plural::agree;
use headcount_model::{NameError, PostKind, TenantName, check_item_id};

/// Extensions by which an argument is taken for a file, even for one that does not exist.
const EXTENSIONS: [&str; 13] = [
    "csv", "tsv", "psv", "tab", "txt", "dat", "json", "jsonl", "ndjson", "parquet", "xlsx", "gz",
    "zst",
];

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
        .help("Column that holds the time. An id that also counts at other times is refused")),
    mut_arg("value_columns", |arg| arg.requires("readings")
        .help("Column that holds an amount. An id with other meters or amounts is refused")),
    mut_arg("id_from_row", |arg| arg.requires(Resettable::Reset).requires("readings")),
    mut_arg("revision", |arg| arg
        .help("Revision of all rows. Above 0 it is refused, because a void takes all revisions")),
    mut_arg("allow_conflicts", |arg| arg.hide(true)),
    mut_arg("dry_run", |arg| arg.help("Check the ids and show what would be voided")),
    mut_arg("skip_invalid", |arg| arg.help("Void the other rows if some are invalid or refused. \
        Skipped rows are reported, and make the exit status 1")),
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
pub(crate) struct VoidArgs {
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
    /// Void without looking the ids up: an id that has not arrived yet, or with a key that lacks
    /// the read scope. Each id leaves all periods, meters and revisions, whatever its row shows.
    #[arg(long)]
    pub unchecked: bool,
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
pub(crate) enum VoidError {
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
    /// The ids did not pass their check.
    #[error(transparent)]
    Check(#[from] CheckError),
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
    pub(crate) fn exit_status(&self) -> u8 {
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
pub(crate) async fn void(args: &VoidArgs) -> Result<(), VoidError> {
    if args.short_help {
        // This prints the help and ends the process.
        let _ = crate::cli::parse(["headcount", "void", "--help"].map(Into::into));
        return Ok(());
    }
    let target = if args.readings {
        PostKind::ReadingVoids
    } else {
        PostKind::Voids
    };
    let check = if args.unchecked {
        Check::Unchecked
    } else {
        Check::LookUp
    };
    match named_ids(args)? {
        Some((tenant, ids)) => void_ids(tenant, ids, &args.load, target, check).await,
        None => Ok(post_files(&args.load, target, check).await?),
    }
}

/// The tenant and the ids on the command line; `None` if it names files.
fn named_ids(args: &VoidArgs) -> Result<Option<(&str, &[String])>, VoidError> {
    let load = &args.load;
    let words = args.load.files.as_slice();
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
    target: PostKind,
    check: Check,
) -> Result<(), VoidError> {
    TenantName::new(tenant).map_err(|why| VoidError::Invalid("tenant", tenant.to_owned(), why))?;
    for id in ids {
        check_item_id(id).map_err(|why| VoidError::Invalid("id", id.clone(), why))?;
    }
    let retry = RetryLimits::of(args.retry_for_s);
    let service = &connect(&args.node, &args.key, retry, warner(args.json))?;
    let mut effect = None;
    if check == Check::LookUp {
        let look_up = LookUp {
            service,
            target,
            of_correction: false,
            passes_erased: false,
        };
        effect = Some(check_ids(look_up, tenant, ids, args).await?);
    }
    if !args.dry_run {
        let items = Vec::from_iter(ids.iter().map(|id| json!({"id": id, "tenant": tenant})));
        let size = args.batch_items.clamp(1, REQUEST_ITEMS_MAX);
        let posted = post(service, target, &items, size).await;
        posted.map_err(|stop| VoidError::Stopped {
            accepted: stop.accepted,
            ids: ids.len(),
            in_doubt: stop.in_doubt,
            error: stop.error,
        })?;
    }
    // The ids are voided even if the result can't be written.
    let _ = print_result(tenant, ids, effect.as_ref(), args, target);
    Ok(())
}

async fn check_ids(
    look_up: LookUp<'_>,
    tenant: &str,
    ids: &[String],
    args: &LoadArgs,
) -> Result<VoidEffect, CheckError> {
    let mut rows = VoidRows::default();
    for (row, id) in (0..).zip(ids) {
        let place = VoidRowPlace {
            row,
            ..VoidRowPlace::default()
        };
        rows.add([tenant, id], place, Shown::default())?;
    }
    let checked = check(look_up, (rows, false), args.connections, |_, _| {}).await?;
    checked.passed(|_| String::new())?;
    if args.dry_run {
        check_scope(look_up).await?;
    }
    Ok(checked.effect)
}

/// `effect` is known only after a check.
fn print_result(
    tenant: &str,
    ids: &[String],
    effect: Option<&VoidEffect>,
    args: &LoadArgs,
    target: PostKind,
) -> bool {
    if args.json {
        let mut result = effect.map_or_else(|| json!({}), |effect| json!(effect));
        if args.dry_run {
            (result["dry_run"], result["tenant"]) = (true.into(), tenant.into());
            result["ids"] = ids.into();
        } else {
            result["accepted"] = ids.len().into();
        }
        return print_json(&result);
    }
    let kind = if target.is_of_readings() {
        "the readings "
    } else {
        ""
    };
    let plan = (args.dry_run)
        .then(|| format!("Dry run: would void {kind}{ids:?} of the tenant {tenant:?}\n"));
    let result = match effect {
        Some(effect) => effect.text(args.dry_run) + "\n",
        None if args.dry_run => String::new(),
        None => format!("{} voided without a look-up\n", ids.len()),
    };
    print(&(plan.unwrap_or_default() + &result))
}

//! `headcount key`: makes, lists and revokes API keys.
//!
//! Invariant: the text of a key is printed once, and stored nowhere.

use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand, ValueEnum};
use headcount_data_dir::consistency::date;
use headcount_units::{moment, time, whole};
use serde::Serialize;
use thiserror::Error;

use crate::cli::output::print::{print, print_error, print_json};
use crate::cli::output::table::table;
use crate::config::KeysPlaceArgs;
use crate::node::{KeysPlaceError, keys_file, keys_file_to_change};
use headcount_keys::{AccessKey, KeyFileError, KeyLimits, KeyScope, NewKey, WrongKey};
use headcount_model::TenantName;

/// The longest time that a key may be valid, if it expires.
const VALID_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The commands for API keys.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a key and print it. Save the key now: it can't be shown again.
    ///
    /// A running service accepts the key within a second. Creating the first key turns
    /// authentication on: from then on every request needs a key, except for health checks and the
    /// API documentation.
    #[command(after_help = "\
A key that may only post, for the tenants of one customer:
  headcount key add importer --scope write --prefix acme-

A key for Prometheus:
  headcount key add prometheus --scope metrics > prometheus.key")]
    Add(AddKeyArgs),
    /// List the keys' names and permissions; the secrets are not shown.
    List(ListKeysArgs),
    /// Revoke a key. A running service rejects the key within a second.
    Revoke(RevokeKeyArgs),
}

/// The arguments of `headcount key add`.
#[derive(Debug, Args)]
pub(crate) struct AddKeyArgs {
    /// Name by which to list and revoke the key, such as importer.
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Permission to grant. Repeatable.
    #[arg(
        long = "scope",
        value_name = "SCOPE",
        required = true,
        value_delimiter = ','
    )]
    pub scopes: Vec<ScopeArg>,
    /// Restrict the key to this tenant. Repeatable. Without --tenant or --prefix, the key covers
    /// all tenants.
    #[arg(long = "tenant", value_name = "TENANT", value_parser = tenant)]
    pub tenants: Vec<TenantName>,
    /// Restrict the key to tenants whose names begin with this text. Repeatable.
    #[arg(long = "prefix", value_name = "PREFIX", value_parser = prefix)]
    pub prefixes: Vec<String>,
    /// When the key expires: a duration such as 90d, a date such as 2027-06-01 (at 00:00 UTC), or a
    /// time such as 2027-06-01T18:00+02:00. By default the key never expires.
    #[arg(long = "expires", value_name = "TIME",
          value_parser = |text: &str| expiry(text, SystemTime::now()))]
    pub expiry: Option<KeyExpiry>,
    /// Rate limit in requests per second; excess requests get 429. Unlimited by default.
    #[arg(long, value_name = "N", value_parser = whole::<u64>(1..=1_000_000_000))]
    pub requests_per_s: Option<u64>,
    /// Rate limit in posted items per second; excess posts get 429. Unlimited by default.
    #[arg(long, value_name = "N", value_parser = whole::<u64>(1..=1_000_000_000))]
    pub items_per_s: Option<u64>,
    /// The file.
    #[command(flatten)]
    pub file: KeysPlaceArgs,
}

/// The arguments of `headcount key list`.
#[derive(Debug, Args)]
pub(crate) struct ListKeysArgs {
    /// Print a JSON array.
    #[arg(long)]
    pub json: bool,
    /// The file.
    #[command(flatten)]
    pub file: KeysPlaceArgs,
}

/// The arguments of `headcount key revoke`.
#[derive(Debug, Args)]
pub(crate) struct RevokeKeyArgs {
    /// Name of the key, as shown by `headcount key list`.
    #[arg(value_name = "NAME")]
    pub name: String,
    /// The file.
    #[command(flatten)]
    pub file: KeysPlaceArgs,
}

/// What a key may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ScopeArg {
    /// Post items, events and readings. A correction or a negative amount can lower a bill.
    Write,
    /// Read counts, usage, cohorts and meters, look up ids, list tenants, and list readings with
    /// their ids and dimensions.
    Read,
    /// Read /metrics and /counters, and run headcount status.
    Metrics,
    /// All other scopes, for all tenants.
    Admin,
    /// Void ids, erase and reopen tenants, and purge and expire if the key is for all tenants.
    Delete,
}

impl From<ScopeArg> for KeyScope {
    fn from(scope: ScopeArg) -> Self {
        match scope {
            ScopeArg::Write => Self::Write,
            ScopeArg::Read => Self::Read,
            ScopeArg::Metrics => Self::Metrics,
            ScopeArg::Admin => Self::Admin,
            ScopeArg::Delete => Self::Delete,
        }
    }
}

/// When a key expires.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyExpiry {
    /// This long after it is made.
    After(Duration),
    /// This long after the Unix epoch.
    At(Duration),
}

fn expiry(text: &str, now: SystemTime) -> Result<KeyExpiry, String> {
    let Some(seconds) = moment(text) else {
        let after = time("", Duration::from_secs(1)..=VALID_MAX)(text).map(KeyExpiry::After);
        return after.map_err(|why| format!("{why}, or a date that exists, as YYYY-MM-DD"));
    };
    let at = Duration::from_secs(seconds.try_into().unwrap_or(0));
    match (SystemTime::UNIX_EPOCH + at).duration_since(now) {
        Ok(left) if left <= VALID_MAX => Ok(KeyExpiry::At(at)),
        Ok(_) => Err("it must be within 100 years; without it, a key never expires".to_owned()),
        Err(_) => Err("it is in the past (a day begins at 00:00 UTC); name a later one".to_owned()),
    }
}

/// Warnings about names that were probably meant as lists or patterns. They are not refused,
/// because a tenant may have such a name.
fn warnings(args: &AddKeyArgs) -> impl Iterator<Item = String> {
    let tenants = args.tenants.iter().map(|name| ("tenant", name.as_str()));
    let prefixes = args.prefixes.iter().map(|name| ("prefix", name.as_str()));
    tenants.chain(prefixes).filter_map(|(flag, name)| {
        let (mistaken, remedy) = match (name.contains(','), name.ends_with('*')) {
            (true, _) => ("list", format!("one --{flag} for each")),
            (_, true) => ("pattern", "--prefix".to_owned()),
            _ => return None,
        };
        Some(format!(
            "warning: {name:?} is one {flag}, not a {mistaken}; if you meant several, revoke the \
             key and add it with {remedy}"
        ))
    })
}

/// A tenant or prefix for the list: in quotes if it could be read as several, as a prefix, or as
/// all tenants.
fn quoted(name: &str) -> String {
    let is_special = |c: char| c.is_whitespace() || matches!(c, ',' | '*' | '"');
    if name == "all" || name.contains(is_special) {
        format!("{name:?}")
    } else {
        name.to_owned()
    }
}

fn tenant(text: &str) -> Result<TenantName, String> {
    TenantName::new(text).map_err(|error| format!("a tenant {error}"))
}

fn prefix(text: &str) -> Result<String, String> {
    // `key list` shows a prefix with a trailing `*`, which users may copy.
    if text.ends_with('*') {
        return Err("a prefix is not a pattern: leave out the *".to_owned());
    }
    tenant(&format!("{text}-")).map(|_| text.to_owned())
}

/// A key as `headcount key list --json` prints it.
#[derive(Serialize)]
struct Listed<'k> {
    name: &'k str,
    scopes: &'k [KeyScope],
    tenants: &'k [TenantName],
    prefixes: &'k [String],
    expires_at_ms: Option<u64>,
    limits: KeyLimits,
}

/// Why a command for keys failed. No key has changed then.
#[derive(Debug, Error)]
pub(crate) enum KeyError {
    /// No service would read the file.
    #[error(transparent)]
    Place(#[from] KeysPlaceError),
    /// The file can't be read or changed.
    #[error(transparent)]
    File(#[from] KeyFileError),
}

impl From<WrongKey> for KeyError {
    fn from(error: WrongKey) -> Self {
        Self::File(error.into())
    }
}

/// Runs a command for keys at `now_ms`, in milliseconds since the Unix epoch. Returns whether its
/// result was written.
///
/// # Errors
/// [`KeyError`].
pub(crate) fn key(command: &KeyCommand, now_ms: u64) -> Result<bool, KeyError> {
    match command {
        KeyCommand::Add(args) => add(args, now_ms),
        KeyCommand::List(args) => list(args, now_ms),
        KeyCommand::Revoke(args) => revoke(args),
    }
}

fn add(args: &AddKeyArgs, now_ms: u64) -> Result<bool, KeyError> {
    let expires = args.expiry.map(|expiry| match expiry {
        KeyExpiry::After(time) => now_ms + time.as_millis() as u64,
        KeyExpiry::At(time) => time.as_millis() as u64,
    });
    let (key, text) = NewKey {
        name: args.name.clone(),
        scopes: args.scopes.iter().copied().map(KeyScope::from).collect(),
        tenants: args.tenants.clone(),
        prefixes: args.prefixes.clone(),
        expires_at_ms: expires,
        limits: KeyLimits {
            requests_per_s: args.requests_per_s,
            items_per_s: args.items_per_s,
        },
    }
    .make()?;
    let file = keys_file_to_change(&args.file)?;
    // A file whose keys were all revoked has locked the service already.
    let is_first = !file.path().exists();
    file.add(key)?;
    if is_first {
        print_error(
            "this is the first key: a service that uses this file now refuses requests without a \
             key, so give a key to every sender and reader",
        );
    }
    for warning in warnings(args) {
        print_error(&warning);
    }
    print_error(&format!(
        "key {} added to {}; it can't be shown again:",
        args.name,
        file.path().display()
    ));
    let is_shown = print(&format!("{}\n", text.reveal()));
    if !is_shown {
        print_error("nobody has this key: revoke it, and add it again");
    }
    Ok(is_shown)
}

fn list(args: &ListKeysArgs, now_ms: u64) -> Result<bool, KeyError> {
    let keys = keys_file(&args.file)?.existing()?;
    if args.json {
        let listed = keys.iter().map(|key| Listed {
            name: &key.name,
            scopes: &key.scopes,
            tenants: &key.tenants,
            prefixes: &key.prefixes,
            expires_at_ms: key.expires_at_ms,
            limits: key.limits,
        });
        return Ok(print_json(&listed.collect::<Vec<_>>()));
    }
    let head = ["NAME", "SCOPES", "TENANTS", "LIMITS", "EXPIRES"].map(str::to_owned);
    let rows = keys.iter().map(|key| row(key, now_ms));
    Ok(print(&table(5, [head].into_iter().chain(rows).collect())))
}

fn row(key: &AccessKey, now_ms: u64) -> [String; 5] {
    let scopes: Vec<&str> = key.scopes.iter().map(|scope| scope.as_str()).collect();
    let prefixes = key.prefixes.iter().map(|prefix| quoted(prefix) + "*");
    let tenants: Vec<String> = key
        .tenants
        .iter()
        .map(|name| quoted(name.as_str()))
        .chain(prefixes)
        .collect();
    let expires = match key.expires_at_ms {
        None => "never".to_owned(),
        Some(at) if at <= now_ms => "expired".to_owned(),
        Some(at) => date(at),
    };
    let tenants = if key.is_restricted() {
        tenants.join(",")
    } else {
        "all".to_owned()
    };
    let limits = [
        (key.limits.requests_per_s, "requests/s"),
        (key.limits.items_per_s, "items/s"),
    ];
    let limits = limits
        .into_iter()
        .filter_map(|(limit, of)| Some(format!("{} {of}", limit?)));
    let limits = match limits.collect::<Vec<_>>() {
        limits if limits.is_empty() => "none".to_owned(),
        limits => limits.join(","),
    };
    [key.name.clone(), scopes.join(","), tenants, limits, expires]
}

fn revoke(args: &RevokeKeyArgs) -> Result<bool, KeyError> {
    let file = keys_file_to_change(&args.file)?;
    let left = file.revoke(&args.name)?;
    let path = file.path().display();
    Ok(print(&match left {
        0 => format!(
            "key {} revoked. No key is left, so every request is refused. To open the service \
             again, stop it{} and delete {path}.\n",
            args.name,
            (args.file.keys.keys_file.as_ref()).map_or("", |_| ", unset keys-file,")
        ),
        _ => format!("key {} revoked.\n", args.name),
    }))
}

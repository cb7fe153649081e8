//! `headcount backup` and `headcount restore`.
//!
//! Invariant: success means that every checksum of the copy was verified.

use std::io;
use std::path::Path;

use serde::Serialize;
use serde_json::json;

use super::follow::{await_follower, follow};
use crate::cli::client::retry::warn;
use crate::cli::output::print::{print, print_error, print_json, write_output};
use crate::cli::output::progress::ProgressLine;
use crate::cli::{BackupArgs, RestoreArgs};
use crate::config::flags_of;
use crate::node::BackupSummary;
use headcount_backup::{
    Cause, Copied, CopyError, ForCounter, TornBackup, back_up, back_up_to, is_followed,
};
use headcount_calendar::UtcTime;
use headcount_client::{ClientError, Retries};
use headcount_data_dir::consistency::date;
use headcount_data_dir::partition_dirs::whole_of;
use headcount_model::plural::counted;
use headcount_model::{Horizon, shell_word};

/// The path argument that selects standard input or standard output.
pub(super) const STREAM: &str = "-";

/// How often a transfer may break. It also breaks, each time, if the node's files are damaged.
const BROKEN_TRANSFERS_MAX: usize = 3;

/// The summary in JSON.
#[derive(Serialize)]
struct JsonSummary<'a> {
    counter: &'a str,
    tenants: u64,
    items: u64,
    readings: u64,
    bytes: u64,
    received_bytes: u64,
    taken_at_ms: u64,
}

impl<'a> From<&'a BackupSummary> for JsonSummary<'a> {
    fn from(summary: &'a BackupSummary) -> Self {
        Self {
            counter: &summary.counter,
            tenants: summary.tenants,
            items: summary.items,
            readings: summary.reading_ids,
            bytes: summary.bytes,
            received_bytes: summary.received_bytes,
            taken_at_ms: summary.taken_at_ms,
        }
    }
}

fn print_as_json(copied: &Copied) -> bool {
    let mut summary = json!(JsonSummary::from(&copied.total()));
    summary["service"] = json!(copied.service.name());
    summary["stores"] = json!(Vec::from_iter(copied.stores.iter().map(JsonSummary::from)));
    summary["warnings"] = json!(copied.warnings);
    print_json(&summary)
}

/// The lowest priority of a process.
const NICE: i32 = 19;

/// Makes a backup. Returns whether the summary was written.
///
/// # Errors
/// The node refuses, the connection breaks, or the backup can't be written.
pub(crate) async fn backup(args: &BackupArgs) -> Result<bool, CopyError> {
    // A follower needs little CPU time, but must get it also while the service is busy.
    if args.follow {
        return Err(follow(args).await);
    }
    // Yield the CPU to a service on the same machine. A failure only slows that service's clients.
    let _ = rustix::process::setpriority_process(None, NICE);
    let secret = args.secret.cluster_secret_file.as_ref();
    let from = (args.node.url.as_str(), args.counter.as_ref());
    let progress = ProgressLine::after_delay(args.json);
    progress.show("waiting for the backup to begin".to_owned());
    if args.to == STREAM {
        let mut output = Streamed {
            bytes: 0,
            progress: &progress,
        };
        let streaming = back_up_to(from, secret, args.rate, &mut output);
        let bytes = progress.during(streaming).await?;
        progress.clear();
        // Standard output has the backup.
        if args.json {
            crate::cli::output::print::print_json_error(&json!({ "bytes": bytes }));
        } else {
            print_error(&format!("wrote a backup of {}", size(bytes)));
        }
        return Ok(true);
    }
    if args.counter.is_none() && is_followed(Path::new(&args.to)) {
        return await_follower(args, &progress).await;
    }
    let copied = progress.during(into_directory(args, &progress)).await?;
    progress.clear();
    let summary = copied.total();
    let what = match copied.stores.len() {
        1 => format!("counter {}", summary.counter),
        _ => format!("service {}", copied.service),
    };
    Ok(if args.json {
        print_as_json(&copied)
    } else {
        print(&format!(
            "Backed up {what} to {}: {}. Received {} of {}. It has everything that was \
             acknowledged before {}.\n",
            args.to,
            content(&copied),
            size(summary.received_bytes),
            size(summary.bytes),
            date(summary.taken_at_ms)
        ))
    })
}

fn show_received(progress: &ProgressLine, bytes: u64) {
    progress.show(format!("backing up: {} received", size(bytes)));
}

/// Standard output, which reports its progress.
struct Streamed<'p> {
    bytes: u64,
    progress: &'p ProgressLine,
}

impl io::Write for Streamed<'_> {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        write_output(part)?;
        self.bytes += part.len() as u64;
        show_received(self.progress, self.bytes);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Repeats the backup until it is complete, or an outage has lasted longer than `--retry-for-s`.
async fn into_directory(args: &BackupArgs, progress: &ProgressLine) -> Result<Copied, CopyError> {
    let from = (args.node.url.as_str(), args.counter.as_ref());
    let to = Path::new(&args.to);
    let secret = args.secret.cluster_secret_file.as_ref();
    let mut outage = None;
    let mut broken_transfers = 0;
    loop {
        let received = |bytes| show_received(progress, bytes);
        let attempt = back_up(from, secret, args.rate, to, outage.is_some(), received);
        let error = match attempt.await {
            Ok(copied) => return Ok(copied),
            Err((error, Cause::Outage)) => error,
            Err((error, Cause::BrokenTransfer)) if broken_transfers < BROKEN_TRANSFERS_MAX => {
                // The service has worked since the last outage, so this is a new one.
                (outage, broken_transfers) = (None, broken_transfers + 1);
                error
            }
            Err((error, _)) => return Err(error),
        };
        let limit = args.retry.limit();
        let is_new = outage.is_none();
        let retries = outage.get_or_insert_with(|| Retries::new(limit));
        let Ok(delay) = retries.after(ClientError::NoAnswer(String::new())) else {
            return Err(error);
        };
        if is_new {
            let text = format!("retrying for up to {limit:?}, because {error}");
            progress.suspend(|| warn(&text, args.json));
        }
        tokio::time::sleep(delay).await;
    }
}

/// Makes a data directory from a backup. Returns whether the summary was written.
///
/// # Errors
/// The backup is damaged, or the directory is not empty or can't be written.
pub(crate) fn restore(args: &RestoreArgs) -> Result<bool, CopyError> {
    let from = (args.from != STREAM).then(|| Path::new(&args.from));
    let division = &|of, kept| Ok(args.division.restoring(of, kept)?.whole());
    let counter = args.name.as_ref().map(|name| ForCounter {
        name,
        has_all_settings: args.division.is_sufficient(),
        division,
    });
    let torn = if args.accept_torn {
        TornBackup::Accept
    } else {
        TornBackup::Refuse
    };
    let to = &args.store.dir.data_dir;
    let memory_bytes = args.store.memory_mb;
    let copied = headcount_backup::restore(from, to, memory_bytes, counter, torn)?;
    if args.json {
        return Ok(print_as_json(&copied));
    }
    for warning in &copied.warnings {
        print_error(&format!("warning: {warning}"));
    }
    Ok(print(&format!(
        "Restored {} to {}, as of {}. Items that were acknowledged later are missing, as are \
         readings and corrections: post them again, no item counts twice. Later voids, erasures \
         and reopenings are undone, as are expiries, unless a counter that has them is left: \
         repeat them first.\n{}\n",
        content(&copied),
        to.display(),
        date(copied.total().taken_at_ms),
        next_step(args, &copied)
    )))
}

/// What to do with a restored directory.
fn next_step(args: &RestoreArgs, copied: &Copied) -> String {
    let path = &args.store.dir.data_dir;
    let dir = shell_word(&path.to_string_lossy());
    if let Some(name) = &args.name {
        let flags = copied.division.as_ref().map(flags_of);
        let settings = flags.map(|flags| format!(" Coordinators need `{flags}`."));
        return format!(
            "Restore the other counters too. Then start `headcount counter --name {name} \
             --data-dir {dir}` with the settings of your broker.{}",
            settings.unwrap_or_default()
        );
    }
    if let Some((whole, count)) = whole_of(path) {
        return format!(
            "This is one of {count} partitions. Once all of them are there, start {}, or the \
             counters of a cluster as docs/cluster/restoring.md says.",
            start_of(&whole, count)
        );
    }
    let start = match copied.stores.len() {
        1 => format!("`headcount serve --data-dir {dir}`, or a counter with this directory"),
        count => format!(
            "{}; for a counter, restore with --name",
            start_of(path, count as u16)
        ),
    };
    if copied.has_keys {
        format!("The API keys are in {dir} too. Start {start}.")
    } else if copied.needs_keys {
        format!(
            "The service had API keys, which this backup lacks: put its file KEYS into {dir}, or \
             set keys-file. Then start {start}."
        )
    } else {
        format!(
            "The backup records no API keys; backups of release 0.10 and earlier never do. If the \
             service had a file KEYS, put it into {dir}. Then start {start}."
        )
    }
}

/// The command that starts a service with several partitions.
pub(crate) fn start_of(whole: &Path, count: u16) -> String {
    let whole = shell_word(&whole.to_string_lossy());
    format!("`headcount serve --partitions {count} --data-dir {whole}`")
}

fn content(copied: &Copied) -> String {
    let total = copied.total();
    let held = items_and_readings(total.items, total.reading_ids);
    match &*copied.stores {
        [only] => format!("{held} of {}", counted(only.tenants, "tenant")),
        all => format!("{held} in {} partitions", all.len()),
    }
}

/// Such as `5 items and 7 readings`. Readings are left out if there are none.
pub(crate) fn items_and_readings(items: u64, readings: u64) -> String {
    let items = counted(items, "item");
    match readings {
        0 => items,
        _ => format!("{items} and {}", counted(readings, "reading")),
    }
}

/// A line that names the horizon, if there is one.
pub(crate) fn horizon_line(horizon: Horizon) -> String {
    match horizon {
        Horizon::NONE => String::new(),
        _ => format!("Readings before {} have expired.\n", UtcTime(horizon.ms())),
    }
}

/// Continues a summary of items, if there are readings too.
pub(crate) fn and_readings(ids: u64) -> String {
    match ids {
        0 => String::new(),
        _ => format!(", and {}", counted(ids, "reading")),
    }
}

pub(super) fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

//! `headcount backup`, `headcount restore` and `headcount salvage`.
//!
//! Invariant: success means that every item of the copy was recounted.

use std::fmt::Write;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::{Duration, SystemTime};

use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::json;

use super::print::{print, print_error, print_json};
use super::{BackupArgs, RestoreArgs, SalvageArgs};
use crate::node::{self, BackupSummary, CopyError, NodeError};
use headcount_model::CounterName;

/// Standard input or standard output instead of a directory.
const STREAM: &str = "-";

/// The summary in JSON.
#[derive(Serialize)]
struct Told<'a> {
    counter: &'a str,
    tenants: u64,
    items: u64,
    bytes: u64,
    received_bytes: u64,
    taken_at_ms: u64,
}

impl<'a> From<&'a BackupSummary> for Told<'a> {
    fn from(summary: &'a BackupSummary) -> Self {
        Self {
            counter: &summary.counter,
            tenants: summary.tenants,
            items: summary.items,
            bytes: summary.bytes,
            received_bytes: summary.received_bytes,
            taken_at_ms: summary.taken_at_ms,
        }
    }
}

/// The lowest priority of a process.
const NICE: i32 = 19;

/// Makes a backup. Returns whether the summary was written.
///
/// # Errors
/// The node refuses, the connection breaks, or the backup can't be written.
pub async fn backup(args: &BackupArgs) -> Result<bool, CopyError> {
    // The service may run on this machine, and its clients wait. A refusal only costs them time.
    let _ = rustix::process::setpriority_process(None, NICE);
    let secret = args.secret.cluster_secret_file.as_ref();
    let from = (args.node.url.as_str(), args.counter.as_ref());
    if args.to == STREAM {
        let bytes = node::back_up_to(from, secret, args.rate, &mut io::stdout().lock()).await?;
        // Standard output has the backup.
        match args.json {
            true => super::print::print_json_error(&json!({ "bytes": bytes })),
            false => print_error(&format!("wrote a backup of {}", size(bytes))),
        }
        return Ok(true);
    }
    let progress = progress_bar();
    let received = |bytes| progress.set_position(bytes);
    let summary = node::back_up(from, secret, args.rate, Path::new(&args.to), received).await;
    progress.finish_and_clear();
    let summary = summary?;
    Ok(match args.json {
        true => print_json(&Told::from(&summary)),
        false => print(&format!(
            "Backed up counter {} to {}: {}. Received {} of {}. It has everything that was \
             acknowledged before {}.\n",
            summary.counter,
            args.to,
            content(&summary),
            size(summary.received_bytes),
            size(summary.bytes),
            date(summary.taken_at_ms)
        )),
    })
}

/// Makes a data directory from a backup. Returns whether the summary was written.
///
/// # Errors
/// The backup is damaged, or the directory is not empty or can't be written.
pub fn restore(args: &RestoreArgs) -> Result<bool, CopyError> {
    let summary = match &*args.from {
        STREAM => node::restore_from(&mut io::stdin().lock(), &args.store)?,
        from => node::restore(Path::new(from), &args.store)?,
    };
    if args.json {
        return Ok(print_json(&Told::from(&summary)));
    }
    let dir = &args.store.dir.data_dir;
    let counter = CounterName::new(&summary.counter);
    let is_part = counter.is_some_and(|counter| counter.may_be_of_partition());
    let next = match node::whole_of(dir) {
        None if is_part => format!(
            "{} is the name of a replica of one of several partitions. If it is one, do not start \
             a service with this directory: it would call counts exact that lack all other \
             partitions. Restore it into the directory of its partition, such as {}, as \
             docs/operations.md says.",
            summary.counter,
            dir.join("p0of4").display()
        ),
        None => format!(
            "A backup has no API keys: if the service had a file KEYS, put it into {0}. Then start \
             `headcount serve --data-dir {0}`, or begin a new cluster with it: `headcount counter \
             --data-dir {0} --adopt`.",
            dir.display()
        ),
        Some((whole, count)) => format!(
            "This is one of {count} partitions. Once all of them are there, start {}, or the \
             counters of a cluster as docs/operations.md says.",
            start_of(&whole, count)
        ),
    };
    Ok(print(&format!(
        "Restored {} to {}, as of {}. Items that were acknowledged later are missing: post them \
         again, no item counts twice.\n{next}\n",
        content(&summary),
        dir.display(),
        date(summary.taken_at_ms)
    )))
}

/// The command that starts a service with several partitions.
pub(super) fn start_of(whole: &Path, count: u16) -> String {
    let whole = whole.display();
    format!("`headcount serve --partitions {count} --data-dir {whole}`")
}

/// Makes a data directory from what can be read of a damaged one. Returns whether the summary was
/// written.
///
/// # Errors
/// Nothing can be read, or the new directory is not empty or can't be written.
pub fn salvage(args: &SalvageArgs) -> Result<bool, NodeError> {
    let (salvaged, found) = node::salvage(&args.store, &args.to)?;
    let mut text = String::new();
    for damage in &salvaged.damaged {
        let _ = writeln!(text, "{damage}. What was committed after that is lost.");
    }
    if let Some(damage) = &salvaged.position_lost {
        let _ = writeln!(
            text,
            "{damage}. No item is lost by that, but old tokens may be unknown."
        );
    }
    if salvaged.items_doubled > 0 {
        let doubled = salvaged.items_doubled;
        let _ = writeln!(
            text,
            "{doubled} items had counted twice, and now count once."
        );
    }
    let more = match salvaged.damaged.is_empty() {
        true => "",
        false => ", and an unknown number more is lost with what was committed later",
    };
    let start = match node::whole_of(&args.to) {
        None => format!("`headcount serve --data-dir {}`", args.to.display()),
        Some(_) => "the service, with this partition in the place of the damaged one".to_owned(),
    };
    let to = args.to.display();
    let (items, tenants, lost) = (found.items, found.tenants, salvaged.items_lost);
    let _ = writeln!(
        text,
        "{to} has {items} items of {tenants} tenants; {lost} items could not be read{more}. Post \
         the missing ones again if you can: no item counts twice. Then start {start}."
    );
    Ok(print(&text))
}

fn content(summary: &BackupSummary) -> String {
    format!("{} items of {} tenants", summary.items, summary.tenants)
}

fn size(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}

/// A time as in HTTP headers, which people read too.
pub(super) fn date(at_ms: u64) -> String {
    httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms))
}

/// Shows on a terminal how much was received.
fn progress_bar() -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bytes} received, {bytes_per_sec}");
    ProgressBar::no_length().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
}

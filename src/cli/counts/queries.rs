//! `headcount count`, `health` and `verify`: read-only commands that print counts or a status.
//!
//! Invariant: standard output has one line per result, or one JSON object. A count that is not
//! exact is marked, and every difference of a recount is listed.

use std::fmt::Write;
use std::io::IsTerminal;
use std::path::Path;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;

use crate::cli::client::connect::{connect, public_client};
use crate::cli::client::listing::{ListError, Listing, Wording};
use crate::cli::client::meter_hint::MeterHint;
use crate::cli::client::retry::warn;
use crate::cli::output::print::{print, print_json};
use crate::cli::{CountArgs, HealthArgs, ReadyFor};
use crate::config::StoreArgs;
use crate::node::Recount;
use headcount_backup::FoundBackup;
use headcount_calendar::UtcTime;
use headcount_client::{ClientError, CountsParams, HealthCheck, TenantCount};
use headcount_data_dir::consistency::check_dir;
use headcount_data_dir::partition_dirs::stores_in;
use headcount_data_dir::{DirError, repair};
use headcount_model::Partitioning;
use headcount_model::plural::{counted, counted_as};

/// The counts in JSON.
#[derive(Serialize)]
struct Counts {
    counts: Vec<Row>,
    /// Whether all counts are exact.
    exact: bool,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    count: TenantCount,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    erased: bool,
}

const WORDING: Wording = Wording {
    whole: "result",
    row: "count",
    doubt: "counts may be outdated",
};

/// Prints the counts of tenants. Returns whether they were written.
///
/// # Errors
/// The counts cannot be read, or are less exact than requested.
pub(crate) async fn count(args: CountArgs) -> Result<bool, ListError> {
    let mut params = CountsParams::new(&args.tenants).consistency(args.consistency.level());
    params = args.after.iter().fold(params, CountsParams::after);
    // Scripts rely on a failure being one line.
    let tell = move |text: &str| {
        if std::io::stderr().is_terminal() {
            warn(text, args.json);
        }
    };
    let service = connect(&args.node, &args.key, args.retry.retry_for_s, tell)?;
    let service = args.consistency.applied_to(service);
    let latest = Mutex::new(None);
    let read = || async {
        let counts = service.api.counts_with(&params).await?;
        let is_exact = counts.iter().all(|(row, _)| row.exact);
        *latest.lock() = Some(counts);
        service.check_exact(is_exact).await
    };
    let outcome = service.retried(read).await;
    // Counts that stay inexact are still worth printing, because each has its mark.
    let Some(counts) = latest.into_inner() else {
        return outcome.map(|()| false).map_err(ListError::from);
    };
    let mut listing = Listing::new(WORDING);
    for (row, _) in &counts {
        listing.add_page(row.exact, &row.missing_partitions);
    }
    let verdict = outcome
        .map_err(ListError::from)
        .and_then(|()| listing.verdict(&args.consistency));
    if args.json {
        let row = |(count, erased)| Row { count, erased };
        let counts = counts.into_iter().map(row).collect();
        let exact = listing.is_exact;
        let is_written = print_json(&Counts { counts, exact });
        return verdict.map(|()| is_written);
    }
    let mut text = String::new();
    let mut empty = Vec::new();
    for (row, erased) in &counts {
        if row.count == 0 && row.exact && !erased {
            empty.push(row.tenant.as_str());
        }
        let note = exactness(row) + if *erased { "\terased" } else { "" };
        let _ = writeln!(text, "{}\t{}{note}", row.tenant, row.count);
    }
    if !print(&text) {
        return Ok(false);
    }
    let meters = MeterHint::new(&service.api, &args.node);
    if let Some(hint) = meters.for_tenants(&empty).await {
        warn(&hint, false);
    }
    verdict.map(|()| true)
}

/// The suffix that marks an inexact count; empty for an exact count.
pub(crate) fn exactness(row: &TenantCount) -> String {
    match (row.exact, &*row.missing_partitions) {
        (true, _) => String::new(),
        (false, []) => "\tnot exact".to_owned(),
        (false, missing) => format!("\tnot exact, without the partitions {missing:?}"),
    }
}

/// Prints the status that a node reports. Returns whether it was written.
///
/// This command is the health check for containers that have no other HTTP client.
///
/// # Errors
/// The node is not healthy or does not answer.
pub(crate) async fn health(args: HealthArgs) -> Result<bool, ClientError> {
    let check = match args.ready {
        None => HealthCheck::Runs,
        Some(None) => HealthCheck::Ready,
        Some(Some(ReadyFor::Writes)) => HealthCheck::ReadyForWrites,
        Some(Some(ReadyFor::Reads)) => HealthCheck::ReadyForReads,
    };
    let status = public_client(&args.node, "")?.health(check).await?;
    Ok(if args.json {
        print_json(&json!({ "status": status }))
    } else {
        print(&format!("{status}\n"))
    })
}

/// What to do about a damaged store.
const AFTER_DAMAGE: &str = "\
Restore the data directory from a backup. A counter of a cluster can also start with an empty one:
it gets everything from the others. Without either, `headcount salvage` makes a new data directory
with everything that can be read.
";

/// What to do about a damaged backup.
const AFTER_DAMAGE_OF_BACKUP: &str = "\
Back up again: that replaces the damaged files. Without the service or another copy,
`headcount salvage` makes a data directory with everything that can be read.
";

/// Examines the stores of a data directory or a backup, recounts every tenant, and prints the
/// damage or the differences. Returns whether there are none and the report was written.
///
/// # Errors
/// The store can't be read.
pub(crate) fn verify(store: &StoreArgs) -> Result<bool, DirError> {
    let is_intact = verify_stores(store)?;
    Ok(match check_dir(&store.dir.data_dir) {
        Ok(note) => note.is_none_or(|note| print(&format!("{note}\n"))) && is_intact,
        Err(misfit) => {
            let _ = print(&format!("{misfit}\n"));
            false
        }
    })
}

fn verify_stores(store: &StoreArgs) -> Result<bool, DirError> {
    let data_dir = &store.dir.data_dir;
    let memory_bytes = store.memory_mb;
    let backup = FoundBackup::at(data_dir)?;
    for warning in backup.iter().flat_map(|backup| &backup.warnings) {
        warn(warning, false);
    }
    let (dirs, count) = match &backup {
        Some(backup) => (
            backup.stores.clone(),
            backup.partitioning.map(Partitioning::count),
        ),
        None => stores_in(data_dir)?,
    };
    let Some(count) = count else {
        return Ok(verify_store(data_dir, backup.as_ref(), memory_bytes)?.is_some());
    };
    let mut found = Vec::new();
    for dir in &dirs {
        let _ = print(&format!(
            "{}: ",
            dir.file_name().unwrap_or_default().display()
        ));
        match verify_store(dir, backup.as_ref(), memory_bytes) {
            Ok(intact) => found.extend(intact),
            Err(error) => drop(print(&format!("{error}\n"))),
        }
    }
    let items = counted(found.iter().map(|part| part.items).sum::<u64>(), "item");
    let checksum = found
        .iter()
        .map(|part| part.checksum)
        .fold(0, u64::wrapping_add);
    let readings =
        crate::cli::admin::backup::and_readings(found.iter().map(|part| part.reading_ids).sum());
    let intact = found.len();
    let total = format!(
        "{intact} of {count} partitions are here and intact: {items}{readings}, checksum \
         {checksum:016x}\n"
    );
    if let Some(warning) = unfinished_expiry(&found) {
        warn(&warning, false);
    }
    Ok(print(&total) && intact == dirs.len())
}

/// A warning if the partitions have different expiry horizons. Queries are still correct in that
/// state, but the text of expired readings remains on disk.
fn unfinished_expiry(partitions: &[Recount]) -> Option<String> {
    let horizons = || partitions.iter().map(|part| part.horizon);
    let greatest = horizons().max()?;
    horizons().any(|horizon| horizon < greatest).then(|| {
        format!(
            "an expiry has reached only some partitions; the service completes it when it starts. \
             Then remove the readings from disk with `headcount expire --before {}`",
            UtcTime(greatest.ms())
        )
    })
}

/// Verifies one store. Returns its recount if nothing is wrong and the report was written.
fn verify_store(
    dir: &Path,
    backup: Option<&FoundBackup>,
    memory_bytes: usize,
) -> Result<Option<Recount>, DirError> {
    let (verified, remedy) = match backup {
        Some(_) => (
            FoundBackup::verify(dir, memory_bytes)?,
            AFTER_DAMAGE_OF_BACKUP,
        ),
        None => (repair::verify(dir, memory_bytes)?, AFTER_DAMAGE),
    };
    let report = match verified {
        Ok(report) => report,
        Err(damage) => {
            let _ = print(&format!("{damage}{remedy}"));
            // The size of that loss is unknown, so the report is not the whole result.
            let unknown = damage.journal_damage;
            return unknown.map_or(Ok(None), |error| Err(error.into()));
        }
    };
    let mut text = String::new();
    for difference in &report.differences {
        let name = &difference.tenant;
        let stored = difference.stored;
        let recounted = difference.recounted;
        let _ = writeln!(text, "{name}\tcount {stored}\trecounted {recounted}");
    }
    let verdict = match report.differences.len() {
        0 if report.misplaced > 0 => counted_as(
            report.misplaced,
            "belongs to another partition",
            "belong to other partitions",
        ),
        0 if report.orphans > 0 => format!(
            "{}; `headcount salvage` restores these, and a counter of a \
             cluster can start with an empty data directory",
            orphans(&report)
        ),
        0 if report.is_ledger_wrong => "the totals differ from the events or readings; `headcount \
             salvage` derives them again, and a counter of a cluster can start with an empty data \
             directory"
            .to_owned(),
        0 => "all counts agree".to_owned(),
        differing => counted_as(differing, "differs", "differ"),
    };
    let _ = writeln!(
        text,
        "{}, {}: {verdict}",
        counted(report.tenants, "tenant"),
        counted(report.items, "item")
    );
    text.push_str(&readings_and_deletions(&report));
    Ok((print(&text) && report.is_right()).then_some(report))
}

/// Says how many events or voids refer to an item that the store lacks.
fn orphans(report: &Recount) -> String {
    let (singular, plural) = match report.voids {
        0 => ("event lacks its item", "events lack their items"),
        _ => (
            "event or void lacks its item",
            "events or voids lack their items",
        ),
    };
    counted_as(report.orphans, singular, plural)
}

/// The lines about a store's readings and deletions.
fn readings_and_deletions(report: &Recount) -> String {
    let mut text = String::new();
    if report.reading_ids > 0 {
        let _ = writeln!(text, "Readings: {}.", counted(report.reading_ids, "id"));
    }
    if report.voids > 0 || report.marks > 0 {
        let voids = counted(report.voids, "voided id");
        let marks = counted(report.marks, "erased tenant");
        let _ = writeln!(text, "Not counted: {voids}, {marks}.");
    }
    text + &crate::cli::admin::backup::horizon_line(report.horizon)
}

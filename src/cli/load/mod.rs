//! `headcount load`: posts the items of files until all of them are durable.
//!
//! Invariant: it succeeds only if every item was acknowledged, and posts no row of a file until all
//! files have passed their checks. Whatever the outcome, the summary accounts for every row that
//! was read, and it is safe to run again.

mod agreement;
mod amounts;
mod args;
mod batch;
mod checks;
mod cutter;
mod dated_totals;
mod expired;
mod files;
mod held;
mod input;
mod misses;
mod overlaps;
mod poster;
mod repeats;
mod report;
mod sorting;
mod source;
mod spellings;
mod step;
mod summary;
mod voids;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use self::amounts::LoadAmounts;
pub(crate) use self::args::LoadArgs;
use self::batch::SourceBatch;
use self::expired::ExpiredRows;
use self::files::SourceError;
use self::held::{HeldBatches, Message};
use self::misses::{Compared, Sample, correct_it};
use self::poster::Poster;
use self::report::LoadReport;
use self::source::read_files;
use self::summary::{LoadTotals, Summary};
pub(super) use self::voids::Check;
use self::voids::{Voiding, void_all};
use super::client::connect::connect;
use super::output::print::{print, print_json};
use super::void_check::CheckError;
use crate::node::signals::StopSignals;
use headcount_client::command::{RetryLimits, ServiceClient};
use headcount_client::{ClientError, PublicClient};
use headcount_import::{FileReadError, ImportOptions};
use headcount_model::PostKind;
use headcount_model::plural::agree;

/// Maximum number of batches read ahead of those in flight.
const READ_AHEAD: usize = 4;
const COMPARISON_CANCELLED: &str = "a signal cancelled the comparison of the acknowledged rows \
    with the service; to compare them, run the command again";
/// How long posting goes on after a signal; `docker stop` kills after ten seconds.
const GRACE_MAX: Duration = Duration::from_secs(8);
/// How long a stopped reader is awaited. One that opens a named pipe may never return.
const READER_END_MAX: Duration = Duration::from_secs(1);

const CHANGED_ROWS: &str = "with --id-from-row, --revision corrects only rows whose cells \
    are unchanged, as after a wrong flag. A changed row has a new id and counts beside the old \
    one: void that with headcount void --readings --id-from-row, which cannot be undone";

/// The reason why not every item was loaded.
#[derive(Debug, Error)]
pub(crate) enum LoadError {
    /// The flags contradict each other.
    #[error("{0}")]
    Flags(String),
    /// A file can't be read, or is refused. Only a pipe's items before the fault are loaded.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The thread that reads the files could not be started, or panicked.
    #[error("the thread that reads the files failed: {0}")]
    Thread(std::io::Error),
    /// Signals can't be received.
    #[error("signals can't be received: {0}")]
    Signals(std::io::Error),
    /// The coordinator can't be used.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A batch was rejected; other batches may be loaded.
    #[error("{file}, lines {first_line} to {last_line}: {error}")]
    Batch {
        /// The file.
        file: String,
        /// Line of the first rejected item, from 1.
        first_line: u64,
        /// Line of the last one.
        last_line: u64,
        /// The error from the coordinator.
        error: Box<ClientError>,
    },
    /// All files were read, and all items were loaded except the rejected ones, which were
    /// reported.
    #[error("{0} {words} rejected", words = agree(*.0, "item was", "items were"))]
    Skipped(u64),
    /// All readings were acknowledged, but some lose against stored ones, or replace them by
    /// chance. The text has the remedy.
    #[error("{0}")]
    Conflicts(String),
    /// A void was refused before anything was posted.
    #[error(transparent)]
    Void(CheckError),
    /// The rows can't be kept or sorted while they are checked.
    #[error("a temporary file can't be used ({0}); set TMPDIR to a folder with free space")]
    Temporary(std::io::Error),
    /// The signal with this number arrived.
    #[error("stopped by signal {0}; running the command again with the same input is safe")]
    Signal(u8),
}

/// Whether all files were read and posted completely.
fn is_complete(outcome: &Result<(), LoadError>) -> bool {
    matches!(
        outcome,
        Ok(()) | Err(LoadError::Skipped(_) | LoadError::Conflicts(_))
    )
}

impl LoadError {
    /// The exit status; for a signal, the one that a shell gives a process that it killed.
    pub(crate) fn exit_status(&self) -> u8 {
        match self {
            Self::Signal(number) => 128 + number,
            Self::Flags(_) => 2,
            _ => 1,
        }
    }
}

/// What the reading thread and the posting task share.
struct Load {
    args: LoadArgs,
    options: ImportOptions,
    /// The route of the latest row, which may be a reading although no flag says so.
    target: Mutex<PostKind>,
    check: Check,
    voiding: Voiding,
    totals: LoadTotals,
    amounts: Mutex<LoadAmounts>,
    sample: Mutex<Sample>,
    compared: Mutex<Compared>,
    expired: ExpiredRows,
    /// The least and the greatest revision that was read.
    revisions: Mutex<Option<[u64; 2]>>,
    report: LoadReport,
    /// Tells the reader to end.
    stop: AtomicBool,
    /// The first reason why the posting did not reach the end.
    failure: Mutex<Option<LoadError>>,
}

impl Load {
    fn new(args: &LoadArgs, target: PostKind, check: Check) -> Result<Self, LoadError> {
        let options = args.options(target);
        let readings = options.readings.as_ref();
        (readings.map_or(Ok(()), |readings| readings.check())).map_err(LoadError::Flags)?;
        Ok(Self {
            args: args.clone(),
            amounts: Mutex::new(LoadAmounts::new(readings)),
            sample: Mutex::default(),
            compared: Mutex::default(),
            expired: ExpiredRows::default(),
            revisions: Mutex::default(),
            options,
            target: Mutex::new(target),
            check,
            voiding: Voiding::default(),
            totals: LoadTotals::default(),
            report: LoadReport::new(args),
            stop: AtomicBool::new(false),
            failure: Mutex::default(),
        })
    }

    fn is_void(&self) -> bool {
        self.options.for_void
    }

    /// Fails once the reader is told to end.
    fn check_stop(&self) -> Result<(), FileReadError> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(FileReadError::Stopped);
        }
        Ok(())
    }

    fn fail(&self, error: LoadError) {
        self.stop.store(true, Ordering::Relaxed);
        self.failure.lock().get_or_insert(error);
    }
}

/// Loads files. Prints progress on a terminal, and a summary at the end.
///
/// # Errors
/// Not every item was acknowledged. Load the same files again once the cause is fixed.
pub(crate) async fn load(args: &LoadArgs) -> Result<(), LoadError> {
    let target = if args.has_values() {
        PostKind::Readings
    } else if args.time_column.is_some() {
        PostKind::Events
    } else {
        PostKind::Items
    };
    post_files(args, target, Check::Unchecked).await
}

/// Does the same as [`load`], for any kind of row. Only voids have a `check`.
pub(super) async fn post_files(
    args: &LoadArgs,
    target: PostKind,
    check: Check,
) -> Result<(), LoadError> {
    let load = Arc::new(Load::new(args, target, check)?);
    let told = Arc::clone(&load);
    let retry = RetryLimits::of(args.retry_for_s);
    let service = (!args.dry_run || check == Check::LookUp)
        .then(|| {
            connect(&args.node, &args.key, retry, move |text| {
                told.report.note(text)
            })
        })
        .transpose()?;
    let is_revised = args.revision.is_some() || args.revision_column.is_some();
    if target == PostKind::Readings && args.id_from_row && is_revised {
        load.report.caution(CHANGED_ROWS);
    }
    let mut signals = StopSignals::claim().map_err(LoadError::Signals)?;
    let started = Instant::now();
    let (batches, reading) = start_reading(Arc::clone(&load))?;
    tokio::select! {
        () = consume(&load, service.clone(), batches) => {}
        () = interrupted(&load, &mut signals) => {}
    }
    let read = match timeout(READER_END_MAX, reading).await {
        Ok(Ok(read)) => read.map_err(LoadError::from),
        _ => Err(LoadError::Thread(std::io::Error::other(
            "it ended unexpectedly",
        ))),
    };
    let failure = load.failure.lock().take();
    if let (Some(_), Err(LoadError::Source(also))) = (&failure, &read)
        && matches!(also.error, FileReadError::Line(..))
    {
        load.report.error(&also.to_string());
    }
    let outcome = failure.map_or(read, Err);
    let mut outcome = match load.totals.refused.get() {
        0 => outcome,
        refused => outcome.and(Err(LoadError::Skipped(refused))),
    };
    load.report.finish();
    let elapsed = started.elapsed();
    if *load.target.lock() == PostKind::Readings {
        if let Some(service) = &service {
            compare(&load, &service.api, &outcome, &mut signals).await;
        }
        outcome = judge_readings(&load, outcome);
    }
    let summary = Summary::new(&load, elapsed, &outcome);
    // The items are loaded even if the summary can't be written.
    let _ = if args.json {
        print_json(&summary)
    } else {
        print(&summary.text())
    };
    outcome
}

/// Looks up a sample of the readings, unless the responses cover them all. Responses never report a
/// differing time, and a cluster's responses report no misses. A signal cancels the lookups.
async fn compare(
    load: &Load,
    client: &PublicClient,
    outcome: &Result<(), LoadError>,
    signals: &mut StopSignals,
) {
    let accepted = load.totals.accepted.get();
    let rivals = load.amounts.lock().rivals();
    let reported = *load.compared.lock();
    let mut compared = reported.without(rivals);
    if is_complete(outcome) {
        // The load's own rows may explain the conflicts. Only a sample can tell.
        let is_unclear = reported.has_conflicts() && !compared.has_conflicts();
        let needs_sample = is_unclear || accepted > load.totals.new.get() + compared.found();
        let sample = needs_sample.then(|| std::mem::take(&mut *load.sample.lock()));
        let sampled = async {
            load.expired.check(client, &load.totals).await;
            let sample = sample?.retained(load.expired.horizon(client).await.unwrap_or_default());
            Some(sample?.compare(&load.args).await)
        };
        tokio::select! {
            sampled = sampled => {
                if let Some(sampled) = sampled
                    && sampled.tells_more_than(compared, accepted)
                {
                    compared = sampled;
                }
            }
            _ = signals.recv() => load.report.caution(COMPARISON_CANCELLED),
        }
    }
    compared.expired = load.expired.count(accepted);
    *load.compared.lock() = compared;
}

/// Prints the warnings about readings, and fails a load whose readings conflict with the service's.
fn judge_readings(load: &Load, outcome: Result<(), LoadError>) -> Result<(), LoadError> {
    let is_posted = load.totals.accepted.get() > 0;
    let revisions = *load.revisions.lock();
    let revision = revisions.filter(|_| load.args.revision_column.is_none());
    let revision = revision.and_then(|[least, most]| (least == most).then_some(most));
    let compared = *load.compared.lock();
    let conflicts = compared
        .conflicts(revision)
        .filter(|_| !load.args.allow_conflicts);
    let misses = compared.warnings(revision);
    // The error suggests other flags, but reloading the same ids needs a higher revision.
    let is_misread = matches!(outcome, Err(LoadError::Source(_) | LoadError::Skipped(_)));
    let posted = (is_misread && is_posted).then(|| {
        let remedy = correct_it(revision);
        format!("acknowledged rows stay as they were read; if other flags change them, {remedy}")
    });
    for warning in misses.into_iter().chain(posted) {
        load.report.caution(&warning);
    }
    match (outcome, conflicts) {
        (Ok(()), Some(conflicts)) => Err(LoadError::Conflicts(conflicts)),
        (outcome, conflicts) => {
            conflicts.iter().for_each(|text| load.report.error(text));
            outcome
        }
    }
}

/// Stops the reader at the first signal. Ends at the second, or [`GRACE_MAX`] after the first.
async fn interrupted(load: &Load, signals: &mut StopSignals) {
    load.fail(LoadError::Signal(signals.recv().await as u8));
    let _ = timeout(GRACE_MAX, signals.recv()).await;
}

/// Takes the reader's batches. A dry run of a load has no client.
async fn consume(load: &Load, service: Option<ServiceClient>, mut messages: Messages) {
    let Some(service) = service else {
        while messages.recv().await.is_some() {}
        return;
    };
    let Some(held) = HeldBatches::until_checked(load, &mut messages).await else {
        return;
    };
    if load.is_void() {
        return void_all(load, service, held).await;
    }
    let piped = stream::poll_fn(|context| messages.poll_recv(context));
    let piped = piped.filter_map(async |message| match message {
        Message::Batch(batch) => Some(batch),
        Message::Checked => None,
    });
    post_all(
        load,
        service.api,
        stream::iter(held.into_batches(load)).chain(piped),
    )
    .await;
}

/// Posts until the batches end or one fails. Requests in flight are awaited even then, so that the
/// summary knows what counted.
async fn post_all(load: &Load, client: PublicClient, batches: impl Stream<Item = SourceBatch>) {
    let poster = Poster::new(client, load);
    let batches = batches.take_until(poster.failed());
    batches
        .for_each_concurrent(load.args.connections, |batch| poster.post(batch))
        .await;
}

/// Reads the files on a separate thread. Unlike a thread of the runtime, it does not delay the end
/// of the process.
fn start_reading(load: Arc<Load>) -> Result<(Messages, ReaderOutcome), LoadError> {
    let (sender, receiver) = mpsc::channel(READ_AHEAD);
    let (ended, reading) = oneshot::channel();
    std::thread::Builder::new()
        .name("reader".to_owned())
        .spawn(move || {
            let read = read_files(&load, &sender);
            // Fails if the load has ended already.
            let _ = ended.send(read);
        })
        .map_err(LoadError::Thread)?;
    Ok((receiver, reading))
}

type Messages = mpsc::Receiver<Message>;
type ReaderOutcome = oneshot::Receiver<Result<(), SourceError>>;

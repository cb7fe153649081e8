//! A run of `headcount close`: checks the folder, finds what differs, and writes the closing.
//!
//! Invariant: tenants are closed in parallel, and written in the order of their names.

#![expect(
    clippy::disallowed_methods,
    reason = "a run waits for all tasks that it starts"
)]

use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::accounts::{self, Accounts};
use crate::error::{Error, LOSSES_MAX};
use crate::folder::{self, Closing, ENTRIES, Unfinished};
use crate::manifest::Manifest;
use crate::plan::{Plan, Request};
use crate::service::{PARALLEL_MAX, Service};
use crate::survey::{Survey, Work};
use crate::tenant::{Outcome, Run, Tenant};

/// The tenants that may be finished while a large one before them is not.
const AHEAD_MAX: usize = 64;

/// How to close.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The folder of the books.
    pub folder: PathBuf,
    /// The coordinator.
    pub url: String,
    /// The API key, or nothing.
    pub key: String,
    /// How long a request is retried.
    pub retry_for: Duration,
    /// What to close.
    pub request: Request,
    /// Whether to list all earlier periods, also those whose totals are as billed.
    pub recheck: bool,
    /// Whether to go on if the service has lost data.
    pub refund_missing: bool,
    /// Whether the closing is made in a temporary folder, and deleted when it is dropped.
    pub dry_run: bool,
}

/// What a run tells while it works.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Event<'a> {
    /// What it does now.
    Stage(&'a str),
    /// So many more entries are read.
    Listed(usize),
    /// Something is probably not as it was meant.
    Warning(&'a str),
}

type Tell = Arc<dyn Fn(Event<'_>) + Send + Sync>;

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

fn plan(options: &Options) -> Result<(Vec<Closing>, Plan), Error> {
    let closings = folder::read(&options.folder)?;
    let manifests = Vec::from_iter(closings.iter().map(|it| &it.manifest));
    let plan = options.request.plan(&manifests, Timestamp::now());
    Ok((closings, plan.map_err(Error::Flags)?))
}

/// Closes a period, or returns the closing that has its end already.
///
/// # Errors
/// [`Error`]. Nothing is closed then.
pub async fn close(
    options: &Options,
    tell: impl Fn(Event<'_>) + Send + Sync + 'static,
) -> Result<Closing, Error> {
    let tell: Tell = Arc::new(tell);
    let (mut closings, mut planned) = plan(options)?;
    let mut _lock = None;
    if matches!(planned, Plan::New(_)) && !options.dry_run {
        _lock = Some(folder::lock(&options.folder)?);
        // Another run may have ended since.
        (closings, planned) = plan(options)?;
    }
    tell(Event::Stage("checking the books"));
    let verified = stream::iter(closings).map(|it| blocking(|| it.verify().map(|()| it)));
    let mut closings: Vec<_> = verified.buffered(PARALLEL_MAX).try_collect().await?;
    match planned {
        Plan::New(manifest) => close_new(options, &closings, *manifest, &tell).await,
        Plan::Repeat(number) => {
            let closing = closings.swap_remove(number);
            let is_ignored = options.request.asks_beyond(&closing.manifest.period);
            if is_ignored || options.recheck || options.refund_missing {
                let why = "this period is closed already, so --meter, --by, --recheck and \
                           --refund-missing change nothing";
                tell(Event::Warning(why));
            }
            Ok(closing)
        }
    }
}

async fn close_new(
    options: &Options,
    closings: &[Closing],
    mut manifest: Manifest,
    tell: &Tell,
) -> Result<Closing, Error> {
    manifest.previous = closings.last().map(|it| it.hash.clone());
    let service = Service::new(&options.url, &options.key, options.retry_for)?;
    let manifests = closings.iter().map(|it| &it.manifest).chain([&manifest]);
    let periods = Vec::from_iter(manifests.map(|it| it.period.clone()));
    let accounts = accounts::read(closings)?;
    tell(Event::Stage("comparing totals"));
    let survey = Survey::read(&service, &manifest.tenants, &periods).await?;
    let warn = |text: &str| tell(Event::Warning(text));
    (survey.check_meters(&service, &manifest.tenants, &periods, warn)).await?;
    let work = survey.work(&accounts, periods.len(), options.recheck);
    let folder: Option<&Path> = (!options.dry_run).then_some(&options.folder);
    let mut unfinished = Unfinished::begin(folder)?;
    let on_page = Arc::clone(tell);
    let run = Run {
        service,
        runtime: Handle::current(),
        periods,
        entry_files: closings.iter().map(|it| it.dir.join(ENTRIES)).collect(),
        scratch: unfinished.dir().to_owned(),
        refund_missing: options.refund_missing,
        on_page: Box::new(move |entries| on_page(Event::Listed(entries))),
        is_stopped: AtomicBool::new(false),
    };
    let (mut losses, mut left) = (Vec::new(), work.len());
    let keep = |tenant: String, outcome| {
        left -= 1;
        tell(Event::Stage(&format!("{left} tenants to go")));
        match outcome {
            Outcome::Drafted {
                draft,
                is_busy,
                has_losses,
            } => {
                unfinished.add(*draft)?;
                manifest.missing.extend(has_losses.then(|| tenant.clone()));
                manifest.busy.extend(is_busy.then_some(tenant));
            }
            Outcome::Erased => manifest.erased.push(tenant),
            Outcome::Lost(remedies) => losses.extend(remedies),
            Outcome::Stopped => {}
        }
        match losses.len() < LOSSES_MAX {
            true => Ok(()),
            false => Err(Error::Lost(std::mem::take(&mut losses))),
        }
    };
    close_tenants(Arc::new(run), accounts, work, keep).await?;
    match losses.is_empty() {
        true => unfinished.finish(manifest),
        false => Err(Error::Lost(losses)),
    }
}

/// Gives each outcome to `keep`, in the order of the tenants, until either fails.
async fn close_tenants(
    run: Arc<Run>,
    mut accounts: Accounts,
    work: Work,
    mut keep: impl FnMut(String, Outcome) -> Result<(), Error>,
) -> Result<(), Error> {
    let turns = &Semaphore::new(PARALLEL_MAX);
    let work = stream::iter(work).take_while(|_| ready(!run.is_stopped.load(Ordering::Relaxed)));
    let outcomes = work.map(|(name, periods)| {
        let (run, account) = (Arc::clone(&run), accounts.remove(&name).unwrap_or_default());
        async move {
            let _turn = turns.acquire().await;
            blocking(move || {
                let tenant = Tenant {
                    run: &run,
                    name: &name,
                    account: &account,
                };
                tenant.close(periods).map(|outcome| (name, outcome))
            })
            .await
        }
    });
    let (mut outcomes, mut kept) = (outcomes.buffered(AHEAD_MAX), Ok(()));
    while let Some(closed) = outcomes.next().await {
        kept = kept.and_then(|()| closed.and_then(|(name, outcome)| keep(name, outcome)));
        run.is_stopped.store(kept.is_err(), Ordering::Relaxed);
    }
    kept
}

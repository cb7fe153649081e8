//! A run of `headcount close`: checks the folder, finds what differs, and writes the closing.
//!
//! Invariant: tenants are closed in parallel, and written in the order of their names.

#![expect(
    clippy::disallowed_methods,
    reason = "a run waits for all tasks that it starts"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::command::ServiceClient;
use headcount_model::Aggregate;
use headcount_model::plural::counted;
use jiff::Timestamp;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore};

use crate::bill::accounts::{self, Account, Accounts, Balances};
use crate::checks::omissions::Omissions;
use crate::checks::{meter_checks, neighbours, unbilled};
use crate::compare::first_pages::FirstPages;
use crate::compare::run::{ComparisonOutcome, ComparisonRun, Tenant};
use crate::compare::survey::{DigestSurvey, Task};
use crate::error::{At, Error, LOSSES_MAX, NO_BILLED_METER};
use crate::folder::{self, Closing, Unfinished};
use crate::format::manifest::{ClosingManifest, FolderTenants};
use crate::names::ClosingNames;
use crate::reads::{self, MeasureQuestion, PARALLEL_MAX};
use crate::schedule::expiry;
use crate::schedule::periods::Periods;
use crate::schedule::plan::{ClosingPlan, Request};

/// How many tenants may be buffered while an earlier, large tenant is still being closed.
const AHEAD_MAX: usize = 64;
/// How often a run starts again because the horizon has risen.
const RESTARTS_MAX: usize = 3;

/// The options of [`close`].
#[derive(Debug, Clone, Default)]
pub struct CloseOptions {
    /// The folder of the books.
    pub folder: PathBuf,
    /// What to close.
    pub request: Request,
    /// Whether to list all open periods, even if their digests match the books.
    pub recheck: bool,
    /// Whether to continue if the service has lost data.
    pub refund_missing: bool,
    /// Whether the closing is made in a temporary folder, and deleted when it is dropped.
    pub dry_run: bool,
}

/// A progress report or warning from a run.
#[derive(Debug, Clone, Copy)]
pub enum ClosingEvent<'a> {
    /// Describes the current stage.
    Stage(&'a str),
    /// This many more entries have been read.
    Listed(usize),
    /// A likely mistake that does not stop the run.
    Warning(&'a str),
}

type OnEvent = Arc<dyn Fn(ClosingEvent<'_>) + Send + Sync>;

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let ended = tokio::task::spawn_blocking(work).await;
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

fn plan(options: &CloseOptions) -> Result<(Vec<Closing>, ClosingPlan), Error> {
    let closings = folder::read(&options.folder)?;
    let manifests = Vec::from_iter(closings.iter().map(|closing| &closing.manifest));
    let plan = options.request.plan(&manifests, Timestamp::now());
    Ok((closings, plan.map_err(Error::Flags)?))
}

/// Closes a period. If a closing with the same end already exists, returns that closing.
///
/// # Errors
/// [`Error`]. Nothing is closed then.
pub async fn close(
    service: &ServiceClient,
    options: &CloseOptions,
    on_event: impl Fn(ClosingEvent<'_>) + Send + Sync + 'static,
) -> Result<Closing, Error> {
    let on_event: OnEvent = Arc::new(on_event);
    let (mut closings, mut planned) = plan(options)?;
    let mut _lock = None;
    if matches!(planned, ClosingPlan::New(_)) && !options.dry_run {
        _lock = Some(folder::lock(&options.folder)?);
        // Another run may have finished before the lock was taken.
        (closings, planned) = plan(options)?;
    }
    on_event(ClosingEvent::Stage("checking the books"));
    let last = closings.last().map(|closing| closing.manifest.clone());
    let verified = stream::iter(closings).map(|closing| {
        let is_final = last
            .as_ref()
            .is_some_and(|last| last.is_final(&closing.manifest.period.to));
        blocking(move || closing.verify(is_final).map(|()| closing))
    });
    let mut closings: Vec<_> = verified.buffered(PARALLEL_MAX).try_collect().await?;
    let previous = match planned {
        ClosingPlan::New(_) => last,
        ClosingPlan::Repeat(number) => closings[..number].last().map(|it| it.manifest.clone()),
    };
    let mut closing = match planned {
        ClosingPlan::New(manifest) => {
            close_new(options, service, closings, *manifest, &on_event).await?
        }
        ClosingPlan::Repeat(number) => {
            if options.recheck || options.refund_missing {
                let why = "this period is closed already, so --recheck and --refund-missing change \
                           nothing";
                on_event(ClosingEvent::Warning(why));
            }
            closings.swap_remove(number)
        }
    };
    if let Some(previous) = previous {
        let charges = closing.manifest.period.meters.iter();
        closing.added = charges
            .filter(|it| !previous.period.bills(it))
            .cloned()
            .collect();
    }
    Ok(closing)
}

/// Reads the service's digests and meters, and refuses to miss usage or to bill it twice.
async fn survey(
    service: &ServiceClient,
    new: &ClosingManifest,
    periods: &Periods,
    options: &CloseOptions,
    horizon: Option<Timestamp>,
    on_event: &OnEvent,
) -> Result<(DigestSurvey, ClosingNames), Error> {
    let overlaps = neighbours::check(&options.folder, new, periods.open())?;
    on_event(ClosingEvent::Stage("comparing digests"));
    let survey = DigestSurvey::read(service, &new.tenants, periods).await?;
    // The survey has shown that the key may read at all.
    if let Some(meter) = periods.meters().next() {
        let question = MeasureQuestion {
            meter,
            measure: Aggregate::Count,
            span: [&new.period.from, &new.period.to],
        };
        reads::check_key(service, &new.tenants, question).await?;
    }
    let since = horizon.unwrap_or(Timestamp::UNIX_EPOCH);
    let mut names = ClosingNames::read(service, &new.tenants, since).await?;
    unbilled::divide_if_crowded(service, new, &mut names).await?;
    for meter in periods.meters() {
        names.confirm(service, meter).await?;
    }
    let doubts = meter_checks::check_meters(service, new, periods, &names).await?;
    unbilled::check(service, new, periods, &names).await?;
    meter_checks::check_dimensions(service, new, &names).await?;
    for warning in doubts.iter().chain(&overlaps) {
        on_event(ClosingEvent::Warning(warning));
    }
    Ok((survey, names))
}

/// If the service has none of the billed meters, returns the tenants whose usage it should have.
/// Only final periods matter: missing usage of an open period is a loss, or gets refunded.
fn vanished(names: &ClosingNames, periods: &Periods, balances: &Balances) -> BTreeSet<String> {
    if periods.meters().any(|meter| names.has_meter(meter)) {
        return BTreeSet::new();
    }
    let billed = balances
        .iter()
        .filter(|(_, balance)| balance.has_final_usage());
    billed.map(|(tenant, _)| tenant.clone()).collect()
}

/// Collects the outcomes of the tenants.
struct Collector<'a> {
    manifest: ClosingManifest,
    unfinished: Unfinished,
    /// Whether a period that is read becomes final, so that no later closing can complete it.
    is_last_read: bool,
    losses: Vec<String>,
    omissions: Omissions,
    /// The result of [`vanished`], without the tenants that have turned out to be erased.
    vanished: BTreeSet<String>,
    tenants_left: usize,
    on_event: &'a OnEvent,
}

impl Collector<'_> {
    fn report_progress(&self) {
        let stage = format!("{} to go", counted(self.tenants_left, "tenant"));
        (self.on_event)(ClosingEvent::Stage(&stage));
    }

    fn add(&mut self, tenant: String, outcome: ComparisonOutcome) -> Result<(), Error> {
        self.tenants_left -= 1;
        self.report_progress();
        match outcome {
            ComparisonOutcome::Drafted { is_busy: true, .. } if self.is_last_read => {
                return Err(Error::Busy(tenant));
            }
            ComparisonOutcome::Drafted {
                draft,
                is_busy,
                has_losses,
                has_unbilled,
            } => {
                self.omissions.add_draft(&tenant, &draft);
                self.unfinished.add(*draft)?;
                if has_unbilled {
                    (self.on_event)(ClosingEvent::Warning(&format!(
                        "the tenant {tenant:?} was reopened, and has usage in the periods that \
                         its erasure made final. Readings that were not billed before the erasure \
                         stay unbilled; a second folder can close a period that was missed"
                    )));
                }
                self.manifest
                    .missing
                    .extend(has_losses.then(|| tenant.clone()));
                self.manifest.busy.extend(is_busy.then_some(tenant));
            }
            ComparisonOutcome::Erased => {
                self.omissions.forget(&tenant);
                self.vanished.remove(&tenant);
                self.manifest.erased.push(tenant);
            }
            ComparisonOutcome::Lost(remedies) => self.losses.extend(remedies),
            ComparisonOutcome::Stopped => {}
        }
        if self.losses.len() >= LOSSES_MAX {
            return Err(Error::Lost(std::mem::take(&mut self.losses)));
        }
        Ok(())
    }

    fn finish(self, refund_missing: bool) -> Result<Closing, Error> {
        if !self.losses.is_empty() {
            return Err(Error::Lost(self.losses));
        } else if !self.vanished.is_empty() {
            if !refund_missing {
                return Err(Error::NoBilledMeter);
            }
            (self.on_event)(ClosingEvent::Warning(&format!(
                "{NO_BILLED_METER}; check --url"
            )));
        }
        for warning in self.omissions.warnings() {
            (self.on_event)(ClosingEvent::Warning(&warning));
        }
        self.unfinished.finish(self.manifest)
    }
}

/// Writes a new closing, and starts again if a period expires meanwhile.
async fn close_new(
    options: &CloseOptions,
    service: &ServiceClient,
    closings: Vec<Closing>,
    mut manifest: ClosingManifest,
    on_event: &OnEvent,
) -> Result<Closing, Error> {
    manifest.previous = closings.last().map(|closing| closing.hash.clone());
    manifest.service = service.retried(|| service.api.service_id()).await?;
    let closings = Arc::from(closings);
    let mut horizon = reads::horizon(service).await?;
    let mut restarts = 0;
    loop {
        match close_once(
            options,
            service,
            &closings,
            manifest.clone(),
            horizon,
            on_event,
        )
        .await
        {
            Err(error) if error.reported_horizon() > horizon && restarts < RESTARTS_MAX => {
                horizon = error.reported_horizon();
                restarts += 1;
            }
            result => return result,
        }
    }
}

async fn close_once(
    options: &CloseOptions,
    service: &ServiceClient,
    closings: &Arc<[Closing]>,
    manifest: ClosingManifest,
    horizon: Option<Timestamp>,
    on_event: &OnEvent,
) -> Result<Closing, Error> {
    let closed = Vec::from_iter(closings.iter().map(|closing| &closing.manifest));
    let mut periods = Periods::new(&closed, &manifest.period);
    if let Some(horizon) = horizon
        && let Some(warning) = expiry::skip_expired(&mut periods, &manifest, horizon)?
    {
        on_event(ClosingEvent::Warning(&warning));
    }
    let folder = options.folder.as_path();
    let (survey, names) = survey(service, &manifest, &periods, options, horizon, on_event).await?;
    on_event(ClosingEvent::Stage("reading the books"));
    let mut unfinished = Unfinished::begin((!options.dry_run).then_some(folder))?;
    let indexes = unfinished.earlier_indexes(closings)?;
    let scratch = unfinished.dir().to_owned();
    let mut omissions = Omissions::new(&periods);
    let balances = accounts::balances(&closed, &indexes, &periods, |record| {
        omissions.add_record(record);
    })?;
    let mut vanished = vanished(&names, &periods, &balances);
    // The service of the previous closing is no wrong `--url`, so that usage was voided.
    if manifest.service.is_some()
        && closed
            .last()
            .is_some_and(|last| last.service == manifest.service)
    {
        vanished.clear();
    }
    let tasks = survey.tasks(balances, &periods.open, options.recheck);
    let indexes = if tasks.is_empty() { &[] } else { &indexes[..] };
    let accounts = Accounts::sort(indexes, |tenant| tasks.contains_key(tenant), &scratch)?;
    let prefix = match &manifest.tenants {
        FolderTenants::Prefix(prefix) if tasks.len() > 1 => Some(prefix.clone()),
        FolderTenants::Prefix(_) | FolderTenants::Tenant(_) => None,
    };
    let mut collector = Collector {
        is_last_read: manifest.is_final(&periods[periods.open.start].to),
        manifest,
        unfinished,
        losses: Vec::new(),
        omissions,
        vanished,
        tenants_left: tasks.len(),
        on_event,
    };
    let on_page = Arc::clone(on_event);
    let run = ComparisonRun {
        service: service.clone(),
        runtime: Handle::current(),
        prefix,
        periods,
        closings: Arc::clone(closings),
        scratch,
        recheck: options.recheck,
        refund_missing: options.refund_missing,
        on_page: Box::new(move |entries| on_page(ClosingEvent::Listed(entries))),
        is_stopped: AtomicBool::new(false),
    };
    close_tenants(Arc::new(run), accounts, tasks, &mut collector).await?;
    collector.finish(options.refund_missing)
}

/// Closes the tenants and passes their outcomes to the collector in name order. Stops at the first
/// error.
async fn close_tenants(
    run: Arc<ComparisonRun>,
    mut accounts: Accounts,
    tasks: BTreeMap<String, Task>,
    collector: &mut Collector<'_>,
) -> Result<(), Error> {
    collector.report_progress();
    let permits = &Semaphore::new(PARALLEL_MAX);
    let tasks = stream::iter(tasks).take_while(|_| ready(!run.is_stopped.load(Ordering::Relaxed)));
    let first_pages = &Mutex::new(FirstPages::default());
    let tasks = tasks.then(async |(name, task)| {
        let first_page = first_pages.lock().await.take(&run, &name, &task).await;
        (name, task, first_page)
    });
    let outcomes = tasks.map(|(name, task, first_page)| {
        let run = Arc::clone(&run);
        let account = accounts.take(&name);
        async move {
            let _permit = permits.acquire().await;
            blocking(move || {
                let account =
                    Account::read(account.at(&run.scratch)?, &task.open).at(&run.scratch)?;
                let tenant = Tenant {
                    run: &run,
                    name: &name,
                    task: &task,
                    account: &account,
                    first_page: first_page.into(),
                };
                tenant.close().map(|outcome| (name, outcome))
            })
            .await
        }
    });
    let mut outcomes = pin!(outcomes.buffered(AHEAD_MAX));
    let mut result = Ok(());
    while let Some(closed) = outcomes.next().await {
        result =
            result.and_then(|()| closed.and_then(|(name, outcome)| collector.add(name, outcome)));
        run.is_stopped.store(result.is_err(), Ordering::Relaxed);
    }
    result
}

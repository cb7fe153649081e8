//! Releases the estimates whose deadlines have passed (docs/internals/spends.md#the-sweep).
//!
//! Invariant: a release loses to every reading of its id. So any coordinator may append one at any
//! time, without the lock, and even after a read that missed the settlement.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::backend::Backend;
use super::turn::SpendError;
use headcount_model::{
    Horizon, ListEntry, ListOf, MeterAnswer, MeterQuestion, Order, Quarter, RESERVED_DIMENSION,
    RESERVING_TENANTS_MAX, ReadingBatch, TenantName, TenantSpan,
};
use headcount_runtime::clock::now_ms;

/// The shortest time between two sweeps.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// A pause lasts this many times as long as the sweep before it, up to [`INTERVAL_MIN`].
const PAUSE_FACTOR: u32 = 10;
/// How often a sweep looks for the estimates that this process has not admitted, at most.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// That interval lasts at least this many times as long as a sweep, up to [`INTERVAL_MAX`].
const INTERVAL_FACTOR: u32 = 100;
const INTERVAL_MAX: Duration = Duration::from_mins(1);
/// How long sweeps may fail without a warning. Each outage of reads or posts fails them too.
const FAILING_QUIETLY_MAX: Duration = Duration::from_mins(10);
/// The size of a page of estimates. A post of its releases is atomic, and needs no parts.
const PAGE_ENTRIES: usize = 1_000;
const PAGE_BYTES: usize = 512 << 10;
/// Stands for no deadline.
const NEVER: u64 = u64::MAX;

/// What a process knows about the earliest deadline of all open estimates, in Unix milliseconds.
#[derive(Default)]
struct Knowledge {
    /// No estimate that the last complete sweep has seen is due before this time; 0 before it.
    swept_ms: u64,
    /// The same for the estimates that were admitted since the running sweep began.
    admitted_ms: Option<u64>,
    /// The tenure in which the last complete sweep began. It missed what other holders admitted.
    tenure: Option<u64>,
}

impl Knowledge {
    fn due_ms(&self, tenure: Option<u64>) -> u64 {
        if tenure.is_some() && tenure != self.tenure {
            0
        } else {
            self.swept_ms.min(self.admitted_ms.unwrap_or(NEVER))
        }
    }
}

/// Decides when to sweep. Its memory does not depend on the number of estimates or tenants.
#[derive(Default)]
pub(super) struct Sweeper {
    known: Mutex<Knowledge>,
    has_earlier_deadline: Notify,
}

impl Sweeper {
    /// Whether an open estimate may be overdue. `tenure` is that of the lock, if this process has
    /// one.
    pub(super) fn is_due(&self, tenure: Option<u64>) -> bool {
        self.known.lock().due_ms(tenure) <= now_ms()
    }

    /// Notes an estimate whose append has ended.
    pub(super) fn note_deadline(&self, release_at_ms: u64) {
        let mut known = self.known.lock();
        if known.admitted_ms.is_none_or(|ms| release_at_ms < ms) {
            known.admitted_ms = Some(release_at_ms);
            self.has_earlier_deadline.notify_one();
        }
    }

    /// Sweeps at once, whenever an estimate is due, and at intervals.
    pub(super) async fn run(&self, backend: &impl Backend, tenure: impl Fn() -> Option<u64>) -> ! {
        let mut quiet_until = None;
        loop {
            let began = Instant::now();
            match self.sweep(backend, tenure()).await {
                Ok(()) => quiet_until = None,
                Err(_) if began < *quiet_until.get_or_insert(began + FAILING_QUIETLY_MAX) => {}
                Err(error) => {
                    tracing::warn!(?error, "overdue estimates cannot be released");
                    quiet_until = None;
                }
            }
            let took = began.elapsed();
            let next = began + (took * INTERVAL_FACTOR).clamp(INTERVAL_MIN, INTERVAL_MAX);
            sleep((took * PAUSE_FACTOR).clamp(PAUSE_MIN, INTERVAL_MIN)).await;
            loop {
                let due_ms = self.known.lock().due_ms(tenure());
                let wait = Duration::from_millis(due_ms.saturating_sub(now_ms()));
                let wait = wait.min(next.saturating_duration_since(Instant::now()));
                if wait.is_zero() {
                    break;
                }
                // A new tenure and a step of the clock wake nobody.
                let _ = timeout(wait.min(PAUSE_MIN), self.has_earlier_deadline.notified()).await;
            }
        }
    }

    async fn sweep(&self, backend: &impl Backend, tenure: Option<u64>) -> Result<(), SpendError> {
        {
            let mut known = self.known.lock();
            known.swept_ms = known.due_ms(tenure);
            known.admitted_ms = None;
        }
        let next_ms = release_overdue(backend, None, TenantSpan::Prefix(String::new())).await?;
        let mut known = self.known.lock();
        known.swept_ms = next_ms;
        known.tenure = tenure;
        Ok(())
    }
}

/// Releases the overdue estimates of some tenants, in the share of `key`. Returns the earliest
/// deadline that remains.
pub(super) async fn release_overdue(
    backend: &impl Backend,
    key: Option<&str>,
    tenants: TenantSpan,
) -> Result<u64, SpendError> {
    let mut pass = Pass {
        backend,
        key,
        next_ms: NEVER,
        failure: None,
    };
    let mut after = None;
    loop {
        let question = MeterQuestion::Reserving(tenants.clone(), after);
        let mut found = pass.ask(question).await?;
        for tenant in &found.reserving {
            match pass.release_of(tenant, found.horizon).await {
                // A tenant that cannot be listed must not keep the later ones from their releases.
                Err(error @ SpendError::Read(_)) => pass.failure = Some(error),
                released => released?,
            }
        }
        if found.reserving.len() < RESERVING_TENANTS_MAX {
            return pass.failure.map_or(Ok(pass.next_ms), Err);
        }
        after = found.reserving.pop_last();
    }
}

/// One pass over the open estimates of some tenants.
struct Pass<'p, B> {
    backend: &'p B,
    key: Option<&'p str>,
    /// The earliest deadline so far that has not passed.
    next_ms: u64,
    /// Why the pass may have missed estimates.
    failure: Option<SpendError>,
}

impl<B: Backend> Pass<'_, B> {
    async fn ask(&mut self, question: MeterQuestion) -> Result<MeterAnswer, SpendError> {
        let read = self.backend.ask(self.key, question).await;
        let read = read.map_err(SpendError::Read)?;
        if !read.exact {
            self.failure = Some(SpendError::Inexact);
        }
        Ok(read.value)
    }

    async fn release_of(
        &mut self,
        tenant: &TenantName,
        horizon: Horizon,
    ) -> Result<(), SpendError> {
        let mut asked = ListOf {
            tenant: tenant.clone(),
            times_ms: horizon.ms()..Quarter::LAST.start_ms(),
            meters: [].into(),
            filter: BTreeMap::from([(RESERVED_DIMENSION.to_owned(), ["true".to_owned()].into())]),
            order: Order::Asc,
            after: None,
            limit: PAGE_ENTRIES,
            bytes_max: PAGE_BYTES,
        };
        let coordinator = self.backend.coordinator();
        loop {
            let of_each = asked.for_each_of(coordinator.parts().len());
            let page = self.ask(MeterQuestion::List(Box::new(of_each))).await?.list;
            let (releases, next_ms) = releases_of(tenant, &page.entries, now_ms());
            self.next_ms = self.next_ms.min(next_ms);
            if !releases.is_empty() {
                let written = coordinator.write_at_once(releases.into()).await;
                written.map_err(SpendError::Write)?;
            }
            asked.after = page.end;
            if asked.after.is_none() {
                return Ok(());
            }
        }
    }
}

/// The releases of the entries that are overdue at `now_ms`, and the earliest other deadline.
fn releases_of(tenant: &TenantName, entries: &[ListEntry], now_ms: u64) -> (ReadingBatch, u64) {
    let mut releases = ReadingBatch::new();
    let mut next_ms = NEVER;
    for entry in entries {
        match entry.version.parts().release_at_ms() {
            Some(deadline_ms) if deadline_ms <= now_ms => {
                releases.add(tenant.tenant(), entry.hash, "", &entry.version.release());
            }
            Some(deadline_ms) => next_ms = next_ms.min(deadline_ms),
            None => {}
        }
    }
    (releases, next_ms)
}

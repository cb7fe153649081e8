//! The queue of pending items, and the calls that wait for its [sender](super::sender).
//!
//! Invariant: at most `max_pending` items are pending, besides settlements. An item leaves the
//! queue only when the service has acknowledged or refused it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, mem};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::concern::Concern;
use super::delivery::{DeliveryOutcome, RefusedItem};
use super::leftovers::{Declined, deliver_leftovers, discard};
use super::spool::Spool;
use super::spool_files::{Shelf, remove_if_empty};
use super::transport::Transport;
use super::types::{Conflict, DeliveryError, DeliveryErrorKind, QueuedItem, QueuedKind};
use super::warnings::log;
use crate::error::ClientError;

/// Upper bound on a valid tenant plus id. This bounds memory; the service checks the rest.
const ITEM_BYTES_MAX: usize = 4 * (256 + 512);

/// The most kept items, and the most conflicts, that an error lists.
const LISTED_MAX: usize = 1_000;

/// The pause between two attempts to deliver the leftovers of earlier clients.
const LEFTOVERS_PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct ClientQueueState {
    items: Vec<QueuedItem>,
    /// The items of the running round.
    in_flight: Arc<Vec<QueuedItem>>,
    /// When the first of `items` was added, or put back.
    pub oldest: Option<Instant>,
    pub is_due: bool,
    pub has_sender: bool,
    added: u64,
    /// The value of `added` when the running round began.
    taken: u64,
    /// The value of `taken` for the last round that left no items.
    settled: u64,
    /// The error of the last round, if that left items.
    pub outage: Option<ClientError>,
    failed_rounds: u64,
    refused: Vec<RefusedItem>,
    conflicts: Vec<Conflict>,
    reports: u64,
    last_report: Option<DeliveryError>,
    /// The files of the default spool that have a copy of the pending items.
    copy: Vec<PathBuf>,
    /// The value of `added`, and the number of pending items, when the copy was written.
    copied: (u64, usize),
}

impl ClientQueueState {
    pub(super) fn pending(&self) -> usize {
        self.in_flight.len() + self.items.len()
    }

    fn entries(&self) -> impl Iterator<Item = &QueuedItem> {
        self.in_flight.iter().chain(&self.items)
    }

    /// Begins a round. The items of a round that was interrupted may count already.
    pub(super) fn take(&mut self) -> Arc<Vec<QueuedItem>> {
        let mut all = Arc::unwrap_or_clone(mem::take(&mut self.in_flight));
        all.iter_mut().for_each(QueuedItem::mark_as_retry);
        all.append(&mut self.items);
        (self.in_flight, self.taken) = (Arc::new(all), self.added);
        (self.oldest, self.is_due) = (None, false);
        Arc::clone(&self.in_flight)
    }

    fn holds(&self, concern: Concern<'_>) -> bool {
        (self.entries()).any(|it| concern.covers(it.tenant(), it.kind() == QueuedKind::Reading))
    }

    fn kept(&self, error: &ClientError) -> DeliveryError {
        let kept = self.entries().take(LISTED_MAX);
        let kept = Vec::from_iter(kept.map(|entry| entry.clone().failed(error.clone())));
        DeliveryError::new(DeliveryErrorKind::Kept, kept)
    }

    fn report(&mut self) -> DeliveryError {
        let refused = mem::take(&mut self.refused);
        self.report_these(refused)
    }

    fn report_these(&mut self, refused: Vec<RefusedItem>) -> DeliveryError {
        self.reports += 1;
        let failures = refused.into_iter().map(RefusedItem::into_failure);
        let error = DeliveryError::returned(Vec::from_iter(failures));
        self.last_report.insert(error).clone()
    }

    fn delete_copy(&mut self) {
        for mut file in self.copy.drain(..) {
            // A file that stays is delivered once more, which is harmless.
            let _ = fs::remove_file(&file);
            file.pop();
            remove_if_empty(&file);
        }
    }
}

pub(super) struct Queue {
    pub transport: Transport,
    pub state: Mutex<ClientQueueState>,
    changed: Notify,
    spool: Spool,
    /// `None` once the default spool has no items of earlier clients.
    leftovers: tokio::sync::Mutex<Option<Declined>>,
    /// Starts a task that delivers the queue.
    spawn_sender: fn(Arc<Self>),
}

impl Queue {
    pub(super) fn new(transport: Transport, spool: Spool, spawn_sender: fn(Arc<Self>)) -> Self {
        Self {
            transport,
            state: Mutex::default(),
            changed: Notify::new(),
            spool,
            leftovers: Some(Declined::new()).into(),
            spawn_sender,
        }
    }

    pub(super) async fn add(self: &Arc<Self>, mut item: QueuedItem) -> Result<(), DeliveryError> {
        let (tenant, id) = item.names();
        if tenant.len() + id.len() > ITEM_BYTES_MAX {
            let why = "a tenant has at most 256 characters, and an id 512".to_owned();
            return Err(DeliveryError::returned([item.invalid(why)]));
        }
        // A loop of `add` must let the sender run on the same thread.
        tokio::task::coop::consume_budget().await;
        while let Some(returned) = self.offer(item)? {
            item = returned;
            if let Err(error) = self.wait_for_sender(|state| self.has_room(state)).await {
                return Err(DeliveryError::returned([item.failed(error)]));
            }
        }
        Ok(())
    }

    /// Returns the item if there is no room.
    fn offer(self: &Arc<Self>, entry: QueuedItem) -> Result<Option<QueuedItem>, DeliveryError> {
        let options = &self.transport.options;
        let mut state = self.state.lock();
        if state.refused.len() >= options.max_pending {
            let error = ClientError::NoAnswer("not sent, after too many failures".to_owned());
            state.refused.push(RefusedItem { entry, error });
            return Err(state.report());
        }
        if !self.has_room(&state) {
            return Ok(Some(entry));
        }
        self.push(state, entry);
        Ok(None)
    }

    /// Adds a settlement, for which there is always room.
    pub(super) fn add_at_once(self: &Arc<Self>, entry: QueuedItem) {
        self.push(self.state.lock(), entry);
    }

    fn push(self: &Arc<Self>, mut state: MutexGuard<'_, ClientQueueState>, entry: QueuedItem) {
        state.items.push(entry);
        state.added += 1;
        state.oldest.get_or_insert_with(Instant::now);
        if state.items.len() == self.transport.options.batch_size {
            self.hurry(&mut state);
        }
        let is_first = state.added == 1;
        self.start_sender(state);
        if is_first {
            self.start_leftovers();
        }
    }

    /// Notes that the sender has ended with its runtime. A call that waits on another starts one.
    pub(super) fn lose_sender(&self) {
        self.state.lock().has_sender = false;
        self.changed.notify_waiters();
    }

    fn start_sender(self: &Arc<Self>, mut state: MutexGuard<'_, ClientQueueState>) {
        if state.pending() > 0 && !mem::replace(&mut state.has_sender, true) {
            // A runtime that is ending drops the sender at once, which locks the state.
            drop(state);
            (self.spawn_sender)(Arc::clone(self));
        }
    }

    fn start_leftovers(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        #[allow(clippy::disallowed_methods, reason = "applications have no supervisor")]
        tokio::spawn(async move {
            while let Some(queue) = weak.upgrade()
                && !queue.deliver_leftovers().await
            {
                drop(queue);
                sleep(LEFTOVERS_PAUSE).await;
            }
        });
    }

    /// Makes one attempt, or joins the running one. Returns whether no leftovers remain.
    async fn deliver_leftovers(&self) -> bool {
        let Ok(mut leftovers) = self.leftovers.try_lock() else {
            return self.leftovers.lock().await.is_none();
        };
        let is_own = |path: &Path| self.state.lock().copy.iter().any(|own| own == path);
        if let Some(declined) = &mut *leftovers
            && deliver_leftovers(&self.transport, &self.spool, declined, is_own).await
        {
            *leftovers = None;
        }
        leftovers.is_none()
    }

    /// Waits until everything added so far has settled, and leaves the failures to a flush.
    async fn settled(self: &Arc<Self>) -> Result<(), ClientError> {
        let added = self.state.lock().added;
        self.wait_for_sender(|state| state.settled >= added).await
    }

    /// Like [`Self::settled`], but waits only if a reading of `tenant` is pending.
    pub(super) async fn settled_for(self: &Arc<Self>, tenant: &str) -> Result<(), ClientError> {
        if self.state.lock().holds(Concern::Readings(tenant)) {
            self.settled().await?;
        }
        Ok(())
    }

    /// Like [`Self::settled`], but also tries the leftovers of earlier clients.
    pub(super) async fn drain(self: &Arc<Self>) -> Result<(), ClientError> {
        let options = &self.transport.options;
        let leftovers = timeout(
            options.retry_for.max(options.timeout),
            self.deliver_leftovers(),
        );
        tokio::join!(self.settled(), leftovers).0
    }

    /// Takes the items of a tenant that was erased out of the default spool.
    pub(super) fn discard(&self, tenant: &str) -> Result<(), ClientError> {
        discard(&self.spool, self.transport.service().as_deref(), tenant).map_err(|error| {
            ClientError::NoAnswer(format!(
                "done, but the spool may keep the tenant's items: {error}"
            ))
        })
    }

    /// Fails with what the answer of a read would lack, and leaves the rest to [`Self::flush`].
    pub(super) async fn flush_for_read(
        self: &Arc<Self>,
        concern: Concern<'_>,
    ) -> Result<(), DeliveryError> {
        let (reports, holds) = {
            let mut state = self.state.lock();
            self.hurry(&mut state);
            (state.reports, state.holds(concern))
        };
        let settled = if holds { self.settled().await } else { Ok(()) };
        let mut state = self.state.lock();
        if let Err(error) = settled
            && state.holds(concern)
        {
            return Err(state.kept(&error));
        }
        let lacks = |tenant: &str, is_reading, error: &ClientError| {
            concern.covers(tenant, is_reading) && !error.is_moot()
        };
        let taken = Vec::from_iter(state.refused.extract_if(.., |it| {
            lacks(
                it.entry.tenant(),
                it.entry.kind() == QueuedKind::Reading,
                &it.error,
            )
        }));
        if !taken.is_empty() {
            return Err(state.report_these(taken));
        }
        // A concurrent call may have collected this read's failures.
        let report = state
            .last_report
            .iter()
            .filter(|_| state.reports != reports);
        let failures = report.flat_map(DeliveryError::failures);
        let lacking = failures.filter(|it| lacks(&it.item.tenant, it.reading.is_some(), &it.error));
        match Vec::from_iter(lacking.cloned()) {
            lacking if lacking.is_empty() => Ok(()),
            lacking => Err(DeliveryError::returned(lacking)),
        }
    }

    pub(super) async fn flush(self: &Arc<Self>) -> Result<(), DeliveryError> {
        let reports = self.state.lock().reports;
        let drained = self.drain().await;
        if drained.is_err() {
            // The caller may exit at this error. If the copy fails, the runtime's end reports that.
            let _ = self.save();
        }
        self.verdict(reports, drained)?;
        match mem::take(&mut self.state.lock().conflicts) {
            conflicts if conflicts.is_empty() => Ok(()),
            conflicts => Err(DeliveryError::of_conflicts(conflicts)),
        }
    }

    /// The result of a flush that began after `reports` reports.
    fn verdict(&self, reports: u64, settled: Result<(), ClientError>) -> Result<(), DeliveryError> {
        let mut state = self.state.lock();
        if let Err(error) = settled {
            return Err(state.kept(&error));
        } else if !state.refused.is_empty() {
            return Err(state.report());
        }
        // A concurrent call may have collected this caller's failures.
        let report = state.last_report.clone();
        report
            .filter(|_| state.reports != reports)
            .map_or(Ok(()), Err)
    }

    /// Waits until the sender has brought about `holds`. Fails once a round has failed meanwhile,
    /// and either `retry_for` has passed or a retry cannot help.
    async fn wait_for_sender(
        self: &Arc<Self>,
        holds: impl Fn(&ClientQueueState) -> bool,
    ) -> Result<(), ClientError> {
        let before = {
            let mut state = self.state.lock();
            self.hurry(&mut state);
            state.failed_rounds
        };
        let outage = |state: &ClientQueueState| {
            state
                .outage
                .clone()
                .filter(|_| state.failed_rounds > before)
        };
        let is_hopeless =
            |state: &ClientQueueState| outage(state).is_some_and(|it| !it.is_retryable());
        let early = self.send_until(|state| holds(state) || is_hopeless(state));
        let _ = timeout(self.transport.options.retry_for, early).await;
        self.send_until(|state| holds(state) || outage(state).is_some())
            .await;
        let state = self.state.lock();
        outage(&state)
            .filter(|_| !holds(&state))
            .map_or(Ok(()), Err)
    }

    /// Like [`Self::until`], and keeps a sender running meanwhile.
    async fn send_until(self: &Arc<Self>, holds: impl Fn(&ClientQueueState) -> bool) {
        while !holds(&self.state.lock()) {
            self.start_sender(self.state.lock());
            self.until(|state| holds(state) || !state.has_sender).await;
        }
    }

    fn has_room(&self, state: &ClientQueueState) -> bool {
        state.pending() < self.transport.options.max_pending
    }

    fn hurry(&self, state: &mut ClientQueueState) {
        state.is_due = !state.items.is_empty();
        self.changed.notify_waiters();
    }

    pub(super) async fn until(&self, holds: impl Fn(&ClientQueueState) -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Ends the running round.
    pub(super) fn settle(&self, state: &mut ClientQueueState, outcome: DeliveryOutcome) {
        let warnings = &self.transport.warnings;
        if let Some(RefusedItem { entry, error }) = outcome.refused.first() {
            let (tenant, id) = entry.names();
            (warnings.refusals).log(format_args!("{id:?} of {tenant:?} was refused: {error}"));
        }
        if let Some(conflict) = outcome.conflicts.first() {
            warnings.conflicts.log(conflict);
        }
        state.refused.extend(outcome.refused);
        state.conflicts.extend(outcome.conflicts);
        state.conflicts.truncate(LISTED_MAX);
        (state.in_flight, state.outage) = (Arc::default(), None);
        if let Some((error, unsent)) = outcome.unsent {
            (warnings.outage).log(format_args!("items are kept and retried: {error}"));
            state.items.splice(..0, unsent);
            (state.outage, state.oldest) = (Some(error), Some(Instant::now()));
            state.failed_rounds += 1;
        } else {
            state.settled = state.taken;
        }
        if state.pending() == 0 {
            state.delete_copy();
        }
        self.changed.notify_waiters();
    }

    /// Copies the pending items to the default spool, in case the process ends before they are
    /// delivered. Returns the folder, unless nothing is pending.
    pub(super) fn save(&self) -> std::io::Result<Option<PathBuf>> {
        let mut state = self.state.lock();
        self.hurry(&mut state);
        let now = (state.added, state.pending());
        if state.pending() > 0 && now != state.copied {
            let service = self.transport.service();
            let entries = Vec::from_iter(state.entries());
            let files = self
                .spool
                .write(service.as_deref(), Shelf::Waiting, &entries)?;
            state.delete_copy();
            (state.copy, state.copied) = (files, now);
        }
        Ok(state
            .copy
            .first()
            .and_then(|file| file.parent())
            .map(Path::to_owned))
    }
}

/// No caller is left to take an error.
impl Drop for Queue {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        let service = self.transport.service();
        let kept = state.refused.iter().filter(|it| it.may_pass_later());
        let kept = Vec::from_iter(kept.map(|refusal| &refusal.entry));
        if !kept.is_empty()
            && let Ok(files) = self.spool.write(service.as_deref(), Shelf::Refused, &kept)
        {
            log(format_args!(
                "{} refused item(s) are in {}",
                kept.len(),
                files[0].display()
            ));
            state.refused.retain(|refusal| !refusal.may_pass_later());
        }
        if !state.refused.is_empty() {
            log(format_args!("dropped without a flush: {}", state.report()));
        }
    }
}

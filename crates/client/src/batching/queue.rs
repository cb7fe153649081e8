//! The queue of pending items, and the sender task, which runs only while items are pending.
//!
//! Invariant: at most `max_pending` items are unsettled, and they settle in the order of `add`.

use std::io::{self, Write as _};
use std::mem;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::delivery::{Action, deliver};
use super::transport::Transport;
use super::types::{DeliveryError, Entry, Failure};
use crate::error::ClientError;

/// Upper bound on a valid tenant plus id. This bounds memory; the service checks the rest.
const ITEM_BYTES_MAX: usize = 4 * (256 + 512);

#[derive(Default)]
struct State {
    items: Vec<Entry>,
    oldest: Option<Instant>,
    is_due: bool,
    has_sender: bool,
    added: u64,
    settled: u64,
    failures: Vec<Failure>,
    reports: u64,
    last_report: Option<DeliveryError>,
}

impl State {
    fn report(&mut self) -> DeliveryError {
        self.reports += 1;
        let error = DeliveryError(mem::take(&mut self.failures).into());
        self.last_report.insert(error).clone()
    }
}

impl Drop for State {
    fn drop(&mut self) {
        if !self.failures.is_empty() {
            // No caller is left to take an error.
            let error = self.report();
            let _ = writeln!(io::stderr(), "headcount: dropped without a flush: {error}");
        }
    }
}

pub(super) struct Queue {
    pub transport: Transport,
    state: Mutex<State>,
    changed: Notify,
}

impl Queue {
    pub(super) fn new(transport: Transport) -> Self {
        Self {
            transport,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    pub(super) async fn add(self: &Arc<Self>, mut item: Entry) -> Result<(), DeliveryError> {
        let (tenant, id) = item.names();
        if tenant.len() + id.len() > ITEM_BYTES_MAX {
            let why = "a tenant has at most 256 characters, and an id 512".to_owned();
            return Err(DeliveryError([item.invalid(why)].into()));
        }
        // A loop of `add` must let the sender run on the same thread.
        tokio::task::coop::consume_budget().await;
        while let Some(returned) = self.offer(item)? {
            item = returned;
            self.until(|state| self.has_room(state)).await;
        }
        Ok(())
    }

    /// Returns the item if there is no room.
    fn offer(self: &Arc<Self>, item: Entry) -> Result<Option<Entry>, DeliveryError> {
        let options = &self.transport.options;
        let mut state = self.state.lock();
        if state.failures.len() >= options.max_pending {
            let error = ClientError::NoAnswer("not sent, after too many failures".to_owned());
            state.failures.push(item.failed(error));
            return Err(state.report());
        }
        if !self.has_room(&state) {
            return Ok(Some(item));
        }
        state.items.push(item);
        state.added += 1;
        state.oldest.get_or_insert_with(Instant::now);
        if state.items.len() == options.batch_size {
            self.hurry(&mut state);
        }
        if !mem::replace(&mut state.has_sender, true) {
            // A runtime that is ending drops the sender at once, which locks the state.
            drop(state);
            let sender = Sender {
                queue: self.clone(),
                items: Vec::new(),
                is_done: false,
            };
            #[allow(clippy::disallowed_methods, reason = "applications have no supervisor")]
            tokio::spawn(sender.run());
        }
        Ok(None)
    }

    /// Waits until everything added so far has settled, and leaves the failures to a flush.
    pub(super) async fn drain(&self) {
        let added = {
            let mut state = self.state.lock();
            self.hurry(&mut state);
            state.added
        };
        self.until(|state| state.settled >= added).await;
    }

    pub(super) async fn flush(&self) -> Result<(), DeliveryError> {
        let reports = self.state.lock().reports;
        self.drain().await;
        let mut state = self.state.lock();
        if !state.failures.is_empty() {
            return Err(state.report());
        }
        // A concurrent call may have collected this caller's failures.
        let report = state.last_report.clone();
        report
            .filter(|_| state.reports != reports)
            .map_or(Ok(()), Err)
    }

    fn has_room(&self, state: &State) -> bool {
        state.added - state.settled < self.transport.options.max_pending as u64
    }

    fn hurry(&self, state: &mut State) {
        state.is_due = !state.items.is_empty();
        self.changed.notify_waiters();
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }
}

struct Sender {
    queue: Arc<Queue>,
    items: Vec<Entry>,
    is_done: bool,
}

impl Sender {
    async fn run(mut self) {
        let queue = self.queue.clone();
        while !self.is_done {
            let age = queue.state.lock().oldest.map(|oldest| oldest.elapsed());
            let wait = queue
                .transport
                .options
                .max_age
                .saturating_sub(age.unwrap_or_default());
            let _ = timeout(wait, queue.until(|state| state.is_due)).await;
            self.take(&mut queue.state.lock());
            let failures = deliver(&queue.transport, Action::Add, &self.items).await;
            let count = mem::take(&mut self.items).len();
            self.settle(&mut queue.state.lock(), count, failures);
        }
    }

    fn take(&mut self, state: &mut State) {
        self.items.append(&mut state.items);
        state.oldest = None;
        state.is_due = false;
    }

    fn settle(&mut self, state: &mut State, count: usize, failures: Vec<Failure>) {
        state.settled += count as u64;
        state.failures.extend(failures);
        self.is_done = state.items.is_empty();
        state.has_sender = !self.is_done;
        self.queue.changed.notify_waiters();
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let queue = self.queue.clone();
        let mut state = queue.state.lock();
        self.take(&mut state);
        let error = ClientError::NoAnswer("the runtime has ended".to_owned());
        let failures: Vec<_> = self
            .items
            .drain(..)
            .map(|item| item.failed(error.clone()))
            .collect();
        self.settle(&mut state, failures.len(), failures);
    }
}

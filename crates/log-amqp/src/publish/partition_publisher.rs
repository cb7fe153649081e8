//! Publishes the batches of one partition one at a time, retrying each until it is confirmed.
//!
//! Invariant: a coordinator's batch is confirmed once each of its recipients has a copy in its
//! queue. Every copy must be acknowledged and none returned: the broker also acknowledges a
//! message that no queue received, but returns it first. A failed attempt is repeated on a new
//! channel, so that a late confirm is not attributed to another attempt.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lapin::protocol::AMQPHardError;
use lapin::{Channel, Confirmation};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::outcome::{AttemptOutcome, EarlierAttempts, NextStep, next_step, outcome};
use super::state::{Publishing, QueuedAppend};
use crate::broker::connection::{confirming_channel, publish as publish_to, wait_before};
use crate::broker::failure_log::remake_advice;
use crate::broker::{BrokerError, BrokerNames, FailureLog, FailureReport};
use headcount_log::{AppendError, Recipients, wire};
use headcount_replication::{Batch, BatchId, CounterName};
use headcount_telemetry::{self as telemetry, traced};

/// How long to wait for queues to be redeclared before publishing anyway.
const DECLARATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A counter that receives a copy, with its queue.
type Target = (CounterName, String);

/// The labels for this publisher's errors in `BrokerHealth`.
const PURPOSE: &str = "a channel for publishing";
const CONFIRMING: &str = "confirming a batch";

/// The state of one partition's publishing task.
pub(super) struct PartitionPublisher {
    publishing: Arc<Publishing>,
    channel: Option<Channel>,
    targets: watch::Receiver<BTreeSet<CounterName>>,
    queues: Vec<Target>,
}

impl PartitionPublisher {
    pub(crate) fn new(publishing: Arc<Publishing>) -> Self {
        let targets = publishing.targets.subscribe();
        let mut publisher = Self {
            publishing,
            channel: None,
            targets,
            queues: Vec::new(),
        };
        publisher.adopt();
        publisher
    }

    /// Switches to the current targets. Call this only when every published batch is confirmed or
    /// will be republished, because the new targets are then announced as reached.
    fn adopt(&mut self) {
        let targets = self.targets.borrow_and_update().clone();
        let names = BrokerNames::new(&self.publishing.options);
        let queue = |counter: &CounterName| (counter.clone(), names.queue(counter));
        self.queues = targets.iter().map(queue).collect();
        self.publishing.note_reached(targets);
    }

    /// A channel in confirm mode, once everything is declared and a connection is open.
    async fn channel(&mut self) -> Channel {
        let mut failures = 0;
        loop {
            if let Some(channel) = self
                .channel
                .as_ref()
                .filter(|channel| channel.status().connected())
            {
                return channel.clone();
            }
            wait_before(failures).await;
            failures += 1;
            match self.open().await {
                Ok(channel) => {
                    self.publishing.options.health.clear(PURPOSE);
                    self.channel = Some(channel);
                }
                Err(error) => {
                    let health = &self.publishing.options.health;
                    health.note(PURPOSE, error.to_string());
                    tracing::warn!(%error, "opening a channel for publishing failed; retrying");
                    // Reconnecting would not help: a blocked broker opens no channel on any
                    // connection.
                    if !self.publishing.is_blocked() {
                        self.publishing.reconnect.notify_one();
                    }
                }
            }
        }
    }

    async fn open(&self) -> Result<Channel, BrokerError> {
        // Does not fail: the sender lives as long as the publisher.
        let _ = self
            .publishing
            .declared
            .subscribe()
            .wait_for(|declared| *declared)
            .await;
        let mut connection = self.publishing.connection.clone();
        let connected = connection.wait_for(Option::is_some).await;
        let connected = connected.ok().and_then(|connected| connected.clone());
        let Some(connection) = connected else {
            // The task that connects has ended, and this publisher ends soon.
            return std::future::pending().await;
        };
        let wait = self.publishing.options.confirm_timeout;
        let opened = tokio::time::timeout(wait, confirming_channel(&connection)).await;
        opened.unwrap_or(Err(BrokerError::Timeout(wait)))
    }

    fn queues_of(&self, recipients: &Recipients) -> Vec<&Target> {
        let is_recipient = |(counter, _): &&Target| recipients.includes(counter.as_str());
        self.queues.iter().filter(is_recipient).collect()
    }

    async fn attempt(
        &self,
        channel: &Channel,
        queues: &[&Target],
        bytes: &[u8],
        noted: &Copies,
    ) -> AttemptOutcome {
        if self.queues.is_empty() {
            return AttemptOutcome::Returned;
        }
        // All copies are published concurrently: each is written to the connection at its first
        // poll, then waits for its confirm. Each confirm may carry the return of another copy, so
        // only all of them together show that none was returned.
        let mandatory = self.publishing.is_coordinator;
        let copies = queues.iter().enumerate();
        let copies = copies.map(async |(at, (_, queue))| {
            let confirmation = publish_to(channel, queue, bytes, mandatory).await?.await?;
            noted.note(at, &confirmation);
            Ok(confirmation)
        });
        // Collect every result. If the broker refuses one copy while another is being written, the
        // other copy's error lacks the broker's reply.
        let confirmed = futures_util::future::join_all(copies);
        let mut confirmed = std::pin::pin!(confirmed);
        loop {
            let was_blocked = self.publishing.is_blocked();
            let wait = self.publishing.options.confirm_timeout;
            match tokio::time::timeout(wait, &mut confirmed).await {
                Ok(confirmations) => return outcome(confirmations),
                // A blocked broker has not read the batch yet, so a retry would only add to its
                // backlog.
                Err(_) if was_blocked || self.publishing.is_blocked() => {}
                Err(_) => return AttemptOutcome::TimedOut,
            }
        }
    }

    /// Asks the queue monitor to redeclare everything. Returns whether the monitor finished in
    /// time.
    async fn declare_again(&self) -> bool {
        let (done, declared) = oneshot::channel();
        if self.publishing.declare_again.send(done).await.is_err() {
            return false;
        }
        let declared = tokio::time::timeout(DECLARATION_TIMEOUT, declared).await;
        matches!(declared, Ok(Ok(())))
    }
}

/// Publishes batches in order until all senders of `appends` are dropped.
pub(super) async fn run(
    mut publisher: PartitionPublisher,
    mut appends: mpsc::Receiver<QueuedAppend>,
) {
    let publishing = Arc::clone(&publisher.publishing);
    let mut status = publishing.status.subscribe();
    loop {
        let append = tokio::select! {
            biased;
            // Does not fail: the sender lives as long as the publishers.
            Ok(()) = publisher.targets.changed() => {
                publisher.adopt();
                continue;
            }
            append = appends.recv() => append,
        };
        let Some(QueuedAppend {
            batch,
            recipients,
            done,
        }) = append
        else {
            return;
        };
        let BatchId { epoch, sequence } = batch.id();
        let span = tracing::debug_span!("publish",  %epoch, sequence);
        let published = traced(span, || publish(&mut publisher, &batch, &recipients));
        let result = tokio::select! {
            biased;
            result = publishing.report_overdue(published) => result,
            refused = status.wait_for(|status| status.fatal.is_some()) => {
                let why = refused.ok().and_then(|status| status.fatal.clone());
                Err(AppendError::Refused(why.unwrap_or_default()))
            }
        };
        // Fails if the caller no longer waits, which does not matter.
        let _ = done.send(result);
    }
}

async fn publish(
    publisher: &mut PartitionPublisher,
    batch: &Batch,
    recipients: &Recipients,
) -> Result<(), AppendError> {
    let bytes = wire::encode(batch);
    let mut history = EarlierAttempts::default();
    let mut failures = 0;
    let mut failure_log = FailureLog::default();
    loop {
        let channel = publisher.channel().await;
        publisher.publishing.wait_for_layout_check().await;
        if publisher.targets.has_changed().unwrap_or(false) {
            publisher.adopt();
        }
        let copies = Copies::default();
        let queues = publisher.queues_of(recipients);
        let outcome = publisher.attempt(&channel, &queues, &bytes, &copies).await;
        let step = next_step(&outcome, publisher.publishing.is_coordinator, history);
        if step == NextStep::Durable {
            tracing::debug!(copies = queues.len(), "batch confirmed");
            if failures > 0 {
                publisher.publishing.options.health.clear(CONFIRMING);
            }
            return Ok(());
        }
        let lacking = copies.lacking(&queues);
        if matches!(outcome, AttemptOutcome::Nacked) {
            let names = Vec::from_iter(lacking.iter().map(|name| name.as_str())).join(", ");
            let error = format!("the queue of {names} rejects messages; it may be full");
            publisher.publishing.options.health.note(CONFIRMING, error);
        }
        let prefix = &publisher.publishing.options.prefix;
        log_unconfirmed(
            &mut failure_log,
            &outcome,
            &step,
            batch.id(),
            &lacking,
            prefix,
        );
        publisher.channel = None;
        note(&outcome, &mut history);
        match step {
            NextStep::Durable => return Ok(()),
            NextStep::FreshChannel => {}
            NextStep::FreshConnection => {
                (history.confirms_lost, history.returns) = (0, 0);
                publisher.publishing.reconnect.notify_one();
            }
            NextStep::DeclareAgain => {
                history.declared_again |= publisher.declare_again().await;
            }
            NextStep::TooLarge { bytes_max } => return Err(AppendError::TooLarge { bytes_max }),
            NextStep::Refused(why) => return Err(AppendError::Refused(why)),
        }
        failures += 1;
        telemetry::count(telemetry::PUBLISHES_RETRIED, 1);
        wait_before(failures).await;
    }
}

fn note(outcome: &AttemptOutcome, history: &mut EarlierAttempts) {
    history.tried = true;
    match outcome {
        AttemptOutcome::TimedOut => {
            history.confirms_lost += 1;
            telemetry::count(telemetry::CONFIRMS_TIMED_OUT, 1);
        }
        AttemptOutcome::Returned => {
            history.returns += 1;
            telemetry::count(telemetry::PUBLISHES_RETURNED, 1);
        }
        _ => {}
    }
}

/// Counts and logs an attempt that the queues of `counters` did not confirm.
fn log_unconfirmed(
    failure_log: &mut FailureLog,
    failure: &AttemptOutcome,
    step: &NextStep,
    id: BatchId,
    counters: &[&CounterName],
    prefix: &str,
) {
    match failure_log.note(Instant::now()) {
        FailureReport::Nothing => {}
        FailureReport::Stuck if unconfirmed_for_lost_members(failure) && !counters.is_empty() => {
            let advice = remake_advice(counters.iter().copied(), prefix);
            tracing::error!(
                ?failure,
                ?id,
                ?counters,
                advice,
                "queues do not confirm batches"
            );
        }
        FailureReport::Failure | FailureReport::Stuck => {
            tracing::warn!(?failure, ?step, ?id, ?counters, "batch not confirmed");
        }
    }
}

/// Whether a batch may be unconfirmed because a queue has lost its members.
fn unconfirmed_for_lost_members(failure: &AttemptOutcome) -> bool {
    match failure {
        AttemptOutcome::Nacked | AttemptOutcome::TimedOut => true,
        AttemptOutcome::Failed(error) => error.is(AMQPHardError::INTERNALERROR),
        _ => false,
    }
}

/// Which copies of a batch are confirmed: one bit for each of the first 64 queues.
#[derive(Default)]
struct Copies(AtomicU64);

impl Copies {
    fn note(&self, at: usize, confirmation: &Confirmation) {
        if matches!(confirmation, Confirmation::Ack(None)) && at < u64::BITS as usize {
            self.0.fetch_or(1 << at, Ordering::Relaxed);
        }
    }

    /// The counters whose queues have not confirmed.
    fn lacking<'a>(&self, queues: &[&'a Target]) -> Vec<&'a CounterName> {
        let confirmed = self.0.load(Ordering::Relaxed);
        let first = queues.iter().take(u64::BITS as usize).enumerate();
        first
            .filter(|(at, _)| confirmed & (1 << at) == 0)
            .map(|(_, (counter, _))| counter)
            .collect()
    }
}

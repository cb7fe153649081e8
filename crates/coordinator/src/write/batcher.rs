//! Group commit for one partition: while one batch is made durable, the next one gathers. Clients
//! that were just answered are often about to post again, so the batcher yields once before it
//! closes the next batch. With 35,000 posts a second beside reads, twice as many posts then share a
//! commit. Yielding for as long as posts arrive would leave the disk idle. In a cluster, an idle
//! batcher also yields after its first payload, because turns of spends that shared a barrier
//! become ready together. After a full batch, the waiting posts are ordered by a [`FairQueue`], so
//! that no sender waits for another's backlog.
//!
//! Invariant: one batch is in flight. Sequences are 1, 2, 3… without gaps: if the log rejects a
//! batch, no counter receives it, and the next batch gets its sequence. The items of a payload are
//! in one batch, unless the log does not accept a batch that large: then they are in consecutive
//! batches, and the payload is answered once all of them are durable. Once a part of a payload may
//! be counted, the payload is not reported as rejected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use metrics::Histogram;
use tokio::sync::{mpsc, oneshot};

use super::admission::Ticket;
use super::fair_queue::FairQueue;
use crate::shutdown::Shutdown;
use crate::{CoordinatorOptions, WriteError};
use headcount_log::{AppendError, Log, OVERHEAD_BYTES, batch_bytes, parts, tenant_bytes};
use headcount_model::{
    GroupedItems, MissedReading, NewItems, PostShares, ReadingSize, only_erases,
};
use headcount_replication::{Acceptance, Batch, BatchId, Sequence};
use headcount_runtime::clock::now_ms;
use headcount_runtime::supervisor::{Ended, Supervisor, Task};
use headcount_telemetry::{self as telemetry, traced};

/// After a batch of at least this many posts, the batcher yields once before it closes the next
/// one. A batch of one post does not yield: there are no other clients to wait for.
const YIELD_POSTS_MIN: usize = 2;

/// What becomes durable in a batch.
pub(crate) enum Payload {
    /// The items of a post for one partition, or a part of them if the post is large.
    Items(GroupedItems),
    /// An operator's loss acceptance, which is appended as a batch of its own.
    Acceptance(Acceptance),
    /// A [sentinel](Batch::sentinel), which is a batch of its own too.
    Sentinel,
}

impl Payload {
    /// Whether the payload holds only marks (tenant tombstones).
    fn erases(&self) -> bool {
        match self {
            Self::Items(items) => only_erases(items.groups()) && items.readings().is_empty(),
            Self::Acceptance(_) | Self::Sentinel => false,
        }
    }
}

/// A payload that waits for its batch.
struct PendingPayload {
    payload: Payload,
    /// Released once the batch is durable.
    ticket: Option<Arc<Ticket>>,
    done: oneshot::Sender<Result<Durable, WriteError>>,
}

/// The outcome of a payload that is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Durable {
    pub sequence: Sequence,
    /// The number of the payload's items that were new, if the log reports it.
    pub new: Option<u64>,
    /// Readings that may not count as sent. Meaningful only if `new` is `Some`.
    pub misses: Vec<MissedReading>,
}

/// Handle of the batcher of one partition; cheap to clone.
#[derive(Clone)]
pub(crate) struct Batcher {
    queue: mpsc::Sender<PendingPayload>,
    progress: Arc<Progress>,
}

/// Progress of a batcher.
#[derive(Default)]
struct Progress {
    /// The last sequence submitted to the log.
    submitted: AtomicU64,
    /// The last durable sequence.
    confirmed: AtomicU64,
}

impl Batcher {
    /// Starts a batcher over `log`, whose first batch has the id `first`. It ends when every handle
    /// is dropped and the last batch is confirmed, when the log ends, or when the coordinator must
    /// stop.
    pub(crate) fn start(
        log: impl Log,
        first: BatchId,
        options: &CoordinatorOptions,
        shutdown: Arc<Shutdown>,
        supervisor: &Supervisor,
    ) -> Self {
        // The capacity equals the admission limit.
        let (queue, receiver) = mpsc::channel(options.admission.waiting_posts_max.max(1));
        let progress = Arc::<Progress>::default();
        let appender = Appender {
            log,
            progress: Arc::clone(&progress),
            shutdown,
            batch_items: metrics::histogram!(telemetry::BATCH_ITEMS),
            append_seconds: metrics::histogram!(telemetry::APPEND_SECONDS),
            next: first,
            bytes_max: usize::MAX,
        };
        let batches = run(appender, options.batch_bytes_max, receiver);
        supervisor.spawn(Task::Batcher, batches);
        Self { queue, progress }
    }

    /// Passes `payload` to the next batch and waits until that is durable.
    pub(crate) async fn enqueue(
        &self,
        payload: Payload,
        ticket: Option<Arc<Ticket>>,
    ) -> Result<Durable, WriteError> {
        let (done, durable) = oneshot::channel();
        let waiting = PendingPayload {
            payload,
            ticket,
            done,
        };
        let queued = self.queue.send(waiting).await;
        queued.map_err(|_| WriteError::LogEnded)?;
        durable.await.unwrap_or(Err(WriteError::LogEnded))
    }

    /// The sequence of the last durable batch; 0 before the first.
    pub(crate) fn confirmed(&self) -> Sequence {
        self.progress.confirmed.load(Ordering::Acquire)
    }

    /// The sequence of the last batch submitted to the log; 0 before the first.
    pub(crate) fn submitted(&self) -> Sequence {
        self.progress.submitted.load(Ordering::Acquire)
    }
}

/// What items contribute to the batch size limit.
pub(crate) fn gathered_bytes(items: &GroupedItems) -> usize {
    let of_groups: usize = items.groups().iter().map(tenant_bytes).sum();
    of_groups + items.readings().sizes().map(reading_bytes).sum::<usize>()
}

/// The encoded size of a reading, or more if it takes far more memory or time in a store.
pub(crate) fn reading_bytes(size: ReadingSize) -> usize {
    /// This many bytes of memory in a store count as one byte of a batch.
    const WEIGHT_PER_BYTE: usize = 8;
    /// The least that a reading counts as. Shorter ones, as of many small tenants, take no less
    /// time to commit.
    const READING_BYTES: usize = 128;
    // A void or a correction also looks up a stored reading, and cancels it.
    let least = READING_BYTES * if size.replaces { 2 } else { 1 };
    size.bytes.max(size.weight / WEIGHT_PER_BYTE).max(least)
}

/// Decides which waiting posts share the next batch. Does no I/O.
struct Gathering {
    bytes_max: usize,
    bytes: usize,
    posts: usize,
    closed: bool,
    /// Whether the batch holds erasures. A full disk accepts erasures only in a batch without
    /// items.
    erases: bool,
}

impl Gathering {
    fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            bytes: 0,
            posts: 0,
            closed: false,
            erases: false,
        }
    }

    fn is_full(&self) -> bool {
        self.posts > 0 && self.bytes >= self.bytes_max
    }

    /// Adds `payload` if it fits, and returns whether it did. The first payload always fits,
    /// because payloads are not split here.
    fn take(&mut self, payload: &Payload) -> bool {
        let erases = payload.erases();
        self.closed |= erases != self.erases;
        let (bytes, alone) = match payload {
            Payload::Items(items) => (gathered_bytes(items), false),
            Payload::Acceptance(_) | Payload::Sentinel => (0, true),
        };
        let room = !self.closed && !alone && self.bytes.saturating_add(bytes) <= self.bytes_max;
        let fits = self.posts == 0 || room;
        if fits {
            self.bytes += bytes;
            self.posts += 1;
            self.closed = alone;
            self.erases = erases;
        }
        fits
    }
}

async fn run(
    mut appender: Appender<impl Log>,
    batch_bytes_max: usize,
    mut receiver: mpsc::Receiver<PendingPayload>,
) -> Ended {
    // The payload that did not fit. It begins the next batch, or smaller ones could starve it.
    let mut carried = None;
    let mut overflow = FairQueue::new();
    let mut posts = Vec::new();
    let is_behind_broker = !appender.log.tells_new();
    loop {
        let mut next = match carried.take() {
            Some(first) => Some(first),
            None if is_behind_broker && receiver.is_empty() => {
                let first = receiver.recv().await;
                // The turns of spends that shared a barrier become ready together. Without the
                // yield, the first turn would get a batch of its own, and the others would wait.
                tokio::task::yield_now().await;
                first
            }
            None => receiver.recv().await,
        };
        if next.is_none() {
            return Ended::Done;
        }
        let bytes_max = appender.bytes_max.saturating_sub(OVERHEAD_BYTES);
        let mut gathering = Gathering::new(bytes_max.min(batch_bytes_max));
        while let Some(waiting) = next {
            if waiting.done.is_closed() {
                // The client gave up before anything was appended, so drop the post.
            } else if gathering.take(&waiting.payload) {
                posts.push(waiting);
            } else {
                carried = Some(waiting);
                break;
            }
            if gathering.is_full() {
                break;
            }
            next = overflow.pop().or_else(|| receiver.try_recv().ok());
        }
        let should_yield = posts.len() >= YIELD_POSTS_MIN;
        if !posts.is_empty() && !appender.append(&mut posts).await {
            return appender.shutdown.task_exit();
        }
        if should_yield {
            tokio::task::yield_now().await;
        }
        if carried.is_some() || gathering.is_full() {
            while let Ok(waiting) = receiver.try_recv() {
                let ticket = waiting.ticket.as_deref();
                let sender = ticket.and_then(Ticket::sender);
                overflow.push(sender, ticket.map_or(0, Ticket::bytes), waiting);
            }
            carried = carried.or_else(|| overflow.pop());
        }
    }
}

/// Appends one batch after the other to the log.
struct Appender<L> {
    log: L,
    progress: Arc<Progress>,
    shutdown: Arc<Shutdown>,
    batch_items: Histogram,
    append_seconds: Histogram,
    /// Id of the next batch. If the log rejects a batch, the next one gets its id.
    next: BatchId,
    /// Maximum encoded size of a batch in bytes, as far as the log has reported a limit.
    bytes_max: usize,
}

impl<L: Log> Appender<L> {
    /// Makes the payloads of `posts` durable, sends each post its result, and leaves `posts` empty.
    /// Returns `false` if the log can take no further appends.
    async fn append(&mut self, posts: &mut Vec<PendingPayload>) -> bool {
        let (batch, shares) = seal(self.next, posts);
        let new = match self.append_batch(batch).await {
            Ok(new) => new,
            Err(error) => {
                for post in posts.drain(..) {
                    let _ = post.done.send(Err(error.clone()));
                }
                return error != WriteError::LogEnded;
            }
        };
        let sequence = self.next.sequence - 1;
        // A token with an earlier sequence would let a read miss acknowledged items.
        let confirmed = self.progress.confirmed.load(Ordering::Acquire);
        assert_eq!(sequence, confirmed, "a token must name the last batch");
        let misses = new.as_ref().map(|new| shares.misses_of_posts(new));
        let mut misses = misses.unwrap_or_default().into_iter();
        let mut of_posts = new
            .map(|new| shares.of_posts(&new))
            .unwrap_or_default()
            .into_iter();
        for post in posts.drain(..) {
            drop(post.ticket);
            let new = of_posts.next();
            let _ = post.done.send(Ok(Durable {
                sequence,
                new,
                misses: misses.next().unwrap_or_default(),
            }));
        }
        true
    }

    /// Makes a batch durable, in parts if the log does not accept it whole.
    async fn append_batch(&mut self, batch: Batch) -> Result<Option<NewItems>, WriteError> {
        let batch = Arc::new(batch);
        // Loss acceptances have no items, so they cannot be split.
        let has_parts = !batch.items().is_empty();
        if !has_parts || batch_bytes(batch.items()) <= self.bytes_max {
            match self.append_whole(Arc::clone(&batch)).await {
                Err(AppendError::TooLarge { bytes_max }) if has_parts => {
                    self.lower_size_limit(bytes_max)?
                }
                appended => return appended.map_err(|error| self.failed(error)),
            }
        }
        self.append_parts(&batch).await
    }

    /// Makes a batch durable part by part. The waiting posts get their result once all parts are
    /// durable.
    async fn append_parts(&mut self, whole: &Batch) -> Result<Option<NewItems>, WriteError> {
        let mut waiting = VecDeque::from(parts(whole.items(), self.bytes_max));
        let mut has_begun = false;
        while let Some(part) = waiting.pop_front() {
            let batch = Arc::new(Batch::of(self.next, whole.accepted_at_ms(), part));
            match self.append_whole(Arc::clone(&batch)).await {
                Ok(_) => has_begun = true,
                Err(AppendError::TooLarge { bytes_max }) => {
                    self.lower_size_limit(bytes_max)?;
                    for part in parts(batch.items(), self.bytes_max).into_iter().rev() {
                        waiting.push_front(part);
                    }
                }
                // An earlier part is already durable, so the posts must not be reported as
                // rejected.
                Err(AppendError::Full(_)) if has_begun => return Err(WriteError::LogEnded),
                Err(error) => return Err(self.failed(error)),
            }
        }
        Ok(None)
    }

    /// Appends one batch, which has the next id, to the log.
    async fn append_whole(&mut self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        if self.shutdown.is_fatal() {
            return Err(AppendError::OutcomeUnknown);
        }
        let sequence = batch.id().sequence;
        // A skipped sequence would be a permanent hole, and a repeated sequence a fork.
        let confirmed = self.progress.confirmed.load(Ordering::Acquire);
        assert_eq!(sequence, confirmed + 1, "sequences must be consecutive");
        // Stored before any counter can hold the batch: a counter that holds more got it from a
        // clone.
        self.progress.submitted.store(sequence, Ordering::Release);
        self.batch_items.record(batch.item_count() as f64);
        let started = Instant::now();
        let epoch = batch.id().epoch;
        let span = tracing::debug_span!("batch",  %epoch, sequence);
        let appended = traced(span, || self.log.append(batch)).await;
        let new = appended.inspect_err(|error| {
            // No counter will ever receive a rejected batch, so a counter that holds this id got it
            // from a clone.
            if matches!(error, AppendError::Full(_) | AppendError::TooLarge { .. }) {
                self.progress
                    .submitted
                    .store(sequence - 1, Ordering::Release);
            }
        })?;
        self.append_seconds.record(started.elapsed());
        if self.shutdown.is_fatal() {
            // If there is a clone, counters may have applied the clone's batch instead.
            return Err(AppendError::OutcomeUnknown);
        }
        // Stored before any client gets its answer, so that a read that begins afterwards requires
        // this batch.
        self.progress.confirmed.store(sequence, Ordering::Release);
        self.next.sequence = sequence + 1;
        Ok(new)
    }

    /// Stores the size limit that the log reported.
    fn lower_size_limit(&mut self, bytes_max: usize) -> Result<(), WriteError> {
        if bytes_max >= self.bytes_max {
            let why = format!(
                "it accepts batches of {bytes_max} bytes but rejected one that is not larger"
            );
            return Err(self.failed(AppendError::Refused(why)));
        }
        tracing::warn!(
            bytes_max,
            "log limits the batch size; larger batches are split"
        );
        self.bytes_max = bytes_max;
        Ok(())
    }

    fn failed(&self, error: AppendError) -> WriteError {
        match error {
            AppendError::Full(_) => WriteError::DiskFull,
            AppendError::TooLarge { bytes_max } => WriteError::TooLarge(bytes_max),
            AppendError::Refused(_) | AppendError::OutcomeUnknown => {
                // A fatal error was already logged.
                if !self.shutdown.is_fatal() {
                    let sequence = self.next.sequence;
                    tracing::error!(%error, sequence, "append failed; the log ended");
                }
                self.shutdown.note_append_error(error);
                WriteError::LogEnded
            }
        }
    }
}

/// Seals the payloads of `posts` as one batch. Also returns which items belong to which post.
fn seal(id: BatchId, posts: &mut [PendingPayload]) -> (Batch, PostShares) {
    match posts {
        [
            PendingPayload {
                payload: Payload::Acceptance(acceptance),
                ..
            },
        ] => {
            let batch = Batch::accepting(id, now_ms(), std::mem::take(acceptance));
            return (batch, PostShares::default());
        }
        [
            PendingPayload {
                payload: Payload::Sentinel,
                ..
            },
        ] => return (Batch::sentinel(id), PostShares::default()),
        _ => {}
    }
    // An acceptance among other payloads would be acknowledged without being appended.
    let has_items = |post: &PendingPayload| matches!(post.payload, Payload::Items(_));
    assert!(posts.iter().all(has_items), "an acceptance must be alone");
    let items = posts.iter_mut().map(|post| match &mut post.payload {
        Payload::Items(items) => std::mem::take(items),
        Payload::Acceptance(_) | Payload::Sentinel => GroupedItems::default(),
    });
    Batch::seal(id, now_ms(), items)
}

#[cfg(test)]
mod limit_tests {
    use std::sync::atomic::Ordering;

    use super::tests::{durable, items, scripted, start, start_watched, until};
    use super::*;
    use headcount_model::{ReadingBatch, TenantItems, TenantName, Version};
    use headcount_replication::Acceptance;
    use headcount_runtime::supervisor::Supervisor;

    #[test]
    fn posts_that_share_one_long_reading_do_not_share_a_batch_without_limit() {
        let mut values = Vec::from_iter((0..16).map(|at| (format!("{at:064}"), 1.into())));
        let version = Version::new((0, 0), &mut values, &mut [("d", "")]).expect("valid");
        let tenant = TenantName::new("t").expect("valid");
        let mut readings = ReadingBatch::new();
        for hash in (0..200).flat_map(items).flat_map(|group| group.hashes) {
            readings.add(tenant.tenant(), hash, "", &version);
        }
        let payload = Payload::Items(readings.into());
        let mut gathering = Gathering::new(1 << 20);
        let taken = (0..9).filter(|_| gathering.take(&payload)).count();
        assert_eq!(taken, 2);
    }

    fn many_items(ids: std::ops::Range<u32>) -> Vec<TenantItems> {
        ids.flat_map(items).collect()
    }

    #[test]
    fn posts_share_a_batch_while_all_of_them_together_fit() {
        let post_bytes: usize = items(0).iter().map(tenant_bytes).sum();
        let mut gathering = Gathering::new(3 * post_bytes);
        let taken = [0, 1, 2, 3].map(|id| gathering.take(&Payload::Items(items(id).into())));
        assert_eq!(taken, [true, true, true, false]);
    }

    #[test]
    fn erasures_share_a_batch_only_with_each_other() {
        let tenant = TenantName::new("gone").expect("valid");
        let mark = TenantItems::mark(&tenant, headcount_model::Partitioning::SINGLE);
        let payloads = [vec![mark], items(0)].map(|groups| Payload::Items(groups.into()));
        for (first, other) in [(0, 1), (1, 0)] {
            let mut gathering = Gathering::new(usize::MAX);
            let taken = [first, first, other].map(|at| gathering.take(&payloads[at]));
            assert_eq!(taken, [true, true, false]);
        }
    }

    #[tokio::test]
    async fn a_batch_that_the_log_does_not_take_goes_in_parts_that_it_does() {
        let log = scripted();
        let supervisor = Supervisor::default();
        let batcher = start_watched(&log, usize::MAX, &supervisor);
        log.confirms.add_permits(1_000);
        assert_eq!(batcher.submit(many_items(0..100)).await, durable(1));
        log.bytes_max
            .store(batch_bytes(&items(0).into()) + 9 * 12, Ordering::Release);
        // Ten items fit.
        assert_eq!(batcher.submit(many_items(0..25)).await, durable(4));
        assert_eq!(batcher.submit(many_items(0..10)).await, durable(5));
        // Once the limit is known, a larger batch is split before it is appended.
        assert_eq!(batcher.submit(many_items(0..11)).await, durable(7));
        // Another node of the broker may have a lower limit. Every item is still in one of the
        // parts.
        log.bytes_max
            .store(batch_bytes(&items(0).into()), Ordering::Release);
        assert_eq!(batcher.submit(many_items(50..55)).await, durable(12));
        assert_eq!(batcher.confirmed(), 12);
        let appended = log.appended.lock().expect("not poisoned");
        let sequences: Vec<_> = appended.iter().map(|batch| batch.id().sequence).collect();
        assert_eq!(sequences, (1..=12).collect::<Vec<_>>());
        let counts: Vec<_> = appended.iter().map(|batch| batch.item_count()).collect();
        assert_eq!(counts, [100, 10, 10, 5, 10, 10, 1, 1, 1, 1, 1, 1]);
        let last: Vec<_> = appended[7..]
            .iter()
            .flat_map(|batch| batch.tenants())
            .cloned()
            .collect();
        assert_eq!(GroupedItems::from(last), many_items(50..55).into());
        assert_eq!(supervisor.unasked(), None);
    }

    #[tokio::test]
    async fn posts_that_are_too_large_only_together_share_smaller_batches_from_then_on() {
        let log = scripted();
        let batcher = start(&log, usize::MAX);
        log.bytes_max
            .store(batch_bytes(&items(0).into()) + 9 * 12, Ordering::Release);
        let submit = |id: u32| {
            let batcher = batcher.clone();
            tokio::spawn(async move { batcher.submit(many_items(10 * id..10 * id + 6)).await })
        };
        let first = submit(0);
        until(|| log.appended.lock().expect("not poisoned").len() == 1).await;
        let rest: Vec<_> = (1..4).map(submit).collect();
        until(|| batcher.waiting() == 3).await;
        log.confirms.add_permits(100);
        assert_eq!(first.await.expect("joins"), durable(1));
        for post in rest {
            // Eighteen items in two parts: each post gets the sequence of the last part.
            assert_eq!(post.await.expect("joins"), durable(3));
        }
        assert_eq!(batcher.submit(many_items(0..6)).await, durable(4));
    }

    #[tokio::test]
    async fn a_signature_that_the_log_does_not_take_is_refused_and_the_next_batch_goes_on() {
        let log = scripted();
        let supervisor = Supervisor::default();
        let batcher = start_watched(&log, usize::MAX, &supervisor);
        log.confirms.add_permits(100);
        log.bytes_max.store(1, Ordering::Release);
        for _ in 0..2 {
            let refused = batcher.accept(Acceptance::default()).await;
            assert_eq!(refused, Err(WriteError::TooLarge(1)));
            assert_eq!(batcher.submitted(), 0, "no counter has it");
        }
        log.bytes_max.store(usize::MAX, Ordering::Release);
        assert_eq!(batcher.submit(items(1)).await, durable(1));
        assert_eq!(supervisor.unasked(), None);
    }

    /// No part of the post is durable yet, so the post is rejected and the epoch continues.
    #[tokio::test]
    async fn a_first_part_that_finds_no_room_ends_nothing() {
        let log = scripted();
        let supervisor = Supervisor::default();
        let batcher = start_watched(&log, usize::MAX, &supervisor);
        log.confirms.add_permits(100);
        log.bytes_max
            .store(batch_bytes(&items(0).into()) + 9 * 12, Ordering::Release);
        assert_eq!(batcher.submit(many_items(0..20)).await, durable(2));
        log.is_full.store(true, Ordering::Release);
        let refused = batcher.submit(many_items(20..40)).await;
        assert_eq!(refused, Err(WriteError::DiskFull));
        log.is_full.store(false, Ordering::Release);
        assert_eq!(batcher.submit(many_items(20..40)).await, durable(4));
        assert_eq!(supervisor.unasked(), None);
    }
}

#[cfg(test)]
pub(crate) mod tests;

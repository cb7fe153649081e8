//! Backpressure in a cluster (docs/internals/protocol.md#pacing). The broker confirms posts faster
//! than counters apply them, and spends and exact reads wait behind the difference. So a post waits
//! while a window of earlier posts is not applied. `backlog` decides, and `probe` asks the
//! counters.
//!
//! Invariant: pacing only delays a post, by at most [`backlog::WAIT_MAX`]. No outcome and no answer
//! depends on what the counters report here.

pub(crate) mod backlog;
pub(crate) mod probe;

use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::Coordinator;
use crate::write::batcher::gathered_bytes;
use backlog::{MilestoneProgress, PostBacklog, Priority, WaitKey};
use headcount_model::GroupedItems;
use headcount_replication::Sequence;
use headcount_runtime::supervisor::{Ended, Task};
use headcount_telemetry as telemetry;
use probe::{LastCommits, PROBE_WAIT, probe};

/// Posts up to this size, at most 128 readings, have a window of their own. So live traffic, such
/// as a client's settlements, does not wait for a backfill.
const SMALL_BYTES_MAX: u64 = 16 << 10;

/// The last confirmed sequence of each partition.
type LogEnd = Arc<[Sequence]>;

/// Paces the posts of one coordinator process, over all its partitions.
#[derive(Clone)]
pub(crate) struct Pacer {
    small: Arc<Lane>,
    large: Arc<Lane>,
    /// How many times each byte of a post counts.
    pub inflation: u64,
}

/// The posts that share a window.
struct Lane {
    parts: Arc<[Coordinator]>,
    backlog: Mutex<PostBacklog<LogEnd, oneshot::Sender<()>>>,
    new_milestone: Notify,
    /// Starts the task that probes, when the first milestone is reached.
    start_probing: Once,
    wait_seconds: metrics::Histogram,
}

/// A post that is subject to pacing.
pub(crate) struct Paced<'p> {
    lane: &'p Arc<Lane>,
    bytes: u64,
    pub priority: Priority,
    /// Lowered for a part of a large post, because all parts together wait no longer than a post.
    pub wait_max: Duration,
}

/// A post's bytes in the backlog. Dropping this withdraws a waiting post, or ends its append.
struct Entry<'l> {
    lane: &'l Arc<Lane>,
    bytes: u64,
    waiting: Option<WaitKey>,
}

impl Pacer {
    /// Returns `None` for a single node, whose appends already wait for the counter.
    pub(crate) fn of(parts: &Arc<[Coordinator]>) -> Option<Self> {
        let lane = || {
            Arc::new(Lane {
                parts: Arc::clone(parts),
                backlog: Mutex::new(PostBacklog::new()),
                new_milestone: Notify::new(),
                start_probing: Once::new(),
                wait_seconds: metrics::histogram!(telemetry::PACING_SECONDS),
            })
        };
        let is_behind_broker = !parts.first()?.inner.writer.tells_new;
        is_behind_broker.then(|| Self {
            small: lane(),
            large: lane(),
            inflation: 1,
        })
    }

    /// Returns `None` for a single item. Such posts cost the coordinator more than the counters, so
    /// they build no backlog.
    pub(crate) fn paced(&self, items: &GroupedItems) -> Option<Paced<'_>> {
        (items.len() > 1).then(|| self.paced_bytes(gathered_bytes(items)))
    }

    /// Like [`Self::paced`], for any items of these [bytes](gathered_bytes).
    pub(crate) fn paced_bytes(&self, bytes: usize) -> Paced<'_> {
        let bytes = bytes as u64 * self.inflation;
        let is_small = bytes <= SMALL_BYTES_MAX;
        let lane = if is_small { &self.small } else { &self.large };
        Paced {
            lane,
            bytes,
            priority: Priority::Normal,
            wait_max: backlog::WAIT_MAX,
        }
    }
}

impl Paced<'_> {
    /// Calls `append` with the rest of `timeout`, once the backlog allows.
    ///
    /// Waiting items take memory that other posts need. So unless `may_hold`, the items are
    /// appended first, and only the answer waits. That slows the sender just as much.
    pub(crate) async fn append<T, E, F: Future<Output = Result<T, E>>>(
        self,
        may_hold: bool,
        timeout: Duration,
        append: impl FnOnce(Duration) -> F,
    ) -> Result<T, E> {
        let Self {
            lane,
            bytes,
            priority,
            wait_max,
        } = self;
        let began = Instant::now();
        let due = began + backlog::slowest_time(bytes);
        let deadline = began + backlog::wait_max(bytes, timeout).min(wait_max);
        if may_hold {
            let _entry = lane.wait_for_room(bytes, priority, due, deadline).await;
            return append(timeout.saturating_sub(began.elapsed())).await;
        }
        let entry = lane.pass_at_once(bytes);
        let appended = append(timeout).await?;
        drop(entry);
        // The bytes are in the backlog already.
        lane.wait_for_room(0, priority, due, deadline).await;
        Ok(appended)
    }
}

impl Lane {
    fn pass_at_once<'l>(self: &'l Arc<Self>, bytes: u64) -> Entry<'l> {
        self.backlog.lock().pass(bytes);
        Entry {
            lane: self,
            bytes,
            waiting: None,
        }
    }

    /// Lets `bytes` pass once the window has room for the post that is `due`, or at `deadline`.
    async fn wait_for_room<'l>(
        self: &'l Arc<Self>,
        bytes: u64,
        priority: Priority,
        due: Instant,
        deadline: Instant,
    ) -> Entry<'l> {
        let began = Instant::now();
        let mut entry = Entry {
            lane: self,
            bytes,
            waiting: None,
        };
        let (key, woken) = {
            let mut backlog = self.backlog.lock();
            if backlog.has_room() || deadline <= began {
                backlog.pass(bytes);
                return entry;
            }
            let (waker, woken) = oneshot::channel();
            (backlog.hold(bytes, priority, due, waker), woken)
        };
        entry.waiting = Some(key);
        let _ = timeout_at(deadline, woken).await;
        entry.waiting = None;
        let mut backlog = self.backlog.lock();
        if backlog.withdraw(key) {
            backlog.pass(bytes);
        }
        drop(backlog);
        self.wait_seconds.record(began.elapsed());
        tracing::debug!(bytes, "a post waited for the counters");
        entry
    }

    fn log_end(&self) -> LogEnd {
        let writers = self.parts.iter().map(|part| &part.inner.writer);
        writers.map(|writer| writer.batcher.confirmed()).collect()
    }

    fn note_milestone(self: &Arc<Self>) {
        self.start_probing.call_once(|| {
            let supervisor = &self.parts[0].inner.supervisor;
            supervisor.spawn(Task::Maintenance, Arc::clone(self).probe_until_closed());
        });
        self.new_milestone.notify_one();
    }

    async fn probe_until_closed(self: Arc<Self>) -> Ended {
        tokio::select! {
            () = self.probe_milestones() => {}
            () = self.parts[0].inner.writer.shutdown.stopping() => {}
        }
        // Admitted posts finish without waiting.
        wake(self.backlog.lock().set_stalled(true));
        Ended::Done
    }

    async fn probe_milestones(&self) {
        let mut commits = Vec::from_iter(self.parts.iter().map(|_| LastCommits::default()));
        loop {
            let Some(milestone) = self.backlog.lock().next_milestone() else {
                self.new_milestone.notified().await;
                continue;
            };
            let began = Instant::now();
            let each = self.parts.iter().zip(&*milestone.point).zip(&mut commits);
            let probes = each.map(|((part, &sequence), commits)| probe(part, sequence, commits));
            // A spend needs every partition.
            let worst = join_all(probes).await.into_iter().min();
            let progress = worst.unwrap_or(MilestoneProgress::Stalled);
            wake(self.backlog.lock().note_progress(&milestone, progress));
            if progress == MilestoneProgress::Stalled {
                tracing::debug!("posts are not paced, because no majority applies batches");
            }
            if progress != MilestoneProgress::Applied {
                // Counters that are down refuse at once.
                sleep_until(began + PROBE_WAIT).await;
            }
        }
    }
}

fn wake(posts: Vec<oneshot::Sender<()>>) {
    for post in posts {
        // A post that has just been dropped settles its own bytes.
        let _ = post.send(());
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut backlog = self.lane.backlog.lock();
        let has_passed = self.waiting.is_none_or(|key| !backlog.withdraw(key));
        if has_passed && backlog.note_appended(self.bytes, || self.lane.log_end()) {
            drop(backlog);
            self.lane.note_milestone();
        }
    }
}

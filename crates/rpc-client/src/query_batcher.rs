//! Collects queries into groups, and sends each group as one request. A [`GroupLane`] defines what
//! a group holds and how it is sent.
//!
//! Invariant: groups, requests in flight and the queue are bounded. A query is not sent if its
//! caller is gone.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{coop::unconstrained, yield_now};
use tokio::time::sleep;

use crate::failure::RequestFailure;
use headcount_rpc::messages::GROUP_QUERIES_MAX;
use headcount_runtime::supervisor::{Ended, Supervisor, Task};

/// Maximum queries that wait for the next request; further callers wait for a place in the queue.
const QUEUE_MAX: usize = 1_024;

/// How long a request continues when all its callers are gone. Other nodes usually answer before a
/// group with a straggler ends, and only the group's response identifies the straggler.
const ABANDONED_GRACE: Duration = Duration::from_secs(1);

/// One kind of group.
pub(crate) trait GroupLane: Send + Sync + 'static {
    type Query: Send;
    type Reply: Send;

    /// Maximum requests in flight. Further queries gather until a request ends.
    const IN_FLIGHT_MAX: usize;

    /// What `query` adds to a group.
    fn size(query: &Self::Query) -> GroupSize;

    /// The limits of a group with several queries.
    fn size_max(&self) -> GroupSize;

    /// Sends a group. Returns a reply for each query, in order.
    fn send(
        &self,
        group: Vec<Self::Query>,
    ) -> impl Future<Output = Result<Vec<Self::Reply>, RequestFailure>> + Send;
}

/// The size of a query or a group, in units that its lane chooses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct GroupSize {
    pub request: usize,
    pub response: usize,
}

/// When a query is sent, if its lane has room for a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Flush {
    /// As soon as possible.
    AtOnce,
    /// Once the caller's task and its thread's other ready tasks have run. Queries that are issued
    /// together then form one group, without a timer.
    AfterReadyTasks,
    /// After this delay.
    After(Duration),
}

struct PendingQuery<L: GroupLane> {
    query: L::Query,
    reply: oneshot::Sender<Result<L::Reply, RequestFailure>>,
}

/// Tells a batcher's task to empty its queue.
#[derive(Default)]
struct FlushSignal(Notify);

impl Wake for FlushSignal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// The sending end of a batcher. Its task ends when it is dropped.
pub(crate) struct QueryBatcher<L: GroupLane> {
    queue: mpsc::Sender<PendingQuery<L>>,
    flush: Flush,
    signal: Waker,
    _alive: oneshot::Receiver<()>,
}

impl<L: GroupLane> QueryBatcher<L> {
    pub(crate) fn start(lane: L, flush: Flush, supervisor: &Supervisor) -> Self {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let (mut owner, alive) = oneshot::channel();
        let signal = Arc::<FlushSignal>::default();
        let running = run(lane, flush, Arc::clone(&signal), queued);
        supervisor.spawn(Task::QueryBatcher, async move {
            tokio::select! {
                () = running => {}
                () = owner.closed() => {}
            }
            Ended::Done
        });
        Self {
            queue,
            flush,
            signal: signal.into(),
            _alive: alive,
        }
    }

    /// Sends the query with the next group.
    pub(crate) async fn ask(&self, query: L::Query) -> Result<L::Reply, RequestFailure> {
        let ended = || RequestFailure::unreachable("the request task has ended");
        let (reply, replied) = oneshot::channel();
        // A forced yield would split the queries of a task that asks many partitions.
        let queued = unconstrained(self.queue.send(PendingQuery { query, reply }));
        queued.await.map_err(|_| ended())?;
        match self.flush {
            // `yield_now` hands its waker to the scheduler, which wakes it after the ready tasks.
            // After a direct wake-up, another thread would send the group's first query alone.
            Flush::AfterReadyTasks => {
                let _ = pin!(yield_now()).poll(&mut Context::from_waker(&self.signal));
            }
            Flush::AtOnce | Flush::After(_) => self.signal.wake_by_ref(),
        }
        replied.await.map_err(|_| ended())?
    }
}

async fn run<L: GroupLane>(
    lane: L,
    flush: Flush,
    signal: Arc<FlushSignal>,
    mut queue: mpsc::Receiver<PendingQuery<L>>,
) {
    let mut in_flight = FuturesUnordered::new();
    let mut left_over = None;
    loop {
        tokio::select! {
            () = signal.0.notified() => {}
            Some(()) = in_flight.next() => continue,
        }
        if let Flush::After(delay) = flush {
            sleep(delay).await;
        }
        loop {
            if in_flight.len() == L::IN_FLIGHT_MAX {
                in_flight.next().await;
            }
            // This pass also serves the signals that arrived meanwhile.
            signal.0.notified().now_or_never();
            let first = match left_over.take().map_or_else(|| queue.try_recv(), Ok) {
                Ok(first) => first,
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return,
            };
            let group;
            (group, left_over) = gather(first, lane.size_max(), || queue.try_recv().ok());
            if !group.is_empty() {
                in_flight.push(exchange(&lane, group));
            }
        }
    }
}

/// Builds a group from `first` and as many queued queries as fit, skipping cancelled queries. Also
/// returns the query that did not fit.
fn gather<L: GroupLane>(
    first: PendingQuery<L>,
    max: GroupSize,
    mut next: impl FnMut() -> Option<PendingQuery<L>>,
) -> (Vec<PendingQuery<L>>, Option<PendingQuery<L>>) {
    let mut total = GroupSize::default();
    let mut group = Vec::new();
    let mut candidate = Some(first);
    while let Some(pending) = candidate {
        if !pending.reply.is_closed() {
            let size = L::size(&pending.query);
            total.request = total.request.saturating_add(size.request);
            total.response = total.response.saturating_add(size.response);
            let is_too_large = total.request > max.request || total.response > max.response;
            if is_too_large && !group.is_empty() {
                return (group, Some(pending));
            }
            group.push(pending);
            if group.len() == GROUP_QUERIES_MAX {
                break;
            }
        }
        candidate = next();
    }
    (group, None)
}

/// Sends a group, and gives each caller its reply.
async fn exchange<L: GroupLane>(lane: &L, group: Vec<PendingQuery<L>>) {
    let (queries, mut callers): (Vec<_>, Vec<_>) = group
        .into_iter()
        .map(|pending| (pending.query, pending.reply))
        .unzip();
    let abandoned = async {
        for caller in &mut callers {
            caller.closed().await;
        }
        sleep(ABANDONED_GRACE).await;
    };
    let replies = tokio::select! {
        biased;
        replies = lane.send(queries) => replies,
        () = abandoned => return,
    };
    match replies {
        Ok(replies) => {
            for (caller, reply) in callers.into_iter().zip(replies) {
                let _ = caller.send(Ok(reply));
            }
        }
        Err(failure) => {
            for caller in callers {
                let _ = caller.send(Err(failure.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// Replies to each query with the number of queries in its group.
    struct Counting;

    impl GroupLane for Counting {
        type Query = (usize, usize);
        type Reply = usize;

        const IN_FLIGHT_MAX: usize = 2;

        fn size(&(request, response): &Self::Query) -> GroupSize {
            GroupSize { request, response }
        }

        fn size_max(&self) -> GroupSize {
            Self::size(&(10, 2_000))
        }

        async fn send(&self, group: Vec<Self::Query>) -> Result<Vec<usize>, RequestFailure> {
            Ok(vec![group.len(); group.len()])
        }
    }

    fn batcher(flush: Flush) -> QueryBatcher<Counting> {
        QueryBatcher::start(Counting, flush, &Supervisor::default())
    }

    async fn groups(sizes: &[(usize, usize)]) -> Vec<usize> {
        let batcher = batcher(Flush::AfterReadyTasks);
        let replies = join_all(sizes.iter().map(|&size| batcher.ask(size))).await;
        replies.into_iter().flatten().collect()
    }

    #[tokio::test]
    async fn groups_are_bounded_and_drop_no_query() {
        assert_eq!(
            groups(&[(0, 1); 600]).await,
            [vec![256; 512], vec![88; 88]].concat()
        );
        assert_eq!(groups(&[(0, 1_000); 5]).await, [2, 2, 2, 2, 1]);
        assert_eq!(
            groups(&[(0, 1), (0, usize::MAX), (0, 1), (0, 1)]).await,
            [1, 1, 2, 2]
        );
        assert_eq!(groups(&[(5, 1), (5, 1), (1, 1)]).await, [2, 2, 1]);
        assert_eq!(groups(&[(11, 1), (0, 1)]).await, [1, 1]);
        assert_eq!(groups(&[(0, 0); 3 * QUEUE_MAX]).await.len(), 3 * QUEUE_MAX);
    }

    #[tokio::test]
    async fn cancelled_queries_are_not_sent() {
        let batcher = batcher(Flush::AtOnce);
        assert!(batcher.ask((0, 0)).now_or_never().is_none());
        assert_eq!(batcher.ask((0, 0)).await.ok(), Some(1));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn idle_threads_do_not_split_the_queries_of_one_task() {
        for _ in 0..50 {
            let replies = tokio::spawn(async {
                let nodes = [Flush::AfterReadyTasks; 3].map(batcher);
                join_all((0..600).map(|at| nodes[at % 3].ask((0, 0)))).await
            });
            for reply in replies.await.expect("joined") {
                assert_eq!(reply.ok(), Some(200));
            }
        }
    }
}

//! Groups queries for counts that are answered at once or shortly: queries that arrive while a
//! request is in flight are sent together in the next one. The counters of one node may share
//! their batchers, so that a count over all partitions is one request to each node. The slowest of
//! them then delays the others, and hedging turns to other nodes.
//!
//! Invariant: a batcher has one request in flight at a time, so groups form under load and never by
//! a timer. Groups and the queue are bounded. A query is not sent if its caller is gone. A group is
//! answered as a whole: queries that may wait and queries that must not use different batchers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::address::{ANSWER_GRACE, Address, Sent};
use crate::failure::RequestFailure;
use headcount_model::CounterName;
use headcount_rpc::messages::{
    COUNTS_PATH, CountsAnswers, CountsGroup, GROUP_EPOCHS_MAX, GROUP_QUERIES_MAX,
    GROUP_TENANTS_MAX, Message, NODE_COUNTS_PATH, NODE_GROUP_TENANTS_MAX, NodeCountsGroup, Request,
};
use headcount_rpc::{CountsQuery, Query};
use headcount_runtime::supervisor::{Ended, Supervisor, Task};

/// Maximum queries that wait for the next request; further callers wait for a place in the queue.
const QUEUE_MAX: usize = 1_024;

type CountsResult = Result<headcount_rpc::Answer<<CountsQuery as Query>::Value>, RequestFailure>;

struct PendingQuery {
    counter: CounterName,
    request: Request<CountsQuery>,
    answer: oneshot::Sender<CountsResult>,
}

/// The target of a batcher's requests.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Recipient {
    /// The counter that its address names.
    Counter,
    /// Any counters of the node at its address.
    Node,
}

/// The batchers for one address.
pub(crate) struct Batchers {
    /// Counts that are known to be covered, or must not wait.
    pub at_once: QueryBatcher,
    /// Counts that may wait briefly for coverage.
    pub shortly: QueryBatcher,
}

impl Batchers {
    pub(crate) fn start(address: &Address, to: Recipient, supervisor: &Supervisor) -> Arc<Self> {
        Arc::new(Self {
            at_once: QueryBatcher::start(address.clone(), to, supervisor),
            shortly: QueryBatcher::start(address.clone(), to, supervisor),
        })
    }
}

/// The batchers of nodes with several counters, by URL. They end with the last client of these
/// counters.
#[derive(Debug, Default)]
pub(crate) struct NodeBatchers(Mutex<HashMap<String, Weak<Batchers>>>);

impl NodeBatchers {
    /// The batchers of the node at `url`. If none run, `start` starts them.
    pub(crate) fn of(&self, url: &str, start: impl FnOnce() -> Arc<Batchers>) -> Arc<Batchers> {
        let mut all = self.0.lock();
        all.retain(|_, batchers| batchers.strong_count() > 0);
        let batchers = all.get(url).and_then(Weak::upgrade).unwrap_or_else(start);
        all.insert(url.to_owned(), Arc::downgrade(&batchers));
        batchers
    }
}

/// The sending end of a batcher. Its task ends when it is dropped.
pub(crate) struct QueryBatcher {
    queue: mpsc::Sender<PendingQuery>,
}

impl QueryBatcher {
    fn start(address: Address, to: Recipient, supervisor: &Supervisor) -> Self {
        let (queue, asked) = mpsc::channel(QUEUE_MAX);
        supervisor.spawn(Task::QueryBatcher, run(address, to, asked));
        Self { queue }
    }

    /// Sends the query with the next group. The query may wait only briefly, since the group after
    /// it waits as well.
    pub(crate) async fn ask(
        &self,
        counter: CounterName,
        request: Request<CountsQuery>,
    ) -> CountsResult {
        let ended = || RequestFailure::unreachable("the request task has ended");
        let (answer, answered) = oneshot::channel();
        let asked = PendingQuery {
            counter,
            request,
            answer,
        };
        self.queue.send(asked).await.map_err(|_| ended())?;
        answered.await.map_err(|_| ended())?
    }
}

async fn run(address: Address, to: Recipient, mut queue: mpsc::Receiver<PendingQuery>) -> Ended {
    let tenants_max = match to {
        Recipient::Counter => GROUP_TENANTS_MAX,
        Recipient::Node => NODE_GROUP_TENANTS_MAX,
    };
    let mut held = None;
    loop {
        let first = match held.take() {
            Some(first) => first,
            None => match queue.recv().await {
                Some(first) => first,
                None => return Ended::Done,
            },
        };
        let group;
        (group, held) = gather(first, tenants_max, || queue.try_recv().ok());
        if group.is_empty() {
            continue;
        }
        let (requests, callers): (Vec<_>, Vec<_>) = group
            .into_iter()
            .map(|asked| ((asked.counter, asked.request), asked.answer))
            .unzip();
        let asked = ask(&address, to, requests).await;
        match asked {
            Ok(answers) => {
                for (caller, answer) in callers.into_iter().zip(answers) {
                    let _ = caller.send(answer);
                }
            }
            Err(failure) => {
                for caller in callers {
                    let _ = caller.send(Err(failure.clone()));
                }
            }
        }
    }
}

/// Builds a group from `first` and as many queued queries as fit, skipping cancelled queries. Also
/// returns the query that did not fit.
fn gather(
    first: PendingQuery,
    tenants_max: usize,
    mut next: impl FnMut() -> Option<PendingQuery>,
) -> (Vec<PendingQuery>, Option<PendingQuery>) {
    let (mut tenants, mut epochs) = (0_usize, 0_usize);
    let mut group: Vec<PendingQuery> = Vec::new();
    let mut candidate = Some(first);
    while let Some(asked) = candidate {
        if !asked.answer.is_closed() {
            tenants += asked.request.query.0.len();
            epochs += asked.request.requirement.batches.iter().count();
            let too_many = tenants > tenants_max || epochs > GROUP_EPOCHS_MAX;
            if too_many && !group.is_empty() {
                return (group, Some(asked));
            }
            group.push(asked);
            if group.len() == GROUP_QUERIES_MAX {
                break;
            }
        }
        candidate = next();
    }
    (group, None)
}

async fn ask(
    address: &Address,
    to: Recipient,
    group: Vec<(CounterName, Request<CountsQuery>)>,
) -> Result<Vec<CountsResult>, RequestFailure> {
    let queries: Vec<_> = group
        .iter()
        .map(|(_, request)| request.query.clone())
        .collect();
    let (path, body) = match to {
        Recipient::Counter => {
            let requests = group.into_iter().map(|(_, request)| request);
            (COUNTS_PATH, CountsGroup(requests.collect()).encode())
        }
        Recipient::Node => (NODE_COUNTS_PATH, NodeCountsGroup(group).encode()),
    };
    let sent = Sent::Post(body.into());
    let CountsAnswers(answers) = address.ask(path, sent, ANSWER_GRACE).await?;
    let mut both = queries.iter().zip(&answers);
    let fit = both.all(|(query, answer)| answer.as_ref().map_or(true, |answer| query.fits(answer)));
    if !fit || queries.len() != answers.len() {
        return Err(RequestFailure::mismatch());
    }
    let answers = answers.into_iter();
    Ok(answers
        .map(|answer| answer.map_err(RequestFailure::Answer))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::{Epoch, Partition, TenantName};
    use headcount_rpc::ReadRequirement;

    fn asked(tenants: usize, epochs: usize) -> (PendingQuery, oneshot::Receiver<CountsResult>) {
        let tenant = TenantName::new("t").expect("valid");
        let tenants: Arc<[TenantName]> = vec![tenant; tenants].into();
        let mut requirement = ReadRequirement::default();
        for epoch in 0..epochs {
            let batches = &mut requirement.batches;
            batches.add(Partition(0), Epoch(epoch as u128), 1);
        }
        let (answer, answered) = oneshot::channel();
        let query = CountsQuery(tenants);
        let request = Request { query, requirement };
        let counter = CounterName::new("c1").expect("valid");
        let asked = PendingQuery {
            counter,
            request,
            answer,
        };
        (asked, answered)
    }

    /// The sizes of the groups that form from queries with these numbers of tenants and epochs.
    fn groups(sizes: &[(usize, usize)]) -> Vec<usize> {
        let (all, _callers): (Vec<_>, Vec<_>) = sizes.iter().map(|&(t, e)| asked(t, e)).unzip();
        let mut all = all.into_iter();
        let mut first = all.next();
        let mut groups = Vec::new();
        while let Some(asked) = first {
            let (group, held) = gather(asked, GROUP_TENANTS_MAX, || all.next());
            groups.push(group.len());
            first = held.or_else(|| all.next());
        }
        groups
    }

    #[test]
    fn groups_are_bounded_and_drop_no_query() {
        assert_eq!(groups(&[(1, 0); 600]), [256, 256, 88]);
        assert_eq!(groups(&[(1_000, 0); 5]), [2, 2, 1]);
        assert_eq!(groups(&[(1, 0), (5_000, 0), (1, 0), (1, 0)]), [1, 1, 2]);
        let many = GROUP_EPOCHS_MAX / 2;
        assert_eq!(groups(&[(1, many), (1, many), (1, 1)]), [2, 1]);
        assert_eq!(groups(&[(1, GROUP_EPOCHS_MAX + 1), (1, 0)]), [1, 1]);
    }

    #[test]
    fn cancelled_queries_are_not_sent() {
        let (first, gone) = asked(1, 0);
        drop(gone);
        let (second, _stays) = asked(1, 0);
        let mut rest = vec![second].into_iter();
        let (group, held) = gather(first, GROUP_TENANTS_MAX, || rest.next());
        assert_eq!((group.len(), held.is_some()), (1, false));

        let (only, gone) = asked(1, 0);
        drop(gone);
        assert!(gather(only, GROUP_TENANTS_MAX, || None).0.is_empty());
    }
}

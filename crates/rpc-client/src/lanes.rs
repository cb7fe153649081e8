//! The kinds of groups that are sent to a node. The node's counters may share them, so that a read
//! of all partitions is one request to each node.
//!
//! Invariant: a group is answered as a whole, so kinds of queries that take different times never
//! share a lane. Each query gets the reply at its own position in the group.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::address::{ANSWER_GRACE, Address, OutgoingRequest};
use crate::failure::RequestFailure;
use crate::query_batcher::{Flush, GroupLane, GroupSize, QueryBatcher};
use crate::stragglers::Stragglers;
use headcount_replication::CounterName;
use headcount_rpc::messages::{
    CountsAnswers, CountsGroup, GROUP_EPOCHS_MAX, GROUP_TENANTS_MAX, GroupPart, Message,
    NODE_COUNTS_PATH, NODE_GROUP_TENANTS_MAX, NodeCountsGroup, ReadGroup, Request,
};
use headcount_rpc::{
    Answer, Counts, CountsQuery, Grouping, ListQuery, MeterQuery, Query, QueryError, Subject,
};
use headcount_runtime::supervisor::Supervisor;

/// Maximum total size of the queries in a [`ReadGroup`]. A larger query is sent alone.
const QUERIES_BYTES_MAX: usize = 256 << 10;

/// How long a poll waits for the polls of other partitions, whose tasks have their own timers.
const POLL_DELAY: Duration = Duration::from_millis(5);

/// The target of requests for counts.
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
    pub at_once: QueryBatcher<CountsLane>,
    /// Counts that may wait for coverage, but only briefly, since the next group waits as well.
    pub shortly: QueryBatcher<CountsLane>,
    reports: QueryBatcher<ReadLane>,
    polls: QueryBatcher<ReadLane>,
    listings: QueryBatcher<ReadLane>,
    meters: QueryBatcher<ReadLane>,
}

impl Batchers {
    pub(crate) fn start(address: &Address, to: Recipient, supervisor: &Supervisor) -> Arc<Self> {
        let counts = || {
            let address = address.clone();
            QueryBatcher::start(CountsLane { address, to }, Flush::AtOnce, supervisor)
        };
        let reads = |Grouping { path, .. }, flush| {
            let address = address.clone();
            QueryBatcher::start(ReadLane { address, path }, flush, supervisor)
        };
        Arc::new(Self {
            at_once: counts(),
            shortly: counts(),
            reports: reads(CountsQuery::GROUPS, Flush::AfterReadyTasks),
            polls: reads(CountsQuery::GROUPS, Flush::After(POLL_DELAY)),
            listings: reads(ListQuery::GROUPS, Flush::AfterReadyTasks),
            meters: reads(MeterQuery::GROUPS, Flush::AfterReadyTasks),
        })
    }

    pub(crate) fn of(&self, subject: &Subject) -> &QueryBatcher<ReadLane> {
        match subject {
            Subject::Report => &self.reports,
            Subject::Poll => &self.polls,
            Subject::Listing { .. } => &self.listings,
            Subject::Meters(_) => &self.meters,
        }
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

/// Groups of counts, measured in required epochs and in tenants. Counts that arrive while a request
/// is in flight form the next group.
pub(crate) struct CountsLane {
    address: Address,
    to: Recipient,
}

impl GroupLane for CountsLane {
    type Query = (CounterName, Request<CountsQuery>);
    type Reply = Result<Answer<Counts>, QueryError>;

    const IN_FLIGHT_MAX: usize = 1;

    fn size((_, request): &Self::Query) -> GroupSize {
        GroupSize {
            request: request.requirement.batches.iter().count(),
            response: request.query.0.len(),
        }
    }

    fn size_max(&self) -> GroupSize {
        GroupSize {
            request: GROUP_EPOCHS_MAX,
            response: match self.to {
                Recipient::Counter => GROUP_TENANTS_MAX,
                Recipient::Node => NODE_GROUP_TENANTS_MAX,
            },
        }
    }

    async fn send(&self, group: Vec<Self::Query>) -> Result<Vec<Self::Reply>, RequestFailure> {
        let queries: Vec<_> = group
            .iter()
            .map(|(_, request)| request.query.clone())
            .collect();
        let (path, body) = match self.to {
            Recipient::Counter => {
                let requests = group.into_iter().map(|(_, request)| request);
                (CountsQuery::PATH, CountsGroup(requests.collect()).encode())
            }
            Recipient::Node => (NODE_COUNTS_PATH, NodeCountsGroup(group).encode()),
        };
        let sent = OutgoingRequest::Post(body.into());
        let CountsAnswers(answers) = self.address.ask(path, sent, ANSWER_GRACE).await?;
        let mut both = queries.iter().zip(&answers);
        let fit = both.all(|(query, answer)| {
            answer
                .as_ref()
                .map_or(true, |answer| query.fits(&answer.value))
        });
        if !fit || queries.len() != answers.len() {
            return Err(RequestFailure::mismatch());
        }
        Ok(answers)
    }
}

/// Groups in the form of a [`ReadGroup`], measured in bytes and in listed tenants.
pub(crate) struct ReadLane {
    address: Address,
    path: &'static str,
}

/// A query in a [`ReadLane`].
pub(crate) struct GroupedRead {
    pub encoded: GroupPart,
    pub subject: Subject,
    pub timeout: Duration,
    /// The lane records stragglers itself, because their callers are often gone by then.
    pub stragglers: Arc<Stragglers>,
    /// Held until the request has ended.
    pub permit: OwnedSemaphorePermit,
}

impl GroupLane for ReadLane {
    type Query = GroupedRead;
    /// The encoded outcome, or `None` if the caller must send the query alone.
    type Reply = Option<GroupPart>;

    // Waiting for an earlier group would add a round trip. A counter's permits run out first.
    const IN_FLIGHT_MAX: usize = 256;

    fn size(read: &GroupedRead) -> GroupSize {
        GroupSize {
            request: read.encoded.bytes().len(),
            response: match read.subject {
                Subject::Listing { limit } => limit,
                _ => 0,
            },
        }
    }

    fn size_max(&self) -> GroupSize {
        GroupSize {
            request: QUERIES_BYTES_MAX,
            response: NODE_GROUP_TENANTS_MAX,
        }
    }

    async fn send(&self, group: Vec<GroupedRead>) -> Result<Vec<Self::Reply>, RequestFailure> {
        // The route for single queries never defers.
        if group.len() == 1 {
            return Ok(vec![None]);
        }
        let timeout = group
            .iter()
            .map(|read| read.timeout)
            .max()
            .unwrap_or_default();
        let (queries, reads): (Vec<_>, Vec<_>) = group
            .into_iter()
            .map(|read| (read.encoded, (read.stragglers, read.subject, read.permit)))
            .unzip();
        let sent = OutgoingRequest::Post(ReadGroup(queries).encode().into());
        let started = Instant::now();
        let ReadGroup(outcomes) = self.address.ask(self.path, sent, timeout).await?;
        if outcomes.len() != reads.len() {
            return Err(RequestFailure::mismatch());
        }
        let mut replies = Vec::with_capacity(reads.len());
        for ((stragglers, subject, _permit), outcome) in reads.into_iter().zip(outcomes) {
            if outcome.is_deferred() {
                stragglers.note_deferred(subject, started.elapsed());
                replies.push(None);
            } else {
                replies.push(Some(outcome));
            }
        }
        Ok(replies)
    }
}

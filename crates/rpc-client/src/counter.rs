//! The client of a counter in another process, over HTTP.
//!
//! Invariant: an answer is the counter's own, to the query that was sent; a counter that does not
//! answer in time is reported as unreachable. The queries that wait are limited: in number here, in
//! time at the counter. A query that does not have to wait never queues behind queries that do.
//!
//! Every query first requests what the counter has: a single item, a list or a whole position in a
//! request of its own, counts in groups (`query_batcher.rs`). If the requirement is known to be
//! covered, that request does not wait at the counter. Other queries let the counter wait for a
//! moment, in separate requests and groups; a counter that delays its commits then commits at once.
//! Only a query that is not covered then, and may wait longer, becomes a request that the counter
//! answers once it covers the requirement. The number of such requests is limited. Further queries
//! wait here for a permit and repeat the first request meanwhile, so that the requests with a
//! permit keep no query from an answer that is available. A query that requires a barrier has a
//! request of its own from the start.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use reqwest::Response;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::known::KnownCoverage;
use crate::node::{Address, NodeClient, RequestFailure, Sent, decode};
use crate::permits::{MOMENT, RequestPermits};
use crate::proof::Authentication;
use crate::query_batcher::{Batchers, Recipient};
use crate::{ClientError, cause};
use headcount_model::{CounterName, Growth, Requirement};
use headcount_rpc::messages::{
    CONTAINS_PATH, COUNTS_PATH, CountsAnswers, CountsGroup, GROWTH_PATH, LIST_PATH, Message,
    Request, SNAPSHOT_PATH, STATUS_PATH, WAIT_MAX,
};
use headcount_rpc::{
    Answer, Answering, Answers, ColdEpochs, ContainsQuery, CountsQuery, ListQuery, Peer, Query,
    QueryError, ReadRequirement, Replica, SnapshotStream, Status,
};

/// How long a counter may take to answer, in addition to the time that it may wait.
pub(crate) const ANSWER_GRACE: Duration = Duration::from_secs(2);

/// How long a request continues when its caller is gone, because another counter was faster.
/// Cancelling it at once would cost its connection.
const ABANDONED_GRACE: Duration = Duration::from_millis(100);

/// Timeout for a snapshot to begin, and for each part of it.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// A counter that is queried over HTTP.
pub struct RemoteCounter {
    name: CounterName,
    address: Address,
    batchers: Arc<Batchers>,
    permits: RequestPermits,
    known: Mutex<KnownCoverage>,
}

impl RemoteCounter {
    /// A client of the counter `name` at `url`. Must be called within a runtime.
    ///
    /// # Errors
    /// If `url` is not an HTTP URL.
    pub fn new(
        name: CounterName,
        url: &str,
        authentication: impl Into<Authentication>,
        client: &NodeClient,
    ) -> Result<Self, ClientError> {
        let address = Address::new(&name, url, authentication.into(), client)?;
        let batchers = Batchers::start(&address, Recipient::Counter, &client.supervisor);
        Ok(Self::with(name, address, batchers))
    }

    /// The same for one of several counters of a node. Their clients share requests for counts, so
    /// they must have the same `authentication`.
    ///
    /// # Errors
    /// If `url` is not an HTTP URL.
    pub fn one_of_several(
        name: CounterName,
        url: &str,
        authentication: impl Into<Authentication>,
        client: &NodeClient,
    ) -> Result<Self, ClientError> {
        let authentication = authentication.into();
        let address = Address::new(&name, url, authentication.clone(), client)?;
        let node = Address::of(None, url, authentication, client)?;
        let start = || Batchers::start(&node, Recipient::Node, &client.supervisor);
        Ok(Self::with(name, address, client.batchers.of(url, start)))
    }

    fn with(name: CounterName, address: Address, batchers: Arc<Batchers>) -> Self {
        Self {
            name,
            address,
            batchers,
            permits: RequestPermits::default(),
            known: Mutex::default(),
        }
    }

    /// Whether the counter is known to cover this, from earlier answers.
    fn is_known(&self, batches: &Requirement) -> bool {
        self.known.lock().covers(batches)
    }

    /// Requests what the counter has, in a request of its own.
    async fn look_up<Q: RemoteQuery>(
        &self,
        query: &Q,
        requirement: &ReadRequirement,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, RequestFailure> {
        let is_known = self.is_known(&requirement.batches);
        let (permit, wait) = self.permits.early(is_known, deadline).await?;
        self.send(permit, query, requirement, wait).await
    }

    /// Sends a query in a request of its own. Its permit is released when the request has ended.
    async fn send<Q: RemoteQuery>(
        &self,
        permit: OwnedSemaphorePermit,
        query: &Q,
        requirement: &ReadRequirement,
        wait: Duration,
    ) -> Result<Answer<Q::Value>, RequestFailure> {
        let requirement = ReadRequirement {
            wait,
            ..requirement.clone()
        };
        let sent = Sent::Post(query.encode(requirement).into());
        let address = self.address.clone();
        let (mut answer, answered) = oneshot::channel();
        #[expect(
            clippy::disallowed_methods,
            reason = "one request; its caller gets an error if it is gone"
        )]
        tokio::spawn(async move {
            let _permit = permit;
            let result = tokio::select! {
                result = address.fetch(Q::PATH, sent, wait + ANSWER_GRACE) => result,
                () = async { answer.closed().await; sleep(ABANDONED_GRACE).await } => return,
            };
            let _ = answer.send(result);
        });
        let body = answered
            .await
            .unwrap_or_else(|_| Err(RequestFailure::unreachable("the request task has ended")))?;
        let answer = query.decode(&body)?;
        match query.fits(&answer) {
            true => Ok(answer),
            false => Err(RequestFailure::mismatch()),
        }
    }
}

/// How a query is sent to a counter.
trait RemoteQuery: Query {
    /// The path of requests with this query.
    const PATH: &'static str;

    /// Encodes a request with only this query.
    fn encode(&self, requirement: ReadRequirement) -> Vec<u8>;

    /// Decodes the response to such a request.
    fn decode(&self, body: &[u8]) -> Result<Answer<Self::Value>, RequestFailure>;

    /// Requests what the counter has.
    fn request_early(
        &self,
        counter: &RemoteCounter,
        requirement: &ReadRequirement,
        deadline: Instant,
    ) -> impl Future<Output = Result<Answer<Self::Value>, RequestFailure>> + Send {
        counter.look_up(self, requirement, deadline)
    }
}

macro_rules! sent_alone {
    ($($query:ty, $path:expr;)+) => {$(
        impl RemoteQuery for $query {
            const PATH: &'static str = $path;

            fn encode(&self, requirement: ReadRequirement) -> Vec<u8> {
                let query = self.clone();
                Request { query, requirement }.encode()
            }

            fn decode(&self, body: &[u8]) -> Result<Answer<Self::Value>, RequestFailure> {
                decode(body)
            }
        }
    )+};
}

sent_alone! {
    ContainsQuery, CONTAINS_PATH;
    ListQuery, LIST_PATH;
}

/// Counts are sent in groups, unless they wait or request a whole position.
impl RemoteQuery for CountsQuery {
    const PATH: &'static str = COUNTS_PATH;

    fn encode(&self, requirement: ReadRequirement) -> Vec<u8> {
        let query = self.clone();
        CountsGroup(vec![Request { query, requirement }]).encode()
    }

    fn decode(&self, body: &[u8]) -> Result<Answer<Self::Value>, RequestFailure> {
        let CountsAnswers(mut answers) = decode(body)?;
        let answer = answers.pop().filter(|_| answers.is_empty());
        answer
            .ok_or_else(RequestFailure::mismatch)?
            .map_err(RequestFailure::Answer)
    }

    async fn request_early(
        &self,
        counter: &RemoteCounter,
        requirement: &ReadRequirement,
        deadline: Instant,
    ) -> Result<Answer<Self::Value>, RequestFailure> {
        if requirement.whole_position {
            return counter.look_up(self, requirement, deadline).await;
        }
        let (query, mut requirement) = (self.clone(), requirement.clone());
        let at_once = counter.is_known(&requirement.batches) || requirement.wait.is_zero();
        let (batcher, wait_max) = match at_once {
            true => (&counter.batchers.at_once, Duration::ZERO),
            false => (&counter.batchers.shortly, MOMENT),
        };
        requirement.wait = requirement.wait.min(wait_max);
        let asked = batcher.ask(counter.name.clone(), Request { query, requirement });
        timeout_at(deadline + ANSWER_GRACE, asked)
            .await
            .unwrap_or(Err(RequestFailure::TimedOut))
    }
}

impl<Q: RemoteQuery> Answers<Q> for RemoteCounter {
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        let answer = async move {
            let deadline = Instant::now() + requirement.wait.min(WAIT_MAX);
            let late = |permit| {
                let wait = deadline.saturating_duration_since(Instant::now());
                self.send(permit, query, requirement, wait)
            };
            if !requirement.barriers.is_empty() {
                return late(self.permits.proving(deadline).await?).await;
            }
            let early = || query.request_early(self, requirement, deadline);
            let is_full = |answer: &Answer<Q::Value>| {
                if !matches!(requirement.cold, ColdEpochs::Page(_)) {
                    self.known.lock().note(&answer.coverage);
                }
                answer.coverage.is_full()
            };
            self.permits
                .early_or_late(deadline, is_full, early, late)
                .await
        };
        answer
            .map(|answer| answer.map_err(RequestFailure::into))
            .boxed()
    }
}

impl Replica for RemoteCounter {
    fn name(&self) -> &str {
        self.name.as_str()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        let status = self.address.ask(STATUS_PATH, Sent::Get, ANSWER_GRACE);
        status
            .map(|status| status.map_err(RequestFailure::into))
            .boxed()
    }

    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        let growth = self.address.ask(GROWTH_PATH, Sent::Get, ANSWER_GRACE);
        growth
            .map(|growth| growth.map_err(RequestFailure::into))
            .boxed()
    }
}

impl Peer for RemoteCounter {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        async move {
            let begun = timeout(
                SNAPSHOT_TIMEOUT,
                self.address.open(SNAPSHOT_PATH, Sent::Get),
            );
            let response = begun.await.unwrap_or(Err(RequestFailure::TimedOut))?;
            Ok(parts(response))
        }
        .boxed()
    }
}

/// The parts of a long response, each of which must arrive in time.
pub(crate) fn parts(response: Response) -> SnapshotStream {
    let parts = stream::unfold(Some(response), async |response| {
        let mut response = response?;
        match next_part(&mut response).await {
            Ok(part) => Some((Ok(part?), Some(response))),
            // Nothing follows an error.
            Err(error) => Some((Err(error), None)),
        }
    });
    parts.boxed()
}

async fn next_part(response: &mut Response) -> Result<Option<Bytes>, QueryError> {
    match timeout(SNAPSHOT_TIMEOUT, response.chunk()).await {
        Ok(Ok(part)) => Ok(part),
        Ok(Err(error)) => Err(QueryError::Unreachable(cause(&error))),
        Err(_) => Err(QueryError::Unreachable("the response stalled".into())),
    }
}

#[cfg(feature = "test-util")]
impl RemoteCounter {
    /// The permits of requests that wait, and of queries that wait for such a permit or have one.
    #[must_use]
    pub fn waiting_permits(&self) -> (&tokio::sync::Semaphore, &tokio::sync::Semaphore) {
        (&self.permits.waiting, &self.permits.waiting_here)
    }
}

#[cfg(test)]
#[path = "counter_tests.rs"]
mod tests;

#[cfg(test)]
#[path = "waiting_tests.rs"]
mod waiting_tests;

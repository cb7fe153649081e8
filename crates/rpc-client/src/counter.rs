//! The client of a counter in another process, over HTTP.
//!
//! Invariant: an answer is the counter's own, to the query that was sent; a counter that does not
//! answer in time is reported as unreachable. The queries that wait are limited: in number here, in
//! time at the counter. A query that does not have to wait never queues behind queries that do.
//!
//! A query starts with an *early* request for the counter's current state. If the requirement is
//! known to be covered, the early request does not wait at the counter. Other early requests wait
//! briefly, which makes a counter with delayed commits commit at once.
//!
//! A query that is still not covered, and has time left, sends a *late* request: a long poll that
//! returns once the requirement is covered. Late requests need a permit. A query that waits for a
//! permit keeps repeating its early request, so permit holders never block an available answer. A
//! query that requires a barrier waits at the counter from the start.
//!
//! Early requests and barrier reports are sent in groups (`lanes.rs`), except for items, scans,
//! whole positions and stragglers. Late requests are always sent alone.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use reqwest::Response;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::address::{ANSWER_GRACE, Address, OutgoingRequest, decode};
use crate::failure::RequestFailure;
use crate::known::KnownCoverage;
use crate::lanes::{Batchers, GroupedRead, Recipient};
use crate::node::NodeClient;
use crate::permits::{MOMENT, RequestPermits};
use crate::stragglers::Stragglers;
use headcount_auth::ClusterSecret;
use headcount_client::{ClientError, cause};
use headcount_model::Growth;
use headcount_replication::{CounterName, Requirement};
use headcount_rpc::messages::{
    CountsAnswers, CountsGroup, ERASURE_PATH, Expired, GROWTH_PATH, GroupPart, GroupedQuery,
    Message, QueryOutcome, Request, SNAPSHOT_PATH, STATUS_PATH, WAIT_MAX,
};
use headcount_rpc::{
    Answer, Answering, Answers, CountsQuery, ERASURE_TIMEOUT, ErasureReply, ErasureRequest,
    LISTING_TIME_MAX, Peer, Query, QueryError, ReadRequirement, Replica, SnapshotStream, Status,
    Subject,
};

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
    stragglers: Arc<Stragglers>,
}

impl RemoteCounter {
    /// A client of the counter `name` at `url`. Must be called within a runtime.
    ///
    /// # Errors
    /// If `url` is not an HTTP URL.
    pub fn new(
        name: CounterName,
        url: &str,
        secret: Option<ClusterSecret>,
        client: &NodeClient,
    ) -> Result<Self, ClientError> {
        let address = Address::new(&name, url, secret, &client.pool)?;
        let batchers = Batchers::start(&address, Recipient::Counter, &client.supervisor);
        Ok(Self::with(name, address, batchers))
    }

    /// A client of one of a node's several counters. These clients batch their queries
    /// together, so all must have the same `secret`.
    ///
    /// # Errors
    /// If `url` is not an HTTP URL.
    pub fn one_of_several(
        name: CounterName,
        url: &str,
        secret: Option<ClusterSecret>,
        client: &NodeClient,
    ) -> Result<Self, ClientError> {
        let address = Address::new(&name, url, secret.clone(), &client.pool)?;
        let node = Address::of(None, url, secret, &client.pool)?;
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
            stragglers: Arc::default(),
        }
    }

    /// Whether earlier answers show that the counter covers `batches`.
    fn is_known(&self, batches: &Requirement) -> bool {
        self.known.lock().covers(batches)
    }

    /// Sends the early request, for the counter's current state.
    async fn request_early<Q: Query>(
        &self,
        query: &Q,
        requirement: &ReadRequirement,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, RequestFailure> {
        let Some((tenants, own)) = query.as_counts().filter(|_| !requirement.whole_position) else {
            // Boxed to keep the future of a plain count small.
            return Box::pin(self.look_up(query, requirement, deadline)).await;
        };
        let query = CountsQuery(Arc::clone(tenants));
        let mut requirement = requirement.clone();
        let at_once = self.is_known(&requirement.batches) || requirement.wait.is_zero();
        let (batcher, wait_max) = if at_once {
            (&self.batchers.at_once, Duration::ZERO)
        } else {
            (&self.batchers.shortly, MOMENT)
        };
        requirement.wait = requirement.wait.min(wait_max);
        let asked = batcher.ask((self.name.clone(), Request { query, requirement }));
        let answer = timeout_at(deadline + ANSWER_GRACE, asked).await;
        let answer = answer.unwrap_or(Err(RequestFailure::TimedOut))?;
        Ok(answer
            .map_err(RequestFailure::Answer)?
            .map(|counts| own(counts.0)))
    }

    /// Sends the early request of any query but a plain count.
    async fn look_up<Q: Query>(
        &self,
        query: &Q,
        requirement: &ReadRequirement,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, RequestFailure> {
        let wait = if self.is_known(&requirement.batches) {
            Duration::ZERO
        } else {
            time_until(deadline).min(MOMENT)
        };
        let alone = || async {
            let permit = self.permits.early(wait, deadline).await?;
            self.send(permit, query, requirement, wait).await
        };
        let grouped = |subject| async {
            let permit = unconstrained(self.permits.early(wait, deadline)).await?;
            self.send_grouped(permit, subject, query, requirement, wait)
                .await
        };
        let answer = self
            .route(query, requirement, !wait.is_zero(), grouped, alone)
            .await?;
        if !wait.is_zero() {
            self.stragglers.set_behind(!answer.coverage.is_full());
        }
        Ok(answer)
    }

    /// Sends a query that waits for barriers.
    async fn prove<Q: Query>(
        &self,
        query: &Q,
        requirement: &ReadRequirement,
        deadline: Instant,
    ) -> Result<Answer<Q::Value>, RequestFailure> {
        let alone = || async {
            let permit = self.permits.proving(deadline).await?;
            self.send(permit, query, requirement, time_until(deadline))
                .await
        };
        let grouped = |subject| async {
            // A forced yield would split the reports of a task that asks many partitions.
            let permit = unconstrained(self.permits.proving(deadline)).await?;
            self.send_grouped(permit, subject, query, requirement, time_until(deadline))
                .await
        };
        self.route(query, requirement, false, grouped, alone).await
    }

    /// Sends a query in a group if possible, and alone if no group answers it.
    async fn route<Q: Query, G, A>(
        &self,
        query: &Q,
        requirement: &ReadRequirement,
        awaits_batches: bool,
        grouped: impl FnOnce(Subject) -> G,
        alone: impl FnOnce() -> A,
    ) -> Result<Answer<Q::Value>, RequestFailure>
    where
        G: Future<Output = Result<Option<Answer<Q::Value>>, RequestFailure>>,
        A: Future<Output = Result<Answer<Q::Value>, RequestFailure>>,
    {
        // Without a known revision, the answer may name any number of epochs.
        let is_delta = requirement.since.is_some();
        let Some(subject) = query.subject(requirement).filter(|_| is_delta) else {
            return alone().await;
        };
        if self.stragglers.admits(&subject, awaits_batches) {
            if let Some(answer) = grouped(subject).await? {
                return Ok(answer);
            }
            // A repetition has a head start, so its latency must not readmit a straggler.
            return alone().await;
        }
        let started = Instant::now();
        let answer = alone().await?;
        if answer.coverage.barriers {
            self.stragglers.note_answered(&subject, started.elapsed());
        }
        Ok(answer)
    }

    /// Sends a query with the next group. Returns `None` if the query must be sent alone.
    async fn send_grouped<Q: Query>(
        &self,
        permit: OwnedSemaphorePermit,
        subject: Subject,
        query: &Q,
        requirement: &ReadRequirement,
        wait: Duration,
    ) -> Result<Option<Answer<Q::Value>>, RequestFailure> {
        let batcher = self.batchers.of(&subject);
        let read = GroupedRead {
            encoded: GroupPart::new(&GroupedQuery {
                counter: Cow::Borrowed(&self.name),
                query: Cow::Borrowed(query),
                requirement: ReadRequirement {
                    wait,
                    ..requirement.clone()
                },
            }),
            subject,
            timeout: wait + Q::WORK_TIME_MAX + ANSWER_GRACE,
            stragglers: Arc::clone(&self.stragglers),
            permit,
        };
        let reply = timeout(read.timeout, batcher.ask(read)).await;
        let Some(outcome) = reply.unwrap_or(Err(RequestFailure::TimedOut))? else {
            return Ok(None);
        };
        let outcome: QueryOutcome<Q::Value> = decode(outcome.bytes())?;
        let answer = Result::from(outcome).map_err(RequestFailure::Answer)?;
        checked(query, answer).map(Some)
    }

    /// Sends a query in a request of its own. Its permit is released when the request has ended.
    async fn send<Q: Query>(
        &self,
        permit: OwnedSemaphorePermit,
        query: &Q,
        requirement: &ReadRequirement,
        wait: Duration,
    ) -> Result<Answer<Q::Value>, RequestFailure> {
        // Callers that cannot wait for a long position have a deadline of their own.
        let listing = if requirement.whole_position {
            LISTING_TIME_MAX
        } else {
            Duration::ZERO
        };
        let answer_timeout = wait + Q::WORK_TIME_MAX + listing + ANSWER_GRACE;
        let requirement = ReadRequirement {
            wait,
            ..requirement.clone()
        };
        let sent = OutgoingRequest::Post(encode_request(query, requirement).into());
        let address = self.address.clone();
        let (mut answer, answered) = oneshot::channel();
        #[expect(
            clippy::disallowed_methods,
            reason = "one request; its caller gets an error if it is gone"
        )]
        tokio::spawn(async move {
            let _permit = permit;
            let result = tokio::select! {
                result = address.fetch(Q::PATH, sent, answer_timeout) => result,
                () = async { answer.closed().await; sleep(ABANDONED_GRACE).await } => return,
            };
            let _ = answer.send(result);
        });
        let body = match answered.await {
            Ok(body) => body,
            Err(_) => Err(RequestFailure::unreachable("the request task has ended")),
        }?;
        checked(query, decode_answer(query, &body)?)
    }
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Rejects an answer that does not have the form that `query` requests.
fn checked<Q: Query>(
    query: &Q,
    answer: Answer<Q::Value>,
) -> Result<Answer<Q::Value>, RequestFailure> {
    if query.fits(&answer.value) {
        Ok(answer)
    } else {
        Err(RequestFailure::mismatch())
    }
}

/// Encodes a request with only this query.
fn encode_request<Q: Query>(query: &Q, requirement: ReadRequirement) -> Vec<u8> {
    if let Some((tenants, _)) = query.as_counts() {
        let query = CountsQuery(Arc::clone(tenants));
        return CountsGroup(vec![Request { query, requirement }]).encode();
    }
    let query = query.clone();
    Request { query, requirement }.encode()
}

/// Decodes the response to such a request.
fn decode_answer<Q: Query>(query: &Q, body: &[u8]) -> Result<Answer<Q::Value>, RequestFailure> {
    let Some((_, own)) = query.as_counts() else {
        return decode(body).map_err(|failure| refusal(body).unwrap_or(failure));
    };
    let CountsAnswers(mut answers) = decode(body)?;
    let answer = answers.pop().filter(|_| answers.is_empty());
    let answer = answer.ok_or_else(RequestFailure::mismatch)?;
    Ok(answer
        .map_err(RequestFailure::Answer)?
        .map(|counts| own(counts.0)))
}

/// Decodes an [`Expired`] refusal from a body that is not an answer.
fn refusal(body: &[u8]) -> Option<RequestFailure> {
    let Expired { expired_before } = Expired::decode(body).ok()?;
    Some(RequestFailure::Answer(QueryError::Expired(expired_before)))
}

impl<Q: Query> Answers<Q> for RemoteCounter {
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        let answer = async move {
            let deadline = Instant::now() + requirement.wait.min(WAIT_MAX);
            let late = |permit| self.send(permit, query, requirement, time_until(deadline));
            if !requirement.barriers.is_empty() {
                // Boxed to keep the future of a plain count small.
                return Box::pin(self.prove(query, requirement, deadline)).await;
            }
            let early = || self.request_early(query, requirement, deadline);
            let is_full = |answer: &Answer<Q::Value>| {
                self.known.lock().note(&answer.coverage);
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
        let status = self
            .address
            .ask(STATUS_PATH, OutgoingRequest::Get, ANSWER_GRACE);
        status
            .map(|status| status.map_err(RequestFailure::into))
            .boxed()
    }

    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        let sent = OutgoingRequest::Post(request.encode().into());
        let reply = self.address.ask(ERASURE_PATH, sent, ERASURE_TIMEOUT);
        reply
            .map(|reply| reply.map_err(RequestFailure::into))
            .boxed()
    }

    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        let growth = self
            .address
            .ask(GROWTH_PATH, OutgoingRequest::Get, ANSWER_GRACE);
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
                self.address.open(SNAPSHOT_PATH, OutgoingRequest::Get),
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
    /// The semaphores for late requests, and for queries that hold or await a late permit.
    pub fn waiting_permits(&self) -> (&tokio::sync::Semaphore, &tokio::sync::Semaphore) {
        (&self.permits.waiting, &self.permits.waiting_here)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use tokio::net::TcpListener;

    use super::*;
    use crate::scripted_server::scripted_server;
    use headcount_model::{ItemHash, TenantName};
    use headcount_replication::Epoch;
    use headcount_rpc::{ContainsQuery, Counts};
    use headcount_runtime::supervisor::Supervisor;

    pub(crate) const LONG: Duration = Duration::from_secs(30);

    pub(crate) fn remote(name: &str, url: &str, secret: Option<ClusterSecret>) -> RemoteCounter {
        let name = CounterName::new(name).expect("allowed");
        let client = NodeClient::new(&Supervisor::default(), None).expect("a client");
        RemoteCounter::new(name, url, secret, &client).expect("a URL")
    }

    pub(crate) fn tenant(name: &str) -> TenantName {
        TenantName::new(name).expect("valid")
    }

    pub(crate) fn required(sequence: u64, wait: Duration) -> ReadRequirement {
        let mut requirement = ReadRequirement {
            wait,
            ..ReadRequirement::default()
        };
        requirement.batches.add(Epoch(1), sequence);
        requirement
    }

    /// Requests the count of one tenant.
    pub(crate) fn counts(
        remote: &RemoteCounter,
        requirement: ReadRequirement,
    ) -> BoxFuture<'_, Result<Answer<Counts>, QueryError>> {
        let query = CountsQuery(Arc::new([tenant("a")]));
        async move { remote.read(&query, &requirement).await }.boxed()
    }

    #[tokio::test]
    async fn concurrent_queries_are_batched() {
        const CALLERS: usize = 100;
        let mut server = scripted_server().await;
        let remote = remote("c1", &server.url, None);
        let ask = || counts(&remote, ReadRequirement::default());
        let mut first = ask();
        assert!((&mut first).now_or_never().is_none());
        assert_eq!(server.seen.recv().await, Some(1));
        // While that request is in flight, these queries gather.
        let mut rest = futures_util::future::join_all((0..CALLERS).map(|_| ask()));
        let mut gone = ask();
        assert!((&mut rest).now_or_never().is_none());
        assert!((&mut gone).now_or_never().is_none());
        drop(gone);
        server.let_go.add_permits(2);
        assert!(first.await.is_ok());
        let answers = tokio::time::timeout(LONG, rest).await.expect("answered");
        assert_eq!(
            server.seen.recv().await,
            Some(CALLERS),
            "all except the dropped one"
        );
        assert_eq!(server.requests.load(Ordering::Relaxed), 2);
        for answer in answers {
            assert_eq!(answer.expect("answered").value.0, [1]);
        }
    }

    #[tokio::test]
    async fn an_uncovered_query_waits_without_blocking_others() {
        let mut server = scripted_server().await;
        let remote = remote("c1", &server.url, None);
        let mut waits = counts(&remote, required(1, LONG));
        server.let_go.add_permits(1);
        let both = async { (server.seen.recv().await, server.seen.recv().await) };
        tokio::select! {
            _ = &mut waits => panic!("answered too early"),
            seen = both => assert_eq!(seen, (Some(1), Some(1))),
        }
        // The query waits at the counter, in its second request. Another query is answered at once.
        server.let_go.add_permits(1);
        let other = counts(&remote, ReadRequirement::default());
        let other = tokio::time::timeout(LONG, other).await.expect("in time");
        assert!(other.expect("answered").coverage.is_full());
        assert!((&mut waits).now_or_never().is_none());
        server.let_waiting_go.add_permits(1);
        let waited = tokio::time::timeout(LONG, waits).await.expect("in time");
        assert!(waited.expect("answered").coverage.is_full());
    }

    #[tokio::test]
    async fn a_counter_that_stalls_or_is_gone_is_unreachable_in_time() {
        let server = scripted_server().await;
        let stalled = remote("c1", &server.url, None);
        let wait = Duration::from_millis(300);
        let started = Instant::now();
        let counts = counts(&stalled, required(1, wait));
        let tenant = tenant("a");
        let hash = ItemHash::of_id("1");
        let query = ContainsQuery { tenant, hash };
        let requirement = required(1, wait);
        let contains = stalled.read(&query, &requirement);
        let (counts, status, contains) = tokio::join!(counts, stalled.status(), contains);
        let failed = [counts.err(), status.err(), contains.err()];
        for error in failed {
            assert!(
                matches!(error, Some(QueryError::Unreachable(_))),
                "{error:?}"
            );
        }
        let took = started.elapsed();
        assert!(
            took >= ANSWER_GRACE && took < ANSWER_GRACE + wait + LONG,
            "{took:?}"
        );

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        drop(listener);
        let gone = remote("c1", &url, None);
        let requirement = required(1, LONG);
        let answer = tokio::time::timeout(LONG, gone.coverage(&requirement));
        assert!(matches!(
            answer.await.expect("at once"),
            Err(QueryError::Unreachable(_))
        ));
        assert!(gone.snapshot().await.is_err());

        let name = || CounterName::new("c1").expect("allowed");
        let client = NodeClient::new(&Supervisor::default(), None).expect("a client");
        for bad in ["", "c1:3000", "ftp://c1"] {
            assert!(
                RemoteCounter::new(name(), bad, None, &client).is_err(),
                "{bad}"
            );
        }
    }
}

#[cfg(test)]
mod waiting_tests {
    use super::tests::{LONG, counts, remote, required};
    use super::*;
    use crate::scripted_server::scripted_server;

    #[tokio::test]
    async fn a_waiting_group_does_not_block_immediate_queries() {
        let mut server = scripted_server().await;
        let remote = remote("c1", &server.url, None);
        let mut waits = counts(&remote, required(1, LONG));
        assert!((&mut waits).now_or_never().is_none());
        assert_eq!(server.seen.recv().await, Some(1));
        // The first group is not answered yet. The next two queries are sent nevertheless.
        for _ in 0..2 {
            let mut eventual = counts(&remote, ReadRequirement::default());
            let seen = tokio::select! {
                _ = &mut eventual => panic!("answered before it was allowed"),
                seen = timeout(LONG, server.seen.recv()) => seen.expect("in time"),
            };
            assert_eq!(seen, Some(1));
            // The first query is answered as well, and then waits in a request of its own.
            server.let_go.add_permits(2);
            let answered = tokio::time::timeout(LONG, eventual).await;
            assert!(answered.expect("in time").is_ok());
        }
        server.let_waiting_go.add_permits(1);
        let waited = tokio::time::timeout(LONG, waits).await.expect("in time");
        assert!(waited.expect("answered").coverage.is_full());
    }
}

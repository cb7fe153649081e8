//! Tests of reports, polls, listings and meter reads that share requests to a node.
//!
//! Invariant: the tests count requests, and never measure time.

use std::any::Any;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use headcount_model::{Growth, MeterQuestion};
use headcount_rpc::{
    Answer, Answering, ErasureReply, ErasureRequest, ListedQuery, Query, Revision, SnapshotStream,
    Status,
};
use tokio::sync::Semaphore;

use super::*;

/// A counter whose meter reads are slow for the tenant `slow`, and fail for `busy` and `broken`.
struct Uneven {
    inner: LocalCounter<MemoryReader>,
    /// A slow read finishes while this has a permit.
    gate: Semaphore,
}

impl<Q: Query> Answers<Q> for Uneven
where
    LocalCounter<MemoryReader>: Answers<Q>,
{
    fn read<'a>(&'a self, asked: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        Box::pin(async move {
            let Some(query) = (asked as &dyn Any).downcast_ref::<MeterQuery>() else {
                return self.inner.read(asked, requirement).await;
            };
            match query.question.tenant().map(TenantName::as_str) {
                Some("slow") => drop(self.gate.acquire().await),
                Some("busy") => return Err(QueryError::Busy),
                Some("broken") => return Err(QueryError::Store(format!("{:?}", query.share()))),
                _ => {}
            }
            self.inner.read(asked, requirement).await
        })
    }
}

impl Replica for Uneven {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        self.inner.status()
    }

    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        self.inner.growth()
    }

    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        self.inner.erasure(request)
    }
}

impl Peer for Uneven {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        self.inner.snapshot()
    }
}

/// A node with a counter for each partition, and their clients.
struct Node {
    logs: Vec<LocalLog>,
    counters: Vec<Arc<Uneven>>,
    remotes: Vec<RemoteCounter>,
    proxy: Arc<Proxy>,
    client: NodeClient,
}

impl Node {
    async fn start(partitions: usize) -> Self {
        let start = |partition| {
            let (log, inner) = counter(&format!("c1-p{partition}"));
            let gate = Semaphore::new(0);
            (log, Arc::new(Uneven { inner, gate }))
        };
        let (logs, counters): (Vec<_>, Vec<_>) = (0..partitions).map(start).unzip();
        let peers = counters.iter().map(|one| Arc::clone(one) as Arc<dyn Peer>);
        let mut node = Self {
            proxy: Proxy::start(&node_of(peers.collect()).await).await,
            client: NodeClient::new(&Supervisor::default(), None).expect("a client"),
            remotes: Vec::new(),
            logs,
            counters,
        };
        node.connect(partitions).await;
        node
    }

    /// Replaces the clients, as a coordinator does when the node has restarted.
    async fn connect(&mut self, partitions: usize) {
        let connect = |partition| {
            let name = CounterName::new(&format!("c1-p{partition}")).expect("allowed");
            let new = match partitions {
                1 => RemoteCounter::new,
                _ => RemoteCounter::one_of_several,
            };
            new(name, &self.proxy.url, secret(SECRET), &self.client).expect("a URL")
        };
        self.remotes = (0..partitions).map(connect).collect();
        // The first request to each address is repeated with the node's challenge.
        join_all(self.remotes.iter().map(Replica::status)).await;
        self.ask(&counts_of(&[]), &ReadRequirement::default()).await;
        self.requests();
    }

    /// The paths of the requests since the last call, sorted.
    fn requests(&self) -> Vec<String> {
        let mut paths = std::mem::take(&mut *self.proxy.paths.lock());
        paths.sort();
        paths
    }

    async fn until_requested(&self, path: &str) {
        let deadline = Instant::now() + LONG;
        while !self.proxy.paths.lock().iter().any(|seen| seen == path) {
            assert!(Instant::now() < deadline, "no request for {path}");
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Asks all partitions at once.
    async fn ask<Q: ListedQuery>(
        &self,
        query: &Q,
        requirement: &ReadRequirement,
    ) -> Vec<Result<Answer<Q::Value>, QueryError>> {
        join_all(self.remotes.iter().map(|one| query.ask(one, requirement))).await
    }

    /// Asks all partitions at once, and compares with the counters' own answers.
    async fn check<Q>(&self, query: &Q, requirement: &ReadRequirement)
    where
        Q: ListedQuery<Value: PartialEq + std::fmt::Debug>,
    {
        let answers = self.ask(query, requirement).await;
        let own = self
            .counters
            .iter()
            .map(|one| query.ask(&**one, requirement));
        assert_eq!(answers, join_all(own).await);
    }

    async fn pass_barrier(&self, partitions: std::ops::Range<usize>) {
        for partition in partitions {
            let barrier = Arc::new(Batch::new(id(9, 1), 0, Vec::new()));
            self.logs[partition]
                .append(barrier)
                .await
                .expect("appended");
            let passed = self.counters[partition].coverage(&report(LONG)).await;
            assert!(passed.expect("answered").barriers);
        }
    }
}

/// No requirement, from a coordinator that knows the counter's revision.
fn known() -> ReadRequirement {
    ReadRequirement {
        since: Some(Revision {
            life: 7,
            commits: 0,
        }),
        ..ReadRequirement::default()
    }
}

fn poll() -> ReadRequirement {
    ReadRequirement {
        whole_position: true,
        ..known()
    }
}

fn report(wait: Duration) -> ReadRequirement {
    ReadRequirement {
        barriers: vec![id(9, 1)],
        wait,
        ..poll()
    }
}

fn by_id(name: &str, ids: usize) -> MeterQuery {
    let ids = (0..ids).map(|id| ItemHash::of_id(&id.to_string()));
    MeterQuery {
        question: MeterQuestion::ById(tenant(name), ids.collect()),
        key: Some("app".into()),
    }
}

#[tokio::test]
async fn a_read_of_all_partitions_is_one_request() {
    let node = Node::start(16).await;
    node.logs[3]
        .append(batch(1, &["a"]))
        .await
        .expect("appended");
    node.pass_barrier(0..16).await;
    node.check(&counts_of(&[]), &report(LONG)).await;
    assert_eq!(node.requests(), ["node/reports"]);
    node.check(&counts_of(&[]), &poll()).await;
    assert_eq!(node.requests(), ["node/reports"]);
    node.check(&first_tenant(), &known()).await;
    assert_eq!(node.requests(), ["node/list"]);
    node.check(&by_id("a", 1), &known()).await;
    assert_eq!(node.requests(), ["node/meters"]);
}

#[tokio::test]
async fn scans_large_queries_and_unknown_revisions_are_sent_alone() {
    let node = Node::start(2).await;
    node.check(&meter_query(Aggregate::Digest), &known()).await;
    node.check(&by_id("a", 6_000), &known()).await;
    node.check(&by_id("a", 1), &ReadRequirement::default())
        .await;
    assert_eq!(node.requests(), ["meters"; 6]);
    let mut long = first_tenant();
    long.range.limit = 10_000;
    node.check(&long, &known()).await;
    assert_eq!(node.requests(), ["list"; 2]);
}

#[tokio::test]
async fn a_barrier_counts_only_for_the_counter_that_received_it() {
    let mut node = Node::start(3).await;
    node.connect(4).await;
    node.pass_barrier(1..2).await;
    let reports = node.ask(&counts_of(&[]), &report(Duration::ZERO)).await;
    let passed = reports.into_iter().map(|one| Ok(one?.coverage.barriers));
    let absent = QueryError::Unreachable("c1-p3 is not at this address any more".into());
    assert_eq!(
        passed.collect::<Vec<_>>(),
        [Ok(false), Ok(true), Ok(false), Err(absent)]
    );
    assert_eq!(node.requests(), ["node/reports"]);
}

#[tokio::test]
async fn tenants_of_one_partition_share_a_request_but_no_error() {
    let node = Node::start(1).await;
    let known = known();
    let queries = ["a", "busy", "broken", "b"].map(|name| by_id(name, 1));
    join_all(queries.iter().map(|query| node.check(query, &known))).await;
    assert_eq!(node.requests(), ["node/meters"]);
}

#[tokio::test]
async fn a_group_that_awaits_barriers_blocks_no_other_group() {
    let node = Node::start(2).await;
    let nobody = counts_of(&[]);
    let waiting = report(LONG);
    let others = async {
        node.until_requested("node/reports").await;
        node.check(&nobody, &report(Duration::ZERO)).await;
        node.check(&nobody, &poll()).await;
        assert_eq!(node.requests(), ["node/reports"; 3]);
        node.pass_barrier(0..2).await;
    };
    for answer in tokio::join!(node.ask(&nobody, &waiting), others).0 {
        assert!(answer.expect("answered").coverage.barriers);
    }
}

#[tokio::test]
async fn a_halted_replica_leaves_the_groups_until_it_is_prompt_again() {
    let node = Node::start(3).await;
    let report = report(LONG);
    node.pass_barrier(1..3).await;
    // A coordinator drops the query once other nodes have given it a majority.
    let mut halted = node.remotes[0].coverage(&report);
    assert!((&mut halted).now_or_never().is_none());
    let healthy = join_all(node.remotes[1..].iter().map(|one| one.coverage(&report)));
    let abandon = node.until_requested("node/reports").map(|()| drop(halted));
    for coverage in tokio::join!(healthy, abandon).0 {
        assert!(coverage.expect("answered").barriers);
    }
    assert_eq!(node.requests(), ["node/reports"]);

    node.pass_barrier(0..1).await;
    node.check(&counts_of(&[]), &report).await;
    assert_eq!(node.requests(), ["counts", "node/reports"]);
    let readmitted = async {
        while node.requests() != ["node/reports"] {
            node.check(&counts_of(&[]), &report).await;
        }
    };
    timeout(LONG, readmitted).await.expect("readmitted");
}

#[tokio::test]
async fn a_replica_that_lacks_batches_waits_outside_the_groups() {
    let node = Node::start(3).await;
    let list = first_tenant();
    let needs = |sequence, wait| ReadRequirement {
        since: known().since,
        ..required(sequence, wait)
    };
    let needed = needs(1, LONG);
    let mut waiting = node.remotes[0].read(&list, &needed);
    let late = node.remotes[0].waiting_permits().0;
    let free = late.available_permits();
    while late.available_permits() == free {
        assert!(
            timeout(Duration::from_millis(1), &mut waiting)
                .await
                .is_err()
        );
    }
    for (sequence, expected) in [(2, &["list", "node/list"][..]), (4, &["node/list"])] {
        for log in &node.logs {
            log.append(batch(sequence - 1, &["a"]))
                .await
                .expect("appended");
        }
        if sequence == 2 {
            assert!((&mut waiting).await.expect("answered").coverage.is_full());
        }
        for log in &node.logs {
            log.append(batch(sequence, &["a"])).await.expect("appended");
        }
        node.requests();
        node.check(&list, &needs(sequence, LONG)).await;
        assert_eq!(node.requests(), expected);
    }
}

#[tokio::test]
async fn a_slow_tenant_is_repeated_alone_once_and_then_kept_out() {
    let node = Node::start(1).await;
    let known = known();
    let [slow, a, b] = ["slow", "a", "b"].map(|name| by_id(name, 1));
    tokio::join!(node.check(&slow, &known), async {
        tokio::join!(node.check(&a, &known), node.check(&b, &known));
        node.counters[0].gate.add_permits(1);
    });
    assert_eq!(node.requests(), ["meters", "node/meters"]);
    join_all([&slow, &a, &b].map(|query| node.check(query, &known))).await;
    assert_eq!(node.requests(), ["meters", "node/meters"]);
    node.check(&a, &known).await;
    assert_eq!(node.requests(), ["meters"], "a lone query");
}

//! Tests of a remote counter over a real connection to its node.
//!
//! Invariant: the remote counter answers as the counter itself does.

#![allow(
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    clippy::unwrap_used,
    unreachable_pub,
    reason = "these are tests"
)]

#[path = "remote/groups.rs"]
mod groups;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use headcount_auth::ClusterSecret;
use headcount_counter::snapshot::{Part, SnapshotDecoder};
use headcount_counter::{CounterTask, LocalCounter};
use headcount_http::{BodyLimits, CounterApp, Endpoint, ServerLimits, counter_routes, serve};
use headcount_log::{LocalLog, Log, local};
use headcount_model::{
    Aggregate, Horizon, ItemHash, MeterPageQuery, Partitioning, Period, Quarter, TenantItems,
    TenantName,
};
use headcount_replication::{Batch, BatchId, CounterName, Epoch};
use headcount_rpc::{
    Answers, ContainsQuery, CountsQuery, Coverage, ListQuery, MeterQuery, Peer, QueryError,
    ReadRequirement, Replica, TenantRange,
};
use headcount_rpc_client::{NodeClient, RemoteCounter};
use headcount_runtime::supervisor::Supervisor;
use headcount_store::Store;
use headcount_store::memory::{MemoryReader, MemoryStore};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

const SECRET: &str = "0123456789abcdef";
const LONG: Duration = Duration::from_secs(30);

fn secret(text: &str) -> Option<ClusterSecret> {
    Some(ClusterSecret::new(text).expect("allowed"))
}

fn remote(name: &str, url: &str, secret: Option<ClusterSecret>) -> RemoteCounter {
    let name = CounterName::new(name).expect("allowed");
    let client = NodeClient::new(&Supervisor::default(), None).expect("a client");
    RemoteCounter::new(name, url, secret, &client).expect("a URL")
}

fn counter(name: &str) -> (LocalLog, LocalCounter<MemoryReader>) {
    let mut store = MemoryStore::default();
    store.set_complete(true);
    store.commit().expect("commits");
    let (log, deliveries) = local();
    let (task, counter) = CounterTask::new(name.into(), 7, store, deliveries);
    tokio::spawn(task.run());
    (log, counter)
}

/// A counter, and the URL of its node.
async fn node() -> (LocalLog, LocalCounter<MemoryReader>, String) {
    let (log, counter) = counter("c1");
    let url = node_of(vec![Arc::new(counter.clone())]).await;
    (log, counter, url)
}

/// The URL of a node with these counters.
async fn node_of(counters: Vec<Arc<dyn Peer>>) -> String {
    let bodies = BodyLimits {
        body_bytes_max: 1 << 20,
        bodies_bytes_max: 1 << 20,
        body_timeout: LONG,
    };
    let render = Box::new(String::new);
    let supervisor = Supervisor::default();
    let app = CounterApp::new(counters, bodies, secret(SECRET), render, supervisor);
    let limits = ServerLimits {
        connections_max: 1_000,
        address_connections_max: 0,
        idle_timeout: LONG,
        drain_timeout: Duration::ZERO,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    tokio::spawn(serve(
        Endpoint::new(listener, limits),
        counter_routes(app),
        Box::pin(std::future::pending()),
    ));
    url
}

fn tenant(name: &str) -> TenantName {
    TenantName::new(name).expect("valid")
}

fn id(epoch: u128, sequence: u64) -> BatchId {
    BatchId {
        epoch: Epoch(epoch),
        sequence,
    }
}

/// A batch with one item of each tenant.
fn batch(sequence: u64, tenants: &[&str]) -> Arc<Batch> {
    let items = tenants.iter().map(|name| TenantItems {
        tenant: tenant(name).into(),
        hashes: [ItemHash::of_id(&sequence.to_string())].into(),
    });
    Arc::new(Batch::new(id(1, sequence), 0, items.collect()))
}

fn required(sequence: u64, wait: Duration) -> ReadRequirement {
    let mut requirement = ReadRequirement {
        wait,
        ..ReadRequirement::default()
    };
    requirement.batches.add(Epoch(1), sequence);
    requirement
}

fn counts_of(tenants: &[&str]) -> CountsQuery {
    CountsQuery(tenants.iter().map(|name| tenant(name)).collect())
}

fn contains(id: &str) -> ContainsQuery {
    ContainsQuery {
        tenant: tenant("a"),
        hash: ItemHash::of_id(id),
    }
}

/// A list with one tenant.
fn first_tenant() -> ListQuery {
    ListQuery {
        range: TenantRange {
            prefix: String::new(),
            after: None,
            limit: 1,
        },
    }
}

#[tokio::test]
async fn every_query_is_answered_as_by_the_counter_itself() {
    let (log, counter, url) = node().await;
    let remote = remote("c1", &url, secret(SECRET));
    log.append(batch(1, &["a", "b/\"é"]))
        .await
        .expect("appended");
    log.append(batch(2, &["a"])).await.expect("appended");
    for (sequence, whole_position) in [(2, false), (2, true), (3, false)] {
        let requirement = ReadRequirement {
            whole_position,
            ..required(sequence, Duration::from_millis(20))
        };
        let query = counts_of(&["b/\"é", "a", "none"]);
        assert_eq!(
            remote.read(&query, &requirement).await,
            counter.read(&query, &requirement).await
        );
        for id in ["1", "3"] {
            let query = contains(id);
            assert_eq!(
                remote.read(&query, &requirement).await,
                counter.read(&query, &requirement).await
            );
        }
        let query = first_tenant();
        assert_eq!(
            remote.read(&query, &requirement).await,
            counter.read(&query, &requirement).await
        );
    }
    assert_eq!(remote.status().await, counter.status().await);
    assert_eq!(remote.name(), "c1");
}

#[tokio::test]
async fn a_query_waits_at_the_counter_until_covered() {
    let (log, _, url) = node().await;
    let remote = Arc::new(remote("c1", &url, secret(SECRET)));
    log.append(batch(1, &["a"])).await.expect("appended");
    let ask = |requirement: ReadRequirement| {
        let remote = Arc::clone(&remote);
        tokio::spawn(async move { remote.read(&counts_of(&["a"]), &requirement).await })
    };
    let early = ask(required(2, Duration::from_millis(50)));
    let early = early.await.expect("joined").expect("answered");
    assert_eq!(
        (early.value.0, early.coverage.has_batches),
        (vec![1], false)
    );

    let covered = ask(required(2, LONG));
    let proven = ask(ReadRequirement {
        barriers: vec![id(9, 2)],
        wait: LONG,
        whole_position: true,
        ..ReadRequirement::default()
    });
    log.append(Arc::new(Batch::new(id(9, 1), 0, Vec::new())))
        .await
        .expect("appended");
    log.append(batch(2, &["a"])).await.expect("appended");
    let covered = covered.await.expect("joined").expect("answered");
    assert!(covered.coverage.is_full());
    assert_eq!(covered.value.0, [2]);
    assert!(!proven.is_finished(), "the first barrier is not the second");
    log.append(Arc::new(Batch::new(id(9, 2), 0, Vec::new())))
        .await
        .expect("appended");
    let proven = proven.await.expect("joined").expect("answered");
    assert!(proven.coverage.barriers);
    assert_eq!(proven.coverage.life, 7);
    let position: Vec<_> = proven
        .coverage
        .covered
        .iter()
        .map(|(e, s)| (e, s.last()))
        .collect();
    assert_eq!(position, [(Epoch(1), 2)]);
}

#[tokio::test]
async fn a_wrong_secret_or_counter_name_is_unreachable() {
    let (_log, _, url) = node().await;
    let error = |name, secret| {
        let remote = remote(name, &url, secret);
        async move {
            let one = remote.status().await.expect_err("refused");
            let other = remote.coverage(&ReadRequirement::default()).await;
            assert_eq!(one, other.expect_err("refused"));
            one.to_string()
        }
    };
    assert!(error("c1", None).await.contains("secret"));
    let wrong = error("c1", secret("0123456789abcdeX")).await;
    assert!(
        wrong.contains("secret") && !wrong.contains("0123"),
        "{wrong}"
    );
    assert!(error("c2", secret(SECRET)).await.contains("c1"));
}

#[tokio::test]
async fn a_snapshot_comes_whole() {
    let (log, counter, url) = node().await;
    for sequence in 1..=20 {
        log.append(batch(sequence, &["a", "b"]))
            .await
            .expect("appended");
    }
    let mut parts = remote("c1", &url, secret(SECRET))
        .snapshot()
        .await
        .expect("begins");
    let mut decoder = SnapshotDecoder::default();
    let mut items = 0;
    while let Some(part) = parts.next().await {
        decoder.push(&part.expect("intact")).expect("intact");
        while let Some(part) = decoder.next().expect("intact") {
            if let Part::Keys { hashes, .. } = part {
                items += hashes.len() as u64;
            }
        }
    }
    decoder.finish().expect("whole");
    assert_eq!(items, counter.status().await.expect("runs").items);
}

/// A query of each kind.
async fn ask_all(
    remote: &RemoteCounter,
    requirement: &ReadRequirement,
) -> [Result<Coverage, QueryError>; 3] {
    let counts = counts_of(&["a"]);
    let contains = contains("1");
    let list = first_tenant();
    let (counts, contains, list) = tokio::join!(
        remote.read(&counts, requirement),
        remote.read(&contains, requirement),
        remote.read(&list, requirement),
    );
    [
        counts.map(|answer| answer.coverage),
        contains.map(|answer| answer.coverage),
        list.map(|answer| answer.coverage),
    ]
}

#[tokio::test]
async fn waiting_queries_do_not_block_other_queries() {
    let (log, _, url) = node().await;
    let remote = Arc::new(remote("c1", &url, secret(SECRET)));
    log.append(batch(1, &["a"])).await.expect("appended");
    // Queries of every kind for a batch that no counter has, until no more may wait.
    let permits = remote.waiting_permits().0.available_permits();
    let waiting: Vec<_> = (0..permits.div_ceil(3))
        .map(|_| {
            let remote = Arc::clone(&remote);
            tokio::spawn(async move { ask_all(&remote, &required(3, LONG)).await })
        })
        .collect();
    let deadline = Instant::now() + LONG;
    while remote.waiting_permits().0.available_permits() > 0 {
        assert!(Instant::now() < deadline, "they wait");
        sleep(Duration::from_millis(1)).await;
    }
    let soon = LONG / 3;
    let ask = |requirement: ReadRequirement| {
        let remote = Arc::clone(&remote);
        async move {
            timeout(soon, ask_all(&remote, &requirement))
                .await
                .expect("soon")
        }
    };
    let whole = ReadRequirement {
        whole_position: true,
        ..required(1, LONG)
    };
    for requirement in [ReadRequirement::default(), required(1, LONG), whole] {
        for answer in ask(requirement).await {
            assert!(answer.expect("answers").is_full());
        }
    }
    // A query without a permit waits at most its own time, and then returns what was known.
    for late in ask(required(3, Duration::from_millis(50))).await {
        assert!(!late.expect("answers").is_full());
    }
    // A query for a batch that arrives a little later does not queue behind the others.
    let own = tokio::spawn(ask(required(2, LONG)));
    log.append(batch(2, &["a"])).await.expect("appended");
    for answer in own.await.expect("joined") {
        assert!(answer.expect("answers").is_full());
    }
    let here = remote.waiting_permits().1;
    let all = u32::try_from(here.available_permits()).expect("few");
    let all = here.try_acquire_many(all).expect("free");
    for refused in ask(required(3, LONG)).await {
        assert_eq!(refused, Err(QueryError::Busy));
    }
    drop(all);
    log.append(batch(3, &["a"])).await.expect("appended");
    for waited in waiting {
        for answer in timeout(soon, waited).await.expect("soon").expect("joined") {
            assert!(answer.expect("answers").is_full());
        }
    }
}

#[tokio::test]
async fn counters_of_one_node_share_a_request_and_answer_for_themselves() {
    let [(first_log, first), (_log, second)] = ["c1-p0", "c1-p1"].map(counter);
    first_log.append(batch(1, &["t"])).await.expect("counted");
    let url = node_of(vec![Arc::new(first), Arc::new(second)]).await;
    let client = NodeClient::new(&Supervisor::default(), None).expect("a client");
    let remotes = ["c1-p0", "c1-p1", "c1-p2"].map(|name| {
        let name = CounterName::new(name).expect("allowed");
        RemoteCounter::one_of_several(name, &url, secret(SECRET), &client).expect("a URL")
    });
    let query = CountsQuery([tenant("t")].into());
    let anything = Default::default();
    let read = remotes.iter().map(|remote| remote.read(&query, &anything));
    let read = futures_util::future::join_all(read).await.into_iter();
    let counts: Vec<_> = read.map(|answer| Ok(answer?.value.0[0])).collect();
    // An unbatched request would have failed with an HTTP status instead.
    let absent = QueryError::Unreachable("c1-p2 is not at this address any more".into());
    assert_eq!(counts, [Ok(1), Ok(0), Err(absent)]);
}

fn meter_query(aggregate: Aggregate) -> MeterQuery {
    let page = MeterPageQuery {
        tenants: Vec::new(),
        meter: "m".to_owned(),
        aggregate,
        distinct: None,
        period: Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid"),
        instants_ms: Vec::new(),
        by: Vec::new(),
        filter: [].into(),
        subset: headcount_model::Subset::All,
        after: None,
        limits: (1, 1),
        top: None,
    };
    MeterQuery {
        question: page.into(),
        key: None,
    }
}

/// A proxy in front of a node. Its paths are relative to `/internal/v1/`.
#[derive(Default)]
struct Proxy {
    url: String,
    /// The paths of all POST requests.
    paths: Mutex<Vec<String>>,
}

impl Proxy {
    async fn start(url: &str) -> Arc<Self> {
        let node = url.trim_start_matches("http://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let proxy = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().expect("bound")),
            ..Self::default()
        });
        let shared = Arc::clone(&proxy);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let upstream = TcpStream::connect(&node).await.expect("connected");
                tokio::spawn(Arc::clone(&shared).forward(client, upstream));
            }
        });
        proxy
    }

    async fn forward(self: Arc<Self>, client: TcpStream, node: TcpStream) {
        const START: &str = "POST /internal/v1/";
        let (mut requests, mut to_client) = client.into_split();
        let (mut responses, mut to_node) = node.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
        let mut buffer = [0; 4_096];
        while let Ok(length @ 1..) = requests.read(&mut buffer).await {
            let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
            if let Some((path, _)) = text
                .strip_prefix(START)
                .and_then(|rest| rest.split_once(' '))
            {
                self.paths.lock().push(path.to_owned());
            }
            to_node.write_all(&buffer[..length]).await.expect("written");
        }
    }
}

#[tokio::test]
async fn an_expired_period_is_an_error_with_the_horizon() {
    let (log, _counter, url) = node().await;
    let horizon = Horizon::at_ms(1 << 40);
    let keys = [TenantItems::horizon(horizon, Partitioning::SINGLE)];
    let batch = Batch::new(id(1, 1), 0, keys.into_iter().collect());
    log.append(Arc::new(batch)).await.expect("appended");
    let remote = remote("c1", &url, secret(SECRET));
    for aggregate in [Aggregate::Sum, Aggregate::Digest] {
        let read = remote
            .read(&meter_query(aggregate), &required(1, LONG))
            .await;
        assert_eq!(read, Err(QueryError::Expired(horizon)));
    }
    assert_eq!(remote.status().await.expect("a status").horizon, horizon);
}

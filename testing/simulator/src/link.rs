//! Requests of one node to a counter, over a network that delays and loses them.
//!
//! Invariant: a request reaches one incarnation of its counter, or fails. The sender cannot tell
//! whether a request or its answer was lost.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;

use crate::cluster::SimCluster;
use crate::machine::RunningCounter;
use crate::world::World;
use headcount_counter::LocalCounter;
use headcount_counter::snapshot::SnapshotEncoder;
use headcount_model::Growth;
use headcount_rpc::{
    Answering, Answers, ERASURE_TIMEOUT, ErasureReply, ErasureRequest, Peer, Query, QueryError,
    ReadRequirement, Replica, SnapshotStream, Status,
};
use headcount_store::StoreReader;
use headcount_store::disk::DiskReader;

/// The maximum message latency in milliseconds, for a normal and a slow network.
const WAY_MS: u64 = 4;
const SLOW_WAY_MS: u64 = 1_500;
/// How long the client waits for an answer, in addition to what the counter may wait.
const ANSWER_GRACE: Duration = Duration::from_secs(1);

/// The network between the nodes.
#[derive(Default)]
pub(crate) struct Network {
    /// The cut links, as directed pairs of nodes.
    cut: Mutex<BTreeSet<(String, String)>>,
    is_slow: AtomicBool,
}

impl Network {
    pub(crate) fn cut(&self, from: &str, to: &str) {
        self.cut.lock().insert((from.to_owned(), to.to_owned()));
    }

    pub(crate) fn heal(&self) {
        self.cut.lock().clear();
        self.set_slow(false);
    }

    /// Turns long delays, and thus reordering, on or off.
    pub(crate) fn set_slow(&self, is_slow: bool) {
        self.is_slow.store(is_slow, Ordering::Relaxed);
    }

    fn way_ms(&self) -> u64 {
        if self.is_slow.load(Ordering::Relaxed) {
            SLOW_WAY_MS
        } else {
            WAY_MS
        }
    }

    /// Waits until a message has arrived, which is never if the link is cut.
    pub(crate) async fn travel(&self, world: &World, from: &str, to: &str) {
        world.pause(self.way_ms()).await;
        if self.is_cut(from, to) {
            std::future::pending::<()>().await;
        }
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        self.cut.lock().contains(&(from.to_owned(), to.to_owned()))
    }
}

/// One incarnation of a counter, as another node reaches it.
#[derive(Clone)]
pub(crate) struct Remote {
    pub cluster: Weak<SimCluster>,
    /// The requesting node.
    pub from: String,
    pub name: String,
    /// The number of the incarnation.
    pub life: u64,
}

fn unreachable() -> QueryError {
    QueryError::Unreachable("no answer".to_owned())
}

impl Remote {
    /// The incarnation, while it runs.
    fn target(&self) -> Option<(Arc<SimCluster>, RunningCounter)> {
        let cluster = self.cluster.upgrade()?;
        let running = cluster.incarnation(&self.name, self.life)?;
        Some((cluster, running))
    }

    /// Sends a request and waits up to `limit` for the answer. A dead process refuses the request;
    /// a dead machine or a cut link causes a timeout.
    async fn call<T>(
        &self,
        limit: Duration,
        answer: impl AsyncFnOnce(&RunningCounter) -> Result<T, QueryError>,
    ) -> Result<T, QueryError> {
        let answered = async {
            let (cluster, target) = self.target().ok_or_else(unreachable)?;
            let world = &cluster.world;
            let network = &cluster.network;
            network.travel(world, &self.from, &self.name).await;
            let pause = target.supervisor.pause().clone();
            let answer = pause.hold_up(answer(&target)).await;
            target.life.check().await;
            network.travel(world, &self.name, &self.from).await;
            answer
        };
        let answered = tokio::time::timeout(limit + ANSWER_GRACE, answered).await;
        answered.unwrap_or_else(|_| Err(unreachable()))
    }
}

impl<Q: Query + Sync> Answers<Q> for Remote
where
    LocalCounter<DiskReader>: Answers<Q>,
{
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        let answer = async |target: &RunningCounter| {
            let answer = target.counter.read(query, requirement).await?;
            if let Some(cluster) = self.cluster.upgrade() {
                cluster.check_cover(target, query, &answer);
            }
            Ok(answer)
        };
        self.call(requirement.wait, answer).boxed()
    }
}

impl Replica for Remote {
    fn name(&self) -> &str {
        &self.name
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        let answer = async |target: &RunningCounter| target.counter.status().await;
        self.call(Duration::ZERO, answer).boxed()
    }

    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        let answer = async move |target: &RunningCounter| target.counter.erasure(request).await;
        self.call(ERASURE_TIMEOUT, answer).boxed()
    }

    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        let answer = async |target: &RunningCounter| target.counter.growth().await;
        self.call(Duration::ZERO, answer).boxed()
    }
}

impl Peer for Remote {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        let encoder = async |target: &RunningCounter| {
            let snapshot = target.store.snapshot();
            let snapshot = snapshot.map_err(|error| QueryError::Store(error.to_string()))?;
            Ok(SnapshotEncoder::new(snapshot))
        };
        async move {
            let encoder = self.call(Duration::ZERO, encoder).await?;
            let frames = stream::unfold((self.clone(), encoder), async |(remote, mut encoder)| {
                let frame = encoder.next()?;
                let arrived = remote.call(Duration::ZERO, async |_| Ok(())).await;
                if let Err(lost) = arrived {
                    return Some((Err(lost), (remote, encoder)));
                }
                let frame = frame.map(Bytes::from);
                let frame = frame.map_err(|error| QueryError::Store(error.to_string()));
                Some((frame, (remote, encoder)))
            });
            Ok(frames.boxed())
        }
        .boxed()
    }
}

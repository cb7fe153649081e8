//! Replicas of partitions that have moved to other counters. They run until nobody needs them.
//!
//! Invariant: such a replica ends only once its move is settled ([`PartitionMove`]) and its
//! successors have everything that it has. After a crash, the name of its directory shows what is
//! still to be done.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::NodeError;
use super::cluster::options_of;
use super::partitions::{ClusterPart, OwnReplica, Parts, ended_dir, partitions};
use super::replica::Replica;
use crate::config::{BrokerArgs, DivisionArgs};
use headcount_auth::ClusterSecret;
use headcount_cluster::PartitionMove;
use headcount_log_amqp::{self as amqp, AmqpOptions, Nodes, OperatorError};
use headcount_model::CounterName;
use headcount_rpc::Peer;

/// Interval at which a replica of a moved partition looks whether it may end.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after the broker did not delete a queue.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// A replica that runs though its partition has moved.
pub(super) struct FormerReplica {
    replica: Replica,
    dir: PathBuf,
    /// The number of the change since which it exists.
    since: usize,
    moved: PartitionMove,
    /// What remains of it at its end.
    ended: Ended,
}

/// A replica, and the successors that have everything that it has; `None` if they do not.
type Checked = (CounterName, Option<Vec<CounterName>>);

impl FormerReplica {
    pub(super) fn new(replica: Replica, own: &OwnReplica<'_>, ended: Ended) -> Self {
        Self {
            replica,
            dir: own.dir.clone(),
            since: own.since,
            moved: ended.moved(),
            ended,
        }
    }

    /// Starts to check whether its successors have everything that it has, once the move is
    /// settled. If they do not, or others succeed them, it has to settle again.
    fn check(&mut self) -> Option<BoxFuture<'static, Checked>> {
        let now = self.ended.moved();
        if now.successors() != self.moved.successors() {
            self.moved = now;
        }
        if !self.moved.is_settled(&self.replica.nodes(), Instant::now()) {
            return None;
        }
        self.moved.unsettle();
        let (handover, name) = (self.replica.handover.clone(), self.ended.name.clone());
        let successors = self.moved.successors().to_vec();
        let others_had_its_queue = self.ended.part(|part| part.is_held_since(self.since));
        let checked = async move {
            let checked = handover.check(&successors, others_had_its_queue).await;
            if let Err(error) = &checked {
                tracing::warn!(%error, counter = %name,
                    "partition has moved, but its former replica is still needed; checking again");
            }
            (name, checked.is_ok().then_some(successors))
        };
        Some(checked.boxed())
    }

    /// Whether it may end after this check: nobody needs it, as far as it hears.
    fn may_end(&self, (name, successors): &Checked) -> bool {
        let moved = self.ended.moved();
        self.ended.name == *name
            && successors.as_deref() == Some(moved.successors())
            && moved
                .why_needed(&self.replica.nodes(), Instant::now())
                .is_none()
    }

    /// Stops for ever. After a crash, the directory's name shows that the rest is still to be done.
    async fn retire(self) -> Result<Ended, NodeError> {
        self.replica.end().await?;
        // Durable before the broker forgets the name: a replica with a removed name can't start.
        let renamed =
            fs::rename(&self.dir, &self.ended.dir).and_then(|()| match self.dir.parent() {
                Some(parent) => fs::File::open(parent)?.sync_all(),
                None => Ok(()),
            });
        renamed.map_err(|error| failed_at(&self.dir, &error))?;
        Ok(self.ended)
    }
}

/// A replica that has ended, with what remains of it.
pub(super) struct Ended {
    name: CounterName,
    dir: PathBuf,
    amqp: AmqpOptions,
    /// The partitions by the present settings, and the place of its own.
    parts: (watch::Receiver<Parts>, usize),
}

impl Ended {
    /// `amqp` is of its partition.
    pub(super) fn of(
        own: &OwnReplica<'_>,
        amqp: AmqpOptions,
        parts: watch::Receiver<Parts>,
    ) -> Self {
        Self {
            name: own.name.clone(),
            dir: ended_dir(&own.dir),
            amqp,
            parts: (parts, own.part.number()),
        }
    }

    fn part<T>(&self, read: impl FnOnce(&ClusterPart) -> T) -> T {
        let (parts, number) = &self.parts;
        read(&parts.borrow()[*number])
    }

    /// The move to the counters that hold its partition now.
    fn moved(&self) -> PartitionMove {
        PartitionMove::new(self.name.clone(), self.part(ClusterPart::counters))
    }

    /// Deletes the queue, and then the data. If the broker is away, or the others have lost
    /// something since, it waits however long that takes.
    async fn remove(self) -> Result<(), NodeError> {
        let why_not = |nodes: &Nodes| self.moved().why_needed(nodes, Instant::now());
        while let Err(error) =
            amqp::remove_counter_unless(self.amqp.clone(), &self.name, &why_not).await
        {
            tracing::warn!(%error, counter = %self.name,
                "partition has moved, but the queue of its former replica is not deleted yet; \
                 trying again");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let dir = self.dir.clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "one deletion, which is awaited here with its panic"
        )]
        let removed = tokio::task::spawn_blocking(move || fs::remove_dir_all(dir)).await;
        let removed = removed.map_err(io::Error::other).flatten();
        removed.map_err(|error| failed_at(&self.dir, &error))?;
        tracing::info!(counter = %self.name,
            "partition has moved; its former replica here was removed");
        Ok(())
    }
}

fn failed_at(dir: &Path, error: &io::Error) -> NodeError {
    NodeError::System {
        what: "the directory of a partition that has moved",
        detail: format!("{}: {error}", dir.display()),
    }
}

/// The replicas of a node whose partitions have moved, until nothing is left of them.
pub(super) struct Retirements {
    running: Vec<FormerReplica>,
    checks: FuturesUnordered<BoxFuture<'static, Checked>>,
    removals: FuturesUnordered<BoxFuture<'static, Result<(), NodeError>>>,
    looks: Interval,
}

impl Retirements {
    pub(super) fn new() -> Self {
        let mut looks = tokio::time::interval(LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            running: Vec::new(),
            checks: FuturesUnordered::new(),
            removals: FuturesUnordered::new(),
            looks,
        }
    }

    /// Adds a replica that ends once it is not needed any more.
    pub(super) fn add(&mut self, replica: FormerReplica) {
        self.running.push(replica);
    }

    /// Adds what a replica has left.
    pub(super) fn remove(&self, ended: Ended) {
        self.removals.push(ended.remove().boxed());
    }

    /// The counters that still run.
    pub(super) fn counters(&self) -> Vec<Arc<dyn Peer>> {
        self.running().map(|it| Arc::clone(&it.counter)).collect()
    }

    /// The replicas that still run.
    pub(super) fn running(&self) -> impl Iterator<Item = &Replica> {
        self.running.iter().map(|it| &it.replica)
    }

    pub(super) fn into_running(self) -> impl Iterator<Item = Replica> {
        self.running.into_iter().map(|it| it.replica)
    }

    /// Waits for the next event and handles it. Dropping the future loses nothing.
    ///
    /// # Errors
    /// A replica can't be ended or deleted. The next start tries again.
    pub(super) async fn step(&mut self) -> Result<(), NodeError> {
        tokio::select! {
            Some(removed) = self.removals.next() => removed?,
            Some(checked) = self.checks.next() => {
                for replica in self.running.extract_if(.., |it| it.may_end(&checked)) {
                    let removed = async { replica.retire().await?.remove().await };
                    self.removals.push(removed.boxed());
                }
            }
            _ = self.looks.tick() => {
                let checks = self.running.iter_mut().filter_map(FormerReplica::check);
                self.checks.extend(checks);
            }
        }
        Ok(())
    }
}

/// Deletes the queues of all replicas that a counter had, which has left the cluster and can't do
/// that itself. Those that are deleted already are no error. Returns why one of them is still
/// needed, if so; others may have been deleted.
///
/// # Errors
/// The broker can't be reached, or an operation fails.
pub async fn remove_gone(
    (broker, secret): (&BrokerArgs, Option<ClusterSecret>),
    division: &DivisionArgs,
    counter: &CounterName,
) -> Result<Option<String>, NodeError> {
    let amqp = AmqpOptions {
        secret,
        ..options_of(broker)
    };
    let parts = partitions(division, &broker.prefix);
    let replicas = parts.iter().flat_map(|part| {
        let former = part.former_of(counter).into_iter();
        former.map(move |name| (part, name))
    });
    let removed = replicas.map(async |(part, name)| {
        let amqp = part.amqp(&amqp, [part.counters(), part.former()].concat());
        let moved = PartitionMove::new(name.clone(), part.counters());
        let why_not = |nodes: &Nodes| moved.why_needed(nodes, Instant::now());
        amqp::remove_counter_unless(amqp, &name, &why_not).await
    });
    // All run to their end: one that is dropped would hold the lock of its partition for a while.
    match join_all(removed).await.into_iter().find_map(Result::err) {
        None => Ok(None),
        Some(OperatorError::Refused(why)) => Ok(Some(why)),
        Some(error) => Err(error.into()),
    }
}

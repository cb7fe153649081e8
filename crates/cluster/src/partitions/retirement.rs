//! Retires the replicas of partitions that have moved to other counters.
//!
//! Invariant: a replica retires only once the move is settled ([`PartitionMove`]) and the
//! successors have all of its batches. The retirement is made durable first, then the queue is
//! deleted, then the data, so a node that crashes in between can resume.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::layout::{ClusterPart, OwnReplica, Parts};
use super::partition_move::PartitionMove;
use headcount_counter::NotHandedOver;
use headcount_log_amqp::{AmqpOptions, Nodes, OperatorError, remove_counter};
use headcount_replication::CounterName;

/// Interval at which a replica of a moved partition checks whether it may end.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before retrying a failed queue deletion.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The operations needed to retire a running replica.
pub trait RetiringReplica: Send + 'static {
    /// The data that a stopped replica leaves on disk.
    type Data: Send;
    /// A failure to stop or delete the replica.
    type Error;

    /// The other nodes of the replica's partition.
    fn nodes(&self) -> Nodes;

    /// Runs [`Handover::verify`](headcount_counter::Handover::verify). The flag is always false.
    fn check_handover(
        &self,
        successors: Vec<CounterName>,
        _: bool,
    ) -> BoxFuture<'static, Result<(), NotHandedOver>>;

    /// Stops the replica and durably marks it as [ended](super::ReplicaState::Ended).
    fn end(self) -> impl Future<Output = Result<Self::Data, Self::Error>> + Send;

    /// Deletes the replica's data, including the mark that `end` wrote.
    fn delete(data: Self::Data) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Identifies a replica whose partition has moved.
pub struct FormerReplica {
    name: CounterName,
    amqp: AmqpOptions,
    /// The currently configured partitions, and the index of this replica's partition.
    parts: (watch::Receiver<Parts>, usize),
}

impl FormerReplica {
    /// Describes `own`. `amqp` holds the partition's broker options; `parts` tracks the settings.
    pub fn new(own: &OwnReplica<'_>, amqp: AmqpOptions, parts: watch::Receiver<Parts>) -> Self {
        Self {
            name: own.name.clone(),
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

    /// Deletes the queue, then the data. Retries indefinitely while the broker is unreachable or a
    /// successor has become incomplete again.
    async fn remove<R: RetiringReplica>(self, data: R::Data) -> Result<(), R::Error> {
        let why_not = |nodes: &Nodes| self.moved().why_needed(nodes, Instant::now());
        while let Err(error) = remove_counter(self.amqp.clone(), &self.name, &why_not).await {
            tracing::warn!(%error, counter = %self.name,
                "partition has moved, but the queue of its former replica is not deleted yet; \
                 trying again");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        R::delete(data).await?;
        tracing::info!(counter = %self.name,
            "partition has moved; its former replica here was removed");
        Ok(())
    }
}

/// A replica that runs though its partition has moved.
struct Retirement<R> {
    replica: R,
    former: FormerReplica,
    moved: PartitionMove,
}

/// A handover check's result: the replica and the verified successors, or `None` on failure.
type Checked = (CounterName, Option<Vec<CounterName>>);

impl<R: RetiringReplica> Retirement<R> {
    /// Starts the handover check once the move is settled. If the check fails or the successors
    /// change, the move has to settle again.
    fn check(&mut self, now: Instant) -> Option<BoxFuture<'static, Checked>> {
        let moved = self.former.moved();
        if moved.successors() != self.moved.successors() {
            self.moved = moved;
        }
        if !self.moved.is_settled(&self.replica.nodes(), now) {
            return None;
        }
        self.moved.unsettle();
        let name = self.former.name.clone();
        let successors = self.moved.successors().to_vec();
        let handover = self.replica.check_handover(successors.clone(), false);
        let checked = async move {
            let checked = handover.await;
            if let Err(error) = &checked {
                tracing::warn!(%error, counter = %name,
                    "partition has moved, but its former replica is still needed; checking again");
            }
            (name, checked.is_ok().then_some(successors))
        };
        Some(checked.boxed())
    }

    /// Whether the replica may retire: the check passed for the current successors, and no recent
    /// announcement shows a need for the replica.
    fn may_end(&self, (name, successors): &Checked, now: Instant) -> bool {
        let moved = self.former.moved();
        self.former.name == *name
            && successors.as_deref() == Some(moved.successors())
            && moved.why_needed(&self.replica.nodes(), now).is_none()
    }

    async fn finish(self) -> Result<(), R::Error> {
        // Durable before the broker forgets the name: a replica with a removed name can't start.
        let data = self.replica.end().await?;
        self.former.remove::<R>(data).await
    }
}

/// Tracks a node's former replicas until their queues and data are deleted.
pub struct Retirements<R: RetiringReplica> {
    running: Vec<Retirement<R>>,
    checks: FuturesUnordered<BoxFuture<'static, Checked>>,
    removals: FuturesUnordered<BoxFuture<'static, Result<(), R::Error>>>,
    ticks: Interval,
}

impl<R: RetiringReplica> Default for Retirements<R> {
    fn default() -> Self {
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            running: Vec::new(),
            checks: FuturesUnordered::new(),
            removals: FuturesUnordered::new(),
            ticks,
        }
    }
}

impl<R: RetiringReplica> Retirements<R> {
    /// Adds a replica that ends once it is not needed any more.
    pub fn begin(&mut self, former: FormerReplica, replica: R) {
        let moved = former.moved();
        self.running.push(Retirement {
            replica,
            former,
            moved,
        });
    }

    /// Resumes the cleanup of a replica that retired before the node started.
    pub fn resume(&self, former: FormerReplica, data: R::Data) {
        self.removals.push(former.remove::<R>(data).boxed());
    }

    /// The replicas that still run.
    pub fn running(&self) -> impl Iterator<Item = &R> {
        self.running.iter().map(|retirement| &retirement.replica)
    }

    /// Returns the replicas that still run, for shutdown.
    pub fn into_running(self) -> impl Iterator<Item = R> {
        self.running
            .into_iter()
            .map(|retirement| retirement.replica)
    }

    /// Waits for the next event and handles it. Cancel-safe.
    ///
    /// # Errors
    /// A replica can't be ended or deleted. The next start tries again.
    pub async fn step(&mut self) -> Result<(), R::Error> {
        tokio::select! {
            Some(removed) = self.removals.next() => removed?,
            Some(checked) = self.checks.next() => {
                let over = self.running
                    .extract_if(.., |retirement| retirement.may_end(&checked, Instant::now()));
                self.removals.extend(over.map(|retirement| retirement.finish().boxed()));
            }
            _ = self.ticks.tick() => {
                let checks = self.running.iter_mut()
                    .filter_map(|retirement| retirement.check(Instant::now()));
                self.checks.extend(checks);
            }
        }
        Ok(())
    }
}

/// Deletes the queues of all replicas of a counter that has left the cluster and can't clean up
/// itself. Queues that are already gone are ignored. `amqp` holds the cluster-wide options.
///
/// # Errors
/// A replica is still needed, or a broker operation fails. Other queues may have been deleted.
pub async fn remove_departed(
    amqp: &AmqpOptions,
    parts: &Parts,
    counter: &CounterName,
) -> Result<(), OperatorError> {
    let replicas = parts.iter().flat_map(|part| {
        let former = part.former_of(counter).into_iter();
        former.map(move |name| (part, name))
    });
    let removed = replicas.map(async |(part, name)| {
        let moved = PartitionMove::new(name.clone(), part.counters());
        let why_not = |nodes: &Nodes| moved.why_needed(nodes, Instant::now());
        remove_counter(part.amqp_of_all(amqp), &name, &why_not).await
    });
    // Let every removal finish: a cancelled removal would hold its partition's lock for a while.
    join_all(removed)
        .await
        .into_iter()
        .try_for_each(|removal| removal.map(drop))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use headcount_log_amqp::{Announcement, HeardNode, Role};
    use headcount_replication::Holders;

    /// A replica whose successors have everything.
    struct Spare(Nodes);

    impl RetiringReplica for Spare {
        type Data = ();
        type Error = ();

        fn nodes(&self) -> Nodes {
            self.0.clone()
        }

        fn check_handover(
            &self,
            _: Vec<CounterName>,
            _: bool,
        ) -> BoxFuture<'static, Result<(), NotHandedOver>> {
            std::future::ready(Ok(())).boxed()
        }

        fn end(self) -> impl Future<Output = Result<(), ()>> {
            std::future::ready(Ok(()))
        }

        fn delete((): ()) -> impl Future<Output = Result<(), ()>> {
            std::future::ready(Ok(()))
        }
    }

    fn name(text: &str) -> CounterName {
        CounterName::new(text).expect("valid")
    }

    fn held_by(counter: &str, since: usize) -> Parts {
        Arc::new([ClusterPart::undivided(Holders {
            present: [(name(counter), since)].into(),
            ..Holders::default()
        })])
    }

    /// A complete counter, and a coordinator that names it.
    fn heard(counter: &str, seen_at: Instant) -> Spare {
        let nodes = [(counter, Role::Counter), ("k", Role::Coordinator)].map(|(name, role)| {
            let announcement = Arc::new(Announcement {
                role,
                name: name.to_owned(),
                named: vec![counter.to_owned()],
                started: Some(true),
                complete: true,
                ..Announcement::default()
            });
            (
                name.to_owned(),
                HeardNode {
                    announcement,
                    seen_at,
                },
            )
        });
        Spare(nodes.into())
    }

    /// Runs the first handover check with `b` as successor. Also returns the time of the check.
    fn first_check(parts: watch::Receiver<Parts>) -> (Retirement<Spare>, Checked, Instant) {
        let start = Instant::now();
        let former = FormerReplica {
            name: name("a"),
            amqp: AmqpOptions::new(Vec::new()),
            parts: (parts, 0),
        };
        let replica = heard("b", start);
        let moved = former.moved();
        let mut retirement = Retirement {
            replica,
            former,
            moved,
        };
        let checked = (0..=60).find_map(|second| {
            let now = start + Duration::from_secs(second);
            retirement.replica = heard("b", now);
            Some((retirement.check(now)?.now_or_never()?, now))
        });
        let (checked, now) = checked.expect("settled after a minute");
        (retirement, checked, now)
    }

    #[test]
    fn a_handover_check_expires_if_successors_change_or_fall_silent() {
        let (settings, parts) = watch::channel(held_by("b", 0));
        let (mut retirement, checked, now) = first_check(parts);
        assert!(retirement.may_end(&checked, now));
        assert!(!retirement.may_end(&checked, now + Duration::from_secs(10)));
        settings.send_replace(held_by("c", 2));
        retirement.replica = heard("c", now);
        assert!(!retirement.may_end(&checked, now));
    }
}

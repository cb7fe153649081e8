//! Connects a counter to the broker. The counter consumes its queue and catches up from discovered
//! peers.
//!
//! Invariant: each announcement reflects the store's state at the time of sending.

use std::sync::Arc;

use futures_util::FutureExt;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::remotes::{Connect, Remotes, detect_conflicts, follow};
use headcount_counter::{
    AntiEntropy, AntiEntropyOptions, Backups, Barriers, Cluster, CopyFiles, CounterControl,
    CounterTask, Distrust, Handover, LocalCounter, LogConnection, NotReached, PassBarriers, Peers,
};
use headcount_log::StoreStatus;
use headcount_log_amqp::{
    self as amqp, AmqpDeliveries, AmqpLog, AmqpOptions, AmqpRole, Announcement, BrokerHealth,
    ConsumerStatus, ExpectedBatches, Nodes, Presence, ServiceClaim,
};
use headcount_replication::{BarrierEpochs, CounterName, Origin};
use headcount_runtime::supervisor::Task;
use headcount_store::{Store, StoreReader};

/// What a counter needs.
pub struct CounterSettings<S> {
    /// The broker.
    pub amqp: AmqpOptions,
    /// The counter's name.
    pub name: CounterName,
    /// The counter's open store.
    pub store: S,
    /// Whether the operator declared the store to be the history of a cluster that is new to the
    /// broker.
    pub adopt: bool,
    /// The counter's announcement, without the store's state. `name` and `life` must be set.
    pub own: Announcement,
    /// The epochs of its barriers.
    pub barrier_epochs: BarrierEpochs,
    /// Connects to discovered counters.
    pub connect: Connect,
}

/// A counter's task, handles and background services.
pub struct CounterNode<S: Store> {
    /// The query handle.
    pub counter: LocalCounter<S::Reader>,
    /// Controls the task.
    pub control: CounterControl,
    /// The task, which does not run yet.
    pub task: CounterTask<S, AmqpDeliveries>,
    /// Resolves when an incompatible node is discovered.
    pub conflicts: oneshot::Receiver<String>,
    /// Announces the counter for as long as this value lives.
    pub presence: Presence,
    pass_barriers: PassBarriers,
    peers: Peers,
    expected: ExpectedBatches,
}

impl<S: Store> CounterNode<S> {
    /// Starts everything but the task. Must be called on a Tokio runtime.
    pub fn start(settings: CounterSettings<S>) -> Self {
        let mut amqp = settings.amqp;
        let name = settings.name;
        let store = settings.store;
        let life = settings.own.life;
        let supervisor = amqp.supervisor.clone();
        let reader = store.reader();
        amqp.expected = expected(reader.clone());
        let store_status = store_status(reader.clone(), settings.adopt);
        let remotes = Remotes::new(settings.connect);
        let (nodes_sender, nodes) = watch::channel(Arc::default());
        let ask = Arc::clone(&store_status);
        let deliveries = AmqpDeliveries::start(amqp.clone(), name.clone(), ask, nodes);
        let learn = learn_service(amqp.origin.clone(), Arc::clone(&store_status));
        let connection = connection(deliveries.status(), amqp.health.clone());
        let consuming = deliveries.status();
        let announce = announce(settings.own, &amqp, reader, store_status, consuming);
        let node = format!("{name}-{life:016x}");
        let own = announce();
        let presence = Presence::start(amqp.clone(), node.clone(), announce);
        let conflicts = detect_conflicts(&supervisor, presence.everybody(), node, own);
        follow(&supervisor, presence.nodes(), {
            let remotes = Arc::clone(&remotes);
            let expected = amqp.expected.clone();
            move |nodes| {
                remotes.update(nodes);
                learn(nodes);
                amqp::confirmed(nodes).for_each(|(epoch, last)| expected.note(epoch, last));
                nodes_sender.send_replace(Arc::clone(nodes));
            }
        });
        let (task, counter) = CounterTask::new(name.to_string(), life, store, deliveries);
        let counter = counter.with_connection(connection);
        let control = task.control();
        let role = AmqpRole::Counter {
            name: name.clone(),
            nodes: presence.nodes(),
        };
        let log = AmqpLog::start(amqp.clone(), role);
        let barriers = Barriers::new(counter.clone(), log, settings.barrier_epochs);
        let distrust = distrust(&presence, name.clone());
        let cluster = surroundings(&presence, remotes, name);
        let peers = Arc::clone(&cluster.peers);
        let anti_entropy = AntiEntropy::new(
            counter.clone(),
            control.clone(),
            barriers.clone(),
            cluster,
            AntiEntropyOptions::default(),
        );
        supervisor.spawn(Task::AntiEntropy, anti_entropy.distrusting(distrust).run());
        let pass_barriers: PassBarriers = Arc::new(move || {
            let barriers = barriers.clone();
            async move { barriers.pass().await }.boxed()
        });
        Self {
            pass_barriers,
            peers,
            expected: amqp.expected,
            counter,
            control,
            task,
            conflicts,
            presence,
        }
    }
}

impl<S: Store> CounterNode<S> {
    /// Makes backups of the counter. `copy` copies the files of its store.
    pub fn backups(&self, copy: CopyFiles) -> Backups<S::Reader> {
        let backups = Backups::new(self.counter.clone(), self.control.clone(), copy);
        let nodes = self.presence.nodes();
        let distrust =
            move |name: &str| amqp::may_be_bypassed(&nodes.borrow(), name, Instant::now());
        let pass_barriers = Arc::clone(&self.pass_barriers);
        let peers = Arc::clone(&self.peers);
        let expected = self.expected.clone();
        backups
            .in_cluster(
                pass_barriers,
                peers,
                Arc::new(move || expected.requirement()),
            )
            .distrusting(Arc::new(distrust))
    }

    /// Returns the check that this counter's successors have all of its batches.
    pub fn handover(&self) -> Handover<S::Reader> {
        let pass_barriers = Arc::clone(&self.pass_barriers);
        let peers = Arc::clone(&self.peers);
        Handover::new(self.counter.clone(), pass_barriers, peers)
    }
}

/// Returns a function that builds the counter's current announcement.
fn announce(
    own: Announcement,
    amqp: &AmqpOptions,
    reader: impl StoreReader,
    store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
    consuming: watch::Receiver<ConsumerStatus>,
) -> Arc<dyn Fn() -> Announcement + Send + Sync> {
    let origin = amqp.origin.clone();
    let expected = amqp.expected.clone();
    Arc::new(move || {
        let status = store_status();
        let services = origin
            .iter()
            .map(|origin| ServiceClaim::of(&origin.borrow(), status))
            .collect();
        // `lacking` locks the committed state too. Nested, a waiting commit would deadlock them.
        let confirmed = expected.lacking();
        let started = consuming.borrow().started;
        let state = reader.committed();
        Announcement {
            complete: state.complete(),
            holds_position: status.has_history(),
            services,
            confirmed,
            started,
            tenants: state.tenants(),
            items: state.items(),
            ..own.clone()
        }
    })
}

/// What a store lacks.
fn expected(reader: impl StoreReader) -> ExpectedBatches {
    ExpectedBatches::new(move |epoch, sequence| {
        let committed = reader.committed();
        let held = committed.position().get(epoch);
        sequence == 0 || held.is_some_and(|held| held.sequences.covers(sequence))
    })
}

/// Returns a function that learns the service's name from the announcements of admitted stores.
fn learn_service(
    origin: Option<watch::Sender<Origin>>,
    store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
) -> impl Fn(&Nodes) + Send {
    let started = Instant::now();
    move |nodes| {
        let (Some(origin), status) = (&origin, store_status()) else {
            return;
        };
        if let Some(oldest) = amqp::oldest_service(nodes, status.complete, started.elapsed()) {
            origin.send_if_modified(|own| {
                !ServiceClaim::of(own, status).arriving && own.service.learn(oldest)
            });
        }
    }
}

/// Returns a function that describes the counter's connection to the broker.
fn connection(
    consumer: watch::Receiver<ConsumerStatus>,
    health: BrokerHealth,
) -> impl Fn() -> LogConnection {
    move || describe(&consumer.borrow(), &health)
}

fn describe(consumer: &ConsumerStatus, health: &BrokerHealth) -> LogConnection {
    let disconnected = match health.queue_error() {
        Some(error) if !consumer.consuming => Some(format!("it cannot consume: {error}")),
        _ if consumer.connected => None,
        _ => {
            let error = health.error().unwrap_or_else(|| "connecting".to_owned());
            Some(format!("it is not connected to the broker: {error}"))
        }
    };
    let doubt = (!consumer.awaited.is_empty()).then(|| {
        format!(
            "a new cluster waits for {}, because any named counter may hold restored items; start \
             the missing counters, or remove them from --counters of the coordinators before this \
             counter restarts",
            consumer.awaited.join(" and ")
        )
    });
    LogConnection {
        disconnected,
        starting: !consumer.passes_barriers,
        doubt,
    }
}

/// Returns a function that says why a peer can't make counter `own` complete.
fn distrust(presence: &Presence, own: CounterName) -> Distrust {
    let nodes = presence.nodes();
    Arc::new(move |peer| amqp::cannot_complete(&nodes.borrow(), own.as_str(), peer, Instant::now()))
}

/// The view that counter `own` has of its cluster.
fn surroundings(presence: &Presence, remotes: Arc<Remotes>, own: CounterName) -> Cluster {
    let name = own.to_string();
    let peers = move || remotes.others(&name);
    let nodes = presence.nodes();
    let since = presence.listening_since();
    let not_reached: NotReached = Arc::new(move |lost_at| {
        let since = (*since.borrow(), lost_at);
        amqp::not_reached(&nodes.borrow(), &own, since, Instant::now())
    });
    Cluster {
        peers: Arc::new(peers),
        not_reached,
    }
}

/// Returns a function that reports the current state of the store.
fn store_status(
    reader: impl StoreReader,
    adopted: bool,
) -> Arc<dyn Fn() -> StoreStatus + Send + Sync> {
    Arc::new(move || {
        let generation = reader.generation();
        let committed = reader.committed();
        StoreStatus {
            holds_position: !committed.position().is_empty(),
            complete: committed.complete(),
            adopted,
            generation,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;
    use headcount_replication::Epoch;
    use headcount_store::memory::MemoryStore;

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "a scope would wait for a blocked commit"
    )]
    fn a_commit_can_pass_while_an_announcement_looks_for_lacking_batches() {
        let store = Arc::new(Mutex::new(MemoryStore::default()));
        let (reader, mut amqp) = (store.lock().reader(), AmqpOptions::new(Vec::new()));
        amqp.expected = ExpectedBatches::new(move |_, _| {
            let store = Arc::clone(&store);
            let (done, committed) = mpsc::channel();
            std::thread::spawn(move || {
                let mut store = store.lock();
                store.set_complete(true);
                done.send(store.commit().is_ok())
            });
            assert_eq!(committed.recv_timeout(Duration::from_secs(30)), Ok(true));
            false
        });
        amqp.expected.note(Epoch(1), 1);
        let status = StoreStatus::default;
        let (_sender, consuming) = watch::channel(<_>::default());
        let announce = announce(<_>::default(), &amqp, reader, Arc::new(status), consuming);
        assert_eq!(announce().confirmed.len(), 1);
    }
}

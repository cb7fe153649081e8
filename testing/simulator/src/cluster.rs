//! The nodes of a simulated cluster: real coordinators and counters over a modelled broker, disks
//! and network.
//!
//! Invariant: a killed node sends no further messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use lapin::{Node, Nodes};
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, watch};

use crate::link::{Network, Remote};
use crate::machine::{Machine, RunningCounter};
use crate::moves::{Retirement, follow_settings};
use crate::plan::Plan;
use crate::spends::{Forwarder, Quotas, coordinator_url};
use crate::steps::{Published, Witnessed};
use crate::world::{Life, World};
use headcount_auth::ClusterSecret;
use headcount_cluster::partitions::Parts;
use headcount_cluster::{Connect, CoordinatorNode, CoordinatorSettings};
use headcount_coordinator::spend::Lock;
use headcount_coordinator::{
    AdmissionLimits, Coordinator, CoordinatorOptions, PartitionedCoordinator,
};
use headcount_http::{App, BodyLimits, HttpLimits, Routes};
use headcount_log_amqp::{AmqpOptions, Announcement, QueueType, Role};
use headcount_replication::{BarrierEpochs, CounterName, Entropy, Epoch};
use headcount_rpc::Peer;
use headcount_runtime::supervisor::{Supervisor, Task};

/// The options of all coordinators. With a limit of 2 waiting posts, some are refused.
fn options(waiting_posts_max: usize) -> CoordinatorOptions {
    CoordinatorOptions {
        batch_bytes_max: 1 << 20,
        admission: AdmissionLimits {
            waiting_bytes_max: 1 << 20,
            waiting_posts_max,
        },
        accept_timeout: Duration::from_secs(10),
        strong_reads_max: 16,
        floor_sent_epochs_max: 2,
    }
}
/// The size limits of client requests.
const LIMITS: HttpLimits = HttpLimits {
    items_max: 1_000,
    bodies: BodyLimits {
        body_bytes_max: 1 << 16,
        bodies_bytes_max: 1 << 20,
        body_timeout: Duration::from_secs(30),
    },
};
/// Ready messages above which posts are refused.
const QUEUE_MESSAGES_MAX: u64 = 1_000_000;
/// The first host of the broker.
pub(crate) const BROKER: &str = "broker";
/// How often counters are watched.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How long the broker takes to detect a dead client.
pub(crate) const HEARTBEATS_MISSED: Duration = Duration::from_secs(20);

/// A running coordinator.
#[derive(Clone)]
pub(crate) struct RunningCoordinator {
    pub coordinator: Coordinator,
    /// The HTTP API.
    pub routes: Routes,
    pub life: Life,
    /// The incarnation number at this address.
    pub number: u64,
    /// The broker user name.
    pub client: String,
    pub supervisor: Supervisor,
    pub node: Arc<CoordinatorNode>,
    /// Set if the plan has spends.
    pub spend_lock: Option<Arc<dyn Lock>>,
    /// When awaited, finishes the waiting spends and releases the spend lock.
    pub close_spends: Shared<BoxFuture<'static, ()>>,
}

/// The identity that a coordinator puts in its messages.
#[derive(Clone)]
pub(crate) struct Identity {
    name: String,
    life: u64,
    epoch: Epoch,
    first_barriers: Epoch,
}

/// A cluster.
pub(crate) struct SimCluster {
    pub world: Arc<World>,
    pub broker: Node,
    /// The host names of the broker's nodes, which share one state.
    pub hosts: Vec<String>,
    waiting_posts_max: usize,
    post_inflation: u16,
    queue_type: QueueType,
    has_spends: bool,
    pub network: Network,
    pub counters: Mutex<BTreeMap<String, Machine>>,
    coordinators: Mutex<BTreeMap<usize, (u64, Option<RunningCoordinator>)>>,
    /// A second process of a counter.
    pub twin: Mutex<Option<(String, RunningCounter)>>,
    /// Held while a broker node is isolated from the others.
    pub apart: tokio::sync::Mutex<()>,
    /// Whether the operator has still to accept a loss.
    pub is_unrepaired: AtomicBool,
    /// Whether a data loss was injected in reliance on a counter that some coordinator did not
    /// list.
    pub relied_on_unnamed: AtomicBool,
    pub witnessed: Mutex<Witnessed>,
    /// The counters that were removed.
    pub removed: Mutex<BTreeSet<String>>,
    /// The replaced counters, which stay in the settings permanently.
    pub former: Mutex<BTreeMap<String, Retirement>>,
    /// The present settings.
    pub settings: watch::Sender<Parts>,
    /// The settings last reloaded by running coordinators.
    pub reloaded: watch::Sender<Parts>,
    /// Held during each fault. Faults that must not overlap others take the write lock.
    pub calm: RwLock<()>,
    /// The batches of all coordinators.
    pub published: Published,
    pub quotas: Mutex<Quotas>,
    /// Notified when a batch with spends leaves for the broker.
    pub spends_sent: Notify,
    /// The counters that lost something, and whether they have noticed.
    losses: Mutex<BTreeMap<String, bool>>,
    pub this: Weak<Self>,
}

impl RunningCoordinator {
    /// Runs `work` as part of this process, so that pausing the process suspends the work.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.supervisor.pause().clone().hold_up(work).await
    }
}

fn broker_host(number: usize) -> String {
    match number {
        1 => BROKER.to_owned(),
        _ => format!("{BROKER}-{number}"),
    }
}

pub(crate) fn coordinator_name(coordinator: usize) -> String {
    format!("k{coordinator}")
}

impl SimCluster {
    pub(crate) fn new(
        world: &Arc<World>,
        broker: &Node,
        plan: &Plan,
        counters: &[String],
    ) -> Arc<Self> {
        let machines = counters
            .iter()
            .map(|name| (name.clone(), Machine::default()));
        let cluster = Arc::new_cyclic(|this| Self {
            world: Arc::clone(world),
            broker: broker.clone(),
            hosts: (1..=plan.broker_nodes).map(broker_host).collect(),
            waiting_posts_max: plan.waiting_posts_max,
            post_inflation: plan.post_inflation,
            queue_type: plan.queue_type,
            has_spends: plan.has_spends,
            network: Network::default(),
            counters: Mutex::new(machines.collect()),
            coordinators: Mutex::default(),
            twin: Mutex::default(),
            apart: tokio::sync::Mutex::default(),
            is_unrepaired: AtomicBool::default(),
            relied_on_unnamed: AtomicBool::default(),
            witnessed: Mutex::default(),
            removed: Mutex::default(),
            former: Mutex::default(),
            settings: watch::Sender::default(),
            reloaded: watch::Sender::default(),
            calm: RwLock::default(),
            published: Published::default(),
            quotas: Mutex::default(),
            spends_sent: Notify::new(),
            losses: Mutex::default(),
            this: this.clone(),
        });
        cluster.change_settings();
        cluster
    }

    /// Routes every broker host name to the shared broker, except for the host that `other`
    /// overrides.
    pub(crate) fn install_broker(&self, other: Option<(&String, &Node)>) {
        let node = |host: &String| match other {
            Some((of_other, other)) if of_other == host => other.clone(),
            _ => self.broker.clone(),
        };
        let nodes = self.hosts.iter().map(|host| (host.clone(), node(host)));
        Nodes::install(nodes);
    }

    /// The AMQP options of a process. Each process has its own broker user.
    pub(crate) fn amqp(
        &self,
        client: &str,
        supervisor: &Supervisor,
        witnesses: Vec<CounterName>,
    ) -> AmqpOptions {
        let url = |host: &String| format!("amqp://{client}:x@{host}/").parse().ok();
        AmqpOptions {
            supervisor: supervisor.clone(),
            witnesses: witnesses.into(),
            queue_type: self.queue_type,
            // A fresh secret, so that each process has to rediscover that the cluster is sealed.
            secret: ClusterSecret::new("the-secret-of-the-cluster").ok(),
            ..AmqpOptions::new(self.hosts.iter().filter_map(url).collect())
        }
    }

    /// What every node announces.
    pub(crate) fn announcement(&self) -> Announcement {
        Announcement {
            started_at_ms: self.world.elapsed().as_millis() as u64,
            wire_version: headcount_log::wire::VERSION_READ_MAX,
            ..Announcement::default()
        }
    }

    pub(crate) fn barrier_epochs(&self, first: Epoch) -> BarrierEpochs {
        let world = Arc::clone(&self.world);
        let entropy = move || Entropy {
            random: [0; 32],
            now_ns: world.random(),
        };
        BarrierEpochs::new(first, entropy)
    }

    /// How a node reaches the counters that it discovers.
    pub(crate) fn connect(&self, from: &str) -> Connect {
        let cluster = self.this.clone();
        let from = from.to_owned();
        Arc::new(move |name, node| {
            let remote = Remote {
                cluster: cluster.clone(),
                from: from.clone(),
                name: name.to_string(),
                life: node.life,
            };
            Ok(Arc::new(remote) as Arc<dyn Peer>)
        })
    }

    /// Ends the connections of a machine without power, once the broker has missed its heartbeats.
    pub(crate) fn lose_power(&self, client: &str) {
        self.broker.silence(client);
        let broker = self.broker.clone();
        let client = client.to_owned();
        tokio::spawn(async move {
            tokio::time::sleep(HEARTBEATS_MISSED).await;
            broker.disconnect(&client);
        });
    }

    /// The item counts of the running, complete counters.
    pub(crate) fn complete(&self) -> BTreeMap<String, u64> {
        let names = self.names().into_iter();
        let complete = names.filter_map(|name| {
            let running = self.running(&name)?;
            let committed = headcount_store::StoreReader::committed(&running.store);
            committed.complete().then(|| (name, committed.items()))
        });
        complete.collect()
    }

    /// Records that a counter loses something.
    pub(crate) fn note_loss(&self, name: &str) {
        self.losses.lock().insert(name.to_owned(), false);
    }

    /// Watches whether the counters notice their losses.
    pub(crate) async fn watch_losses(&self) {
        while !self.world.is_over() {
            self.proven();
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }

    /// The counters that are complete and have noticed their last loss.
    pub(crate) fn proven(&self) -> Vec<String> {
        let complete = self.complete();
        let mut losses = self.losses.lock();
        for (name, has_noticed) in &mut *losses {
            *has_noticed |= self.running(name).is_some() && !complete.contains_key(name);
        }
        let has_noticed = |name: &String| losses.get(name).copied().unwrap_or(true);
        complete.into_keys().filter(has_noticed).collect()
    }

    /// Whether a counter has everything that was acknowledged, and can prove it.
    pub(crate) fn is_whole(&self, name: &str) -> bool {
        let is_proven = self.proven().iter().any(|proven| proven == name);
        let is_whole = is_proven && self.has_all(name);
        if is_whole {
            self.losses.lock().remove(name);
            self.note_if_unnamed(name);
        }
        is_whole
    }

    /// Draws the identity of a new coordinator process.
    pub(crate) fn new_identity(&self, coordinator: usize) -> Identity {
        let life = self.world.random() as u64;
        Identity {
            name: format!("{}-{life:x}", coordinator_name(coordinator)),
            life,
            epoch: Epoch(self.world.random()),
            first_barriers: Epoch(self.world.random()),
        }
    }

    /// Starts a new incarnation of a coordinator, unless one is running.
    pub(crate) fn start_coordinator(&self, coordinator: usize) {
        self.start_coordinator_as(coordinator, self.new_identity(coordinator));
    }

    /// Starts a coordinator with the given identity, which may be a clone's.
    pub(crate) fn start_coordinator_as(&self, coordinator: usize, identity: Identity) {
        let life = Life::default();
        let supervisor = Supervisor::default();
        let name = coordinator_name(coordinator);
        let mut coordinators = self.coordinators.lock();
        let (number, running) = coordinators.entry(coordinator).or_default();
        if running.is_some() {
            return;
        }
        *number += 1;
        let client = format!("{name}-{number}");
        let parts = self.settings.borrow().clone();
        let amqp = self.amqp(&client, &supervisor, Vec::new());
        let node = CoordinatorNode::start(CoordinatorSettings {
            amqp: amqp.clone(),
            own: Announcement {
                role: Role::Coordinator,
                name: identity.name,
                life: identity.life,
                url: coordinator_url(coordinator),
                ..self.announcement()
            },
            counters: parts[0].counters(),
            former: parts[0].former(),
            epoch: identity.epoch,
            barrier_epochs: self.barrier_epochs(identity.first_barriers),
            options: options(self.waiting_posts_max),
            queue_messages_max: QUEUE_MESSAGES_MAX,
            connect: self.connect(&name),
        });
        let node = Arc::new(node);
        let following = follow_settings(Arc::clone(&node), parts, self.reloaded.subscribe(), amqp);
        supervisor.spawn(Task::Members, following);
        // The lock's idle task could change the order of polls in a recorded seed.
        let spend_lock = self.has_spends.then(|| node.spend_lock());
        let app = self.app(&node, coordinator, spend_lock.clone());
        if self.has_spends {
            supervisor.spawn(Task::Maintenance, app.keep_sweeping());
        }
        *running = Some(RunningCoordinator {
            coordinator: node.coordinator.clone(),
            close_spends: app.close_spends().boxed().shared(),
            routes: Routes::in_process(app),
            life,
            number: *number,
            client,
            supervisor,
            node,
            spend_lock,
        });
        self.world.ledger.lock().start(coordinator, *number);
        self.world.tell(format_args!("{name} starts"));
    }

    fn app(&self, node: &CoordinatorNode, from: usize, lock: Option<Arc<dyn Lock>>) -> App {
        let coordinator = PartitionedCoordinator::from(node.coordinator.clone());
        let coordinator = coordinator.with_inflated_posts(self.post_inflation);
        let app = App::new(coordinator, LIMITS, Box::new(String::new));
        let Some(lock) = lock else {
            return app;
        };
        let cluster = self.this.clone();
        app.with_spend_lock(lock, Arc::new(Forwarder { cluster, from }), None)
    }

    /// Kills a coordinator's process, or cuts the power of its machine.
    pub(crate) fn kill_coordinator(&self, coordinator: usize, loses_power: bool) {
        let mut coordinators = self.coordinators.lock();
        let running = coordinators
            .get_mut(&coordinator)
            .and_then(|(_, running)| running.take());
        let Some(running) = running else {
            return;
        };
        self.check(coordinator, &running);
        running.life.end();
        if loses_power {
            self.lose_power(&running.client);
        } else {
            self.broker.disconnect(&running.client);
        }
        running.supervisor.kill();
        running.coordinator.close();
        let how = if loses_power { "Power" } else { "Process" };
        let name = coordinator_name(coordinator);
        self.world.tell(format_args!("{name} ends: {how}"));
    }

    pub(crate) fn coordinator(&self, coordinator: usize) -> Option<RunningCoordinator> {
        let coordinators = self.coordinators.lock();
        coordinators
            .get(&coordinator)
            .and_then(|(_, running)| running.clone())
    }

    /// Reports a task that exited unexpectedly.
    fn check(&self, coordinator: usize, running: &RunningCoordinator) {
        if let Some(end) = running.supervisor.unasked() {
            let name = coordinator_name(coordinator);
            self.world.violated(format_args!("{name}: {end}"));
        }
    }

    /// Checks all running nodes for tasks that exited unexpectedly.
    pub(crate) fn check_tasks(&self) {
        self.check_counters();
        for (&coordinator, (_, running)) in &*self.coordinators.lock() {
            if let Some(running) = running {
                self.check(coordinator, running);
            }
        }
    }
}

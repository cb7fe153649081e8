//! Connects a coordinator to the broker. The coordinator publishes to the known counters, reads
//! from the discovered counters, and performs the startup read.
//!
//! Invariant: the coordinator's announcements name the queues that its log reaches, never more.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{Mutex, oneshot, watch};
use tokio::time::Instant;

use crate::announced::{Announced, AnnouncedLog};
use crate::remotes::{Connect, Remotes, detect_conflicts};
use crate::spend_lock::{BrokerLock, holder};
use headcount_coordinator::spend::{Holder, Lock};
use headcount_coordinator::{
    Coordinator, CoordinatorOptions, LogState, MaintainOptions, Moving, Neighbour, ReportedState,
    Sentinels,
};
use headcount_log::wire::VERSION_READINGS;
use headcount_log_amqp::{
    AcrossPartitions, AmqpLog, AmqpOptions, AmqpRole, Announcement, HeardNode, LogStatus,
    NamedCounters, Nodes, Presence, Role, SpendLock, confirmed, running_service,
};
use headcount_replication::{BarrierEpochs, CounterName, Epoch, Service};
use headcount_rpc::Replica;
use headcount_runtime::supervisor::{Ended, Supervisor, Task};

/// Timeout of one startup read, and the delay before the next one.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_PAUSE: Duration = Duration::from_millis(500);
/// How often a coordinator looks for counters that need a sentinel, and for how long at its stop.
const SENTINEL_INTERVAL: Duration = Duration::from_millis(600);
const LAST_SENTINELS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a coordinator needs.
pub struct CoordinatorSettings {
    /// The broker options. `start` overwrites `witnesses`.
    pub amqp: AmqpOptions,
    /// The coordinator's announcement. `start` fills in `named`, `former`, `epoch` and `reaches`.
    pub own: Announcement,
    /// The configured counters.
    pub counters: Vec<CounterName>,
    /// The counters that `counters` replaced. A former counter with a queue receives every batch
    /// until its removal, so it stays complete while its successors catch up from it.
    pub former: Vec<CounterName>,
    /// The epoch of its batches.
    pub epoch: Epoch,
    /// The epochs of its barriers.
    pub barrier_epochs: BarrierEpochs,
    /// Limits of the coordinator.
    pub options: CoordinatorOptions,
    /// Ready messages in a counter's queue above which posts are refused.
    pub queue_messages_max: u64,
    /// Connects to discovered counters.
    pub connect: Connect,
}

/// A running coordinator. To stop it, call [`Coordinator::close`] and [`Self::finish`], then end
/// `presence` and `log`.
pub struct CoordinatorNode {
    /// The coordinator.
    pub coordinator: Coordinator,
    /// Resolves when an incompatible node is discovered. An `Option` so that the caller can take
    /// it.
    pub conflicts: Option<oneshot::Receiver<String>>,
    /// Announces the coordinator to the other nodes.
    pub presence: Presence,
    /// The log that the coordinator appends to.
    pub log: AmqpLog,
    /// The service, as the complete counters of this partition last announced it.
    pub service: watch::Receiver<Service>,
    as_holder: Holder,
    sentinels: Arc<SentinelSender>,
}

impl CoordinatorNode {
    /// Starts a coordinator. Must be called on a Tokio runtime, which runs its tasks.
    pub fn start(settings: CoordinatorSettings) -> Self {
        let supervisor = settings.amqp.supervisor.clone();
        let named = texts(&settings.counters);
        let own = Announcement {
            named: named.clone(),
            former: texts(&settings.former),
            epoch: Some(settings.epoch),
            spend_lock_version: SpendLock::VERSION,
            ..settings.own
        };
        let former = own.former.clone();
        let as_holder = holder(&own);
        // While a partition moves, only its former counters may have a generation.
        let witnesses = settings.counters.iter().chain(&settings.former).cloned();
        let amqp = AmqpOptions {
            witnesses: witnesses.collect::<Vec<_>>().into(),
            ..settings.amqp
        };
        let across = amqp.across_partitions.clone();
        let is_divided = amqp.layout.is_some();
        let announced = Announced::new(settings.epoch, amqp.urls.len());
        let names = [settings.counters, settings.former];
        let (presence, log, conflicts) = join(amqp, own, names, Arc::clone(&announced));
        let announced_log = AnnouncedLog {
            log: log.clone(),
            announced: Arc::clone(&announced),
        };
        let coordinator = Coordinator::new(
            settings.epoch,
            settings.barrier_epochs,
            &announced_log,
            named.clone(),
            settings.options,
            &supervisor,
        );
        coordinator.share_log();
        coordinator.set_former(former.clone());
        let membership = Membership {
            coordinator: coordinator.clone(),
            remotes: Remotes::new(settings.connect),
            across,
            service: watch::Sender::default(),
            announced,
            listening_since: presence.listening_since(),
            configured: named,
            former: is_divided.then_some(former),
        };
        let service = membership.service.subscribe();
        let following = membership.follow(presence.nodes(), log.status());
        supervisor.spawn(Task::Members, following);
        let limit = settings.queue_messages_max;
        let following = follow_log(log.status(), presence.alarm(), coordinator.clone(), limit);
        supervisor.spawn(Task::LogState, following);
        let sentinels = spawn_background_tasks(&supervisor, &coordinator, &log);
        Self {
            coordinator,
            conflicts: Some(conflicts),
            presence,
            log,
            service,
            as_holder,
            sentinels,
        }
    }

    /// Leaves sentinels for the batches that the counters have not taken. Call this when the last
    /// post is answered.
    pub async fn finish(&self) {
        // Without the broker, the earlier sentinels must do.
        let _ = tokio::time::timeout(LAST_SENTINELS_TIMEOUT, self.sentinels.send(true)).await;
    }

    /// Prepares the cluster's lock for deciding spends. Call this once, on the node of partition 0,
    /// whose announcements name the holder.
    pub fn spend_lock(&self) -> Arc<dyn Lock> {
        Arc::new(BrokerLock {
            lock: SpendLock::start(&self.presence),
            own: self.as_holder.clone(),
        })
    }
}

/// Starts the log and announces this node as `own`, with the queues that the log reaches. The
/// receiver resolves when an incompatible node is discovered.
fn join(
    amqp: AmqpOptions,
    own: Announcement,
    [counters, former]: [Vec<CounterName>; 2],
    announced: Arc<Announced>,
) -> (Presence, AmqpLog, oneshot::Receiver<String>) {
    let supervisor = amqp.supervisor.clone();
    let log_status = Arc::new(OnceLock::<watch::Receiver<LogStatus>>::new());
    let announce = {
        let own = own.clone();
        let status = Arc::clone(&log_status);
        let across = amqp.across_partitions.clone();
        Arc::new(move || {
            let status = status.get().map(|status| status.borrow());
            Announcement {
                services: across.relayed(),
                ..announced.add_to(with_log(own.clone(), status.as_deref()))
            }
        })
    };
    let node = own.name.clone();
    let presence = Presence::start(amqp.clone(), node.clone(), announce);
    let own = match amqp.layout {
        // The layout already identifies the cluster, and counter names may differ during a
        // partition move, so the names are not compared.
        Some(_) => Announcement {
            named: Vec::new(),
            ..own
        },
        None => own,
    };
    let conflicts = detect_conflicts(&supervisor, presence.everybody(), node, own);
    let role = AmqpRole::Coordinator {
        counters,
        former,
        nodes: presence.nodes(),
    };
    let log = AmqpLog::start(amqp, role);
    // Set before the first message is published.
    let _ = log_status.set(log.status());
    (presence, log, conflicts)
}

/// Adds to an announcement the counters whose queues receive every batch, and the names in use.
fn with_log(mut own: Announcement, status: Option<&LogStatus>) -> Announcement {
    own.reaches = Some(
        status
            .map(|status| texts(&status.reached))
            .unwrap_or_default(),
    );
    if let Some(named) = status.and_then(|status| status.named.as_ref()) {
        (own.named, own.former) = (texts(&named.counters), texts(&named.former));
    }
    own
}

fn texts<'n>(names: impl IntoIterator<Item = &'n CounterName>) -> Vec<String> {
    names.into_iter().map(CounterName::to_string).collect()
}

/// Keeps the coordinator's members equal to the discovered counters.
struct Membership {
    coordinator: Coordinator,
    remotes: Arc<Remotes>,
    across: AcrossPartitions,
    service: watch::Sender<Service>,
    announced: Arc<Announced>,
    listening_since: watch::Receiver<Option<Instant>>,
    /// The configured counters, which remain members even when silent.
    configured: Vec<String>,
    /// The counters that `configured` replaced; `None` for a single partition, which never moves.
    former: Option<Vec<String>>,
}

impl Membership {
    /// Updates the members when a node announces itself, a counter is removed, or the log switches
    /// to other counters. A removed counter's last announcement can arrive after the removal.
    async fn follow(
        mut self,
        mut nodes: watch::Receiver<Arc<Nodes>>,
        mut log_status: watch::Receiver<LogStatus>,
    ) -> Ended {
        loop {
            let LogStatus {
                removed,
                named,
                reached,
                ..
            } = log_status.borrow_and_update().clone();
            if let Some(named) = &named {
                let is_left = |name: &&_| reached.contains(*name) && !removed.contains_key(*name);
                let leaving = texts(named.former.iter().filter(is_left));
                // Once the log reaches the configured queues, it reaches the former ones too.
                if named.counters.iter().all(|name| reached.contains(name)) {
                    self.coordinator.set_former(leaving.clone());
                }
                self.rename(named);
                self.note_leaving(leaving);
            }
            let mut present = Arc::clone(&nodes.borrow_and_update());
            if !removed.is_empty() {
                Arc::make_mut(&mut present)
                    .retain(|_, heard| !is_one_of(&heard.announcement, &removed));
            }
            self.update(&present);
            let is_other = |now: &LogStatus| now.removed != removed || now.named != named;
            let is_over = tokio::select! {
                changed = nodes.changed() => changed.is_err(),
                changed = log_status.wait_for(is_other) => changed.is_err(),
            };
            if is_over {
                return Ended::Done;
            }
        }
    }

    fn rename(&mut self, named: &NamedCounters) {
        if let Some(former) = &mut self.former {
            *former = texts(&named.former);
        }
        let counters = texts(&named.counters);
        if counters == self.configured {
            return;
        }
        tracing::info!(?counters, "coordinator names other counters");
        self.coordinator.set_configured(&counters);
        let before = std::mem::replace(&mut self.configured, counters);
        // Counters that fell silent long ago were members only because they were configured.
        let is_gone = |name: &&String| !self.configured.contains(name) && !self.remotes.knows(name);
        for name in before.iter().filter(is_gone) {
            self.coordinator.remove_member(name);
        }
    }

    fn note_leaving(&self, names: Vec<String>) {
        for name in &names {
            let note = |state: &mut ReportedState| state.moving = self.moving(name);
            self.coordinator.note_reported_state(name, note);
        }
        self.coordinator.note_leaving(names);
    }

    fn moving(&self, name: &String) -> Option<Moving> {
        let former = self.former.as_ref()?;
        let way = if former.contains(name) {
            Moving::Leaving
        } else {
            Moving::Joining
        };
        (!self.configured.contains(name)).then_some(way)
    }

    fn update(&self, nodes: &Nodes) {
        let coordinator = &self.coordinator;
        coordinator.note_neighbours(nodes.values().filter_map(neighbour).collect());
        if let Some((sent_at, received_at)) = self.announced.echo(nodes) {
            coordinator.note_echo(sent_at, received_at);
        }
        coordinator.note_hearing(self.announced.hear(nodes, *self.listening_since.borrow()));
        // Before a counter becomes a member, so that no answer lacks what that counter expects.
        confirmed(nodes).for_each(|(epoch, sequence)| coordinator.note_confirmed(epoch, sequence));
        for heard in nodes.values() {
            let node = &heard.announcement;
            if node.role == Role::Counter && !node.is_unmet {
                coordinator.note_reported_state(&node.name, |state| {
                    state.seen_at = Some(heard.seen_at);
                    state.url = Some(node.url.clone());
                    state.moving = self.moving(&node.name);
                });
            }
        }
        self.across.note(nodes);
        if let Some(service) = running_service(nodes) {
            self.service.send_replace(service);
        }
        let changes = self.remotes.update(nodes);
        for (name, remote) in changes.added {
            let is_configured = self.configured.contains(&name);
            tracing::info!(counter = name, "discovered counter");
            coordinator.set_member(&name, remote as Arc<dyn Replica>, is_configured);
        }
        for name in changes.removed {
            if !self.configured.contains(&name) {
                tracing::warn!(
                    counter = name,
                    "counter is not queried any more: it was removed, or has sent no announcement \
                     for a long time"
                );
                coordinator.remove_member(&name);
            }
        }
    }
}

/// Whether a node is one of these counters.
fn is_one_of(node: &Announcement, counters: &BTreeMap<CounterName, Instant>) -> bool {
    node.role == Role::Counter && counters.keys().any(|name| name.as_str() == node.name)
}

/// Describes an announced node, if it is a coordinator.
fn neighbour(heard: &HeardNode) -> Option<Neighbour> {
    let node = &heard.announcement;
    let epoch = node.epoch.filter(|_| node.role == Role::Coordinator)?;
    Some(Neighbour {
        name: node.name.clone(),
        url: node.url.clone(),
        seen_at: heard.seen_at,
        epoch,
        named: node.named.clone(),
        reaches: node.reaches.clone(),
        knows_estimates: node.wire_version >= VERSION_READINGS,
    })
}

/// Passes each change of the log's state to the coordinator. The broker tells only connections that
/// publish of an `alarm`, so the announcer may be the only one to know.
async fn follow_log(
    mut status: watch::Receiver<LogStatus>,
    mut alarm: watch::Receiver<bool>,
    coordinator: Coordinator,
    queue_messages_max: u64,
) -> Ended {
    loop {
        let state = {
            let status = status.borrow_and_update();
            for (name, messages) in &status.depths {
                coordinator.note_reported_state(name.as_str(), |state| {
                    state.queue_messages = Some(*messages);
                });
            }
            log_state(&status, *alarm.borrow_and_update(), queue_messages_max)
        };
        if state != coordinator.log_state() {
            tracing::info!(
                connected = state.connected,
                writable = state.writable,
                confirms = state.confirms,
                lagging = state.lagging,
                "broker state changed"
            );
            coordinator.set_log_state(state);
        }
        let changed = tokio::select! {
            Ok(()) = alarm.changed() => Ok(()),
            changed = status.changed() => changed,
        };
        if changed.is_err() {
            return Ended::Done;
        }
    }
}

fn log_state(status: &LogStatus, has_alarm: bool, queue_messages_max: u64) -> LogState {
    let longest = status.depths.iter().max_by_key(|(_, messages)| *messages);
    LogState {
        connected: status.connected,
        writable: !status.blocked && !has_alarm,
        confirms: !status.unconfirmed,
        lagging: longest
            .filter(|(_, messages)| *messages > queue_messages_max)
            .map(|(name, _)| name.to_string()),
    }
}

/// Sends the sentinels of a coordinator.
struct SentinelSender {
    coordinator: Coordinator,
    log: AmqpLog,
    sent: Mutex<Sentinels>,
}

impl SentinelSender {
    async fn send(&self, is_last: bool) {
        let deposit = |name: String, sentinel| async move {
            match CounterName::new(&name) {
                Some(counter) => self.log.deposit(&counter, sentinel).await,
                None => false,
            }
        };
        (self.sent.lock().await)
            .send(&self.coordinator, is_last, deposit)
            .await;
    }
}

/// Starts the background tasks, which end with the coordinator.
fn spawn_background_tasks(
    supervisor: &Supervisor,
    coordinator: &Coordinator,
    log: &AmqpLog,
) -> Arc<SentinelSender> {
    let starting = coordinator.clone();
    supervisor.spawn(Task::StartupRead, async move {
        starting.run_start(START_TIMEOUT, START_PAUSE).await;
        Ended::Done
    });
    let maintained = coordinator.clone();
    supervisor.spawn(Task::Maintenance, async move {
        maintained.maintain(MaintainOptions::default()).await;
        Ended::Done
    });
    let sentinels = Arc::new(SentinelSender {
        coordinator: coordinator.clone(),
        log: log.clone(),
        sent: Mutex::default(),
    });
    let sending = Arc::clone(&sentinels);
    supervisor.spawn(Task::Sentinels, async move {
        while sending.coordinator.is_open() {
            sending.send(false).await;
            tokio::time::sleep(SENTINEL_INTERVAL).await;
        }
        Ended::Done
    });
    sentinels
}

//! Presence: every node announces itself, and receives the announcements of all others.
//!
//! Invariant: the latest announcements are kept during a broker outage.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use lapin::options::{BasicAckOptions, BasicPublishOptions};
use lapin::types::ShortString;
use lapin::{Channel, Consumer};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, sleep};

use super::signing::{scope, signature, signed};
use super::subscription::{stay_bound, subscribe};
use super::verification::Verifier;
use crate::broker::{Broker, BrokerError, Dialer, Link, LinkEvent};
use crate::identity::cluster_probe::{self, OnSilence, ProbeResult};
use crate::identity::{layout, sealing};
use crate::options::AmqpOptions;
use crate::peers::announcement::{AnnouncementMessage, note};
use crate::peers::conflicts::belongs;
use crate::peers::{Announcement, Nodes, Role, Witnesses};
use headcount_runtime::supervisor::Task;

/// How many announcement intervals to listen for before a silent node is considered absent.
pub(crate) const LISTEN_INTERVALS: u32 = 3;
/// Delays the extra announcement that greets a new node, so that one covers several new nodes.
const INTRODUCTION_DELAY: Duration = Duration::from_millis(50);

/// Announces this node and listens for announcements until it is dropped.
pub struct Presence {
    nodes: watch::Receiver<Arc<Nodes>>,
    everybody: watch::Receiver<Arc<Nodes>>,
    /// When the current subscription began; `None` while unsubscribed.
    listening: watch::Receiver<Option<Instant>>,
    alarm: watch::Sender<bool>,
    tasks: Vec<JoinHandle<()>>,
    pub(crate) options: Arc<AmqpOptions>,
    /// This process's incarnation id; `None` if it only listens.
    pub(crate) life: Option<u64>,
    /// A notification causes an announcement.
    pub(crate) spend_claim: watch::Sender<SpendClaim>,
}

/// What the spend lock adds to this node's announcements.
#[derive(Clone, Default)]
pub(crate) struct SpendClaim {
    pub holds_until: Option<Instant>,
    pub bid: Option<u64>,
    pub outage: Option<String>,
}

impl Presence {
    /// Starts announcing this node under the unique name `node`, calling `announce` to build each
    /// announcement. Must be called on a Tokio runtime, which runs the background tasks.
    pub fn start(
        options: AmqpOptions,
        node: String,
        announce: Arc<dyn Fn() -> Announcement + Send + Sync>,
    ) -> Self {
        let options = Arc::new(options);
        let own = announce().life;
        let (mut presence, heard_peers) = Self::listen(Arc::clone(&options), Some(own));
        let supervisor = options.supervisor.clone();
        let announcer = Announcer {
            node,
            announce,
            heard_peers,
            spend_claim: presence.spend_claim.subscribe(),
        };
        let announcing = announce_always(options, announcer, presence.alarm.clone());
        let announcing = supervisor.spawn(Task::Announcer, announcing);
        presence.tasks.push(announcing);
        presence
    }

    /// Listens without announcing anything, for an operator's command.
    pub(crate) fn listen_only(options: Arc<AmqpOptions>) -> Self {
        Self::listen(options, None).0
    }

    /// Starts the listener. `life` is this process's incarnation id, or `None` if it only listens.
    fn listen(options: Arc<AmqpOptions>, life: Option<u64>) -> (Self, HeardPeers) {
        let (own, nodes) = watch::channel(Arc::<Nodes>::default());
        let (all, everybody) = watch::channel(Arc::<Nodes>::default());
        let (ready, listening) = watch::channel(None);
        let supervisor = options.supervisor.clone();
        let (heard, whom) = watch::channel(Vec::new());
        let heard_peers = HeardPeers {
            heard: whom,
            number: Arc::default(),
        };
        let recorder = Recorder {
            cluster_id: options.cluster_id.clone(),
            verifier: Verifier::new(options.secret.clone(), scope(&options), life),
            life,
            own_number: Arc::clone(&heard_peers.number),
            has_dropped_unsigned: false,
            witnesses: options.witnesses.clone(),
            heard,
            own,
            all,
        };
        let listener = listen(Arc::clone(&options), recorder, ready);
        let tasks = vec![supervisor.spawn(Task::Listener, listener)];
        let presence = Self {
            nodes,
            everybody,
            listening,
            alarm: watch::Sender::default(),
            tasks,
            options,
            life,
            spend_claim: watch::Sender::default(),
        };
        (presence, heard_peers)
    }

    /// Waits until the subscription is active.
    pub(crate) async fn listening(&self) {
        let mut listening = self.listening.clone();
        // Does not fail: the task listens until this value is dropped.
        let _ = listening.wait_for(Option::is_some).await;
    }

    /// When the current, uninterrupted subscription began; `None` while unsubscribed.
    pub fn listening_since(&self) -> watch::Receiver<Option<Instant>> {
        self.listening.clone()
    }

    /// Whether the broker blocks this node's announcements, because it is short of memory or disk.
    pub fn alarm(&self) -> watch::Receiver<bool> {
        self.alarm.subscribe()
    }

    /// The nodes of this cluster that announced themselves, including this one.
    pub fn nodes(&self) -> watch::Receiver<Arc<Nodes>> {
        self.nodes.clone()
    }

    /// The nodes of all clusters that announced themselves, for
    /// [`ConflictDetector`](crate::peers::ConflictDetector) only.
    pub fn everybody(&self) -> watch::Receiver<Arc<Nodes>> {
        self.everybody.clone()
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// State shared by a node's listener and announcer.
struct HeardPeers {
    /// The incarnations heard from, each with its latest announcement number. Only a new
    /// incarnation notifies the receiver.
    heard: watch::Receiver<Vec<(u64, u64)>>,
    /// The number of this node's latest announcement.
    number: Arc<AtomicU64>,
}

/// Announces a node.
struct Announcer {
    node: String,
    announce: Arc<dyn Fn() -> Announcement + Send + Sync>,
    heard_peers: HeardPeers,
    spend_claim: watch::Receiver<SpendClaim>,
}

async fn announce_always(
    options: Arc<AmqpOptions>,
    mut announcer: Announcer,
    alarm: watch::Sender<bool>,
) -> ! {
    let mut dialer = Dialer::new(Arc::clone(&options), "announcing");
    loop {
        let mut link = dialer.dial().await;
        let mut broker = Broker::new(Arc::clone(&options), &link);
        let announced = async {
            let here = cluster_probe::check(&mut broker, OnSilence::Ignore).await?;
            // A node with a conflicting layout must stay silent. Other nodes would treat it as a
            // member and wait for its counters.
            if let Some(why) = layout::check(&mut broker).await? {
                return Err(BrokerError::undone(why));
            }
            let isolated = cluster_probe::wait_until_isolated(broker.with_own_channel(), here);
            let cut_off = broker.with_own_channel().wait_until_cut_off();
            tokio::select! {
                announced = announcer.announce_until_lost(&mut broker, &mut dialer) => announced,
                () = isolated => Ok(()),
                () = cut_off => Ok(()),
            }
        };
        // Also during the checks above, which publish, and so wait for an alarm to end.
        let ended = tokio::select! {
            ended = announced => ended,
            () = report_alarms(&mut link, &alarm) => Ok(()),
        };
        if let Err(error) = ended {
            dialer.note_failure(&error);
        }
        alarm.send_replace(false);
        link.close().await;
    }
}

/// Reports when the broker begins and ends to block `link`, until the link is lost.
async fn report_alarms(link: &mut Link, alarm: &watch::Sender<bool>) {
    loop {
        match link.event().await {
            LinkEvent::Blocked(_) => alarm.send_replace(true),
            LinkEvent::Unblocked => alarm.send_replace(false),
            LinkEvent::Gone => return,
        };
    }
}

impl Announcer {
    async fn announce_until_lost(
        &mut self,
        broker: &mut Broker,
        dialer: &mut Dialer,
    ) -> Result<(), BrokerError> {
        broker.declare_presence().await?;
        let channel = broker.fresh_channel().await?;
        let mut ticks = tokio::time::interval(broker.options.presence_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.wait_for_news() => {}
            }
            if let Some(bytes) = self.next_message(&broker.options) {
                publish(broker, &channel, &bytes, dialer).await?;
            }
        }
    }

    /// Resolves when the [`SpendClaim`] changes, and shortly after a new node is first heard.
    /// Announcing right away lets that node verify this one without waiting for a full interval.
    async fn wait_for_news(&mut self) {
        tokio::select! {
            biased;
            Ok(()) = self.spend_claim.changed() => {}
            Ok(()) = self.heard_peers.heard.changed() => sleep(INTRODUCTION_DELAY).await,
            else => pending().await,
        }
    }

    /// The next announcement.
    fn next_message(&mut self, options: &AmqpOptions) -> Option<Vec<u8>> {
        let mut announcement = (self.announce)();
        let claim = self.spend_claim.borrow_and_update().clone();
        announcement.holds_spend_lock |= claim.holds_until > Some(Instant::now());
        (announcement.spend_bid, announcement.spend_outage) = (claim.bid, claim.outage);
        if let Some(secret) = &options.secret {
            let number = &self.heard_peers.number;
            announcement.number = number.fetch_add(1, Ordering::Relaxed) + 1;
            announcement.heard = self.heard_peers.heard.borrow_and_update().clone();
            announcement.sealed = secret.is_sealed();
        }
        let message = AnnouncementMessage {
            node: self.node.clone(),
            announcement,
        };
        serde_json::to_vec(&message).ok()
    }
}

/// Publishes an announcement, signed if the cluster has a secret.
pub(super) async fn publish(
    broker: &Broker,
    channel: &Channel,
    bytes: &[u8],
    dialer: &mut Dialer,
) -> Result<(), BrokerError> {
    let published = channel.basic_publish(
        broker.names.presence().into(),
        ShortString::default(),
        BasicPublishOptions::default(),
        bytes,
        signed(&broker.options, bytes),
    );
    // A timeout only means that the broker is blocked, so the connection is kept.
    if let Ok(published) = tokio::time::timeout(broker.options.confirm_timeout, published).await {
        published?;
        dialer.reset_backoff();
    }
    Ok(())
}

async fn listen(
    options: Arc<AmqpOptions>,
    mut recorder: Recorder,
    ready: watch::Sender<Option<Instant>>,
) -> ! {
    let mut dialer = Dialer::new(Arc::clone(&options), "listening");
    loop {
        let link = dialer.dial().await;
        let mut broker = Broker::new(Arc::clone(&options), &link);
        let subscribed = async {
            let here = cluster_probe::check(&mut broker, OnSilence::Ignore).await?;
            if options.secret.is_some() {
                // The verifier must know whether the cluster is sealed before the first
                // announcement arrives.
                sealing::inspect(&mut broker).await?;
            }
            Ok::<_, BrokerError>((subscribe(&mut broker).await?, here))
        };
        match subscribed.await {
            Ok((subscription, here)) => {
                dialer.reset_backoff();
                ready.send_replace(Some(Instant::now()));
                let mut bound = broker.with_own_channel();
                // An operator's command treats silence as absence, so it must not interrupt its
                // subscription to try another address.
                let is_node = recorder.life.is_some();
                let unheard =
                    hears_no_coordinator(broker.with_own_channel(), recorder.own.subscribe());
                tokio::select! {
                    () = record(subscription.consumer, &mut recorder) => {}
                    error = stay_bound(&mut bound, subscription.queue) => {
                        tracing::warn!(%error, "subscription to announcements lost; renewing it");
                    }
                    () = cluster_probe::wait_until_isolated(broker.with_own_channel(), here) => {}
                    () = unheard, if is_node => {}
                    () = broker.with_own_channel().wait_until_cut_off(), if is_node => {}
                }
                ready.send_replace(None);
            }
            Err(error) => dialer.note_failure(&error),
        }
        link.close().await;
    }
}

/// Verifies and records incoming announcements.
struct Recorder {
    cluster_id: Option<String>,
    verifier: Verifier,
    /// This process's incarnation id; `None` if it only listens.
    life: Option<u64>,
    own_number: Arc<AtomicU64>,
    /// Whether unsigned announcements have been discarded since the cluster was sealed.
    has_dropped_unsigned: bool,
    witnesses: Witnesses,
    heard: watch::Sender<Vec<(u64, u64)>>,
    own: watch::Sender<Arc<Nodes>>,
    all: watch::Sender<Arc<Nodes>>,
}

/// Records announcements until the connection is lost.
async fn record(mut consumer: Consumer, recorder: &mut Recorder) {
    let since = Instant::now();
    while let Some(Ok(delivery)) = consumer.next().await {
        recorder.receive(&delivery.data, signature(&delivery.properties), since);
        let taken = delivery.acker.ack(BasicAckOptions::default()).await;
        if !taken.unwrap_or(false) {
            return;
        }
    }
}

impl Recorder {
    /// Verifies an announcement and records it if valid. `since` is when the subscription began.
    fn receive(&mut self, bytes: &[u8], signature: Option<&[u8]>, since: Instant) {
        let now = Instant::now();
        let own_number = self.own_number.load(Ordering::Relaxed);
        let verified = self.verifier.verify(bytes, signature, own_number, now);
        if self.verifier.is_sealed() && !self.has_dropped_unsigned {
            self.drop_unsigned();
            self.has_dropped_unsigned = true;
        }
        let heard = self.verifier.heard(now);
        self.heard.send_if_modified(|before| {
            let is_new = |(life, _): &(u64, u64)| before.iter().all(|(known, _)| known != life);
            let has_new = heard.iter().any(is_new);
            *before = heard;
            has_new
        });
        let message = match verified {
            Ok(message) => message,
            Err(why) => return self.verifier.warn(why, bytes, now),
        };
        if message.announcement.is_signed {
            // A machine restored from a memory snapshot would reuse announcement numbers, so skip
            // past the numbers that peers have seen.
            for (life, number) in &message.announcement.heard {
                if Some(*life) == self.life {
                    self.own_number.fetch_max(*number, Ordering::Relaxed);
                }
            }
        }
        let belongs = belongs(self.cluster_id.as_deref(), &message.announcement.cluster);
        if belongs {
            self.witnesses.hear(&message.announcement);
        }
        let nodes = [Some(&self.all), belongs.then_some(&self.own)];
        for nodes in nodes.into_iter().flatten() {
            let said = message.clone();
            nodes.send_modify(|nodes| note(Arc::make_mut(nodes), said, since, now));
        }
    }

    /// Forgets the nodes that did not sign.
    fn drop_unsigned(&self) {
        for nodes in [&self.all, &self.own] {
            nodes.send_modify(|nodes| {
                Arc::make_mut(nodes).retain(|_, peer| peer.announcement.is_signed);
            });
        }
    }
}

/// Waits until `found` returns true for the nodes. Never resolves if the listener stops first.
pub(crate) async fn wait_for(
    nodes: &mut watch::Receiver<Arc<Nodes>>,
    found: impl FnMut(&Arc<Nodes>) -> bool,
) {
    if nodes.wait_for(found).await.is_err() {
        pending::<()>().await;
    }
}

pub(crate) fn has_coordinator(nodes: &Arc<Nodes>) -> bool {
    let mut heard = nodes.values();
    heard.any(|node| node.announcement.role == Role::Coordinator)
}

/// Resolves if no coordinator is heard and the connected broker node may be isolated. The caller
/// should then try another address, where the counter names needed to locate the cluster may be
/// announced.
pub(super) async fn hears_no_coordinator(mut broker: Broker, nodes: watch::Receiver<Arc<Nodes>>) {
    sleep(broker.options.presence_interval * LISTEN_INTERVALS).await;
    let stays = broker.options.urls.len() < 2
        || has_coordinator(&nodes.borrow())
        || cluster_probe::has_witness(&mut broker).await
            && matches!(
                cluster_probe::probe(&mut broker).await,
                Ok(ProbeResult::Cluster)
            );
    if stays {
        std::future::pending::<()>().await;
    }
}

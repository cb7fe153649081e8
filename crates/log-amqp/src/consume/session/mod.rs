//! A counter's sessions with the broker. Each session connects, runs the startup protocol, and
//! consumes; then the next session begins.
//!
//! Invariant: state on the broker changes only after the counter's store has committed what that
//! state recorded, and nothing is delivered before the startup protocol is complete. Deliveries are
//! requeued only by closing the channel.
//!
//! A delivery that does not decode ends the session, and nothing behind it is delivered.

mod checks;
mod decoder;
mod restored_history;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

use self::decoder::Decoder;
use self::stream::{DeliveryStream, StreamItem, discarding};
use super::flow::{Closed, Flow, Outbox, SessionItem, requeue_requested, wait_until_resumed};
use super::peer_wait;
use super::renewal::{self, Renewals};
use super::startup::{Peers, StartupFacts, StartupStep, decide};
use crate::broker::{
    Broker, BrokerError, BrokerNames, Dialer, FailureLog, Marker, Missing, ReadWindow,
};
use crate::identity::bootstrap::{self, Creation};
use crate::identity::cluster_probe::{self, OnSilence, ProbeResult};
use crate::identity::{layout, sentinels};
use crate::options::AmqpOptions;
use crate::peers::{Nodes, Role};
use headcount_log::{Delivered, DeliveryError, StoreStatus};
use headcount_replication::{Batch, BatchId, CounterName, KeptGeneration};

/// The longest wait for the last acknowledgements at shutdown.
const LAST_ACKS_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a cancelled consumer, or after a queue or exchange disappeared between a check
/// and its use. RabbitMQ cancels a consumer while it still deletes the queue: a queue declared in
/// that moment is reported as existing, and is then deleted under its consumer without a notice.
const CANCELLED_PAUSE: Duration = Duration::from_secs(1);
/// How often a counter checks that its queues still have a consumer.
const CONSUMER_INTERVAL: Duration = Duration::from_secs(5);
/// For how long after a loss those checks also look for the `lost` marker, which a node that found
/// the old queue missing may declare late. Any later loss ends the consumer. RabbitMQ logs an error
/// for each lookup of an absent marker.
const LATE_MARKER_MAX: Duration = Duration::from_secs(30);
/// How long a consumer must survive to reset the reconnect backoff. Otherwise a consumer that the
/// broker cancels at once would be restarted in a tight loop.
const LASTED_MIN: Duration = Duration::from_secs(1);

/// The status of a counter's consumer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumerStatus {
    /// Whether the consumer is connected to the broker.
    pub connected: bool,
    /// Whether the startup protocol is complete and consuming has begun.
    pub consuming: bool,
    /// Whether the consumer passes barriers. It holds them back briefly after a connect.
    pub passes_barriers: bool,
    /// Whether the counter's `started` marker is on this broker; `None` until checked.
    pub started: Option<bool>,
    /// The counters that have never started, if only they keep a new counter from being complete.
    pub awaited: Vec<String>,
}

/// Why a session ended.
enum End {
    /// A broker operation failed. A retry may succeed.
    Broken(BrokerError),
    /// The connection was lost or is not usable.
    Lost,
    /// The connection failed while backpressure from the store had paused reading the socket. The
    /// broker's heartbeats were stuck behind the unread deliveries.
    Stalled,
    /// An [awaited](ConsumerStatus::awaited) counter was heard.
    PeerHeard,
    /// The broker cancelled a consumer.
    Cancelled,
    /// An operator must intervene.
    Failed(DeliveryError),
    /// The store is out of space, so the unacknowledged deliveries are requeued.
    Requeued,
    /// The receiver of the deliveries was dropped.
    Dropped,
}

impl End {
    /// Attributes a failed connection to the store, if `window` kept the socket from being read.
    fn or_stalled(self, window: &ReadWindow) -> Self {
        match self {
            Self::Broken(_) | Self::Lost if window.is_exhausted() => Self::Stalled,
            end => end,
        }
    }
}

impl From<BrokerError> for End {
    fn from(error: BrokerError) -> Self {
        Self::Broken(error)
    }
}

impl From<Closed> for End {
    fn from(_: Closed) -> Self {
        Self::Dropped
    }
}

/// State of the session task.
pub(super) struct ConsumerSession {
    options: Arc<AmqpOptions>,
    name: CounterName,
    store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
    nodes: watch::Receiver<Arc<Nodes>>,
    outbox: Outbox,
    decoder: Decoder,
    status: watch::Sender<ConsumerStatus>,
    cancelled: bool,
    vanished: bool,
    first: bool,
    /// Whether this incarnation has sent `PossibleLoss` or `HistoryComplete` to the store.
    has_reported_history: bool,
    /// When this incarnation last reported a possible loss.
    lost_at: Option<Instant>,
    /// Consecutive failures of broker operations.
    failure_log: FailureLog,
}

/// Runs sessions until the receiver is closed, or until an operator must intervene. In the latter
/// case it keeps unacknowledged deliveries until the receiver is closed.
pub(super) async fn run(
    mut session: ConsumerSession,
    mut flow: watch::Receiver<Flow>,
    acknowledging: JoinHandle<()>,
) {
    let purpose = format!("counter {}", session.name);
    let mut dialer = Dialer::new(Arc::clone(&session.options), purpose);
    let gone = session.outbox.clone();
    loop {
        tokio::select! {
            round = wait_until_resumed(&mut flow) => session.outbox.round = round,
            () = gone.closed() => return,
        }
        let link = tokio::select! {
            link = dialer.dial() => link,
            () = gone.closed() => return,
        };
        session.status.send_modify(|status| status.connected = true);
        let mut broker = Broker::new(Arc::clone(&session.options), &link);
        // Kept until the connection is closed: the consumers must stay while the last batches are
        // acknowledged.
        let mut consuming = None;
        let round = session.outbox.round;
        let end = tokio::select! {
            biased;
            // Poll this first, because a requeue request can also make the other branches finish.
            () = requeue_requested(&mut flow, round) => End::Requeued,
            end = session.run_once(&mut broker, &mut dialer, &mut consuming) => end,
            () = gone.closed() => End::Dropped,
        };
        if let End::Broken(error) = &end {
            dialer.set_error(error);
        }
        let should_continue = session.note_end(end).await;
        session.status.send_modify(|status| {
            status.connected = false;
            status.consuming = false;
            status.passes_barriers = false;
        });
        if !should_continue {
            drop(session);
            let ending = async {
                gone.closed().await;
                // Flush the counter's last acks. The task ends when the counter drops its sender.
                let _ = tokio::time::timeout(LAST_ACKS_TIMEOUT, acknowledging).await;
                link.close().await;
            };
            return discarding(&mut consuming, ending).await;
        }
        // The next connection may reach a different broker.
        session.status.send_modify(|status| status.started = None);
        discarding(&mut consuming, link.close()).await;
    }
}

impl ConsumerSession {
    pub(crate) fn new(
        options: Arc<AmqpOptions>,
        name: CounterName,
        store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
        nodes: watch::Receiver<Arc<Nodes>>,
        outbox: Outbox,
        status: watch::Sender<ConsumerStatus>,
    ) -> Self {
        Self {
            options,
            name,
            store_status,
            nodes,
            outbox,
            decoder: Decoder::default(),
            status,
            cancelled: false,
            vanished: false,
            first: true,
            has_reported_history: false,
            lost_at: None,
            failure_log: FailureLog::default(),
        }
    }

    /// Logs and reports how a session ended; returns whether another session follows.
    async fn note_end(&mut self, end: End) -> bool {
        let counter = &self.name;
        match end {
            End::Broken(error) if error.is_declaration_conflict() => {
                let why = DeliveryError::Refused(error.explain_conflict());
                let _ = self.outbox.send(SessionItem::Failed(why)).await;
                return false;
            }
            End::Broken(error) => {
                // An unavailable queue still exists, so the consumer was cancelled because the
                // queue's process stopped, which is no loss. If the queue was deleted after all, a
                // later check finds it missing or finds the `lost` marker.
                self.cancelled &= !error.is_unavailable();
                self.failure_log
                    .log_consuming(&error, counter, &self.options.prefix);
            }
            End::Lost => {
                tracing::warn!(%counter, "connection for consuming lost; reconnecting");
            }
            End::Stalled => {
                tracing::warn!(
                    %counter,
                    "connection for consuming ended while deliveries waited for the store; \
                     reconnecting. If this repeats, check for a slow disk"
                );
            }
            End::PeerHeard => {}
            End::Cancelled => {
                tracing::error!(%counter, "broker cancelled the consumer");
                self.cancelled = true;
                tokio::time::sleep(CANCELLED_PAUSE).await;
            }
            End::Failed(error) => {
                let _ = self.outbox.send(SessionItem::Failed(error)).await;
                return false;
            }
            End::Requeued => {
                tracing::warn!(
                    %counter,
                    "store has no room: uncommitted deliveries return to the queue, and consuming \
                     resumes once there is room"
                );
            }
            End::Dropped => return false,
        }
        true
    }

    /// Runs one session, from the startup protocol to its end.
    async fn run_once(
        &mut self,
        broker: &mut Broker,
        dialer: &mut Dialer,
        consuming: &mut Option<DeliveryStream>,
    ) -> End {
        let store_status = Arc::clone(&self.store_status);
        let outbox = self.outbox.clone();
        let mut renewals = Renewals::new(broker, self.name.clone(), store_status, outbox);
        let here = match self.find_cluster(broker).await {
            Ok(here) => here,
            Err(error) => return error.into(),
        };
        match self.run_startup(broker, &mut renewals, here).await {
            Ok(stream) => {
                let since = Instant::now();
                let stream = consuming.insert(stream);
                let isolated = cluster_probe::wait_until_isolated(broker.with_own_channel(), here);
                let cut_off = broker.with_own_channel().wait_until_cut_off();
                let names = broker.names.clone();
                self.first = false;
                self.cancelled = false;
                self.failure_log.reset();
                dialer.clear_error();
                self.status.send_modify(|status| status.consuming = true);
                let end = tokio::select! {
                    end = self.forward(stream, &names, since) => end,
                    end = self.keep_checking(broker) => end,
                    end = self.follow_announcements(since) => end,
                    () = renewals.run() => End::Lost,
                    () = isolated => End::Lost,
                    () = cut_off => End::Lost,
                };
                if since.elapsed() >= LASTED_MIN {
                    dialer.reset_backoff();
                }
                end.or_stalled(&broker.window)
            }
            Err(end) => end,
        }
    }

    /// Runs the startup protocol, then starts to consume.
    async fn run_startup(
        &mut self,
        broker: &mut Broker,
        renewals: &mut Renewals,
        here: ProbeResult,
    ) -> Result<DeliveryStream, End> {
        let mut peers = None;
        let mut has_arrived = false;
        loop {
            check_layout(broker).await?;
            let store_status = self.status_to_decide();
            let (facts, sentinels) = self.inspect(broker, store_status.generation, here).await?;
            self.note_started(facts.started);
            if !has_arrived && self.arrive(broker, facts).await? {
                has_arrived = true;
                continue;
            }
            let decision = decide(&self.name, facts, store_status, peers.as_ref());
            let choice = decision.generation_choice(&facts);
            let may_create = decision.may_create();
            let mut awaited = Vec::new();
            match decision {
                StartupStep::Wait { replaced } => {
                    wait_for_bootstrap(broker, replaced).await?;
                    continue;
                }
                StartupStep::Listen => {
                    peers = Some(self.listen_to_peers(broker, facts).await?);
                    // The announcements may be newer than the facts: read the facts again.
                    continue;
                }
                StartupStep::Refuse(why) => return Err(refused(broker, why).await),
                StartupStep::Consume => {}
                StartupStep::Adopt => broker.mark(&Marker::Replaced).await?,
                StartupStep::Begin => {
                    self.outbox.commit_event(Delivered::HistoryComplete).await?;
                    self.has_reported_history = true;
                }
                StartupStep::Await(unheard) => awaited = unheard,
                StartupStep::Lose { why, replaced } => {
                    self.report_loss(broker, why, replaced).await?
                }
            }
            self.note_awaited(awaited);
            let kept = renewal::kept(choice)?;
            self.commit_generation(kept.filter(|kept| !kept.is_placed))
                .await?;
            if !facts.generation.queue
                && !bootstrap::create(broker, &self.name, Creation::Generation).await?
            {
                continue;
            }
            bootstrap::mark_started(broker, &self.name, facts.founding).await?;
            self.note_started(true);
            // Commit a published generation only after declaring `started`. Without that marker,
            // the generation would indicate a replaced broker.
            self.commit_generation(kept.filter(|kept| kept.is_placed))
                .await?;
            self.commit_sentinels(&sentinels).await?;
            // Without a generation, a broker node that lost its messages cannot be distinguished
            // from a healthy one.
            if self.first || facts.generation.last.is_none() {
                renewals.before_consuming().await;
            }
            match self.consume(broker, facts.lost, may_create).await {
                Ok(Some(stream)) => return Ok(stream),
                // A node found the queue missing in the meantime, or removed the counter.
                Ok(None) => {}
                Err(error) => self.note_vanished(error).await?,
            }
        }
    }

    /// Declares the `replaced` marker if requested, then has the store commit a possible loss.
    async fn report_loss(
        &mut self,
        broker: &mut Broker,
        why: String,
        replaced: bool,
    ) -> Result<(), End> {
        // The missing state may be on a broker node that is currently unreachable.
        cluster_probe::refuse_isolated(broker).await?;
        self.note_awaited(Vec::new());
        if replaced {
            broker.mark(&Marker::Replaced).await?;
        }
        self.outbox
            .commit_event(Delivered::PossibleLoss {
                why: why.as_str().into(),
            })
            .await?;
        (self.cancelled, self.vanished, self.has_reported_history) = (false, false, true);
        self.lost_at = Some(Instant::now());
        Ok(())
    }

    /// Returns once the session must stop consuming. Must run concurrently with [`Self::forward`],
    /// because the broker's replies may be queued behind deliveries.
    async fn keep_checking(&self, broker: &mut Broker) -> End {
        let first = Instant::now() + CONSUMER_INTERVAL;
        let mut checks = tokio::time::interval_at(first, CONSUMER_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            checks.tick().await;
            let may_be_marked = self
                .lost_at
                .is_some_and(|at| at.elapsed() < LATE_MARKER_MAX);
            match self.may_keep_consuming(broker, may_be_marked).await {
                Ok(true) => {}
                Ok(false) => return End::Lost,
                // The store is slow, not the broker. If the stall persists, missed heartbeats end
                // the session.
                Err(error) if error.is_timeout() && broker.window.is_exhausted() => {}
                Err(error) => return End::Broken(error),
            }
        }
    }

    /// Decodes deliveries and forwards them to the counter until the session ends. Consuming began
    /// at `since`.
    async fn forward(
        &self,
        stream: &mut DeliveryStream,
        names: &BrokerNames,
        since: Instant,
    ) -> End {
        loop {
            let delivery = match stream.next().await {
                Some(StreamItem::Delivery(delivery)) => delivery,
                Some(StreamItem::Cancelled) | None => return End::Cancelled,
                Some(StreamItem::Error(error)) => {
                    tracing::debug!(%error, "consumer ended with an error");
                    return End::Lost;
                }
            };
            let bytes = delivery.data.len();
            let Ok(reserved) = self.outbox.reserve(bytes).await else {
                return End::Dropped;
            };
            let batch = match self.decoder.decode(delivery.data).await {
                Ok(batch) => Arc::new(batch),
                Err(error) => {
                    return End::Failed(DeliveryError::Undecodable {
                        queue: names.queue(&self.name),
                        detail: error.to_string(),
                    });
                }
            };
            if batch.is_barrier() && since.elapsed() < self.announcing_time() {
                self.wait_for_announcements(since).await;
            }
            let item = SessionItem::Batch {
                batch,
                bytes,
                acker: delivery.acker,
                _reserved: reserved,
            };
            if self.outbox.send(item).await.is_err() {
                return End::Dropped;
            }
        }
    }

    /// Reports when barriers pass, and returns when the startup protocol has news to decide on.
    async fn follow_announcements(&self, since: Instant) -> End {
        self.wait_for_announcements(since).await;
        self.status
            .send_modify(|status| status.passes_barriers = true);
        let awaited = self.status.borrow().awaited.clone();
        peer_wait::hears_one_of(&awaited, &self.name, self.nodes.clone()).await;
        End::PeerHeard
    }

    /// How long it takes until every coordinator has been heard again.
    fn announcing_time(&self) -> Duration {
        self.options.presence_interval * 3 / 2
    }

    /// Waits until every coordinator has announced the batches that it confirmed before `since`.
    /// The queue may have been purged while nobody consumed it, and only those announcements keep
    /// another coordinator from trusting what this counter holds behind a barrier.
    async fn wait_for_announcements(&self, since: Instant) {
        // By then, the coordinators have greeted a counter that has just started.
        tokio::time::sleep_until(since + self.options.presence_interval / 4).await;
        let nodes = Arc::clone(&self.nodes.borrow());
        let roles = nodes.values().map(|node| node.announcement.role);
        // A lone coordinator knows its own batches.
        if roles.filter(|role| *role == Role::Coordinator).count() != 1 {
            tokio::time::sleep_until(since + self.announcing_time()).await;
        }
    }

    /// Has the store commit the first open sentinel of each epoch, ahead of the queue. The batches
    /// before it are then a hole until they arrive. A queue loses its oldest batches first.
    async fn commit_sentinels(&self, sentinels: &[BatchId]) -> Result<(), Closed> {
        let expected = &self.options.expected;
        for [first, last] in sentinels::open(sentinels, expected) {
            expected.note(last.epoch, last.sequence - 1);
            tracing::debug!(counter = %self.name, ?first, "sentinel found");
            let batches = vec![Arc::new(Batch::sentinel(first))];
            self.outbox
                .commit_event(Delivered::Batches(batches))
                .await?;
        }
        Ok(())
    }

    async fn listen_to_peers(
        &mut self,
        broker: &mut Broker,
        facts: StartupFacts,
    ) -> Result<Peers, BrokerError> {
        let peers = if facts.awaits_peers {
            // The counter has listened since its first start.
            Peers::default()
        } else {
            peer_wait::listen(&self.options, &self.name, &mut self.nodes).await
        };
        let nodes = Arc::clone(&self.nodes.borrow());
        peer_wait::judge_named(broker, &self.name, &nodes, peers).await
    }

    fn note_awaited(&self, awaited: Vec<String>) {
        if !awaited.is_empty() {
            tracing::warn!(
                counter = %self.name,
                ?awaited,
                "counter is incomplete until all named counters have started once"
            );
        }
        self.status.send_modify(|status| status.awaited = awaited);
    }

    /// Sends the generation, if any, to the store and waits for the commit.
    async fn commit_generation(&self, kept: Option<KeptGeneration>) -> Result<(), Closed> {
        match kept {
            Some(kept) => self.outbox.commit_event(Delivered::Generation(kept)).await,
            None => Ok(()),
        }
    }

    /// Reports whether the counter's `started` marker is on this broker.
    fn note_started(&self, started: bool) {
        let started = Some(started);
        self.status.send_modify(|status| status.started = started);
    }

    /// Starts consuming, first creating the queues if `may_create`. Returns `None` if the startup
    /// protocol must run again, because a new `lost` marker appeared or the counter was removed.
    /// `loss_is_known` means that the store has committed the loss behind the existing `lost`
    /// marker.
    async fn consume(
        &self,
        broker: &mut Broker,
        loss_is_known: bool,
        may_create: bool,
    ) -> Result<Option<DeliveryStream>, BrokerError> {
        let lost = Marker::Lost(self.name.clone());
        if loss_is_known {
            // Delete the marker before consuming, so that any later marker means a new loss.
            broker.unmark(&lost).await?;
        }
        if !may_create {
            broker.bind_queue(&self.name).await?;
        } else if !bootstrap::create(broker, &self.name, Creation::Items).await? {
            return Ok(None);
        }
        let stream = DeliveryStream::open(broker, &self.name).await?;
        let is_marked = self.is_marked_lost_or_removed(broker).await;
        if is_marked != Ok(false) {
            // Nothing will drain the stream, so remove the read limit to keep the connection
            // usable.
            broker.window.lift();
        }
        Ok((!is_marked?).then_some(stream))
    }

    /// Pauses if a queue or exchange disappeared after it was found; fails on any other error.
    async fn note_vanished(&mut self, error: BrokerError) -> Result<(), End> {
        match error.missing() {
            Some(Missing::Queue) => {
                tracing::error!(
                    %error,
                    counter = %self.name,
                    "queue disappeared before it could be consumed; checking again"
                );
                self.vanished = true;
            }
            Some(Missing::Exchange) => {
                tracing::warn!(
                    %error,
                    counter = %self.name,
                    "exchange for items is missing; waiting for a coordinator to declare it"
                );
            }
            None => return Err(error.into()),
        }
        tokio::time::sleep(CANCELLED_PAUSE).await;
        Ok(())
    }
}

/// Declares the `replaced` marker if requested, then waits for a coordinator's bootstrap.
async fn wait_for_bootstrap(broker: &mut Broker, replaced: bool) -> Result<(), BrokerError> {
    if replaced {
        cluster_probe::check(broker, OnSilence::Refuse).await?;
        broker.mark(&Marker::Replaced).await?;
    }
    cluster_probe::wait_for_bootstrap(broker).await
}

/// Refuses to consume if the configured layout conflicts with the cluster's.
async fn check_layout(broker: &mut Broker) -> Result<(), End> {
    match layout::check(broker).await? {
        None => Ok(()),
        Some(why) => Err(refused(broker, why).await),
    }
}

/// Turns a refusal into a fatal end of the session. On an isolated broker node, whose markers may
/// be stale, returns a retryable error instead.
async fn refused(broker: &mut Broker, why: String) -> End {
    match cluster_probe::refuse_isolated(broker).await {
        Ok(()) => End::Failed(DeliveryError::Refused(why)),
        Err(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_fails_unread_is_attributed_to_the_store() {
        let broken = || End::Broken(BrokerError::undone("no heartbeat"));
        let window = ReadWindow::default();
        window.renew();
        assert!(matches!(broken().or_stalled(&window), End::Broken(_)));
        window.spend(usize::MAX);
        assert!(matches!(broken().or_stalled(&window), End::Stalled));
        assert!(matches!(End::Cancelled.or_stalled(&window), End::Cancelled));
    }
}

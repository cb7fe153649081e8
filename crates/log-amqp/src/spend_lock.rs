//! The lock that allows one coordinator of a cluster to decide spends: an exclusive queue, which
//! the broker deletes together with its owner's connection (docs/adr/0030-spends.md).
//!
//! Invariant: a connection takes the lock at most once. So if the broker confirms a tenure, the
//! lock has not been free since that tenure began.
//!
//! The connection never publishes, so a broker's memory or disk alarm does not block it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lapin::Channel;
use lapin::options::QueueDeclareOptions;
use lapin::types::FieldTable;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::{Broker, BrokerError, Dialer, Link, Names, timed_on};
use crate::discovery::presence::{Presence, wait_for};
use crate::identity::cluster_probe;
use crate::options::{AmqpOptions, BrokerHealth};
use crate::peers::{Announcement, Nodes, Sighting};
use headcount_runtime::supervisor::{Ended, Task};

/// The pause after an attempt on a lock that is taken. The broker logs each attempt as an error.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);
/// How long a coordinator without the lock keeps the connection for further attempts.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// For how many announcement intervals a confirmation allows the holder to announce the lock.
/// Without this limit, a holder that wakes from a pause would make its successor give up.
const CLAIM_INTERVALS: u32 = 3;
/// For how many announcement intervals other coordinators believe that announcement.
const BELIEF_INTERVALS: u32 = 5;

/// A coordinator's handle of the lock. Dropping the handle releases the lock.
pub struct SpendLock {
    shared: Arc<Shared>,
    /// The task, which ends when the sender is dropped.
    keeper: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

/// The uninterrupted possession of the lock.
#[derive(Clone)]
struct Tenure {
    number: u64,
    /// A channel of the connection that owns the queue.
    channel: Channel,
    /// Keeps the channel to one request at a time.
    in_use: Arc<tokio::sync::Mutex<()>>,
}

struct Shared {
    options: Arc<AmqpOptions>,
    queue: String,
    /// This process's incarnation id.
    life: Option<u64>,
    nodes: watch::Receiver<Arc<Nodes>>,
    claim: watch::Sender<Option<Instant>>,
    tenure: Mutex<Option<Tenure>>,
    requested: Notify,
}

impl SpendLock {
    /// Prepares the lock, without connecting to the broker. All coordinators must pass the
    /// `presence` of the same partition. Must be called on a Tokio runtime.
    #[must_use]
    pub fn start(presence: &Presence) -> Self {
        let options = Arc::new(AmqpOptions {
            // Posts and reads do not need the lock, so its errors say nothing about readiness.
            health: BrokerHealth::default(),
            ..AmqpOptions::clone(&presence.options)
        });
        let layout = options.layout.as_ref();
        let prefix = layout.map_or(&options.prefix, |layout| &layout.prefix);
        let shared = Arc::new(Shared {
            queue: Names::of_prefix(prefix).spend_lock(),
            options: Arc::clone(&options),
            life: presence.life,
            nodes: presence.nodes(),
            claim: presence.spend_claim.clone(),
            tenure: Mutex::default(),
            requested: Notify::new(),
        });
        let (stop, stopped) = oneshot::channel();
        let keeper = Arc::clone(&shared).keep(stopped);
        let keeper = options.supervisor.spawn(Task::SpendLock, keeper);
        Self {
            shared,
            keeper: Mutex::new(Some((stop, keeper))),
        }
    }

    /// Starts an attempt to take the lock. [`Self::tenure`] shows a success.
    pub fn request(&self) {
        self.shared.requested.notify_one();
    }

    /// The number of the current tenure, if this process believes that it holds the lock.
    #[must_use]
    pub fn tenure(&self) -> Option<u64> {
        self.shared
            .tenure
            .lock()
            .as_ref()
            .map(|tenure| tenure.number)
    }

    /// Asks the broker. Returns the number of a tenure that lasted until after the call began.
    pub async fn confirm(&self) -> Option<u64> {
        let tenure = self.shared.tenure.lock().clone()?;
        self.shared.confirm(&tenure).await.ok()?;
        // Another holder may have been heard meanwhile.
        self.tenure().filter(|&number| number == tenure.number)
    }

    /// The other coordinator that announces the lock.
    #[must_use]
    pub fn other_holder(&self) -> Option<Arc<Announcement>> {
        let nodes = self.shared.nodes.borrow();
        let claim = self.shared.latest_claim(&nodes)?;
        let age_max = self.shared.options.presence_interval * BELIEF_INTERVALS;
        (claim.seen_at.elapsed() < age_max).then(|| Arc::clone(&claim.announcement))
    }

    /// Releases the lock, and ignores later requests.
    pub async fn release(&self) {
        let keeper = self.keeper.lock().take();
        if let Some((stop, keeper)) = keeper {
            drop(stop);
            // The supervisor reports a panic.
            let _ = keeper.await;
        }
    }
}

impl Shared {
    async fn keep(self: Arc<Self>, stopped: oneshot::Receiver<()>) -> Ended {
        let mut link = None;
        tokio::select! {
            biased;
            _ = stopped => {}
            never = self.serve_requests(&mut link) => match never {},
        }
        if self.tenure.lock().is_some() {
            tracing::info!("spend lock released");
        }
        self.hang_up(link).await;
        Ended::Done
    }

    /// The caller owns `link`, so that it can close the connection after cancelling this future.
    async fn serve_requests(&self, link: &mut Option<Link>) -> Infallible {
        let mut number = 0;
        loop {
            self.requested.notified().await;
            number += 1;
            // A dialer that is kept would count each planned connection as a reconnect.
            let mut dialer = Dialer::new(Arc::clone(&self.options), "spend lock");
            let channel = loop {
                match self.acquire(link.insert(dialer.dial().await)).await {
                    Ok(channel) => break channel,
                    Err(error) => dialer.note_failure(&error),
                }
                self.hang_up(link.take()).await;
            };
            if let Some(channel) = channel {
                let error = self
                    .hold(Tenure {
                        number,
                        channel,
                        in_use: Arc::default(),
                    })
                    .await;
                tracing::warn!(%error, "spend lock lost");
                // Discards a request from before the tenure.
                self.requested.notified().now_or_never();
            }
            self.hang_up(link.take()).await;
        }
    }

    /// Tries the lock once for each request. Returns `None` when the requests have stopped.
    fn acquire(
        &self,
        link: &Link,
    ) -> impl Future<Output = Result<Option<Channel>, BrokerError>> + use<'_> {
        let mut broker = Broker::new(Arc::clone(&self.options), link);
        async move {
            // A broker node that has lost its disk would grant the lock a second time.
            cluster_probe::refuse_isolated(&mut broker).await?;
            while !broker.try_lock(&self.queue).await? {
                sleep(ATTEMPT_PAUSE).await;
                if timeout(IDLE_TIMEOUT, self.requested.notified())
                    .await
                    .is_err()
                {
                    return Ok(None);
                }
            }
            broker.channel().await.map(Some)
        }
    }

    /// Announces the lock until it is lost, and returns the reason.
    async fn hold(&self, tenure: Tenure) -> BrokerError {
        *self.tenure.lock() = Some(tenure.clone());
        tracing::info!("spend lock taken");
        let interval = self.options.presence_interval;
        let renew = async {
            loop {
                let until = Instant::now() + interval * CLAIM_INTERVALS;
                if let Err(error) = self.confirm(&tenure).await {
                    return error;
                }
                self.claim
                    .send_if_modified(|claim| claim.replace(until).is_none());
                sleep(interval).await;
            }
        };
        // The predecessor's last announcement may still be on its way.
        let (settled_at, mut nodes) = (Instant::now() + interval, self.nodes.clone());
        let rival = wait_for(&mut nodes, |nodes| {
            self.latest_claim(nodes)
                .is_some_and(|claim| claim.seen_at > settled_at)
        });
        tokio::select! {
            biased;
            () = rival => BrokerError::undone(
                "another coordinator announces the lock too; if the broker was partitioned, \
                 limits may have been exceeded",
            ),
            error = renew => error,
        }
    }

    /// A passive declaration fails if the queue is gone, or belongs to another connection.
    async fn confirm(&self, tenure: &Tenure) -> Result<(), BrokerError> {
        let _in_use = tenure.in_use.lock().await;
        let (queue, passive) = (
            self.queue.as_str(),
            QueueDeclareOptions::default().passive(),
        );
        let declared = tenure
            .channel
            .queue_declare(queue.into(), passive, FieldTable::default());
        timed_on(queue, declared).await.map(drop)
    }

    /// Ends the tenure, if there is one, before the broker can grant the lock again.
    async fn hang_up(&self, link: Option<Link>) {
        let _tenure = self.tenure.lock().take();
        self.claim.send_if_modified(|claim| claim.take().is_some());
        if let Some(link) = link {
            link.close().await;
        }
    }

    /// The latest announcement of the lock by another process, unless it may be forged or replayed.
    fn latest_claim<'n>(&self, nodes: &'n Nodes) -> Option<&'n Sighting> {
        let claims = nodes.values().filter(|sighting| {
            let node = &sighting.announcement;
            let is_authentic = !node.is_unmet && (node.is_signed || self.options.secret.is_none());
            node.holds_spend_lock && is_authentic && Some(node.life) != self.life
        });
        claims.max_by_key(|sighting| sighting.seen_at)
    }
}

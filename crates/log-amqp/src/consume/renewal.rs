//! Periodically replaces the generation that a counter's store and generation queue share.
//!
//! Invariant: at every moment the queue holds the generation that the store remembers. A new
//! generation is confirmed by the queue before the store commits it, and the old one is removed
//! after that commit.
//!
//! Renewals publish over a dedicated connection. During a memory or disk alarm, the broker stops
//! reading from a connection that publishes, and does not even notice when it is closed.

use std::sync::Arc;
use std::time::Duration;

use super::flow::{Closed, Outbox};
use super::startup::GenerationChoice;
use crate::broker::{Broker, BrokerError, Dialer, Link};
use crate::identity::cluster_probe;
use crate::identity::generation::{Author, GenerationMessage};
use crate::identity::generation_queue::{
    NO_QUEUE, inspect, keep_only, make_room, publish, random_generation,
};
use headcount_log::{Delivered, StoreStatus};
use headcount_replication::{CounterName, Generation, KeptGeneration};
use headcount_runtime::timers::TIMERS;

/// The pause after a failed renewal.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long an incarnation's first delivery waits for the first renewal, which takes two seconds if
/// no broker node has a generation. The wait matters if the data directory is later restored from a
/// copy that predates this incarnation: losing the batches acknowledged before the first renewal
/// would go undetected.
const FIRST_RENEWAL_MAX: Duration = Duration::from_secs(3);

/// Why a generation was not renewed.
#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error("{0}")]
    Broker(#[from] BrokerError),
    #[error("{0}: {1}")]
    Unreachable(String, BrokerError),
    #[error("{}", NO_QUEUE)]
    NoQueue,
    #[error(transparent)]
    Ended(#[from] Closed),
}

/// Returns the generation that the store must commit before consuming; `None` if nothing changes.
pub(super) fn kept(choice: GenerationChoice) -> Result<Option<KeptGeneration>, BrokerError> {
    let (generation, is_placed) = match choice {
        GenerationChoice::Own => return Ok(None),
        GenerationChoice::Present(generation) => (generation, true),
        GenerationChoice::New => (random_generation()?, false),
    };
    Ok(Some(KeptGeneration {
        generation,
        is_placed,
    }))
}

/// The renewals of one session.
pub(super) struct Renewals {
    counter: CounterName,
    store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
    outbox: Outbox,
    /// A handle to the consumer's connection.
    broker: Broker,
    dialer: Dialer,
    /// The publishing connection. Kept open while blocked, because a new one would be blocked too.
    link: Option<Link>,
    /// The pause before the next renewal.
    pause: Duration,
    /// The number of consumers of this incarnation on each queue.
    consumers_own: u32,
    /// Whether the current series of failures has been logged as a warning.
    warned: bool,
}

impl Renewals {
    pub(crate) fn new(
        broker: &Broker,
        counter: CounterName,
        store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
        outbox: Outbox,
    ) -> Self {
        let purpose = format!("generation of {counter}");
        Self {
            dialer: Dialer::new(Arc::clone(&broker.options), purpose),
            broker: broker.with_own_channel(),
            counter,
            store_status,
            outbox,
            link: None,
            pause: Duration::ZERO,
            consumers_own: 0,
            warned: false,
        }
    }

    /// Renews once before consuming starts. The attempt has a timeout, because a blocked broker
    /// must not keep a counter from draining its queue.
    pub(crate) async fn before_consuming(&mut self) {
        self.consumers_own = 0;
        if !self.pause.is_zero() {
            return;
        }
        let renewed = tokio::time::timeout(FIRST_RENEWAL_MAX, self.renew()).await;
        // A missing queue can be ignored here, because the next attempt detects it again.
        let _ = renewed.map(|renewed| self.note(renewed));
    }

    /// Renews repeatedly; returns when the queue does not exist or the receiver is closed.
    pub(crate) async fn run(&mut self) {
        self.consumers_own = 1;
        loop {
            tokio::time::sleep(self.pause).await;
            let renewed = self.renew().await;
            if self.note(renewed) {
                return;
            }
        }
    }

    /// Logs the result of an attempt and sets the next pause; returns whether renewals must end.
    fn note(&mut self, renewed: Result<(), RenewalError>) -> bool {
        let counter = &self.counter;
        self.pause = match &renewed {
            Ok(()) => TIMERS.renewal_interval,
            Err(_) => RETRY_PAUSE,
        };
        match renewed {
            Ok(()) if std::mem::take(&mut self.warned) => {
                tracing::info!(%counter, "generation renewed after failures");
            }
            Ok(()) => {}
            Err(error @ (RenewalError::NoQueue | RenewalError::Ended(_))) => {
                tracing::warn!(%counter, %error, "generation not renewed; checking queues again");
                return true;
            }
            Err(error) if !std::mem::replace(&mut self.warned, true) => {
                tracing::warn!(
                    %counter,
                    %error,
                    "generation not renewed; until it is, a restored older copy of the broker or \
                     of the data directory may not be detected"
                );
            }
            Err(error) => tracing::debug!(%counter, %error, "generation not renewed"),
        }
        false
    }

    async fn renew(&mut self) -> Result<(), RenewalError> {
        self.check_alone().await?;
        let kept = (self.store_status)().generation;
        make_room(&mut self.broker, &self.counter, kept).await?;
        let generation = match kept {
            // The store has committed this generation, which still has to be published.
            Some(kept) if !kept.is_placed => kept.generation,
            _ => random_generation()?,
        };
        self.place(generation).await?;
        let placed = KeptGeneration {
            generation,
            is_placed: true,
        };
        let (found, sentinels) = inspect(&mut self.broker, &self.counter, Some(placed)).await?;
        for id in sentinels {
            (self.broker.options.expected).note(id.epoch, id.sequence - 1);
        }
        if !found.own {
            let why = "a broker node confirmed a message that another node does not have";
            return Err(BrokerError::undone(why).into());
        }
        self.outbox
            .commit_event(Delivered::Generation(placed))
            .await?;
        Ok(keep_only(&mut self.broker, &self.counter, generation).await?)
    }

    /// Fails if the counter's queue has another consumer. A second process with the same counter
    /// name has its own generation, and replacing that generation would make its store look like an
    /// old copy. The error clears when the other consumer disconnects; it may just be left over
    /// from an earlier incarnation.
    async fn check_alone(&mut self) -> Result<(), RenewalError> {
        let queue = self.broker.names.queue(&self.counter);
        if self.broker.consumers(&queue).await? > self.consumers_own {
            let why = "another process, or an earlier incarnation, still consumes the queue of \
                       the counter";
            return Err(BrokerError::undone(why).into());
        }
        Ok(())
    }

    /// Publishes the generation to the counter's generation queue.
    async fn place(&mut self, generation: Generation) -> Result<(), RenewalError> {
        let open = |link: &Link| link.connection.status().connected();
        let mut link = match self.link.take().filter(open) {
            Some(link) => link,
            None => {
                let dialed = self.dialer.dial_once_at(self.broker.address).await;
                let link = dialed.map_err(|(url, error)| RenewalError::Unreachable(url, error))?;
                // This address may now lead to a broker node that lost its messages. Publishing a
                // generation there would make that node appear to carry the cluster.
                let mut there = Broker::new(Arc::clone(&self.broker.options), &link);
                cluster_probe::refuse_isolated(&mut there).await?;
                link
            }
        };
        let queue = self.broker.names.generation(&self.counter);
        let message = GenerationMessage {
            author: Author::Counter,
            generation,
        };
        let published = if link.connection.status().blocked() {
            Err(BrokerError::undone("the broker still blocks publishing"))
        } else {
            publish(&mut link, &self.broker.options, &queue, message).await
        };
        if published == Ok(false) && self.broker.messages(&queue).await?.is_some() {
            // The publishing and consuming connections lead to different broker nodes.
            link.close().await;
            let why = "a broker node does not know the generation queue that another node has";
            return Err(BrokerError::undone(why).into());
        }
        self.link = Some(link);
        published?.ok_or(RenewalError::NoQueue)
    }
}

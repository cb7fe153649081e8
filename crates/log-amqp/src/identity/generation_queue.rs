//! A counter's generation queue: declaring it, publishing to it and reading it.
//!
//! Invariant: reading leaves every message in the queue.
//!
//! A reader holds the messages unacknowledged, under a lock that is tied to its connection. If a
//! reader hangs, the next reader therefore waits until the broker closes that connection, instead
//! of mistaking the held messages for lost ones.
//!
//! Processes other than the counter inspect the queue only if it appears empty. They take no lock,
//! because each may hang on a queue without a quorum and would block the others. Instead they
//! consume from a separate, empty queue, which signals that they may be holding messages.

use std::sync::Arc;
use std::time::Duration;

use lapin::message::BasicGetMessage;
use lapin::options::{BasicAckOptions, BasicGetOptions, BasicNackOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, Confirmation, Consumer};
use tokio::time::Instant;

use super::generation::{Author, GenerationMessage, QueueContent};
use super::sentinels;
use crate::broker::names::lossless_arguments;
use crate::broker::{
    Broker, BrokerError, Dialer, Link, LinkEvent, Missing, connection, timed, timed_on,
};
use crate::options::AmqpOptions;
use headcount_replication::{BatchId, CounterName, Generation, KeptGeneration};

/// How many reads must show a mismatch before it is reported. The broker takes a moment to requeue
/// the messages of a closed connection.
const CHECKS: usize = 4;
/// The broker closes a hung process's connection within this many heartbeat intervals.
const HEARTBEATS_MISSED_MAX: u32 = 4;
/// The pause between two reads.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// The broker deletes the queue that signals inspections once it has been unused for this long.
const INSPECTIONS_UNUSED_MS: i64 = 3_600_000;
/// Maximum messages to read at a time. While a counter is down, each incarnation of a coordinator
/// adds some dozen sentinels at most.
const MESSAGES_MAX: usize = 1_000;
/// The error text for a message that the broker returned as unroutable.
pub(crate) const NO_QUEUE: &str = "the generation queue does not exist";

impl Broker {
    /// Declares the counter's generation queue; an existing one stays.
    pub(crate) async fn declare_generation(
        &mut self,
        counter: &CounterName,
    ) -> Result<(), BrokerError> {
        let queue = self.names.generation(counter);
        let arguments = lossless_arguments(self.options.queue_type);
        let options = QueueDeclareOptions::durable();
        self.declare(&queue, options, arguments).await.map(|_| ())
    }
}

/// Reads the counter's generation queue and compares its messages with the store's generation
/// `kept`. Also returns the queue's sentinels. The messages stay in the queue.
///
/// A mismatch proves nothing while another process inspects the queue, because that process may
/// hold the messages. If it hangs, the broker closes its connection and requeues them.
pub(crate) async fn inspect(
    broker: &mut Broker,
    counter: &CounterName,
    kept: Option<KeptGeneration>,
) -> Result<(QueueContent, Vec<BatchId>), BrokerError> {
    let mut checks = 0;
    let begun = Instant::now();
    let held_max = broker.options.heartbeat * HEARTBEATS_MISSED_MAX;
    loop {
        lock(broker, counter).await?;
        let taken = take(broker, counter).await?;
        let messages = taken.as_ref().map(TakenMessages::messages);
        let found = QueueContent::of(messages.as_deref(), kept);
        let sentinels = taken
            .as_ref()
            .map(TakenMessages::sentinels)
            .unwrap_or_default();
        if let Some(taken) = taken {
            taken.requeue().await?;
        }
        unlock(broker, counter).await?;
        if found.mismatch(kept).is_none() || begun.elapsed() >= held_max {
            return Ok((found, sentinels));
        }
        match broker.consumers(&broker.names.inspections(counter)).await {
            Ok(0) => checks += 1,
            Ok(_) => {}
            // The signal is a classic queue. While its node is down, an inspection may be running.
            Err(error) if error.is_unavailable() => {}
            Err(error) => return Err(error),
        }
        if checks == CHECKS {
            return Ok((found, sentinels));
        }
        tokio::time::sleep(CHECK_PAUSE).await;
    }
}

/// Signals that this process may hold messages from the counter's generation queue. The caller must
/// keep the returned consumer alive until the connection closes.
pub(super) async fn signal_inspection(
    broker: &mut Broker,
    counter: &CounterName,
) -> Result<(Channel, Consumer), BrokerError> {
    let queue = broker.names.inspections(counter);
    let mut arguments = FieldTable::default();
    let unused_ms = AMQPValue::LongLongInt(INSPECTIONS_UNUSED_MS);
    arguments.insert("x-expires".into(), unused_ms);
    let options = QueueDeclareOptions::durable();
    broker.declare(&queue, options, arguments).await?;
    broker.consume(&queue, "looking", 1).await
}

/// Fetches one message without an ack, and returns whether there was one. Closing the connection
/// requeues the message.
pub(super) async fn take_one(broker: &Broker, counter: &CounterName) -> Result<bool, BrokerError> {
    let queue = broker.names.generation(counter);
    let channel = broker.fresh_channel().await?;
    let taken = channel.basic_get(queue.as_str().into(), BasicGetOptions::default());
    Ok(timed_on(&queue, taken).await?.is_some())
}

/// A new random generation.
pub(crate) fn random_generation() -> Result<Generation, BrokerError> {
    let mut generation = Generation([0; _]);
    getrandom::fill(&mut generation.0)
        .map_err(|error| BrokerError::Undone(format!("no random bytes available: {error}")))?;
    Ok(generation)
}

/// Publishes a message of the bootstrap to the generation queue of each counter.
pub(super) async fn publish_bootstrap(
    broker: &Broker,
    counters: &[CounterName],
) -> Result<(), BrokerError> {
    let options = Arc::clone(&broker.options);
    let mut dialer = Dialer::new(options, "founding");
    let dialed = dialer.dial_once_at(broker.address).await;
    let mut link = dialed.map_err(|(url, error)| BrokerError::Undone(format!("{url}: {error}")))?;
    let mut published = Ok(true);
    for counter in counters {
        let message = GenerationMessage {
            author: Author::Founding,
            generation: random_generation()?,
        };
        let queue = broker.names.generation(counter);
        published = publish(&mut link, &broker.options, &queue, message).await;
        if published != Ok(true) {
            break;
        }
    }
    link.close().await;
    published?.ok_or_else(|| BrokerError::undone(NO_QUEUE))
}

/// Publishes a message and waits until the queue has confirmed it; false if there is no queue.
pub(crate) async fn publish(
    link: &mut Link,
    options: &AmqpOptions,
    queue: &str,
    message: GenerationMessage,
) -> Result<bool, BrokerError> {
    let connection = Arc::clone(&link.connection);
    let bytes = message.encode();
    let confirmed = async {
        let channel = connection::confirming_channel(&connection).await?;
        let published = connection::publish(&channel, queue, &bytes, true);
        let confirmation = timed(async { published.await?.await }).await?;
        timed(channel.close(REPLY_SUCCESS, "OK".into())).await?;
        Ok(confirmation)
    };
    let confirmation = tokio::select! {
        confirmed = tokio::time::timeout(options.confirm_timeout, confirmed) => {
            let wait = options.confirm_timeout;
            let confirmed = confirmed.unwrap_or(Err(BrokerError::Timeout(wait)));
            confirmed.map_err(|error| error.with_queue(queue))?
        }
        refused = ended_or_blocked(link) => return Err(BrokerError::undone(refused)),
    };
    match confirmation {
        Confirmation::Ack(None) => Ok(true),
        Confirmation::Ack(Some(_)) | Confirmation::Nack(Some(_)) => Ok(false),
        Confirmation::Nack(None) | Confirmation::NotRequested => {
            Err(BrokerError::undone("the broker rejected the message"))
        }
    }
}

/// Waits until the broker accepts no more messages on a connection; returns the reason.
async fn ended_or_blocked(link: &mut Link) -> &'static str {
    loop {
        match link.event().await {
            LinkEvent::Blocked(_) => return "the broker blocks publishing",
            LinkEvent::Gone => return "the connection was lost",
            LinkEvent::Unblocked => {}
        }
    }
}

/// Removes all messages from the counter's generation queue, except messages with `generation` and
/// the last open sentinel of each epoch.
pub(crate) async fn keep_only(
    broker: &mut Broker,
    counter: &CounterName,
    generation: Generation,
) -> Result<(), BrokerError> {
    let is_kept = |message: GenerationMessage| message.generation == generation;
    retain(broker, counter, is_kept).await.map(drop)
}

/// Shortens a queue that is so long that a reader would not reach a new generation at its end.
/// `kept` is the store's generation.
pub(crate) async fn make_room(
    broker: &mut Broker,
    counter: &CounterName,
    kept: Option<KeptGeneration>,
) -> Result<(), BrokerError> {
    let queue = broker.names.generation(counter);
    let is_kept = |message: GenerationMessage| {
        message.author == Author::Founding
            || kept.is_some_and(|kept| kept.generation == message.generation)
    };
    while broker.messages(&queue).await? >= Some(MESSAGES_MAX as u64)
        && retain(broker, counter, is_kept).await? > 0
    {}
    Ok(())
}

/// Of the first [`MESSAGES_MAX`] messages, keeps the generations that `is_kept` accepts, and the
/// last open sentinel of each epoch. Returns how many messages it has removed.
async fn retain(
    broker: &mut Broker,
    counter: &CounterName,
    is_kept: impl Fn(GenerationMessage) -> bool,
) -> Result<usize, BrokerError> {
    lock(broker, counter).await?;
    let mut removed = 0;
    if let Some(taken) = take(broker, counter).await? {
        let mut open = sentinels::open(&taken.sentinels(), &broker.options.expected);
        for message in &taken.taken {
            let stays = match sentinels::decode(&message.data) {
                // One copy of a sentinel is enough.
                Some(id) => open.extract_if(.., |[_, last]| *last == id).count() > 0,
                None => GenerationMessage::decode(&message.data).is_some_and(&is_kept),
            };
            if !stays {
                timed(message.acker.ack(BasicAckOptions::default())).await?;
                removed += 1;
            }
        }
        taken.requeue().await?;
    }
    unlock(broker, counter).await?;
    Ok(removed)
}

/// Acquires the lock for reading the counter's generation queue. Closing the connection releases
/// the lock.
pub(crate) async fn lock(broker: &mut Broker, counter: &CounterName) -> Result<(), BrokerError> {
    let lock = broker.names.generation_lock(counter);
    broker.lock_named(lock).await
}

async fn unlock(broker: &mut Broker, counter: &CounterName) -> Result<(), BrokerError> {
    let lock = broker.names.generation_lock(counter);
    broker.unlock_named(lock).await
}

/// Messages taken from the queue and not acknowledged; no other connection can get them.
struct TakenMessages {
    channel: Channel,
    taken: Vec<BasicGetMessage>,
}

/// Takes all messages; none if the queue does not exist.
async fn take(
    broker: &Broker,
    counter: &CounterName,
) -> Result<Option<TakenMessages>, BrokerError> {
    let queue = broker.names.generation(counter);
    let channel = broker.fresh_channel().await?;
    let mut taken = Vec::new();
    while taken.len() < MESSAGES_MAX {
        let options = BasicGetOptions { no_ack: false };
        match timed_on(&queue, channel.basic_get(queue.as_str().into(), options)).await {
            Ok(Some(message)) => taken.push(message),
            Ok(None) => break,
            Err(error) if error.missing() == Some(Missing::Queue) => return Ok(None),
            Err(error) => return Err(error),
        }
    }
    Ok(Some(TakenMessages { channel, taken }))
}

impl TakenMessages {
    /// The messages other than sentinels.
    fn messages(&self) -> Vec<Option<GenerationMessage>> {
        let all = self.taken.iter().map(|delivery| &delivery.data);
        let others = all.filter(|message| sentinels::decode(message).is_none());
        others
            .map(|message| GenerationMessage::decode(message))
            .collect()
    }

    fn sentinels(&self) -> Vec<BatchId> {
        let all = self.taken.iter();
        all.filter_map(|delivery| sentinels::decode(&delivery.data))
            .collect()
    }

    /// Returns all unacknowledged messages to the queue.
    async fn requeue(self) -> Result<(), BrokerError> {
        const ALL: u64 = 0;
        let options = BasicNackOptions {
            multiple: true,
            requeue: true,
        };
        if !self.taken.is_empty() {
            timed(self.channel.basic_nack(ALL, options)).await?;
        }
        timed(self.channel.close(REPLY_SUCCESS, "OK".into())).await
    }
}

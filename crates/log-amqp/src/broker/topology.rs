//! The operations on the objects on the broker: exchanges, queues, markers and locks.
//!
//! Invariant: no operation creates a queue as a side effect.

use std::sync::Arc;
use std::time::Duration;

use lapin::options::{
    BasicConsumeOptions, BasicQosOptions, ExchangeDeclareOptions, ExchangeDeleteOptions,
    QueueBindOptions, QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::protocol::AMQPSoftError;
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Connection, Consumer, ExchangeKind, Queue};
use tokio::time::Instant;

use super::connection::{Link, timed, timed_on};
use super::error::{BrokerError, orphan_repair};
use super::names::{BrokerNames, Marker, consumer_arguments, queue_arguments};
use super::read_window::ReadWindow;
use crate::options::AmqpOptions;
use headcount_replication::CounterName;

/// The interval at which a lock held by another connection is tried again.
const LOCK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a wait for a lock goes unreported. A working holder usually needs less than a second.
const LOCK_REPORTED_AFTER: Duration = Duration::from_secs(5);
/// Timeout for acquiring a lock. Longer than the broker needs to close a hung holder's connection.
const LOCK_MAX: Duration = Duration::from_secs(60);

/// Runs broker operations over one connection. An AMQP error closes the channel, so each operation
/// reopens the channel if necessary.
pub(crate) struct Broker {
    pub names: BrokerNames,
    pub options: Arc<AmqpOptions>,
    /// The index of the connected address in [`AmqpOptions::urls`].
    pub address: usize,
    /// How much of the connection's socket may be read.
    pub window: Arc<ReadWindow>,
    connection: Arc<Connection>,
    channel: Option<Channel>,
}

impl Broker {
    pub(crate) fn new(options: Arc<AmqpOptions>, link: &Link) -> Self {
        Self {
            names: BrokerNames::new(&options),
            options,
            address: link.address,
            window: Arc::clone(&link.window),
            connection: Arc::clone(&link.connection),
            channel: None,
        }
    }

    /// Returns another handle to the same connection, with a separate channel.
    pub(crate) fn with_own_channel(&self) -> Self {
        Self {
            names: self.names.clone(),
            options: Arc::clone(&self.options),
            address: self.address,
            window: Arc::clone(&self.window),
            connection: Arc::clone(&self.connection),
            channel: None,
        }
    }

    /// Whether the broker has stopped reading the connection, as it does during an alarm.
    pub(super) fn is_blocked(&self) -> bool {
        self.connection.status().blocked()
    }

    /// A channel that operations share, one at a time.
    pub(crate) async fn channel(&mut self) -> Result<Channel, BrokerError> {
        if let Some(channel) = self
            .channel
            .as_ref()
            .filter(|channel| channel.status().connected())
        {
            return Ok(channel.clone());
        }
        let channel = self.fresh_channel().await?;
        self.channel = Some(channel.clone());
        Ok(channel)
    }

    /// A channel that only the caller uses.
    pub(crate) async fn fresh_channel(&self) -> Result<Channel, BrokerError> {
        timed(self.connection.create_channel()).await
    }

    /// Whether the marker exists.
    pub(crate) async fn has(&mut self, marker: &Marker) -> Result<bool, BrokerError> {
        let name = self.names.marker(marker);
        self.has_exchange(&name).await
    }

    /// Whether an exchange exists.
    pub(crate) async fn has_exchange(&mut self, name: &str) -> Result<bool, BrokerError> {
        let options = ExchangeDeclareOptions {
            passive: true,
            ..ExchangeDeclareOptions::default()
        };
        let declared = self
            .declare_exchange(name, options, FieldTable::default())
            .await;
        found(declared).map(|found| found.is_some())
    }

    /// Declares the marker.
    pub(crate) async fn mark(&mut self, marker: &Marker) -> Result<(), BrokerError> {
        let name = self.names.marker(marker);
        self.declare_with(&name, FieldTable::default()).await
    }

    /// Removes the marker.
    pub(crate) async fn unmark(&mut self, marker: &Marker) -> Result<(), BrokerError> {
        let name = self.names.marker(marker);
        let channel = self.channel().await?;
        timed(channel.exchange_delete(name.into(), ExchangeDeleteOptions::default())).await
    }

    /// Declares a durable fanout exchange with `arguments`.
    pub(crate) async fn declare_with(
        &mut self,
        name: &str,
        arguments: FieldTable,
    ) -> Result<(), BrokerError> {
        self.declare_exchange(name, durable(), arguments).await
    }

    async fn declare_exchange(
        &mut self,
        name: &str,
        options: ExchangeDeclareOptions,
        arguments: FieldTable,
    ) -> Result<(), BrokerError> {
        let channel = self.channel().await?;
        let kind = ExchangeKind::Fanout;
        timed(channel.exchange_declare(name.into(), kind, options, arguments)).await
    }

    /// Declares the exchange for announcements.
    pub(crate) async fn declare_presence(&mut self) -> Result<(), BrokerError> {
        let name = self.names.presence();
        self.declare_with(&name, FieldTable::default()).await
    }

    /// Whether the counter was ever part of the cluster on this broker.
    pub(crate) async fn knows_counter(
        &mut self,
        counter: &CounterName,
    ) -> Result<bool, BrokerError> {
        for marker in [Marker::Founding, Marker::Started, Marker::Lost] {
            if self.has(&marker(counter.clone())).await? {
                return Ok(true);
            }
        }
        // The `started` marker may have been deleted, so check the generation queue too. An error
        // counts as an existing queue.
        let queue = self.names.generation(counter);
        Ok(!matches!(self.messages(&queue).await, Ok(None)))
    }

    /// Ready messages in a counter's item queue; none when the queue is missing.
    pub(crate) async fn depth(
        &mut self,
        counter: &CounterName,
    ) -> Result<Option<u64>, BrokerError> {
        self.messages(&self.names.queue(counter)).await
    }

    /// The number of ready messages in a queue; none when the queue is missing.
    pub(crate) async fn messages(&mut self, queue: &str) -> Result<Option<u64>, BrokerError> {
        let queue = self.queue(queue).await?;
        Ok(queue.map(|queue| u64::from(queue.message_count())))
    }

    /// The number of consumers of a queue; 0 when the queue is missing.
    pub(crate) async fn consumers(&mut self, queue: &str) -> Result<u32, BrokerError> {
        let queue = self.queue(queue).await?;
        Ok(queue.map_or(0, |queue| queue.consumer_count()))
    }

    /// The state of a queue; none when it is missing.
    async fn queue(&mut self, name: &str) -> Result<Option<Queue>, BrokerError> {
        let passive = QueueDeclareOptions::default().passive();
        found(self.declare(name, passive, FieldTable::default()).await)
    }

    /// Declares a queue.
    pub(crate) async fn declare(
        &mut self,
        name: &str,
        options: QueueDeclareOptions,
        arguments: FieldTable,
    ) -> Result<Queue, BrokerError> {
        let channel = self.channel().await?;
        timed_on(name, channel.queue_declare(name.into(), options, arguments)).await
    }

    /// Starts a consumer on a new channel, with at most `prefetch` deliveries in flight.
    /// Unacknowledged deliveries are requeued when the channel closes.
    pub(crate) async fn consume(
        &self,
        queue: &str,
        tag: &str,
        prefetch: u16,
    ) -> Result<(Channel, Consumer), BrokerError> {
        self.consume_with(queue, tag, prefetch, FieldTable::default())
            .await
    }

    /// Starts a counter's own consumer of its item queue.
    pub(crate) async fn consume_items(
        &self,
        counter: &CounterName,
    ) -> Result<(Channel, Consumer), BrokerError> {
        let arguments = consumer_arguments(self.options.queue_type);
        let queue = self.names.queue(counter);
        self.consume_with(&queue, counter.as_str(), self.options.prefetch, arguments)
            .await
    }

    async fn consume_with(
        &self,
        queue: &str,
        tag: &str,
        prefetch: u16,
        arguments: FieldTable,
    ) -> Result<(Channel, Consumer), BrokerError> {
        let channel = self.fresh_channel().await?;
        timed(channel.basic_qos(prefetch, BasicQosOptions::default())).await?;
        let options = BasicConsumeOptions::default();
        let consumer = channel.basic_consume(queue.into(), tag.into(), options, arguments);
        let consumer = timed_on(queue, consumer).await?;
        Ok((channel, consumer))
    }

    /// Whether the exchange for items exists.
    pub(crate) async fn has_items(&mut self) -> Result<bool, BrokerError> {
        self.has_exchange(&self.names.items()).await
    }

    /// Declares the exchange for items. The caller must then bind all known queues, because an
    /// exchange without bindings still confirms messages.
    pub(crate) async fn declare_items(&mut self) -> Result<(), BrokerError> {
        self.declare_with(&self.names.items(), FieldTable::default())
            .await
    }

    /// Declares and binds the counter's queue, unless it exists. Call this only after the loss of a
    /// missing queue is recorded, or when nothing was ever published.
    pub(crate) async fn declare_queue(&mut self, counter: &CounterName) -> Result<(), BrokerError> {
        let queue = self.names.queue(counter);
        let arguments = queue_arguments(self.options.queue_type);
        let options = QueueDeclareOptions::durable();
        self.declare(&queue, options, arguments).await?;
        self.bind_queue(counter).await
    }

    /// Binds the counter's queue without creating it. The error reports what is
    /// [missing](BrokerError::missing).
    pub(crate) async fn bind_queue(&mut self, counter: &CounterName) -> Result<(), BrokerError> {
        let channel = self.channel().await?;
        let bound = channel.queue_bind(
            self.names.queue(counter).into(),
            self.names.items().into(),
            ShortString::default(),
            QueueBindOptions::default(),
            FieldTable::default(),
        );
        timed(bound).await
    }

    /// Deletes the counter's queues and their content; returns the number of item messages.
    pub(crate) async fn delete_queues(
        &mut self,
        counter: &CounterName,
    ) -> Result<u64, BrokerError> {
        let messages = self.delete_queue(&self.names.queue(counter)).await?;
        let generation = self.names.generation(counter);
        self.delete_queue(&generation).await?;
        Ok(messages)
    }

    /// Deletes a queue, if it exists, and its content; returns the number of messages.
    pub(crate) async fn delete_queue(&mut self, name: &str) -> Result<u64, BrokerError> {
        let channel = self.channel().await?;
        let deleted = timed(channel.queue_delete(name.into(), QueueDeleteOptions::default()));
        Ok(found(deleted.await)?.map_or(0, u64::from))
    }

    /// Acquires the lock that serializes declaring and removing queues.
    pub(crate) async fn lock(&mut self) -> Result<(), BrokerError> {
        self.lock_named(self.names.founding_lock()).await
    }

    /// Acquires the lock `name`. A lock is an exclusive queue, so the broker releases it when the
    /// holder's connection closes. If the holder's broker node is lost, RabbitMQ 4 keeps the queue
    /// as an orphan, which looks like a held lock. So a long wait is reported with the repair.
    pub(crate) async fn lock_named(&mut self, name: String) -> Result<(), BrokerError> {
        let began = Instant::now();
        let purpose = format!("waiting for {name}");
        let mut is_logged = false;
        while !self.try_lock(&name).await? {
            if began.elapsed() >= LOCK_REPORTED_AFTER {
                let repair = orphan_repair(self.options.vhost(), &name);
                let error = format!("another connection holds the lock {name}. {repair}");
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!(error, "lock is not released; still waiting");
                }
                self.options.health.note_locked(&purpose, error.clone());
                if began.elapsed() >= LOCK_MAX {
                    return Err(BrokerError::Undone(error));
                }
            }
            tokio::time::sleep(LOCK_INTERVAL).await;
        }
        self.options.health.clear(&purpose);
        Ok(())
    }

    /// Tries to acquire the lock `name`. Returns false if another connection holds it.
    async fn try_lock(&mut self, name: &str) -> Result<bool, BrokerError> {
        let exclusive = QueueDeclareOptions::exclusive();
        match self.declare(name, exclusive, FieldTable::default()).await {
            Ok(_) => Ok(true),
            Err(error) if error.is(AMQPSoftError::RESOURCELOCKED) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Releases the lock acquired by [`Self::lock`].
    pub(crate) async fn unlock(&mut self) -> Result<(), BrokerError> {
        self.unlock_named(self.names.founding_lock()).await
    }

    /// Releases the lock of this name.
    pub(crate) async fn unlock_named(&mut self, name: String) -> Result<(), BrokerError> {
        self.delete_queue(&name).await.map(|_| ())
    }
}

fn durable() -> ExchangeDeclareOptions {
    ExchangeDeclareOptions {
        durable: true,
        ..ExchangeDeclareOptions::default()
    }
}

/// Converts the broker's error for a nonexistent object into `None`.
fn found<T>(answer: Result<T, BrokerError>) -> Result<Option<T>, BrokerError> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.missing().is_some() => Ok(None),
        Err(error) => Err(error),
    }
}

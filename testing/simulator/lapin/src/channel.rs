//! AMQP channels and their operations.
//!
//! Invariant: a channel closes on a refusal, or when its last handle is dropped. Its unacknowledged
//! messages are then requeued.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{Either, select};
use tokio::sync::{mpsc, oneshot};

use crate::BasicProperties;
use crate::broker::{
    Broker, ChannelId, Content, QueueKind, Refusal, Removal, Removed, Unconfirmed,
};
use crate::connection::Closer;
use crate::delivery::{
    BasicGetMessage, BasicReturnMessage, Confirmation, Consumer, Delivery, PublisherConfirm,
};
use crate::error::{Error, Result};
use crate::node::{Direction, Step};
use crate::options::*;
use crate::types::{AMQPValue, FieldTable, ShortString};
use crate::wire::Wire;

/// The delivery mode of a message that survives a restart.
const PERSISTENT: u8 = 2;

/// The kind of an exchange. The model has fanout exchanges only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExchangeKind {
    Fanout,
}

/// The state of a declared queue.
#[derive(Debug, Clone)]
pub struct Queue {
    messages: u32,
    consumers: u32,
}

impl Queue {
    pub fn message_count(&self) -> u32 {
        self.messages
    }

    pub fn consumer_count(&self) -> u32 {
        self.consumers
    }
}

/// A channel, from the client's end.
pub(crate) struct Handle {
    pub id: ChannelId,
    pub closer: Arc<Closer>,
    is_open: AtomicBool,
    confirms: AtomicBool,
}

impl Handle {
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed) && self.closer.0.is_open()
    }

    fn close(&self) {
        let wire = &self.closer.0;
        let is_cut = || wire.node.is_cut(&wire.client, Direction::ToNode);
        if self.is_open.swap(false, Ordering::Relaxed) && !is_cut() {
            wire.node.broker().get().close_channel(self.id);
        }
    }

    fn witness(&self, step: Step<'_>) {
        let wire = &self.closer.0;
        wire.node.witness(&wire.client, step);
    }

    /// Sends an operation to the broker and waits for the result.
    async fn call<T>(
        &self,
        operation: impl FnOnce(&mut Broker) -> std::result::Result<T, Refusal>,
    ) -> Result<T> {
        let wire = &self.closer.0;
        if !self.is_open() {
            return Err(Error::lost());
        }
        wire.send().await?;
        self.answer(operation).await
    }

    /// Executes an operation that has reached the broker, and sends the result back.
    async fn answer<T>(
        &self,
        operation: impl FnOnce(&mut Broker) -> std::result::Result<T, Refusal>,
    ) -> Result<T> {
        let wire = &self.closer.0;
        let done = operation(wire.node.broker().get());
        if done.is_err() {
            self.close();
        }
        wire.answer().await?;
        done.map_err(|Refusal(code, text)| Error::refused(code, &text))
    }
}

/// Runs a get or consume once the queue has a majority. Dropping the future does not cancel the
/// operation, but closing the channel does.
async fn take<T: Send + 'static>(
    channel: &Arc<Handle>,
    queue: ShortString,
    operation: impl FnOnce(&mut Broker, &str) -> std::result::Result<T, Refusal> + Send + 'static,
) -> Result<T> {
    if !channel.is_open() {
        return Err(Error::lost());
    }
    let wire = Arc::clone(&channel.closer.0);
    let channel = Arc::downgrade(channel);
    let (done, result) = oneshot::channel();
    let taking = async move {
        wire.send().await?;
        wire.majority(queue.as_str()).await?;
        let channel = channel.upgrade().filter(|channel| channel.is_open());
        let channel = channel.ok_or_else(Error::lost)?;
        let take = |broker: &mut Broker| operation(broker, queue.as_str());
        channel.answer(take).await
    };
    // The receiver may be gone.
    tokio::spawn(async move { done.send(taking.await).ok() });
    result.await.unwrap_or_else(|_| Err(Error::lost()))
}

/// Runs a purge, or a get without acknowledgement. Neither dropping the future nor closing the
/// connection is sure to cancel the operation.
async fn remove(channel: &Handle, queue: ShortString, removal: Removal) -> Result<Removed> {
    if !channel.is_open() {
        return Err(Error::lost());
    }
    let wire = Arc::clone(&channel.closer.0);
    let id = channel.id;
    let removing = tokio::spawn(async move {
        let queue = queue.as_str();
        if wire.send().await.is_err() && !wire.arrives_late().await {
            return Err(Error::lost());
        }
        let answer = wire.node.broker().get().remove(wire.id, id, queue, removal);
        match answer {
            Ok(mut answer) => match select(pin!(answer.recv()), pin!(wire.majority(queue))).await {
                Either::Left((removed, _)) => removed.map(Ok).ok_or_else(Error::lost),
                Either::Right((waited, _)) => waited.and(Err(Error::lost())),
            },
            Err(refusal) => Ok(Err(refusal)),
        }
    });
    let removed = removing.await.map_err(|_| Error::lost())??;
    channel.answer(|_| removed).await
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

/// The state of a channel.
pub struct ChannelStatus(Arc<Handle>);

impl ChannelStatus {
    pub fn connected(&self) -> bool {
        self.0.is_open()
    }
}

/// A channel; cheap to clone.
#[derive(Clone)]
pub struct Channel(Arc<Handle>);

impl Channel {
    pub(crate) fn new(closer: Arc<Closer>, id: ChannelId) -> Self {
        Self(Arc::new(Handle {
            id,
            closer,
            is_open: true.into(),
            confirms: false.into(),
        }))
    }

    pub fn status(&self) -> ChannelStatus {
        ChannelStatus(Arc::clone(&self.0))
    }

    pub async fn close(&self, _: u16, _: ShortString) -> Result<()> {
        self.0.call(|_| Ok(())).await?;
        self.0.close();
        Ok(())
    }

    pub async fn confirm_select(&self, _: ConfirmSelectOptions) -> Result<()> {
        self.0.confirms.store(true, Ordering::Relaxed);
        self.0.call(|_| Ok(())).await
    }

    pub async fn exchange_declare(
        &self,
        name: ShortString,
        _: ExchangeKind,
        options: ExchangeDeclareOptions,
        _: FieldTable,
    ) -> Result<()> {
        let declare = |broker: &mut Broker| {
            let is_new = !broker.has_exchange(name.as_str());
            broker.declare_exchange(name.as_str(), options.passive, options.durable)?;
            Ok(is_new)
        };
        if self.0.call(declare).await? {
            self.0.witness(Step::CreatesExchange(name.as_str()));
        }
        Ok(())
    }

    /// Only checks that the exchange exists: the product binds no exchange that gets messages.
    pub async fn exchange_bind(
        &self,
        _: ShortString,
        source: ShortString,
        _: ShortString,
        _: ExchangeBindOptions,
        _: FieldTable,
    ) -> Result<()> {
        let find = |broker: &mut Broker| broker.declare_exchange(source.as_str(), true, true);
        self.0.call(find).await
    }

    pub async fn exchange_delete(&self, name: ShortString, _: ExchangeDeleteOptions) -> Result<()> {
        let delete = |broker: &mut Broker| {
            broker.delete_exchange(name.as_str());
            Ok(())
        };
        self.0.witness(Step::DeletesExchange(name.as_str()));
        self.0.call(delete).await
    }

    pub async fn queue_declare(
        &self,
        name: ShortString,
        options: QueueDeclareOptions,
        arguments: FieldTable,
    ) -> Result<Queue> {
        let connection = self.0.closer.0.id;
        let is = |name, value: AMQPValue| arguments.inner().get(name) == Some(&value);
        let kind = QueueKind {
            is_durable: options.durable,
            is_auto_deleted: options.auto_delete,
            owner: options.exclusive.then_some(connection),
            has_single_consumer: is("x-single-active-consumer", AMQPValue::Boolean(true)),
            is_quorum: is("x-queue-type", AMQPValue::LongString("quorum".into())),
        };
        let kind = Some(kind).filter(|_| !options.passive);
        let declare = |broker: &mut Broker| broker.declare_queue(connection, name.as_str(), kind);
        let (messages, consumers) = self.0.call(declare).await?;
        if !options.passive {
            self.0.closer.0.declared.lock().insert(name.to_string());
            self.0.witness(Step::CreatesQueue(name.as_str()));
        }
        Ok(Queue {
            messages,
            consumers,
        })
    }

    pub async fn queue_delete(&self, name: ShortString, _: QueueDeleteOptions) -> Result<u32> {
        let delete = |broker: &mut Broker| {
            broker.check_owner(self.0.closer.0.id, name.as_str())?;
            Ok(broker.delete_queue(name.as_str()))
        };
        self.0.call(delete).await
    }

    pub async fn queue_purge(&self, name: ShortString, _: QueuePurgeOptions) -> Result<u32> {
        Ok(remove(&self.0, name, Removal::Purge).await?.message_count)
    }

    pub async fn queue_bind(
        &self,
        queue: ShortString,
        exchange: ShortString,
        _: ShortString,
        _: QueueBindOptions,
        _: FieldTable,
    ) -> Result<()> {
        let bind = |broker: &mut Broker| broker.bind(queue.as_str(), exchange.as_str());
        self.0.call(bind).await
    }

    pub async fn basic_qos(&self, prefetch: u16, _: BasicQosOptions) -> Result<()> {
        let set = |broker: &mut Broker| {
            broker.set_prefetch(self.0.id, prefetch);
            Ok(())
        };
        self.0.call(set).await
    }

    pub async fn basic_consume(
        &self,
        queue: ShortString,
        _: ShortString,
        options: BasicConsumeOptions,
        _: FieldTable,
    ) -> Result<Consumer> {
        let (inbox, pushed) = mpsc::unbounded_channel();
        let id = self.0.id;
        let name = queue.as_str();
        self.0.witness(Step::Consumes { queue: name });
        let consume = move |broker: &mut Broker, queue: &str| {
            broker.consume(id, queue, !options.no_ack, inbox)
        };
        take(&self.0, queue, consume).await?;
        Ok(Consumer::new(Arc::clone(&self.0), pushed))
    }

    pub async fn basic_get(
        &self,
        queue: ShortString,
        options: BasicGetOptions,
    ) -> Result<Option<BasicGetMessage>> {
        let id = self.0.id;
        let get = move |broker: &mut Broker, queue: &str| {
            Ok(Removed {
                message: broker.get(id, queue)?,
                message_count: broker.message_count(queue),
            })
        };
        let got = if options.no_ack {
            remove(&self.0, queue, Removal::Get).await?
        } else {
            take(&self.0, queue, get).await?
        };
        Ok(got.message.map(|taken| BasicGetMessage {
            delivery: Delivery::of(taken, &self.0),
            message_count: got.message_count,
        }))
    }

    pub async fn basic_nack(&self, tag: u64, options: BasicNackOptions) -> Result<()> {
        // Tag 0 means all outstanding deliveries.
        let tag = if tag == 0 { u64::MAX } else { tag };
        self.0.closer.0.send().await?;
        let mut broker = self.0.closer.0.node.broker();
        let broker = broker.get();
        broker.acknowledge(self.0.id, tag, options.multiple, options.requeue);
        Ok(())
    }

    /// Publishes a message. Dropping the confirm does not cancel the publish.
    pub async fn basic_publish(
        &self,
        exchange: ShortString,
        key: ShortString,
        options: BasicPublishOptions,
        payload: &[u8],
        properties: BasicProperties,
    ) -> Result<PublisherConfirm> {
        if !self.0.is_open() {
            return Err(Error::lost());
        }
        self.0.closer.0.publishes.store(true, Ordering::Relaxed);
        self.0.witness(Step::Publishes(payload));
        let (confirm, confirmation) = oneshot::channel();
        let sent = Sent {
            exchange,
            key,
            is_persistent: properties.delivery_mode() == &Some(PERSISTENT),
            content: Arc::new(Content {
                bytes: payload.into(),
                properties,
            }),
            is_mandatory: options.mandatory,
        };
        let channel = Arc::clone(&self.0);
        tokio::spawn(async move {
            // The receiver may be gone.
            let _ = confirm.send(sent.arrive(channel).await);
        });
        Ok(PublisherConfirm::new(confirmation))
    }
}

/// A message on its way to the broker.
struct Sent {
    exchange: ShortString,
    key: ShortString,
    content: Arc<Content>,
    is_persistent: bool,
    is_mandatory: bool,
}

impl Sent {
    async fn arrive(self, channel: Arc<Handle>) -> Result<Confirmation> {
        let wire = Arc::clone(&channel.closer.0);
        let sent = wire.send().await;
        let is_lost = wire.node.loses_publish();
        // The message may have arrived before its connection was lost.
        if sent.is_err() || is_lost {
            if wire.node.is_up() && getrandom::below(2) == 0 {
                self.route(channel.id, &wire).ok();
            }
            wire.node.disconnect_one(&wire);
            return Err(Error::lost());
        }
        let id = channel.id;
        let confirms = channel.confirms.load(Ordering::Relaxed);
        let routed = self.route(id, &wire);
        match &routed {
            Ok((_, unconfirmed)) if !unconfirmed.is_empty() => {
                // Holding this handle would keep the channel open after the client has dropped it.
                drop(channel);
                wire.confirm(id, unconfirmed).await?;
            }
            Ok(_) => {}
            Err(_) => channel.close(),
        }
        wire.answer().await?;
        let (is_routed, _) = routed.map_err(|Refusal(code, text)| Error::refused(code, &text))?;
        if !confirms {
            return Ok(Confirmation::NotRequested);
        }
        let returned = !is_routed && self.is_mandatory;
        Ok(Confirmation::Ack(returned.then_some(BasicReturnMessage)))
    }

    fn route(
        &self,
        channel: ChannelId,
        wire: &Wire,
    ) -> std::result::Result<(bool, Vec<Unconfirmed>), Refusal> {
        let audience = wire.node.audience(&wire.client, self.exchange.as_str());
        wire.node.broker().get().publish(
            channel,
            self.exchange.as_str(),
            self.key.as_str(),
            &self.content,
            self.is_persistent,
            audience.as_deref(),
        )
    }
}

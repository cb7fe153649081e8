//! The state of a broker: exchanges, queues, consumers and messages, and what each operation does
//! with them.
//!
//! Invariant: a message is either ready in its queue or unacknowledged on one channel. Closing a
//! channel requeues its unacknowledged messages in their original order.

mod disk;
mod members;
mod removal;
mod replies;
mod settling;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::sync::mpsc::UnboundedSender;

pub(crate) use members::Unconfirmed;
use members::{HeldUp, Outage};
pub(crate) use removal::{Removal, Removed};
pub(crate) use replies::{Content, Pushed, Refusal, Taken};

/// Connections and channels, numbered over the lifetime of a broker.
pub(crate) type ConnectionId = u64;
pub(crate) type ChannelId = u64;

#[derive(Debug, Clone)]
struct Message {
    /// The broker-wide sequence number.
    number: u64,
    content: Arc<Content>,
    is_persistent: bool,
    is_redelivered: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueKind {
    pub is_durable: bool,
    pub is_auto_deleted: bool,
    /// The owner of an exclusive queue. Closing this connection deletes the queue.
    pub owner: Option<ConnectionId>,
    pub has_single_consumer: bool,
    pub is_quorum: bool,
}

#[derive(Default)]
struct Queue {
    kind: QueueKind,
    /// Distinguishes this queue from earlier queues of the same name.
    life: u64,
    ready: VecDeque<Message>,
    consumers: Vec<Subscription>,
    /// Set while the queue has no majority.
    outage: Option<Outage>,
}

impl Queue {
    /// Requeues a message at its original position.
    fn put_back(&mut self, mut message: Message) {
        message.is_redelivered = true;
        let is_before = |other: &Message| other.number < message.number;
        let at = self.ready.partition_point(is_before);
        self.ready.insert(at, message);
    }
}

struct Subscription {
    channel: ChannelId,
    is_acknowledged: bool,
    inbox: UnboundedSender<Pushed>,
}

#[derive(Default)]
struct Channel {
    connection: ConnectionId,
    prefetch: usize,
    last_tag: u64,
    unacknowledged: BTreeMap<u64, (String, u64, Message)>,
}

/// The state of a broker.
#[derive(Default)]
pub(crate) struct Broker {
    /// Each exchange's durability flag and bound queues.
    exchanges: BTreeMap<String, (bool, BTreeSet<String>)>,
    queues: BTreeMap<String, Queue>,
    channels: BTreeMap<ChannelId, Channel>,
    last_number: u64,
}

impl Broker {
    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(crate) fn open_connection(&mut self) -> ConnectionId {
        self.number()
    }

    /// Ends the channels of a connection, and leaves its exclusive queues.
    pub(crate) fn close_channels(&mut self, id: ConnectionId) {
        let own = self
            .channels
            .iter()
            .filter(|(_, channel)| channel.connection == id);
        for channel in own.map(|(channel, _)| *channel).collect::<Vec<_>>() {
            self.close_channel(channel);
        }
    }

    /// Ends a connection with its channels and its exclusive queues.
    pub(crate) fn close_connection(&mut self, id: ConnectionId) {
        self.close_channels(id);
        let own = self
            .queues
            .iter()
            .filter(|(_, queue)| queue.kind.owner == Some(id));
        for name in own.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.remove_queue(&name);
        }
    }

    pub(crate) fn open_channel(&mut self, connection: ConnectionId) -> ChannelId {
        let id = self.number();
        let channel = Channel {
            connection,
            ..Channel::default()
        };
        self.channels.insert(id, channel);
        id
    }

    /// Ends a channel with its consumers. Its unacknowledged messages return to their queues.
    pub(crate) fn close_channel(&mut self, id: ChannelId) {
        for queue in self.queues.values_mut() {
            queue.consumers.retain(|consumer| consumer.channel != id);
        }
        self.acknowledge(id, u64::MAX, true, true);
        self.channels.remove(&id);
        let names: Vec<String> = self.queues.keys().cloned().collect();
        names.iter().for_each(|name| self.deliver(name));
    }

    pub(crate) fn set_prefetch(&mut self, id: ChannelId, prefetch: u16) {
        if let Some(channel) = self.channels.get_mut(&id) {
            channel.prefetch = prefetch.into();
        }
    }

    /// Declares an exchange; with `is_passive` it must exist.
    pub(crate) fn declare_exchange(
        &mut self,
        name: &str,
        is_passive: bool,
        is_durable: bool,
    ) -> Result<(), Refusal> {
        if is_passive && !self.exchanges.contains_key(name) {
            return Err(Refusal::no_exchange(name));
        }
        let new = || (is_durable, BTreeSet::new());
        self.exchanges.entry(name.to_owned()).or_insert_with(new);
        Ok(())
    }

    pub(crate) fn has_exchange(&self, name: &str) -> bool {
        self.exchanges.contains_key(name)
    }

    pub(crate) fn delete_exchange(&mut self, name: &str) {
        self.exchanges.remove(name);
    }

    /// Declares a queue; without a kind it must exist. Returns the numbers of ready messages and of
    /// consumers.
    pub(crate) fn declare_queue(
        &mut self,
        connection: ConnectionId,
        name: &str,
        kind: Option<QueueKind>,
    ) -> Result<(u32, u32), Refusal> {
        if !self.queues.contains_key(name) {
            let Some(kind) = kind else {
                return Err(Refusal::no_queue(name));
            };
            let queue = Queue {
                kind,
                life: self.number(),
                ..Queue::default()
            };
            self.queues.insert(name.to_owned(), queue);
        }
        let queue = self.accessible(connection, name)?;
        if kind.is_some_and(|kind| kind.owner != queue.kind.owner) {
            return Err(Refusal::locked(name));
        }
        if kind.is_some_and(|kind| kind.is_quorum != queue.kind.is_quorum) {
            return Err(Refusal::other_type(name, queue.kind.is_quorum));
        }
        if queue
            .outage
            .as_ref()
            .is_some_and(|outage| !outage.has_leader)
        {
            return Ok((0, 0));
        }
        Ok((queue.ready.len() as u32, queue.consumers.len() as u32))
    }

    /// The number of ready messages of a queue.
    pub(crate) fn message_count(&self, name: &str) -> u32 {
        let queue = self.queues.get(name);
        queue.map_or(0, |queue| queue.ready.len() as u32)
    }

    /// The connection that owns an exclusive queue.
    pub(crate) fn owner(&self, name: &str) -> Option<ConnectionId> {
        self.queues.get(name)?.kind.owner
    }

    /// Refuses another connection's exclusive queue.
    pub(crate) fn check_owner(&self, connection: ConnectionId, name: &str) -> Result<(), Refusal> {
        match self.owner(name) {
            Some(owner) if owner != connection => Err(Refusal::locked(name)),
            _ => Ok(()),
        }
    }

    /// The queue, if it exists and no other connection owns it.
    fn accessible(&mut self, connection: ConnectionId, name: &str) -> Result<&mut Queue, Refusal> {
        self.check_owner(connection, name)?;
        let queue = self.queues.get_mut(name);
        queue.ok_or_else(|| Refusal::no_queue(name))
    }

    /// Deletes a queue, if it exists. Returns the number of its ready messages.
    pub(crate) fn delete_queue(&mut self, name: &str) -> u32 {
        let ready = self.message_count(name);
        self.remove_queue(name);
        ready
    }

    fn remove_queue(&mut self, name: &str) {
        for (_, bound) in self.exchanges.values_mut() {
            bound.remove(name);
        }
        if let Some(queue) = self.queues.remove(name) {
            for consumer in queue.consumers {
                let _ = consumer.inbox.send(Pushed::Cancelled);
            }
        }
    }

    pub(crate) fn depth(&self, name: &str) -> usize {
        self.queues.get(name).map_or(0, |queue| queue.ready.len())
    }

    /// Drops the ready messages of a queue.
    pub(crate) fn purge(&mut self, name: &str) {
        if let Some(queue) = self.queues.get_mut(name) {
            queue.ready.clear();
        }
    }

    pub(crate) fn bind(&mut self, queue: &str, exchange: &str) -> Result<(), Refusal> {
        if !self.queues.contains_key(queue) {
            return Err(Refusal::no_queue(queue));
        }
        let found = self.exchanges.get_mut(exchange);
        let (_, bound) = found.ok_or_else(|| Refusal::no_exchange(exchange))?;
        bound.insert(queue.to_owned());
        Ok(())
    }

    /// Routes a message. Returns whether any queue matched, and the queues that deferred the
    /// message. An `audience` restricts the message to the exclusive queues of these connections.
    pub(crate) fn publish(
        &mut self,
        by: ChannelId,
        exchange: &str,
        key: &str,
        content: &Arc<Content>,
        is_persistent: bool,
        audience: Option<&[ConnectionId]>,
    ) -> Result<(bool, Vec<Unconfirmed>), Refusal> {
        let targets: Vec<String> = match exchange {
            // The default exchange routes by the names of queues.
            "" => vec![key.to_owned()],
            _ => {
                let found = self.exchanges.get(exchange);
                let (_, bound) = found.ok_or_else(|| Refusal::no_exchange(exchange))?;
                bound.iter().cloned().collect()
            }
        };
        let mut is_routed = false;
        let mut unconfirmed = Vec::new();
        for name in targets {
            let number = self.number();
            let Some(queue) = self.queues.get_mut(&name) else {
                continue;
            };
            is_routed = true;
            if audience.is_some_and(|owners| owners.iter().all(|id| queue.kind.owner != Some(*id)))
            {
                continue;
            }
            let message = Message {
                number,
                content: Arc::clone(content),
                is_persistent,
                is_redelivered: false,
            };
            if let Some(outage) = &mut queue.outage {
                outage.held_up.push(HeldUp::Message(by, message));
                unconfirmed.push((name, number));
            } else {
                queue.ready.push_back(message);
                self.deliver(&name);
            }
        }
        Ok((is_routed, unconfirmed))
    }

    /// Takes the first ready message of a queue.
    pub(crate) fn get(&mut self, id: ChannelId, name: &str) -> Result<Option<Taken>, Refusal> {
        let connection = self
            .channels
            .get(&id)
            .map_or(0, |channel| channel.connection);
        let queue = self.accessible(connection, name)?;
        let life = queue.life;
        let message = queue.ready.pop_front();
        Ok(message.and_then(|message| self.take(id, name, life, message, true)))
    }

    /// Hands a message to a channel.
    fn take(
        &mut self,
        id: ChannelId,
        queue: &str,
        life: u64,
        message: Message,
        is_acknowledged: bool,
    ) -> Option<Taken> {
        let channel = self.channels.get_mut(&id)?;
        channel.last_tag += 1;
        let taken = Taken {
            tag: channel.last_tag,
            content: Arc::clone(&message.content),
            is_redelivered: message.is_redelivered,
        };
        if is_acknowledged {
            let entry = (queue.to_owned(), life, message);
            channel.unacknowledged.insert(taken.tag, entry);
        }
        Some(taken)
    }

    pub(crate) fn consume(
        &mut self,
        id: ChannelId,
        name: &str,
        is_acknowledged: bool,
        inbox: UnboundedSender<Pushed>,
    ) -> Result<(), Refusal> {
        let connection = self
            .channels
            .get(&id)
            .map_or(0, |channel| channel.connection);
        let queue = self.accessible(connection, name)?;
        queue.consumers.push(Subscription {
            channel: id,
            is_acknowledged,
            inbox,
        });
        self.deliver(name);
        Ok(())
    }

    /// Hands ready messages to the consumers of a queue that have room.
    fn deliver(&mut self, name: &str) {
        while let Some((channel, is_acknowledged, inbox)) = self.next_consumer(name) {
            let Some(queue) = self.queues.get_mut(name) else {
                return;
            };
            let (life, Some(message)) = (queue.life, queue.ready.pop_front()) else {
                return;
            };
            if let Some(taken) = self.take(channel, name, life, message, is_acknowledged) {
                // If the client is gone, closing its channel will requeue the message.
                let _ = inbox.send(Pushed::Message(taken));
            }
        }
    }

    fn next_consumer(&self, name: &str) -> Option<(ChannelId, bool, UnboundedSender<Pushed>)> {
        let can_deliver = |queue: &&Queue| !queue.ready.is_empty() && queue.outage.is_none();
        let queue = self.queues.get(name).filter(can_deliver)?;
        let first = queue.kind.has_single_consumer.then_some(1);
        let candidates = queue.consumers.iter().take(first.unwrap_or(usize::MAX));
        let has_room = |consumer: &&Subscription| {
            let channel = self.channels.get(&consumer.channel);
            channel.is_some_and(|channel| {
                channel.prefetch == 0
                    || !consumer.is_acknowledged
                    || channel.unacknowledged.len() < channel.prefetch
            })
        };
        let consumer = candidates.into_iter().find(has_room)?;
        let inbox = consumer.inbox.clone();
        Some((consumer.channel, consumer.is_acknowledged, inbox))
    }
}

//! What a broker keeps on its disk.
//!
//! Invariant: a disk image shares no mutable state with the original broker.

use super::{Broker, Message, Queue};

impl Broker {
    /// What is on the disk: durable objects, and persistent messages if `has_messages`.
    pub(crate) fn on_disk(&self, has_messages: bool) -> Self {
        let exchanges = self.exchanges.iter().filter(|(_, (durable, _))| *durable);
        let mut disk = Self {
            exchanges: exchanges
                .map(|(name, exchange)| (name.clone(), exchange.clone()))
                .collect(),
            last_number: self.last_number,
            ..Self::default()
        };
        for (name, queue) in self
            .queues
            .iter()
            .filter(|(_, queue)| queue.kind.is_durable)
        {
            let mut messages: Vec<Message> = queue.ready.iter().cloned().collect();
            let unacknowledged = self
                .channels
                .values()
                .flat_map(|channel| channel.unacknowledged.values());
            let own = unacknowledged.filter(|(of, life, _)| of == name && *life == queue.life);
            let taken = own.map(|(_, _, message)| message);
            messages.extend(taken.chain(queue.unsettled()).map(|message| Message {
                is_redelivered: true,
                ..message.clone()
            }));
            messages.retain(|message| message.is_persistent && has_messages);
            messages.sort_by_key(|message| message.number);
            let copy = Queue {
                kind: queue.kind,
                life: queue.life,
                ready: messages.into(),
                consumers: Vec::new(),
                outage: queue.outage_on_disk().filter(|_| has_messages),
            };
            disk.queues.insert(name.clone(), copy);
        }
        disk
    }

    /// Continues the numbering of `other`, so that new connections never reuse an old id.
    #[must_use]
    pub(crate) fn numbered_after(mut self, other: &Self) -> Self {
        self.last_number = self.last_number.max(other.last_number);
        self
    }
}

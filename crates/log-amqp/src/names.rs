//! The objects on the broker: names of exchanges, queues and markers, and the arguments of queues.
//!
//! Invariant: an item queue never expires, drops or limits anything, and has one active consumer.
//!
//! A marker is a durable exchange to which nothing is published. Its existence is a durable fact.

use lapin::types::{AMQPValue, FieldTable};

use super::{AmqpOptions, QueueType};
use headcount_model::{CounterName, Partition};

/// How often a delivery may be returned before the broker drops it. Without a value, RabbitMQ 3.10
/// does not limit this, but 4.x uses 20; -1 drops a delivery at its first redelivery on 3.10.
const DELIVERY_LIMIT: i64 = 1_000_000_000;
/// How long a queue waits for a consumer on an unreachable broker node before its deliveries go to
/// the next consumer, in milliseconds. The default of RabbitMQ 4.3 is a minute: nobody has these
/// deliveries then, and later ones overtake them. Earlier releases ignore this and never wait.
const DISCONNECTED_TIMEOUT_MS: i64 = 0;
/// A fact that the broker stores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Marker {
    /// The bootstrap is complete: items may be published.
    Founded,
    /// The counter's queue existed before the first item, and nothing was consumed from it.
    Founding(CounterName),
    /// The counter has consumed, or is about to.
    Started(CounterName),
    /// The counter's queue was missing and was declared again.
    Lost(CounterName),
    /// Some counter holds items that this broker never carried.
    Replaced,
    /// The counter was removed; its name cannot be used again.
    Removed(CounterName),
    /// Only what is signed with the cluster's secret is believed.
    Sealed,
    /// The secret with this name is one of the cluster.
    SealedBy(String),
    /// The cluster has several partitions, or this is one of them: see [`super::layout`].
    Partitions,
}

/// The names that derive from the prefix of the options.
#[derive(Debug, Clone)]
pub(super) struct Names {
    prefix: String,
}

impl Names {
    pub(crate) fn new(options: &AmqpOptions) -> Self {
        Self::of_prefix(&options.prefix)
    }

    pub(crate) fn of_prefix(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
        }
    }

    pub(crate) fn items(&self, partition: Partition) -> String {
        format!("{}.items.{partition}", self.prefix)
    }

    pub(crate) fn queue(&self, partition: Partition, counter: &CounterName) -> String {
        format!("{}.items.{partition}.{counter}", self.prefix)
    }

    pub(crate) fn presence(&self) -> String {
        format!("{}.presence", self.prefix)
    }

    /// The queue of one connection that receives announcements.
    pub(crate) fn presence_queue(&self, number: u64) -> String {
        format!("{}.presence.{number:016x}", self.prefix)
    }

    pub(crate) fn generation(&self, counter: &CounterName) -> String {
        format!("{}.generation.{counter}", self.prefix)
    }

    pub(crate) fn generation_lock(&self, counter: &CounterName) -> String {
        format!("{}.generation-lock.{counter}", self.prefix)
    }

    /// The queue whose consumers look into the generation queue.
    pub(crate) fn looks(&self, counter: &CounterName) -> String {
        format!("{}.generation-looks.{counter}", self.prefix)
    }

    pub(crate) fn founding_lock(&self) -> String {
        format!("{}.founding-lock", self.prefix)
    }

    pub(crate) fn marker(&self, marker: &Marker) -> String {
        let prefix = &self.prefix;
        match marker {
            Marker::Founded => format!("{prefix}.founded"),
            Marker::Founding(counter) => format!("{prefix}.founding.{counter}"),
            Marker::Started(counter) => format!("{prefix}.started.{counter}"),
            Marker::Lost(counter) => format!("{prefix}.lost.{counter}"),
            Marker::Replaced => format!("{prefix}.replaced"),
            Marker::Removed(counter) => format!("{prefix}.removed.{counter}"),
            Marker::Sealed => format!("{prefix}.sealed"),
            Marker::SealedBy(secret) => format!("{prefix}.sealed.{secret}"),
            Marker::Partitions => format!("{prefix}.partitions"),
        }
    }
}

/// The arguments of an item queue: it drops nothing and has one active consumer.
pub(super) fn queue_arguments(queue_type: QueueType) -> FieldTable {
    let mut arguments = lasting_arguments(queue_type);
    arguments.insert("x-single-active-consumer".into(), AMQPValue::Boolean(true));
    arguments
}

/// The arguments of a queue that drops nothing, however often its messages are returned.
pub(super) fn lasting_arguments(queue_type: QueueType) -> FieldTable {
    let mut arguments = FieldTable::default();
    let mut insert = |name: &str, value| {
        arguments.insert(name.into(), value);
    };
    if queue_type == QueueType::Classic {
        insert("x-queue-type", AMQPValue::LongString("classic".into()));
        return arguments;
    }
    insert("x-queue-type", AMQPValue::LongString("quorum".into()));
    insert("x-delivery-limit", AMQPValue::LongLongInt(DELIVERY_LIMIT));
    let timeout = AMQPValue::LongLongInt(DISCONNECTED_TIMEOUT_MS);
    insert("x-consumer-disconnected-timeout", timeout);
    arguments
}

#[cfg(test)]
#[path = "names_tests.rs"]
mod tests;

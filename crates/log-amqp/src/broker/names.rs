//! The objects on the broker: names of exchanges, queues and markers, and the arguments of queues.
//!
//! Invariant: an item queue never expires, drops or limits anything, and has one active consumer.
//!
//! A marker is a durable exchange to which nothing is published. Its existence serves as a
//! persistent flag.

use lapin::types::{AMQPValue, FieldTable};

use crate::options::{AmqpOptions, QueueType};
use headcount_replication::CounterName;

/// How often a message may be requeued before the broker drops it; effectively unlimited. The
/// default is unlimited on RabbitMQ 3.10 but 20 on 4.x, and with -1, 3.10 drops a message at its
/// first redelivery.
const DELIVERY_LIMIT: i64 = 1_000_000_000;
/// How long a queue waits for a consumer on an unreachable broker node before redelivering its
/// messages, in milliseconds. RabbitMQ 4.3 defaults to a minute, during which later messages
/// overtake the held ones. Earlier releases ignore this argument and never wait.
const DISCONNECTED_TIMEOUT_MS: i64 = 0;
/// How long a delivery may stay unacknowledged: 24 days. On RabbitMQ 4.3 this overrides the
/// broker's `consumer_timeout` and policies. That release cancels a slow consumer with
/// `basic.cancel`, which is also the only sign that a queue was deleted and redeclared. A shorter
/// timeout would gain nothing, because no other consumer could take the delivery.
const CONSUMER_TIMEOUT_MS: i64 = i32::MAX as i64;

/// A persistent flag on the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Marker {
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
    /// Nodes trust only announcements that are signed with the cluster's secret.
    Sealed,
    /// The cluster accepts the secret with this name.
    SealedBy(String),
    /// The prefix belongs to a partitioned cluster or to one of its partitions: see
    /// `identity::layout`.
    Partitions,
}

/// Builds the names of queues and exchanges from the configured prefix.
#[derive(Debug, Clone)]
pub(crate) struct BrokerNames {
    prefix: String,
}

impl BrokerNames {
    pub(crate) fn new(options: &AmqpOptions) -> Self {
        Self::of_prefix(&options.prefix)
    }

    pub(crate) fn of_prefix(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
        }
    }

    /// The exchange for items. The 0 is the [sole partition](headcount_model::SolePartition).
    pub(crate) fn items(&self) -> String {
        format!("{}.items.0", self.prefix)
    }

    pub(crate) fn queue(&self, counter: &CounterName) -> String {
        format!("{}.items.0.{counter}", self.prefix)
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

    /// An empty queue that a process consumes to signal that it is inspecting the generation queue.
    pub(crate) fn inspections(&self, counter: &CounterName) -> String {
        format!("{}.generation-looks.{counter}", self.prefix)
    }

    pub(crate) fn founding_lock(&self) -> String {
        format!("{}.founding-lock", self.prefix)
    }

    pub(crate) fn spend_lock(&self) -> String {
        format!("{}.spend-lock", self.prefix)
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

impl AmqpOptions {
    /// The names of the queues of a counter: its item queue, then its generation queue.
    pub fn queues(&self, counter: &CounterName) -> Vec<String> {
        let names = BrokerNames::new(self);
        vec![names.queue(counter), names.generation(counter)]
    }
}

/// The arguments of an item queue: it drops nothing and has one active consumer.
pub(crate) fn queue_arguments(queue_type: QueueType) -> FieldTable {
    let mut arguments = lossless_arguments(queue_type);
    arguments.insert("x-single-active-consumer".into(), AMQPValue::Boolean(true));
    arguments
}

/// The arguments of a queue that never drops a message, however often the message is requeued.
pub(crate) fn lossless_arguments(queue_type: QueueType) -> FieldTable {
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

/// The arguments of a counter's consumer of an item queue. Since RabbitMQ 4.3.2, a classic queue
/// refuses a consumer that has a timeout.
pub(super) fn consumer_arguments(queue_type: QueueType) -> FieldTable {
    let mut arguments = FieldTable::default();
    if queue_type == QueueType::Quorum {
        let timeout = AMQPValue::LongLongInt(CONSUMER_TIMEOUT_MS);
        arguments.insert("x-consumer-timeout".into(), timeout);
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_names_match_the_design() {
        let names = BrokerNames::new(&AmqpOptions::new(Vec::new()));
        let c1 = CounterName::new("c1").expect("valid");
        assert_eq!(names.items(), "headcount.items.0");
        assert_eq!(names.queue(&c1), "headcount.items.0.c1");
        assert_eq!(names.presence(), "headcount.presence");
        assert_eq!(names.generation(&c1), "headcount.generation.c1");
        for (marker, name) in [
            (Marker::Founded, "headcount.founded"),
            (Marker::Founding(c1.clone()), "headcount.founding.c1"),
            (Marker::Started(c1.clone()), "headcount.started.c1"),
            (Marker::Lost(c1.clone()), "headcount.lost.c1"),
            (Marker::Replaced, "headcount.replaced"),
            (Marker::Removed(c1), "headcount.removed.c1"),
        ] {
            assert_eq!(names.marker(&marker), name);
        }
    }

    /// Generation queues are read by `basic.get`, which a single active consumer would prevent.
    #[test]
    fn a_generation_queue_drops_nothing_and_is_looked_into() {
        for queue_type in [QueueType::Quorum, QueueType::Classic] {
            let mut expected = queue_arguments(queue_type).inner().clone();
            expected.remove("x-single-active-consumer");
            assert_eq!(*lossless_arguments(queue_type).inner(), expected);
        }
    }

    #[test]
    fn an_item_queue_drops_nothing_and_has_one_consumer() {
        let table = queue_arguments(QueueType::Quorum);
        let arguments = table.inner();
        assert_eq!(arguments.len(), 4);
        assert_eq!(
            arguments["x-consumer-disconnected-timeout"],
            AMQPValue::LongLongInt(0)
        );
        assert_eq!(
            arguments["x-single-active-consumer"],
            AMQPValue::Boolean(true)
        );
        assert_eq!(
            arguments["x-delivery-limit"],
            AMQPValue::LongLongInt(1_000_000_000)
        );
        assert_eq!(
            arguments["x-queue-type"],
            AMQPValue::LongString("quorum".into())
        );
        let table = queue_arguments(QueueType::Classic);
        assert_eq!(
            table.inner().len(),
            2,
            "a classic queue has neither a delivery limit nor a disconnect timeout"
        );
        assert_eq!(
            table.inner()["x-single-active-consumer"],
            AMQPValue::Boolean(true)
        );
    }

    #[test]
    fn only_the_consumer_of_a_quorum_queue_has_a_timeout() {
        assert_eq!(
            consumer_arguments(QueueType::Quorum).inner()["x-consumer-timeout"],
            AMQPValue::LongLongInt(2_147_483_647)
        );
        assert!(consumer_arguments(QueueType::Classic).inner().is_empty());
    }
}

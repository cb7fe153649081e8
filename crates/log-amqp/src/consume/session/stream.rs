//! The deliveries of all queues of a counter, as the broker sends them.
//!
//! Invariant: the socket is read only as fast as deliveries are consumed, so a backlog stays on the
//! broker. Replies on the same connection queue up behind the deliveries.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::{BoxStream, SelectAll, select_all};
use lapin::message::Delivery;

use crate::broker::{Broker, BrokerError, ReadWindow};
use headcount_model::{CounterName, Partition};

/// An entry of a [`DeliveryStream`].
pub(super) enum StreamItem {
    Delivery(Partition, Box<Delivery>),
    Error(lapin::Error),
    /// The stream ended without an error.
    Cancelled,
}

/// Merges the consumers of a counter's queues. Each yields `Cancelled` after its last delivery.
pub(super) struct DeliveryStream {
    items: SelectAll<BoxStream<'static, StreamItem>>,
    window: Arc<ReadWindow>,
}

impl DeliveryStream {
    /// Starts to consume all queues of counter `name`.
    pub(super) async fn open(broker: &Broker, name: &CounterName) -> Result<Self, BrokerError> {
        let mut streams = Vec::new();
        for partition in broker.options.partitioning.all() {
            let queue = broker.names.queue(partition, name);
            let (_, consumer) = broker.consume_items(&queue, name).await?;
            let deliveries = consumer.map(move |delivery| match delivery {
                Ok(delivery) => StreamItem::Delivery(partition, Box::new(delivery)),
                Err(error) => StreamItem::Error(error),
            });
            let end = futures_util::stream::once(async { StreamItem::Cancelled });
            streams.push(deliveries.chain(end).boxed());
        }
        broker.window.renew();
        Ok(Self {
            items: select_all(streams),
            window: Arc::clone(&broker.window),
        })
    }

    /// The next entry. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<StreamItem> {
        loop {
            tokio::select! {
                // Renew the read window only when no delivery is buffered.
                biased;
                item = self.items.next() => return item,
                () = self.window.exhausted() => self.window.renew(),
            }
        }
    }

    /// Reads and drops deliveries, so that replies and heartbeats get through. The deliveries stay
    /// unacknowledged, and are requeued when the connection closes.
    pub(super) async fn discard(&mut self) -> Infallible {
        while self.next().await.is_some() {}
        self.window.lift();
        std::future::pending().await
    }
}

/// Runs `work` while the deliveries of a session that has ended are discarded.
pub(super) async fn discarding<T>(
    stream: &mut Option<DeliveryStream>,
    work: impl Future<Output = T>,
) -> T {
    match stream {
        Some(stream) => tokio::select! {
            done = work => done,
            never = stream.discard() => match never {},
        },
        None => work.await,
    }
}

//! The deliveries of a counter's queue, as the broker sends them.
//!
//! Invariant: the socket is read only as fast as deliveries are consumed, so a backlog stays on the
//! broker. Replies on the same connection queue up behind the deliveries.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use lapin::message::Delivery;

use crate::broker::{Broker, BrokerError, ReadWindow};
use headcount_replication::CounterName;

/// An entry of a [`DeliveryStream`].
pub(super) enum StreamItem {
    Delivery(Box<Delivery>),
    Error(lapin::Error),
    /// The stream ended without an error.
    Cancelled,
}

/// The consumer of a counter's queue. It yields `Cancelled` after its last delivery.
pub(super) struct DeliveryStream {
    items: BoxStream<'static, StreamItem>,
    window: Arc<ReadWindow>,
}

impl DeliveryStream {
    /// Starts to consume the queue of counter `name`.
    pub(super) async fn open(broker: &Broker, name: &CounterName) -> Result<Self, BrokerError> {
        let (_, consumer) = broker.consume_items(name).await?;
        let deliveries = consumer.map(|delivery| match delivery {
            Ok(delivery) => StreamItem::Delivery(Box::new(delivery)),
            Err(error) => StreamItem::Error(error),
        });
        let end = futures_util::stream::once(async { StreamItem::Cancelled });
        broker.window.renew();
        Ok(Self {
            items: deliveries.chain(end).fuse().boxed(),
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
    pub(super) async fn discard(&mut self) -> ! {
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

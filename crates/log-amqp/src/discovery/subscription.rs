//! The subscription through which a node receives announcements.
//!
//! Invariant: a broken subscription is detected within [`BIND_INTERVAL`].

use std::time::Duration;

use lapin::Consumer;
use lapin::options::{BasicConsumeOptions, BasicQosOptions, QueueBindOptions, QueueDeclareOptions};
use lapin::types::{FieldTable, ShortString};

use crate::broker::connection::random;
use crate::broker::{Broker, BrokerError, timed};

/// The prefetch for announcements. Kept small, because an untrusted publisher could send large
/// messages faster than they are discarded.
const ANNOUNCEMENTS_MAX: u16 = 4;
/// How often the queue is rebound to check the subscription.
const BIND_INTERVAL: Duration = Duration::from_secs(10);

/// A consumer on this connection's announcement queue.
pub(super) struct Subscription {
    pub consumer: Consumer,
    pub queue: ShortString,
}

/// Rebinds the announcement queue periodically, and returns the first error. The broker does not
/// notify consumers when the exchange is deleted or the broker loses track of the queue. A binding
/// can take long, so it does not use the consumer's channel, whose deliveries it would hold up.
pub(super) async fn stay_bound(broker: &mut Broker, queue: ShortString) -> BrokerError {
    loop {
        tokio::time::sleep(BIND_INTERVAL).await;
        if let Err(error) = bind(broker, &queue).await {
            return error;
        }
    }
}

async fn bind(broker: &mut Broker, queue: &ShortString) -> Result<(), BrokerError> {
    broker.declare_presence().await?;
    let channel = broker.channel().await?;
    let bound = channel.queue_bind(
        queue.clone(),
        broker.names.presence().into(),
        ShortString::default(),
        QueueBindOptions::default(),
        FieldTable::default(),
    );
    timed(bound).await
}

pub(super) async fn subscribe(broker: &mut Broker) -> Result<Subscription, BrokerError> {
    let channel = broker.fresh_channel().await?;
    let options = QueueDeclareOptions::exclusive().auto_delete();
    // Use a prefixed name, because a least-privilege user may not access server-named queues.
    let queue: ShortString = broker.names.presence_queue(random()).into();
    timed(channel.queue_declare(queue.clone(), options, FieldTable::default())).await?;
    bind(broker, &queue).await?;
    let few = channel.basic_qos(ANNOUNCEMENTS_MAX, BasicQosOptions::default());
    timed(few).await?;
    let tag = ShortString::default();
    let options = BasicConsumeOptions::default();
    let consumer = channel.basic_consume(queue.clone(), tag, options, FieldTable::default());
    Ok(Subscription {
        consumer: timed(consumer).await?,
        queue,
    })
}

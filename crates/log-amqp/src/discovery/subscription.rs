//! The subscription through which a node hears announcements.
//!
//! Invariant: a node that would hear nothing any more notices it within [`BIND_INTERVAL`].

use std::time::Duration;

use lapin::options::{BasicConsumeOptions, BasicQosOptions, QueueBindOptions, QueueDeclareOptions};
use lapin::types::{FieldTable, ShortString};
use lapin::{Channel, Consumer};

use crate::broker::connection::random;
use crate::broker::{Broker, BrokerError, timed};

/// The most announcements that the broker sends ahead: strangers may publish long ones faster than
/// they are ignored.
const ANNOUNCEMENTS_MAX: u16 = 4;
/// How often a node checks that it would hear announcements.
const BIND_INTERVAL: Duration = Duration::from_secs(10);

/// What a node hears announcements through.
pub(super) struct Subscription {
    pub consumer: Consumer,
    pub channel: Channel,
    pub queue: ShortString,
}

/// Binds the queue for announcements again and again, until that fails. If its exchange is deleted,
/// or the broker forgets the queue, no consumer is told.
pub(super) async fn stay_bound(
    broker: &mut Broker,
    channel: &Channel,
    queue: ShortString,
) -> BrokerError {
    loop {
        tokio::time::sleep(BIND_INTERVAL).await;
        if let Err(error) = bind(broker, channel, &queue).await {
            return error;
        }
    }
}

async fn bind(
    broker: &mut Broker,
    channel: &Channel,
    queue: &ShortString,
) -> Result<(), BrokerError> {
    broker.declare_presence().await?;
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
    // The name has the prefix because a user with the least rights may not use the names that
    // RabbitMQ generates.
    let queue: ShortString = broker.names.presence_queue(random()).into();
    timed(channel.queue_declare(queue.clone(), options, FieldTable::default())).await?;
    bind(broker, &channel, &queue).await?;
    let few = channel.basic_qos(ANNOUNCEMENTS_MAX, BasicQosOptions::default());
    timed(few).await?;
    let (tag, options) = (ShortString::default(), BasicConsumeOptions::default());
    let consumer = channel.basic_consume(queue.clone(), tag, options, FieldTable::default());
    Ok(Subscription {
        consumer: timed(consumer).await?,
        channel,
        queue,
    })
}

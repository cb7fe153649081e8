//! What the log relies on in a broker: short schedules, each with the answers of RabbitMQ.
//!
//! Invariant: RabbitMQ 3.10, RabbitMQ 4 and the model of the simulator give the same answers. The
//! contract suite runs this file over `lapin`, and the simulator over its model of both.

use std::time::Duration;

use futures_util::StreamExt;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicGetOptions, BasicNackOptions, BasicPublishOptions,
    BasicQosOptions, ConfirmSelectOptions, ExchangeDeclareOptions, ExchangeDeleteOptions,
    QueueBindOptions, QueueDeclareOptions, QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{
    BasicProperties, Channel, Confirmation, Connection, Consumer, ErrorKind, ExchangeKind, Result,
};

/// The longest wait for a delivery.
const DELIVERY_MAX: Duration = Duration::from_secs(20);
/// The delivery mode of a message that survives a restart.
const PERSISTENT: u8 = 2;

/// The types of queues that the log can use.
pub const QUEUE_TYPES: [&str; 2] = ["quorum", "classic"];

/// Runs all schedules over two connections, with queues of one type. Returns a line for each that
/// has other answers than RabbitMQ.
pub async fn differences(
    one: &Connection,
    other: &Connection,
    queue_type: &str,
) -> Result<Vec<String>> {
    let schedules = [
        (
            "a message is routed when it is published",
            routing(one, queue_type).await?,
            "returned, returned, routed, 1",
        ),
        (
            "what does not exist is refused by name",
            missing(one).await?,
            "404 NOT_FOUND - no queue, 404 NOT_FOUND - no exchange, 404 NOT_FOUND - no queue",
        ),
        (
            "an exclusive queue is locked for other connections",
            exclusive(one, other).await?,
            "405 RESOURCE_LOCKED - cannot obtain exclusive access to locked queue",
        ),
        (
            "unacknowledged messages return to their places, to the next consumer",
            single_consumer(one, other, queue_type).await?,
            "1, 2, 3, 1 again, 3 again, 4",
        ),
        (
            "messages that were asked for return",
            asked_for(one, other, queue_type).await?,
            "1, 2, none, 1 again, 2 again, none",
        ),
        (
            "a deleted queue ends its consumer, and keeps nothing",
            deleted_queue(one, other, queue_type).await?,
            "1, end, 2",
        ),
        (
            "a deleted exchange has no bindings when it is declared again",
            deleted_exchange(one, queue_type).await?,
            "routed, returned",
        ),
        (
            "a queue stays what it was declared as",
            other_type(one, queue_type).await?,
            "406 PRECONDITION_FAILED - inequivalent arg",
        ),
        (
            "an exclusive and a durable queue refuse each other's declaration",
            exclusive_or_durable(one, other, queue_type).await?,
            "405, 405, 405, 405, 405",
        ),
        (
            "a purge and a get without acknowledgement remove for good, and count",
            removals(one, other, queue_type).await?,
            "1 with 2 left, 2 with 1 left, 1 purged, none, 4 with 0 left",
        ),
    ];
    Ok(that_differ(schedules))
}

/// A line for each schedule whose answers, as found, are not those of RabbitMQ.
pub fn that_differ<const N: usize>(schedules: [(&str, String, &str); N]) -> Vec<String> {
    let differ = schedules
        .into_iter()
        .filter(|(_, found, told)| found != told);
    differ
        .map(|(schedule, found, told)| format!("{schedule}: {found}; RabbitMQ: {told}"))
        .collect()
}

async fn routing(connection: &Connection, queue_type: &str) -> Result<String> {
    let channel = confirming(connection).await?;
    let to_nobody = publish(&channel, "", "schedule.nobody", "0").await;
    declare_exchange(&channel, "schedule.routing").await?;
    let before = publish(&channel, "schedule.routing", "", "0").await;
    declare_queue(&channel, "schedule.routed", queue_type, false).await?;
    bind(&channel, "schedule.routed", "schedule.routing").await?;
    let after = publish(&channel, "schedule.routing", "", "1").await;
    let there = get(&channel, "schedule.routed").await?;
    Ok([to_nobody, before, after, there].join(", "))
}

async fn missing(connection: &Connection) -> Result<String> {
    let passive = QueueDeclareOptions::default().passive();
    let channel = connection.create_channel().await?;
    let name = ShortString::from("schedule.missing");
    let declared = channel.queue_declare(name.clone(), passive, FieldTable::default());
    let queue = refusal(declared.await.map(drop));
    let channel = connection.create_channel().await?;
    let options = ExchangeDeclareOptions {
        passive: true,
        ..ExchangeDeclareOptions::default()
    };
    let arguments = FieldTable::default();
    let declared = channel.exchange_declare(name.clone(), ExchangeKind::Fanout, options, arguments);
    let exchange = refusal(declared.await);
    let channel = connection.create_channel().await?;
    let options = BasicConsumeOptions::default();
    let consumed = channel.basic_consume(name, "".into(), options, FieldTable::default());
    let consumer = refusal(consumed.await.map(drop));
    Ok([queue, exchange, consumer].join(", "))
}

async fn exclusive(one: &Connection, other: &Connection) -> Result<String> {
    let name = ShortString::from("schedule.exclusive");
    let owner = one.create_channel().await?;
    let stranger = other.create_channel().await?;
    let options = QueueDeclareOptions::exclusive();
    let declared = owner.queue_declare(name.clone(), options, FieldTable::default());
    declared.await?;
    let passive = QueueDeclareOptions::default().passive();
    let asked = stranger.queue_declare(name, passive, FieldTable::default());
    Ok(refusal(asked.await.map(drop)))
}

async fn single_consumer(one: &Connection, other: &Connection, queue_type: &str) -> Result<String> {
    let publisher = confirming(one).await?;
    declare_queue(&publisher, "schedule.single", queue_type, true).await?;
    let first = one.create_channel().await?;
    first.basic_qos(2, BasicQosOptions::default()).await?;
    let mut consumer = consume(&first, "schedule.single").await?;
    let second = other.create_channel().await?;
    let mut waiting = consume(&second, "schedule.single").await?;
    for message in ["1", "2", "3", "4"] {
        publish(&publisher, "", "schedule.single", message).await;
    }
    let mut all = vec![next(&mut consumer, false).await];
    all.push(next(&mut consumer, true).await);
    all.push(next(&mut consumer, false).await);
    first.close(REPLY_SUCCESS, "OK".into()).await?;
    for _ in 0..3 {
        all.push(next(&mut waiting, true).await);
    }
    Ok(all.join(", "))
}

async fn asked_for(one: &Connection, other: &Connection, queue_type: &str) -> Result<String> {
    let publisher = confirming(one).await?;
    declare_queue(&publisher, "schedule.asked", queue_type, false).await?;
    publish(&publisher, "", "schedule.asked", "1").await;
    publish(&publisher, "", "schedule.asked", "2").await;
    let first = other.create_channel().await?;
    let mut all = Vec::new();
    for _ in 0..3 {
        all.push(get(&first, "schedule.asked").await?);
    }
    let options = BasicNackOptions {
        multiple: true,
        requeue: true,
    };
    first.basic_nack(0, options).await?;
    first.close(REPLY_SUCCESS, "OK".into()).await?;
    let second = one.create_channel().await?;
    for _ in 0..3 {
        all.push(get(&second, "schedule.asked").await?);
    }
    Ok(all.join(", "))
}

async fn deleted_queue(one: &Connection, other: &Connection, queue_type: &str) -> Result<String> {
    let publisher = confirming(one).await?;
    declare_queue(&publisher, "schedule.deleted", queue_type, true).await?;
    publish(&publisher, "", "schedule.deleted", "1").await;
    let channel = other.create_channel().await?;
    let mut consumer = consume(&channel, "schedule.deleted").await?;
    let mut all = vec![next(&mut consumer, false).await];
    let options = QueueDeleteOptions::default();
    publisher
        .queue_delete("schedule.deleted".into(), options)
        .await?;
    all.push(next(&mut consumer, false).await);
    declare_queue(&publisher, "schedule.deleted", queue_type, true).await?;
    // The unacknowledged message was one of the queue before.
    channel.close(REPLY_SUCCESS, "OK".into()).await?;
    publish(&publisher, "", "schedule.deleted", "2").await;
    let channel = other.create_channel().await?;
    let mut consumer = consume(&channel, "schedule.deleted").await?;
    all.push(next(&mut consumer, true).await);
    Ok(all.join(", "))
}

async fn deleted_exchange(connection: &Connection, queue_type: &str) -> Result<String> {
    let channel = confirming(connection).await?;
    let name = "schedule.exchange";
    declare_exchange(&channel, name).await?;
    declare_queue(&channel, "schedule.bound", queue_type, false).await?;
    bind(&channel, "schedule.bound", name).await?;
    let before = publish(&channel, name, "", "1").await;
    let options = ExchangeDeleteOptions::default();
    channel.exchange_delete(name.into(), options).await?;
    declare_exchange(&channel, name).await?;
    let after = publish(&channel, name, "", "2").await;
    Ok([before, after].join(", "))
}

async fn other_type(connection: &Connection, queue_type: &str) -> Result<String> {
    let channel = connection.create_channel().await?;
    declare_queue(&channel, "schedule.typed", queue_type, false).await?;
    let other = QUEUE_TYPES.into_iter().find(|other| *other != queue_type);
    let declared = declare_queue(&channel, "schedule.typed", other.unwrap_or_default(), false);
    Ok(refusal(declared.await))
}

async fn exclusive_or_durable(
    one: &Connection,
    other: &Connection,
    queue_type: &str,
) -> Result<String> {
    let channel = one.create_channel().await?;
    declare_queue(&channel, "schedule.shared", queue_type, false).await?;
    declare_exclusive(one, "schedule.owned").await?;
    let shared = code(declare_exclusive(other, "schedule.shared").await);
    let owned = take_over(other, "schedule.owned", queue_type).await?;
    Ok([shared, owned].join(", "))
}

async fn removals(one: &Connection, other: &Connection, queue_type: &str) -> Result<String> {
    let queue = "schedule.removed";
    let publisher = confirming(one).await?;
    declare_queue(&publisher, queue, queue_type, false).await?;
    for message in ["1", "2", "3"] {
        publish(&publisher, "", queue, message).await;
    }
    let channel = other.create_channel().await?;
    let mut all = vec![get_no_ack(&channel, queue).await?];
    channel.close(REPLY_SUCCESS, "OK".into()).await?;
    all.push(get_no_ack(&publisher, queue).await?);
    all.push(purge_queue(&other.create_channel().await?, queue).await?);
    all.push(get_no_ack(&publisher, queue).await?);
    publish(&publisher, "", queue, "4").await;
    all.push(get_no_ack(&publisher, queue).await?);
    Ok(all.join(", "))
}

/// Tries a durable declaration, a purge, a get and a deletion. Returns the reply codes.
pub async fn take_over(connection: &Connection, queue: &str, queue_type: &str) -> Result<String> {
    let channel = || connection.create_channel();
    let options = QueueDeleteOptions::default();
    let codes = [
        code(declare_queue(&channel().await?, queue, queue_type, false).await),
        code(purge_queue(&channel().await?, queue).await),
        code(get_no_ack(&channel().await?, queue).await),
        code(channel().await?.queue_delete(queue.into(), options).await),
    ];
    Ok(codes.join(", "))
}

pub async fn declare_exclusive(connection: &Connection, name: &str) -> Result<()> {
    let channel = connection.create_channel().await?;
    let options = QueueDeclareOptions::exclusive();
    let declared = channel.queue_declare(name.into(), options, FieldTable::default());
    declared.await.map(drop)
}

pub async fn confirming(connection: &Connection) -> Result<Channel> {
    let channel = connection.create_channel().await?;
    let options = ConfirmSelectOptions::default();
    channel.confirm_select(options).await?;
    Ok(channel)
}

pub async fn declare_exchange(channel: &Channel, name: &str) -> Result<()> {
    let options = ExchangeDeclareOptions {
        durable: true,
        ..ExchangeDeclareOptions::default()
    };
    let arguments = FieldTable::default();
    let declared = channel.exchange_declare(name.into(), ExchangeKind::Fanout, options, arguments);
    declared.await
}

/// Declares a queue of a type, with a single active consumer or not.
pub async fn declare_queue(
    channel: &Channel,
    name: &str,
    queue_type: &str,
    has_single_consumer: bool,
) -> Result<()> {
    let mut arguments = FieldTable::default();
    let queue_type = AMQPValue::LongString(queue_type.into());
    arguments.insert("x-queue-type".into(), queue_type);
    if has_single_consumer {
        let single = AMQPValue::Boolean(true);
        arguments.insert("x-single-active-consumer".into(), single);
    }
    let options = QueueDeclareOptions::durable();
    let declared = channel.queue_declare(name.into(), options, arguments);
    declared.await.map(drop)
}

pub async fn bind(channel: &Channel, queue: &str, exchange: &str) -> Result<()> {
    let options = QueueBindOptions::default();
    let key = ShortString::default();
    let arguments = FieldTable::default();
    let bound = channel.queue_bind(queue.into(), exchange.into(), key, options, arguments);
    bound.await
}

pub async fn consume(channel: &Channel, queue: &str) -> Result<Consumer> {
    let options = BasicConsumeOptions::default();
    let tag = ShortString::default();
    let consumer = channel.basic_consume(queue.into(), tag, options, FieldTable::default());
    consumer.await
}

/// Publishes a message. Returns what became of it.
pub async fn publish(channel: &Channel, exchange: &str, key: &str, message: &str) -> String {
    let options = BasicPublishOptions {
        mandatory: true,
        ..BasicPublishOptions::default()
    };
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    let bytes = message.as_bytes();
    let published = channel.basic_publish(exchange.into(), key.into(), options, bytes, properties);
    let confirmed = async { published.await?.await };
    match confirmed.await {
        Ok(Confirmation::Ack(None)) => "routed".to_owned(),
        Ok(Confirmation::Ack(Some(_))) => "returned".to_owned(),
        Ok(_) => "not confirmed".to_owned(),
        Err(error) => refusal(Err(error)),
    }
}

fn message(bytes: &[u8], redelivered: bool) -> String {
    let text = String::from_utf8_lossy(bytes);
    format!("{text}{}", if redelivered { " again" } else { "" })
}

/// The next delivery of a consumer, acknowledged if so wanted.
pub async fn next(consumer: &mut Consumer, is_acknowledged: bool) -> String {
    match tokio::time::timeout(DELIVERY_MAX, consumer.next()).await {
        Ok(Some(Ok(delivery))) => {
            if is_acknowledged
                && delivery
                    .acker
                    .ack(BasicAckOptions::default())
                    .await
                    .is_err()
            {
                return "not acknowledged".to_owned();
            }
            message(&delivery.data, delivery.redelivered)
        }
        Ok(Some(Err(error))) => refusal(Err(error)),
        Ok(None) => "end".to_owned(),
        Err(_) => "nothing".to_owned(),
    }
}

pub async fn get(channel: &Channel, queue: &str) -> Result<String> {
    let got = channel.basic_get(queue.into(), BasicGetOptions::default());
    let got = got.await?;
    let got = got.map(|got| message(&got.data, got.redelivered));
    Ok(got.unwrap_or_else(|| "none".to_owned()))
}

pub async fn get_no_ack(channel: &Channel, queue: &str) -> Result<String> {
    let got = channel.basic_get(queue.into(), BasicGetOptions { no_ack: true });
    let Some(got) = got.await? else {
        return Ok("none".to_owned());
    };
    let text = String::from_utf8_lossy(&got.data);
    Ok(format!("{text} with {} left", got.message_count))
}

pub async fn purge_queue(channel: &Channel, queue: &str) -> Result<String> {
    let purged = channel.queue_purge(queue.into(), QueuePurgeOptions::default());
    Ok(format!("{} purged", purged.await?))
}

/// The code of a refusal, or "accepted".
pub fn code<T>(result: Result<T>) -> String {
    let text = refusal(result.map(drop));
    text.split(' ').next().unwrap_or_default().to_owned()
}

/// The code of a refusal, and its text up to the first name.
pub fn refusal(refused: Result<()>) -> String {
    let Err(error) = refused else {
        return "accepted".to_owned();
    };
    match error.kind() {
        ErrorKind::ProtocolError(refusal) => {
            let text = refusal.get_message().to_string();
            let known = text.split('\'').next().unwrap_or_default();
            format!("{} {}", refusal.get_id(), known.trim_end())
        }
        _ => error.to_string(),
    }
}

//! `headcount-bench broker`: what RabbitMQ alone confirms of one batch at a time, which is the
//! limit of a cluster with one client.
//!
//! Invariant: queues, messages and acknowledgements are like those of `headcount-log-amqp`, and at
//! the end each queue has delivered every confirmed message.

use std::cell::Cell;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions,
    ConfirmSelectOptions, QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};
use serde_json::{Value, json};

use crate::latency_json;

/// One for each counter.
const QUEUES: [&str; 3] = ["bench.c1", "bench.c2", "bench.c3"];

/// A batch with one item of `headcount bench`, by `headcount_log::wire`: the overhead, a tenant's
/// name of 16 bytes, two lengths and a hash.
const MESSAGE: [u8; 47 + 16 + 6 + 12] = [0; _];

/// The delivery mode of a message that survives a restart of the broker.
const PERSISTENT: u8 = 2;

/// The default of a counter.
const PREFETCH: u16 = 64;

const WARMUP: Duration = Duration::from_secs(1);

/// Timeout for everything but the measured time, and the polling interval of the last deliveries.
const WAIT_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);

/// Where and how long to publish.
#[derive(Debug, Args)]
pub struct Options {
    /// File with the URL of the broker
    #[arg(long)]
    url_file: PathBuf,
    /// Duration of the measurement in seconds
    #[arg(long, default_value_t = 5.0)]
    duration_s: f64,
}

/// Publishes to new queues, checks their deliveries, deletes them and prints the measurements.
///
/// # Errors
/// The broker fails, or does not confirm or deliver a message.
#[tokio::main]
pub async fn run(options: &Options) -> Result<()> {
    let url = fs::read_to_string(&options.url_file).context("can't read --url-file")?;
    let duration = Duration::try_from_secs_f64(options.duration_s)?;
    let result = tokio::time::timeout(duration + WAIT_LIMIT, measure(url.trim(), duration));
    println!("{}", result.await.context("the broker takes too long")??);
    Ok(())
}

async fn measure(url: &str, duration: Duration) -> Result<Value> {
    let (_connection, channel) = connect(url).await?;
    let confirms = ConfirmSelectOptions::default();
    channel.confirm_select(confirms).await?;
    for queue in QUEUES {
        // A measurement that failed has left its messages.
        delete(&channel, queue).await?;
        let durable = QueueDeclareOptions::durable();
        let declared = channel.queue_declare(queue.into(), durable, queue_arguments());
        declared.await?;
    }
    let delivered = Cell::new(0);
    let consumers = try_join_all(QUEUES.map(|queue| acknowledge(url, queue, &delivered)));
    let result = tokio::select! {
        result = publish(&channel, duration, &delivered) => result?,
        ended = consumers => bail!("a consumer ended: {ended:?}"),
    };
    for queue in QUEUES {
        delete(&channel, queue).await?;
    }
    Ok(result)
}

/// Publishes one message after the other, then waits until all are delivered.
async fn publish(channel: &Channel, duration: Duration, delivered: &Cell<usize>) -> Result<Value> {
    let mut latencies_us = Histogram::<u64>::new(3)?;
    let mut confirmed = 0;
    let from = Instant::now() + WARMUP;
    while from.elapsed() < duration {
        let started = Instant::now();
        let copies = try_join_all(QUEUES.map(|queue| publish_copy(channel, queue)));
        confirmed += copies.await?.len();
        if from <= started {
            latencies_us.record(started.elapsed().as_micros() as u64)?;
        }
    }
    let requests = latencies_us.len();
    let seconds = from.elapsed().as_secs_f64();
    while delivered.get() < confirmed {
        tokio::time::sleep(POLL).await;
    }
    Ok(json!({
        "version": 1,
        "seconds": seconds,
        "requests": requests,
        "items": requests,
        "requests_per_s": requests as f64 / seconds,
        "items_per_s": requests as f64 / seconds,
        "latency_us": latency_json(&latencies_us),
        "checked": true,
    }))
}

/// As a coordinator does: each queue gets its own copy, through the default exchange.
async fn publish_copy(channel: &Channel, queue: &str) -> Result<()> {
    let options = BasicPublishOptions {
        mandatory: true,
        ..BasicPublishOptions::default()
    };
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    let published = channel.basic_publish("".into(), queue.into(), options, &MESSAGE, properties);
    let confirmation = published.await?.await?;
    let is_queued = matches!(confirmation, Confirmation::Ack(None));
    ensure!(is_queued, "the broker answered {confirmation:?}");
    Ok(())
}

/// Acknowledges and counts the deliveries of a queue, over a connection of its own.
async fn acknowledge(url: &str, queue: &str, delivered: &Cell<usize>) -> Result<()> {
    let (_connection, channel) = connect(url).await?;
    let qos = BasicQosOptions::default();
    channel.basic_qos(PREFETCH, qos).await?;
    let options = BasicConsumeOptions::default();
    let arguments = FieldTable::default();
    let consumer = channel.basic_consume(queue.into(), "bench".into(), options, arguments);
    let mut consumer = consumer.await?;
    while let Some(delivery) = consumer.next().await {
        let acker = delivery?.acker;
        acker.ack(BasicAckOptions { multiple: true }).await?;
        delivered.set(delivered.get() + 1);
    }
    bail!("the broker cancelled the consumer of {queue}")
}

async fn connect(url: &str) -> Result<(Connection, Channel)> {
    let connection = Connection::connect(url, ConnectionProperties::default()).await?;
    let channel = connection.create_channel().await?;
    Ok((connection, channel))
}

async fn delete(channel: &Channel, queue: &str) -> Result<()> {
    let deleted = channel.queue_delete(queue.into(), QueueDeleteOptions::default());
    deleted.await?;
    Ok(())
}

/// Those of a counter's queue, from `crates/log-amqp/src/broker/names.rs`.
fn queue_arguments() -> FieldTable {
    let mut arguments = FieldTable::default();
    for (name, value) in [
        ("x-queue-type", AMQPValue::LongString("quorum".into())),
        ("x-delivery-limit", AMQPValue::LongLongInt(1_000_000_000)),
        ("x-consumer-disconnected-timeout", AMQPValue::LongLongInt(0)),
        ("x-single-active-consumer", AMQPValue::Boolean(true)),
    ] {
        arguments.insert(name.into(), value);
    }
    arguments
}

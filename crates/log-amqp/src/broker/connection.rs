//! Connecting to the broker, with retries over its list of hosts.
//!
//! Invariant: every wait is bounded, and nodes spread their reconnects to a recovered broker.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::ShortString;
use lapin::{
    BasicProperties, Channel, Confirmation, Connection, ConnectionProperties, Event,
    PublisherConfirm,
};
use tokio::time::Instant;

use super::error::BrokerError;
use super::failure_log::{FailureLog, FailureReport};
use super::read_window::ReadWindow;
use crate::options::{AmqpOptions, AmqpUrl};
use headcount_telemetry as telemetry;

/// The pause after the first failure; it doubles with each further failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause between two attempts, before jitter.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How often a connection's state is checked in addition to the events that it reports.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for any operation other than a publish.
pub(super) const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for closing a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The delivery mode of a message that survives a restart of the broker.
const PERSISTENT: u8 = 2;

/// The minimum `channel_max` that the broker must allow. No connection uses more channels at once,
/// including channels that are closing.
const CHANNELS_MIN: u16 = 16;

/// Runs one operation on the broker within [`OPERATION_TIMEOUT`].
pub(crate) async fn timed<T>(
    operation: impl Future<Output = lapin::Result<T>>,
) -> Result<T, BrokerError> {
    match tokio::time::timeout(OPERATION_TIMEOUT, operation).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(BrokerError::Timeout(OPERATION_TIMEOUT)),
    }
}

/// Like [`timed`], but a timeout error names `queue`.
pub(crate) async fn timed_on<T>(
    queue: &str,
    operation: impl Future<Output = lapin::Result<T>>,
) -> Result<T, BrokerError> {
    timed(operation)
        .await
        .map_err(|error| error.with_queue(queue))
}

/// Opens a channel in confirm mode.
pub(crate) async fn confirming_channel(connection: &Connection) -> Result<Channel, BrokerError> {
    let channel = timed(connection.create_channel()).await?;
    timed(channel.confirm_select(ConfirmSelectOptions::default())).await?;
    Ok(channel)
}

/// Publishes a persistent message to a queue through RabbitMQ's default exchange, which routes by
/// the names of queues. Declared exchanges and bindings are not involved. If the message is
/// `mandatory`, the broker returns it when the queue does not exist.
pub(crate) async fn publish(
    channel: &Channel,
    queue: &str,
    bytes: &[u8],
    mandatory: bool,
) -> lapin::Result<PublisherConfirm> {
    let options = BasicPublishOptions {
        mandatory,
        ..BasicPublishOptions::default()
    };
    let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    let exchange = ShortString::default();
    let published = channel.basic_publish(exchange, queue.into(), options, bytes, properties);
    published.await
}

/// Publishes a persistent message to the queues that are bound to these fanout exchanges, and
/// waits for the confirms.
pub(crate) async fn publish_to_exchanges(
    connection: &Connection,
    exchanges: &[String],
    bytes: &[u8],
) -> Result<(), BrokerError> {
    let channel = confirming_channel(connection).await?;
    for exchange in exchanges
        .iter()
        .map(|name| ShortString::from(name.as_str()))
    {
        let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
        let key = ShortString::default();
        let options = BasicPublishOptions::default();
        let published = channel.basic_publish(exchange, key, options, bytes, properties);
        let confirmation = timed(async { published.await?.await }).await?;
        if !matches!(confirmation, Confirmation::Ack(_)) {
            return Err(BrokerError::undone("the broker rejected the message"));
        }
    }
    Ok(())
}

/// The pause before attempt `failures + 1`: it doubles from 100 ms to 5 s. A random factor from a
/// half to one spreads the reconnects of nodes that lost the same broker.
pub(super) fn pause(failures: u32, random: u64) -> Duration {
    if failures == 0 {
        return Duration::ZERO;
    }
    let doubled = PAUSE_MIN
        .saturating_mul(1 << (failures - 1).min(16))
        .min(PAUSE_MAX);
    let half_ms = doubled.as_millis() as u64 / 2;
    Duration::from_millis(half_ms + random % (half_ms + 1))
}

/// Waits before attempt `failures + 1`.
pub(crate) async fn wait_before(failures: u32) {
    tokio::time::sleep(pause(failures, random())).await;
}

/// A random number for jitter and names. Falls back to 0 if the system's generator fails.
pub(crate) fn random() -> u64 {
    getrandom::u64().unwrap_or_default()
}

/// Opens the connections for one purpose, such as "publishing", trying the broker's hosts in turn.
pub(crate) struct Dialer {
    options: Arc<AmqpOptions>,
    purpose: String,
    attempts: usize,
    failures: u32,
    /// The operations that have failed since the backoff was last reset.
    failure_log: FailureLog,
    connected_before: bool,
    /// Whether the recorded error came from connecting rather than from an operation.
    failed_to_connect: bool,
}

impl Dialer {
    pub(crate) fn new(options: Arc<AmqpOptions>, purpose: impl Into<String>) -> Self {
        let mut purpose = purpose.into();
        if options.layout.is_some() {
            // All partitions share one `BrokerHealth`, so each needs its own key.
            purpose = format!("{purpose} for {}", options.prefix);
        }
        Self {
            options,
            purpose,
            attempts: 0,
            failures: 0,
            failure_log: FailureLog::default(),
            connected_before: false,
            failed_to_connect: false,
        }
    }

    /// Resets the backoff and clears the recorded error, once a connection has proved usable.
    pub(crate) fn reset_backoff(&mut self) {
        self.failures = 0;
        self.failure_log.reset();
        self.clear_error();
    }

    /// Records a failed operation and logs it, rate-limited so that an outage does not fill the
    /// log.
    pub(crate) fn note_failure(&mut self, error: &BrokerError) {
        self.set_error(error);
        if self.failure_log.note(Instant::now()) != FailureReport::Nothing {
            let purpose = &self.purpose;
            tracing::warn!(%error, purpose, "broker operation failed; retrying");
        }
    }

    /// Records an error of the broker until [`clear_error`](Self::clear_error) clears it.
    pub(crate) fn set_error(&self, error: &BrokerError) {
        let health = &self.options.health;
        let text = error.to_string();
        match error {
            BrokerError::QueueTimeout { .. } => health.note_queue_timeout(&self.purpose, text),
            _ => health.note(&self.purpose, text),
        }
    }

    /// Clears the recorded error.
    pub(crate) fn clear_error(&self) {
        self.options.health.clear(&self.purpose);
    }

    /// Connects. Retries with the next host until an attempt succeeds.
    pub(crate) async fn dial(&mut self) -> Link {
        loop {
            wait_before(self.failures).await;
            self.failures = self.failures.saturating_add(1);
            let (url, error) = match self.dial_once().await {
                Ok(link) => {
                    if std::mem::take(&mut self.failed_to_connect) {
                        self.clear_error();
                    }
                    return link;
                }
                Err(failure) => failure,
            };
            self.set_error(&error);
            self.failed_to_connect = true;
            // Logs failures 1, 2, 4, 8…, so that an outage does not fill the log.
            if self.failures.is_power_of_two() {
                tracing::warn!(
                    %url,
                    %error,
                    purpose = self.purpose,
                    "connecting to the broker failed; retrying"
                );
            }
        }
    }

    /// Makes one attempt at the host with index `address`, to reach the same broker node as an
    /// existing connection.
    pub(crate) async fn dial_once_at(
        &mut self,
        address: usize,
    ) -> Result<Link, (String, BrokerError)> {
        self.attempts = address;
        self.dial_once().await
    }

    /// Makes one attempt at the next host.
    pub(crate) async fn dial_once(&mut self) -> Result<Link, (String, BrokerError)> {
        let hosts = self.options.urls.len().max(1);
        let address = self.attempts % hosts;
        let Some(url) = self.options.urls.get(address) else {
            let none = lapin::Error::from(std::io::Error::other("no broker address is configured"));
            return Err((String::new(), none.into()));
        };
        self.attempts = self.attempts.wrapping_add(1);
        let link = connect(&self.options, url, address, &self.purpose)
            .await
            .map_err(|error| (url.to_string(), error))?;
        if std::mem::replace(&mut self.connected_before, true) {
            telemetry::count(telemetry::BROKER_RECONNECTS, 1);
        }
        tracing::info!(%url, purpose = self.purpose, "connected to the broker");
        Ok(link)
    }
}

/// Connects to one host. `address` is the index of its `url`.
pub(crate) async fn connect(
    options: &AmqpOptions,
    url: &AmqpUrl,
    address: usize,
    purpose: &str,
) -> Result<Link, BrokerError> {
    #[cfg_attr(
        not(feature = "tls"),
        expect(unused_variables, reason = "only TLS needs them")
    )]
    let (url, authorities) = options.credentials_now(url);
    let mut uri = url.uri().clone();
    uri.query.connection_timeout = Some(options.connect_timeout.as_millis() as u64);
    uri.query.heartbeat = Some(options.heartbeat.as_secs().clamp(1, 600) as u16);
    let name = format!("{} {purpose}", options.prefix);
    let properties = ConnectionProperties::default().with_connection_name(name.into());
    let limit = options.connect_timeout;
    let window = Arc::<ReadWindow>::default();
    #[cfg(feature = "tls")]
    let connection =
        super::transport::open(uri, properties, authorities.as_deref(), limit, &window).await?;
    #[cfg(not(feature = "tls"))]
    let connection = tokio::time::timeout(limit, Connection::connect_uri(uri, properties))
        .await
        .map_err(|_| BrokerError::Timeout(limit))??;
    match connection.configuration().channel_max() {
        // 0 means no limit (AMQP 0-9-1, connection.tune).
        few @ 1..CHANNELS_MIN => {
            close(&connection).await;
            Err(BrokerError::Undone(format!(
                "channel_max is {few}; it must be at least {CHANNELS_MIN}"
            )))
        }
        _ => Ok(Link {
            events: Box::pin(connection.events_listener()),
            connection: Arc::new(connection),
            address,
            window,
        }),
    }
}

/// A change in the state of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// The broker accepts no messages: a memory or disk alarm.
    Blocked(String),
    /// The broker accepts messages again.
    Unblocked,
    /// The connection was lost.
    Gone,
}

/// A connection and its events.
pub(crate) struct Link {
    pub connection: Arc<Connection>,
    /// The index of the connected address in [`AmqpOptions::urls`].
    pub address: usize,
    /// Limits how much may be read from the socket.
    pub window: Arc<ReadWindow>,
    events: std::pin::Pin<Box<dyn Stream<Item = Event> + Send>>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.window.abandon();
    }
}

impl Link {
    /// Waits for the next event of the connection.
    pub(crate) async fn event(&mut self) -> LinkEvent {
        loop {
            if !self.connection.status().connected() {
                return LinkEvent::Gone;
            }
            match tokio::time::timeout(CHECK_INTERVAL, self.events.next()).await {
                Ok(Some(Event::ConnectionBlocked(why))) => return LinkEvent::Blocked(why),
                Ok(Some(Event::ConnectionUnblocked)) => return LinkEvent::Unblocked,
                Ok(None) => return LinkEvent::Gone,
                Ok(Some(_)) | Err(_) => {}
            }
        }
    }

    /// Closes the connection, so that the broker requeues unacknowledged deliveries at once.
    pub(crate) async fn close(self) {
        close(&self.connection).await;
    }
}

/// Closes a connection; gives up if the broker does not respond.
pub(super) async fn close(connection: &Connection) {
    let goodbye = connection.close(REPLY_SUCCESS, "OK".into());
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, goodbye).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_are_spread() {
        assert_eq!(pause(0, 7), Duration::ZERO);
        assert_eq!(pause(1, 0), Duration::from_millis(50));
        assert_eq!(pause(1, 50), Duration::from_millis(100));
        assert_eq!(pause(3, 0), Duration::from_millis(200));
        for failures in [7, 20, u32::MAX] {
            for random in [0, 1, 2_499, 2_500, 2_501, u64::MAX] {
                let pause = pause(failures, random);
                assert!(pause >= PAUSE_MAX / 2 && pause <= PAUSE_MAX, "{pause:?}");
            }
        }
    }
}

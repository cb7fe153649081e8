//! Connections.
//!
//! Invariant: dropping the last handle closes a connection and all its channels.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{Stream, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep;

use crate::channel::Channel;
use crate::error::{Error, Result};
use crate::node::{Direction, Nodes};
use crate::types::{LongString, ShortString};
use crate::uri::AMQPUri;
use crate::wire::Wire;

/// How often a client that is cut off tries to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The client's connection properties, which the model ignores.
#[derive(Debug, Clone, Default)]
pub struct ConnectionProperties(());

impl ConnectionProperties {
    #[must_use]
    pub fn with_connection_name(self, _: LongString) -> Self {
        self
    }
}

/// The negotiated connection parameters.
#[derive(Debug)]
pub struct Configuration;

impl Configuration {
    /// No limit.
    pub fn channel_max(&self) -> u16 {
        0
    }
}

/// An event of a connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    ConnectionBlocked(String),
    ConnectionUnblocked,
    Error(Error),
}

/// The state of a connection.
pub struct ConnectionStatus(Arc<Wire>);

impl ConnectionStatus {
    pub fn connected(&self) -> bool {
        self.0.is_open()
    }

    pub fn blocked(&self) -> bool {
        self.0.is_blocked.load(Ordering::Relaxed)
    }
}

/// Ends the connection when nothing uses it any more.
pub(crate) struct Closer(pub Arc<Wire>);

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.node.disconnect_one(&self.0);
    }
}

/// A connection.
pub struct Connection {
    closer: Arc<Closer>,
    status: ConnectionStatus,
    events: Mutex<Option<UnboundedReceiver<Event>>>,
}

impl Connection {
    /// Connects to the broker node at the URI's host, as the URI's user.
    ///
    /// # Errors
    /// If the node is down, or there is none.
    pub async fn connect_uri(uri: AMQPUri, _: ConnectionProperties) -> Result<Self> {
        let client = &uri.authority.userinfo.username;
        let host = &uri.authority.host;
        let node = Nodes::find(host).ok_or_else(Error::lost)?;
        sleep(RETRY_PAUSE / 20).await;
        while node.is_cut(client, Direction::ToNode) || node.is_cut(client, Direction::ToClient) {
            sleep(RETRY_PAUSE).await;
        }
        if node.loses_connect() {
            return Err(Error::lost());
        }
        let (wire, events) = node.connect(host, client)?;
        Ok(Self {
            closer: Arc::new(Closer(Arc::clone(&wire))),
            status: ConnectionStatus(wire),
            events: Mutex::new(Some(events)),
        })
    }

    /// Opens a channel.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn create_channel(&self) -> Result<Channel> {
        let wire = &self.closer.0;
        wire.send().await?;
        let id = wire.node.broker().get().open_channel(wire.id);
        let channel = Channel::new(Arc::clone(&self.closer), id);
        wire.answer().await?;
        Ok(channel)
    }

    /// The connection's events. Only the first caller receives them.
    pub fn events_listener(&self) -> impl Stream<Item = Event> + Send + 'static + use<> {
        let events = self.events.lock().take();
        stream::unfold(events, async |events| {
            let mut events = events?;
            let event = events.recv().await?;
            Some((event, Some(events)))
        })
    }

    pub fn configuration(&self) -> &Configuration {
        &Configuration
    }

    pub fn status(&self) -> &ConnectionStatus {
        &self.status
    }

    /// Closes the connection.
    ///
    /// # Errors
    /// If the connection is lost.
    pub async fn close(&self, _: u16, _: ShortString) -> Result<()> {
        let wire = &self.closer.0;
        wire.send().await?;
        wire.node.disconnect_one(wire);
        Ok(())
    }
}

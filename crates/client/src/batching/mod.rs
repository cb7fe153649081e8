//! The client for applications: it batches, retries, fails over, and reads its own writes.
//!
//! Invariant: an added item becomes durable, comes back in a [`DeliveryError`], or waits in the
//! default spool.

#![expect(
    clippy::result_large_err,
    reason = "an inexact answer is as large as an exact one"
)]

mod concern;
mod delivery;
mod failover;
mod leftovers;
mod meters;
mod queue;
mod reading_list;
mod reads;
mod reservation;
mod retention;
mod sender;
mod session;
mod spend;
mod spool;
mod spool_files;
mod taking_back;
mod transport;
mod types;
mod warnings;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

pub use meters::{MeterPages, MeterValue, ReadingLookup};
pub use reading_list::ReadingPages;
pub use reads::{Count, Lookup, Pages};
pub use reservation::{Reservation, ReserveOutcome, UnnotedError};
pub use types::{
    Conflict, DeliveryError, DeliveryErrorKind, FailedItem, Failure, Item, Options, ReadError,
};

use crate::error::ClientError;
use crate::reading::Reading;
use queue::Queue;
use sender::Sender;
use spool::Spool;
use transport::Transport;
use types::QueuedItem;

/// A client of one service, for use on Tokio. Clones share one queue.
///
/// The client keeps its items through an outage of any length. When its runtime ends, it delivers
/// for up to [`Options::retry_for`], and leaves the rest in a folder for the next client of the
/// same service. A signal or [`std::process::exit`] ends no runtime, so drop the client or
/// [`flush`](Self::flush) first.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let service = headcount_testkit::node::Node::start(&[]);
/// # let url = service.url();
/// let client = headcount_client::Client::new(url)?;
/// for id in ["ann", "bob", "ann"] {
///     client.add("acme", id).await?;
/// }
/// // A read delivers what was added before it.
/// assert_eq!(client.count("acme").await?, 2);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client {
    queue: Arc<Queue>,
    _owner: Arc<Owner>,
    /// How long a read or a spend may take.
    deadline: Option<Duration>,
    /// Whether a read first delivers the items that it needs.
    flushes: bool,
}

/// Shared by the clones of a client, but not by its sender.
struct Owner(Arc<Queue>);

/// The sender goes on, but the program may not wait for it.
impl Drop for Owner {
    fn drop(&mut self) {
        // The end of the runtime tries again, and reports a failure.
        let _ = self.0.save();
    }
}

impl Client {
    /// Creates a client with the default options. It connects on first use.
    ///
    /// # Errors
    /// If `url` is not a valid coordinator URL.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        Self::with_options([url], Options::default())
    }

    /// Creates a client that fails over between the coordinators of one cluster.
    ///
    /// # Errors
    /// If there is no URL, or a URL or the key is unusable.
    pub fn with_options(
        urls: impl IntoIterator<Item = impl AsRef<str>>,
        options: Options,
    ) -> Result<Self, ClientError> {
        let urls = Vec::from_iter(urls.into_iter().map(|url| url.as_ref().to_owned()));
        let spool = Spool::new(&urls, options.key.as_deref());
        Ok(Self::over(Transport::new(urls, options)?, spool))
    }

    fn over(transport: Transport, spool: Spool) -> Self {
        let queue = Arc::new(Queue::new(transport, spool, Sender::start));
        Self {
            _owner: Arc::new(Owner(Arc::clone(&queue))),
            queue,
            deadline: None,
            flushes: true,
        }
    }

    /// Returns a clone whose reads end with [`ReadError::Deadline`] after this time, with their
    /// flush and all retries. In a list, that holds for each call of `next_page`. The deadline
    /// also limits a [`spend`](Self::spend) and a [`reserve`](Self::reserve).
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// use std::time::Duration;
    ///
    /// client.add("", "another request's invalid item").await?;
    /// let quota = client.with_deadline(Duration::from_secs(30)).without_flush();
    /// assert_eq!(quota.count("acme").await?, 0);
    /// assert!(client.flush().await.is_err());
    /// # service.pause();
    /// // While the service is frozen:
    /// let late = client.with_deadline(Duration::from_millis(50)).count("acme").await;
    /// assert!(matches!(late, Err(headcount_client::ReadError::Deadline)));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self {
            deadline: Some(deadline),
            ..self.clone()
        }
    }

    /// Returns a clone whose reads and spends include only what is delivered, and leave failed
    /// items to [`flush`](Self::flush).
    #[must_use]
    pub fn without_flush(&self) -> Self {
        Self {
            flushes: false,
            ..self.clone()
        }
    }

    /// Queues an item, and waits while the queue is full. A cancelled call queues nothing.
    ///
    /// # Errors
    /// The item is too long, the queue stays full during an outage of [`Options::retry_for`], or
    /// [`Options::max_pending`] failures are uncollected. The error has this item too.
    pub async fn add(
        &self,
        tenant: impl Into<String>,
        id: impl Into<String>,
    ) -> Result<(), DeliveryError> {
        self.add_item(Item::new(tenant, id, None)).await
    }

    /// Queues an event, which is also in the usage of its time.
    ///
    /// # Errors
    /// As [`add`](Self::add).
    pub async fn add_event(
        &self,
        tenant: impl Into<String>,
        id: impl Into<String>,
        time: impl Into<SystemTime>,
    ) -> Result<(), DeliveryError> {
        self.add_item(Item::new(tenant, id, Some(time.into())))
            .await
    }

    /// Queues an item or event, for example to retry [`Failure::to_item`].
    ///
    /// # Errors
    /// As [`add`](Self::add).
    pub async fn add_item(&self, item: Item) -> Result<(), DeliveryError> {
        self.queue.add(QueuedItem::Item(item)).await
    }

    /// Queues a reading. Without a time, revision 0 gets the present one.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// use headcount_client::Reading;
    ///
    /// let request = Reading::new("acme", "req-1").at(std::time::SystemTime::now());
    /// client.add_reading(request.clone().value("cost", "0.25")).await?;
    /// // A greater revision corrects the amount.
    /// client.add_reading(request.value("cost", "0.2").revision(1)).await?;
    /// let counted = client.lookup_reading("acme", "req-1").await?;
    /// assert_eq!(counted.meters["cost"].value, "0.2");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`add`](Self::add), and at once for an invalid value, dimension or revision.
    pub async fn add_reading(&self, mut reading: Reading) -> Result<(), DeliveryError> {
        let prepared = reading.prepare(SystemTime::now());
        let entry = QueuedItem::of_reading(reading);
        match prepared {
            Ok(()) => self.queue.add(entry).await,
            Err(why) => Err(DeliveryError::returned([entry.invalid(why)])),
        }
    }

    /// Waits until everything added so far is durable. Cancelling it loses nothing.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// client.add("acme", "ann").await?;
    /// client.add("", "bob").await?;
    /// let error = client.flush().await.expect_err("a tenant needs a name");
    /// assert_eq!(error.failures()[0].item.id, "bob");
    /// assert_eq!(client.count("acme").await?, 1);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The items that are kept in an outage; or else those that were refused since the last such
    /// error, whichever clone added them; or else the conflicts. See [`DeliveryError::kind`].
    pub async fn flush(&self) -> Result<(), DeliveryError> {
        self.queue.flush().await
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;

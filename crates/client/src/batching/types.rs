//! The options, items and errors of the batching client.
//!
//! Invariant: an inexact answer exists only inside an error, and the API key is never printed.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use thiserror::Error;

use crate::error::ClientError;
use crate::reading::Reading;

/// The settings of a [`Client`](crate::Client).
#[derive(Clone)]
pub struct Options {
    /// The API key.
    pub key: Option<String>,
    /// Maximum number of items in a post: 5,000 by default, and at least 1.
    pub batch_size: usize,
    /// How long an item waits for its batch to fill: 100 ms by default.
    pub max_age: Duration,
    /// The number of unacknowledged items at which `add` waits: 100,000 by default, and at least 1.
    pub max_pending: usize,
    /// Timeout of one attempt: 15 s by default. A read of usage gets a minute more.
    pub timeout: Duration,
    /// How long a request is retried, or a flush waits: 60 s by default.
    pub retry_for: Duration,
    /// Whether a majority of a cluster's counters must confirm each read.
    pub strong: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            key: None,
            batch_size: 5_000,
            max_age: Duration::from_millis(100),
            max_pending: 100_000,
            timeout: Duration::from_secs(15),
            retry_for: Duration::from_secs(60),
            strong: false,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("batch_size", &self.batch_size)
            .field("max_age", &self.max_age)
            .field("max_pending", &self.max_pending)
            .field("timeout", &self.timeout)
            .field("retry_for", &self.retry_for)
            .field("strong", &self.strong)
            .finish_non_exhaustive()
    }
}

/// An item or event. Serializes to the API's request format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Item {
    /// The tenant.
    pub tenant: String,
    /// The id, which counts once per tenant.
    pub id: String,
    /// The time of an event; `None` for an item.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "seconds")]
    pub time: Option<SystemTime>,
}

impl Item {
    /// Creates an item, or with a time an event.
    pub fn new(tenant: impl Into<String>, id: impl Into<String>, time: Option<SystemTime>) -> Self {
        Self {
            tenant: tenant.into(),
            id: id.into(),
            time,
        }
    }
}

/// A time before 1970 becomes 0, which the service refuses like any other before 1980.
fn seconds<S: Serializer>(time: &Option<SystemTime>, serializer: S) -> Result<S::Ok, S::Error> {
    let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    serializer.serialize_u64(since.unwrap_or_default().as_secs())
}

/// An item that was not acknowledged. It may count nevertheless; adding it again is safe.
///
/// ```
/// # use headcount_client::{Client, DeliveryError, Failure};
/// async fn retry(client: &Client, failure: Failure) -> Result<(), DeliveryError> {
///     match (failure.to_item(), failure.reading) {
///         (Some(item), _) => client.add_item(item).await,
///         (_, Some(reading)) => client.add_reading(reading).await,
///         _ => client.void(&failure.item.tenant, failure.item.id).await,
///     }
/// }
/// ```
///
/// A reading cannot be added again as an event, which would lose its values:
///
/// ```compile_fail,E0308
/// # use headcount_client::{Client, DeliveryError, Failure};
/// async fn retry(client: &Client, failure: Failure) -> Result<(), DeliveryError> {
///     client.add_item(failure.item).await
/// }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Failure {
    /// Names the item, event, reading or void.
    pub item: FailedItem,
    /// The failed reading, if any.
    pub reading: Option<Reading>,
    /// The cause. [`ClientError::is_retryable`] tells whether a retry can help.
    pub error: ClientError,
    pub(super) is_void: bool,
}

impl Failure {
    /// The item or event to add again; `None` for a reading or a void.
    #[must_use]
    pub fn to_item(&self) -> Option<Item> {
        let FailedItem { tenant, id, time } = &self.item;
        (self.reading.is_none() && !self.is_void).then(|| Item::new(tenant, id, *time))
    }
}

/// The tenant, id and time of a [`Failure`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedItem {
    /// The tenant.
    pub tenant: String,
    /// The id.
    pub id: String,
    /// The time of an event or a reading.
    pub time: Option<SystemTime>,
}

/// A reading that the service has accepted, but that does not count as it was meant. Adding it
/// again changes nothing: send a greater revision, or new usage under a new id.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Conflict {
    /// The reading as it was added.
    pub reading: Reading,
    /// `conflicting` if its id has other values or dimensions under the same revision. For a
    /// correction, `outranked` if its id has a greater revision, or `voided`.
    pub code: String,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Reading {
            tenant,
            id,
            revision,
            ..
        } = &self.reading;
        write!(
            f,
            "revision {revision} of {id:?} of {tenant:?} is {}; send a correction with a greater \
             revision, and new usage with a new id",
            self.code
        )
    }
}

/// What an entry is, in reverse order of delivery. Each kind has its own endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum QueuedKind {
    Reading,
    Event,
    Item,
}

/// A record that another client has left in the spool. Its JSON is posted as it is.
#[derive(Clone)]
pub(super) struct Spooled {
    pub item: Item,
    pub kind: QueuedKind,
    pub json: Box<RawValue>,
}

/// A queued item, event or reading.
#[derive(Clone)]
pub(super) enum QueuedItem {
    Item(Item),
    Reading {
        reading: Box<Reading>,
        /// Whether an earlier attempt may have stored it.
        is_retry: bool,
    },
    Spooled(Box<Spooled>),
}

impl Serialize for QueuedItem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Item(item) => item.serialize(serializer),
            Self::Reading { reading, .. } => reading.serialize(serializer),
            Self::Spooled(spooled) => spooled.json.serialize(serializer),
        }
    }
}

impl QueuedItem {
    pub(super) fn of_reading(reading: Reading) -> Self {
        let reading = Box::new(reading);
        let is_retry = false;
        Self::Reading { reading, is_retry }
    }

    /// Notes that an attempt may have stored the entry.
    pub(super) fn mark_as_retry(&mut self) {
        if let Self::Reading { is_retry, .. } = self {
            *is_retry = true;
        }
    }

    pub(super) fn tenant(&self) -> &str {
        self.names().0
    }

    /// The entry's tenant and its id.
    pub(super) fn names(&self) -> (&str, &str) {
        match self {
            Self::Item(item) => (&item.tenant, &item.id),
            Self::Reading { reading, .. } => (&reading.tenant, &reading.id),
            Self::Spooled(spooled) => (&spooled.item.tenant, &spooled.item.id),
        }
    }

    pub(super) fn kind(&self) -> QueuedKind {
        match self {
            Self::Item(Item { time: None, .. }) => QueuedKind::Item,
            Self::Item(_) => QueuedKind::Event,
            Self::Reading { .. } => QueuedKind::Reading,
            Self::Spooled(spooled) => spooled.kind,
        }
    }

    pub(super) fn failed(self, error: ClientError) -> Failure {
        let (Item { tenant, id, time }, reading) = match self {
            Self::Item(item) => (item, None),
            Self::Reading { reading, .. } => (
                Item::new(&reading.tenant, &reading.id, reading.time),
                Some(*reading),
            ),
            Self::Spooled(spooled) => (spooled.item, None),
        };
        Failure {
            item: FailedItem { tenant, id, time },
            reading,
            error,
            is_void: false,
        }
    }

    pub(super) fn invalid(self, detail: String) -> Failure {
        self.failed(invalid(detail))
    }
}

/// The error of an item that no service accepts.
pub(super) fn invalid(detail: String) -> ClientError {
    ClientError::refused(422, detail)
}

/// What a [`DeliveryError`] means for its items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryErrorKind {
    /// The client has not taken its [failures](DeliveryError::failures), or the service has refused
    /// them. They are the caller's again.
    Returned,
    /// The service cannot be reached. The client keeps the items and goes on trying, so do not add
    /// them again. The first 1,000 are in [`DeliveryError::failures`].
    Kept,
    /// All items are durable, but some are [conflicts](DeliveryError::conflicts). Only
    /// [`flush`](crate::Client::flush) returns this kind, which has no failures.
    Conflict,
}

/// Items do not count, or not yet.
#[derive(Clone, Error)]
pub struct DeliveryError {
    kind: DeliveryErrorKind,
    failures: Arc<[Failure]>,
    conflicts: Arc<[Conflict]>,
}

impl DeliveryError {
    pub(super) fn new(kind: DeliveryErrorKind, failures: impl Into<Arc<[Failure]>>) -> Self {
        let failures = failures.into();
        let conflicts = Arc::default();
        Self {
            kind,
            failures,
            conflicts,
        }
    }

    pub(super) fn returned(failures: impl Into<Arc<[Failure]>>) -> Self {
        Self::new(DeliveryErrorKind::Returned, failures)
    }

    pub(super) fn of_conflicts(conflicts: Vec<Conflict>) -> Self {
        Self {
            conflicts: conflicts.into(),
            ..Self::new(DeliveryErrorKind::Conflict, [])
        }
    }

    /// What the error means for its items.
    #[must_use]
    pub fn kind(&self) -> DeliveryErrorKind {
        self.kind
    }

    /// Each item that was not acknowledged, with its reason.
    #[must_use]
    pub fn failures(&self) -> &[Failure] {
        &self.failures
    }

    /// The first 1,000 readings that do not count as they were meant.
    #[must_use]
    pub fn conflicts(&self) -> &[Conflict] {
        &self.conflicts
    }
}

impl fmt::Display for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            DeliveryErrorKind::Returned => {
                write!(f, "{} item(s) not delivered", self.failures.len())
            }
            DeliveryErrorKind::Kept => f.write_str("items not delivered yet, but kept and retried"),
            DeliveryErrorKind::Conflict => write!(f, "{} conflict(s)", self.conflicts.len()),
        }?;
        if let Some(Failure { item, error, .. }) = self.failures.first() {
            write!(f, ", first {:?} of {:?}: {error}", item.id, item.tenant)?;
        }
        (self.conflicts.first()).map_or(Ok(()), |conflict| write!(f, ", first: {conflict}"))
    }
}

/// A summary, because `main` and `unwrap` would print a whole queue of items.
impl fmt::Debug for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DeliveryError({self})")
    }
}

/// Why a read has no exact answer of type `T`.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReadError<T> {
    /// Items on which the answer depends are not delivered.
    #[error(transparent)]
    Delivery(#[from] DeliveryError),
    /// The read was refused, or failed for as long as it was retried.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// The service has only this answer, which may lack items.
    #[error("the answer is not exact and may lack items; ask again later")]
    Inexact(T),
    /// The time of [`Client::with_deadline`](crate::Client::with_deadline) is over.
    #[error("no exact answer within the deadline")]
    Deadline,
}

impl<T> ReadError<T> {
    /// The horizon, if the period begins earlier; see [`ClientError::expired_before`].
    #[must_use]
    pub fn expired_before(&self) -> Option<&str> {
        match self {
            Self::Request(error) => error.expired_before(),
            _ => None,
        }
    }
}

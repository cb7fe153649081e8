//! The options, items and errors of the batching client.
//!
//! Invariant: an inexact answer exists only inside an error, and the API key is never printed.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Serialize, Serializer};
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
    /// How long a request is retried: 60 s by default.
    pub retry_for: Duration,
    /// Whether reads also include what other clients have posted to other coordinators.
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
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Failure {
    /// The item as it was added. For a reading, this holds only the tenant, id and time.
    pub item: Item,
    /// The failed reading, if any. Retry with this field: `item` would be added as an event.
    pub reading: Option<Reading>,
    /// The cause. [`ClientError::is_retryable`] tells whether a retry can help.
    pub error: ClientError,
}

/// A queued item, event or reading.
#[derive(Clone, Serialize)]
#[serde(untagged)]
pub(super) enum Entry {
    Item(Item),
    Reading(Box<Reading>),
}

impl Entry {
    pub(super) fn tenant(&self) -> &str {
        self.names().0
    }

    /// The entry's tenant and its id.
    pub(super) fn names(&self) -> (&str, &str) {
        match self {
            Self::Item(item) => (&item.tenant, &item.id),
            Self::Reading(reading) => (&reading.tenant, &reading.id),
        }
    }

    pub(super) fn failed(self, error: ClientError) -> Failure {
        let (item, reading) = match self {
            Self::Item(item) => (item, None),
            Self::Reading(reading) => (
                Item::new(&reading.tenant, &reading.id, reading.time),
                Some(*reading),
            ),
        };
        Failure {
            item,
            reading,
            error,
        }
    }

    pub(super) fn invalid(self, detail: String) -> Failure {
        self.failed(ClientError::Refused {
            status: 422,
            detail,
            item_errors: Vec::new(),
        })
    }
}

/// Items were not delivered, and the client no longer tries.
#[derive(Clone, Error)]
pub struct DeliveryError(pub(super) Arc<[Failure]>);

impl DeliveryError {
    /// Each item, with its reason.
    #[must_use]
    pub fn failures(&self) -> &[Failure] {
        &self.0
    }
}

impl fmt::Display for DeliveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} item(s) not delivered", self.0.len())?;
        self.0
            .first()
            .map_or(Ok(()), |Failure { item, error, .. }| {
                write!(f, ", first {:?} of {:?}: {error}", item.id, item.tenant)
            })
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
    /// The flush before the read failed.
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

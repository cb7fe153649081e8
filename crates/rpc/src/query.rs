//! What a query must say about itself: how it travels, and how its answers are combined.
//!
//! Invariant: these rules do no I/O, so every node applies them alike.

use std::sync::Arc;
use std::time::Duration;

use crate::message::Message;
use crate::requirement::ReadRequirement;
use headcount_model::{Partition, Partitioning, TenantName};

/// How long a counter may take for a scan, in addition to the time that it may wait.
pub const SCAN_TIME_MAX: Duration = Duration::from_secs(60);

/// A question about what the counters hold. Only the items without a default are needed.
pub trait Query: Message + Clone + Send + Sync + 'static {
    /// The answer of a counter, of a partition, or of all partitions.
    type Value: Message + Send + 'static;

    /// The path to which coordinators post the query.
    const PATH: &'static str;

    /// How a node answers several of these queries in one request, if it does.
    const GROUPING: Option<Grouping> = None;

    /// The counter's time limit for executing the query. Zero if a few disk reads suffice.
    const WORK_TIME_MAX: Duration = Duration::ZERO;

    /// Whether the query lists tenants, which takes a counter much longer than a look-up.
    const IS_LISTING: bool = false;

    /// Whether a value that was received has the form that this query requests.
    fn fits(&self, value: &Self::Value) -> bool;

    /// Combines the `chosen` values of a partition's replicas, of which there is at least one. The
    /// `others` come from replicas that lag.
    fn combine(&self, chosen: Vec<Self::Value>, others: &[Self::Value]) -> Self::Value;

    /// Adds up the values of the concerned partitions, of which there is at least one.
    fn sum(&self, partitions: Vec<Self::Value>) -> Self::Value;

    /// Whether a value has data of any tenant that `is_selected`.
    fn counts_any(&self, value: &Self::Value, is_selected: impl Fn(&TenantName) -> bool) -> bool;

    /// Whether the answer depends on the items of `partition`.
    fn concerns(&self, _: Partitioning, _partition: Partition) -> bool {
        true
    }

    /// The query without the ids of other partitions; `None` to send the query as it is.
    fn narrowed(&self, _: Partitioning, _partition: Partition) -> Option<Self> {
        None
    }

    /// Whether a query that may scan is normally answered at once.
    fn is_quick(&self) -> bool {
        false
    }

    /// Whether an answer may be so large that it should be fetched from only one counter.
    fn is_large(&self) -> bool {
        false
    }

    /// Whether one partition's answer may take so much memory that the partitions must be asked one
    /// after the other.
    fn is_sequential(&self) -> bool {
        false
    }

    /// Whether further partitions cannot change a value.
    fn is_settled(&self, _value: &Self::Value) -> bool {
        false
    }

    /// The rows of a value that take long to encode or merge; see [`crate::sizes`].
    fn rows(_value: &Self::Value) -> usize {
        0
    }

    /// The query's subject, if the query is quick enough for a [group](Self::GROUPING).
    fn subject(&self, _: &ReadRequirement) -> Option<Subject> {
        None
    }

    /// The tenants of a query for counts, and a function that makes counts its value. Counts are
    /// the most frequent reads, so they are batched at every hop, in a form of their own.
    fn as_counts(&self) -> Option<Counted<'_, Self::Value>> {
        None
    }
}

/// The result of [`Query::as_counts`].
pub type Counted<'q, V> = (&'q Arc<[TenantName]>, fn(Vec<u64>) -> V);

/// How a node answers a group of queries to any of its counters.
#[derive(Debug, Clone, Copy)]
pub struct Grouping {
    /// The path of the groups.
    pub path: &'static str,
    /// The unit of the wait for stragglers.
    pub tick: Duration,
    /// If even the first query was slow, the others get as much time again, up to this limit.
    pub extension_max: Duration,
}

impl Grouping {
    /// The usual waits. The barriers of one spend reach a node's counters tens of milliseconds
    /// apart.
    pub(crate) const fn at(path: &'static str) -> Self {
        Self {
            path,
            tick: Duration::from_millis(20),
            extension_max: Duration::ZERO,
        }
    }
}

/// Queries that take a similar time at one counter.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Subject {
    /// The counter's position after a barrier.
    Report,
    /// The counter's current position.
    Poll,
    /// A page of tenants.
    Listing {
        /// The most tenants of the page.
        limit: usize,
    },
    /// Quick reads of one tenant's readings.
    Meters(TenantName),
}

/// The unit of fair sharing among reads that scan.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Share {
    /// All reads with the API key of this name, whichever tenants they are of.
    Key(String),
    /// The reads of this tenant without a key.
    Tenant(TenantName),
    /// The reads of several tenants without a key.
    Listing,
}

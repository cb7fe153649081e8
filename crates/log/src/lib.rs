//! The log, which carries every batch from a coordinator to its counters.
//!
//! Contract, for every implementation:
//! - [`Log::append`] returns `Ok` only when the batch is durable and will reach every counter.
//!   [`Log::append_barrier`] promises that only for the barrier's recipients.
//! - Each batch is delivered at least once, in the order of the appends, except for redeliveries.
//! - A counter acknowledges only what it has committed. A batch that is not acknowledged is
//!   delivered again, or its append never returned `Ok`.
//! - An acknowledgement names a delivery ([`DeliveryTag`]). It covers that delivery and all earlier
//!   ones, and no later ones.
//! - The log also reports its own state as deliveries ([`Delivered`]), which are acknowledged in
//!   the same way: the log acts on them only after the counter's store has recorded them.

mod local;
pub mod wire;

pub use local::{LocalDeliveries, LocalLog, local};
pub use wire::{OVERHEAD_BYTES, batch_bytes, parts, tenant_bytes};

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use headcount_model::NewItems;
use headcount_replication::{Batch, BatchId, KeptGeneration};

/// Why an append failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AppendError {
    /// The log refuses the batch permanently. The epoch must end, because its sequence cannot be
    /// used again.
    #[error("the log refused the batch permanently: {0}")]
    Refused(String),
    /// There is no space for the batch. Nothing of it is kept now or later, so its sequence is
    /// unused. The same items can be appended when there is space.
    #[error("there is no room for the batch: {0}")]
    Full(String),
    /// The batch exceeds the log's limit for encoded bytes. Nothing of it is kept now or later, so
    /// its sequence is unused. The same items can be appended in smaller batches.
    #[error("the batch exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// The limit for an encoded batch, in bytes; always less than the refused batch's size.
        bytes_max: usize,
    },
    /// The log ended while the batch was in flight. The batch may or may not become durable.
    #[error("the log ended; the batch may or may not be durable")]
    OutcomeUnknown,
}

/// The counters that a batch must reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recipients {
    /// Every counter.
    All,
    /// The counters with these names.
    Only(BTreeSet<String>),
}

impl Recipients {
    /// Whether the counter with this name is one of them.
    pub fn includes(&self, counter: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => names.contains(counter),
        }
    }

    /// The counters that are in either set.
    pub fn union(self, other: Self) -> Self {
        match (self, other) {
            (Self::Only(mut names), Self::Only(more)) => {
                names.extend(more);
                Self::Only(names)
            }
            _ => Self::All,
        }
    }
}

/// The producer's end of a log; cheap to clone.
pub trait Log: Clone + Send + Sync + 'static {
    /// Appends a batch and waits until it is durable. Returns which of its items were new, if the
    /// log [can](Self::tells_new).
    ///
    /// The caller keeps one append in flight per epoch, so that a gap in the sequences always
    /// proves a loss and never a race. Dropping the future does not cancel the append.
    fn append(
        &self,
        batch: Arc<Batch>,
    ) -> impl Future<Output = Result<Option<NewItems>, AppendError>> + Send;

    /// Appends a barrier. A log with a queue for each counter leaves out the other queues, where
    /// the barriers for a counter that is down would take the room of posts.
    fn append_barrier(
        &self,
        barrier: Arc<Batch>,
        _recipients: Recipients,
    ) -> impl Future<Output = Result<(), AppendError>> + Send {
        async { self.append(barrier).await.map(drop) }
    }

    /// Whether appends return which items were new. That requires an append to return after the
    /// counter has applied the batch.
    fn tells_new(&self) -> bool {
        false
    }
}

/// The content of a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivered {
    /// Batches in order, at least one.
    Batches(Vec<Arc<Batch>>),
    /// This log has delivered or will deliver every batch that was ever appended. A store that has
    /// applied all of them is complete.
    HistoryComplete,
    /// A possible loss: batches may have been lost on the way to this counter. The store is
    /// incomplete until it has caught up.
    PossibleLoss {
        /// The evidence, for the operator.
        why: LossEvidence,
    },
    /// The store must record this generation. It makes no statement about batches, and batches may
    /// follow before it is acknowledged.
    Generation(KeptGeneration),
}

/// Why batches may have been lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LossEvidence {
    /// The cluster starts from a backup, of which this store has nothing yet.
    NotRestored,
    /// Anything else, in words for the operator.
    Other(String),
}

impl LossEvidence {
    /// The words for the operator.
    pub fn as_str(&self) -> &str {
        match self {
            Self::NotRestored => headcount_replication::NOT_RESTORED,
            Self::Other(why) => why,
        }
    }
}

impl From<&str> for LossEvidence {
    fn from(why: &str) -> Self {
        Self::Other(why.to_owned())
    }
}

/// The number of a delivery among all deliveries of one consumer: 1, 2, 3…
///
/// It acknowledges this delivery and all earlier ones, as AMQP's delivery tag with `multiple` does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeliveryTag(u64);

impl DeliveryTag {
    /// The tag of the next delivery.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A delivery with its tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The tag with which to acknowledge the delivery.
    pub tag: DeliveryTag,
    /// The delivered batches or event.
    pub delivered: Delivered,
}

/// Why deliveries have ended.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DeliveryError {
    /// A delivery is not a batch that this release can decode. It stays in the queue with all later
    /// ones. Earlier deliveries can still be acknowledged.
    #[error(
        "the first batch in {queue} cannot be decoded: {detail}. Nothing is lost: the queue keeps \
         it and all later batches. Start a release that supports it; or, if it is damaged, stop \
         this counter, run headcount skip-poison (its --help describes what is lost), and start \
         the counter again"
    )]
    Undecodable {
        /// The queue of the delivery.
        queue: String,
        /// Why it cannot be decoded.
        detail: String,
    },
    /// The log refuses this counter.
    #[error("{0}")]
    Refused(String),
}

/// The state of a counter's store that a log checks before it lets the counter consume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStatus {
    /// Whether the store has ever applied a batch.
    pub holds_position: bool,
    /// Whether the store is complete.
    pub complete: bool,
    /// Whether the operator declared this store to be the history of a cluster that is new to the
    /// log. If it is empty, another counter has the history.
    pub adopted: bool,
    /// The generation that the store has recorded.
    pub generation: Option<KeptGeneration>,
}

impl StoreStatus {
    /// Whether the store has ever applied a batch or consumed from a broker.
    pub fn has_history(&self) -> bool {
        self.holds_position || self.generation.is_some_and(|kept| kept.is_placed)
    }
}

/// The consumer's end of a log, owned by one counter.
pub trait Deliveries: Send + 'static {
    /// Waits for deliveries and returns those that are available, up to a limit. `None` when there
    /// will be no more: all producers of a log in this process are gone, or the consumer of another
    /// log was stopped. Dropping the future loses nothing.
    ///
    /// # Errors
    /// When the log cannot continue without an operator. Unacknowledged deliveries are not lost.
    fn next(&mut self) -> impl Future<Output = Result<Option<Delivery>, DeliveryError>> + Send;

    /// How much longer the consumer may delay its acknowledgement, so that several deliveries share
    /// a commit. The delay may shrink with each delivery, and is zero if and only if appends wait
    /// for the acknowledgement.
    fn commit_delay_max(&self) -> Duration;

    /// Acknowledges the delivery `up_to` and all that [`next`](Self::next) returned before it, but
    /// none that it returned later.
    fn acknowledge(&mut self, up_to: DeliveryTag) -> impl Future<Output = ()> + Send;

    /// Reports which items of an unacknowledged batch were new, for the batch's append to return.
    /// Ignored by logs whose appends do not wait for the acknowledgement.
    fn tell(&mut self, _batch: BatchId, _new: NewItems) {}

    /// Reports that the unacknowledged deliveries up to `up_to` were not committed for lack of disk
    /// space. `why` is the error text.
    ///
    /// If appends wait for the acknowledgement, they fail with [`AppendError::Full`]. Appends of
    /// barriers return `Ok`, because nothing of a barrier is kept and no earlier append waits any
    /// more. The method then returns true: nothing is delivered again.
    ///
    /// A log that keeps its deliveries elsewhere takes back *all* unacknowledged ones and delivers
    /// nothing until [`resume`](Self::resume). Then it delivers them all again, in order.
    fn refuse(&mut self, up_to: DeliveryTag, why: &str) -> bool;

    /// Reports that there is space again.
    fn resume(&mut self) {}

    /// Stops consuming permanently. Unacknowledged deliveries return to their queue, and
    /// [`next`](Self::next) returns no more. Earlier acknowledgements are still carried out. Used
    /// for a log that keeps its deliveries elsewhere, after it
    /// [failed](DeliveryError::Undecodable).
    fn leave(&mut self) {}
}

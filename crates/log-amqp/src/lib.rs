//! A cluster's log on RabbitMQ. Each counter has a durable queue, and coordinators publish every
//! batch to all queues. Each partition of a cluster has such a log, under a prefix of its own.
//!
//! Invariant: an append succeeds only after the queue of every target counter has confirmed the
//! batch, and a lost queue is redeclared only after the loss is recorded. Pure functions make the
//! decisions; lapin only carries them out.
//!
//! | module (it imports only from those above) | subject |
//! |---|---|
//! | `peers` | announcements, and what a node concludes from them |
//! | `options` | [`AmqpOptions`] and the types of its fields |
//! | `broker` | connections, names, and operations on exchanges and queues |
//! | `identity` | the bootstrap, generations, layout and seal of a cluster on its broker |
//! | `discovery` | [`Presence`]: sending, receiving and verifying announcements |
//! | `consume` | [`AmqpDeliveries`] and the startup protocol of a counter |
//! | `publish` | [`AmqpLog`] |
//! | `spend_lock` | [`SpendLock`] |
//! | `admin` | operations run by an operator, a retiring replica or a restore |
//! | `management` | a client of RabbitMQ's management API |

mod admin;
mod broker;
mod consume;
mod discovery;
#[cfg(feature = "test-util")]
pub mod fuzzing;
mod identity;
#[cfg(feature = "tls")]
pub mod management;
mod options;
mod peers;
mod publish;
mod spend_lock;

pub use admin::barrier::publish_barrier;
pub use admin::operator::{
    OperatorError, Poison, SkipOutcome, depths, remove_counter, skip_poison,
};
pub use admin::remake::{QueueFault, remake_queue};
pub use admin::seal::{SealOptions, seal_cluster};
pub use admin::survey::survey_counters;
pub use consume::consumer::AmqpDeliveries;
pub use consume::session::ConsumerStatus;
pub use discovery::presence::Presence;
pub use discovery::scheme_watch::{
    Heard, announce_division, division_to_keep, hear_divisions, kept_division,
};
pub use options::{
    AccessSource, AmqpOptions, AmqpUrl, AmqpUrlError, BrokerAccess, BrokerHealth, HistoryCheck,
    HistoryVerdict, Layout, NamedCounters, PlacedReplica, QueueType,
};
pub use peers::{
    AcrossPartitions, Announcement, Confirmed, ConflictDetector, ExpectedBatches, HeardNode, Nodes,
    Role, ServiceClaim, Witnesses, cannot_complete, confirmed, may_be_bypassed, not_reached,
    oldest_service, running_service,
};
pub use publish::publisher::AmqpLog;
pub use publish::state::{AmqpRole, LogStatus, Rename};
pub use spend_lock::SpendLock;

//! The log of a cluster over RabbitMQ: a durable queue for each counter and partition, to each of
//! which coordinators publish every batch.
//!
//! Invariant: an append is confirmed by the queue of each counter that it is for, and a lost queue
//! is declared again only after the loss is recorded. Pure functions make the decisions; lapin only
//! carries them out.
//!
//! | file | content |
//! |---|---|
//! | `url` | the broker's addresses; passwords are never shown |
//! | `access` | credentials and certificates that change while a node runs |
//! | `broker_error` | errors of broker operations, and what the broker's replies mean |
//! | `connection` | supervised connecting over a list of hosts |
//! | `transport` | the sockets under the connections, with or without TLS |
//! | `names`, `topology` | exchanges, queues and markers, and the operations on them |
//! | `bootstrap` | what a coordinator declares at bootstrap, and what a counter creates |
//! | `layout` | what the nodes of a cluster with several partitions agree on |
//! | `following` | how nodes without those settings learn them from coordinators |
//! | `elsewhere` | which addresses lead to a broker node that carries the cluster |
//! | `publisher`, `queue_monitor`, `partition_publisher`, `outcome` | [`AmqpLog`] |
//! | `startup` | what a counter does before it consumes, as a pure decision |
//! | `generation` | whether broker and store belong together, as a pure decision |
//! | `generation_queue`, `renewal` | reading and replacing generations on the broker |
//! | `consumer`, `session`, `listening`, `delivery_streams`, `flow` | [`AmqpDeliveries`] |
//! | `trouble`, `health` | reports of repeated failures, in the log and in readiness checks |
//! | `announcement`, `discovery` | announcements, and discovery by them |
//! | `admission`, `sealing` | which announcements are believed, and since when only signed ones |
//! | `service` | the identity of the service, and which restored history may join it |
//! | `signing` | the header with the code of an announcement |
//! | `conflicts` | nodes that conflict with this one |
//! | `operator`, `remake` | operations that only an operator starts |
//! | `management` | a client of RabbitMQ's management API |

mod access;
mod admission;
mod announcement;
mod bootstrap;
mod broker_error;
mod commit_delay;
mod conflicts;
mod connection;
mod consumer;
mod delivery_streams;
mod discovery;
mod elsewhere;
mod flow;
mod following;
#[cfg(fuzzing)]
pub mod fuzzing;
mod generation;
mod generation_queue;
mod health;
mod layout;
mod listening;
#[cfg(feature = "tls")]
pub mod management;
mod names;
mod operator;
mod outcome;
mod partition_publisher;
mod publisher;
mod queue_monitor;
mod remake;
mod renewal;
mod sealing;
mod service;
mod session;
mod signing;
mod startup;
mod subscription;
mod topology;
#[cfg(feature = "tls")]
mod transport;
mod trouble;
mod url;
mod witnesses;

pub use access::{AccessSource, BrokerAccess};
pub use announcement::{Announcement, Nodes, Role, Sighting, not_reached};
pub use conflicts::ConflictDetector;
pub use connection::SMALL_FRAME_BYTES;
pub use consumer::{AmqpDeliveries, ConsumerStatus};
pub use discovery::Presence;
pub use following::{Heard, announce_division, division_to_keep, hear_divisions, kept_division};
pub use health::BrokerHealth;
pub use layout::{Layout, PlacedReplica};
pub use operator::{
    OperatorError, Poison, SkipOutcome, depths, remove_counter, remove_counter_unless, skip_poison,
};
pub use publisher::{AmqpLog, AmqpRole, LogStatus, NamedCounters, Rename};
pub use remake::{QueueFault, remake_queue};
pub use sealing::{SealOptions, seal_cluster};
pub use service::{AcrossPartitions, ServiceClaim, claims};
pub use url::{AmqpUrl, AmqpUrlError};
pub use witnesses::Witnesses;

use std::time::Duration;

use headcount_auth::ClusterSecret;
use headcount_model::{CounterName, Origin, Partitioning};
use headcount_runtime::supervisor::Supervisor;

/// The type of a counter's queues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum QueueType {
    /// Replicated. It confirms a message once a majority of its members has synced it.
    #[default]
    Quorum,
    /// On one node of the broker, and only for a broker with a single node: nothing is acknowledged
    /// while that node is down.
    Classic,
}

impl QueueType {
    /// The promise that queues of this type do not keep, if there is one.
    #[must_use]
    pub fn caveat(self) -> Option<&'static str> {
        (self == Self::Classic).then_some(
            "classic queues confirm before they sync, so a power loss of the broker can lose \
             acknowledged items; queue-type quorum prevents that",
        )
    }
}

/// How to reach the broker, and how its objects are named. All nodes of a cluster need the same
/// `prefix`, `partitioning` and `queue_type`.
#[derive(Debug, Clone)]
pub struct AmqpOptions {
    /// The broker's addresses, tried in turn.
    pub urls: Vec<AmqpUrl>,
    /// Certificates in PEM that are trusted for `amqps://` in addition to the system's.
    pub authorities: Option<String>,
    /// Where the present credentials and certificates are read before each connection.
    pub access: AccessSource,
    /// Prefix of the names of all exchanges and queues.
    pub prefix: String,
    /// How the cluster is divided, if these options are those of one of several partitions.
    pub layout: Option<Layout>,
    /// The `frame_max` that connections ask for, in bytes; with none, the broker's.
    pub frame_bytes_max: Option<u32>,
    /// The id of the cluster. Announcements of other clusters are ignored; with none, those of all
    /// clusters are accepted.
    pub cluster_id: Option<String>,
    /// The secret of the cluster, with which its nodes sign their announcements.
    pub secret: Option<ClusterSecret>,
    /// The number of partitions.
    pub partitioning: Partitioning,
    /// The type of the counters' queues.
    pub queue_type: QueueType,
    /// The limit on connecting to one host.
    pub connect_timeout: Duration,
    /// How long to wait for a confirm before the same batch is published again on a new channel.
    pub confirm_timeout: Duration,
    /// The interval of heartbeats on a connection, in whole seconds.
    pub heartbeat: Duration,
    /// The most unacknowledged deliveries of a partition that a counter holds.
    pub prefetch: u16,
    /// How often a coordinator reads the lengths of the queues.
    pub depth_interval: Duration,
    /// Counters that this node knows before it has received an announcement. With several
    /// addresses, their generation queues, and those of the announced ones, show which nodes of the
    /// broker carry the cluster.
    pub witnesses: Witnesses,
    /// The interval at which a node announces itself.
    pub presence_interval: Duration,
    /// What the store of a counter is part of. Its service changes as the counter hears others; the
    /// owner of the store keeps that.
    pub origin: Option<tokio::sync::watch::Sender<Origin>>,
    /// Shared by the copies of these options for the partitions of one node.
    pub across_partitions: AcrossPartitions,
    /// Records the errors of the broker's operations.
    pub health: BrokerHealth,
    /// Supervises the tasks of this log.
    pub supervisor: Supervisor,
}

impl AmqpOptions {
    /// The virtual host of the first address.
    #[must_use]
    pub fn vhost(&self) -> &str {
        self.urls.first().map_or("/", AmqpUrl::vhost)
    }

    /// The number of partitions of the whole cluster, of which these options are for one.
    fn partitions_of_cluster(&self) -> u16 {
        let layout = self.layout.as_ref();
        layout.map_or(1, |layout| layout.division.partitioning.count())
    }

    /// The names of all queues of a counter: one for each partition, then its generation queue.
    #[must_use]
    pub fn queues(&self, counter: &CounterName) -> Vec<String> {
        let names = names::Names::new(self);
        let all = self.partitioning.all();
        let items = all.map(|partition| names.queue(partition, counter));
        items.chain([names.generation(counter)]).collect()
    }

    /// The default settings for a broker at `urls`.
    #[must_use]
    pub fn new(urls: Vec<AmqpUrl>) -> Self {
        Self {
            urls,
            authorities: None,
            access: AccessSource::default(),
            prefix: "headcount".to_owned(),
            layout: None,
            frame_bytes_max: None,
            cluster_id: None,
            secret: None,
            partitioning: Partitioning::SINGLE,
            queue_type: QueueType::Quorum,
            connect_timeout: Duration::from_secs(10),
            confirm_timeout: Duration::from_secs(10),
            heartbeat: Duration::from_secs(10),
            prefetch: 64,
            depth_interval: Duration::from_secs(1),
            witnesses: Witnesses::default(),
            presence_interval: Duration::from_secs(1),
            origin: None,
            across_partitions: AcrossPartitions::default(),
            health: BrokerHealth::default(),
            supervisor: Supervisor::default(),
        }
    }
}

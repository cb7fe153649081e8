//! The options of a log, and the types of their fields.
//!
//! Invariant: nothing here uses the broker.

mod credentials;
mod health;
mod history_check;
mod layout;
mod url;

pub use credentials::{AccessSource, BrokerAccess};
pub use health::BrokerHealth;
pub use history_check::{HistoryCheck, HistoryVerdict};
pub use layout::{Layout, NamedCounters, PlacedReplica};
pub use url::{AmqpUrl, AmqpUrlError};

use std::time::Duration;

use crate::peers::{AcrossPartitions, ExpectedBatches, Witnesses};
use headcount_auth::ClusterSecret;
use headcount_replication::Origin;
use headcount_runtime::supervisor::Supervisor;

/// The type of a counter's queues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum QueueType {
    /// A replicated queue, which confirms a message once a majority of its members has synced it.
    #[default]
    Quorum,
    /// An unreplicated queue, only for single-node brokers: no post is acknowledged while the
    /// queue's broker node is down.
    Classic,
}

impl QueueType {
    /// Returns a warning if this queue type weakens durability.
    pub fn caveat(self) -> Option<&'static str> {
        (self == Self::Classic).then_some(
            "classic queues confirm before they sync, so a power loss of the broker can lose \
             acknowledged items; queue-type quorum prevents that",
        )
    }
}

/// How to reach the broker, and how its objects are named. All nodes of a cluster need the same
/// `prefix` and `queue_type`.
#[derive(Debug, Clone)]
pub struct AmqpOptions {
    /// The broker's addresses, tried in turn.
    pub urls: Vec<AmqpUrl>,
    /// Certificates in PEM that are trusted for `amqps://` in addition to the system's.
    pub authorities: Option<String>,
    /// Reloads the credentials and certificates before each connection.
    pub access: AccessSource,
    /// Prefix of the names of all exchanges and queues.
    pub prefix: String,
    /// The cluster's layout, if these options belong to one of several partitions.
    pub layout: Option<Layout>,
    /// The id of the cluster. Announcements from other clusters are ignored, unless this is `None`.
    pub cluster_id: Option<String>,
    /// The secret of the cluster, with which its nodes sign their announcements.
    pub secret: Option<ClusterSecret>,
    /// The type of the counters' queues.
    pub queue_type: QueueType,
    /// Timeout for connecting to one host.
    pub connect_timeout: Duration,
    /// How long to wait for a confirm before the same batch is published again on a new channel.
    pub confirm_timeout: Duration,
    /// The interval of heartbeats on a connection, in whole seconds.
    pub heartbeat: Duration,
    /// Maximum unacknowledged deliveries. Also caps the size, in MiB, of the batches that wait
    /// for the counter.
    pub prefetch: u16,
    /// How often a coordinator reads the lengths of the queues.
    pub depth_interval: Duration,
    /// The counters that this node knows before any announcement arrives; announced counters are
    /// added later. With several broker addresses, their generation queues show which broker nodes
    /// carry the cluster.
    pub witnesses: Witnesses,
    /// The batches that a counter knows of, but does not hold.
    pub expected: ExpectedBatches,
    /// The interval at which a node announces itself.
    pub presence_interval: Duration,
    /// The origin of a counter's store. Its service ids change as announcements from other counters
    /// arrive, and the store's owner persists the changes.
    pub origin: Option<tokio::sync::watch::Sender<Origin>>,
    /// Called before the history of a restored counter is merged into the cluster.
    pub history_check: Option<HistoryCheck>,
    /// State shared between all partitions of one node.
    pub across_partitions: AcrossPartitions,
    /// Records the errors of the broker's operations.
    pub health: BrokerHealth,
    /// Supervises the tasks of this log.
    pub supervisor: Supervisor,
}

impl AmqpOptions {
    /// The virtual host of the first address.
    pub fn vhost(&self) -> &str {
        self.urls.first().map_or("/", AmqpUrl::vhost)
    }

    /// The number of partitions in the whole cluster. These options cover only one of them.
    pub(crate) fn partitions_of_cluster(&self) -> u16 {
        let layout = self.layout.as_ref();
        layout.map_or(1, |layout| layout.division.partitioning.count())
    }

    /// Returns `url` with freshly loaded credentials, and the freshly loaded certificates.
    pub(crate) fn credentials_now(&self, url: &AmqpUrl) -> (AmqpUrl, Option<String>) {
        let Some(BrokerAccess { urls, authorities }) = self.access.current() else {
            return (url.clone(), self.authorities.clone());
        };
        // A node must be restarted to use other hosts.
        let same = urls.iter().find(|other| other.place() == url.place());
        (same.unwrap_or(url).clone(), authorities)
    }

    /// The default settings for a broker at `urls`.
    pub fn new(urls: Vec<AmqpUrl>) -> Self {
        Self {
            urls,
            authorities: None,
            access: AccessSource::default(),
            prefix: "headcount".to_owned(),
            layout: None,
            cluster_id: None,
            secret: None,
            queue_type: QueueType::Quorum,
            connect_timeout: Duration::from_secs(10),
            confirm_timeout: Duration::from_secs(10),
            heartbeat: Duration::from_secs(10),
            prefetch: 64,
            depth_interval: Duration::from_secs(1),
            witnesses: Witnesses::default(),
            expected: ExpectedBatches::default(),
            presence_interval: Duration::from_secs(1),
            origin: None,
            history_check: None,
            across_partitions: AcrossPartitions::default(),
            health: BrokerHealth::default(),
            supervisor: Supervisor::default(),
        }
    }
}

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

use crate::peers::{AcrossPartitions, Witnesses};
use headcount_auth::ClusterSecret;
use headcount_model::{Origin, Partitioning};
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
    /// The most unacknowledged deliveries of a partition that a counter holds, and the MiB that
    /// they may take while they wait.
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
    /// Asked before the history of a restored counter joins the cluster.
    pub history_check: Option<HistoryCheck>,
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
    pub(crate) fn partitions_of_cluster(&self) -> u16 {
        let layout = self.layout.as_ref();
        layout.map_or(1, |layout| layout.division.partitioning.count())
    }

    /// The URL that leads to the same place as `url` with the present credentials, and the present
    /// certificates.
    pub(crate) fn credentials_now(&self, url: &AmqpUrl) -> (AmqpUrl, Option<String>) {
        let Some(BrokerAccess { urls, authorities }) = self.access.current() else {
            return (url.clone(), self.authorities.clone());
        };
        // A node must be restarted to use other hosts.
        let same = urls.iter().find(|other| other.place() == url.place());
        (same.unwrap_or(url).clone(), authorities)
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
            history_check: None,
            across_partitions: AcrossPartitions::default(),
            health: BrokerHealth::default(),
            supervisor: Supervisor::default(),
        }
    }
}

//! One replica on a counter node, holding one partition or all items.
//!
//! Invariant: a replica acknowledges to the broker only what the store has committed, and stops
//! when the store fails.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::{oneshot, watch};

use crate::config::CounterArgs;
use crate::node::NodeError;
use crate::node::cluster::announcement;
use crate::node::running_counter::{RunningCounter, copy_files, run_counter};
use crate::node::system::{barrier_epochs, new_life};
use headcount_cluster::partitions::{ArrivingStore, OwnReplica, ReplicaState, RestoreGate};
use headcount_cluster::{Connect, CounterNode, CounterSettings, Unadmitted};
use headcount_counter::{CounterControl, CounterError, Handover};
use headcount_data_dir::key_markers::note_heard;
use headcount_data_dir::origins::{is_restored, is_unclaimed, keep_changes, settle_replica};
use headcount_data_dir::partition_dirs::is_data_dir;
use headcount_data_dir::replica_dirs::check_items;
use headcount_data_dir::stores::open_store;
use headcount_http::BackupStore;
use headcount_log_amqp::{AmqpOptions, Announcement, Nodes, Presence, Role};
use headcount_replication::Origin;
use headcount_rpc::{Peer, Replica as _};
use headcount_runtime::clock::now_ms;
use headcount_store::data_dir::ExpectedOwner;
use headcount_store::disk::{DiskReader, DiskStore};
use headcount_store::{Store, StoreReader};

/// The context shared by a node's replicas.
pub(crate) struct Surroundings {
    /// The log of the whole cluster.
    pub amqp: AmqpOptions,
    /// Where the node listens.
    pub url: String,
    pub connect: Connect,
}

/// Records that the cluster has API keys, once a coordinator says so. Otherwise a backup through
/// this counter could be restored as an open service.
async fn note_keys(mut nodes: watch::Receiver<Arc<Nodes>>, data_dir: PathBuf) {
    let heard = nodes.wait_for(|nodes| nodes.values().any(|node| node.announcement.has_keys));
    if heard.await.is_ok()
        && let Err(error) = note_heard(&data_dir)
    {
        tracing::warn!(%error, "the data directory does not record that there are API keys");
    }
}

/// A running replica.
pub(crate) struct Replica {
    pub counter: Arc<dyn Peer>,
    /// Resolves if a discovered node can't run together with this one.
    pub conflicts: Option<oneshot::Receiver<String>>,
    pub backups: BackupStore,
    /// Checks whether others have everything that this counter has.
    pub handover: Handover<DiskReader>,
    pub dir: PathBuf,
    /// Reads the replica's store.
    pub reader: DiskReader,
    /// The service and partition that the store belongs to.
    pub origin: watch::Receiver<Origin>,
    control: CounterControl,
    task: RunningCounter,
    pub presence: Presence,
}

impl Replica {
    /// Starts a replica's counter. `gate` decides whether to admit a restored store.
    pub(crate) fn start(
        config: &CounterArgs,
        own: &OwnReplica<'_>,
        store: DiskStore,
        gate: &Arc<RestoreGate>,
        surroundings: &Surroundings,
    ) -> Result<Self, NodeError> {
        let reader = store.reader();
        let url = surroundings.url.clone();
        let life = new_life()?;
        let name = own.name.to_string();
        let announced = Announcement {
            shares_requests: own.part.is_one_of_several(),
            ..announcement(&config.cluster, url, life, Role::Counter, name)
        };
        let (learned, origin) = watch::channel(settle_replica(&own.dir, &reader)?);
        let keeping = keep_changes(reader.clone(), origin.clone());
        // A store that was admitted has a generation.
        let restored = origin.borrow().restored;
        let arriving = restored.filter(|_| reader.generation().is_none());
        let judged = arriving.filter(|_| !adopts(config, own));
        let history_check = judged.map(|restored| {
            gate.add(ArrivingStore {
                name: own.name.clone(),
                part: own.part.number(),
                taken_at_ms: restored.taken_at_ms,
                committed: reader.committed().clone(),
            })
        });
        let amqp = AmqpOptions {
            origin: Some(learned),
            history_check,
            ..own.amqp(&surroundings.amqp)
        };
        let node = CounterNode::start(CounterSettings {
            amqp,
            name: own.name.clone(),
            store,
            adopt: adopts(config, own),
            own: announced,
            barrier_epochs: barrier_epochs()?,
            connect: Arc::clone(&surroundings.connect),
        });
        let backups = BackupStore {
            counter: node.counter.name().to_owned(),
            is_part: own.part.is_one_of_several(),
            source: Arc::new(node.backups(copy_files(reader.clone()))),
            changes: None,
        };
        let data_dir = config.store.dir.data_dir.clone();
        let noting = note_keys(node.presence.nodes(), data_dir);
        let keeping = async { tokio::join!(keeping, noting).0 };
        Ok(Self {
            counter: match arriving {
                Some(_) => Arc::new(Unadmitted::new(node.counter.clone(), reader.clone())),
                None => Arc::new(node.counter.clone()),
            },
            backups,
            dir: own.dir.clone(),
            reader,
            origin,
            handover: node.handover(),
            control: node.control,
            task: run_counter(&surroundings.amqp.supervisor, node.task, 0, keeping),
            conflicts: Some(node.conflicts),
            presence: node.presence,
        })
    }

    /// Stops the counter and closes its store.
    pub(crate) async fn stop(self) -> Result<(), CounterError> {
        // Fails if the counter has already ended.
        let _ = self.control.stop().await;
        self.task.end().await
    }

    /// Like [`Self::stop`], but the node keeps running.
    pub(crate) async fn stop_alone(self) -> Result<(), CounterError> {
        self.task.may_end();
        self.stop().await
    }
}

/// Whether `adopt` applies to a replica. A replica added after startup adopts only if restored.
pub(crate) fn adopts(config: &CounterArgs, own: &OwnReplica<'_>) -> bool {
    let is_first = || own.since <= config.division.counters().changes().len();
    config.adopt && (is_first() || is_restored(&own.dir))
}

/// Opens a replica's store. The memory budget is divided by `stores`.
pub(crate) fn open_own_store(
    config: &CounterArgs,
    own: &OwnReplica<'_>,
    stores: usize,
) -> Result<DiskStore, NodeError> {
    let adopt = adopts(config, own) || is_unclaimed(&own.dir);
    if own.state == ReplicaState::Former && adopt {
        return Err(NodeError::Setting {
            key: "data-dir",
            detail: format!(
                "{} is of a partition that has moved to others: restore it there",
                own.dir.display()
            ),
        });
    }
    // The counter may have history for only some of its partitions.
    let has_history = !own.part.is_one_of_several() || is_data_dir(&own.dir);
    let owner = ExpectedOwner {
        cluster: None,
        counter: own.name.to_string(),
        adopt: adopt && has_history,
        now_ms: now_ms(),
    };
    let (store, _) = open_store(&own.dir, config.store.memory_mb / stores, &owner)?;
    if let Some(partition) = own.part.partition() {
        check_items(&store, partition, own.part.partitioning())?;
    }
    Ok(store)
}

//! All replicas of a counter node, and how they follow changes of the cluster's counters.
//!
//! Invariant: after a change, the node runs what it would run after a restart with the new
//! settings. A replica that stays is not interrupted.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::replica::{Replica, Surroundings, adopts, open_own_store};
use crate::config::{CounterArgs, DivisionArgs};
use crate::node::NodeError;
use crate::node::backup::plan_of;
use crate::node::reload::scheme_watch::Changes;
use headcount_cluster::partitions::{
    ClusterPart, FormerReplica, OwnReplica, Parts, ReplicaState, RestoreGate, Retirements,
    partitions,
};
use headcount_counter::CounterError;
use headcount_data_dir::key_markers::has_keys;
use headcount_data_dir::partition_dirs::is_used;
use headcount_data_dir::replica_dirs::own_replicas;
use headcount_data_dir::{consistency, origins, stored_scheme};
use headcount_http::{BackupStores, ServedCounters};
use headcount_replication::CounterName;
use headcount_rpc::messages::BackupPlan;
use headcount_store::disk::{DiskStore, discard};

/// Pause after a new replica did not start.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The replicas of a node.
pub(crate) struct Replicas<'c> {
    config: &'c CounterArgs,
    surroundings: Surroundings,
    /// The partitions under the current settings.
    parts: watch::Sender<Parts>,
    present: Vec<Replica>,
    gate: Arc<RestoreGate>,
    former: Retirements<Replica>,
    /// The number of stores when the memory budget was last divided.
    sharing: usize,
    conflicts: FuturesUnordered<oneshot::Receiver<String>>,
    pub served: ServedCounters,
    pub backups: BackupStores,
}

/// The number of stores of these replicas, which share the memory.
pub(crate) fn stores_of(own: &[OwnReplica<'_>]) -> usize {
    own.iter()
        .filter(|own| own.state != ReplicaState::Ended)
        .count()
}

impl<'c> Replicas<'c> {
    /// A node without replicas.
    pub(crate) fn new(config: &'c CounterArgs, surroundings: Surroundings) -> Self {
        let parts = watch::Sender::new(Parts::default());
        let amqp = surroundings.amqp.clone();
        let connect = Arc::clone(&surroundings.connect);
        Self {
            config,
            gate: RestoreGate::new(amqp, parts.subscribe(), connect),
            surroundings,
            parts,
            present: Vec::new(),
            former: Retirements::default(),
            sharing: 0,
            conflicts: FuturesUnordered::new(),
            served: ServedCounters::default(),
            backups: BackupStores::default(),
        }
    }

    /// Starts a replica for each partition that this node holds, or is still handing over. Returns
    /// whether the node has any replicas.
    pub(crate) fn start(&mut self, division: &DivisionArgs) -> Result<bool, NodeError> {
        let config = self.config;
        let parts = partitions(&division.whole(), &config.cluster.broker.prefix);
        let own = own_replicas(&parts, &config.name.name, &config.store.dir.data_dir)?;
        let pieces = consistency::pieces(&config.store.dir.data_dir);
        consistency::check(&pieces, config.adopt).map_err(consistency::as_setting)?;
        let adopted = own.iter().filter(|own| adopts(config, own));
        origins::adopt(&Vec::from_iter(adopted.map(|own| own.dir.clone())))?;
        let stores = stores_of(&own);
        let has_any = !own.is_empty();
        // Start even on a full disk, so that other counters can take over the partitions.
        match self.keep_division(&parts) {
            Err(error) if is_used(&config.store.dir.data_dir) => {
                tracing::warn!(%error, "the settings of the cluster were not kept");
            }
            kept => kept?,
        }
        // Open all stores before announcing any replica, or peers would query a node that may still
        // fail to start.
        let mut opened = Vec::new();
        for own in own {
            let store = match own.state {
                ReplicaState::Ended => None,
                ReplicaState::Present | ReplicaState::Former => {
                    Some(open_own_store(config, &own, stores)?)
                }
            };
            opened.push((own, store));
        }
        self.parts.send_replace(Arc::clone(&parts));
        for (own, store) in opened {
            match store {
                Some(store) => self.run(&own, store)?,
                None => self.former.resume(self.as_former(&own), own.dir),
            }
        }
        self.serve();
        Ok(has_any)
    }

    /// Divides the memory budget by `stores`, and gives each running replica one share.
    fn share_memory(&mut self, stores: usize) {
        if std::mem::replace(&mut self.sharing, stores) != stores {
            for replica in self.present.iter().chain(self.former.running()) {
                let share = self.config.store.memory_mb / stores.max(1);
                replica.reader.limit_memory(share);
            }
        }
    }

    fn keep_division(&self, parts: &Parts) -> Result<(), NodeError> {
        let division = parts.first().and_then(ClusterPart::division);
        division.map_or(Ok(()), |division| {
            Ok(stored_scheme::write(
                &self.config.store.dir.data_dir,
                division,
            )?)
        })
    }

    fn run(&mut self, own: &OwnReplica<'_>, store: DiskStore) -> Result<(), NodeError> {
        let mut replica = Replica::start(self.config, own, store, &self.gate, &self.surroundings)?;
        self.conflicts.extend(replica.conflicts.take());
        self.keep(replica, own);
        Ok(())
    }

    fn keep(&mut self, replica: Replica, own: &OwnReplica<'_>) {
        match own.state {
            ReplicaState::Present => self.present.push(replica),
            ReplicaState::Former | ReplicaState::Ended => {
                self.former.begin(self.as_former(own), replica)
            }
        }
    }

    fn as_former(&self, own: &OwnReplica<'_>) -> FormerReplica {
        let amqp = own.amqp(&self.surroundings.amqp);
        FormerReplica::new(own, amqp, self.parts.subscribe())
    }

    /// Exposes the replicas to requests. Retiring replicas are not backed up: a backup would keep
    /// their files open after retirement, and the successors have the data.
    fn serve(&self) {
        let present = self.present.iter();
        let counters = present.clone().map(|replica| Arc::clone(&replica.counter));
        let former = self
            .former
            .running()
            .map(|replica| Arc::clone(&replica.counter));
        self.served.set(counters.collect(), &Vec::from_iter(former));
        let origins = present
            .clone()
            .map(|replica| (replica.backups.counter.clone(), replica.origin.clone()));
        let origins = Vec::from_iter(origins);
        let parts = Arc::clone(&self.parts.borrow());
        let data_dir = self.config.store.dir.data_dir.clone();
        self.backups.describe(move || {
            let now = origins
                .iter()
                .map(|(name, origin)| (name.clone(), origin.borrow().clone()));
            let division = parts.first().and_then(ClusterPart::division);
            BackupPlan {
                needs_keys: has_keys(&data_dir),
                ..plan_of(&Vec::from_iter(now), division)
            }
        });
        self.backups
            .set(present.map(|replica| replica.backups.clone()).collect());
    }

    /// Follows changes of the counters, and ends replicas that nobody needs any more. Returns only
    /// if the node must stop.
    pub(crate) async fn follow(&mut self, mut changes: Changes) -> NodeError {
        let mut retry_at = None;
        loop {
            let retry = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now));
            tokio::select! {
                Some(Ok(why)) = self.conflicts.next() => return NodeError::Conflict(why),
                stepped = self.former.step() => match stepped {
                    Ok(()) => {
                        self.share_memory(self.present.len() + self.former.running().count());
                        continue;
                    }
                    Err(error) => return error,
                },
                name = self.gate.next_redundant() => {
                    if let Err(error) = self.discard(&name).await {
                        return error;
                    }
                }
                division = changes.next() => {
                    let prefix = &self.config.cluster.broker.prefix;
                    self.parts.send_replace(partitions(&division.whole(), prefix));
                }
                () = retry, if retry_at.is_some() => {}
            }
            // One replica's failure to start must not stop the others.
            retry_at = self.adjust().err().map(|error| {
                tracing::error!(%error, "a replica was not started; retrying");
                Instant::now() + RETRY_PAUSE
            });
            self.serve();
        }
    }

    /// Stops a restored replica and empties its store. [`Self::adjust`] starts it again, and it
    /// copies a peer. Merging the store instead could bring back what a reopening has removed.
    async fn discard(&mut self, name: &CounterName) -> Result<(), NodeError> {
        let is_named = |replica: &Replica| replica.counter.name() == name.as_str();
        let Some(at) = self.present.iter().position(is_named) else {
            return Ok(());
        };
        tracing::info!(
            counter = %name,
            "a complete peer has all batches of the backup: the restored store is discarded, and \
             the peer is copied"
        );
        let replica = self.present.remove(at);
        let dir = replica.dir.clone();
        replica.stop_alone().await?;
        Ok(discard(&dir)?)
    }

    /// Starts newly assigned replicas, and retires the replicas whose partitions move away.
    fn adjust(&mut self) -> Result<(), NodeError> {
        let (parts, config) = (Arc::clone(&self.parts.borrow()), self.config);
        let own = own_replicas(&parts, &config.name.name, &config.store.dir.data_dir)?;
        // Persist first: without a configured counter list, the node could not restart after an
        // unrecorded change.
        match self.keep_division(&parts) {
            Err(error) if config.division.has_counters() => {
                tracing::warn!(%error, "the settings of the cluster were not kept");
            }
            kept => kept?,
        }
        let stores = stores_of(&own);
        let mut new = Vec::new();
        for own in own {
            let is_own = |replica: &Replica| replica.counter.name() == own.name.as_str();
            match (own.state, self.present.iter().position(is_own)) {
                (ReplicaState::Present, None) => new.push(own),
                (ReplicaState::Former, Some(at)) => {
                    let replica = self.present.remove(at);
                    self.keep(replica, &own);
                }
                _ => {}
            }
        }
        self.share_memory(stores);
        new.iter().try_for_each(|own| {
            let store = open_own_store(config, own, stores)?;
            self.run(own, store)
        })
    }

    /// Stops all counters and closes their stores.
    pub(crate) async fn stop(self) -> Result<(), CounterError> {
        let running = self.present.into_iter().chain(self.former.into_running());
        let stopped = join_all(running.map(Replica::stop)).await;
        stopped.into_iter().collect()
    }
}

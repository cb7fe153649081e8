//! The partitions of a cluster: who holds each, and what its nodes are called.
//!
//! Invariant: each partition is a cluster of its own. No object on the broker, no counter, no epoch
//! and no directory belongs to two of them, nor to two numbers of partitions.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::NodeError;
use super::partition_dirs::{another_dir, dir_name, place, refuse_part, refuse_undivided};
use crate::config::DivisionArgs;
use headcount_coordinator::CoordinatorOptions;
use headcount_log_amqp::{AmqpOptions, Layout, NamedCounters, PlacedReplica, SMALL_FRAME_BYTES};
use headcount_model::{CounterName, Division, Epoch, Holders, Partition, Partitioning};
use headcount_store::{Store, StoreReader};

/// Number of groups of items that are checked when a store is opened.
const GROUPS_CHECKED: usize = 1_000;

/// One partition of a cluster.
pub(super) struct ClusterPart {
    /// `None` if there is only one: nothing is called after it.
    partition: Option<Partition>,
    layout: Layout,
    holders: Holders,
}

/// The partitions of a cluster, in order.
pub(super) type Parts = Arc<[ClusterPart]>;

/// The partitions of the cluster with this prefix.
pub(super) fn partitions(division: &DivisionArgs, prefix: &str) -> Parts {
    let history = division.counters();
    let partitioning = division.partitioning();
    let holders: Vec<(Option<Partition>, Holders)> = match partitioning.only() {
        Some(_) => {
            let present = history.present().into_iter().map(|counter| (counter, 0));
            let holders = Holders {
                present: present.collect(),
                ..Holders::default()
            };
            vec![(None, holders)]
        }
        None => partitioning
            .all()
            .map(Some)
            .zip(division.whole().holders())
            .collect(),
    };
    let replicas = holders.iter().flat_map(|(partition, holders)| {
        let prefix = prefix_of(prefix, *partition, partitioning);
        let present = holders.present.iter();
        present.map(move |(counter, since)| PlacedReplica {
            prefix: prefix.clone(),
            name: replica_name(counter, *partition, *since),
            since: *since,
        })
    });
    let layout = Layout {
        prefix: prefix.to_owned(),
        division: division.whole(),
        replicas_now: replicas.collect(),
    };
    let part = |(partition, holders)| ClusterPart {
        partition,
        layout: layout.clone(),
        holders,
    };
    holders.into_iter().map(part).collect()
}

/// The name and the directory of the replica that `counter` has of a partition since a change.
#[must_use]
pub fn replica_names(
    counter: &CounterName,
    (partition, since): (Partition, usize),
    partitioning: Partitioning,
) -> [String; 2] {
    [
        replica_name(counter, Some(partition), since).to_string(),
        dir_name((partition, since), partitioning),
    ]
}

/// The prefix of a partition's objects on the broker.
fn prefix_of(prefix: &str, partition: Option<Partition>, partitioning: Partitioning) -> String {
    match partition {
        None => prefix.to_owned(),
        Some(partition) => format!("{prefix}.{}", place(partition, partitioning)),
    }
}

/// What a counter is called in a partition that it holds since a change.
fn replica_name(counter: &CounterName, partition: Option<Partition>, since: usize) -> CounterName {
    let replica = partition.and_then(|it| counter.in_partition(it, since));
    // The length of names was checked with the settings.
    replica.unwrap_or_else(|| counter.clone())
}

/// The limits of each partition's coordinator: together they have those of the settings.
pub(super) fn options_of_each(
    options: CoordinatorOptions,
    partitioning: Partitioning,
) -> CoordinatorOptions {
    let mut options = options;
    let waiting_bytes_max = &mut options.admission.waiting_bytes_max;
    *waiting_bytes_max = waiting_bytes_max.div_ceil(usize::from(partitioning.count()));
    options
}

impl ClusterPart {
    /// The names of its counters.
    pub(super) fn counters(&self) -> Vec<CounterName> {
        let present = self.holders.present.iter();
        present
            .map(|(counter, since)| self.replica(counter, *since))
            .collect()
    }

    /// The names of the counters that held it before.
    pub(super) fn former(&self) -> Vec<CounterName> {
        let former = self.holders.former.iter();
        former
            .map(|(counter, since)| self.replica(counter, *since))
            .collect()
    }

    fn partitioning(&self) -> Partitioning {
        self.layout.division.partitioning
    }

    /// How the whole cluster is divided.
    pub(super) fn division(&self) -> &Division {
        &self.layout.division
    }

    /// Whether the cluster has other partitions.
    pub(super) fn is_one_of_several(&self) -> bool {
        self.partition.is_some()
    }

    /// The layout that the broker keeps; none if there is one partition.
    fn layout(&self) -> Option<Layout> {
        self.partition.map(|_| self.layout.clone())
    }

    /// What a coordinator has to know about its counters.
    pub(super) fn named(&self) -> NamedCounters {
        NamedCounters {
            counters: self.counters(),
            former: self.former(),
            layout: self.layout(),
        }
    }

    /// The names of the replicas that a counter had of it.
    pub(super) fn former_of(&self, counter: &CounterName) -> Vec<CounterName> {
        let former = self.holders.former.iter().filter(|(of, _)| of == counter);
        former
            .map(|(_, since)| self.replica(counter, *since))
            .collect()
    }

    /// Its place among the [`Parts`].
    pub(super) fn number(&self) -> usize {
        self.partition.map_or(0, |partition| partition.0.into())
    }

    /// Whether one of its counters holds it since that change or longer.
    pub(super) fn is_held_since(&self, change: usize) -> bool {
        self.holders.present.values().any(|since| *since <= change)
    }

    fn replica(&self, counter: &CounterName, since: usize) -> CounterName {
        replica_name(counter, self.partition, since)
    }

    /// What a counter runs of it: its present replica, and former ones that it still has.
    fn replicas_of(&self, counter: &CounterName, data_dir: &Path) -> Vec<OwnReplica<'_>> {
        let replica = |since, tenure| OwnReplica {
            part: self,
            name: self.replica(counter, since),
            since,
            dir: self.dir(data_dir, since),
            tenure,
        };
        let present = match (self.partition, self.holders.present.get(counter)) {
            (None, _) => Some(replica(0, Tenure::Present)),
            (_, since) => since.map(|since| replica(*since, Tenure::Present)),
        };
        let former = self.holders.former.iter();
        let former = former.filter(|(name, _)| name == counter);
        let former = former.filter_map(|(_, since)| {
            let former = replica(*since, Tenure::Former);
            let ended = OwnReplica {
                dir: ended_dir(&former.dir),
                ..replica(*since, Tenure::Ended)
            };
            let is_there = former.dir.exists();
            is_there
                .then_some(former)
                .or_else(|| ended.dir.exists().then_some(ended))
        });
        present.into_iter().chain(former).collect()
    }

    /// Its log, for a node that knows of these `counters`. `amqp` is that of the whole cluster.
    pub(super) fn amqp(&self, amqp: &AmqpOptions, counters: Vec<CounterName>) -> AmqpOptions {
        let amqp = AmqpOptions {
            witnesses: counters.into(),
            ..amqp.clone()
        };
        AmqpOptions {
            prefix: prefix_of(&amqp.prefix, self.partition, self.partitioning()),
            frame_bytes_max: self.partition.map(|_| SMALL_FRAME_BYTES),
            layout: self.layout(),
            ..amqp
        }
    }

    /// The epoch of a coordinator's batches in it.
    pub(super) fn epoch(&self, epoch: Epoch) -> Epoch {
        epoch.in_partition(self.partition.unwrap_or(Partition(0)))
    }

    /// The limits of a coordinator for it.
    pub(super) fn options(&self, options: CoordinatorOptions) -> CoordinatorOptions {
        options_of_each(options, self.partitioning())
    }

    /// Where a counter keeps the replica that it has since a change.
    fn dir(&self, data_dir: &Path, since: usize) -> PathBuf {
        match self.partition {
            None => data_dir.to_owned(),
            Some(partition) => data_dir.join(dir_name((partition, since), self.partitioning())),
        }
    }

    /// Checks that the items of a store belong to it.
    pub(super) fn check(&self, store: &impl Store) -> Result<(), NodeError> {
        match self.partition {
            None => Ok(()),
            Some(partition) => check_items(store, partition, self.partitioning()),
        }
    }
}

/// Checks that the items of a store belong to a partition. They do not if a backup of another
/// partition was restored there, and then would count twice. A look at some of them shows it.
pub(super) fn check_items(
    store: &impl Store,
    partition: Partition,
    partitioning: Partitioning,
) -> Result<(), NodeError> {
    for group in store.reader().snapshot()?.items.take(GROUPS_CHECKED) {
        let group = group?;
        let of_tenant = partitioning.of_tenant(group.tenant.as_str());
        let mut hashes = group.hashes.iter();
        if hashes.any(|hash| of_tenant.of(hash) != partition) {
            return Err(NodeError::Setting {
                key: "data-dir",
                detail: format!(
                    "its directory {} has items of another partition: restore the backup of a \
                     replica of partition {partition} there, or start with an empty one",
                    place(partition, partitioning)
                ),
            });
        }
    }
    Ok(())
}

/// What a replica's directory is called from when it has ended until it is deleted.
pub(super) fn ended_dir(dir: &Path) -> PathBuf {
    dir.with_extension("ended")
}

/// How a counter holds a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tenure {
    /// It holds the partition.
    Present,
    /// The partition has moved to others, which may need this replica.
    Former,
    /// Nobody needs it any more. Its queue and its data may remain.
    Ended,
}

/// A replica of a partition that this node has.
pub(super) struct OwnReplica<'p> {
    pub part: &'p ClusterPart,
    /// Its name as a counter.
    pub name: CounterName,
    /// The number of the change since which the counter has it.
    pub since: usize,
    pub dir: PathBuf,
    pub tenure: Tenure,
}

impl OwnReplica<'_> {
    /// Its log. `amqp` is that of the whole cluster.
    pub(super) fn amqp(&self, amqp: &AmqpOptions) -> AmqpOptions {
        let mut witnesses = vec![self.name.clone()];
        witnesses.extend(self.part.counters());
        witnesses.extend(self.part.former());
        self.part.amqp(amqp, witnesses)
    }
}

/// The replicas that a counter has, the present ones first.
///
/// # Errors
/// Its data directory has items that it never held by these settings: they would be missing or
/// count twice.
pub(super) fn own_replicas<'p>(
    parts: &'p [ClusterPart],
    counter: &CounterName,
    data_dir: &Path,
) -> Result<Vec<OwnReplica<'p>>, NodeError> {
    match parts.len() {
        1 => refuse_part(data_dir)?,
        _ => refuse_undivided(data_dir)?,
    }
    let replicas = parts.iter();
    let replicas = replicas.flat_map(|part| part.replicas_of(counter, data_dir));
    let mut replicas: Vec<OwnReplica<'_>> = replicas.collect();
    replicas.sort_by_key(|replica| replica.tenure);
    let is_known = |path: &Path| replicas.iter().any(|replica| replica.dir == path);
    match another_dir(data_dir, is_known) {
        None => Ok(replicas),
        Some(other) => Err(NodeError::Setting {
            key: "partitions",
            detail: format!(
                "by these settings, this counter never held {}: set partitions, replicas and \
                 counters as before, or move the directory away if its cluster was given up; \
                 headcount restore --name {counter} makes a directory with only its partitions",
                other.display()
            ),
        }),
    }
}

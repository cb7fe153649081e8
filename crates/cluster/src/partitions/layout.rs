//! Maps a cluster's partitions to counters, replica names, directories and broker prefixes.
//!
//! Invariant: each partition is an independent cluster. No broker object, counter, epoch or
//! directory is shared between partitions, or between layouts with different partition counts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use headcount_coordinator::CoordinatorOptions;
use headcount_log_amqp::{AmqpOptions, Layout, NamedCounters, PlacedReplica};
use headcount_model::{Partition, Partitioning};
use headcount_replication::{CounterName, Division, Epoch, Holders};

/// One partition of a cluster.
pub struct ClusterPart {
    /// The partition and the layout stored on the broker. `None` in a single-partition cluster,
    /// where names have no partition suffix.
    placed: Option<(Partition, Layout)>,
    holders: Holders,
}

/// The partitions of a cluster, in order.
pub type Parts = Arc<[ClusterPart]>;

/// The partitions of the cluster with this prefix.
pub fn partitions(division: &Division, prefix: &str) -> Parts {
    let partitioning = division.partitioning;
    if partitioning.only().is_some() {
        let present = division.counters.present().into_iter();
        return Arc::new([ClusterPart::undivided(Holders {
            present: present.map(|counter| (counter, 0)).collect(),
            ..Holders::default()
        })]);
    }
    let holders: Vec<_> = partitioning.all().zip(division.holders()).collect();
    assert_eq!(
        holders.len(),
        usize::from(partitioning.count()),
        "every partition must be placed"
    );
    let replicas = holders.iter().flat_map(|(partition, holders)| {
        let present = holders.present.iter();
        present.map(move |(counter, since)| PlacedReplica {
            prefix: prefix_of(prefix, Some(*partition), partitioning),
            name: replica_name(counter, Some(*partition), *since),
            since: *since,
        })
    });
    let layout = Layout {
        prefix: prefix.to_owned(),
        division: division.clone(),
        replicas_now: replicas.collect(),
    };
    let part = |(partition, holders)| ClusterPart {
        placed: Some((partition, layout.clone())),
        holders,
    };
    holders.into_iter().map(part).collect()
}

/// The label in the names of a partition's directories and broker objects, such as `p3of8`.
pub fn place(partition: Partition, partitioning: Partitioning) -> String {
    format!("p{partition}of{}", partitioning.count())
}

/// The directory name of a replica that was assigned by membership change number `since`.
pub(crate) fn dir_name(
    (partition, since): (Partition, usize),
    partitioning: Partitioning,
) -> String {
    let place = place(partition, partitioning);
    match since {
        0 => place,
        _ => format!("{place}-{since}"),
    }
}

/// The replica name and directory name for a partition assigned to `counter` by change `since`.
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

/// The replica name for a partition assigned to `counter` by membership change `since`.
fn replica_name(counter: &CounterName, partition: Option<Partition>, since: usize) -> CounterName {
    let replica = partition.and_then(|partition| counter.in_partition(partition, since));
    // The length of names was checked with the settings.
    replica.unwrap_or_else(|| counter.clone())
}

/// The limits of each partition's coordinator. The configured admission budget is split evenly.
pub fn options_of_each(
    options: CoordinatorOptions,
    partitioning: Partitioning,
) -> CoordinatorOptions {
    let mut options = options;
    let waiting_bytes_max = &mut options.admission.waiting_bytes_max;
    *waiting_bytes_max = waiting_bytes_max.div_ceil(usize::from(partitioning.count()));
    options
}

impl ClusterPart {
    /// The only partition of a cluster.
    pub fn undivided(holders: Holders) -> Self {
        let placed = None;
        Self { placed, holders }
    }

    /// The names of the partition's current replicas.
    pub fn counters(&self) -> Vec<CounterName> {
        let present = self.holders.present.iter();
        present
            .map(|(counter, since)| self.replica(counter, *since))
            .collect()
    }

    /// The names of the partition's former replicas.
    pub fn former(&self) -> Vec<CounterName> {
        let former = self.holders.former.iter();
        former
            .map(|(counter, since)| self.replica(counter, *since))
            .collect()
    }

    /// The partition; `None` in a single-partition cluster.
    pub fn partition(&self) -> Option<Partition> {
        self.placed.as_ref().map(|(partition, _)| *partition)
    }

    /// The number of partitions of the cluster.
    pub fn partitioning(&self) -> Partitioning {
        self.division()
            .map_or(Partitioning::SINGLE, |division| division.partitioning)
    }

    /// How the whole cluster is divided; `None` if there is one partition.
    pub fn division(&self) -> Option<&Division> {
        self.placed.as_ref().map(|(_, layout)| &layout.division)
    }

    /// Whether the cluster has other partitions.
    pub fn is_one_of_several(&self) -> bool {
        self.partition().is_some()
    }

    /// The layout that the broker keeps; none if there is one partition.
    fn layout(&self) -> Option<Layout> {
        self.placed.as_ref().map(|(_, layout)| layout.clone())
    }

    /// The current replicas, former replicas and layout, as a coordinator's log needs them.
    pub fn named(&self) -> NamedCounters {
        NamedCounters {
            counters: self.counters(),
            former: self.former(),
            layout: self.layout(),
        }
    }

    /// The names of `counter`'s former replicas of this partition.
    pub(super) fn former_of(&self, counter: &CounterName) -> Vec<CounterName> {
        let former = self.holders.former.iter().filter(|(of, _)| of == counter);
        former
            .map(|(_, since)| self.replica(counter, *since))
            .collect()
    }

    /// The partition's index in [`Parts`].
    pub fn number(&self) -> usize {
        self.partition().map_or(0, |partition| partition.0.into())
    }

    fn replica(&self, counter: &CounterName, since: usize) -> CounterName {
        replica_name(counter, self.partition(), since)
    }

    /// The replicas of this partition on `counter`: the current replica, and former replicas whose
    /// directories still exist.
    pub fn replicas_of(
        &self,
        counter: &CounterName,
        data_dir: &Path,
        exists: impl Fn(&Path) -> bool,
    ) -> Vec<OwnReplica<'_>> {
        let replica = |since, state| OwnReplica {
            part: self,
            name: self.replica(counter, since),
            since,
            dir: self.dir(data_dir, since),
            state,
        };
        let present = match (self.partition(), self.holders.present.get(counter)) {
            (None, _) => Some(replica(0, ReplicaState::Present)),
            (_, since) => since.map(|since| replica(*since, ReplicaState::Present)),
        };
        let former = self.holders.former.iter();
        let former = former.filter(|(name, _)| name == counter);
        let former = former.filter_map(|(_, since)| {
            let former = replica(*since, ReplicaState::Former);
            let ended = OwnReplica {
                dir: ended_dir(&former.dir),
                ..replica(*since, ReplicaState::Ended)
            };
            let is_there = exists(&former.dir);
            is_there
                .then_some(former)
                .or_else(|| exists(&ended.dir).then_some(ended))
        });
        present.into_iter().chain(former).collect()
    }

    /// Derives the partition's broker options from the cluster-wide `amqp`, with `counters` as
    /// witnesses.
    pub fn amqp(&self, amqp: &AmqpOptions, counters: Vec<CounterName>) -> AmqpOptions {
        let amqp = AmqpOptions {
            witnesses: counters.into(),
            ..amqp.clone()
        };
        AmqpOptions {
            prefix: prefix_of(&amqp.prefix, self.partition(), self.partitioning()),
            layout: self.layout(),
            ..amqp
        }
    }

    /// The partition's broker options, with the current and former replicas as witnesses.
    pub(super) fn amqp_of_all(&self, amqp: &AmqpOptions) -> AmqpOptions {
        self.amqp(amqp, [self.counters(), self.former()].concat())
    }

    /// The epoch of a coordinator's batches in this partition.
    pub fn epoch(&self, epoch: Epoch) -> Epoch {
        epoch.in_partition(self.partition().unwrap_or(Partition(0)))
    }

    /// The limits of this partition's coordinator.
    pub fn options(&self, options: CoordinatorOptions) -> CoordinatorOptions {
        options_of_each(options, self.partitioning())
    }

    /// The directory of the replica that was assigned by membership change `since`.
    fn dir(&self, data_dir: &Path, since: usize) -> PathBuf {
        match self.partition() {
            None => data_dir.to_owned(),
            Some(partition) => data_dir.join(dir_name((partition, since), self.partitioning())),
        }
    }
}

/// The path of a retired replica's directory until its deletion.
pub fn ended_dir(dir: &Path) -> PathBuf {
    dir.with_extension("ended")
}

/// A replica's stage in its life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaState {
    /// The partition is currently assigned to this replica.
    Present,
    /// The partition has moved to other counters, which may still need this replica.
    Former,
    /// The replica is retired. Its queue and data may still await deletion.
    Ended,
}

/// A replica of a partition that this node has.
pub struct OwnReplica<'p> {
    /// The replica's partition.
    pub part: &'p ClusterPart,
    /// The counter name under which the replica runs.
    pub name: CounterName,
    /// The number of the membership change that assigned the replica.
    pub since: usize,
    /// The replica's data directory.
    pub dir: PathBuf,
    /// Whether the replica is current, former or retired.
    pub state: ReplicaState,
}

impl OwnReplica<'_> {
    /// Derives the replica's broker options from the cluster-wide `amqp`.
    pub fn amqp(&self, amqp: &AmqpOptions) -> AmqpOptions {
        let mut witnesses = vec![self.name.clone()];
        witnesses.extend(self.part.counters());
        witnesses.extend(self.part.former());
        self.part.amqp(amqp, witnesses)
    }
}

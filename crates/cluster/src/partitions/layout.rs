//! The partitions of a cluster: who holds each, and what its nodes are called.
//!
//! Invariant: each partition is a cluster of its own. No object on the broker, no counter, no epoch
//! and no directory belongs to two of them, nor to two numbers of partitions.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use headcount_coordinator::CoordinatorOptions;
use headcount_log_amqp::{AmqpOptions, Layout, NamedCounters, PlacedReplica, SMALL_FRAME_BYTES};
use headcount_model::{CounterName, Division, Epoch, Holders, Partition, Partitioning};

/// One partition of a cluster.
pub struct ClusterPart {
    /// Which one it is, and the layout that the broker keeps. `None` if there is only one: nothing
    /// is called after it.
    placed: Option<(Partition, Layout)>,
    holders: Holders,
}

/// The partitions of a cluster, in order.
pub type Parts = Arc<[ClusterPart]>;

/// The partitions of the cluster with this prefix.
#[must_use]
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

/// What belongs to a partition is called after it: `p3of8`.
#[must_use]
pub fn place(partition: Partition, partitioning: Partitioning) -> String {
    format!("p{partition}of{}", partitioning.count())
}

/// What the directory of a replica is called that a counter has since a change.
#[must_use]
pub fn dir_name((partition, since): (Partition, usize), partitioning: Partitioning) -> String {
    let place = place(partition, partitioning);
    match since {
        0 => place,
        _ => format!("{place}-{since}"),
    }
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
    let replica = partition.and_then(|partition| counter.in_partition(partition, since));
    // The length of names was checked with the settings.
    replica.unwrap_or_else(|| counter.clone())
}

/// The limits of each partition's coordinator: together they have those of the settings.
#[must_use]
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
    #[must_use]
    pub fn undivided(holders: Holders) -> Self {
        let placed = None;
        Self { placed, holders }
    }

    /// The names of its counters.
    #[must_use]
    pub fn counters(&self) -> Vec<CounterName> {
        let present = self.holders.present.iter();
        present
            .map(|(counter, since)| self.replica(counter, *since))
            .collect()
    }

    /// The names of the counters that held it before.
    #[must_use]
    pub fn former(&self) -> Vec<CounterName> {
        let former = self.holders.former.iter();
        former
            .map(|(counter, since)| self.replica(counter, *since))
            .collect()
    }

    /// Which partition it is; `None` if there is only one.
    #[must_use]
    pub fn partition(&self) -> Option<Partition> {
        self.placed.as_ref().map(|(partition, _)| *partition)
    }

    /// The number of partitions of the cluster.
    #[must_use]
    pub fn partitioning(&self) -> Partitioning {
        self.division()
            .map_or(Partitioning::SINGLE, |division| division.partitioning)
    }

    /// How the whole cluster is divided; `None` if there is one partition.
    #[must_use]
    pub fn division(&self) -> Option<&Division> {
        self.placed.as_ref().map(|(_, layout)| &layout.division)
    }

    /// Whether the cluster has other partitions.
    #[must_use]
    pub fn is_one_of_several(&self) -> bool {
        self.partition().is_some()
    }

    /// The layout that the broker keeps; none if there is one partition.
    fn layout(&self) -> Option<Layout> {
        self.placed.as_ref().map(|(_, layout)| layout.clone())
    }

    /// What a coordinator has to know about its counters.
    #[must_use]
    pub fn named(&self) -> NamedCounters {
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
    #[must_use]
    pub fn number(&self) -> usize {
        self.partition().map_or(0, |partition| partition.0.into())
    }

    fn replica(&self, counter: &CounterName, since: usize) -> CounterName {
        replica_name(counter, self.partition(), since)
    }

    /// What a counter runs of it: its present replica, and former ones that it still has, as
    /// their directories show.
    #[must_use]
    pub fn replicas_of(
        &self,
        counter: &CounterName,
        data_dir: &Path,
        exists: impl Fn(&Path) -> bool,
    ) -> Vec<OwnReplica<'_>> {
        let replica = |since, tenure| OwnReplica {
            part: self,
            name: self.replica(counter, since),
            since,
            dir: self.dir(data_dir, since),
            tenure,
        };
        let present = match (self.partition(), self.holders.present.get(counter)) {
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
            let is_there = exists(&former.dir);
            is_there
                .then_some(former)
                .or_else(|| exists(&ended.dir).then_some(ended))
        });
        present.into_iter().chain(former).collect()
    }

    /// Its log, for a node that knows of these `counters`. `amqp` is that of the whole cluster.
    #[must_use]
    pub fn amqp(&self, amqp: &AmqpOptions, counters: Vec<CounterName>) -> AmqpOptions {
        let amqp = AmqpOptions {
            witnesses: counters.into(),
            ..amqp.clone()
        };
        AmqpOptions {
            prefix: prefix_of(&amqp.prefix, self.partition(), self.partitioning()),
            frame_bytes_max: self.partition().map(|_| SMALL_FRAME_BYTES),
            layout: self.layout(),
            ..amqp
        }
    }

    /// Its log, for a node that knows of its present and its former counters.
    pub(super) fn amqp_of_all(&self, amqp: &AmqpOptions) -> AmqpOptions {
        self.amqp(amqp, [self.counters(), self.former()].concat())
    }

    /// The epoch of a coordinator's batches in it.
    #[must_use]
    pub fn epoch(&self, epoch: Epoch) -> Epoch {
        epoch.in_partition(self.partition().unwrap_or(Partition(0)))
    }

    /// The limits of a coordinator for it.
    #[must_use]
    pub fn options(&self, options: CoordinatorOptions) -> CoordinatorOptions {
        options_of_each(options, self.partitioning())
    }

    /// Where a counter keeps the replica that it has since a change.
    fn dir(&self, data_dir: &Path, since: usize) -> PathBuf {
        match self.partition() {
            None => data_dir.to_owned(),
            Some(partition) => data_dir.join(dir_name((partition, since), self.partitioning())),
        }
    }
}

/// What a replica's directory is called from when it has ended until it is deleted.
#[must_use]
pub fn ended_dir(dir: &Path) -> PathBuf {
    dir.with_extension("ended")
}

/// How a counter holds a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tenure {
    /// It holds the partition.
    Present,
    /// The partition has moved to others, which may need this replica.
    Former,
    /// Nobody needs it any more. Its queue and its data may remain.
    Ended,
}

/// A replica of a partition that this node has.
pub struct OwnReplica<'p> {
    /// Its partition.
    pub part: &'p ClusterPart,
    /// Its name as a counter.
    pub name: CounterName,
    /// The number of the change since which the counter has it.
    pub since: usize,
    /// Its directory.
    pub dir: PathBuf,
    /// How the counter holds it.
    pub tenure: Tenure,
}

impl OwnReplica<'_> {
    /// Its log. `amqp` is that of the whole cluster.
    #[must_use]
    pub fn amqp(&self, amqp: &AmqpOptions) -> AmqpOptions {
        let mut witnesses = vec![self.name.clone()];
        witnesses.extend(self.part.counters());
        witnesses.extend(self.part.former());
        self.part.amqp(amqp, witnesses)
    }
}

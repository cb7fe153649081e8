//! The configured layout of a cluster with several partitions.
//!
//! Invariant: this module is pure. `identity::layout` compares the configured layout with the
//! layout stored on the broker.

use std::sync::Arc;

use headcount_replication::{CounterName, Division};

/// What all nodes of a cluster with several partitions must agree on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The prefix of the whole cluster, which each partition's prefix extends.
    pub prefix: String,
    /// How partitions are assigned to counters. A node may temporarily lack the latest membership
    /// changes.
    pub division: Division,
    /// The replicas of all partitions after the changes in `division`, ordered by partition.
    pub replicas_now: Arc<[PlacedReplica]>,
}

/// A replica of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacedReplica {
    /// The prefix of the replica's partition.
    pub prefix: String,
    /// The replica's counter name.
    pub name: CounterName,
    /// The number of the membership change that added the replica; 0 for an initial replica.
    pub since: usize,
}

/// The counters that a coordinator's settings assign to one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedCounters {
    /// The current counters.
    pub counters: Vec<CounterName>,
    /// The counters that held the partition earlier and have been replaced.
    pub former: Vec<CounterName>,
    /// The layout from which both lists are derived.
    pub layout: Option<Layout>,
}

impl Layout {
    /// Whether a membership change added the replica `name`.
    pub(crate) fn is_added(&self, name: &CounterName) -> bool {
        let mut replicas = self.replicas_now.iter();
        replicas.any(|replica| replica.name == *name && replica.since > 0)
    }

    /// Returns the counters of the partition with prefix `own` as they were after the first
    /// `changes` membership changes.
    pub(crate) fn named_after(&self, changes: usize, own: &str) -> Option<NamedCounters> {
        let mut division = self.division.clone();
        division.counters = division.counters.after(changes);
        let mut prefixes: Vec<&String> = self
            .replicas_now
            .iter()
            .map(|replica| &replica.prefix)
            .collect();
        prefixes.dedup();
        let mut replicas = Vec::new();
        let mut former = Vec::new();
        let partitions = division.partitioning.all().zip(prefixes);
        for ((partition, prefix), holders) in partitions.zip(division.holders()) {
            for (counter, since) in holders.present {
                let prefix = prefix.clone();
                let name = counter.in_partition(partition, since)?;
                replicas.push(PlacedReplica {
                    prefix,
                    name,
                    since,
                });
            }
            for (counter, since) in holders.former.into_iter().filter(|_| prefix == own) {
                former.push(counter.in_partition(partition, since)?);
            }
        }
        let counters = replicas.iter().filter(|replica| replica.prefix == own);
        let counters: Vec<_> = counters.map(|replica| replica.name.clone()).collect();
        let layout = Some(Self {
            prefix: self.prefix.clone(),
            division,
            replicas_now: replicas.into(),
        });
        (!counters.is_empty()).then_some(NamedCounters {
            counters,
            former,
            layout,
        })
    }
}

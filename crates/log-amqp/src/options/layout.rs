//! The layout of a cluster with several partitions, as the settings of a node give it.
//!
//! Invariant: pure. `identity::layout` compares it with the one on the broker.

use std::sync::Arc;

use headcount_model::{CounterName, Division};

/// What all nodes of a cluster with several partitions must agree on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The prefix of the whole cluster. That of each partition begins with it.
    pub prefix: String,
    /// How it is divided. Nodes may lack the last changes of the counters for a while.
    pub division: Division,
    /// The replicas of all partitions after these changes, in the order of the partitions.
    pub replicas_now: Arc<[PlacedReplica]>,
}

/// A replica of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacedReplica {
    /// The prefix of its partition.
    pub prefix: String,
    /// Its name as a counter.
    pub name: CounterName,
    /// The number of the change since which it exists; 0 if it was founded.
    pub since: usize,
}

/// What the settings of a coordinator say about the counters of its partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedCounters {
    /// The counters that they name.
    pub counters: Vec<CounterName>,
    /// The counters whose place these have taken.
    pub former: Vec<CounterName>,
    /// The layout from which both follow.
    pub layout: Option<Layout>,
}

impl Layout {
    /// Whether a replica came with a change.
    pub(crate) fn is_added(&self, name: &CounterName) -> bool {
        let mut replicas = self.replicas_now.iter();
        replicas.any(|replica| replica.name == *name && replica.since > 0)
    }

    /// What settings with only the first `changes` name for the partition with the prefix `own`.
    pub(crate) fn named_after(&self, changes: usize, own: &str) -> Option<NamedCounters> {
        let mut division = self.division.clone();
        division.counters = division.counters.after(changes);
        let mut prefixes: Vec<&String> = self
            .replicas_now
            .iter()
            .map(|replica| &replica.prefix)
            .collect();
        prefixes.dedup();
        let (mut replicas, mut former) = (Vec::new(), Vec::new());
        let partitions = division.partitioning.all().zip(prefixes);
        for ((partition, prefix), holders) in partitions.zip(division.holders()) {
            for (counter, since) in holders.present {
                let (prefix, name) = (prefix.clone(), counter.in_partition(partition, since)?);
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

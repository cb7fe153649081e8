//! How a cluster is divided: all inputs from which nodes derive the placement of partitions.
//!
//! Invariant: equal divisions have equal holders.

use crate::{CounterHistory, FirstPlacement, Holders};
use headcount_model::Partitioning;

/// The partitions, replicas and counters of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Division {
    /// How the items are partitioned.
    pub partitioning: Partitioning,
    /// The replication factor. With fewer counters, every counter holds every partition.
    pub replicas: usize,
    /// The initial placement of the partitions.
    pub placement: FirstPlacement,
    /// The membership history.
    pub counters: CounterHistory,
}

impl Division {
    /// The current and former holders of each partition.
    pub fn holders(&self) -> Vec<Holders> {
        let counters = &self.counters;
        counters.holders(self.partitioning, self.replicas, self.placement)
    }
}

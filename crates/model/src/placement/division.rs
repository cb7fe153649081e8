//! How a cluster is divided: everything from which its nodes derive who holds what.
//!
//! Invariant: equal divisions have equal holders.

use crate::{CounterHistory, FirstPlacement, Holders, Partitioning};

/// The partitions, replicas and counters of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Division {
    /// How its items are partitioned.
    pub partitioning: Partitioning,
    /// The number of counters that hold each partition, if there are as many.
    pub replicas: usize,
    /// Where the partitions lay at first.
    pub placement: FirstPlacement,
    /// Its counters, and their changes.
    pub counters: CounterHistory,
}

impl Division {
    /// Who holds each partition, and who did before.
    #[must_use]
    pub fn holders(&self) -> Vec<Holders> {
        let counters = &self.counters;
        counters.holders(self.partitioning, self.replicas, self.placement)
    }
}

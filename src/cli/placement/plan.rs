//! The replicas that follow from the settings of a cluster, and what its last change moves.
//!
//! Invariant: the names are those that the nodes with these settings use.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::cli::output::table::table;
use crate::config::DivisionArgs;
use crate::node;
use headcount_model::Partition;
use headcount_replication::{CounterChange, CounterName};

/// A current or former replica.
#[derive(Debug, Serialize)]
pub(super) struct PlannedReplica {
    pub partition: Partition,
    pub counter: CounterName,
    pub name: String,
    pub directory: String,
    /// Whether the last change adds it.
    pub new: bool,
}

/// The replicas of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct PlacementPlan {
    pub replicas: Vec<PlannedReplica>,
    /// The former replicas of partitions that any change has moved.
    #[serde(skip)]
    pub former: Vec<PlannedReplica>,
    #[serde(skip)]
    pub last_change: Option<CounterChange>,
}

impl PlacementPlan {
    pub(super) fn of(division: &DivisionArgs) -> Self {
        let partitioning = division.partitioning();
        let changes = division.counters().changes();
        let mut replicas = Vec::new();
        let mut former = Vec::new();
        for (partition, holders) in partitioning.all().zip(division.whole().holders()) {
            let planned = |(counter, since): (CounterName, usize)| {
                let place = (partition, since);
                let [name, directory] = node::replica_names(&counter, place, partitioning);
                PlannedReplica {
                    partition,
                    counter,
                    name,
                    directory,
                    new: since > 0 && since == changes.len(),
                }
            };
            replicas.extend(holders.present.into_iter().map(planned));
            former.extend(holders.former.into_iter().map(planned));
        }
        Self {
            replicas,
            former,
            last_change: changes.last().cloned(),
        }
    }

    /// The replicas that the last change adds.
    pub(super) fn added(&self) -> impl Iterator<Item = &PlannedReplica> {
        self.replicas.iter().filter(|replica| replica.new)
    }

    /// A table of all replicas, and the summary.
    pub(super) fn text(&self) -> String {
        let head = ["partition", "counter", "replica", "directory", ""].map(String::from);
        let rows = self.replicas.iter().map(|replica| {
            [
                replica.partition.to_string(),
                replica.counter.to_string(),
                replica.name.clone(),
                replica.directory.clone(),
                if replica.new { "new" } else { "" }.to_owned(),
            ]
        });
        let rows = [head].into_iter().chain(rows).collect();
        format!("{}\n{}", table(5, rows), self.summary())
    }

    /// How many partitions each counter holds, and the share that the last change copies.
    pub(super) fn summary(&self) -> String {
        let mut shares = BTreeMap::<_, usize>::new();
        for replica in &self.replicas {
            *shares.entry(&replica.counter).or_default() += 1;
        }
        let shares = shares.iter().map(|(name, held)| format!("{name} {held}"));
        let shares = shares.collect::<Vec<_>>().join(", ");
        let copies = self.last_change.as_ref().map(|change| {
            let moved = self.added().count();
            let all = self.replicas.len();
            let percent = 100.0 * moved as f64 / all as f64;
            format!("{change} copies {moved} of {all} replicas ({percent:.0} %).\n")
        });
        let copies = copies.unwrap_or_default();
        format!("Partitions of each counter: {shares}.\n{copies}")
    }
}

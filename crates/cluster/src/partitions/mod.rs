//! The partitions of a cluster and their moves. The settings decide who holds each (`layout`).
//! After a change, new replicas catch up, coordinators name them (`renaming`), and the former
//! replicas end (`retirement`). Restored replicas are judged before they join (`arrival`).
//!
//! Invariant: each node derives its step from its settings and what it hears. Nobody leads a move.

mod arrival;
mod layout;
mod partition_move;
mod renaming;
mod retirement;
mod scheme_watch;

pub use arrival::{Arrivals, Arriving};
pub use layout::{
    ClusterPart, OwnReplica, Parts, Tenure, dir_name, ended_dir, options_of_each, partitions,
    place, replica_names,
};
pub use partition_move::PartitionMove;
pub use renaming::follow_changes;
pub use retirement::{FormerReplica, Retirements, RetiringReplica, remove_departed};
pub use scheme_watch::SchemeWatch;

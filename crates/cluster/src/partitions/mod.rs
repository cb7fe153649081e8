//! Partition placement and moves. The settings assign partitions to counters (`layout`). After a
//! change, new replicas catch up, coordinators switch to the new replicas (`renaming`), and the
//! former replicas retire (`retirement`). Restored replicas are checked before joining (`arrival`).
//!
//! Invariant: moves have no leader. Each node derives its next step from settings and
//! announcements.

mod arrival;
mod layout;
mod partition_move;
mod renaming;
mod retirement;
mod scheme_watch;

pub use arrival::{ArrivingStore, RestoreGate};
pub use layout::{
    ClusterPart, OwnReplica, Parts, ReplicaState, ended_dir, options_of_each, partitions, place,
    replica_names,
};
pub use partition_move::PartitionMove;
pub use renaming::follow_changes;
pub use retirement::{FormerReplica, Retirements, RetiringReplica, remove_departed};
pub use scheme_watch::SchemeWatch;

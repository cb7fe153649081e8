//! Sending and receiving announcements: of nodes, and of the cluster's partitions.
//!
//! Invariant: in a sealed cluster, only what is signed with its secret is believed.

pub(crate) mod presence;
pub(crate) mod scheme_watch;
mod signing;
mod subscription;
mod verification;

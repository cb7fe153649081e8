//! Sends and receives announcements about nodes and about the cluster's partitioning.
//!
//! Invariant: a sealed cluster trusts only announcements signed with its secret.

pub(crate) mod presence;
pub(crate) mod scheme_watch;
mod signing;
mod subscription;
mod verification;

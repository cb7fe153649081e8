//! A counter: a replica that applies every batch exactly once to its store and answers queries.
//!
//! Invariant: the counts and the coverage of an answer come from the same commit.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests spawn tasks directly")
)]

mod answer;
mod anti_entropy;
mod apply;
mod backup;
mod barriers;
pub mod catch_up;
mod cold_epochs;
#[cfg(test)]
mod commit_delay_tests;
mod control;
mod executor;
mod fetch;
mod full;
#[cfg(test)]
mod full_tests;
#[cfg(test)]
mod halt_tests;
mod handover;
mod local;
mod loss_acceptance;
#[cfg(test)]
mod loss_acceptance_tests;
mod meters;
mod peer;
mod pending;
mod progress;
pub mod snapshot;
mod task;
mod waiting;

pub use anti_entropy::{AntiEntropy, AntiEntropyOptions, Cluster, NotReached, Peers};
pub use apply::{Applied, apply};
pub use backup::{BackupChunks, Backups, CopyFiles, PassBarriers};
pub use barriers::{Barriers, NoBarrier};
pub use control::{ControlError, CounterControl};
pub use executor::host;
pub use handover::{Handover, NotHandedOver};
pub use local::{Disconnected, LocalCounter};
pub use task::{CounterError, CounterTask};

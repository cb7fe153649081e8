//! What tests and development tasks start, break and wait for: nodes, brokers, connections, disks.
//!
//! Invariant: everything that is started here ends with the process that started it, however that
//! process ends.

#![allow(
    missing_docs,
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "a fault of the surroundings ends a test"
)]

pub mod broker;
pub mod broker_node;
pub mod browser;
#[cfg(feature = "client")]
pub mod certificate;
#[cfg(feature = "client")]
pub mod checker;
#[cfg(feature = "client")]
pub mod cluster;
#[cfg(feature = "client")]
pub mod docs;
pub mod faketime;
#[cfg(feature = "client")]
pub mod node;
pub mod ports;
pub mod private;
pub mod process;
pub mod readme;
pub mod reaper;
#[cfg(feature = "client")]
pub mod reservers;
pub mod skipped;
pub mod small_disk;
#[cfg(feature = "client")]
pub mod tcp_proxy;
pub mod vhost;
pub mod wait;
pub mod waiting;

pub use rustix::process::Signal;

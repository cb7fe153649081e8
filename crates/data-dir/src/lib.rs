//! A node's data directory: the stores, the partition directories and their origins.
//!
//! Invariant: a store is opened only in the place, and for the service, that it belongs to.

pub mod consistency;
mod error;
pub mod key_markers;
pub mod last_backup;
pub mod origins;
pub mod owner;
pub mod partition_dirs;
pub mod repair;
pub mod repartition;
pub mod replica_dirs;
pub mod stored_scheme;
pub mod stores;
pub mod system;

pub use error::DirError;

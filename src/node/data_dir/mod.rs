//! A node's data directory: the stores, the partition directories and their origins.
//!
//! Invariant: a store is opened only in the place, and for the service, that it belongs to.

pub(crate) mod consistency;
pub(crate) mod key_markers;
pub(crate) mod keys_place;
pub(crate) mod last_backup;
pub(crate) mod origins;
pub(crate) mod owner;
pub(crate) mod partition_dirs;
pub(crate) mod replica_dirs;
pub(crate) mod stored_scheme;
pub(crate) mod stores;

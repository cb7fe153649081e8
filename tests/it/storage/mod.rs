//! The data directory: crashes, backups, a full disk, partitions and repairs.
//!
//! Invariant: what was acknowledged stays counted, once.

pub(crate) mod backup;
pub(crate) mod crash;
pub(crate) mod damaged_backup;
pub(crate) mod data_dir;
pub(crate) mod events;
pub(crate) mod expiry;
pub(crate) mod following;
pub(crate) mod forgetting;
pub(crate) mod full_disk;
pub(crate) mod off_site;
pub(crate) mod only_copy;
pub(crate) mod partitions;
pub(crate) mod readings;
pub(crate) mod released;
pub(crate) mod repartition;
pub(crate) mod taking_back;
pub(crate) mod torn_backup;
pub(crate) mod upgrade;
pub(crate) mod verify;

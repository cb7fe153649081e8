//! The file system as the store sees it.
//!
//! Invariant: nothing here knows what a file contains.

pub(crate) mod dir_lock;
pub(crate) mod memory_file;
pub(crate) mod open_dir;
pub(crate) mod vfs;

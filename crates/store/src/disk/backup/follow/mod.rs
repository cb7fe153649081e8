//! Following: keeps a backup directory current by copying the journal's new records, and new runs
//! and checkpoints as they appear.
//!
//! Invariant: the directory's newest index, with its copies of the journal, is the store as of one
//! commit. That holds at every instant, and after a crash.
//!
//! A follower sends what it [has](message::Wanted), and the store [answers](source) with what is
//! new. The store keeps nothing for a follower, so a slow one costs it neither memory nor disk.
//!
//! An older manifest with a longer journal gives the same store, as long as only flushes and
//! compactions came between. So the follower keeps appending to its journal while it copies a large
//! run. Any other change of the manifest, and a restart, begins a new *lineage*. That has its own
//! copies of the journal, and replaces the backup only if it has all of the backup's batches.

mod dir;
mod message;
mod source;
mod superseded;
mod waiting;

pub use dir::FollowedDir;
pub use waiting::StoreHead;

//! The open store: its writer, its readers, its background threads, and recovery.
//!
//! Invariant: these share their state only through `shared`.

pub(crate) mod commit;
pub(crate) mod compaction;
pub(crate) mod count_cache;
pub(crate) mod disk_space;
pub(crate) mod epoch_spill;
pub(crate) mod first_ledger;
pub(crate) mod first_lines;
pub(crate) mod flush;
pub(crate) mod ingest;
pub(crate) mod ingest_keys;
pub(crate) mod last_reserve;
pub(crate) mod listing;
pub(crate) mod meters;
pub(crate) mod migrate;
pub(crate) mod older_facts;
pub(crate) mod purge;
pub(crate) mod purge_journal;
pub(crate) mod purge_space;
pub(crate) mod reader;
mod readings;
pub(crate) mod recovery;
pub(crate) mod shared;
pub(crate) mod staging;
pub(crate) mod unflushed;
pub(crate) mod usage;
pub(crate) mod writer;

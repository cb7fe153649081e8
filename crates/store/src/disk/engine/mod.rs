//! The open store: its writer, its readers, its background threads, and recovery.
//!
//! Invariant: these share their state only through [`shared`], and imports go down this list:
//!
//! 1. [`writer`] stages and commits.
//! 2. [`reader`] answers queries.
//! 3. [`recovery`] opens a store from its files.
//! 4. [`migrations`] converts older formats, and [`background`] flushes, compacts and purges.
//! 5. [`ingest_keys`], [`ingest_readings`] and [`unflushed`] write runs for the modules above.
//! 6. [`shared`] holds the state, its locks, and the reserves of disk space.

pub(crate) mod background;
pub(crate) mod ingest_keys;
pub(crate) mod ingest_readings;
pub(crate) mod migrations;
pub(crate) mod reader;
pub(crate) mod recovery;
pub(crate) mod shared;
pub(crate) mod unflushed;
pub(crate) mod writer;

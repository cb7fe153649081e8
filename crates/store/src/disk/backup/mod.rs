//! Backups: a copy of a store's files as of one commit, as a stream and as a directory.
//!
//! Invariant: a backup directory always has a whole backup. A new one takes the place of the old
//! one in one step, after it has passed its [checks](check).
//!
//! Runs never change, so a later backup of the same store consists mostly of the same files, and
//! only the others are sent. A backup has no journal: the store writes a checkpoint first. If
//! it has no space for that, it makes the same files in memory. Only a [follower](follow) copies
//! the journal.
//!
//! All numbers are little-endian. The stream:
//!
//! | field | bytes |
//! |---|---|
//! | magic `HCBK` | 4 |
//! | format version, 1 | 4 |
//! | entries: the index, any number of files that the index contains, the end | |
//!
//! An entry:
//!
//! | field | bytes |
//! |---|---|
//! | kind: 1 index, 2 run, 3 checkpoint, 4 end, 5 cold epochs, 6 segment of the journal | 1 |
//! | number of the file; of an index 0; of an end the number of entries before it | 8 |
//! | length of the content; of an end 0 | 8 |
//! | content: that of the file | |
//! | CRC-32 (IEEE) of all of the above | 4 |
//!
//! The index is also the file `BACKUP` of a backup directory, and its copy `.BACKUP-spare`:
//!
//! | field | bytes |
//! |---|---|
//! | magic `HCBI` | 4 |
//! | format version: 1, or 2 if a follower wrote it | 4 |
//! | when the backup began, in milliseconds since the Unix epoch | 8 |
//! | length of the store's `IDENTITY`, and its content | 4, … |
//! | length of the store's `MANIFEST`, and its content | 4, … |
//! | only in version 2: [lineage, purge mark and generation](index::Following) | 8, 8, 8 |
//! | CRC-32 (IEEE) of all of the above | 4 |
//!
//! A follower names its indexes `BACKUP-NUMBER`. Each such file has its index twice, and counts as
//! absent until its magic is written, which comes last. The last index is the backup.
//!
//! A backup's [origin](crate::origin) names its service and partition, and says whether the service
//! has API keys. It is the file `ORIGIN` of a backup directory, and the bytes before the stream in
//! a single-file backup.

mod archive;
mod check;
mod decoder;
mod dir;
mod encoder;
mod follow;
mod index;
mod journal_copy;
mod restore;
mod stored;
mod succession;

pub use decoder::BackupCheck;
pub use dir::BackupDir;
#[cfg(test)]
pub(super) use dir::encode;
pub use encoder::BackupEncoder;
pub use follow::{FollowedDir, StoreHead};
pub use restore::RestoredDir;
pub use stored::StoredBackup;

use std::path::PathBuf;

use thiserror::Error;

use crate::StoreError;
use crate::util::bytes::layout;
use headcount_model::plural::counted;

const MAGIC: [u8; 4] = *b"HCBK";
const VERSION: u32 = 1;
/// Bytes of the stream before its first entry.
const PREAMBLE_BYTES: usize = 8;

layout! {
    /// What precedes the content of an entry.
    struct EntryHead {
        kind: u8,
        number: u64,
        content_bytes: u64,
    }
}

/// The kinds of entries.
const INDEX: u8 = 1;
const RUN: u8 = 2;
const CHECKPOINT: u8 = 3;
const END: u8 = 4;
const EPOCHS: u8 = 5;
const SEGMENT: u8 = 6;

/// A file of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BackupFile {
    Run(u64),
    Checkpoint(u64),
    Epochs(u64),
    Segment(u64),
}

impl BackupFile {
    /// The file in an entry; `None` for the index, the end and unknown kinds.
    fn of_entry(kind: u8, number: u64) -> Option<Self> {
        match kind {
            RUN => Some(Self::Run(number)),
            CHECKPOINT => Some(Self::Checkpoint(number)),
            EPOCHS => Some(Self::Epochs(number)),
            SEGMENT => Some(Self::Segment(number)),
            _ => None,
        }
    }

    /// The kind and the number of its entry.
    fn entry(self) -> (u8, u64) {
        match self {
            Self::Run(number) => (RUN, number),
            Self::Checkpoint(number) => (CHECKPOINT, number),
            Self::Epochs(number) => (EPOCHS, number),
            Self::Segment(number) => (SEGMENT, number),
        }
    }

    fn name(self) -> String {
        match self {
            Self::Run(number) => super::run::name(number),
            Self::Checkpoint(number) => crate::state::checkpoint::name(number),
            Self::Epochs(number) => crate::state::cold_epochs::name(number),
            Self::Segment(number) => super::files::journal::name(number),
        }
    }
}

/// The metadata of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupLabel {
    /// When the backup of this store began, in milliseconds since the Unix epoch.
    pub taken_at_ms: u64,
    /// The counter that it is of.
    pub counter: String,
    /// The number of keys of all kinds, not recounted. The index does not say how many are items.
    pub keys: u64,
    /// The origin of a store that is restored from it. Backups of earlier releases have none.
    pub origin: Option<headcount_replication::Origin>,
    /// Whether the service had API keys. Backups of releases up to 0.10 do not record that.
    pub needs_keys: bool,
}

impl BackupLabel {
    /// Adds what the backup's origin records, if the backup has one.
    pub fn with_origin(self, file: Option<crate::origin::OriginFile>) -> Self {
        Self {
            needs_keys: file.as_ref().is_some_and(|file| file.needs_keys),
            origin: file.map(|file| file.origin),
            ..self
        }
    }
}

/// What a whole backup contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    /// When the backup began, in milliseconds since the Unix epoch. It contains everything that was
    /// acknowledged before.
    pub taken_at_ms: u64,
    /// The counter that it is of.
    pub counter: String,
    /// Tenants with items or readings.
    pub tenants: u64,
    /// Items that count.
    pub items: u64,
    /// Sightings, which are not items.
    pub sightings: u64,
    /// Ids of readings, voided or not.
    pub reading_ids: u64,
    /// The number of its erased tenants, and their digest.
    pub erased: (usize, u64),
    /// Bytes of its files.
    pub bytes: u64,
    /// Bytes of those files that were received for it.
    pub received_bytes: u64,
}

/// Why a backup could not be made or restored.
#[derive(Debug, Clone, Error)]
pub enum BackupError {
    /// The bytes do not start like a backup.
    #[error("not a backup of headcount")]
    NotABackup,
    /// The backup is of a later release.
    #[error("the backup has format version {0}; this release reads version {VERSION}")]
    Version(u32),
    /// The store is of an earlier release, and was not converted yet.
    #[error("the node runs an earlier release; use the backup command of that release")]
    Former,
    /// An entry does not match its checksum: it was changed or lost in transit.
    #[error("entry {0} of the backup does not match its checksum")]
    Checksum(u64),
    /// The checksums match but the content violates the format: the writer is faulty.
    #[error("malformed backup: {0}")]
    Malformed(&'static str),
    /// The bytes ended before the backup did.
    #[error("the backup is truncated")]
    Truncated,
    /// A file of the backup was neither received nor there before.
    #[error("the backup lacks the file {0}")]
    Missing(String),
    /// The directory has a backup of another store, whose files have the same names.
    #[error(
        "{} has a backup of {theirs}, not of {ours}; each data directory needs a backup directory \
         of its own, so use an empty one",
        path.display()
    )]
    OtherStore {
        /// The backup directory.
        path: PathBuf,
        /// The store whose backup it has.
        theirs: String,
        /// The store whose backup was received.
        ours: String,
    },
    /// The store went back to an earlier state, and has continued from there.
    #[error(
        "{} has changes that the service lacks, and may be their only copy: the service went back \
         to an older backup or copy; keep this backup, and use a new directory",
        path.display()
    )]
    Forked {
        /// The backup directory, or a file of it.
        path: PathBuf,
    },
    /// A file that was received for an earlier backup has changed since.
    #[error(
        "{} was damaged since it was received; run the command again, which replaces it, and check \
         the disk",
        path.display()
    )]
    Decayed {
        /// The file.
        path: PathBuf,
    },
    /// The store may lack acknowledged items.
    #[error("the store lost batches while the backup was made; run the command again")]
    NotComplete,
    /// The store may lack acknowledged items since before the backup.
    #[error("the store may lack items, so it must not replace a backup; see headcount status")]
    Incomplete,
    /// A recount found other numbers than the store had.
    #[error(
        "the recount of the backup found wrong counts for {}",
        counted(.0, "tenant")
    )]
    Miscounted(u64),
    /// A file could not be read or written.
    #[error("{0}{remedy}", remedy = .0.remedy())]
    Store(#[from] StoreError),
}

/// The file of a backup directory that has the API keys of its service.
pub const BACKUP_KEYS_FILE: &str = "BACKUP-KEYS";

/// Decodes and encodes an index, for the fuzz targets. `None` when the bytes are not one.
#[cfg(feature = "test-util")]
pub(super) fn index_again(bytes: &[u8]) -> Option<Vec<u8>> {
    index::BackupIndex::decode(bytes)?.encode().ok()
}

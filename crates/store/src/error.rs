//! Errors of a store: why it cannot be opened, or failed while it was open.
//!
//! Invariant: each error names the file or directory that it concerns, if there is one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

/// A system call that failed.
#[derive(Debug, Clone, Error)]
#[error("{action} {}: {source}", path.display())]
pub struct SystemError {
    /// The operation that failed, as a verb.
    pub action: &'static str,
    /// The file or directory that it concerns.
    pub path: PathBuf,
    /// The error of the system call. Shared, so that the error can be cloned.
    pub source: Arc<io::Error>,
}

/// Why a store cannot be opened, or failed while it was open.
///
/// After any error except [`Full`](Self::Full), an open store is poisoned: every later change or
/// commit fails too. The process must exit and open the store again, which recovers it.
#[derive(Debug, Clone, Error)]
pub enum StoreError {
    /// A system call failed.
    #[error("could not {0}")]
    Io(SystemError),
    /// The disk, or a quota on it, has no space for a new file or for more data. A sync never
    /// returns this error. The store discards the staged changes; committed data stays and remains
    /// readable. The store accepts changes again when there is space.
    #[error("no room to {0}")]
    Full(SystemError),
    /// The content of a file is not what was written. The store did not change anything.
    #[error("{} is damaged at byte {offset}: {detail}", path.display())]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// The offset of the damage, in bytes from the start of the file.
        offset: u64,
        /// What is wrong at that offset.
        detail: String,
    },
    /// A file has a format version of another release, which this release cannot read.
    #[error("{} has format version {found}; this release reads version {known}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The version of the file.
        found: u32,
        /// The version that this release reads.
        known: u32,
    },
    /// Another process has the store open.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory belongs to another counter or cluster, or is not a data directory.
    #[error("{}: {detail}", path.display())]
    Foreign {
        /// The data directory.
        path: PathBuf,
        /// The owner or content of the directory, and what to do.
        detail: String,
    },
    /// The path of an open file or directory of the store does not exist any more, or leads to
    /// another file or directory. Acknowledged data is in the files that were open; the store
    /// acknowledges nothing more.
    #[error(
        "{}: {what} while this process had it open, so nothing more is acknowledged; \
         restore the directory, ensure that no other process uses it, and start again",
        path.display()
    )]
    Displaced {
        /// The data directory, or a file in it.
        path: PathBuf,
        /// What happened to it.
        what: String,
    },
    /// An earlier write or flush failed: what is on disk is unknown until the store is opened
    /// again.
    #[error("the store failed earlier; restart the process to recover it")]
    Poisoned,
    /// A thread of the store panicked: what is on disk is unknown until the store is opened again.
    #[error("the store's thread {thread} panicked: {detail}")]
    Panicked {
        /// The thread's name.
        thread: &'static str,
        /// The panic's message.
        detail: String,
    },
    /// A new run or manifest broke an invariant, so it was not added to the store.
    #[error(
        "{} was discarded because {detail}; no data was changed. Run `headcount verify`, and \
         report a bug if it finds no damage",
        path.display()
    )]
    Unsound {
        /// The unfinished file.
        path: PathBuf,
        /// The invariant that it broke.
        detail: &'static str,
    },
    /// The write batch is larger than one commit may be.
    #[error("the write batch exceeds the limit of {bytes_max} bytes per commit")]
    CommitTooLarge {
        /// Upper limit for the size of a commit on disk, in bytes.
        bytes_max: u64,
    },
    /// Keys were ingested, or an ingest was finished, without an open ingest. It was never begun,
    /// or was abandoned.
    #[error("no ingest is open")]
    NoIngest,
    /// The store has as many tenants as a u32 can number.
    #[error("the store has reached its maximum number of tenants")]
    TenantsExhausted,
}

impl StoreError {
    /// Converts the error of a system call.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| {
            Self::Io(SystemError {
                action,
                path: path.to_owned(),
                source: Arc::new(source),
            })
        }
    }

    /// Converts the error of creating, extending or writing a file: [`Full`](Self::Full) if there
    /// is no space.
    pub(super) fn writing(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| {
            use io::ErrorKind::{QuotaExceeded, StorageFull};
            let is_full = matches!(source.kind(), StorageFull | QuotaExceeded);
            match Self::io(action, path)(source) {
                Self::Io(error) if is_full => Self::Full(error),
                error => error,
            }
        }
    }

    /// Whether the error is [`Full`](Self::Full).
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Full(_))
    }

    /// Advice to append to the message if this error ends a command. Empty if the message already
    /// says what to do.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Full(_) => "; free some space on that disk, or use another one, then try again",
            _ => "",
        }
    }

    /// Converts [`Full`](Self::Full) to [`Io`](Self::Io), for a caller that cannot undo its
    /// changes, so that the store is poisoned.
    pub(super) fn final_now(self) -> Self {
        match self {
            Self::Full(error) => Self::Io(error),
            other => other,
        }
    }
}

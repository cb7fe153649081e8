//! Why a period was not closed.
//!
//! Invariant: after each of these errors the folder has the closings that it had before.

use std::io;
use std::path::{Path, PathBuf};

use headcount_client::{ClientError, ReadError};
use thiserror::Error;

/// The most losses that an error names. The search ends there: a wrong URL loses everything.
pub(crate) const LOSSES_MAX: usize = 100;

/// Why a period was not closed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Error {
    /// The flags contradict each other or the folder.
    #[error("{0}")]
    Flags(String),
    /// A file is not what its closing wrote.
    #[error("{}: {why}; restore the folder from a copy", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A file can't be read or written.
    #[error("{}: {error}; nothing was closed", .path.display())]
    Io {
        /// The file, or the folder of a temporary one.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// Another run has the folder.
    #[error("{}: another run is closing this folder; run the command again after it", .0.display())]
    Locked(PathBuf),
    /// A request failed.
    #[error(transparent)]
    Service(#[from] ClientError),
    /// A request about this tenant failed.
    #[error("the tenant {0:?} can't be read, so nothing was closed: {1}")]
    Tenant(String, ClientError),
    /// This tenant kept changing, while periods were to become final.
    #[error(
        "the tenant {0:?} keeps changing, so no period can become final, and nothing was closed; \
         run the command again later, or without --final-before"
    )]
    Busy(String),
    /// An answer was not exact.
    #[error("an answer is not exact; see `headcount status`, then run the command again")]
    NotExact,
    /// The service lacks what the books have. Each text says what to do about one reading.
    #[error(
        "the service lacks what these books have, so nothing was closed. Check --url. After a \
         restore, repeat the posts and voids since its backup. If the service is right, as after \
         erase --reopen, --refund-missing bills what it has now.\n  {}{}",
        .0[..LOSSES_MAX.min(.0.len())].join("\n  "),
        if .0.len() < LOSSES_MAX { "" } else { "\n  and perhaps more" }
    )]
    Lost(Vec<String>),
}

impl Error {
    pub(crate) fn damaged(path: &Path, why: impl ToString) -> Self {
        let (path, why) = (path.to_owned(), why.to_string());
        Self::Damaged { path, why }
    }
}

impl<T> From<ReadError<T>> for Error {
    fn from(error: ReadError<T>) -> Self {
        match error {
            ReadError::Request(error) => error.into(),
            _ => Self::NotExact,
        }
    }
}

/// Names the file of an I/O error.
pub(crate) trait At<T> {
    fn at(self, path: &Path) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> At<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, Error> {
        self.map_err(|error| Error::Io {
            path: path.to_owned(),
            error: error.into(),
        })
    }
}

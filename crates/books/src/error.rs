//! Why a period was not closed.
//!
//! Invariant: none of these errors changes the folder's closings.

use std::io;
use std::path::{Path, PathBuf};

use headcount_client::{ClientError, ReadError};
use jiff::Timestamp;
use thiserror::Error;

use crate::format::manifest::FolderTenants;

/// The maximum number of losses in an error. The run stops there, because with a wrong URL every
/// reading looks lost.
pub(crate) const LOSSES_MAX: usize = 100;
pub(crate) const NO_BILLED_METER: &str =
    "the service has none of the billed meters, although these books have usage";

/// Why a period was not closed.
#[derive(Debug, Error)]
pub enum Error {
    /// The flags contradict each other or the folder.
    #[error("{0}")]
    Flags(String),
    /// A file differs from what its closing wrote.
    #[error("{}: {why}; restore the folder from a copy", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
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
    /// Another run holds the folder's lock.
    #[error("{}: another run is closing this folder; run the command again after it", .0.display())]
    Locked(PathBuf),
    /// A request failed.
    #[error(transparent)]
    Service(#[from] ClientError),
    /// A request about this tenant failed.
    #[error("the tenant {0:?} can't be read, so nothing was closed: {1}")]
    Tenant(String, ClientError),
    /// This tenant kept changing during a closing that would make periods final.
    #[error(
        "the tenant {0:?} keeps changing, so no period can become final, and nothing was closed; \
         run the command again later, or without --final-before"
    )]
    Busy(String),
    /// The service has none of the billed meters, although final periods have usage.
    #[error(
        "{NO_BILLED_METER}, so nothing was closed. Check --url. If the service is right, \
         --refund-missing closes the period anyway, which cannot be undone"
    )]
    NoBilledMeter,
    /// Meters that are neither billed nor ignored have usage, or may have. Each string names some.
    #[error(
        "usage would stay unbilled, so nothing was closed. Bill a meter with --meter, or declare \
         it free with --ignore-meter; --ignore-other-meters declares all other meters free. The \
         books remember these flags. This closing would omit:\n  {}",
        .0.join("\n  ")
    )]
    Unbilled(Vec<String>),
    /// The service would hide some of the folder's tenants from the key.
    #[error(
        "the key may read only some tenants, but these books are of {0}, so nothing was closed; \
         use a key that reads them all, or a folder with the key's --prefix or --tenant"
    )]
    RestrictedKey(FolderTenants),
    /// A period that is closed, but not final, begins before the service's horizon.
    #[error(
        "readings before {horizon} have expired, but their periods are not final in these books, \
         so nothing was closed. To keep those periods as they were billed, which cannot be \
         undone, add --final-before {to}"
    )]
    OpenPeriodExpired {
        /// The service's horizon.
        horizon: Timestamp,
        /// The end of the last period that must become final.
        to: String,
    },
    /// The period to close begins before the service's horizon.
    #[error(
        "the period begins at {from}, but readings before {horizon} have expired, so nothing was \
         closed. Close the period against a restored backup from before the expiry, or leave the \
         expired time unbilled and start a new folder with --from {horizon}"
    )]
    NewPeriodExpired {
        /// The service's horizon.
        horizon: Timestamp,
        /// The start of the period.
        from: String,
    },
    /// An answer was not exact.
    #[error("an answer is not exact; see `headcount status`, then run the command again")]
    NotExact,
    /// The service lacks data that is in the books. Each string is the remedy for one reading.
    #[error(
        "the service lacks what these books have, so nothing was closed. Check --url. After a \
         restore, repeat the posts and voids since its backup. If the service is right, as after \
         erase --reopen, --refund-missing bills what it has now, in a closing that cannot be \
         undone.\n  {}{}",
        .0[..LOSSES_MAX.min(.0.len())].join("\n  "),
        if .0.len() < LOSSES_MAX { "" } else { "\n  and perhaps more" }
    )]
    Lost(Vec<String>),
}

impl Error {
    pub(crate) fn damaged(path: &Path, why: impl ToString) -> Self {
        let path = path.to_owned();
        let why = why.to_string();
        Self::Damaged { path, why }
    }

    /// The horizon, if the service refused a read as expired.
    pub(crate) fn reported_horizon(&self) -> Option<Timestamp> {
        match self {
            Self::Service(error) | Self::Tenant(_, error) => error.expired_before()?.parse().ok(),
            _ => None,
        }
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

/// Attaches a path to an I/O error.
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

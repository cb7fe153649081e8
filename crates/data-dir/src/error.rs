//! The error of work on a data directory.
//!
//! Invariant: a directory that does not fit the settings is reported as that setting's fault.

use thiserror::Error;

use headcount_store::StoreError;

/// Why a data directory can't be used.
#[derive(Debug, Error)]
pub enum DirError {
    /// A store could not be opened, or failed.
    #[error("{0}{remedy}", remedy = .0.remedy())]
    Store(#[from] StoreError),
    /// The directory does not fit a setting.
    #[error("{key}: {detail}")]
    Setting {
        /// The setting.
        key: &'static str,
        /// What is wrong, and what to do.
        detail: String,
    },
    /// The operating system refused something.
    #[error("{what}: {detail}")]
    System {
        /// The refused resource.
        what: &'static str,
        /// The error of the operating system.
        detail: String,
    },
}

impl DirError {
    /// The operating system refused `what`.
    pub fn system(what: &'static str, error: &impl ToString) -> Self {
        let detail = error.to_string();
        Self::System { what, detail }
    }
}

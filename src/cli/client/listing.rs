//! How a command that prints counts, usage or readings ends.
//!
//! Invariant: a list that is incomplete, or less exact than asked for, ends in an error.

use std::collections::BTreeSet;

use headcount_client::ClientError;
use headcount_model::plural::counted;
use thiserror::Error;

use super::consistency::ConsistencyArgs;
use super::retry::remedy;

/// Why a list failed, or is incomplete or inexact.
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct ListError(pub String);

impl From<ClientError> for ListError {
    fn from(error: ClientError) -> Self {
        Self(match error.expired_before() {
            Some(horizon) => format!(
                "rejected with 410: the start of the period has expired; use --from {horizon} or \
                 later"
            ),
            None => format!("{error}{}", remedy(&error)),
        })
    }
}

/// What the errors of a list call it.
pub(crate) struct Wording {
    /// Such as `list`.
    pub whole: &'static str,
    /// Such as `tenant`.
    pub row: &'static str,
    /// What it means that the list is not exact.
    pub doubt: &'static str,
}

/// How exact the pages so far have been.
pub(crate) struct Listing {
    wording: Wording,
    pub is_exact: bool,
    missing_partitions: BTreeSet<u16>,
}

impl Listing {
    pub(crate) fn new(wording: Wording) -> Self {
        Self {
            wording,
            is_exact: true,
            missing_partitions: BTreeSet::new(),
        }
    }

    pub(crate) fn add_page(&mut self, is_exact: bool, missing_partitions: &[u16]) {
        self.is_exact &= is_exact;
        self.missing_partitions.extend(missing_partitions);
    }

    /// The error of a page that has failed after `listed` rows.
    pub(crate) fn broken_off(&self, listed: u64, error: ClientError) -> ListError {
        let Wording { whole, row, .. } = &self.wording;
        let why = ListError::from(error);
        match listed {
            0 => why,
            _ => ListError(format!(
                "the {whole} is incomplete after {}: {why}",
                counted(listed, row)
            )),
        }
    }

    /// Checks that a complete list is as exact as `consistency` asks.
    pub(crate) fn verdict(&self, consistency: &ConsistencyArgs) -> Result<(), ListError> {
        let missing = Vec::from_iter(&self.missing_partitions);
        let why = if !missing.is_empty() {
            &format!("it lacks the partitions {missing:?}")
        } else if self.is_exact || consistency.level() == "eventual" {
            return Ok(());
        } else {
            self.wording.doubt
        };
        Err(ListError(format!(
            "the {} is not exact: {why}; see `headcount status`, then run the command again",
            self.wording.whole
        )))
    }
}

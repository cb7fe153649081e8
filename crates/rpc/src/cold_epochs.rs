//! Cold epochs in answers: a digest stands for them, and they are listed only for a node that
//! computes another digest from what it knows.
//!
//! Invariant: pages that end without an error are exactly the epochs for which the digest stands,
//! whatever happened to the counter between them.

use serde::{Deserialize, Serialize};

use crate::{QueryError, ReadRequirement, Replica};
use headcount_model::{EpochKey, EpochsDigest, Requirement};

/// Maximum epochs in a page: about a megabyte.
pub const PAGE_EPOCHS_MAX: usize = 16_384;

/// How an answer with the whole position reports the cold epochs of its counter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColdEpochs {
    /// It names them like the others, which is all that earlier releases understand.
    #[default]
    Named,
    /// It has their [digest](crate::Coverage::cold).
    Digest,
    /// It names no epoch at all, because nobody will look at them.
    Omitted,
    /// It has their digest, and names nothing but the next of them after this one.
    Page(Option<Box<EpochKey>>),
}

impl ColdEpochs {
    pub(crate) fn is_named(&self) -> bool {
        *self == Self::Named
    }
}

/// Reads the cold epochs that an answer left out, page by page.
pub struct ColdPages {
    all: EpochsDigest,
    read: EpochsDigest,
    last: Option<EpochKey>,
}

impl ColdPages {
    /// The pages of the epochs for which `digest` stood in an answer.
    #[must_use]
    pub fn new(digest: EpochsDigest) -> Self {
        Self {
            all: digest,
            read: EpochsDigest::default(),
            last: None,
        }
    }

    /// The next epochs in ascending order; `None` after the last. A call that is cancelled can be
    /// repeated.
    ///
    /// # Errors
    /// If the counter does not answer, or its cold epochs have changed: begin with a new answer.
    pub async fn next(&mut self, replica: &dyn Replica) -> Result<Option<Requirement>, QueryError> {
        if self.read == self.all {
            return Ok(None);
        }
        let requirement = ReadRequirement {
            whole_position: true,
            cold: ColdEpochs::Page(self.last.map(Box::new)),
            ..ReadRequirement::default()
        };
        let page = replica.coverage(&requirement).await?;
        self.last = page.covered.last_epoch();
        self.read.add_all(&page.covered);
        let advances = self.last.is_some() && self.read.epochs() <= self.all.epochs();
        if advances && page.cold.as_deref() == Some(&self.all) {
            Ok(Some(page.covered))
        } else {
            Err(QueryError::cold_epochs_changed())
        }
    }
}

impl QueryError {
    /// The error of a query for cold epochs that are not those of the counter any more.
    #[must_use]
    pub fn cold_epochs_changed() -> Self {
        Self::Unreachable("its cold epochs changed while they were read".into())
    }
}

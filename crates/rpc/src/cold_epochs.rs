//! Answers summarize cold epochs as a digest. A node lists the epochs only if its own digest
//! differs.
//!
//! Invariant: a listing that ends without an error matches the digest exactly, even if the counter
//! changed between pages.

use serde::{Deserialize, Serialize};

use crate::{QueryError, ReadRequirement, Replica};
use headcount_model::{EpochKey, EpochsDigest, Requirement};

/// Maximum epochs in a page: about a megabyte.
pub const PAGE_EPOCHS_MAX: usize = 16_384;

/// How an answer with the whole position reports the cold epochs of its counter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ColdEpochs {
    /// Lists cold epochs like other epochs. Earlier releases understand only this form.
    #[default]
    Named,
    /// Reports only the cold epochs' [digest](crate::Coverage::cold).
    Digest,
    /// Lists no epochs at all, because the caller does not need any.
    Omitted,
    /// Reports the digest, and lists only the page of cold epochs after this key.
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
    /// Starts listing the epochs that an answer summarized as `digest`.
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

    /// The epochs of all remaining pages.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn read_all(mut self, replica: &dyn Replica) -> Result<Requirement, QueryError> {
        let mut epochs = Requirement::default();
        while let Some(page) = self.next(replica).await? {
            epochs.union_with(&page);
        }
        Ok(epochs)
    }
}

impl QueryError {
    /// The error for cold epochs that changed during a listing.
    #[must_use]
    pub fn cold_epochs_changed() -> Self {
        Self::Unreachable("its cold epochs changed while they were read".into())
    }
}

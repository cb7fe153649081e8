//! Answers summarize cold epochs as a digest. A node lists the epochs only if its own digest
//! differs.
//!
//! Invariant: a listing that ends without an error matches the digest exactly, even if the counter
//! changed between pages.

use crate::error::QueryError;
use crate::replica::Replica;
use crate::requirement::{ColdEpochs, ReadRequirement};
use headcount_model::SolePartition;
use headcount_replication::{Epoch, EpochsDigest, Requirement};

/// Maximum epochs in a page: about a megabyte.
pub const PAGE_EPOCHS_MAX: usize = 16_384;

/// Reads the cold epochs that an answer left out, page by page.
pub struct ColdPages {
    all: EpochsDigest,
    read: EpochsDigest,
    last: Option<Epoch>,
}

impl ColdPages {
    /// Starts listing the epochs that an answer summarized as `digest`.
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
            cold: ColdEpochs::Page(self.last.map(|last| Box::new((SolePartition, last)))),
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
    pub fn cold_epochs_changed() -> Self {
        Self::Unreachable("its cold epochs changed while they were read".into())
    }
}

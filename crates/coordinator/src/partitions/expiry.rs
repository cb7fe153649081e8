//! Raises and reads the horizon before which readings have expired.
//!
//! Invariant: a coordinator keeps no horizon. Each partition has its own, and the service's horizon
//! is the greatest of them.

use super::PartitionedCoordinator;
use crate::{Read, ReadError, ReadOptions, Receipt, WriteError};
use headcount_log::wire::VERSION_HORIZON;
use headcount_model::{Horizon, MeterQuestion, TenantItems};
use headcount_rpc::MeterQuery;

impl PartitionedCoordinator {
    /// Checks that all nodes can read a horizon.
    ///
    /// # Errors
    /// [`WriteError::OlderCounter`] or [`WriteError::FormatUnknown`].
    pub fn check_expiry(&self) -> Result<(), WriteError> {
        self.check_format(VERSION_HORIZON)
    }

    /// Durably raises every partition's horizon to at least `horizon`. Idempotent.
    ///
    /// # Errors
    /// Unless the error is a rejection, some partitions may have the horizon.
    pub async fn expire(&self, horizon: Horizon) -> Result<Receipt, WriteError> {
        // `Horizon::NONE` has no key that a counter could decode.
        let keys = (!horizon.is_none()).then(|| TenantItems::horizon(horizon, self.partitioning));
        self.write_at_once(Vec::from_iter(keys).into()).await
    }

    /// The greatest horizon of any partition.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub async fn horizon(&self, options: &ReadOptions) -> Result<Read<Horizon>, ReadError> {
        let nothing = MeterQuery {
            question: MeterQuestion::NamesIn(Vec::new()),
            key: None,
        };
        let read = self.read(&nothing, options).await?;
        Ok(Read {
            value: read.value.horizon,
            exact: read.exact,
            missing: read.missing,
            voided: false,
        })
    }
}

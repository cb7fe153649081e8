//! Raises and reads the horizon before which readings have expired.
//!
//! Invariant: a coordinator keeps no horizon. Each partition has its own, and the service's horizon
//! is the greatest of them. A completion writes only a horizon that some partition has already.

use std::time::Duration;

use futures_util::future::join_all;

use super::PartitionedCoordinator;
use crate::{Coordinator, Read, ReadError, ReadOptions, WriteError, WriteReceipt};
use headcount_model::{Horizon, MeterQuestion, TenantItems};
use headcount_rpc::{ListedQuery, MeterQuery, ReadRequirement};

/// How often a coordinator compares the partitions' horizons, by one query to each counter.
const COMPLETION_INTERVAL: Duration = Duration::from_secs(5);

/// How long a counter may take to report its horizon.
const HORIZON_TIMEOUT: Duration = Duration::from_secs(2);

/// A query whose answer has only the horizon.
fn horizon_query() -> MeterQuery {
    MeterQuery {
        question: MeterQuestion::NamesIn(Vec::new()),
        key: None,
    }
}

/// The greatest horizon of a partition's counters; `None` if none answers. A counter's status would
/// not do: it also shows the horizon of a restored store that the cluster has refused.
async fn horizon_of(part: &Coordinator) -> Option<Horizon> {
    let members = part.inner.members.member_set();
    let query = horizon_query();
    let nothing = ReadRequirement::default();
    let asked = Vec::from_iter(members.iter().map(|member| {
        tokio::time::timeout(HORIZON_TIMEOUT, query.ask(&*member.replica, &nothing))
    }));
    let answers = join_all(asked).await.into_iter().flatten().flatten();
    answers.map(|answer| answer.value.horizon).max()
}

impl PartitionedCoordinator {
    /// Durably raises every partition's horizon to at least `horizon`. Idempotent.
    ///
    /// # Errors
    /// Unless the error is a rejection, some partitions may have the horizon.
    pub async fn expire(&self, horizon: Horizon) -> Result<WriteReceipt, WriteError> {
        // `Horizon::NONE` has no key that a counter could decode.
        let keys = (!horizon.is_none()).then(|| TenantItems::horizon(horizon, self.partitioning));
        self.write_at_once(Vec::from_iter(keys).into()).await
    }

    /// Gives every partition the greatest horizon, if an interrupted expiry left one without it.
    /// Otherwise look-ups in that partition would show expired readings, and purges keep them.
    pub(super) async fn complete_expiry(&self) {
        if !self.is_partitioned() {
            return;
        }
        let horizons = join_all(self.parts.iter().map(horizon_of)).await;
        let known = || horizons.iter().flatten().copied();
        let greatest = known().max().unwrap_or_default();
        if known().any(|horizon| horizon < greatest)
            && let Err(error) = self.expire(greatest).await
        {
            tracing::warn!(%error, "an expiry holds in some partitions only; trying again");
        }
    }

    pub(super) async fn keep_completing_expiries(&self) -> ! {
        loop {
            tokio::time::sleep(COMPLETION_INTERVAL).await;
            self.complete_expiry().await;
        }
    }

    /// The greatest horizon of any partition.
    ///
    /// # Errors
    /// As for [`Self::read`].
    pub async fn horizon(&self, options: &ReadOptions) -> Result<Read<Horizon>, ReadError> {
        let read = self.read(&horizon_query(), options).await?;
        Ok(Read {
            value: read.value.horizon,
            exact: read.exact,
            missing: read.missing,
        })
    }
}

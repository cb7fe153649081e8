//! What a turn needs in a cluster: the lock, and everything that other coordinators acknowledged.
//!
//! Invariant: a turn's tenure is fixed before its barrier. If the broker confirms that tenure after
//! the append, every later holder's barrier follows the append.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};

use super::rounds::Rounds;
use super::turn::SpendError;
use crate::{Consistency, PartitionedCoordinator, ReadError, ReadOptions};
use headcount_rpc::CountsQuery;

/// How long a turn's barrier may take to reach a majority of the counters.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(5);

/// The coordinator that holds the lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    /// The name of the coordinator's process.
    pub name: String,
    /// The URL at which other nodes reach the coordinator.
    pub url: String,
}

/// The lock that allows one coordinator of a cluster to decide spends. A *tenure* is a time in
/// which a process holds the lock without interruption. A process numbers its tenures.
pub trait Lock: Send + Sync {
    /// Starts an attempt to take the lock.
    fn request(&self);

    /// The current tenure, if this process believes that it holds the lock.
    fn tenure(&self) -> Option<u64>;

    /// Returns a tenure that provably lasted until after the call began.
    fn confirm(&self) -> BoxFuture<'_, Option<u64>>;

    /// This process during a tenure, and otherwise the coordinator that announces the lock.
    fn holder(&self) -> Option<Holder>;

    /// Releases the lock, and ignores later requests.
    fn release(&self) -> BoxFuture<'_, ()>;
}

/// The lock, with the requests that the turns of all tenants share.
pub(super) struct Cluster {
    pub(super) lock: Arc<dyn Lock>,
    coordinator: PartitionedCoordinator,
    barriers: Rounds<Result<(), ReadError>>,
    confirmations: Rounds<Option<u64>>,
}

/// The tenure in which a turn began.
pub(super) struct Tenure<'c> {
    cluster: &'c Cluster,
    number: u64,
}

impl Cluster {
    pub(super) fn new(coordinator: PartitionedCoordinator, lock: Arc<dyn Lock>) -> Self {
        Self {
            lock,
            coordinator,
            barriers: Rounds::new(),
            confirmations: Rounds::new(),
        }
    }

    /// Afterwards, session reads include all that any coordinator acknowledged before the call.
    pub(super) async fn begin_turn<E>(&self) -> Result<Tenure<'_>, SpendError<E>> {
        let number = self.lock.tenure().ok_or_else(SpendError::not_holder)?;
        let caught_up = self.barriers.share(self.catch_up()).await;
        caught_up.map_err(SpendError::Barrier)?;
        Ok(Tenure {
            cluster: self,
            number,
        })
    }

    /// Makes an empty strong read, because session reads cover every earlier exact answer.
    async fn catch_up(&self) -> Result<(), ReadError> {
        let nothing = CountsQuery(Arc::new([]));
        let options = ReadOptions {
            consistency: Consistency::Strong,
            after: None,
            also_after: Vec::new(),
            timeout: BARRIER_TIMEOUT,
        };
        let parts = self.coordinator.parts().iter();
        try_join_all(parts.map(|part| part.read(&nothing, &options))).await?;
        Ok(())
    }
}

impl Tenure<'_> {
    /// Whether the tenure lasted until after this call began.
    pub(super) async fn is_confirmed(&self) -> bool {
        let request = async { self.cluster.lock.confirm().await };
        self.cluster.confirmations.share(request).await == Some(self.number)
    }
}

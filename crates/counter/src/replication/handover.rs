//! Verifies that a replica of a moved partition can retire without losing batches.
//!
//! Invariant: a replica retires only when the successors have every batch in its store and queue.
//! Even a complete successor may lack some, because a coordinator with outdated settings publishes
//! only to the queues that it knows.

use std::time::Duration;

use futures_util::future::join_all;
use thiserror::Error;

use super::barriers::NoBarrier;
use crate::{LocalCounter, PassBarriers, Peers};
use headcount_replication::CounterName;
use headcount_rpc::{QueryError, comes_to_hold};
use headcount_store::StoreReader;

/// Timeout for a successor to fetch missing batches. Anti-entropy runs every few seconds.
const COVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Compares a replica with its successors. Cheap to clone.
#[derive(Clone)]
pub struct Handover<R> {
    own: LocalCounter<R>,
    pass_barriers: PassBarriers,
    peers: Peers,
    timeout: Duration,
}

/// Why a replica is still needed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NotHandedOver {
    /// The replica may have unapplied batches in its queue.
    #[error("its queue may have batches that it has not applied: {0}")]
    Behind(#[from] NoBarrier),
    /// The replica does not consume its queue, because its disk is full or a batch does not decode.
    #[error(
        "it can't read its queue, which may have the only copy of a batch; headcount status tells \
         why"
    )]
    Halted,
    /// A successor does not answer.
    #[error("{name}, which holds the partition now, does not answer: {error}")]
    Silent {
        /// The successor.
        name: CounterName,
        /// What is wrong.
        error: QueryError,
    },
    /// A successor lacks something.
    #[error("{0}, which holds the partition now, lacks batches that only this replica may have")]
    Lacks(CounterName),
}

impl<R: StoreReader> Handover<R> {
    /// The handover of `own`. `pass_barriers` passes barriers through its queue.
    pub fn new(own: LocalCounter<R>, pass_barriers: PassBarriers, peers: Peers) -> Self {
        Self {
            own,
            pass_barriers,
            peers,
            timeout: COVER_TIMEOUT,
        }
    }

    /// Sets how long the successors get to catch up.
    #[cfg(test)]
    pub(crate) fn within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Checks that `successors` have everything that the replica has, and everything that was in
    /// its queue when this was called. The successors get some time to catch up.
    ///
    /// # Errors
    /// [`NotHandedOver`]. Check again later.
    pub async fn verify(&self, successors: &[CounterName]) -> Result<(), NotHandedOver> {
        if self.own.is_halted() {
            return Err(NotHandedOver::Halted);
        }
        (self.pass_barriers)().await?;
        let position = self.own.reader.committed().position().requirement();
        let peers = (self.peers)();
        let asked = successors.iter().map(async |name| {
            let silent = |error| NotHandedOver::Silent {
                name: name.clone(),
                error,
            };
            let peer = peers.iter().find(|peer| peer.name() == name.as_str());
            let unknown = || silent(QueryError::Unreachable("it was not discovered".into()));
            let peer = peer.ok_or_else(unknown)?;
            let has_all = comes_to_hold(&**peer, &position, self.timeout).await;
            if has_all.map_err(silent)? {
                Ok(())
            } else {
                Err(NotHandedOver::Lacks(name.clone()))
            }
        });
        join_all(asked).await.into_iter().collect()
    }
}

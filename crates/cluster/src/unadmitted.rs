//! Guards a restored counter against queries from other nodes.
//!
//! Invariant: a restored counter serves no data until the cluster admits it. Nodes that knew the
//! previous counter at this address would otherwise copy the restored keys or spread the erasures.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use headcount_counter::LocalCounter;
use headcount_model::Growth;
use headcount_rpc::{
    Answering, Answers, ErasureReply, ErasureRequest, Peer, Query, QueryError, ReadRequirement,
    Replica, SnapshotStream, Status,
};
use headcount_store::StoreReader;

const UNADMITTED: &str = "its restored history has not joined the cluster yet";

/// A restored counter that refuses reads, erasure requests and snapshots until it is admitted.
pub struct Unadmitted<R> {
    counter: LocalCounter<R>,
    store: R,
}

impl<R: StoreReader> Unadmitted<R> {
    /// Guards `counter`, whose `store` is restored.
    pub fn new(counter: LocalCounter<R>, store: R) -> Self {
        Self { counter, store }
    }

    /// A store that was admitted has a generation.
    fn is_admitted(&self) -> bool {
        self.store.generation().is_some()
    }

    fn guard<'a, T: Send + 'a>(
        &self,
        answer: impl FnOnce() -> BoxFuture<'a, Result<T, QueryError>>,
    ) -> BoxFuture<'a, Result<T, QueryError>> {
        if self.is_admitted() {
            answer()
        } else {
            std::future::ready(Err(QueryError::Unreachable(UNADMITTED.into()))).boxed()
        }
    }
}

impl<R: StoreReader, Q: Query> Answers<Q> for Unadmitted<R>
where
    LocalCounter<R>: Answers<Q>,
{
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q> {
        self.guard(|| self.counter.read(query, requirement))
    }
}

impl<R: StoreReader> Replica for Unadmitted<R> {
    fn name(&self) -> &str {
        self.counter.name()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>> {
        async {
            let mut status = self.counter.status().await?;
            if !self.is_admitted() {
                (status.complete, status.doubt) = (false, Some(UNADMITTED.to_owned()));
            }
            Ok(status)
        }
        .boxed()
    }

    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>> {
        self.counter.growth()
    }

    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>> {
        self.guard(|| self.counter.erasure(request))
    }
}

impl<R: StoreReader> Peer for Unadmitted<R> {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        self.guard(|| self.counter.snapshot())
    }
}

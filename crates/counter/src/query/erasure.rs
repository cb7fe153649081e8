//! Handles requests to list erased tenants, purge their keys, and reopen their names for reuse.
//!
//! Invariant: only a standalone counter reopens a name. In a cluster, a peer's snapshot would bring
//! back the erasure mark (the tenant's tombstone) and hide items acknowledged since.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::LocalCounter;
use headcount_model::{PurgeProgress, TenantName};
use headcount_rpc::{ERASED_PAGE_MAX, ErasureReply, ErasureRequest};
use headcount_store::StoreReader;

/// What a purge removes.
pub(crate) enum PurgeOf {
    /// Erased tenants. The name, if any, is reopened afterwards.
    Tenants(Option<TenantName>),
    /// Erased tenants, and the versions of readings that no longer count.
    Readings,
}

/// Starts a purge. The error is the state of a purge that cannot start.
pub(crate) type BeginPurge =
    Arc<dyn Fn(PurgeOf) -> BoxFuture<'static, Result<(), PurgeProgress>> + Send + Sync>;

impl<R: StoreReader> LocalCounter<R> {
    pub(super) async fn reply(&self, request: ErasureRequest) -> ErasureReply {
        let mut tenants = Vec::new();
        let begun = match request {
            ErasureRequest::List(after) => {
                let committed = self.reader.committed();
                let erased = committed.erased().after(after.as_ref());
                tenants.extend(erased.take(ERASED_PAGE_MAX).cloned());
                Ok(())
            }
            ErasureRequest::Purge => (self.begin_purge)(PurgeOf::Tenants(None)).await,
            ErasureRequest::PurgeReadings => (self.begin_purge)(PurgeOf::Readings).await,
            ErasureRequest::Reopen(name) if self.is_alone => {
                (self.begin_purge)(PurgeOf::Tenants(Some(name))).await
            }
            ErasureRequest::Reopen(_) => Err(PurgeProgress::failed(
                "a counter of a cluster reopens no name".to_owned(),
            )),
            ErasureRequest::Progress => Ok(()),
        };
        let purge = begun.err().unwrap_or_else(|| self.reader.purge_progress());
        ErasureReply { tenants, purge }
    }
}

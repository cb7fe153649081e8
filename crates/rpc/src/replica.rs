//! What coordinators and other counters require of a counter.
//!
//! Invariant: a local and a remote counter keep the same [contract](crate).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use crate::erasure::{ERASED_PAGE_MAX, ErasureReply, ErasureRequest};
use crate::error::QueryError;
use crate::queries::{AnswersAll, CountsQuery};
use crate::requirement::{Coverage, ReadRequirement};
use crate::status::Status;
use headcount_model::{ErasedTenants, Growth};

/// A local or remote counter that coordinators can query, under the [crate's contract](crate).
pub trait Replica: AnswersAll {
    /// The counter's name.
    fn name(&self) -> &str;

    /// Returns only the coverage of an answer.
    fn coverage<'a>(
        &'a self,
        requirement: &'a ReadRequirement,
    ) -> BoxFuture<'a, Result<Coverage, QueryError>> {
        async move {
            let nobody = CountsQuery(Arc::new([]));
            Ok(self.read(&nobody, requirement).await?.coverage)
        }
        .boxed()
    }

    /// Returns the counter's status, without waiting.
    fn status(&self) -> BoxFuture<'_, Result<Status, QueryError>>;

    /// Returns the [`GROWTH_TENANTS`] fastest-growing tenants.
    fn growth(&self) -> BoxFuture<'_, Result<Growth, QueryError>>;

    /// Handles a request about erased tenants.
    fn erasure(&self, request: ErasureRequest) -> BoxFuture<'_, Result<ErasureReply, QueryError>>;
}

/// All erased tenants of a counter.
///
/// # Errors
/// If the counter does not answer.
pub async fn erased_tenants(replica: &dyn Replica) -> Result<ErasedTenants, QueryError> {
    let mut listed = ErasedTenants::default();
    let mut after = None;
    loop {
        let page = replica.erasure(ErasureRequest::List(after)).await?;
        after = page.tenants.get(ERASED_PAGE_MAX - 1).cloned();
        listed.extend(page.tenants);
        if after.is_none() {
            return Ok(listed);
        }
    }
}

/// The number of tenants that a counter reports as the fastest growing ones.
pub const GROWTH_TENANTS: usize = 20;

/// The bytes of a snapshot, in frames of bounded size.
pub type SnapshotStream = BoxStream<'static, Result<Bytes, QueryError>>;

/// A counter from which others can catch up.
pub trait Peer: Replica {
    /// Returns the state of the counter's last commit with all its keys. The counter keeps running.
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>>;
}

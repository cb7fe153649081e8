//! Erasing tenants, purging their keys, and reopening their names.
//!
//! Invariant: an erasure is acknowledged once every partition's log has its mark (the tenant's
//! tombstone). A name reopens only when no partition has the mark, so a stale mark never hides an
//! acknowledged item.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use thiserror::Error;

use super::PartitionedCoordinator;
use crate::membership::erased::KnownErased;
use crate::{WriteError, WriteReceipt};
use headcount_model::{
    ERASED_TENANTS_MAX, ErasedTenants, Partition, PurgeProgress, TenantItems, TenantName,
};
use headcount_rpc::ErasureRequest;

/// How often a reopening checks whether its purge has ended.
const REOPEN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a coordinator looks for marks that some partition lacks. After writing any, it also
/// waits for `COMPLETION_PAUSE`, because lagging counters report new marks late.
const COMPLETION_INTERVAL: Duration = Duration::from_secs(1);
const COMPLETION_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of marks per post when completing erasures.
const MARKS_PER_POST_MAX: usize = 256;

/// Why a tenant is not erased, or not reopened.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EraseError {
    /// The mark was not acknowledged. Unless the error is a rejection, the mark may be durable in
    /// some partitions.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The limit of erased names is reached.
    #[error("{ERASED_TENANTS_MAX} tenants are erased already, which is the limit")]
    TooMany,
    /// An earlier request to reopen the name is still running.
    #[error("the tenant is being reopened")]
    Reopening,
    /// Only a standalone service can reopen names.
    #[error("a cluster cannot reopen a name, because a counter that was down would erase it again")]
    InCluster,
    /// The erasure is durable, but another coordinator may not know of it, for this reason.
    #[error("another coordinator may still acknowledge its items, because {0}")]
    Untold(String),
    /// The purge failed. The tenant stays erased.
    #[error("the purge failed: {0}")]
    Purge(String),
}

/// The purge progress of one counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterPurge {
    /// The counter's name.
    pub name: String,
    /// The partition that the counter holds; `None` if the cluster has only one.
    pub partition: Option<Partition>,
    /// The progress. `problem` is also set if the counter does not answer.
    pub progress: PurgeProgress,
}

/// Guards a mark in flight: on drop, records the tenant as possibly erased. Even if the outcome is
/// unknown or the client disconnects, the tenant's items must be rejected from then on, because
/// counters would drop them.
struct PendingMark<'e>(&'e KnownErased, Option<&'e TenantName>);

impl Drop for PendingMark<'_> {
    fn drop(&mut self) {
        if let Some(tenant) = self.1 {
            self.0.add_doubtful(tenant);
        }
    }
}

/// A per-tenant lock, held while dropping or completing the tenant's mark.
struct TenantLock<'t>(&'t KnownErased, &'t TenantName);

impl<'t> TenantLock<'t> {
    fn take(known: &'t KnownErased, name: &'t TenantName) -> Option<Self> {
        let is_free = known.reopening.lock().insert(name.clone());
        is_free.then(|| Self(known, name))
    }
}

impl Drop for TenantLock<'_> {
    fn drop(&mut self) {
        self.0.reopening.lock().remove(self.1);
    }
}

impl PartitionedCoordinator {
    /// The tenants that are or may be erased; `None` if no tenant ever was. The caller of
    /// [`write`](Self::write) must reject their items.
    #[inline]
    pub fn erased(&self) -> Option<Arc<ErasedTenants>> {
        self.erased.get()
    }

    /// Like [`erased`](Self::erased), but first fetches the erasures that counters' answers have
    /// revealed, with a timeout of a few seconds. Makes no request if nothing has changed.
    pub async fn learn_erased(&self) -> Option<Arc<ErasedTenants>> {
        for part in self.parts() {
            part.inner.members.learn_erased().await;
        }
        self.erased()
    }

    /// Whether a tenant is known to be durably erased. After an erasure with an unknown outcome,
    /// the tenant's items are rejected but this returns `false`: a client that saw the tenant as
    /// erased would not retry the erasure.
    pub fn is_erased(&self, tenant: &str) -> bool {
        self.erased.is_certain(tenant)
    }

    /// Whether the service is standalone, and can therefore [reopen](Self::reopen) names.
    pub fn is_alone(&self) -> bool {
        self.part(Partition(0)).inner.writer.tells_new
    }

    /// A number that changes with each reopening and each process start. If it stays the same while
    /// the partitions are copied, the copies do not mix a tenant's data from before and after a
    /// reopening, unless one of the copies has the tenant's mark.
    pub fn reopenings(&self) -> u64 {
        let start = self.part(Partition(0)).inner.writer.epoch.0 as u64;
        start.wrapping_add(self.erased.reopenings.load(Ordering::SeqCst))
    }

    /// Erases a tenant durably. Idempotent.
    ///
    /// # Errors
    /// [`EraseError::Write`], [`EraseError::TooMany`] or [`EraseError::Reopening`].
    pub async fn erase(&self, tenant: &TenantName) -> Result<WriteReceipt, EraseError> {
        // A cluster never reopens names: there, the lock only means that an erasure is being
        // completed.
        if self.is_alone() && self.erased.reopening.lock().contains(tenant) {
            return Err(EraseError::Reopening);
        }
        self.check_room_to_erase(tenant)?;
        let mut pending = PendingMark(&self.erased, Some(tenant));
        let written = self.write_mark(tenant).await;
        match &written {
            Ok(_) => self.erased.add(Vec::from_iter(pending.1.take().cloned())),
            Err(error) if error.is_rejection() => pending.1 = None,
            Err(_) => {}
        }
        Ok(written?)
    }

    pub(super) fn check_room_to_erase(&self, tenant: &TenantName) -> Result<(), EraseError> {
        let is_full = |erased: Arc<ErasedTenants>| {
            erased.len() >= ERASED_TENANTS_MAX && !erased.hides(tenant)
        };
        if self.erased().is_some_and(is_full) {
            return Err(EraseError::TooMany);
        }
        Ok(())
    }

    async fn write_mark(&self, tenant: &TenantName) -> Result<WriteReceipt, WriteError> {
        let mark = TenantItems::mark(tenant, self.partitioning);
        self.write_at_once(vec![mark].into()).await
    }

    /// Completes the erasures and the expiry that a crash has interrupted. A failure only warns,
    /// because a service must start on a full disk.
    pub async fn complete_deletions(&self) {
        self.try_marks(&self.missing_marks().await).await;
        self.complete_expiry().await;
    }

    /// Completes partial erasures and expiries in an endless loop. A write may reach only some
    /// partitions, and in a cluster a partition may be restored at any time.
    pub async fn keep_completing_deletions(&self) -> ! {
        tokio::select! {
            biased;
            never = self.keep_completing_erasures() => never,
            never = self.keep_completing_expiries() => never,
        }
    }

    async fn keep_completing_erasures(&self) -> ! {
        let mut suspects = ErasedTenants::default();
        loop {
            tokio::time::sleep(COMPLETION_INTERVAL).await;
            if self.erased().is_none() {
                continue;
            }
            // A mark that is missing in one round only belongs to an erasure in progress. Locking
            // its tenant would refuse the reopening that may follow.
            let before = std::mem::replace(&mut suspects, self.missing_marks().await);
            let mut missing = ErasedTenants::default();
            missing.extend(suspects.iter().filter(|name| before.hides(name)).cloned());
            self.try_marks(&missing).await;
            if !missing.is_empty() {
                tokio::time::sleep(COMPLETION_PAUSE).await;
            }
        }
    }

    /// Rewrites the marks that a partition lacks because an erasure or a reopening was interrupted.
    /// Otherwise such a tenant would keep part of its count while its posts are rejected.
    async fn try_marks(&self, missing: &ErasedTenants) {
        if let Err(error) = self.write_marks(missing).await {
            tracing::warn!(%error, "an erasure holds in some partitions only; trying again");
        }
    }

    /// The erased tenants whose mark is missing from all counters of at least one partition.
    async fn missing_marks(&self) -> ErasedTenants {
        let mut missing = ErasedTenants::default();
        if !self.is_partitioned() {
            return missing;
        }
        let each = Vec::from_iter(self.parts.iter().map(|part| &part.inner.members));
        let digests = join_all(each.iter().map(|members| members.erased_digests())).await;
        self.learn_erased().await;
        let erased = self.erased.certain();
        for (members, digests) in each.into_iter().zip(digests) {
            if !digests.is_empty() && !digests.contains(&erased.digest()) {
                let marks = members.marks().await;
                missing.extend(erased.iter().filter(|tenant| !marks.hides(tenant)).cloned());
            }
        }
        missing
    }

    async fn write_marks(&self, tenants: &ErasedTenants) -> Result<(), WriteError> {
        for names in Vec::from_iter(tenants.iter()).chunks(MARKS_PER_POST_MAX) {
            // The lock prevents a reopening between the check and the write of the mark.
            let locks = Vec::from_iter(
                names
                    .iter()
                    .filter_map(|name| TenantLock::take(&self.erased, name)),
            );
            let erased = locks.iter().filter(|lock| self.is_erased(lock.1.as_str()));
            let marks =
                Vec::from_iter(erased.map(|lock| TenantItems::mark(lock.1, self.partitioning)));
            self.write_at_once(marks.into()).await?;
        }
        Ok(())
    }

    /// Makes an erased name usable again, with no items or voids. Returns `false`, and changes
    /// nothing, if the tenant is not erased.
    ///
    /// Takes as long as a purge. If the future is dropped, posts to the tenant may be rejected
    /// until the next call.
    ///
    /// # Errors
    /// Any [`EraseError`] but `TooMany` and `Untold`.
    pub async fn reopen(&self, tenant: &TenantName) -> Result<bool, EraseError> {
        if !self.is_alone() {
            return Err(EraseError::InCluster);
        }
        let _lock = TenantLock::take(&self.erased, tenant).ok_or(EraseError::Reopening)?;
        if !self
            .learn_erased()
            .await
            .is_some_and(|erased| erased.hides(tenant))
        {
            return Ok(false);
        }
        // A crash may have left the mark in some partitions only.
        self.write_mark(tenant).await?;
        // Now every partition has the mark, and none has dropped it.
        self.erased.reopenings.fetch_add(1, Ordering::SeqCst);
        let mut request = ErasureRequest::Reopen(tenant.clone());
        let mut problem = None;
        loop {
            let counters = self.ask_all(&request).await;
            let mut all = counters.iter().map(|counter| &counter.progress);
            problem = problem.or(all.clone().find_map(|progress| progress.problem.clone()));
            if !all.any(|progress| progress.running) {
                break;
            }
            if !self.is_open() {
                return Err(WriteError::Closed.into());
            }
            request = ErasureRequest::Progress;
            tokio::time::sleep(REOPEN_POLL_INTERVAL).await;
        }
        // Check the marks themselves: a later purge may have overwritten this purge's error.
        for part in self.parts() {
            if part.inner.members.may_have_mark(tenant).await {
                let why = problem.unwrap_or_else(|| "it was interrupted".to_owned());
                return Err(EraseError::Purge(why));
            }
        }
        self.erased.reopenings.fetch_add(1, Ordering::SeqCst);
        self.erased.remove(tenant).await;
        Ok(true)
    }

    /// Starts a purge on every counter, which removes the keys of erased tenants from its files.
    /// Each counter first applies everything that was acknowledged before the call.
    ///
    /// # Errors
    /// If appending a barrier or a missing mark fails.
    pub async fn purge(&self) -> Result<Vec<CounterPurge>, WriteError> {
        self.begin_purge(&ErasureRequest::Purge).await
    }

    /// Like [`Self::purge`], and also removes the versions of readings that no longer count.
    ///
    /// # Errors
    /// As for [`Self::purge`].
    pub async fn purge_readings(&self) -> Result<Vec<CounterPurge>, WriteError> {
        self.begin_purge(&ErasureRequest::PurgeReadings).await
    }

    async fn begin_purge(&self, request: &ErasureRequest) -> Result<Vec<CounterPurge>, WriteError> {
        // Purge even if a full disk rejects a missing mark: the purge may free the space for it.
        let refused = match self.write_marks(&self.missing_marks().await).await {
            Err(error @ (WriteError::DiskFull | WriteError::PartlyRejected)) => Err(error),
            completed => Ok(completed?),
        };
        let begun = self.parts.iter().map(async |part| {
            let writer = &part.inner.writer;
            let members = &part.inner.members;
            let limit = writer.options.accept_timeout;
            let barrier = tokio::time::timeout(limit, writer.append_barrier()).await;
            let barrier = barrier.unwrap_or(Err(WriteError::TimedOut))?;
            Ok(members.ask_all(request, vec![barrier]).await)
        });
        let begun: Result<_, _> = join_all(begun).await.into_iter().collect();
        refused.and(begun).map(|replies| self.by_partition(replies))
    }

    /// The progress of each counter's last purge.
    pub async fn purge_progress(&self) -> Vec<CounterPurge> {
        self.ask_all(&ErasureRequest::Progress).await
    }

    async fn ask_all(&self, request: &ErasureRequest) -> Vec<CounterPurge> {
        let members = self.parts.iter().map(|part| &part.inner.members);
        self.by_partition(
            join_all(members.map(|members| members.ask_all(request, Vec::new()))).await,
        )
    }

    fn by_partition(&self, replies: Vec<Vec<(String, PurgeProgress)>>) -> Vec<CounterPurge> {
        let each = self
            .partitions()
            .zip(replies)
            .flat_map(|(partition, replies)| {
                let replies = replies.into_iter();
                replies.map(move |(name, progress)| CounterPurge {
                    name,
                    partition,
                    progress,
                })
            });
        each.collect()
    }
}

//! Erasing tenants, purging their keys, and reopening their names.
//!
//! Invariant: an erasure is acknowledged once the log of every partition has its mark. A name is
//! open again only when no partition has the mark, so no acknowledged item meets a former one.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use thiserror::Error;

use super::PartitionedCoordinator;
use crate::membership::erased::KnownErased;
use crate::{Receipt, WriteError};
use headcount_log::wire::VERSION_DELETIONS;
use headcount_model::{
    ERASED_TENANTS_MAX, ErasedTenants, Partition, PurgeProgress, TenantItems, TenantName,
};
use headcount_rpc::ErasureRequest;

/// How often a reopening checks whether its purge has ended.
const REOPEN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a coordinator of a cluster looks for erasures that some partition lacks, and its
/// pause after it has found one: counters that are behind show the marks late.
const COMPLETION_INTERVAL: Duration = Duration::from_secs(1);
const COMPLETION_PAUSE: Duration = Duration::from_secs(5);

/// The most marks of one post that completes erasures.
const MARKS_AT_ONCE: usize = 256;

/// Why a tenant is not erased, or not reopened.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EraseError {
    /// The mark is not acknowledged. Unless that is a rejection, it may hold in some partitions.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The limit of erased names is reached.
    #[error("{ERASED_TENANTS_MAX} tenants are erased already, which is the limit")]
    TooMany,
    /// An earlier request to reopen the name has not ended.
    #[error("the tenant is being reopened")]
    Reopening,
    /// Only a service that runs alone reopens names.
    #[error("a cluster cannot reopen a name, because a counter that was down would erase it again")]
    InCluster,
    /// The purge failed. The tenant stays erased.
    #[error("the purge failed: {0}")]
    Purge(String),
}

/// How far one counter is with its purge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CounterPurge {
    /// Its name.
    pub name: String,
    /// The partition that it holds; `None` if there is only one.
    pub partition: Option<Partition>,
    /// Its progress. It has a problem if the counter does not answer.
    pub progress: PurgeProgress,
}

/// A mark on its way. Also if its outcome is unknown, or its client has left, the tenant's items
/// must be refused from then on: counters would drop them.
struct Erasing<'e>(&'e KnownErased, Option<&'e TenantName>);

impl Drop for Erasing<'_> {
    fn drop(&mut self) {
        if let Some(tenant) = self.1 {
            self.0.add_doubtful(tenant);
        }
    }
}

/// The sole right to drop or to complete the mark of a name.
struct Turn<'t>(&'t KnownErased, &'t TenantName);

impl<'t> Turn<'t> {
    fn take(known: &'t KnownErased, name: &'t TenantName) -> Option<Self> {
        let is_free = known.reopening.lock().insert(name.clone());
        is_free.then(|| Self(known, name))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.reopening.lock().remove(self.1);
    }
}

impl PartitionedCoordinator {
    /// The tenants that are or may be erased; `None` if there never was one. The caller of
    /// [`write`](Self::write) refuses their items.
    #[inline]
    #[must_use]
    pub fn erased(&self) -> Option<Arc<ErasedTenants>> {
        self.erased.get()
    }

    /// The same, with all that the answers of counters have shown so far, as far as they can be
    /// listed within seconds. It asks nobody if nothing has changed.
    pub async fn learn_erased(&self) -> Option<Arc<ErasedTenants>> {
        for part in self.parts() {
            part.inner.members.learn_erased().await;
        }
        self.erased()
    }

    /// Whether a tenant is known to be erased durably. After an erasure with an unknown outcome its
    /// items are refused, but nobody may be told that it is erased: they would not repeat it.
    #[must_use]
    pub fn is_erased(&self, tenant: &str) -> bool {
        self.erased.is_certain(tenant)
    }

    /// Whether the service runs alone, and can therefore [reopen](Self::reopen) names.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.part(Partition(0)).inner.writer.tells_new
    }

    /// A number that changes with each reopening and each start. Copies of partitions that are made
    /// while it stays the same have no tenant from before and from after its reopening, unless one
    /// of them has its mark.
    #[must_use]
    pub fn reopenings(&self) -> u64 {
        let start = self.part(Partition(0)).inner.writer.epoch.0 as u64;
        start.wrapping_add(self.erased.reopenings.load(Ordering::SeqCst))
    }

    /// Erases a tenant durably. That can be repeated.
    ///
    /// # Errors
    /// [`EraseError::Write`], [`EraseError::TooMany`] or [`EraseError::Reopening`].
    pub async fn erase(&self, tenant: &TenantName) -> Result<Receipt, EraseError> {
        // In a cluster, only the completion of an erasure takes turns.
        if self.is_alone() && self.erased.reopening.lock().contains(tenant) {
            return Err(EraseError::Reopening);
        }
        let is_full = |it: Arc<ErasedTenants>| it.len() >= ERASED_TENANTS_MAX && !it.hides(tenant);
        if self.erased().is_some_and(is_full) {
            return Err(EraseError::TooMany);
        }
        let mut erasing = Erasing(&self.erased, Some(tenant));
        let written = self.write_mark(tenant).await;
        match &written {
            Ok(_) => self.erased.add(Vec::from_iter(erasing.1.take().cloned())),
            Err(error) if error.is_rejection() => erasing.1 = None,
            Err(_) => {}
        }
        Ok(written?)
    }

    async fn write_mark(&self, tenant: &TenantName) -> Result<Receipt, WriteError> {
        let mark = TenantItems::mark(tenant, self.partitioning);
        self.write(vec![mark].into()).await
    }

    /// Completes erasures for as long as it is polled. In a cluster, a coordinator may die between
    /// two partitions, and a restored partition may come at any time.
    pub async fn keep_completing_erasures(&self) -> Infallible {
        loop {
            tokio::time::sleep(COMPLETION_INTERVAL).await;
            if self.erased().is_none() {
                continue;
            }
            let missing = self.missing_marks().await;
            if let Err(error) = self.write_marks(&missing).await {
                tracing::warn!(%error, "an erasure holds in some partitions only; trying again");
            }
            if !missing.is_empty() {
                tokio::time::sleep(COMPLETION_PAUSE).await;
            }
        }
    }

    /// Writes the marks again that a partition lacks, because an erasure or a reopening was
    /// interrupted. Such a tenant is refused, and would keep a part of its count.
    ///
    /// # Errors
    /// If the marks are not acknowledged.
    pub async fn complete_erasures(&self) -> Result<(), WriteError> {
        self.write_marks(&self.missing_marks().await).await
    }

    /// The erased tenants whose mark no counter of some partition shows.
    async fn missing_marks(&self) -> ErasedTenants {
        let mut missing = ErasedTenants::default();
        if !self.several() {
            return missing;
        }
        let each = Vec::from_iter(self.parts.iter().map(|it| &it.inner.members));
        let digests = join_all(each.iter().map(|it| it.erased_digests())).await;
        self.learn_erased().await;
        let erased = self.erased.certain();
        for (members, digests) in each.into_iter().zip(digests) {
            if !digests.is_empty() && !digests.contains(&erased.digest()) {
                let marks = members.marks().await;
                missing.extend(erased.iter().filter(|it| !marks.hides(it)).cloned());
            }
        }
        missing
    }

    async fn write_marks(&self, tenants: &ErasedTenants) -> Result<(), WriteError> {
        for names in Vec::from_iter(tenants.iter()).chunks(MARKS_AT_ONCE) {
            // With its turn, a name cannot be reopened between the check and its mark.
            let turns = Vec::from_iter(names.iter().filter_map(|it| Turn::take(&self.erased, it)));
            let erased = turns.iter().filter(|turn| self.is_erased(turn.1.as_str()));
            let marks = Vec::from_iter(erased.map(|it| TenantItems::mark(it.1, self.partitioning)));
            self.write(marks.into()).await?;
        }
        Ok(())
    }

    /// Gives an erased name back, without items and voids. Returns `false`, and changes nothing, if
    /// it is not erased. It takes as long as a purge. If the future is dropped, the name may stay
    /// refused until the next call.
    ///
    /// # Errors
    /// Any [`EraseError`] but `TooMany`.
    pub async fn reopen(&self, tenant: &TenantName) -> Result<bool, EraseError> {
        if !self.is_alone() {
            return Err(EraseError::InCluster);
        }
        let _turn = Turn::take(&self.erased, tenant).ok_or(EraseError::Reopening)?;
        if !self.learn_erased().await.is_some_and(|it| it.hides(tenant)) {
            return Ok(false);
        }
        // A crash may have left the mark in some partitions only.
        self.write_mark(tenant).await?;
        // Now every partition has the mark, and none has dropped it.
        self.erased.reopenings.fetch_add(1, Ordering::SeqCst);
        let (mut request, mut problem) = (ErasureRequest::Reopen(tenant.clone()), None);
        loop {
            let counters = self.ask_all(&request).await;
            let mut all = counters.iter().map(|it| &it.progress);
            problem = problem.or(all.clone().find_map(|it| it.problem.clone()));
            if !all.any(|it| it.running) {
                break;
            }
            if !self.is_open() {
                return Err(WriteError::Closed.into());
            }
            request = ErasureRequest::Progress;
            tokio::time::sleep(REOPEN_POLL_INTERVAL).await;
        }
        // A purge that began after this one failed would hide its problem.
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

    /// Lets every counter begin to remove the keys of erased tenants from its files, once it has
    /// everything that was acknowledged before.
    ///
    /// # Errors
    /// If a node is not upgraded, or the log takes no barrier or no mark that a partition lacks.
    pub async fn purge(&self) -> Result<Vec<CounterPurge>, WriteError> {
        self.begin_purge(&ErasureRequest::Purge).await
    }

    /// Like [`Self::purge`], and also removes the versions of readings that no longer count.
    ///
    /// # Errors
    /// The same.
    pub async fn purge_readings(&self) -> Result<Vec<CounterPurge>, WriteError> {
        self.begin_purge(&ErasureRequest::PurgeReadings).await
    }

    async fn begin_purge(&self, request: &ErasureRequest) -> Result<Vec<CounterPurge>, WriteError> {
        self.check_format(VERSION_DELETIONS)?;
        // The purge may free the space for a mark that a full partition lacks.
        let refused = match self.complete_erasures().await {
            Err(error @ (WriteError::DiskFull | WriteError::PartlyRejected)) => Err(error),
            completed => Ok(completed?),
        };
        let begun = self.parts.iter().map(async |part| {
            let (writer, members) = (&part.inner.writer, &part.inner.members);
            let limit = writer.options.accept_timeout;
            let barriers = tokio::time::timeout(limit, writer.append_barriers()).await;
            let barriers = barriers.unwrap_or(Err(WriteError::TimedOut))?;
            Ok(members.ask_all(request, barriers).await)
        });
        let begun: Result<_, _> = join_all(begun).await.into_iter().collect();
        refused.and(begun).map(|it| self.by_partition(it))
    }

    /// How far each counter is with its last purge.
    pub async fn purge_progress(&self) -> Vec<CounterPurge> {
        self.ask_all(&ErasureRequest::Progress).await
    }

    async fn ask_all(&self, request: &ErasureRequest) -> Vec<CounterPurge> {
        let members = self.parts.iter().map(|part| &part.inner.members);
        self.by_partition(join_all(members.map(|it| it.ask_all(request, Vec::new()))).await)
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

//! Runs single queries over readings, within a share's limits on concurrency and memory.
//!
//! Invariant: a read that may allocate more than [`UNRESERVED_BYTES_MAX`] holds a permit for that
//! memory until its answer is dropped.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use crate::read::shares::{MemoryPermit, PermitLane};
use crate::{Consistency, PartitionedCoordinator, Read, ReadError, ReadOptions};
use headcount_model::{MeterAnswer, MeterPageQuery, MeterQuestion, PageEnd, TenantName};
use headcount_rpc::{MeterQuery, Share};

/// A read that allocates at most this much needs no memory permit.
pub(super) const UNRESERVED_BYTES_MAX: usize = 2 << 20;

/// Plans the reads of one API key.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    coordinator: &'a PartitionedCoordinator,
    key: Option<&'a str>,
}

/// An answer, with the permit for its memory. Keep it until the answer is serialized.
pub struct Reserved<T> {
    /// The answer.
    pub read: Read<T>,
    /// Warnings about meters and dimensions that no selected tenant has.
    pub unknown: Vec<String>,
    _memory: Option<MemoryPermit>,
}

/// Why a planned read has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlanError {
    /// One of its queries failed.
    Read(ReadError),
    /// A tenant has more distinct values than a page may hold.
    TooManyValues {
        /// The tenant.
        tenant: TenantName,
        /// Where the pages of the other tenants continue.
        next: Option<PageEnd>,
    },
    /// A total has more than this many groups.
    TooManyGroups(usize),
    /// A ranking or a total took more than [`headcount_rpc::SCAN_TIME_MAX`].
    TimedOut,
}

impl From<ReadError> for PlanError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl<T> Reserved<T> {
    pub(super) fn new(read: Read<T>, memory: Option<MemoryPermit>) -> Self {
        Self {
            read,
            unknown: Vec::new(),
            _memory: memory,
        }
    }

    /// Returns whether this attempt used up the read's timeout, which an inexact result implies. If
    /// so, zeroes the timeout for further attempts.
    pub(super) fn stop_waiting_if_late(&self, options: &mut ReadOptions) -> bool {
        let is_late = !self.read.exact && options.consistency != Consistency::Eventual;
        if is_late {
            options.timeout = Duration::ZERO;
        }
        is_late
    }
}

fn lane_of(question: &MeterQuestion) -> PermitLane {
    let scans = |page: &MeterPageQuery| {
        !page.aggregate.adds() || !page.by.is_empty() || !page.filter.is_empty()
    };
    match question {
        MeterQuestion::Totals(_) => PermitLane::Turns,
        MeterQuestion::List(_) | MeterQuestion::Lists(_) => PermitLane::Scans,
        _ if question.page().is_some_and(scans) => PermitLane::Scans,
        _ => PermitLane::Totals,
    }
}

impl<'a> Planner<'a> {
    /// Plans reads in the share of the API key with the name `key`. Without a key, each tenant has
    /// a share.
    pub fn new(coordinator: &'a PartitionedCoordinator, key: Option<&'a str>) -> Self {
        Self { coordinator, key }
    }

    pub(super) fn partitions(self) -> usize {
        self.coordinator.partitioning().count().into()
    }

    /// Runs a query whose result is too small to need a memory permit.
    ///
    /// # Errors
    /// If the query fails.
    pub async fn ask(
        self,
        question: MeterQuestion,
        options: ReadOptions,
    ) -> Result<Read<MeterAnswer>, ReadError> {
        Ok(self.read_reserving(question, 0, options).await?.read)
    }

    /// Runs a query that may allocate up to `bytes`, once its share has a free slot and enough
    /// memory.
    pub(super) async fn read_reserving(
        self,
        question: MeterQuestion,
        bytes: usize,
        mut options: ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, ReadError> {
        let query = self.query(question);
        let _turn = self.admit(&query, &mut options).await?;
        let memory = self.reserve(&query, PermitLane::Memory, bytes, &mut options);
        let memory = memory.await?;
        let read = self.read(&query, &options).await?;
        Ok(Reserved::new(read, memory))
    }

    /// Reads a page that may allocate up to `bytes`, unless it would have to wait for the memory.
    pub(super) async fn read_if_memory_is_free(
        self,
        asked: &MeterPageQuery,
        bytes: usize,
        options: &mut ReadOptions,
    ) -> Result<Option<Reserved<MeterAnswer>>, ReadError> {
        let query = self.query(asked.clone().into());
        let _turn = self.admit(&query, options).await?;
        let Some(memory) = self.coordinator.shares.try_reserve(query.share(), bytes) else {
            return Ok(None);
        };
        let read = self.read(&query, options).await?;
        Ok(Some(Reserved::new(read, Some(memory))))
    }

    /// Runs a query. If the caller's patience ends first, runs it again without waiting.
    async fn read(
        self,
        query: &MeterQuery,
        options: &ReadOptions,
    ) -> Result<Read<MeterAnswer>, ReadError> {
        tokio::select! {
            biased;
            read = self.coordinator.read(query, options) => return read,
            () = options.patience_ends() => {}
        }
        let at_once = ReadOptions {
            timeout: Duration::ZERO,
            ..options.clone()
        };
        // Boxed, because it is rare.
        Box::pin(self.coordinator.read(query, &at_once)).await
    }

    pub(super) fn query(self, question: MeterQuestion) -> MeterQuery {
        let key = self.key.map(str::to_owned);
        MeterQuery { question, key }
    }

    /// Waits for a free slot in the query's share. Call this before reserving a page's memory.
    async fn admit(
        self,
        query: &MeterQuery,
        options: &mut ReadOptions,
    ) -> Result<OwnedSemaphorePermit, ReadError> {
        let lane = lane_of(&query.question);
        self.coordinator
            .admit_read(query.share(), lane, options)
            .await
    }

    /// Waits for `bytes` of memory, unless that is too little to need a permit.
    pub(super) async fn reserve(
        self,
        query: &MeterQuery,
        lane: PermitLane,
        bytes: usize,
        options: &mut ReadOptions,
    ) -> Result<Option<MemoryPermit>, ReadError> {
        if bytes <= UNRESERVED_BYTES_MAX {
            return Ok(None);
        }
        let shares = &self.coordinator.shares;
        let permit = shares.reserve((query.share(), lane), bytes, options);
        permit.await.map(Some)
    }
}

impl PartitionedCoordinator {
    /// Waits until `share` may run another read in `lane`, and deducts the wait from the timeout.
    ///
    /// # Errors
    /// If that takes too long.
    pub async fn admit_read(
        &self,
        share: Share,
        lane: PermitLane,
        options: &mut ReadOptions,
    ) -> Result<OwnedSemaphorePermit, ReadError> {
        self.shares.admit((share, lane), options).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::TotalsOf;

    #[test]
    fn turns_do_not_queue_behind_other_look_ups() {
        let tenant = TenantName::new("t").expect("valid");
        let turn = TotalsOf::new(tenant.clone(), Vec::new(), [].into());
        let both = [
            MeterQuestion::Totals(turn.into()),
            MeterQuestion::ById(tenant, [].into()),
        ];
        assert_eq!(
            both.each_ref().map(lane_of),
            [PermitLane::Turns, PermitLane::Totals]
        );
    }
}

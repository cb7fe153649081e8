//! Reads pages of meters and of lists.
//!
//! Invariant: a page is read with limits for which its reserved memory suffices.
//!
//! Each partition builds a full page, so the page limits shrink as the number of partitions grows.
//! Most pages are far below their limits, and should not queue behind large pages. So if the
//! memory for a tenant's first page is not free, the page is first tried with small limits. A
//! distinct count always starts small: that attempt stops early, and keeps small tenants out of the
//! queue for long scans. If a tenant has more distinct values than all partitions may send at once,
//! a last attempt queries only that tenant, one partition at a time. A store that has the only
//! partition sends one tenant's counts instead of its values, so the small attempt suffices.

use std::ops::Range;

use super::planner::{PlanError, Planner, Reserved, UNRESERVED_BYTES_MAX};
use crate::read::shares::{MemoryPermit, PermitLane, SHARE_BYTES_MAX};
use crate::{ReadError, ReadOptions};
use headcount_model::{
    BucketAggregate, DIMENSION_BYTES_MAX, DISTINCT_PAIRS_SMALL, DistinctOf, Horizon, ListOf,
    ListsOf, MeterAnswer, MeterPageQuery, MeterQuestion, PageEnd, TenantName, TenantSpan,
    VERSION_BYTES_MAX,
};
use headcount_rpc::sizes::is_long;
use headcount_runtime::workers::off_workers_if;

/// The memory overhead of a tenant, a group or an entry, excluding its cells and strings.
const ROW_BYTES: usize = 160;
/// Besides the pages of the partitions, a read holds a copy of one, and the answer as JSON.
const FURTHER_COPIES: usize = 3;
/// The memory per member of a [`headcount_model::ValueSet`]: as JSON, decoded, and merged.
const MEMBER_BYTES: usize = 54;

/// Upper bounds on the memory of a tenant and of a group, in bytes.
fn row_bytes(asked: &MeterPageQuery) -> (usize, usize) {
    let row = ROW_BYTES + asked.period.buckets() * size_of::<BucketAggregate>();
    let key = asked.by.len() * (DIMENSION_BYTES_MAX + size_of::<String>());
    (row, row + key)
}

/// An upper bound on the memory that a page needs across all partitions, in bytes.
fn page_bytes(asked: &MeterPageQuery, partitions: usize) -> usize {
    let (tenants, groups) = asked.limits();
    let (row, group) = row_bytes(asked);
    let groups = if asked.by.is_empty() { 0 } else { groups };
    (tenants * row + groups * group) * (partitions + FURTHER_COPIES)
        + asked.members_max() * MEMBER_BYTES * partitions
}

/// Lowers the limits of `asked` so that the page fits into `bytes_max`, as far as possible.
fn shrunk(asked: &MeterPageQuery, partitions: usize, mut bytes_max: usize) -> MeterPageQuery {
    let mut shrunk = asked.clone();
    let mut distinct = shrunk.distinct.take();
    if let Some(DistinctOf {
        members_max,
        is_whole,
        ..
    }) = &mut distinct
    {
        *is_whole = partitions == 1;
        // The values get three quarters of the memory.
        *members_max = bytes_max / 4 * 3 / (MEMBER_BYTES * partitions);
        if bytes_max <= UNRESERVED_BYTES_MAX {
            *members_max = DISTINCT_PAIRS_SMALL.min(*members_max);
        }
        bytes_max -= *members_max * MEMBER_BYTES * partitions;
    }
    let bytes = page_bytes(&shrunk, partitions).max(bytes_max);
    let [tenants, groups] = <[_; 2]>::from(asked.limits()).map(|limit| limit * bytes_max / bytes);
    MeterPageQuery {
        limits: (tenants.max(1), groups.max(1)),
        distinct,
        ..shrunk
    }
}

impl Planner<'_> {
    /// Reads a page of a meter.
    ///
    /// # Errors
    /// If a query fails, or a tenant has too many distinct values.
    pub async fn page(
        self,
        asked: &MeterPageQuery,
        mut options: ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, PlanError> {
        let mut held = self.shrunk_page(asked, &mut options).await?;
        if let Some(tenant) = held.read.value.page.too_large.take() {
            held.stop_waiting_if_late(&mut options);
            let exact = held.read.exact;
            let missing = std::mem::take(&mut held.read.missing);
            drop(held);
            // Boxed, because it is rare.
            held = Box::pin(self.large_tenant(asked, tenant, options)).await?;
            // The first result matters too: it alone proves that no tenant precedes this one.
            held.read.exact &= exact;
            held.read.missing.extend(missing);
        }
        if asked.distinct.is_some() {
            let page = &mut held.read.value.page;
            off_workers_if(is_long(page), || page.count_values());
        }
        Ok(held)
    }

    /// Reads a page that has only `tenant`, with as many distinct values as are allowed.
    async fn large_tenant(
        self,
        asked: &MeterPageQuery,
        tenant: TenantName,
        options: ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, PlanError> {
        let alone = MeterPageQuery {
            tenants: vec![TenantSpan::One(tenant.clone())],
            limits: shrunk(asked, 1, SHARE_BYTES_MAX).limits,
            ..asked.clone()
        };
        let next = (alone.tenants != asked.tenants).then(|| PageEnd::after(tenant));
        let mut held = self
            .read_reserving(alone.into(), SHARE_BYTES_MAX, options)
            .await?;
        let page = &mut held.read.value.page;
        if let Some(tenant) = page.too_large.take() {
            return Err(PlanError::TooManyValues { tenant, next });
        }
        page.end = page.end.take().or(next);
        Ok(held)
    }

    /// Reads a page that all partitions can build at once.
    async fn shrunk_page(
        self,
        asked: &MeterPageQuery,
        options: &mut ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, ReadError> {
        let partitions = self.partitions();
        let [small, large] = [UNRESERVED_BYTES_MAX, SHARE_BYTES_MAX]
            .map(|bytes_max| shrunk(asked, partitions, bytes_max));
        let bytes = page_bytes(&large, partitions);
        let needs_no_permit = page_bytes(&small, partitions) <= UNRESERVED_BYTES_MAX;
        let is_first_of_one = asked.limits().0 == 1 && asked.after.is_none();
        if bytes > UNRESERVED_BYTES_MAX && needs_no_permit && is_first_of_one {
            if asked.distinct.is_none()
                && let Some(held) = self.read_if_memory_is_free(&large, bytes, options).await?
            {
                return Ok(held);
            }
            let held = self
                .read_reserving(small.into(), 0, options.clone())
                .await?;
            let is_late = held.stop_waiting_if_late(options);
            let page = &held.read.value.page;
            if page.too_large.is_none() && (page.end.is_none() || is_late) {
                return Ok(held);
            }
        }
        self.read_reserving(large.into(), bytes, options.clone())
            .await
    }

    /// Reads a page of a list.
    ///
    /// # Errors
    /// If the query fails.
    pub async fn list(
        self,
        asked: &ListOf,
        options: ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, ReadError> {
        let each = asked.for_each_of(self.partitions());
        let bytes = self.list_bytes(&each);
        let question = MeterQuestion::List(Box::new(each));
        let mut held = self.read_reserving(question, bytes, options).await?;
        held.read.value.list.truncate(asked.limit);
        Ok(held)
    }

    /// The memory for the answers to `each`, which every partition gets.
    fn list_bytes(self, each: &ListOf) -> usize {
        let texts = each.bytes_max.min(each.limit * VERSION_BYTES_MAX);
        (texts + each.limit * ROW_BYTES) * self.partitions() * FURTHER_COPIES
    }

    /// Reads a page of many tenants' lists. Unless the period `has_start`, it begins at the
    /// horizon, as in [`Self::list_from_horizon`].
    ///
    /// # Errors
    /// If a query fails.
    pub async fn lists(
        self,
        asked: &ListsOf,
        has_start: bool,
        options: ReadOptions,
    ) -> Result<(Reserved<MeterAnswer>, Horizon), ReadError> {
        let ListOf { limit, order, .. } = asked.list;
        let mut times_ms = asked.list.times_ms.clone();
        let mut held = loop {
            let list = ListOf {
                times_ms: times_ms.clone(),
                ..asked.list.for_each_of(self.partitions())
            };
            let bytes = self.list_bytes(&list);
            let tenants = asked.tenants.clone();
            let question = MeterQuestion::Lists(Box::new(ListsOf { tenants, list }));
            match self.read_reserving(question, bytes, options.clone()).await {
                Err(error) if !has_start => times_ms = from_horizon(error, &times_ms)?,
                page => break page?,
            }
        };
        held.read.value.lists.truncate(limit, order);
        let start_ms = if has_start { 0 } else { times_ms.start };
        Ok((held, Horizon::at_ms(start_ms)))
    }

    /// Reads a page of a list that begins at the horizon, and also returns that horizon. Only
    /// counters know it, so each refusal moves the beginning forward.
    ///
    /// # Errors
    /// If a query fails.
    pub async fn list_from_horizon(
        self,
        asked: &ListOf,
        options: ReadOptions,
    ) -> Result<(Reserved<MeterAnswer>, Horizon), ReadError> {
        let mut asked = asked.clone();
        loop {
            match self.list(&asked, options.clone()).await {
                Err(error) => asked.times_ms = from_horizon(error, &asked.times_ms)?,
                Ok(page) => return Ok((page, Horizon::at_ms(asked.times_ms.start))),
            }
        }
    }

    /// Reserves the memory to keep `rows` tenants or groups across pages, and to serialize them.
    pub(super) async fn reserve_rows(
        self,
        asked: &MeterPageQuery,
        rows: usize,
        options: &mut ReadOptions,
    ) -> Result<Option<MemoryPermit>, ReadError> {
        let (_, group) = row_bytes(asked);
        let query = self.query(asked.clone().into());
        let bytes = rows * group * FURTHER_COPIES;
        self.reserve(&query, PermitLane::FoldMemory, bytes, options)
            .await
    }
}

/// The part of `times_ms` that has not expired, if `error` is about the other part.
fn from_horizon(error: ReadError, times_ms: &Range<u64>) -> Result<Range<u64>, ReadError> {
    match error {
        ReadError::Expired(horizon) if horizon.ms() > times_ms.start => {
            Ok(horizon.ms()..horizon.ms().max(times_ms.end))
        }
        other => Err(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::{Aggregate, DISTINCT_PAIRS_MAX, Period, Quarter};

    #[test]
    fn a_page_shrinks_only_as_far_as_its_memory_needs() {
        let asked = MeterPageQuery {
            tenants: Vec::new(),
            meter: "m".to_owned(),
            aggregate: Aggregate::Sum,
            distinct: None,
            period: Period::new(vec![Quarter::FIRST, Quarter::LAST]).expect("valid"),
            instants_ms: Vec::new(),
            by: vec!["user".to_owned()],
            filter: Default::default(),
            subset: headcount_model::Subset::All,
            after: None,
            limits: (1_000, 10_000),
            top: None,
        };
        assert_eq!(shrunk(&asked, 4, SHARE_BYTES_MAX), asked);
        let bytes = page_bytes(&shrunk(&asked, 64, SHARE_BYTES_MAX), 64);
        assert!((SHARE_BYTES_MAX / 100 * 99..=SHARE_BYTES_MAX).contains(&bytes));
        assert_eq!(shrunk(&asked, 64, 1).limits, (1, 1));
        let distinct = Some(DistinctOf {
            name: "user".to_owned(),
            members_max: DISTINCT_PAIRS_MAX,
            is_whole: false,
        });
        let counting = MeterPageQuery { distinct, ..asked };
        for (partitions, bytes_max) in [
            (1, SHARE_BYTES_MAX),
            (64, SHARE_BYTES_MAX),
            (3, UNRESERVED_BYTES_MAX),
        ] {
            let bytes = page_bytes(&shrunk(&counting, partitions, bytes_max), partitions);
            assert!((bytes_max / 100 * 99..=bytes_max).contains(&bytes));
        }
    }
}

//! Runs queries over readings, within the limits on concurrency and memory.
//!
//! Invariant: a read that may allocate more than [`UNRESERVED_BYTES_MAX`] holds a permit for that
//! memory until its answer is serialized.
//!
//! Each partition builds a full page, so the page limits shrink as the number of partitions grows.
//! Most pages are far below their limits, and should not queue behind large pages. So if the
//! memory for a tenant's first page is not free, the page is first tried with small limits. A
//! distinct count always starts small: that attempt stops early, and keeps small tenants out of the
//! queue for long scans. If a tenant has more distinct values than all partitions may send at once,
//! a last attempt queries only that tenant, one partition at a time.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use crate::api::ids::counts::read_with;
use crate::api::ids::usage::key_name;
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::json::is_long;
use crate::request::grant::Grant;
use crate::usage_reads::{Lane, MemoryPermit, SHARE_BYTES_MAX};
use headcount_coordinator::{Consistency, Read, ReadOptions};
use headcount_model::{
    Cell, DIMENSION_BYTES_MAX, DISTINCT_PAIRS_MAX, DISTINCT_PAIRS_SMALL, DistinctOf, ListOf,
    MeterAnswer, MeterPageQuery, MeterQuestion, PageEnd, TenantName, TenantSpan, VERSION_BYTES_MAX,
};
use headcount_rpc::MeterQuery;
use headcount_runtime::workers::off_workers_if;

/// A read that allocates at most this much needs no memory permit.
const UNRESERVED_BYTES_MAX: usize = 2 << 20;
/// The memory overhead of a tenant, a group or an entry, excluding its cells and strings.
const ROW_BYTES: usize = 160;
/// Besides the pages of the partitions, a read holds a copy of one, and the answer as JSON.
const FURTHER_COPIES: usize = 3;
/// The memory per member of a [`headcount_model::ValueSet`]: as JSON, decoded, and merged.
const MEMBER_BYTES: usize = 54;

/// An answer, with the permit for its memory.
pub(crate) struct ReservedRead {
    pub(crate) read: Read<MeterAnswer>,
    _memory: Option<MemoryPermit>,
}

/// The context of a request that reads meters.
#[derive(Clone, Copy)]
pub(crate) struct MeterReads<'a> {
    pub(crate) app: &'a App,
    pub(crate) caller: &'a Caller,
    pub(crate) grant: &'a Grant,
}

/// Upper bounds on the memory of a tenant and of a group, in bytes.
fn row_bytes(asked: &MeterPageQuery) -> (usize, usize) {
    let row = ROW_BYTES + asked.period.buckets() * size_of::<Cell>();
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
    if let Some(DistinctOf { members_max, .. }) = &mut distinct {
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

/// Returns whether `attempt` used up the read's timeout, which an inexact result implies. If so,
/// zeroes the timeout for further attempts.
pub(super) fn stop_waiting_if_late(attempt: &ReservedRead, options: &mut ReadOptions) -> bool {
    let is_late = !attempt.read.exact && options.consistency != Consistency::Eventual;
    if is_late {
        options.timeout = Duration::ZERO;
    }
    is_late
}

/// The error for a tenant with too many distinct values. `next` is where the live totals continue.
fn too_many_values(tenant: &TenantName, next: Option<PageEnd>) -> Problem {
    let cursor = next.map(|end| end.cursor());
    let skip = cursor.map(|at| format!(" To skip this tenant in a paged read, pass cursor={at}"));
    Problem::invalid_parameter(format!(
        "measure=distinct counts at most {DISTINCT_PAIRS_MAX} pairs of value and bucket, and the \
         tenant {:?} has more. Use a longer step, a shorter period, or where.{}",
        tenant.as_str(),
        skip.unwrap_or_default()
    ))
}

/// During an upgrade, explains why lists and periods that are not on quarter-hours are rejected.
pub(crate) fn older_format(app: &App) -> Option<String> {
    let awaited = app.coordinator.awaited_for_lists()?;
    let remedy = if awaited.is_empty() {
        "That takes a few more seconds.".to_owned()
    } else {
        format!(
            "It awaits: {}. If that lasts a minute, upgrade and start them, or remove counters \
             that are gone.",
            awaited.join(", ")
        )
    };
    Some(format!(
        "Until all nodes have agreed on the new format, readings are kept without their ids, and \
         lists and periods that are not on quarter-hours are refused. {remedy}"
    ))
}

fn lane_of(question: &MeterQuestion) -> Lane {
    let scans = |page: &MeterPageQuery| {
        !page.aggregate.adds() || !page.by.is_empty() || !page.filter.is_empty()
    };
    match question {
        MeterQuestion::Totals(_) => Lane::Turns,
        MeterQuestion::List(_) => Lane::Scans,
        _ if question.page().is_some_and(scans) => Lane::Scans,
        _ => Lane::Totals,
    }
}

impl MeterReads<'_> {
    fn partitions(self) -> usize {
        self.app.coordinator.partitioning().count().into()
    }

    /// Reads a page of a meter.
    pub(crate) async fn page(
        self,
        asked: &MeterPageQuery,
        mut options: ReadOptions,
    ) -> Result<ReservedRead, Problem> {
        let mut held = self.shrunk_page(asked, &mut options).await?;
        if let Some(tenant) = held.read.value.page.too_large.take() {
            stop_waiting_if_late(&held, &mut options);
            let (exact, missing) = (held.read.exact, std::mem::take(&mut held.read.missing));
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
    ) -> Result<ReservedRead, Problem> {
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
        if let Some(tenant) = &page.too_large {
            return Err(too_many_values(tenant, next));
        }
        page.end = page.end.take().or(next);
        Ok(held)
    }

    /// Reads a page that all partitions can build at once.
    async fn shrunk_page(
        self,
        asked: &MeterPageQuery,
        options: &mut ReadOptions,
    ) -> Result<ReservedRead, Problem> {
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
            let is_late = stop_waiting_if_late(&held, options);
            let page = &held.read.value.page;
            if page.too_large.is_none() && (page.end.is_none() || is_late) {
                return Ok(held);
            }
        }
        self.read_reserving(large.into(), bytes, options.clone())
            .await
    }

    /// Reads a page of a list.
    pub(super) async fn list(
        self,
        asked: &ListOf,
        options: ReadOptions,
    ) -> Result<ReservedRead, Problem> {
        let each = asked.for_each_of(self.partitions());
        let texts = each.bytes_max.min(each.limit * VERSION_BYTES_MAX);
        let bytes = (texts + each.limit * ROW_BYTES) * self.partitions() * FURTHER_COPIES;
        let question = MeterQuestion::List(Box::new(each));
        let mut held = self.read_reserving(question, bytes, options).await?;
        held.read.value.list.truncate(asked.limit);
        Ok(held)
    }

    /// Reads a page of a list without `from`, which begins at the horizon. Only counters know the
    /// horizon, so each refusal moves the beginning of `asked` forward.
    pub(super) async fn list_from_horizon(
        self,
        asked: &mut ListOf,
        options: ReadOptions,
    ) -> Result<ReservedRead, Problem> {
        loop {
            let page = self.list(asked, options.clone()).await;
            match page.as_ref().err().and_then(Problem::expired_before) {
                Some(horizon) if horizon.ms() > asked.times_ms.start => {
                    asked.times_ms = horizon.ms()..horizon.ms().max(asked.times_ms.end);
                }
                _ => return page,
            }
        }
    }

    /// Runs a query whose result is too small to need a memory permit.
    pub(crate) async fn ask(
        self,
        question: MeterQuestion,
        options: ReadOptions,
    ) -> Result<Read<MeterAnswer>, Problem> {
        Ok(self.read_reserving(question, 0, options).await?.read)
    }

    /// Runs a query that may allocate up to `bytes`, once its share has a free slot and enough
    /// memory.
    async fn read_reserving(
        self,
        question: MeterQuestion,
        bytes: usize,
        mut options: ReadOptions,
    ) -> Result<ReservedRead, Problem> {
        let query = self.query(question);
        let _turn = self.admit(&query, &mut options).await?;
        let _memory = self
            .reserve(&query, Lane::Memory, bytes, &mut options)
            .await?;
        let read = read_with(self.app, self.caller, &query, options).await?;
        Ok(ReservedRead { read, _memory })
    }

    /// Reads a page that may allocate up to `bytes`, unless it would have to wait for the memory.
    async fn read_if_memory_is_free(
        self,
        asked: &MeterPageQuery,
        bytes: usize,
        options: &mut ReadOptions,
    ) -> Result<Option<ReservedRead>, Problem> {
        let query = self.query(asked.clone().into());
        let _turn = self.admit(&query, options).await?;
        let Some(permit) = self.app.usage_reads.try_reserve(query.share(), bytes) else {
            return Ok(None);
        };
        Ok(Some(ReservedRead {
            read: read_with(self.app, self.caller, &query, options.clone()).await?,
            _memory: Some(permit),
        }))
    }

    /// Reserves the memory to keep `rows` tenants or groups across pages, and to serialize them.
    pub(super) async fn reserve_rows(
        self,
        asked: &MeterPageQuery,
        rows: usize,
        options: &mut ReadOptions,
    ) -> Result<Option<MemoryPermit>, Problem> {
        let (_, group) = row_bytes(asked);
        let (query, bytes) = (
            self.query(asked.clone().into()),
            rows * group * FURTHER_COPIES,
        );
        self.reserve(&query, Lane::FoldMemory, bytes, options).await
    }

    fn query(self, question: MeterQuestion) -> MeterQuery {
        let key = key_name(self.grant);
        MeterQuery { question, key }
    }

    /// Waits for a free slot in the query's share. Call this before reserving a page's memory.
    async fn admit(
        self,
        query: &MeterQuery,
        options: &mut ReadOptions,
    ) -> Result<OwnedSemaphorePermit, Problem> {
        let question = &query.question;
        if question.is_extended()
            && let Some(why) = older_format(self.app)
        {
            return Err(Problem::older_counter(why));
        }
        let turn = self
            .app
            .usage_reads
            .admit((query.share(), lane_of(question)), options);
        self.caller.unless_gone(turn).await?
    }

    /// Waits for `bytes` of memory, unless that is too little to need a permit.
    async fn reserve(
        self,
        query: &MeterQuery,
        lane: Lane,
        bytes: usize,
        options: &mut ReadOptions,
    ) -> Result<Option<MemoryPermit>, Problem> {
        if bytes <= UNRESERVED_BYTES_MAX {
            return Ok(None);
        }
        let share = (query.share(), lane);
        let permit = self.app.usage_reads.reserve(share, bytes, options);
        self.caller.unless_gone(permit).await?.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::{Aggregate, Period, Quarter, TotalsOf};

    #[test]
    fn turns_do_not_queue_behind_other_look_ups() {
        let tenant = TenantName::new("t").expect("valid");
        let turn = TotalsOf::new(tenant.clone(), Vec::new(), [].into());
        let both = [
            MeterQuestion::Totals(turn.into()),
            MeterQuestion::ById(tenant, [].into()),
        ];
        assert_eq!(both.each_ref().map(lane_of), [Lane::Turns, Lane::Totals]);
    }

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

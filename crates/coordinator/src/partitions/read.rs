//! Reads from several partitions.
//!
//! Invariant: an answer is exact only if every relevant partition's answer is exact, and it has no
//! data of a tenant that is known to be erased, which would be a partial count.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::PartitionedCoordinator;
use crate::read::combine::has_many_names;
use crate::{Combine, Consistency, Read, ReadError, ReadOptions};
use headcount_model::{
    DISTINCT_PAIRS_MAX, Decimal, FoundItems, Growth, ItemHash, MeterAnswer, MeterQuestion,
    Partition, Partitioning, TenantGrowth, TenantName, TotalsOf,
};
use headcount_rpc::{
    ContainsQuery, CountsQuery, ItemsQuery, ListQuery, MeterQuery, ReplicaQuery, Scanned,
    UsageQuery,
};
use headcount_runtime::workers::off_workers_if;

/// Delay before retrying a read whose answer included a partly erased tenant.
const ERASURE_PAUSE: Duration = Duration::from_millis(50);

/// A query that can be divided among partitions.
pub trait Divide: Combine {
    /// Whether the answer depends on the items of `partition`.
    fn concerns(&self, _: Partitioning, _partition: Partition) -> bool {
        true
    }

    /// The query without the ids of other partitions; `None` to send the query as it is.
    fn narrowed(&self, _: Partitioning, _partition: Partition) -> Option<Self> {
        None
    }

    /// Combines the answers of the relevant partitions.
    fn sum(&self, answers: Vec<Self::Output>) -> Self::Output;

    /// Whether one partition's answer may take so much memory that the partitions must be asked one
    /// after the other.
    fn is_sequential(&self) -> bool {
        false
    }

    /// Whether further partitions cannot change an answer.
    fn is_settled(&self, _answer: &Self::Output) -> bool {
        false
    }

    /// Whether an answer has data of any tenant that satisfies the predicate.
    fn counts_any(
        &self,
        _answer: &Self::Output,
        _is_selected: impl Fn(&TenantName) -> bool,
    ) -> bool {
        false
    }

    /// Downcasts to a count query, with a function that converts counts to `Self::Output`.
    fn as_counts(&self) -> Option<(&CountsQuery, FromCounts<Self::Output>)> {
        None
    }
}

type FromCounts<T> = fn(Vec<u64>) -> T;

impl Divide for CountsQuery {
    fn counts_any(&self, counts: &Vec<u64>, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        let mut each = self.0.iter().zip(counts);
        each.any(|(tenant, count)| *count > 0 && is_selected(tenant))
    }

    fn as_counts(&self) -> Option<(&CountsQuery, FromCounts<Vec<u64>>)> {
        Some((self, std::convert::identity))
    }

    fn sum(&self, answers: Vec<Vec<u64>>) -> Vec<u64> {
        let mut sums = vec![0; self.0.len()];
        for counts in answers {
            for (sum, count) in sums.iter_mut().zip(counts) {
                *sum += count;
            }
        }
        sums
    }
}

impl Divide for ContainsQuery {
    fn counts_any(&self, is_counted: &bool, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        *is_counted && is_selected(&self.tenant)
    }

    fn concerns(&self, partitioning: Partitioning, partition: Partition) -> bool {
        partitioning.of_tenant(self.tenant.as_str()).of(&self.hash) == partition
    }

    fn sum(&self, answers: Vec<bool>) -> bool {
        answers.contains(&true)
    }
}

impl Divide for ItemsQuery {
    fn counts_any(&self, found: &FoundItems, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        found.items.keys().any(is_selected)
    }

    fn concerns(&self, partitioning: Partitioning, partition: Partition) -> bool {
        self.items.iter().any(|(tenant, ids)| {
            let partitioning = partitioning.of_tenant(tenant.as_str());
            ids.keys().any(|id| partitioning.of(id) == partition)
        })
    }

    fn narrowed(&self, partitioning: Partitioning, partition: Partition) -> Option<Self> {
        let items = self.items.iter().filter_map(|(tenant, ids)| {
            let partitioning = partitioning.of_tenant(tenant.as_str());
            let own = ids
                .iter()
                .filter(|(id, _)| partitioning.of(id) == partition);
            let own = BTreeMap::from_iter(own.map(|(id, expected)| (*id, expected.clone())));
            (!own.is_empty()).then(|| (tenant.clone(), own))
        });
        let (items, key) = (items.collect(), self.key.clone());
        Some(Self { items, key })
    }

    fn sum(&self, answers: Vec<FoundItems>) -> FoundItems {
        answers
            .iter()
            .fold(FoundItems::default(), FoundItems::merged)
    }
}

impl Divide for UsageQuery {
    fn counts_any(&self, scanned: &Scanned, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        let Scanned::Usage(each) = scanned else {
            return false;
        };
        let mut each = self.tenants().iter().zip(each);
        each.any(|(tenant, usage)| usage.total > 0 && is_selected(tenant))
    }

    fn sum(&self, answers: Vec<Scanned>) -> Scanned {
        let add = |sum, part| match (sum, part) {
            (Scanned::Usage(mut sums), Scanned::Usage(each)) => {
                let both = sums.iter_mut().zip(&each);
                both.for_each(|(sum, usage)| sum.add(usage));
                Scanned::Usage(sums)
            }
            (refused @ Scanned::TooLarge { .. }, _) | (_, refused) => refused,
        };
        answers.into_iter().fold(self.nothing(), add)
    }
}

/// Those of a tenant's `ids` that belong to `partition`.
fn ids_in(
    (partitioning, partition): (Partitioning, Partition),
    tenant: &TenantName,
    ids: &BTreeSet<ItemHash>,
) -> BTreeSet<ItemHash> {
    let partitioning = partitioning.of_tenant(tenant.as_str());
    let own = ids.iter().filter(|id| partitioning.of(id) == partition);
    own.copied().collect()
}

impl Divide for MeterQuery {
    fn concerns(&self, partitioning: Partitioning, partition: Partition) -> bool {
        match &self.question {
            MeterQuestion::Versions(tenant, hash) => {
                partitioning.of_tenant(tenant.as_str()).of(hash) == partition
            }
            MeterQuestion::ById(tenant, ids) => {
                ids.is_empty() || !ids_in((partitioning, partition), tenant, ids).is_empty()
            }
            MeterQuestion::Page(_)
            | MeterQuestion::PageBetween(_)
            | MeterQuestion::Names(_)
            | MeterQuestion::NamesIn(_)
            | MeterQuestion::Totals(_)
            | MeterQuestion::List(_) => true,
        }
    }

    fn narrowed(&self, partitioning: Partitioning, partition: Partition) -> Option<Self> {
        let own = |tenant, ids| ids_in((partitioning, partition), tenant, ids);
        let question = match &self.question {
            MeterQuestion::ById(tenant, ids) => {
                MeterQuestion::ById(tenant.clone(), own(tenant, ids))
            }
            MeterQuestion::Totals(asked) => {
                let TotalsOf {
                    tenant,
                    scopes,
                    ids,
                    ..
                } = &**asked;
                let own = TotalsOf::new(tenant.clone(), scopes.clone(), own(tenant, ids));
                MeterQuestion::Totals(Arc::new(own))
            }
            _ => return None,
        };
        let key = self.key.clone();
        Some(Self { question, key })
    }

    fn is_sequential(&self) -> bool {
        self.question
            .page()
            .is_some_and(|asked| asked.members_max() == DISTINCT_PAIRS_MAX)
    }

    fn is_settled(&self, found: &MeterAnswer) -> bool {
        self.question.tenant().is_some() && found.page.too_large.is_some()
    }

    fn counts_any(&self, found: &MeterAnswer, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        match &self.question {
            MeterQuestion::Page(_) | MeterQuestion::PageBetween(_) => found
                .page
                .tenants
                .keys()
                .chain(&found.page.too_large)
                .any(is_selected),
            MeterQuestion::List(asked) => !found.list.is_blank() && is_selected(&asked.tenant),
            MeterQuestion::ById(tenant, _) => !found.by_id.is_empty() && is_selected(tenant),
            MeterQuestion::Totals(asked) => {
                let mut totals = found.totals.iter().flatten();
                (!found.by_id.is_empty() || totals.any(|total| *total != Decimal::ZERO))
                    && is_selected(&asked.tenant)
            }
            // The answer does not say which tenant each name belongs to.
            MeterQuestion::NamesIn(_) => false,
            MeterQuestion::Names(tenant) => !found.names.is_empty() && is_selected(tenant),
            MeterQuestion::Versions(tenant, _) => {
                !(found.versions.is_empty() && found.expired.is_empty()) && is_selected(tenant)
            }
        }
    }

    fn sum(&self, answers: Vec<MeterAnswer>) -> MeterAnswer {
        let is_long = has_many_names(answers.iter());
        off_workers_if(is_long, || MeterAnswer::sum(answers, &self.question))
    }
}

impl Divide for ListQuery {
    fn counts_any(
        &self,
        (page, _): &Self::Output,
        is_selected: impl Fn(&TenantName) -> bool,
    ) -> bool {
        page.iter().any(|(tenant, _)| is_selected(tenant))
    }

    fn sum(&self, answers: Vec<Self::Output>) -> Self::Output {
        // A truncated page shows nothing about names after its last one.
        let truncated = answers.iter().filter(|(_, more)| *more);
        let last_names = truncated.filter_map(|(tenants, _)| tenants.last());
        let horizon = last_names.map(|(name, _)| name.clone()).min();
        let pages = answers.into_iter().map(|(tenants, _)| tenants);
        let mut page = pages.reduce(merge_pages).unwrap_or_default();
        page.retain(|(name, _)| horizon.as_ref().is_none_or(|horizon| name <= horizon));
        let more = horizon.is_some() || page.len() > self.range.limit;
        page.truncate(self.range.limit);
        (page, more)
    }
}

/// Merges two ascending pages, and adds the counts of a tenant that is in both.
fn merge_pages(
    one: Vec<(TenantName, u64)>,
    other: Vec<(TenantName, u64)>,
) -> Vec<(TenantName, u64)> {
    let (mut page, mut other) = (Vec::with_capacity(one.len()), other.into_iter().peekable());
    for (name, count) in one {
        page.extend(std::iter::from_fn(|| {
            other.next_if(|(next, _)| *next < name)
        }));
        let more = other.next_if(|(next, _)| *next == name);
        page.push((name, count + more.map_or(0, |(_, more)| more)));
    }
    page.extend(other);
    page
}

impl PartitionedCoordinator {
    /// Answers a query from a single point in time per partition. The answer lists unavailable
    /// partitions as missing; a strong read fails instead.
    ///
    /// # Errors
    /// If no counter of any partition answers in time, too many reads are waiting, or the period
    /// has expired in any partition.
    pub async fn read<Q: Divide + ReplicaQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Output>, ReadError> {
        let read = match &*self.parts {
            [only] => only.read(query, options).await,
            // Boxed, because it would enlarge the future of a read from one partition.
            _ => Box::pin(self.read_several(query, options)).await,
        };
        if matches!(read, Ok(_) | Err(ReadError::NotCovered)) {
            let exact = read.as_ref().is_ok_and(|read| read.exact);
            let metrics = &self.part(Partition(0)).inner.reader.metrics;
            metrics.reads(options.consistency, exact).increment(1);
        }
        read
    }

    /// Retries while the answer includes a tenant whose erasure has not reached every partition.
    async fn read_several<Q: Divide + ReplicaQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Output>, ReadError> {
        let deadline = Instant::now() + options.timeout;
        let mut read = self.read_once(query, options).await?;
        let is_erased = |tenant: &TenantName| self.is_erased(tenant.as_str());
        while read.exact && self.erased().is_some() && query.counts_any(&read.value, is_erased) {
            if Instant::now() + ERASURE_PAUSE >= deadline {
                if options.consistency == Consistency::Strong {
                    return Err(ReadError::NotCovered);
                }
                read.exact = false;
                break;
            }
            tokio::time::sleep(ERASURE_PAUSE).await;
            let rest = ReadOptions {
                timeout: deadline.saturating_duration_since(Instant::now()),
                ..options.clone()
            };
            // Boxed, so that this rare path does not enlarge the future.
            read = Box::pin(self.read_once(query, &rest)).await?;
        }
        Ok(read)
    }

    async fn read_once<Q: Divide + ReplicaQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Output>, ReadError> {
        match query.as_counts() {
            Some((counts, own)) => self.read_counts(counts, options).await.map(|read| Read {
                value: own(read.value),
                exact: read.exact,
                missing: read.missing,
                voided: false,
            }),
            None => self.read_each(query, options).await,
        }
    }

    pub(super) async fn read_each<Q: Divide + ReplicaQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Output>, ReadError> {
        if query.is_sequential() {
            // Boxed, so that this rare path does not enlarge the future.
            return Box::pin(self.read_sequentially(query, options.clone())).await;
        }
        let concerned = self
            .partitioning
            .all()
            .filter(|partition| query.concerns(self.partitioning, *partition));
        // After an interrupted expiry, only the greatest horizon is one that all partitions accept.
        let greatest = &Mutex::new(None);
        let reads = concerned.map(|partition| async move {
            match self.read_partition(partition, query, options).await {
                Err(ReadError::Expired(horizon)) => {
                    let mut greatest = greatest.lock();
                    *greatest = Some(horizon).max(*greatest);
                    Ok((partition, None))
                }
                read => read,
            }
        });
        let reads = try_join_all(reads).await;
        if let Some(horizon) = *greatest.lock() {
            return Err(ReadError::Expired(horizon));
        }
        combined(query, reads?)
    }

    /// Queries the partitions sequentially, keeping only a running sum in memory.
    async fn read_sequentially<Q: Divide + ReplicaQuery>(
        &self,
        query: &Q,
        mut options: ReadOptions,
    ) -> Result<Read<Q::Output>, ReadError> {
        let (mut sum, mut missing) = (None, Vec::new());
        for partition in self.partitioning.all() {
            let (_, read) = self.read_partition(partition, query, &options).await?;
            let waits = options.consistency != Consistency::Eventual;
            if read.as_ref().is_none_or(|read| waits && !read.exact) {
                // This partition used up the timeout, so the remaining partitions must not wait.
                options.timeout = Duration::ZERO;
            }
            if read.is_none() {
                missing.push((partition, None));
                continue;
            }
            let both = combined(query, sum.into_iter().chain([(partition, read)]).collect())?;
            let is_settled = query.is_settled(&both.value);
            sum = Some((partition, Some(both)));
            if is_settled {
                break;
            }
        }
        combined(query, sum.into_iter().chain(missing).collect())
    }

    /// Reads one partition. Returns `None` if no counter answers and the read is not strong.
    async fn read_partition<Q: Divide + ReplicaQuery>(
        &self,
        partition: Partition,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<(Partition, Option<Read<Q::Output>>), ReadError> {
        let mut tokens = options
            .tokens()
            .filter_map(|token| token.in_partition(partition));
        let options = ReadOptions {
            after: tokens.next(),
            also_after: tokens.collect(),
            ..*options
        };
        let narrowed = query.narrowed(self.partitioning, partition);
        let query = narrowed.as_ref().unwrap_or(query);
        let read = match self.part(partition).read(query, &options).await {
            Err(ReadError::NoCounter) if options.consistency != Consistency::Strong => None,
            read => Some(read?),
        };
        Ok((partition, read))
    }

    /// Returns the tenants that grow fastest; `None` if no counter of a partition answers.
    pub async fn growth(&self) -> Option<Growth> {
        let asked = self.parts.iter().map(|part| part.growth());
        let all: Option<Vec<Growth>> = join_all(asked).await.into_iter().collect();
        all?.into_iter().reduce(sum_growth)
    }
}

/// Combines the answers of the relevant partitions. `None` stands for a partition in which no
/// counter answered.
pub(super) fn combined<Q: Divide>(
    query: &Q,
    reads: Vec<(Partition, Option<Read<Q::Output>>)>,
) -> Result<Read<Q::Output>, ReadError> {
    let (mut answers, mut exact, mut missing) = (Vec::new(), true, Vec::new());
    let mut voided = false;
    for (partition, read) in reads {
        match read {
            Some(read) => {
                exact &= read.exact;
                voided |= read.voided;
                answers.push(read.value);
            }
            None => missing.push(partition),
        }
    }
    if answers.is_empty() {
        return Err(ReadError::NoCounter);
    }
    Ok(Read {
        value: query.sum(answers),
        exact: exact && missing.is_empty(),
        missing,
        voided,
    })
}

/// Sums the growth of two partitions. Each partition reports only its fastest tenants, so the
/// per-tenant numbers are estimates.
fn sum_growth(one: Growth, other: Growth) -> Growth {
    let count = one.tenants.len().max(other.tenants.len());
    let mut by_tenant = BTreeMap::<TenantName, u64>::new();
    for TenantGrowth { tenant, new } in one.tenants.into_iter().chain(other.tenants) {
        *by_tenant.entry(tenant).or_default() += new;
    }
    let tenants = by_tenant.into_iter();
    let mut tenants: Vec<_> = tenants
        .map(|(tenant, new)| TenantGrowth { tenant, new })
        .collect();
    tenants.sort_by_key(|tenant| std::cmp::Reverse(tenant.new));
    tenants.truncate(count);
    Growth {
        seconds: one.seconds.max(other.seconds),
        new: one.new + other.new,
        approximate: true,
        tenants,
    }
}

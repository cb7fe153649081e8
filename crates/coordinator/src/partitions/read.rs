//! Reads from several partitions.
//!
//! Invariant: an answer is exact only if every relevant partition's answer is exact, and it has no
//! data of a tenant that is known to be erased, which would be a partial count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::PartitionedCoordinator;
use crate::read::combine::are_long;
use crate::{Consistency, Read, ReadError, ReadOptions};
use headcount_model::{Growth, Partition, TenantGrowth, TenantName};
use headcount_rpc::{CountsQuery, ListedQuery, Query};
use headcount_runtime::workers::off_workers_if;

/// Delay before retrying a read whose answer included a partly erased tenant.
const ERASURE_PAUSE: Duration = Duration::from_millis(50);

impl PartitionedCoordinator {
    /// Answers a query from a single point in time per partition. The answer lists unavailable
    /// partitions as missing; a strong read fails instead.
    ///
    /// # Errors
    /// If no counter of any partition answers in time, too many reads are waiting, or the period
    /// has expired in any partition.
    pub async fn read<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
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
    async fn read_several<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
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

    async fn read_once<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
        match query.as_counts() {
            Some((tenants, own)) => {
                let counts = CountsQuery(Arc::clone(tenants));
                let read = self.read_counts(&counts, options).await?;
                Ok(read.map(|counts| own(counts.0)))
            }
            None => self.read_each(query, options).await,
        }
    }

    pub(super) async fn read_each<Q: ListedQuery>(
        &self,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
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
    async fn read_sequentially<Q: ListedQuery>(
        &self,
        query: &Q,
        mut options: ReadOptions,
    ) -> Result<Read<Q::Value>, ReadError> {
        let mut sum = None;
        let mut missing = Vec::new();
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
    async fn read_partition<Q: ListedQuery>(
        &self,
        partition: Partition,
        query: &Q,
        options: &ReadOptions,
    ) -> Result<(Partition, Option<Read<Q::Value>>), ReadError> {
        let tokens = options.after.iter();
        let options = ReadOptions {
            after: Vec::from_iter(tokens.filter_map(|token| token.in_partition(partition))),
            waits_in_doubt: options.waits_in_doubt,
            ..ReadOptions::new(options.consistency, options.timeout)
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
pub(super) fn combined<Q: Query>(
    query: &Q,
    reads: Vec<(Partition, Option<Read<Q::Value>>)>,
) -> Result<Read<Q::Value>, ReadError> {
    let mut answers = Vec::new();
    let mut exact = true;
    let mut missing = Vec::new();
    for (partition, read) in reads {
        match read {
            Some(read) => {
                exact &= read.exact;
                answers.push(read.value);
            }
            None => missing.push(partition),
        }
    }
    if answers.is_empty() {
        return Err(ReadError::NoCounter);
    }
    let is_long = are_long::<Q>(answers.iter());
    Ok(Read {
        value: off_workers_if(is_long, || query.sum(answers)),
        exact: exact && missing.is_empty(),
        missing,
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

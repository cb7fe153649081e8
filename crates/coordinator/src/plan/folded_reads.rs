//! Reads all pages of a meter into a [`Fold`], within limits on time and memory.
//!
//! Invariant: a result covers every page, and is exact only if every page is. One page is in memory
//! at a time.

use std::collections::BTreeSet;

use tokio::time::timeout;

use super::fold::{Fold, TopGroups, TopTenants, TotalFold};
use super::planner::{PlanError, Planner, Reserved};
use super::runs::PAGE_TENANTS_MAX;
use crate::{Read, ReadOptions};
use headcount_model::{
    BucketAggregate, Decimal, METER_GROUPS_MAX, MeterPageQuery, TenantCells, TenantName, TenantSpan,
};
use headcount_rpc::SCAN_TIME_MAX;
use headcount_rpc::sizes::is_long;
use headcount_runtime::workers::off_workers_if;

impl Planner<'_> {
    /// The `top` groups of one tenant; `None` if the tenant lacks the meter.
    ///
    /// # Errors
    /// If a page fails, or all pages take too long.
    pub async fn top_groups(
        self,
        asked: &MeterPageQuery,
        top: usize,
        options: ReadOptions,
    ) -> Result<Reserved<Option<TenantCells>>, PlanError> {
        self.fold(asked, TopGroups::new(asked, top), options).await
    }

    /// The `top` tenants whose total has reached `least`. The query must have no `by`.
    ///
    /// # Errors
    /// As for [`Self::top_groups`].
    pub async fn top_tenants(
        self,
        asked: &MeterPageQuery,
        top: usize,
        least: Option<Decimal>,
        options: ReadOptions,
    ) -> Result<Reserved<Vec<(TenantName, Vec<BucketAggregate>)>>, PlanError> {
        self.fold(asked, TopTenants::new(asked, top, least), options)
            .await
    }

    /// The sums or counts of all selected tenants together, with all groups or the `top` ones.
    ///
    /// # Errors
    /// As for [`Self::top_groups`], or if there are too many groups.
    pub async fn total(
        self,
        asked: &MeterPageQuery,
        top: Option<usize>,
        options: ReadOptions,
    ) -> Result<Reserved<TenantCells>, PlanError> {
        self.fold(asked, TotalFold::new(asked, top), options).await
    }

    /// Folds all pages of `asked`. The pages are as large as memory allows, whatever its limits.
    async fn fold<F: Fold>(
        self,
        asked: &MeterPageQuery,
        fold: F,
        options: ReadOptions,
    ) -> Result<Reserved<F::Output>, PlanError> {
        // Boxed, so that the futures of reads without a fold stay small.
        let folding = Box::pin(self.fold_pages(asked.clone(), fold, options));
        let folded = timeout(SCAN_TIME_MAX, folding).await;
        folded.unwrap_or(Err(PlanError::TimedOut))
    }

    async fn fold_pages<F: Fold>(
        self,
        mut next: MeterPageQuery,
        mut fold: F,
        mut options: ReadOptions,
    ) -> Result<Reserved<F::Output>, PlanError> {
        next.limits = match next.tenants[..] {
            [TenantSpan::One(_)] => (1, METER_GROUPS_MAX),
            _ => (PAGE_TENANTS_MAX, METER_GROUPS_MAX),
        };
        // With several partitions, the overall winner may lead in none of them.
        let is_whole = self.partitions() == 1;
        next.top = fold.top_groups().filter(|_| is_whole);
        let rows = fold.rows_max();
        let memory = self.reserve_rows(&next, rows, &mut options).await?;
        let mut exact = true;
        let mut missing = BTreeSet::new();
        let mut unknown = Vec::new();
        loop {
            let mut held = self.page(&next, options.clone()).await?;
            held.stop_waiting_if_late(&mut options);
            unknown.extend(self.unknown_names(&next, &held.read, options.clone()).await);
            exact &= held.read.exact;
            missing.extend(held.read.missing);
            next.after = held.read.value.page.end.take();
            let page = held.read.value.page;
            off_workers_if(is_long(&page), || fold.add(page))?;
            if next.after.is_none() {
                break;
            }
        }
        let read = Read {
            value: fold.finish(),
            exact,
            missing: missing.into_iter().collect(),
        };
        let mut folded = Reserved::new(read, memory);
        folded.unknown = unknown;
        Ok(folded)
    }
}

//! Reads all pages of a meter into a [`Fold`], within limits on time and memory.
//!
//! Invariant: a result covers every page, and is exact only if every page is. One page is in memory
//! at a time.

use std::collections::BTreeSet;

use tokio::time::timeout;

use super::fold::Fold;
use super::meter_reads::{MeterReads, stop_waiting_if_late};
use crate::error::Problem;
use crate::json::is_long;
use crate::request::meter_query::TENANTS_MAX;
use crate::usage_reads::MemoryPermit;
use headcount_coordinator::{Read, ReadOptions};
use headcount_model::{METER_GROUPS_MAX, MeterPageQuery, TenantSpan};
use headcount_rpc::SCAN_TIME_MAX;
use headcount_runtime::workers::off_workers_if;

/// The result of a fold, with the permit for its memory.
pub(super) struct Folded<T> {
    pub(super) read: Read<T>,
    /// Warnings about unknown names.
    pub(super) unknown: Vec<String>,
    _memory: Option<MemoryPermit>,
}

impl MeterReads<'_> {
    /// Folds all pages of `asked`. The pages are as large as memory allows, whatever its limits.
    pub(super) async fn fold<F: Fold>(
        self,
        asked: &MeterPageQuery,
        fold: F,
        options: ReadOptions,
    ) -> Result<Folded<F::Output>, Problem> {
        // Boxed, so that the futures of reads without a fold stay small.
        let folding = Box::pin(self.fold_pages(asked.clone(), fold, options));
        timeout(SCAN_TIME_MAX, folding).await.map_err(|_| {
            Problem::scan_too_large(format!(
                "The ranking or total took more than {} s. Use a shorter period, a longer step or \
                 a narrower selection, or read the meter in pages.",
                SCAN_TIME_MAX.as_secs()
            ))
        })?
    }

    async fn fold_pages<F: Fold>(
        self,
        mut next: MeterPageQuery,
        mut fold: F,
        mut options: ReadOptions,
    ) -> Result<Folded<F::Output>, Problem> {
        next.limits = match next.tenants[..] {
            [TenantSpan::One(_)] => (1, METER_GROUPS_MAX),
            _ => (TENANTS_MAX, METER_GROUPS_MAX),
        };
        // With several partitions, the overall winner may lead in none of them.
        let is_whole = self.app.coordinator.partitioning().count() == 1;
        next.top = fold.top_groups().filter(|_| is_whole);
        let rows = fold.rows_max();
        let _memory = self.reserve_rows(&next, rows, &mut options).await?;
        let (mut exact, mut missing, mut unknown) = (true, BTreeSet::new(), Vec::new());
        loop {
            let mut held = self.page(&next, options.clone()).await?;
            stop_waiting_if_late(&held, &mut options);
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
            voided: false,
        };
        Ok(Folded {
            read,
            unknown,
            _memory,
        })
    }
}

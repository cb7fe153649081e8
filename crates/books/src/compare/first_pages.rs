//! Lists the new period of many tenants in one request, so that a small tenant needs none.
//!
//! Invariant: a page from here is one that the tenant's own strong and exact read could have
//! returned. A tenant that gets none reads for itself, and so meets any error itself.

use std::collections::VecDeque;

use headcount_client::ReadingsPage;

use super::run::ComparisonRun;
use super::survey::Task;
use crate::reads;

/// The entries of a request. A tenant with more reads the others in its own, larger pages.
const ENTRIES_MAX: usize = 1_000;
/// The largest page that waits for its tenant's turn, in bytes.
const PAGE_BYTES_MAX: usize = 256 << 10;

/// The first pages of tenants that are asked for in ascending order.
#[derive(Default)]
pub(crate) struct FirstPages {
    pages: VecDeque<ReadingsPage>,
    /// Whether no further request is made, because one has failed or had the last tenant.
    has_ended: bool,
}

impl FirstPages {
    /// The first page of the tenant's newest period, if it is known or cheap to get.
    pub(crate) async fn take(
        &mut self,
        run: &ComparisonRun,
        tenant: &str,
        task: &Task,
    ) -> Option<ReadingsPage> {
        let prefix = run.prefix.as_deref()?;
        (task.found.as_ref()).filter(|found| !found.newest.is_empty())?;
        while (self.pages.pop_front_if(|page| *page.tenant < *tenant)).is_some() {}
        if self.pages.is_empty() && !self.has_ended {
            let newest = run.periods.newest();
            let span = run.periods.span(&(newest..newest + 1));
            let params = reads::list_params(&run.periods[newest].meter_names(), span);
            let params = params.limit(ENTRIES_MAX);
            let read = (run.service.api).all_readings_page(prefix, Some(tenant), &params, None);
            let page = read.await.ok().filter(|page| page.common.exact);
            self.has_ended = page
                .as_ref()
                .is_none_or(|it| it.common.next_cursor.is_none());
            self.pages = page?.tenants.into();
        }
        let page = self.pages.pop_front_if(|page| page.tenant == tenant)?;
        (page.json().map(str::len).sum::<usize>() <= PAGE_BYTES_MAX).then_some(page)
    }
}

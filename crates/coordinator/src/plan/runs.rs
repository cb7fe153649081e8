//! Reads the pages that users see: with warnings, and without the tenants below a threshold.
//!
//! Invariant: the threshold and the limits apply after the partitions have been merged.

use std::time::Duration;

use tokio::time::Instant;

use super::planner::{PlanError, Planner, Reserved};
use crate::ReadOptions;
use headcount_model::{Decimal, MeterAnswer, MeterPageQuery};

/// Maximum number of tenants per page of a meter.
pub const PAGE_TENANTS_MAX: usize = 1_000;

/// How long a read of live totals looks for a tenant that has reached its threshold, before it
/// answers with an empty page.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

impl Planner<'_> {
    /// Reads a page of the tenants whose total has reached `least`, skipping pages without a match.
    ///
    /// # Errors
    /// As for [`Self::page`].
    pub async fn run(
        self,
        asked: &MeterPageQuery,
        least: Option<Decimal>,
        options: ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, PlanError> {
        let mut next = asked.clone();
        let deadline = Instant::now() + SEARCH_TIME_MAX;
        if least.is_some() {
            next.limits = (PAGE_TENANTS_MAX, next.limits.1.max(PAGE_TENANTS_MAX));
        }
        loop {
            let mut held = self.page(&next, options.clone()).await?;
            let page = &mut held.read.value.page;
            least.inspect(|least| page.keep_reached(*least, asked));
            page.truncate(asked.limits());
            let is_found = !page.tenants.is_empty() || page.end.is_none();
            if is_found || !held.read.exact || Instant::now() >= deadline {
                held.unknown = self.unknown_names(asked, &held.read, options).await;
                return Ok(held);
            }
            next.after = held.read.value.page.end;
        }
    }

    /// Reads a page of one tenant's meter.
    ///
    /// # Errors
    /// As for [`Self::page`].
    pub async fn meter(
        self,
        asked: &MeterPageQuery,
        options: ReadOptions,
    ) -> Result<Reserved<MeterAnswer>, PlanError> {
        let mut held = self.page(asked, options.clone()).await?;
        held.unknown = self.unknown_names(asked, &held.read, options).await;
        Ok(held)
    }
}

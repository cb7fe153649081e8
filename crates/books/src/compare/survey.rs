//! Compares the service's digests with the books, to find the tenants that have changed.
//!
//! Invariant: each meter costs at most two reads of all tenants' totals, however many periods are
//! open, and one more for each gap in which the meter was stopped.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::command::ServiceClient;
use headcount_model::Aggregate;

use crate::bill::accounts::{Balances, DigestBalance};
use crate::error::Error;
use crate::format::index::Digests;
use crate::format::manifest::FolderTenants;
use crate::reads::{self, MeasureQuestion, PARALLEL_MAX};
use crate::schedule::periods::Periods;

/// The service's digests for one tenant.
#[derive(Default)]
pub(crate) struct TenantDigests {
    /// The digests of all open periods. Each stands for a single point in time, so matching books
    /// contain no reading twice, even if the reading has moved between periods meanwhile.
    pub open: Digests,
    /// The digests of the new period, read separately. Only used to choose the periods to list.
    pub newest: Digests,
}

/// A tenant that must be closed.
pub(crate) struct Task {
    pub balance: DigestBalance,
    /// `None` if the service omitted the tenant, which is erased, hidden from the key, or has no
    /// readings left.
    pub found: Option<TenantDigests>,
    /// The periods that are open for this tenant.
    pub open: Range<usize>,
}

#[derive(Default)]
pub(crate) struct DigestSurvey {
    tenants: BTreeMap<String, TenantDigests>,
}

impl DigestSurvey {
    pub(crate) async fn read(
        service: &ServiceClient,
        tenants: &FolderTenants,
        periods: &Periods,
    ) -> Result<Self, Error> {
        let survey = RefCell::new(Self::default());
        let newest = &(periods.newest()..periods.open.end);
        let reads = periods.meters().flat_map(|meter| {
            let open = periods.terms(meter, &periods.open);
            let mut extra = periods.terms(meter, newest);
            extra.retain(|_| open.iter().all(|term| term.periods != *newest));
            let open = open.into_iter().map(move |term| (meter, term, true));
            open.chain(extra.into_iter().map(move |term| (meter, term, false)))
        });
        let reads = stream::iter(reads).map(|(meter, term, adds_to_open)| {
            let survey = &survey;
            let span = periods.span(&term.periods);
            reads::totals(
                service,
                tenants,
                MeasureQuestion {
                    meter,
                    measure: Aggregate::Digest,
                    span,
                },
                move |tenant, total| {
                    let mut survey = survey.borrow_mut();
                    let found = survey.tenants.entry(tenant).or_default();
                    if adds_to_open {
                        found.open.add(meter, term.signed(total.into()));
                    }
                    if term.periods == *newest {
                        found.newest.add(meter, total.into());
                    }
                },
            )
        });
        (reads.buffer_unordered(PARALLEL_MAX).try_collect::<()>()).await?;
        Ok(survey.into_inner())
    }

    /// The tenants that differ from the books, or all with `recheck`.
    pub(crate) fn tasks(
        mut self,
        mut balances: Balances,
        open: &Range<usize>,
        recheck: bool,
    ) -> BTreeMap<String, Task> {
        for name in self.tenants.keys() {
            balances.entry(name.clone()).or_default();
        }
        let tasks = balances.into_iter().filter_map(|(name, balance)| {
            let found = self.tenants.remove(&name);
            // Only a read of the tenant itself reveals why a billed tenant is missing.
            let is_due = found.as_ref().map_or(balance.is_billed, |found| {
                recheck || found.open != balance.digests || !found.newest.is_empty()
            });
            let open = open.start.max(balance.erased_periods)..open.end;
            is_due.then_some((
                name,
                Task {
                    balance,
                    found,
                    open,
                },
            ))
        });
        tasks.collect()
    }
}

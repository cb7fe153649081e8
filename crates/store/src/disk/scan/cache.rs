//! A cache of the results of long scans.
//!
//! Invariant: a readable tenant's sightings (event keys) and voids (tombstones) only grow, until
//! its name is reopened after an erasure. So within one open store, an equal [`Stamp`] proves that
//! a scan would read the same keys.

use std::collections::VecDeque;

use crate::usage::UsageOf;
use headcount_model::{Period, TenantName, Usage, UsageKind};

/// Limits on the number of results and on their total buckets: about 1 MB.
const RESULTS_MAX: usize = 256;
const BUCKETS_MAX: usize = 80_000;

type Question = (TenantName, Period, UsageKind);

/// The number of reopenings, and the number of keys on which a result depends.
pub(super) type Stamp = (u64, u64);

/// An LRU cache of results, most recently used first.
#[derive(Default)]
pub(crate) struct UsageCache(VecDeque<(Question, Usage, Stamp)>);

impl UsageCache {
    /// The cached usage of a tenant, if its stamp matches.
    pub(super) fn get(
        &mut self,
        tenant: &TenantName,
        asked: &UsageOf,
        stamp: Stamp,
    ) -> Option<Usage> {
        let at = self.place(tenant, asked)?;
        let known = self.0.remove(at)?;
        let usage = (known.2 == stamp).then(|| known.1.clone());
        self.0.push_front(known);
        usage
    }

    pub(super) fn put(&mut self, tenant: &TenantName, asked: &UsageOf, stamp: Stamp, usage: Usage) {
        if let Some(at) = self.place(tenant, asked) {
            self.0.remove(at);
        }
        let question = (tenant.clone(), asked.period.clone(), asked.shape);
        self.0.push_front((question, usage, stamp));
        self.0.truncate(RESULTS_MAX);
        let mut buckets = 0;
        self.0.retain(|((_, period, _), usage, _)| {
            buckets += usage.buckets.len().max(period.buckets());
            buckets <= BUCKETS_MAX
        });
    }

    fn place(&self, tenant: &TenantName, asked: &UsageOf) -> Option<usize> {
        self.0.iter().position(|((of, period, shape), ..)| {
            (of, period, *shape) == (tenant, &asked.period, asked.shape)
        })
    }
}

//! A cache of the results of long scans.
//!
//! Invariant: the sightings and voids of a tenant that is read are only added, until its name is
//! reopened. So within one open store, an equal [`Stamp`] proves that a scan reads the same ones.

use std::collections::VecDeque;

use crate::usage::UsageOf;
use headcount_model::{Period, Shape, TenantName, Usage};

/// The most results, and the most buckets of all of them: about 1 MB.
const RESULTS_MAX: usize = 256;
const BUCKETS_MAX: usize = 80_000;

type Question = (TenantName, Period, Shape);

/// The number of reopenings, and that of the keys on which a result depends.
pub(super) type Stamp = (u64, u64);

/// Results, the one that was used last first.
#[derive(Default)]
pub(crate) struct UsageCache(VecDeque<(Question, Usage, Stamp)>);

impl UsageCache {
    /// The usage of a tenant, if it is known for these keys.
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

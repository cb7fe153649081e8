//! The usage that long scans have found.
//!
//! Invariant: sightings are only added. So within one open store, an equal number of them in the
//! range that a scan reads proves that they are the same ones.

use std::collections::VecDeque;

use crate::usage::UsageOf;
use headcount_model::{Measure, Period, TenantName, Usage};

/// The most results, and the most buckets of all of them: about 1 MB.
const RESULTS_MAX: usize = 256;
const BUCKETS_MAX: usize = 80_000;

type Question = (TenantName, Measure, Period);

/// Results, the one that was used last first.
#[derive(Default)]
pub(crate) struct UsageCache(VecDeque<(Question, Usage)>);

impl UsageCache {
    /// The usage of a tenant, if it is known for this number of sightings.
    pub(super) fn get(
        &mut self,
        tenant: &TenantName,
        asked: &UsageOf,
        sightings: u64,
    ) -> Option<Usage> {
        let at = self.place(tenant, asked)?;
        let known = self.0.remove(at)?;
        let usage = (known.1.sightings == sightings).then(|| known.1.clone());
        self.0.push_front(known);
        usage
    }

    pub(super) fn put(&mut self, tenant: &TenantName, asked: &UsageOf, usage: Usage) {
        if let Some(at) = self.place(tenant, asked) {
            self.0.remove(at);
        }
        let question = (tenant.clone(), asked.measure, asked.period.clone());
        self.0.push_front((question, usage));
        self.0.truncate(RESULTS_MAX);
        let mut buckets = 0;
        self.0.retain(|(_, usage)| {
            buckets += usage.buckets.len();
            buckets <= BUCKETS_MAX
        });
    }

    fn place(&self, tenant: &TenantName, asked: &UsageOf) -> Option<usize> {
        self.0.iter().position(|((of, measure, period), _)| {
            (of, *measure, period) == (tenant, asked.measure, &asked.period)
        })
    }
}

//! The query about readings.
//!
//! Invariant: an answer that fits has a cell for each bucket, and a dimension for each name in
//! `by`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Answer, Query, SCAN_TIME_MAX, Share};
use headcount_model::{MeterAnswer, MeterQuestion};

/// Requests a page of a meter or of a list, the meters of a tenant, or the versions of an id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeterQuery {
    /// The kind of query, with its parameters.
    pub question: MeterQuestion,
    /// The name of the API key that asks.
    pub key: Option<String>,
}

impl MeterQuery {
    /// The oldest release, as `(major, minor)`, whose counters can answer this query.
    #[must_use]
    pub fn min_version(&self) -> (u16, u16) {
        let page = self.question.page();
        let is_hashed = page.is_some_and(|page| page.aggregate.is_hashed());
        if is_hashed || matches!(self.question, MeterQuestion::ById(..)) {
            (0, 6)
        } else if self.question.is_extended() {
            (0, 5)
        } else {
            (0, 4)
        }
    }

    /// The fair-share bucket that this query's long scans are charged to.
    #[must_use]
    pub fn share(&self) -> Share {
        let tenant = self.question.tenant();
        let of_tenant = || tenant.cloned().map_or(Share::Listing, Share::Tenant);
        self.key.clone().map_or_else(of_tenant, Share::Key)
    }
}

impl Query for MeterQuery {
    type Value = MeterAnswer;

    const WORK_TIME_MAX: Duration = SCAN_TIME_MAX;

    fn fits(&self, answer: &Answer<MeterAnswer>) -> bool {
        let Some(asked) = self.question.page() else {
            return true;
        };
        let (buckets, by) = (asked.period.buckets(), asked.by.len());
        answer.value.page.tenants.values().all(|tenant| {
            let mut groups = tenant.groups.iter();
            tenant.buckets.len() == buckets
                && tenant.values.is_within(buckets, groups.len())
                && groups.all(|(key, cells)| (key.len(), cells.len()) == (by, buckets))
        })
    }
}

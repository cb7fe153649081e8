//! The cohorts of a tenant: how many of the ids that are new in a bucket come back.
//!
//! Invariant: every answer says whether it is exact.

use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::params::UsageParams;
use super::public::PublicClient;
use super::read_call::ReadCall;
use super::route::TenantRoute;

/// The ids whose earliest time ever is in one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Cohort {
    /// The beginning of the bucket in RFC 3339, with the offset of the zone.
    pub from: String,
    /// The bucket's end, which is excluded.
    pub to: String,
    /// At `k`, how many of the ids were seen `k` buckets later, up to the end of the period. The
    /// first is the size of the cohort.
    pub active: Vec<u64>,
}

/// The cohorts of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TenantCohorts {
    /// The tenant.
    pub tenant: String,
    /// The time zone.
    pub tz: String,
    /// One for each bucket in order, also those without ids.
    pub cohorts: Vec<Cohort>,
    /// Whether the answer includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose events are not included, because none of their counters answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_partitions: Vec<u16>,
    /// Whether the tenant is erased.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub erased: bool,
    /// Warnings of a possibly mistaken period or step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl PublicClient {
    /// Returns the cohorts of a tenant in a period, which has no `measure` and at most 100 buckets.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn cohorts_with(
        &self,
        tenant: &str,
        period: &UsageParams,
    ) -> Result<TenantCohorts, ClientError> {
        self.read(period.cohorts_call(tenant)?).await
    }
}

impl UsageParams {
    pub(super) fn cohorts_call(
        &self,
        tenant: &str,
    ) -> Result<ReadCall<TenantCohorts>, ClientError> {
        Ok(ReadCall::json(TenantRoute::cohorts(tenant)?.target, self.query()).scanning())
    }
}

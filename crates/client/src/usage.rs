//! Reads the usage in a period, for one tenant or page by page for all tenants.
//!
//! Invariant: each tenant's usage carries its own `exact` flag, so it can be used without its page.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::params::{QueryPairs, UsageParams};
use super::public::PublicClient;
use super::read_call::ReadCall;
use super::route::TenantRoute;
use super::tenants::check_cursor;

/// Timeout of a read of usage. A scan may take a minute, after the wait of any other read.
pub(super) const USAGE_TIMEOUT: Duration = Duration::from_secs(120);

/// Which page of tenants to read.
#[derive(Debug, Clone, Default, Serialize)]
pub struct UsagePageRequest {
    /// The prefix of the tenant names.
    pub prefix: Option<String>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Maximum number of tenants; the coordinator's default if absent.
    pub limit: Option<usize>,
}

impl UsagePageRequest {
    fn added_to(&self, mut query: QueryPairs) -> QueryPairs {
        query.extend(self.prefix.clone().map(|prefix| ("prefix", prefix)));
        query.extend(self.cursor.clone().map(|cursor| ("cursor", cursor)));
        query.extend(self.limit.map(|limit| ("limit", limit.to_string())));
        query
    }
}

/// A part of a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// The bucket's beginning in RFC 3339, with the offset of the zone.
    pub from: String,
    /// The bucket's end, which is excluded.
    pub to: String,
    /// The number of the bucket's ids.
    pub count: u64,
}

/// The usage of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantUsage {
    /// The tenant.
    pub tenant: String,
    /// `distinct` or `new`.
    pub measure: String,
    /// The time zone.
    pub tz: String,
    /// The distinct total of the period. For `distinct`, this is not the sum of the buckets.
    pub total: u64,
    /// All buckets in order, also those without ids.
    pub buckets: Vec<Bucket>,
    /// Whether the answer includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose events are not included, because none of their counters answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_partitions: Vec<u16>,
    /// Whether the tenant is erased. Pages have no such tenants.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub erased: bool,
    /// Warnings of a possibly mistaken period or step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A page of tenants with their usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsagePage {
    /// The tenants, in ascending order of the bytes of their names.
    pub tenants: Vec<TenantUsage>,
    /// The cursor of the next page. Only its absence marks the last page: any may be short.
    pub next_cursor: Option<String>,
    /// Whether the page includes everything that the read requires. If not, it may lack tenants.
    pub exact: bool,
    /// The partitions whose events are not included, because none of their counters answered.
    pub missing_partitions: Vec<u16>,
}

#[derive(Deserialize)]
struct Row {
    tenant: String,
    total: u64,
    buckets: Vec<Bucket>,
}

#[derive(Deserialize)]
struct Listed {
    measure: String,
    tz: String,
    tenants: Vec<Row>,
    next_cursor: Option<String>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
    #[serde(default)]
    warnings: Vec<String>,
}

impl PublicClient {
    /// Returns the usage of a tenant.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn usage_with(
        &self,
        tenant: &str,
        params: &UsageParams,
    ) -> Result<TenantUsage, ClientError> {
        self.read(params.usage_call(tenant)?).await
    }

    /// Returns a page of the usage of all tenants. Give each page the same `to`: its default moves
    /// every quarter of an hour.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn usage_page_with(
        &self,
        params: &UsageParams,
        page: &UsagePageRequest,
    ) -> Result<UsagePage, ClientError> {
        self.read(params.page_call(page)).await
    }
}

impl UsageParams {
    pub(super) fn usage_call(&self, tenant: &str) -> Result<ReadCall<TenantUsage>, ClientError> {
        Ok(ReadCall::json(TenantRoute::usage(tenant)?.target, self.query()).scanning())
    }

    pub(super) fn page_call(&self, page: &UsagePageRequest) -> ReadCall<UsagePage> {
        let cursor = page.cursor.clone();
        let call = ReadCall::json("usage", page.added_to(self.query())).scanning();
        call.and_then(move |listed: Listed| {
            check_cursor(cursor.as_deref(), listed.next_cursor.as_deref())?;
            Ok(listed.into())
        })
    }
}

impl From<Listed> for UsagePage {
    fn from(listed: Listed) -> Self {
        let tenants = listed.tenants.into_iter().map(|row| TenantUsage {
            tenant: row.tenant,
            measure: listed.measure.clone(),
            tz: listed.tz.clone(),
            erased: false,
            warnings: listed.warnings.clone(),
            total: row.total,
            buckets: row.buckets,
            exact: listed.exact,
            missing_partitions: listed.missing_partitions.clone(),
        });
        Self {
            tenants: tenants.collect(),
            next_cursor: listed.next_cursor,
            exact: listed.exact,
            missing_partitions: listed.missing_partitions,
        }
    }
}

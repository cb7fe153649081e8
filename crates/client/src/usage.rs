//! Reads the usage in a period, for one tenant or page by page for all tenants.
//!
//! Invariant: each tenant's usage carries its own `exact` flag, so it can be used without its page.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::params::{Query, UsageParams};
use super::public::{PublicClient, endpoint};
use super::route::Route;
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
    fn added_to(&self, mut query: Query) -> Query {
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
pub(super) struct Listed {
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
        let route = Route::usage(tenant)?;
        self.scan(&route.target, &params.query()).await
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
        let query = page.added_to(params.query());
        let listed: Listed = self.scan("usage", &query).await?;
        check_cursor(page.cursor.as_deref(), listed.next_cursor.as_deref())?;
        Ok(listed.into())
    }

    /// Sends a read that may scan events or readings.
    pub(super) async fn scan<T: DeserializeOwned>(
        &self,
        target: &str,
        query: &Query,
    ) -> Result<T, ClientError> {
        let get = self.http.get(endpoint(&self.base, target)?);
        self.ask(get.query(query).timeout(USAGE_TIMEOUT)).await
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

//! Reads the usage in a period, for one tenant or page by page for all tenants.
//!
//! Invariant: each tenant's usage carries its own `exact` flag, so it can be used without its page.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::params::UsageParams;
use super::public::{PublicClient, endpoint};
use super::route::{Route, explain};
use super::tenants::check_cursor;

/// Timeout of a read of usage. A scan may take a minute, after the wait of any other read.
pub(super) const USAGE_TIMEOUT: Duration = Duration::from_secs(120);

const OF_TENANT: &str = "GET /items/{tenant}/usage";
const OF_ALL: &str = "GET /usage";

/// The parameters of a read. A name may repeat.
pub(super) type Query = Vec<(&'static str, String)>;

/// A period, and what to count in it. Converts into [`UsageParams`].
#[derive(Debug, Clone, Default, Serialize)]
pub struct UsageRequest {
    /// The beginning: a date in `tz`, or an instant.
    pub from: String,
    /// The exclusive end; by default the end of the current quarter-hour.
    pub to: Option<String>,
    /// `15m`, `hour`, `day`, `week`, `month` or `year`; one bucket if absent.
    pub step: Option<String>,
    /// An IANA time zone; if absent, the offset of `from`, or else UTC.
    pub tz: Option<String>,
    /// `distinct` or `new`; `distinct` if absent.
    pub measure: Option<String>,
    /// `session`, `strong` or `eventual`; the coordinator's default if absent.
    pub consistency: Option<String>,
    /// A token that the answer must cover to be exact.
    pub after: Option<String>,
}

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

/// Usage in rolling windows. It serializes as the API answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rolling<T> {
    /// The window length in steps. A window ends with its bucket, and may start before the period.
    pub window: u32,
    /// The buckets. Totals still cover only the period.
    #[serde(flatten)]
    pub usage: T,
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
    /// [`ClientError`]; also if the release of the coordinator has no events.
    pub async fn usage(
        &self,
        tenant: &str,
        request: &UsageRequest,
    ) -> Result<TenantUsage, ClientError> {
        self.usage_with(tenant, &request.into()).await
    }

    /// Like [`usage`](Self::usage), with [`UsageParams`].
    ///
    /// # Errors
    /// As for [`usage`](Self::usage).
    pub async fn usage_with(
        &self,
        tenant: &str,
        params: &UsageParams,
    ) -> Result<TenantUsage, ClientError> {
        let route = Route::usage(tenant)?;
        self.scan(&route.target, OF_TENANT, params.query()).await
    }

    /// Returns a tenant's usage in rolling windows of `window` steps. Requires a `step` and the
    /// measure `distinct`.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the coordinator has no rolling windows.
    pub async fn rolling_usage(
        &self,
        tenant: &str,
        request: &UsageRequest,
        window: u32,
    ) -> Result<Rolling<TenantUsage>, ClientError> {
        let (route, query) = (
            Route::usage(tenant)?,
            UsageParams::from(request).window(window).query(),
        );
        self.scan(&route.target, OF_TENANT, query).await
    }

    /// Returns a page of the usage of all tenants. Give each page the same `to`: its default moves
    /// every quarter of an hour.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the coordinator has no events.
    pub async fn usage_page(
        &self,
        request: &UsageRequest,
        page: &UsagePageRequest,
    ) -> Result<UsagePage, ClientError> {
        self.usage_page_with(&request.into(), page).await
    }

    /// Like [`usage_page`](Self::usage_page), with [`UsageParams`].
    ///
    /// # Errors
    /// As for [`usage_page`](Self::usage_page).
    pub async fn usage_page_with(
        &self,
        params: &UsageParams,
        page: &UsagePageRequest,
    ) -> Result<UsagePage, ClientError> {
        let query = page.added_to(params.query());
        let listed: Listed = self.scan("usage", OF_ALL, query).await?;
        check_cursor(page.cursor.as_deref(), listed.next_cursor.as_deref())?;
        Ok(listed.into())
    }

    /// Returns a page of usage in rolling windows of `window` steps. Requires a `step` and the
    /// measure `distinct`.
    ///
    /// # Errors
    /// [`ClientError`]; also if the release of the coordinator has no rolling windows.
    pub async fn rolling_usage_page(
        &self,
        request: &UsageRequest,
        page: &UsagePageRequest,
        window: u32,
    ) -> Result<Rolling<UsagePage>, ClientError> {
        let query = page.added_to(UsageParams::from(request).window(window).query());
        let listed: Rolling<Listed> = self.scan("usage", OF_ALL, query).await?;
        check_cursor(page.cursor.as_deref(), listed.usage.next_cursor.as_deref())?;
        Ok(Rolling {
            window: listed.window,
            usage: listed.usage.into(),
        })
    }

    /// Sends a read that may scan events. `operation` names the read in errors.
    pub(super) async fn scan<T: DeserializeOwned>(
        &self,
        target: &str,
        operation: &str,
        query: Query,
    ) -> Result<T, ClientError> {
        let get = self.http.get(endpoint(&self.base, target)?);
        let asked = self.ask(get.query(&query).timeout(USAGE_TIMEOUT)).await;
        asked.map_err(|error| explain(target, error.needing_events(operation)))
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

//! The usage of a tenant in a period, and that of all tenants page by page.
//!
//! Invariant: each tenant's usage says whether it is exact, also apart from its page.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::public::{PublicClient, endpoint};
use super::route::{Route, explain};
use super::tenants::check_cursor;

/// Timeout of a read of usage. A scan may take a minute, after the wait of any other read.
pub(super) const USAGE_TIMEOUT: Duration = Duration::from_secs(120);

/// The parameters of a read. A name may repeat.
pub(super) type Query = Vec<(&'static str, String)>;

/// A period, and what to count in it.
#[derive(Debug, Clone, Default, Serialize)]
pub struct UsageRequest {
    /// The beginning: a date in `tz`, or an instant.
    pub from: String,
    /// The end, which is excluded; that of the present quarter-hour if absent.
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

impl UsageRequest {
    pub(super) fn query(&self) -> Query {
        let Self {
            from,
            to,
            step,
            tz,
            measure,
            consistency,
            after,
        } = self.clone();
        [
            ("from", Some(from)),
            ("to", to),
            ("step", step),
            ("tz", tz),
            ("measure", measure),
            ("consistency", consistency),
            ("after", after),
        ]
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
    }
}

/// Which page of tenants to read.
#[derive(Debug, Clone, Default, Serialize)]
pub struct UsagePageRequest {
    /// What the names begin with.
    pub prefix: Option<String>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Maximum number of tenants; the coordinator's default if absent.
    pub limit: Option<usize>,
}

/// A part of a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// Its beginning in RFC 3339, with the offset of the zone.
    pub from: String,
    /// Its end, which is excluded.
    pub to: String,
    /// The number of its ids.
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
    /// The ids of the whole period, each once. For `distinct`, that is not the sum of the buckets.
    pub total: u64,
    /// All buckets in order, also those without ids.
    pub buckets: Vec<Bucket>,
    /// Whether it includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose events are not included, because none of their counters answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_partitions: Vec<u16>,
    /// Whether the tenant is erased. Pages have no such tenants.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub erased: bool,
    /// Why the buckets may not be those that were meant.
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
    /// [`ClientError`]; also if the release of the coordinator has no events.
    pub async fn usage(
        &self,
        tenant: &str,
        request: &UsageRequest,
    ) -> Result<TenantUsage, ClientError> {
        let route = Route::usage(tenant)?;
        let url = endpoint(&self.base, &route.target)?;
        let request = self.http.get(url).query(request).timeout(USAGE_TIMEOUT);
        let asked = self.ask(request).await;
        let asked = asked.map_err(|error| error.needing_events("GET /items/{tenant}/usage"));
        asked.map_err(|error| explain(&route.target, error))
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
        let get = self.http.get(endpoint(&self.base, "usage")?);
        let asked = self.ask(get.query(request).query(page).timeout(USAGE_TIMEOUT));
        let listed: Listed = asked.await.map_err(|it| it.needing_events("GET /usage"))?;
        check_cursor(page.cursor.as_deref(), listed.next_cursor.as_deref())?;
        Ok(listed.into())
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

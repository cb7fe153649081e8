//! The list of tenants, page by page.
//!
//! Invariant: cursors strictly ascend, so no page is listed twice.

use serde::Deserialize;

use super::error::ClientError;
use super::params::TenantsParams;
use super::public::{CountRow, PublicClient, TenantCount};
use super::read_call::ReadCall;

/// A page of tenants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantsPage {
    /// The tenants, in ascending order of the bytes of their names.
    pub tenants: Vec<TenantCount>,
    /// The cursor of the next page. Only its absence marks the last page: any may be short.
    pub next_cursor: Option<String>,
    /// Whether the page includes everything that the read requires. If not, it may lack tenants.
    pub exact: bool,
    /// The partitions whose items are not included, because none of their counters answered.
    pub missing_partitions: Vec<u16>,
}

#[derive(Deserialize)]
struct Listed {
    tenants: Vec<CountRow>,
    next_cursor: Option<String>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
}

/// Checks that the cursor of a page comes after the one that was asked for.
pub(super) fn check_cursor(asked: Option<&str>, next: Option<&str>) -> Result<(), ClientError> {
    if next.is_some() && next <= asked {
        Err(ClientError::Unexpected(
            "it repeats a page of tenants; check that no proxy ignores the query".to_owned(),
        ))
    } else {
        Ok(())
    }
}

impl PublicClient {
    /// Returns a page of the tenants that have items.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn tenants_with(&self, params: &TenantsParams) -> Result<TenantsPage, ClientError> {
        self.read(params.call()).await
    }
}

impl TenantsParams {
    pub(super) fn call(&self) -> ReadCall<TenantsPage> {
        let cursor = self.cursor.clone();
        ReadCall::json("tenants", self.query()).and_then(move |listed: Listed| {
            check_cursor(cursor.as_deref(), listed.next_cursor.as_deref())?;
            Ok(listed.into())
        })
    }
}

impl From<Listed> for TenantsPage {
    fn from(listed: Listed) -> Self {
        let tenants = listed.tenants.into_iter().map(|row| TenantCount {
            tenant: row.tenant,
            count: row.count,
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

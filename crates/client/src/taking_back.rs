//! Erases and reopens tenants, and purges their keys.
//!
//! Invariant: each of these requests is safe to repeat.

use std::time::Duration;

use serde::Deserialize;

use super::error::ClientError;
use super::public::{PublicClient, endpoint};
use super::route::TenantRoute;

/// Timeout of a reopening, which may rewrite a whole store.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);

/// The result of an erasure's dry run.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ErasurePreview {
    /// Whether the tenant is erased already.
    pub erased: bool,
    /// Whether the service can reopen an erased tenant. A cluster can't.
    pub can_reopen: bool,
}

/// The progress of the latest purge on all counters.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct PurgeStatus {
    /// Whether any counter is still purging.
    pub running: bool,
    /// Each counter, once for each of its partitions.
    pub counters: Vec<CounterPurge>,
}

/// The progress of the latest purge on one counter.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct CounterPurge {
    /// The counter's name.
    pub name: String,
    /// The partition that the counter holds, if there are several.
    pub partition: Option<u16>,
    /// Whether the counter is still purging.
    pub running: bool,
    /// The approximate number of keys left to scan, erased or not.
    pub keys_left: u64,
    /// Why the counter has not purged.
    pub problem: Option<String>,
    /// Whether that problem is a lack of disk space.
    #[serde(default)]
    pub lacks_space: bool,
}

#[derive(Deserialize)]
struct Erased {
    erased: bool,
}

#[derive(Deserialize)]
struct Reopened {
    reopened: bool,
}

impl PublicClient {
    /// Checks that the key may erase a tenant, and changes nothing.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn preview_erasure(&self, tenant: &str) -> Result<ErasurePreview, ClientError> {
        let url = endpoint(&self.base, &TenantRoute::erase(tenant)?.target)?;
        self.ask(self.http.delete(url).query(&[("dry_run", true)]))
            .await
    }

    /// Erases a tenant durably.
    ///
    /// # Errors
    /// [`ClientError`]. After a retryable one the tenant may be erased in part: repeat the call.
    pub async fn erase(&self, tenant: &str) -> Result<(), ClientError> {
        let url = endpoint(&self.base, &TenantRoute::erase(tenant)?.target)?;
        let Erased { erased } = self.ask(self.http.delete(url)).await?;
        if erased {
            Ok(())
        } else {
            Err(ClientError::Unexpected("it erased nothing".to_owned()))
        }
    }

    /// Reopens an erased tenant with no data, which takes as long as a purge. Returns `false` if
    /// the tenant was not erased.
    ///
    /// # Errors
    /// [`ClientError`]; always in a cluster.
    pub async fn reopen(&self, tenant: &str) -> Result<bool, ClientError> {
        let url = endpoint(&self.base, &TenantRoute::reopen(tenant)?.target)?;
        let Reopened { reopened } = self
            .ask(self.http.post(url).timeout(REOPEN_TIMEOUT))
            .await?;
        Ok(reopened)
    }

    /// Lets every counter begin to remove the keys of erased tenants from its files. A counter with
    /// a problem has not begun, whatever [`Self::purge_status`] says later.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn begin_purge(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge")?;
        self.ask(self.http.post(url)).await
    }

    /// Returns the progress of the latest purge.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn purge_status(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge")?;
        self.ask(self.http.get(url)).await
    }

    /// Like [`Self::begin_purge`], and also removes voided readings and versions that count in no
    /// meter.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn begin_readings_purge(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge?readings=true")?;
        self.ask(self.http.post(url)).await
    }

    /// Like [`Self::purge_status`], but a counter that has not purged readings since its start has
    /// a problem.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn readings_purge_status(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge?readings=true")?;
        self.ask(self.http.get(url)).await
    }
}

//! Voids ids, erases and reopens tenants, and purges their keys.
//!
//! Invariant: each of these requests is safe to repeat.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{RequestBuilder, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::error::ClientError;
use super::post::{FailedPost, PostOutcome};
use super::public::{PublicClient, endpoint};
use super::route::{Route, explain};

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
    /// Voids items in NDJSON for ever, as [`Self::try_post`] posts them.
    ///
    /// # Errors
    /// [`FailedPost`], whose `may_count` tells whether the voids may hold.
    pub async fn post_voids(&self, body: Bytes, partial: bool) -> Result<PostOutcome, FailedPost> {
        let url = endpoint(&self.base, "voids").map_err(|error| FailedPost {
            error,
            may_count: false,
        })?;
        let posted = self.post_to(url, body, partial).await;
        posted.map_err(|failed| FailedPost {
            error: needing_upgrade(failed.error),
            ..failed
        })
    }

    /// Checks that the key may erase a tenant, and changes nothing.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn preview_erasure(&self, tenant: &str) -> Result<ErasurePreview, ClientError> {
        let preview = |url| self.http.delete(url).query(&[("dry_run", true)]);
        self.change(Route::erase(tenant)?, preview).await
    }

    /// Erases a tenant durably.
    ///
    /// # Errors
    /// [`ClientError`]. After a retryable one the tenant may be erased in part: repeat the call.
    pub async fn erase(&self, tenant: &str) -> Result<(), ClientError> {
        let erase = |url| self.http.delete(url);
        let Erased { erased } = self.change(Route::erase(tenant)?, erase).await?;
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
        let reopen = |url| self.http.post(url).timeout(REOPEN_TIMEOUT);
        let Reopened { reopened } = self.change(Route::reopen(tenant)?, reopen).await?;
        Ok(reopened)
    }

    /// Lets every counter begin to remove the keys of erased tenants from its files. A counter with
    /// a problem has not begun, whatever [`Self::purge_status`] says later.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn begin_purge(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge")?;
        self.take_back(self.http.post(url)).await
    }

    /// Returns the progress of the latest purge.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn purge_status(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge")?;
        self.take_back(self.http.get(url)).await
    }

    /// Like [`Self::begin_purge`], and also removes voided readings and versions that count in no
    /// meter.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn begin_readings_purge(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge?readings=true")?;
        let mut begun = self.take_back(self.http.post(url)).await;
        if let Err(ClientError::Refused {
            status: 400,
            detail,
            ..
        }) = &mut begun
        {
            *detail += " If the service is of release 0.5 or earlier, upgrade it.";
        }
        begun
    }

    /// Like [`Self::purge_status`], but a counter that has not purged readings since its start has
    /// a problem.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn readings_purge_status(&self) -> Result<PurgeStatus, ClientError> {
        let url = endpoint(&self.base, "purge?readings=true")?;
        self.take_back(self.http.get(url)).await
    }

    async fn change<T: DeserializeOwned>(
        &self,
        route: Route,
        build: impl FnOnce(Url) -> RequestBuilder,
    ) -> Result<T, ClientError> {
        let request = build(endpoint(&self.base, &route.target)?);
        let answer = self.take_back(request).await;
        answer.map_err(|error| explain(&route.target, error))
    }

    async fn take_back<T: DeserializeOwned>(
        &self,
        request: RequestBuilder,
    ) -> Result<T, ClientError> {
        self.ask(request).await.map_err(needing_upgrade)
    }
}

/// Explains the 404 of a release without these paths. It does not mean that a tenant is unknown.
fn needing_upgrade(mut error: ClientError) -> ClientError {
    if let ClientError::Refused {
        status: 404,
        detail,
        ..
    } = &mut error
    {
        *detail = "the release of the service can't void, erase or purge yet, so upgrade it; or \
                   the URL is not that of a coordinator, or a proxy hides the path"
            .to_owned();
    }
    error
}

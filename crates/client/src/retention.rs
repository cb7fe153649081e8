//! Reads and raises the horizon, before which readings have expired.
//!
//! Invariant: each request is safe to repeat, because the horizon only rises.

use serde::Deserialize;

use super::error::{ClientError, no_answer};
use super::public::{PublicClient, endpoint};
use super::read_call::ReadCall;

pub(super) const PATH: &str = "expire";

/// The horizon of a service, as `GET /expire` reports it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Horizon {
    /// Readings dated before this instant (RFC 3339, UTC) have expired. `None` if nothing has.
    pub expired_before: Option<String>,
    /// Whether the answer includes every acknowledged expiry. If not, the horizon may be later.
    pub exact: bool,
}

#[derive(Deserialize)]
struct Raised {
    expired_before: String,
}

impl PublicClient {
    /// Returns the horizon, by a strong read
    /// unless [`Self::with_session_lookups`] was called.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn horizon(&self) -> Result<Horizon, ClientError> {
        let query = vec![("consistency", self.lookup_consistency.to_owned())];
        self.read(ReadCall::json(PATH, query)).await
    }

    /// Returns the service's id, which a restored copy keeps. There is none if a proxy drops the
    /// header `Headcount-Service`.
    ///
    /// # Errors
    /// [`ClientError`], if there is no response.
    pub async fn service_id(&self) -> Result<Option<String>, ClientError> {
        // Every response has the header, and this route is cheap.
        let answer = self.send(self.http.get(endpoint(&self.base, PATH)?)).await;
        let answer = answer.map_err(|error| no_answer(&error))?;
        Ok(answer.service_id().map(str::to_owned))
    }

    /// Permanently expires all tenants' readings dated before `before`: a time with an offset, or a
    /// date in the zone `tz`. Returns the resulting horizon, which never falls.
    ///
    /// The service refuses with 409 if a balance would be lost; `headcount expire --carry` keeps
    /// balances. The data stays on disk until a [purge](Self::begin_readings_purge).
    ///
    /// # Errors
    /// [`ClientError`]. After a retryable error the horizon may have risen: repeat the call.
    pub async fn expire(&self, before: &str, tz: Option<&str>) -> Result<String, ClientError> {
        self.post_expiry(&[("before", Some(before)), ("tz", tz)])
            .await
    }

    /// Like [`Self::expire`], but also if prepaid balances or carried debts are lost.
    ///
    /// # Errors
    /// As for [`Self::expire`].
    pub async fn force_expiry(
        &self,
        before: &str,
        tz: Option<&str>,
    ) -> Result<String, ClientError> {
        self.post_forced(&[("before", Some(before)), ("tz", tz)])
            .await
    }

    /// Returns the horizon that [`Self::force_expiry`] would result in, and changes nothing.
    ///
    /// # Errors
    /// [`ClientError`]; also if the service would refuse the key or the date.
    pub async fn preview_expiry(
        &self,
        before: &str,
        tz: Option<&str>,
    ) -> Result<String, ClientError> {
        let query = [
            ("dry_run", Some("true")),
            ("before", Some(before)),
            ("tz", tz),
        ];
        self.post_forced(&query).await
    }

    async fn post_forced(&self, query: &[(&str, Option<&str>)]) -> Result<String, ClientError> {
        self.post_expiry(&[query, &[("force", Some("true"))]].concat())
            .await
    }

    async fn post_expiry(&self, query: &[(&str, Option<&str>)]) -> Result<String, ClientError> {
        let post = self.http.post(endpoint(&self.base, PATH)?).query(query);
        Ok(self.ask::<Raised>(post).await?.expired_before)
    }
}

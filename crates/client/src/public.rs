//! A client of the public API of a coordinator.
//!
//! Invariant: after a retryable error, the same request can be sent again; no item counts twice.

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{ClientBuilder, RequestBuilder, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::addresses::Addresses;
use super::error::{ClientError, no_answer, refusal};
use super::node_url::{NodeUrl, build_client};
use super::params::CountsParams;
use super::read_call::ReadCall;

/// Timeout of a whole request. It is longer than a coordinator's own limits, so that the
/// coordinator responds first.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a health check. It is short because the callers of health checks do not wait long.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the tenants in one request, in bytes. nginx takes a request line of 8 KiB, and
/// tokens need up to half of that.
const QUERY_BYTES_MAX: usize = 3_500;

/// A tenant's count.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TenantCount {
    /// The tenant.
    pub tenant: String,
    /// The tenant's count.
    pub count: u64,
    /// Whether the count includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose items are not included, because none of their counters answered.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_partitions: Vec<u16>,
}

/// A counter that a coordinator knows, as `GET /counters` reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CounterStatus {
    /// The counter's name.
    pub name: String,
    /// The partition that the counter holds, if there are several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<u16>,
    /// `joining` or `leaving` while that partition moves to or from the counter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moving: Option<String>,
    /// `complete`, `incomplete` or `unreachable`.
    pub state: String,
    /// Why the counter is unreachable or incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Time since the counter reported that it may lack items, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incomplete_ms: Option<u64>,
    /// The counter's current catch-up activity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<String>,
    /// The source and cause of the last catch-up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_catch_up: Option<String>,
    /// Time since the last catch-up, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_catch_up_ms_ago: Option<u64>,
    /// Why the counter has stopped consuming its queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// A guarantee that the queue type lacks. This is not a fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caveat: Option<String>,
    /// What is wrong with the counter's queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The number of items that the counter counts; `None` if it does not answer.
    pub items: Option<u64>,
    /// Time since the counter last announced itself, in milliseconds; `None` if it was never heard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_seen_ms_ago: Option<u64>,
    /// How far the counter is behind, in milliseconds.
    pub lag_ms: Option<u64>,
    /// The number of messages in the counter's queue.
    pub queue_messages: Option<u64>,
    /// The size of the counter's files, in bytes.
    pub disk_bytes: Option<u64>,
    /// The counter's memory that grows with the number of items, in bytes.
    pub memory_bytes: Option<u64>,
    /// The share of `memory-mb` that would keep posts fast, in bytes, if the counter needs more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_wanted_bytes: Option<u64>,
    /// Readings since its start that repeated a revision with other values or dimensions, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conflicting_readings: Option<u64>,
    /// When the node's TLS certificate expires, in milliseconds since the Unix epoch, if it
    /// has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_ms: Option<u64>,
    /// The counter's release.
    pub version: Option<String>,
    /// The number of readings, voided or not.
    pub readings: Option<u64>,
    /// The number of changes to stored readings since the counter started.
    pub corrections: Option<u64>,
    /// The free space on the counter's file system, in bytes.
    pub disk_free_bytes: Option<u64>,
    /// Whether an `unreachable` counter runs, and is only late because of a backlog.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub busy: bool,
    /// Whether the counter waits for the history of a backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub not_restored: bool,
}

/// The tenants with the most new items of the last minutes, as `GET /tenants/growing` reports them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Growth {
    /// Up to 20 tenants, the fastest first.
    pub tenants: Vec<TenantGrowth>,
    /// The new items and readings of all tenants.
    pub new: u64,
    /// The length of the observation window, which ends now, in seconds.
    pub seconds: u64,
    /// Whether the numbers of single tenants are estimated.
    pub approximate: bool,
}

/// The growth of one tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantGrowth {
    /// The tenant.
    pub tenant: String,
    /// The tenant's new items.
    pub new: u64,
}

/// What a health check asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HealthCheck {
    /// Whether the process runs.
    Runs,
    /// Whether the node accepts posts and reads can be exact.
    Ready,
    /// Whether the node accepts posts.
    ReadyForWrites,
    /// Whether reads can be exact.
    ReadyForReads,
}

/// A client of one coordinator; cheap to clone.
#[derive(Debug, Clone)]
pub struct PublicClient {
    pub(super) http: reqwest::Client,
    pub(super) base: Url,
    /// The value of the header `Authorization`.
    authorization: Option<HeaderValue>,
    addresses: Addresses,
    /// Whether errors get the advice for commands, which read `HEADCOUNT_KEY`.
    pub(super) adds_remedy: bool,
    /// The `consistency` of the reads of meter names and of the horizon.
    pub(super) lookup_consistency: &'static str,
}

#[derive(Deserialize)]
struct Health {
    status: String,
}

#[derive(Deserialize)]
pub(super) struct CountRow {
    pub(super) tenant: String,
    pub(super) count: u64,
    #[serde(default)]
    pub(super) erased: bool,
}

#[derive(Deserialize)]
pub(super) struct CountsResponse {
    pub counts: Vec<CountRow>,
    exact: bool,
    #[serde(default)]
    missing_partitions: Vec<u16>,
}

impl CountsParams {
    /// The read of `some` of the tenants, which fit into one request.
    pub(super) fn call(&self, some: &[String]) -> ReadCall<CountsResponse> {
        ReadCall::json("counts", self.query(some))
    }
}

/// A coordinator and its counters, as `GET /counters` reports them.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Nodes {
    /// The counters that the coordinator knows.
    pub counters: Vec<CounterStatus>,
    /// When the coordinator's certificate expires, in milliseconds since the Unix epoch, if it has
    /// one.
    pub certificate_expires_ms: Option<u64>,
    /// When the last complete backup began, in milliseconds since the Unix epoch, if there was one.
    pub last_backup_ms: Option<u64>,
    /// The time up to which a follower has copied, in milliseconds since the Unix epoch.
    pub followed_backup_ms: Option<u64>,
    /// Why the coordinator takes no events and readings, if its clock is wrong.
    pub wrong_clock: Option<String>,
    /// The coordinator that decides a cluster's spends, while one holds the lock.
    #[serde(default)]
    pub spend_lock: Option<SpendLockHolder>,
    /// When and from whom the holder took the lock, for a minute after a move.
    #[serde(default)]
    pub spend_lock_moved: Option<String>,
    /// The version of the node's time zone data.
    #[serde(default)]
    pub tzdata: Option<String>,
    /// Why a cluster's spends cannot be decided, during an outage.
    #[serde(default)]
    pub why_not_spends: Option<String>,
    /// Set while too many of the coordinator's spends are slow, or lose their callers.
    #[serde(default)]
    pub slow_spends: Option<String>,
    /// Whether the client's API key may not read all tenants.
    #[serde(default)]
    pub tenants_hidden: bool,
    /// The latest horizon of any counter (RFC 3339, UTC), if readings have expired.
    #[serde(default)]
    pub expired_before: Option<String>,
}

/// The coordinator that decides a cluster's spends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SpendLockHolder {
    /// The name of the coordinator, which changes at every start.
    pub name: String,
    /// The URL to which the other coordinators forward spends.
    pub url: String,
}

impl PublicClient {
    /// Creates a client of the coordinator at `url`.
    ///
    /// # Errors
    /// If `url` is not an HTTP URL.
    pub fn new(url: &str) -> Result<Self, ClientError> {
        let node_url = NodeUrl::parse(url)?;
        Self::over(&node_url, || node_url.client())
    }

    /// Creates a client that ignores the proxies that the environment names.
    ///
    /// # Errors
    /// If `url` is not an HTTP URL.
    pub fn past_proxies(url: &str) -> Result<Self, ClientError> {
        let node_url = NodeUrl::parse(url)?;
        Self::over(&node_url, || node_url.client().no_proxy())
    }

    fn over(node_url: &NodeUrl, client: impl Fn() -> ClientBuilder) -> Result<Self, ClientError> {
        // Fails if an application that uses this crate has installed a provider. That one is fine.
        #[expect(deprecated, reason = "ring builds much faster than aws-lc-rs")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let addresses = Addresses::default();
        let resolver = || Arc::new(addresses.clone());
        let http = build_client(|| client().dns_resolver(resolver()).timeout(REQUEST_TIMEOUT))
            .map_err(|error| no_answer(&error))?;
        Ok(Self {
            http,
            base: node_url.base.clone(),
            authorization: None,
            addresses,
            adds_remedy: true,
            lookup_consistency: "strong",
        })
    }

    /// Sends an API key with each request. An empty key sends nothing.
    ///
    /// # Errors
    /// [`ClientError::Key`] if the key can't be sent.
    pub fn with_key(self, key: &str) -> Result<Self, ClientError> {
        let value = match key.trim() {
            "" => None,
            key => {
                let value = HeaderValue::try_from(format!("Bearer {key}"));
                let mut value = value.map_err(|_| ClientError::Key)?;
                value.set_sensitive(true);
                Some(value)
            }
        };
        Ok(Self {
            authorization: value,
            ..self
        })
    }

    /// Makes [`Self::all_meters`], [`Self::all_meters_of`] and [`Self::horizon`] use session reads,
    /// which need one counter instead of a majority. A list of meters that is not exact is then
    /// [`ClientError::Unavailable`].
    #[must_use = "the original client is consumed"]
    pub fn with_session_lookups(self) -> Self {
        Self {
            lookup_consistency: "session",
            ..self
        }
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        request: RequestBuilder,
    ) -> Result<T, ClientError> {
        let answer = self.send(request).await;
        answer.map_err(|error| no_answer(&error))?.decode()
    }

    pub(super) async fn send(&self, request: RequestBuilder) -> reqwest::Result<WholeResponse> {
        // Credentials in the URL take the header, and nginx answers a second one with a bare 400.
        let has_login = !self.base.username().is_empty() || self.base.password().is_some();
        let key = self.authorization.iter().filter(|_| !has_login);
        let request = key.fold(request, |request, key| request.header(AUTHORIZATION, key));
        let pending = self.addresses.begin_request();
        let response = request.send().await?;
        let answer = WholeResponse {
            path: response.url().path().to_owned(),
            status: response.status(),
            headers: response.headers().clone(),
            body: response.bytes().await?,
            adds_remedy: self.adds_remedy,
        };
        pending.answered();
        Ok(answer)
    }

    /// Checks whether the node runs, or whether it is ready for something. Returns its status.
    ///
    /// # Errors
    /// If the node is not ready, or does not respond within 5 seconds.
    pub async fn health(&self, check: HealthCheck) -> Result<String, ClientError> {
        let (path, purpose) = match check {
            HealthCheck::Runs => ("healthz", None),
            HealthCheck::Ready => ("readyz", None),
            HealthCheck::ReadyForWrites => ("readyz", Some("writes")),
            HealthCheck::ReadyForReads => ("readyz", Some("reads")),
        };
        let mut request = self.http.get(endpoint(&self.base, path)?);
        if let Some(purpose) = purpose {
            request = request.query(&[("for", purpose)]);
        }
        let health: Health = self.ask(request.timeout(HEALTH_TIMEOUT)).await?;
        Ok(health.status)
    }

    /// Returns the counters that the coordinator knows.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn counters(&self) -> Result<Vec<CounterStatus>, ClientError> {
        Ok(self.nodes().await?.counters)
    }

    /// Returns the same as [`Self::counters`], and what the coordinator reports of itself.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn nodes(&self) -> Result<Nodes, ClientError> {
        let request = self.http.get(endpoint(&self.base, "counters")?);
        self.ask(request).await
    }

    /// Returns the tenants that grow fastest.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn growth(&self) -> Result<Growth, ClientError> {
        let request = self.http.get(endpoint(&self.base, "tenants/growing")?);
        self.ask(request).await
    }

    /// Returns the counts of any number of tenants, each with whether its tenant is erased. A long
    /// list is split into several requests.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn counts_with(
        &self,
        params: &CountsParams,
    ) -> Result<Vec<(TenantCount, bool)>, ClientError> {
        let mut rows = Vec::with_capacity(params.tenants.len());
        for tenants in requests(&params.tenants) {
            let counts = self.read(params.call(tenants)).await?;
            rows.extend(counts.counts.into_iter().map(|row| {
                let count = TenantCount {
                    tenant: row.tenant,
                    count: row.count,
                    exact: counts.exact,
                    missing_partitions: counts.missing_partitions.clone(),
                };
                (count, row.erased)
            }));
        }
        Ok(rows)
    }
}

/// Splits tenants into slices that fit into one request each.
pub(super) fn requests(mut tenants: &[String]) -> impl Iterator<Item = &[String]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = tenants.iter().take_while(|tenant| {
            let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._".contains(byte);
            let plain = tenant.bytes().filter(is_plain).count();
            bytes += "tenant=&".len() + plain + 3 * (tenant.len() - plain);
            bytes <= QUERY_BYTES_MAX
        });
        let count = fitting.count().max(1).min(tenants.len());
        let (slice, rest) = tenants.split_at(count);
        tenants = rest;
        (!slice.is_empty()).then_some(slice)
    })
}

/// Returns the URL of a path of the API below the address of a coordinator.
pub(super) fn endpoint(base: &Url, path: &str) -> Result<Url, ClientError> {
    base.join(path)
        .map_err(|_| ClientError::Url(base.to_string()))
}

/// A whole response.
pub(super) struct WholeResponse {
    path: String,
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: bytes::Bytes,
    adds_remedy: bool,
}

impl WholeResponse {
    /// The id of the service that has answered, unless it is malformed or absent.
    pub(super) fn service_id(&self) -> Option<&str> {
        const DIGITS: usize = 32;
        let id = self.headers.get("Headcount-Service")?.to_str().ok()?;
        (id.len() == DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit())).then_some(id)
    }

    pub(super) fn decode<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        self.check()?;
        serde_json::from_slice(&self.body)
            .map_err(|error| ClientError::Unexpected(error.to_string()))
    }

    /// Turns an unsuccessful response into an error.
    pub(super) fn check(&self) -> Result<(), ClientError> {
        let Self {
            path,
            status,
            headers,
            body,
            adds_remedy,
        } = self;
        if status.is_success() {
            return Ok(());
        }
        let reason = status.canonical_reason().unwrap_or("unknown status");
        let mut error = refusal(status.as_u16(), reason, headers, body);
        // The service answers an unknown tenant or id with 200.
        if let ClientError::Refused {
            status: 404,
            detail,
            ..
        } = &mut error
        {
            *detail = format!(
                "{}. Either the URL is not that of a coordinator, or a proxy hides the path {path}",
                detail.trim_end_matches('.')
            );
        }
        Err(if *adds_remedy {
            error.with_remedy()
        } else {
            error
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_are_asked_for_in_requests_that_fit() {
        let many: Vec<String> = (0..200).map(|n| format!("{n:-<36}")).collect();
        assert_eq!(
            requests(&many).map(<[String]>::len).collect::<Vec<_>>(),
            [79, 79, 42]
        );
        let long = vec!["é".repeat(256); 50];
        let slices: Vec<_> = requests(&long).map(<[String]>::len).collect();
        assert_eq!(slices.iter().sum::<usize>(), 50);
        assert!(slices.iter().all(|&count| count == 2), "{slices:?}");
        assert_eq!(requests(&["x".repeat(100_000)]).count(), 1);
        assert_eq!(requests(&[]).count(), 0);
    }
}

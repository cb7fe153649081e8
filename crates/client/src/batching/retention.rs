//! Reads and raises the horizon, for the batching client.
//!
//! Invariant: an expiry that returns `Ok` is durable, and this client's later reads see it.

use serde::Deserialize;

use super::Client;
use super::concern::Concern;
use super::types::ReadError;
use crate::error::ClientError;
use crate::params::QueryPairs;
use crate::read_call::ReadCall;
use crate::retention::{Horizon, PATH};

#[derive(Deserialize)]
struct Raised {
    expired_before: String,
    token: String,
    after: Option<Vec<String>>,
}

impl Client {
    /// Returns the instant (RFC 3339, UTC) before which readings have expired, if there is one.
    ///
    /// # Errors
    /// [`ReadError`].
    pub async fn horizon(&self) -> Result<Option<String>, ReadError<Option<String>>> {
        let call = ReadCall::json(PATH, QueryPairs::new());
        let call = call.and_then(|horizon: Horizon| Ok(horizon.expired_before));
        self.read(Concern::Nothing, call).await
    }

    /// Sends what is queued, then permanently expires all tenants' earlier readings, like
    /// [`PublicClient::expire`](crate::PublicClient::expire). Returns the resulting horizon.
    ///
    /// # Errors
    /// [`ClientError`]. After a retryable error the horizon may have risen: repeat the call.
    pub async fn expire(&self, before: &str, tz: Option<&str>) -> Result<String, ClientError> {
        self.queue.drain().await?;
        let transport = &self.queue.transport;
        let timeout = transport.options.timeout;
        let held = transport.session.lock().held();
        let query = [("before", Some(before)), ("tz", tz)];
        let asked = transport.request(PATH, |http, url| {
            held.add_to(http.post(url).query(&query)).timeout(timeout)
        });
        let raised: Raised = asked.await?;
        transport
            .session
            .lock()
            .record(&held, raised.token, raised.after);
        Ok(raised.expired_before)
    }
}

//! Voids ids, and erases and reopens tenants, for the batching client.
//!
//! Invariant: `Ok` is durable and seen by later reads. No queued item crosses an erasure or a
//! reopening, and no error mixes voids with added items.

use std::time::Duration;

use serde::Deserialize;

use super::Client;
use super::delivery::{Action, deliver};
use super::types::{DeliveryError, Item, QueuedItem};
use crate::error::ClientError;
use crate::route::TenantRoute;

/// How long the service may purge for a reopening.
const PURGE_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Deserialize)]
struct Erased {
    erased: bool,
    token: String,
    after: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Reopened {
    reopened: bool,
}

impl Client {
    /// Takes an id out of the count and every period, durably, even if it is added later.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// client.void("acme", "test-user").await?;
    /// client.add("acme", "test-user").await?;
    /// assert_eq!(client.count("acme").await?, 0);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`void_many`](Self::void_many).
    pub async fn void(&self, tenant: &str, id: impl Into<String>) -> Result<(), DeliveryError> {
        self.void_many(tenant, [id]).await
    }

    /// Voids ids in batches. A cancelled call may have voided some; repeating it is safe.
    ///
    /// # Errors
    /// The ids of this call whose voids were not acknowledged. The others are voided.
    pub async fn void_many(
        &self,
        tenant: &str,
        ids: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<(), DeliveryError> {
        self.void_as(Action::Void, tenant, ids).await
    }

    /// Takes the readings with these ids out of all meters, durably, whatever their revision.
    ///
    /// # Errors
    /// As [`void_many`](Self::void_many).
    pub async fn void_readings(
        &self,
        tenant: &str,
        ids: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<(), DeliveryError> {
        self.void_as(Action::VoidReadings, tenant, ids).await
    }

    async fn void_as(
        &self,
        action: Action,
        tenant: &str,
        ids: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<(), DeliveryError> {
        let items = Vec::from_iter(
            ids.into_iter()
                .map(|id| QueuedItem::Item(Item::new(tenant, id, None))),
        );
        let failures = deliver(&self.queue.transport, action, &items).await;
        let mut failures = failures.into_failures();
        failures.iter_mut().for_each(|it| it.is_void = true);
        if failures.is_empty() {
            Ok(())
        } else {
            Err(DeliveryError::returned(failures))
        }
    }

    /// Sends what is queued, then erases a tenant durably. Its items are invalid from then on.
    ///
    /// # Errors
    /// [`ClientError`]. After a retryable one the tenant may be erased in part: repeat the call.
    pub async fn erase(&self, tenant: &str) -> Result<(), ClientError> {
        let route = TenantRoute::erase(tenant)?;
        self.queue.drain().await?;
        let transport = &self.queue.transport;
        let timeout = transport.options.timeout;
        let held = transport.session.lock().held();
        let asked = transport.request(&route.target, |http, url| {
            held.add_to(http.delete(url)).timeout(timeout)
        });
        let Erased {
            erased,
            token,
            after,
        } = asked.await?;
        if !erased {
            return Err(ClientError::Unexpected("it erased nothing".to_owned()));
        }
        transport.session.lock().record(&held, token, after);
        self.queue.discard(tenant)
    }

    /// Sends queued items, then reopens an erased tenant with no data, which may take minutes.
    /// Returns `false` if the last attempt found that the tenant was not erased.
    ///
    /// # Errors
    /// [`ClientError`]; always in a cluster.
    pub async fn reopen(&self, tenant: &str) -> Result<bool, ClientError> {
        let route = TenantRoute::reopen(tenant)?;
        self.queue.drain().await?;
        let transport = &self.queue.transport;
        let timeout = transport.options.timeout.saturating_add(PURGE_TIMEOUT);
        let asked = transport.request(&route.target, |http, url| http.post(url).timeout(timeout));
        let Reopened { reopened } = asked.await?;
        if reopened {
            self.queue.discard(tenant)?;
        }
        Ok(reopened)
    }
}

//! A coordinator's client of the coordinator that decides spends.
//!
//! Invariant: a spend is delivered at most once, and requests are signed if there is a secret.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::address::Address;
use crate::pool::ConnectionPool;
use headcount_auth::ClusterSecret;
use headcount_client::ClientError;
use headcount_rpc::messages::{ForwardedSpend, Message, SpendAnswer};
use headcount_rpc::{ForwardError, SpendForwarder};

/// The most spends in flight to one holder, each on a connection. Further spends wait.
const IN_FLIGHT_MAX: usize = 512;

/// Forwards spends over pooled HTTP connections.
pub struct SpendClient {
    pool: ConnectionPool,
    secret: Option<ClusterSecret>,
    /// The latest holder. Its address remembers the challenge for signatures.
    holder: Mutex<Option<Arc<Holder>>>,
}

struct Holder {
    url: String,
    address: Address,
    permits: Semaphore,
}

impl SpendClient {
    /// A client without connections. `authorities`, in PEM, are trusted for `https://` in addition
    /// to the system's.
    ///
    /// # Errors
    /// If TLS can't be set up.
    pub fn new(
        secret: Option<ClusterSecret>,
        authorities: Option<&str>,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            // The holder answers spends in bursts, and the connections are reused right away.
            pool: ConnectionPool::keeping(IN_FLIGHT_MAX, authorities)?,
            secret,
            holder: Mutex::default(),
        })
    }

    fn holder_at(&self, url: &str) -> Result<Arc<Holder>, ClientError> {
        let mut latest = self.holder.lock();
        if let Some(holder) = latest.as_ref().filter(|holder| holder.url == url) {
            return Ok(Arc::clone(holder));
        }
        Ok(Arc::clone(latest.insert(Arc::new(Holder {
            url: url.to_owned(),
            address: Address::of(None, url, self.secret.clone(), &self.pool)?,
            permits: Semaphore::new(IN_FLIGHT_MAX),
        }))))
    }
}

impl SpendForwarder for SpendClient {
    fn forward<'a>(
        &'a self,
        url: &'a str,
        spend: &'a ForwardedSpend,
    ) -> BoxFuture<'a, Result<SpendAnswer, ForwardError>> {
        async move {
            let holder = self.holder_at(url);
            let holder = holder.map_err(|error| ForwardError::NotTaken(error.to_string()))?;
            // The semaphore is never closed.
            let _in_flight = holder.permits.acquire().await;
            holder
                .address
                .post_once(&spend.target(), spend.encode().into())
                .await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use headcount_model::{TenantName, Version};

    /// Forwards to a server that sends `response` to one request, and refuses further connections.
    async fn forward(secret: Option<&str>, response: &str) -> Result<SpendAnswer, ForwardError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let serve = async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            drop(listener);
            while stream.read_u8().await.expect("a request") != b'}' {}
            stream.write_all(response.as_bytes()).await.expect("sent");
        };
        let spend = ForwardedSpend {
            tenant: TenantName::new("t").expect("valid"),
            id: "1".into(),
            version: Version::void(),
            limits: Vec::new(),
            key: None,
            keeps_id: true,
        };
        let secret = secret.map(|text| ClusterSecret::new(text).expect("valid"));
        let client = SpendClient::new(secret, None).expect("a client");
        tokio::join!(client.forward(&url, &spend), serve).0
    }

    #[tokio::test]
    async fn a_lost_or_unsigned_answer_leaves_the_spend_in_doubt() {
        let unsigned = "HTTP/1.1 200 OK\r\n\r\n\"not_holder\"";
        assert_eq!(forward(None, unsigned).await, Ok(SpendAnswer::NotHolder));
        for response in ["", unsigned, "HTTP/1.1 504 Gateway Timeout\r\n\r\n"] {
            let outcome = forward(Some("0123456789abcdef"), response).await;
            assert!(
                matches!(outcome, Err(ForwardError::Unknown(_))),
                "{outcome:?}"
            );
        }
        let outcome = forward(None, "HTTP/1.1 404 Not Found\r\n\r\n").await;
        assert!(matches!(outcome, Err(ForwardError::NotTaken(_))));
    }
}

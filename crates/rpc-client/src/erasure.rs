//! A coordinator's client for telling other coordinators of erasures.
//!
//! Invariant: with a secret, only a signed answer or a 404 counts as success.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::address::{Address, OutgoingRequest};
use crate::failure::RequestFailure;
use crate::pool::ConnectionPool;
use headcount_auth::ClusterSecret;
use headcount_client::ClientError;
use headcount_rpc::messages::{ERASED_PATH, Message};
use headcount_rpc::{ErasureNotice, ErasureNotifier};

/// The most addresses that are kept. Forgetting an address costs one more round trip.
const ADDRESSES_MAX: usize = 256;

/// Sends notices of erasures over pooled HTTP connections.
pub struct ErasureClient {
    pool: ConnectionPool,
    secret: Option<ClusterSecret>,
    /// By URL. An address remembers the challenge for signatures.
    addresses: Mutex<BTreeMap<String, Address>>,
}

impl ErasureClient {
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
            pool: ConnectionPool::new(authorities)?,
            secret,
            addresses: Mutex::default(),
        })
    }

    fn address(&self, url: &str) -> Result<Address, ClientError> {
        let mut addresses = self.addresses.lock();
        if let Some(address) = addresses.get(url) {
            return Ok(address.clone());
        }
        if addresses.len() >= ADDRESSES_MAX {
            addresses.clear();
        }
        let address = Address::of(None, url, self.secret.clone(), &self.pool)?;
        addresses.insert(url.to_owned(), address.clone());
        Ok(address)
    }
}

impl ErasureNotifier for ErasureClient {
    fn notify<'a>(
        &'a self,
        url: &'a str,
        notice: &'a ErasureNotice,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let address = self.address(url).map_err(|error| error.to_string())?;
            let sent = OutgoingRequest::Post(notice.encode().into());
            match address
                .ask::<ErasureNotice>(ERASED_PATH, sent, timeout)
                .await
            {
                Ok(answer) if answer == *notice => Ok(()),
                Ok(_) => Err(RequestFailure::mismatch().detail()),
                Err(failure) => Err(failure.detail()),
            }
        }
        .boxed()
    }
}

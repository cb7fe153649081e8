//! An operator's client of a coordinator's loss API.
//!
//! Invariant: exactly what the operator saw is accepted.

use std::time::Duration;

use bytes::Bytes;

use crate::address::{Address, OutgoingRequest};
use crate::failure::refused;
use headcount_auth::ClusterSecret;
use headcount_client::ClientError;
use headcount_rpc::messages::{LOSS_PATH, LossPlan, LossReceipt, LossRequest, Message};

/// Timeout for making a plan, or accepting one.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client of one coordinator.
pub struct LossClient {
    address: Address,
}

impl LossClient {
    /// A client of the coordinator at `url`.
    ///
    /// # Errors
    /// If the URL is invalid, or TLS can't be set up.
    pub fn new(url: &str, secret: Option<&ClusterSecret>) -> Result<Self, ClientError> {
        Ok(Self {
            address: Address::of_operator(url, secret)?,
        })
    }

    /// Returns the losses that can be accepted now.
    ///
    /// # Errors
    /// If the coordinator does not answer, or can't make a plan.
    pub async fn plan(&self) -> Result<LossPlan, ClientError> {
        self.ask(OutgoingRequest::Get).await
    }

    /// Accepts what `request` names. Returns the state of the counters afterwards.
    ///
    /// # Errors
    /// If the request is rejected, or its outcome is unknown. The same request may be sent again.
    pub async fn accept(&self, request: &LossRequest) -> Result<LossReceipt, ClientError> {
        let body = Bytes::from(request.encode());
        self.ask(OutgoingRequest::Post(body)).await
    }

    async fn ask<A: Message>(&self, sent: OutgoingRequest) -> Result<A, ClientError> {
        let answer = self.address.ask(LOSS_PATH, sent, TIMEOUT).await;
        answer.map_err(refused)
    }
}

//! A follower's client of a single node.
//!
//! Invariant: it reads the node's secret once. So after a restart of the node, it must be replaced.

use std::time::Duration;

use bytes::Bytes;

use crate::address::{Address, OutgoingRequest};
use crate::backup::BackupClient;
use crate::failure::BackupFailure;
use headcount_rpc::messages::{
    BACKUP_CHANGES_PATH, BACKUP_FOLLOW_PATH, BackupPlan, ChangesRequest, Followed, Message,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Above the largest commit, with the other parts of an answer.
const CHANGES_BYTES_MAX: usize = 300 << 20;

/// See the module documentation.
#[derive(Debug, Clone)]
pub struct FollowClient(Address);

impl BackupClient<'_> {
    /// A client for following this node.
    ///
    /// # Errors
    /// As for [`Self::backup`].
    pub async fn following(self) -> Result<FollowClient, BackupFailure> {
        let secret = self.secret().await?;
        Ok(FollowClient(Address::of_operator(self.url, Some(&secret))?))
    }
}

impl FollowClient {
    /// Reports how current the backup is, and returns the node's plan.
    ///
    /// # Errors
    /// The node refuses or does not answer.
    pub async fn report(&self, as_of_ms: Option<u64>) -> Result<BackupPlan, BackupFailure> {
        let sent = OutgoingRequest::Post(Followed { as_of_ms }.encode().into());
        Ok((self.0.ask(BACKUP_FOLLOW_PATH, sent, REQUEST_TIMEOUT)).await?)
    }

    /// What is new in the store of `counter`, for a follower that `has` this.
    ///
    /// # Errors
    /// The node refuses or does not answer.
    pub async fn changes(&self, counter: &str, has: Vec<u8>) -> Result<Bytes, BackupFailure> {
        let counter = counter.to_owned();
        let sent = OutgoingRequest::Post(ChangesRequest { counter, has }.encode().into());
        let path = BACKUP_CHANGES_PATH;
        Ok((self
            .0
            .fetch_within(path, sent, REQUEST_TIMEOUT, CHANGES_BYTES_MAX))
        .await?)
    }
}

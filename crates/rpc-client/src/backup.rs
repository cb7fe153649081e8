//! An operator's client that gets backups from a node.
//!
//! Invariant: a backup's parts come from the node, in order, and end at the first error. The only
//! local file that the client reads is the node's operator secret.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use crate::address::{Address, OutgoingRequest};
use crate::counter::parts;
use crate::failure::{BackupFailure, RequestFailure};
use headcount_auth::ClusterSecret;
use headcount_client::ClientError;
use headcount_rpc::messages::{
    BACKUP_DONE_PATH, BACKUP_PATH, BACKUP_PLAN_PATH, BackupDone, BackupPlan, BackupRequest,
    Message, SECRET_FILE_NAME, SecretFile,
};
use headcount_rpc::{BackupObstacle, QueryError, SnapshotStream};

/// Timeout for a backup to begin: a barrier passes through the counter's queue, and the store
/// writes a checkpoint.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// A store sends one backup at a time, and takes a moment to notice that one was given up.
const BUSY_PAUSE: Duration = Duration::from_millis(200);
const BUSY_PAUSES_MAX: u32 = 25;

/// Timeout for asking a node where its secret file is.
const SECRET_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for the report of a complete backup.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a plan, for which a coordinator asks all counters.
pub(crate) const PLAN_TIMEOUT: Duration = Duration::from_secs(30);

const NO_PLAN: &str = "HTTP status 404: no node has this URL, or a proxy hides its \
    internal paths; name the service or one of its coordinators by --url";

/// Asks one node for backups. Its errors say whether waiting can help.
#[derive(Debug, Clone, Copy)]
pub struct BackupClient<'a> {
    pub(crate) url: &'a str,
    pub(crate) secret: Option<&'a ClusterSecret>,
}

impl<'a> BackupClient<'a> {
    /// A client of the node at `url`. `secret` defaults to the node's local operator secret.
    pub fn new(url: &'a str, secret: Option<&'a ClusterSecret>) -> Self {
        Self { url, secret }
    }

    /// Asks for the node's backup plan.
    ///
    /// # Errors
    /// As for [`Self::backup`].
    pub async fn plan(self) -> Result<BackupPlan, BackupFailure> {
        // A coordinator has no local secret, and needs none.
        let secret = self.secret().await;
        let address = Address::of_operator(self.url, secret.as_ref().ok())?;
        let failure = match address
            .ask(BACKUP_PLAN_PATH, OutgoingRequest::Get, PLAN_TIMEOUT)
            .await
        {
            Ok(plan) => return Ok(plan),
            Err(failure) if failure.is_not_found() => {
                return Err(ClientError::Coordinator(NO_PLAN.to_owned()).into());
            }
            Err(failure) => BackupFailure::from(failure),
        };
        match secret {
            Err(no_secret) if failure.obstacle != BackupObstacle::Outage => Err(no_secret),
            _ => Err(failure),
        }
    }

    /// Requests a backup, omitting the runs that `request` names.
    ///
    /// # Errors
    /// If the URL is invalid, or the node refuses or does not answer.
    pub async fn backup(self, request: &BackupRequest) -> Result<SnapshotStream, BackupFailure> {
        let address = Address::of_operator(self.url, Some(&self.secret().await?))?;
        let sent = OutgoingRequest::Post(Bytes::from(request.encode()));
        let mut waits = 0..BUSY_PAUSES_MAX;
        let begun = loop {
            match timeout(BEGIN_TIMEOUT, address.open(BACKUP_PATH, sent.clone())).await {
                Ok(Err(RequestFailure::Answer(QueryError::Busy))) if waits.next().is_some() => {
                    tokio::time::sleep(BUSY_PAUSE).await;
                }
                begun => break begun,
            }
        };
        Ok(parts(begun.unwrap_or(Err(RequestFailure::TimedOut))?))
    }

    /// Tells the node that the backup which began at `taken_at_ms` is complete.
    ///
    /// # Errors
    /// As for [`Self::backup`].
    pub async fn report(self, taken_at_ms: u64) -> Result<(), BackupFailure> {
        let address = Address::of_operator(self.url, Some(&self.secret().await?))?;
        let sent = OutgoingRequest::Post(Bytes::from(BackupDone { taken_at_ms }.encode()));
        address
            .fetch(BACKUP_DONE_PATH, sent, REPORT_TIMEOUT)
            .await?;
        Ok(())
    }

    pub(crate) async fn secret(self) -> Result<ClusterSecret, BackupFailure> {
        match self.secret {
            Some(secret) => Ok(secret.clone()),
            None => local_secret(self.url).await,
        }
    }
}

/// Reads the secret file that the node writes for local operators.
async fn local_secret(url: &str) -> Result<ClusterSecret, BackupFailure> {
    let address = Address::of_operator(url, None)?;
    let file = address
        .ask(BACKUP_PATH, OutgoingRequest::Get, SECRET_TIMEOUT)
        .await;
    let SecretFile { secret_file } = file?;
    let unreadable = |why: String| {
        BackupFailure::from(ClientError::Coordinator(format!(
            "it has no cluster secret, so only a command on its machine that may read \
             {secret_file} gets a backup: {why}"
        )))
    };
    let path = Path::new(&secret_file);
    if path.file_name().is_none_or(|name| name != SECRET_FILE_NAME) {
        return Err(unreadable("it is not a file of this kind".to_owned()));
    }
    let text = std::fs::read_to_string(path).map_err(|error| unreadable(error.to_string()))?;
    ClusterSecret::new(&text).map_err(|error| unreadable(error.to_string()))
}

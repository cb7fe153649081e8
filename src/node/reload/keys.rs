//! The API keys of a service: read at its start, and again when their file changes.
//!
//! Invariant: a remotely reachable service requires keys, unless the operator opts out. A missing
//! or invalid file never turns authentication off.

use std::time::Duration;

use crate::config::ApiArgs;
use crate::node::NodeError;
use headcount_keys::{AccessKey, KeyFile, Keys, Revision};
use headcount_model::shell_word;
use headcount_net::SocketAddress;
use headcount_runtime::supervisor::{Supervisor, Task};

/// Interval at which the file is checked for a change.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The keys of a service that listens at `address`, from `file` if the service may have one.
pub(crate) fn open_keys(
    config: &ApiArgs,
    file: Option<KeyFile>,
    address: &SocketAddress,
    supervisor: &Supervisor,
) -> Result<Keys, NodeError> {
    let fault = |detail: String| NodeError::Setting {
        key: "keys-file",
        detail,
    };
    let keys = Keys::default();
    if let Some(file) = file {
        // Take the revision before reading, so that a change in between is applied later.
        let applied = file.revision().ok();
        let present = file.read().map_err(|error| fault(error.to_string()))?;
        if config.keys.keys_file.is_some() && present.is_none() {
            let path = shell_word(&file.path().to_string_lossy());
            return Err(fault(format!(
                "{path} is missing; headcount key add --keys-file {path} makes it"
            )));
        }
        if let Some(present) = present {
            keys.set(present);
        }
        supervisor.spawn(Task::Keys, follow(file, keys.clone(), applied));
    }
    if !address.is_local() && !keys.are_needed() {
        if !config.insecure {
            return Err(NodeError::Setting {
                key: "listen",
                detail: format!(
                    "others can reach {address}, and there are no API keys: make one with \
                     headcount key add and name its file by keys-file, listen on 127.0.0.1, or set \
                     insecure"
                ),
            });
        }
        tracing::warn!(%address, "insecure: everybody who reaches this address may read and post");
    } else if !keys.are_needed() {
        tracing::info!("no API keys: every program on this machine may read and post");
    }
    Ok(keys)
}

/// Reloads the file whenever its revision differs from `applied`. Failed reads are retried.
async fn follow(file: KeyFile, keys: Keys, mut applied: Option<Option<Revision>>) -> ! {
    let mut ticks = tokio::time::interval(LOOK_INTERVAL);
    let mut failed = None;
    loop {
        ticks.tick().await;
        let revision = file.revision().ok();
        if applied == revision || revision == Some(None) && !keys.are_needed() {
            continue;
        }
        match read(&file) {
            Ok(present) => {
                let count = present.len();
                let (added, removed) = keys.set(present);
                tracing::info!(keys = count, ?added, ?removed, "API keys reloaded");
                (applied, failed) = (revision, None);
            }
            Err(error) if failed.as_ref() != Some(&error) => {
                if !keys.are_needed() {
                    // Fail closed: the operator meant to require keys.
                    keys.set(Vec::new());
                }
                tracing::error!(error, "API keys not reloaded; the previous ones stay valid");
                failed = Some(error);
            }
            Err(_) => {}
        }
    }
}

fn read(file: &KeyFile) -> Result<Vec<AccessKey>, String> {
    let present = file.read().map_err(|error| error.to_string())?;
    present.ok_or_else(|| format!("{} is missing", file.path().display()))
}

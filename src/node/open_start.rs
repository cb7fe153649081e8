//! Keeps a service that had API keys from starting without any.
//!
//! Invariant: the setting `insecure` does not open such a service. It is often set for all starts,
//! also beside keys, so only deleting the marker says that this data may be open.

use std::path::Path;
use std::time::Duration;

use super::NodeError;
use headcount_coordinator::{CounterInfo, PartitionedCoordinator};
use headcount_data_dir::key_markers::markers_in;
use headcount_keys::Keys;
use headcount_model::KEYS_FILE;

/// The first pause before the counters are asked again; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Fails if `serve` has no `keys`, although the service in `data_dir` had some.
pub(super) fn refuse_open(keys: &Keys, data_dir: &Path) -> Result<(), NodeError> {
    let markers = markers_in(data_dir);
    if keys.are_needed() || markers.is_empty() {
        return Ok(());
    }
    let markers = Vec::from_iter(markers.iter().map(|path| path.display().to_string()));
    Err(NodeError::Setting {
        key: "keys-file",
        detail: format!(
            "this service had API keys, and would now answer without them. Copy its keys to {}, \
             set keys-file, or make new keys with headcount key add. To run it without keys, \
             delete {}",
            data_dir.join(KEYS_FILE).display(),
            markers.join(" and ")
        ),
    })
}

/// Resolves if a coordinator has no `keys`, although a counter has the data of a service with keys.
///
/// A coordinator has no disk, so it learns that only from the counters. It stops asking once all
/// have answered: restoring one counter later must not stop a cluster that is open on purpose.
pub(super) async fn opened_cluster(keys: &Keys, coordinator: &PartitionedCoordinator) -> NodeError {
    let needs_keys =
        |counter: &&CounterInfo| (counter.status.as_ref()).is_ok_and(|status| status.needs_keys);
    let mut pause = PAUSE_MIN;
    while !keys.are_needed() {
        let counters = coordinator.counters().await;
        if let Some(CounterInfo { name, .. }) = counters.iter().find(needs_keys) {
            return NodeError::Setting {
                key: "keys-file",
                detail: format!(
                    "the counter {name} has the data of a service with API keys, so set keys-file. \
                     To run without keys, delete the files whose names begin with {KEYS_FILE} in \
                     the counters' data directories"
                ),
            };
        } else if !counters.is_empty() && counters.iter().all(|counter| counter.status.is_ok()) {
            break;
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
    std::future::pending().await
}

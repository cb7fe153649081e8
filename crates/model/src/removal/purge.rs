//! The progress of a purge, which removes erased tenants and stale readings from a store's files.
//!
//! Invariant: a purge that does not run and has no problem has finished, or had nothing to do.

use serde::{Deserialize, Serialize};

/// The state of the last purge since a store was opened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeProgress {
    /// Whether files are still being rewritten or removed.
    pub running: bool,
    /// About how many keys are still to be read, erased or not.
    pub keys_left: u64,
    /// Why the purge stopped early.
    pub problem: Option<String>,
    /// Whether that problem is a lack of disk space.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_space: bool,
    /// Whether a purge of readings has begun since the store was opened, and has not failed.
    #[serde(default)]
    pub readings: bool,
}

impl PurgeProgress {
    /// The state of a purge that could not start, or whose progress is unknown.
    pub fn failed(why: String) -> Self {
        Self {
            problem: Some(why),
            ..Self::default()
        }
    }
}

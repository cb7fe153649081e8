//! What a counter reports about itself.
//!
//! Invariant: a field that a later release adds has a default, so that every release decodes it.

use serde::{Deserialize, Serialize};

use crate::message::is_zero;
use headcount_model::plural::counted;
use headcount_model::{Conflict, Horizon};

/// The status that a counter reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The counter's name.
    pub name: String,
    /// Whether the counter has all the data that it should have.
    pub complete: bool,
    /// Tenants with items or readings: an estimate if there are more than 16,384.
    pub tenants: u64,
    /// Items counted, over all tenants.
    pub items: u64,
    /// Epochs in the counter's position.
    pub epochs: u64,
    /// The epoch that the counter applied last, with its greatest sequence; `None` if it has
    /// applied none in this incarnation.
    pub last_applied: Option<(String, u64)>,
    /// Ranges of sequences known to be missing.
    pub holes: u64,
    /// How long the last applied batch waited at the counter, in milliseconds.
    pub lag_ms: u64,
    /// Batches that were redelivered, in this incarnation.
    pub redeliveries: u64,
    /// Snapshots ingested, in this incarnation.
    pub snapshots: u64,
    /// Batches with a sequence that was applied before with other content, in this incarnation.
    pub forks: u64,
    /// Bytes of the store's files.
    pub disk_bytes: u64,
    /// Bytes of memory that grow with the stored data.
    pub memory_bytes: u64,
    /// Sorted runs in the counter's store.
    pub runs: u64,
    /// Why the counter may not have everything, as its log reported in this incarnation; `None`
    /// once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
    /// Whether `doubt` is that the counter waits for a backup's history.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_restored: bool,
    /// Time since `doubt` was reported, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt_ms_ago: Option<u64>,
    /// Why the counter takes nothing from its queue, for the rest of this incarnation or while its
    /// disk is full, and what the operator can do. The counter still answers queries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Why the counter is not connected to the broker; `None` while it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnected: Option<String>,
    /// Whether the counter has yet to consume or to pass barriers, after connecting to the broker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starting: bool,
    /// What the counter does, or waits for, to become complete; `None` once it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<String>,
    /// The source and cause of the last catch-up; `None` if this incarnation had none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_catch_up: Option<String>,
    /// Time since the last catch-up, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_catch_up_ms_ago: Option<u64>,
    /// Batches that the counter has applied in this incarnation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub applied: u64,
    /// Duplicate items in this incarnation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub duplicates: u64,
    /// Mean duration of the counter's last commits, in microseconds; 0 if there were none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub commit_us: u64,
    /// The memory limit of the counter's store that would keep posts fast; 0 if the present one
    /// does.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub memory_wanted_bytes: u64,
    /// Readings that contradicted a known version, in this incarnation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub conflicts: u64,
    /// The conflicts of the last day, in this incarnation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recent_conflicts: Vec<RecentConflicts>,
    /// Readings of all tenants, voided or not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readings: Option<u64>,
    /// Changes to known readings, in this incarnation. They are not among the duplicates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub corrections: Option<u64>,
    /// Free bytes on the store's file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The instant before which the counter's readings have expired.
    #[serde(default, skip_serializing_if = "Horizon::is_none")]
    pub horizon: Horizon,
    /// When the node's TLS certificate expires, in milliseconds since the Unix epoch, if it
    /// has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expires_ms: Option<u64>,
    /// When the last complete backup that its node knows of began, in milliseconds since the Unix
    /// epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_ms: Option<u64>,
    /// Whether the counter's data came from a service that had API keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_keys: bool,
    /// The counter's version.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,
}

/// A tenant's readings with one kind of conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentConflicts {
    /// The kind.
    pub conflict: Conflict,
    /// `None` stands for all tenants that the counter has no room to name.
    pub tenant: Option<String>,
    /// The number of readings.
    pub readings: u64,
    /// Time since the last one, in milliseconds.
    pub last_ms_ago: u64,
}

impl Status {
    /// Whether the counter is complete and has no sequence gaps.
    pub fn is_whole(&self) -> bool {
        self.complete && self.holes == 0
    }

    /// The known reason why the counter may lack items.
    pub fn lack(&self) -> Option<String> {
        let holes = Some(self.holes).filter(|&holes| holes > 0);
        let missing = |holes| {
            let ranges = counted(holes, "range");
            format!("batches are missing in {ranges} of sequences")
        };
        self.doubt.clone().or_else(|| holes.map(missing))
    }
}

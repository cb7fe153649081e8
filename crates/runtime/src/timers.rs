//! The timers of the protocol that depend on each other, with a shorter preset for tests.
//!
//! Invariant: both presets meet the relations below, on which the safety of a move rests. All nodes
//! of a cluster must have the same preset, so only debug builds can have the short one.

use std::sync::LazyLock;
use std::time::Duration;

/// Environment variable that selects the short timers in a debug build.
pub const SHORT_VARIABLE: &str = "HEADCOUNT_TEST_SHORT_TIMERS";

/// See the module documentation.
#[derive(Debug, Clone, Copy)]
pub struct Timers {
    /// How long a node may be silent, and a leaving replica still counts it as heard.
    pub silent_max: Duration,
    /// How long the others must have had everything before a leaving replica ends.
    pub settled_min: Duration,
    /// How long a coordinator may be out of touch with the broker before it checks its settings.
    pub away_max: Duration,
    /// How often a counter renews its generation. An older copy of the broker or of the data
    /// directory is detected if it is older than this.
    pub renewal_interval: Duration,
    /// How long a coordinator must be silent before it is presumed gone. It is longer than the two
    /// heartbeats, 20 s, that a node needs to notice a broken connection, and at least twice the
    /// time for which a post is tried.
    pub gone_after: Duration,
}

impl Timers {
    /// What users run with.
    pub const USUAL: Self = Self::new(60, 60);
    /// For tests that wait for partitions to move, or for a coordinator to be gone.
    const SHORT: Self = Self::new(20, 22);

    const fn new(settled_s: u64, gone_s: u64) -> Self {
        const SILENT_S: u64 = 5;
        Self {
            silent_max: Duration::from_secs(SILENT_S),
            settled_min: Duration::from_secs(settled_s),
            // No replica ends while a coordinator that names it is away unawares.
            away_max: Duration::from_secs(settled_s - SILENT_S),
            // The successors renew in time: without that, the former replica can't be removed.
            renewal_interval: Duration::from_secs(settled_s / 2),
            gone_after: Duration::from_secs(gone_s),
        }
    }
}

/// The timers of this process.
pub static TIMERS: LazyLock<Timers> = LazyLock::new(|| {
    if cfg!(debug_assertions) && std::env::var_os(SHORT_VARIABLE).is_some() {
        Timers::SHORT
    } else {
        Timers::USUAL
    }
});

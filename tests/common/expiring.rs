//! Readings on both sides of a horizon, for the tests of expiry with backups, repairs and clusters.
//!
//! Invariant: from [`HORIZON`] on, the sum is [`SUM`], whichever of these posts is repeated.

use serde_json::{Value, json};

pub const HORIZON: &str = "2025-06-01T00:00:00Z";
pub const TEXTS: [&str; 4] = ["KEPT-ID", "KEPT-USER", "OLD-ID", "OLD-USER"];
pub const KEPT: [&str; 2] = ["KEPT-ID", "KEPT-USER"];
pub const SUM: &str = "300";

/// The last instant that expires.
const EXPIRING: &str = "2025-05-31T23:59:59.999Z";

fn readings(name: &str, count: u64, time: &str) -> impl Iterator<Item = Value> {
    (0..count).map(move |number| {
        json!({
            "tenant": "metered", "id": format!("{number}-{name}-ID"), "time": time,
            "values": {"cost": 1}, "dimensions": {"user": format!("{}-{name}-USER", number % 9)},
        })
    })
}

/// More readings stay than expire, so `expire` needs no `--force`.
pub fn old_and_kept() -> Value {
    let old = readings("OLD", 200, EXPIRING);
    old.chain(readings("KEPT", 300, HORIZON)).collect()
}

/// The old readings with a later time. Only their stubs keep them from counting.
pub fn late_retries() -> Value {
    readings("OLD", 200, "2025-06-02T00:00:00Z").collect()
}

/// The paths of the sum from the horizon on, and of a sum that begins just before it.
pub fn sum_paths() -> [String; 2] {
    [HORIZON, EXPIRING]
        .map(|from| format!("/items/metered/meters/cost?from={from}&consistency=strong"))
}

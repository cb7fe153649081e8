//! Turns the conflicts that the counters report into entries of `GET /flagged`.
//!
//! Invariant: the replicas of a partition have seen the same conflicts, so each counts once. An
//! entry names no API key, so a key that may not read does not see the conflicts of its own posts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::table::{FlaggedCount, Outcome, Subject};
use headcount_coordinator::CounterInfo;
use headcount_model::Conflict;
use headcount_parse::Reason;

/// The subject of a tenant's conflicts of one kind.
pub(super) fn subject(conflict: Conflict, tenant: Option<&str>) -> Subject {
    let (name, advice) = match conflict {
        Conflict::Conflicting => (
            "conflicting",
            "A reading repeated an id and a revision with other values or dimensions, and only \
             one version counts. Give new usage a new id, and a correction a greater revision.",
        ),
        Conflict::Outranked => (
            "outranked",
            "A correction does not count, because its id has a greater revision. Unless it was a \
             retry, send it with a revision above that one; a settlement has revision 2.",
        ),
        Conflict::Voided => (
            "voided",
            "A correction does not count, because its id is voided. Post it under a new id.",
        ),
    };
    Subject {
        outcome: Outcome::Warned,
        reason: Reason { name, advice },
        tenant: tenant.map(str::to_owned),
        key: None,
    }
}

/// The conflicts of each partition, with the age of the last one.
pub(super) fn entries(counters: &[CounterInfo]) -> Vec<(Subject, FlaggedCount, Duration)> {
    let mut merged = BTreeMap::new();
    for counter in counters {
        for recent in counter.status.iter().flat_map(|it| &it.recent_conflicts) {
            let of = (counter.partition, recent.conflict, recent.tenant.as_deref());
            let (readings, ms_ago) = merged.entry(of).or_insert((0, u64::MAX));
            // A replica that was restarted, or that lags, knows fewer.
            (*readings, *ms_ago) = (
                recent.readings.max(*readings),
                recent.last_ms_ago.min(*ms_ago),
            );
        }
    }
    let entries = (merged.into_iter()).map(|((_, conflict, tenant), (readings, ms_ago))| {
        let count = FlaggedCount::of_items(readings, None);
        (
            subject(conflict, tenant),
            count,
            Duration::from_millis(ms_ago),
        )
    });
    entries.collect()
}

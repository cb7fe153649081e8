//! Negotiates the batch format that a cluster may use, and records the result in a marker.
//!
//! Invariant: a format's marker is declared only when this release bootstraps the cluster, or after
//! every counter with a queue and every running coordinator has announced support for the format. A
//! silent counter has not agreed.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::broker::{Broker, BrokerError, Marker};
use crate::peers::announcement::{HEARD_ALL_AFTER, coordinators_alive};
use crate::peers::{Announcement, Nodes, Role};
use headcount_log::Agreement;
use headcount_log::wire::{VERSION_EVENTS, VERSION_READ_MAX};
use headcount_replication::CounterName;

/// How often a coordinator checks whether another coordinator has declared the marker. Each miss
/// costs a channel and a line in the broker's log.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Enables the newest format in a cluster that this node bootstraps. Skips a replaced broker,
/// because the replacement may have happened in the middle of an upgrade.
pub(super) async fn mark_new(broker: &mut Broker) -> Result<(), BrokerError> {
    if broker.has(&Marker::Replaced).await? {
        Ok(())
    } else {
        broker.mark(&Marker::Format(VERSION_READ_MAX)).await
    }
}

/// Returns the newest format version that has a marker, or 0.
pub(crate) async fn marked(broker: &mut Broker) -> Result<u8, BrokerError> {
    for version in (VERSION_EVENTS..=VERSION_READ_MAX).rev() {
        if broker.has(&Marker::Format(version)).await? {
            return Ok(version);
        }
    }
    Ok(0)
}

/// Returns the nodes that have not announced the newest format by `now`. Considers the counters
/// that this coordinator publishes to (`queues`), and the targets of other coordinators too.
fn awaited(nodes: &Nodes, queues: &BTreeSet<CounterName>, now: Instant) -> Vec<String> {
    let agrees = |node: &Announcement| node.wire_version >= VERSION_READ_MAX;
    let coordinators = || coordinators_alive(nodes, now).map(|node| &node.announcement);
    let reached = coordinators().flat_map(|node| node.reaches.iter().flatten());
    let mut names: BTreeSet<&str> = queues.iter().map(CounterName::as_str).collect();
    names.extend(reached.map(String::as_str));
    for node in nodes.values().map(|node| &node.announcement) {
        if node.role == Role::Counter && !node.is_unmet && agrees(node) {
            names.remove(node.name.as_str());
        }
    }
    let older = coordinators().filter(|node| !agrees(node));
    // Add the URL, because a coordinator's name is random.
    let older = older.map(|node| format!("{} at {}", node.name, node.url));
    names.into_iter().map(str::to_owned).chain(older).collect()
}

/// Maintains the format marker for the lifetime of one connection.
#[derive(Debug, Default)]
pub(crate) struct FormatKeeper {
    checked_at: Option<Instant>,
    /// Since when all known nodes have supported the newest format.
    unanimous_since: Option<Instant>,
}

impl FormatKeeper {
    /// Updates the marker and returns the current agreement. `known` is the version agreed so far.
    pub(crate) async fn keep(
        &mut self,
        broker: &mut Broker,
        known: u8,
        nodes: &Nodes,
        queues: &BTreeSet<CounterName>,
    ) -> Result<Agreement, BrokerError> {
        let mut version = known;
        let is_due = |at: Instant| known < VERSION_READ_MAX && at.elapsed() >= CHECK_INTERVAL;
        if self.checked_at.is_none_or(is_due) {
            let marked = marked(broker).await?;
            if marked < known {
                // The broker was replaced, or is an older copy.
                broker.mark(&Marker::Format(known)).await?;
            }
            version = known.max(marked);
            self.checked_at = Some(Instant::now());
        }
        if version == VERSION_READ_MAX {
            return Ok(Agreement::COMPLETE);
        }
        if let Err(awaited) = self.poll(nodes, queues) {
            return Ok(Agreement { version, awaited });
        }
        broker.mark(&Marker::Format(VERSION_READ_MAX)).await?;
        tracing::info!(
            version = VERSION_READ_MAX,
            "all nodes agree to a new batch format"
        );
        Ok(Agreement::COMPLETE)
    }

    /// Succeeds once support has been unanimous long enough for every running node to have
    /// announced itself. Otherwise returns the nodes that have not agreed.
    fn poll(&mut self, nodes: &Nodes, queues: &BTreeSet<CounterName>) -> Result<(), Vec<String>> {
        // Use the latest announcement as the clock. If none arrive, a silent coordinator may still
        // be running.
        let now = nodes
            .values()
            .map(|node| node.seen_at)
            .max()
            .ok_or(Vec::new())?;
        let awaited = awaited(nodes, queues, now);
        let since = self.unanimous_since.unwrap_or(now);
        self.unanimous_since = awaited.is_empty().then_some(since);
        if awaited.is_empty() && now >= since + HEARD_ALL_AFTER {
            Ok(())
        } else {
            Err(awaited)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::HeardNode;
    use crate::peers::announcement::LIVENESS_TIMEOUT;

    const NEW: u8 = VERSION_READ_MAX;

    /// Records an announcement from a counter, or from a coordinator (`k…`) that publishes to `c2`.
    /// Then polls as a coordinator that publishes to `c1`.
    fn hear(
        keeper: &mut FormatKeeper,
        nodes: &mut Nodes,
        name: &str,
        wire_version: u8,
        seen_at: Instant,
    ) -> Result<(), String> {
        let (role, reaches) = if name.starts_with('k') {
            (Role::Coordinator, Some(vec!["c2".to_owned()]))
        } else {
            (Role::Counter, None)
        };
        let announcement = Announcement {
            role,
            name: name.to_owned(),
            url: "url".to_owned(),
            wire_version,
            reaches,
            ..Announcement::default()
        };
        let announcement = announcement.into();
        nodes.insert(
            name.to_owned(),
            HeardNode {
                announcement,
                seen_at,
            },
        );
        let queues = CounterName::new("c1").into_iter().collect();
        keeper.poll(nodes, &queues).map_err(|names| names.join(" "))
    }

    #[test]
    fn silent_counters_and_older_nodes_are_awaited() {
        let mut keeper = FormatKeeper::default();
        let mut nodes = Nodes::default();
        let mut hear = |name, version, at| hear(&mut keeper, &mut nodes, name, version, at);
        let start = Instant::now();
        let gone = start + LIVENESS_TIMEOUT;
        let late = start + LIVENESS_TIMEOUT * 100;
        assert_eq!(hear("k0", NEW - 1, start), Err("c1 c2 k0 at url".into()));
        assert_eq!(hear("c1", NEW - 1, start), Err("c1 c2 k0 at url".into()));
        assert_eq!(hear("c1", NEW, start), Err("c2 k0 at url".into()));
        assert_eq!(hear("k1", NEW, gone), Err("c2".into()));
        assert_eq!(hear("k1", NEW, late), Err("c2".into()));
        assert_eq!(hear("c2", NEW, late), Err(String::new()));
        assert_eq!(hear("k1", NEW, late + HEARD_ALL_AFTER), Ok(()));
    }

    #[test]
    fn an_older_coordinator_that_is_heard_last_prevents_the_agreement() {
        let mut keeper = FormatKeeper::default();
        let mut nodes = Nodes::default();
        let mut hear = |name, version, at| hear(&mut keeper, &mut nodes, name, version, at);
        let start = Instant::now();
        assert_eq!(hear("c1", NEW, start), Err(String::new()));
        let soon = start + HEARD_ALL_AFTER;
        assert_eq!(hear("k0", NEW - 1, soon), Err("c2 k0 at url".into()));
    }
}

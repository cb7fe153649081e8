//! The counters that a node discovers, and the nodes that are incompatible with it.
//!
//! Invariant: there is one connection for each incarnation and URL of a counter.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use headcount_log_amqp::{Announcement, ConflictDetector, Nodes, Role};
use headcount_replication::CounterName;
use headcount_rpc::Peer;
use headcount_runtime::supervisor::{Ended, Supervisor, Task};

/// Connects to a discovered counter. The error tells why its announcement can't be used.
pub type Connect =
    Arc<dyn Fn(CounterName, &Announcement) -> Result<Arc<dyn Peer>, String> + Send + Sync>;

/// A counter's URL, its incarnation, and whether it signs. If one of the first two changes, the
/// counter may have lost its data.
type Incarnation = (String, u64, bool);

/// The known counters, by name; `None` for an incarnation whose announcement can't be used.
type Known = BTreeMap<String, (Incarnation, Option<Arc<dyn Peer>>)>;

/// The remote counters found by discovery, with one connection each.
pub(crate) struct Remotes {
    connect: Connect,
    known: Mutex<Known>,
}

/// Difference between two states of the membership.
#[derive(Default)]
pub(crate) struct Changes {
    /// New counters, and counters with a new incarnation or URL.
    pub added: Vec<(String, Arc<dyn Peer>)>,
    /// Counters that were removed, or have sent no announcement for a long time.
    pub removed: Vec<String>,
}

impl Remotes {
    pub(crate) fn new(connect: Connect) -> Arc<Self> {
        Arc::new(Self {
            connect,
            known: Mutex::default(),
        })
    }

    /// Updates the remote counters to the announced nodes.
    pub(crate) fn update(&self, nodes: &Nodes) -> Changes {
        let mut known = self.known.lock();
        let mut changes = Changes::default();
        let counters: BTreeMap<&str, &Announcement> = nodes
            .values()
            .map(|heard| &*heard.announcement)
            .filter(|node| node.role == Role::Counter && !node.is_unmet)
            .filter(|node| !node.is_arriving())
            .map(|node| (node.name.as_str(), node))
            .collect();
        known.retain(|name, _| {
            let stays = counters.contains_key(name.as_str());
            if !stays {
                changes.removed.push(name.clone());
            }
            stays
        });
        for (name, node) in counters {
            let life = (node.url.clone(), node.life, node.is_signed);
            if known.get(name).is_some_and(|(known, _)| *known == life) {
                continue;
            }
            let counter = CounterName::new(name).ok_or_else(|| "invalid name".to_owned());
            let remote = counter.and_then(|counter| (self.connect)(counter, node));
            let remote = remote.inspect_err(|error| {
                tracing::warn!(
                    name,
                    url = node.url,
                    error,
                    "announcement of a counter is unsigned, or has an invalid name or URL; \
                     ignoring it"
                );
            });
            let remote = remote.ok();
            known.insert(name.to_owned(), (life, remote.clone()));
            changes
                .added
                .extend(remote.map(|remote| (name.to_owned(), remote)));
        }
        changes
    }

    /// Whether a counter with this name is known.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.known.lock().contains_key(name)
    }

    /// All known counters except `own`.
    pub(crate) fn others(&self, own: &str) -> Vec<Arc<dyn Peer>> {
        let known = self.known.lock();
        known
            .iter()
            .filter(|(name, _)| name.as_str() != own)
            .filter_map(|(_, (_, remote))| remote.clone())
            .collect()
    }
}

/// Calls `changed` with the announced nodes, now and after each change.
pub(crate) fn follow(
    supervisor: &Supervisor,
    mut nodes: watch::Receiver<Arc<Nodes>>,
    changed: impl Fn(&Arc<Nodes>) + Send + 'static,
) {
    supervisor.spawn(Task::Members, async move {
        loop {
            let now = Arc::clone(&nodes.borrow_and_update());
            changed(&now);
            if nodes.changed().await.is_err() {
                return Ended::Done;
            }
        }
    });
}

/// Resolves with the reason once this node discovers a node that is incompatible with it.
pub(crate) fn detect_conflicts(
    supervisor: &Supervisor,
    mut everybody: watch::Receiver<Arc<Nodes>>,
    node: String,
    own: Announcement,
) -> oneshot::Receiver<String> {
    let (met, meeting) = oneshot::channel();
    let mut detector = ConflictDetector::new(node, own);
    supervisor.spawn(Task::ConflictDetector, async move {
        loop {
            let now = Arc::clone(&everybody.borrow_and_update());
            if let Some(why) = detector.look(&now, Instant::now()) {
                // If the receiver is gone, the node is shutting down already.
                let _ = met.send(why);
                return Ended::Done;
            }
            if everybody.changed().await.is_err() {
                return Ended::Done;
            }
        }
    });
    meeting
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_log_amqp::HeardNode;

    #[test]
    fn a_counter_with_an_invalid_url_is_ignored_and_not_tried_again() {
        let attempts = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&attempts);
        let remotes = Remotes::new(Arc::new(move |_, _| {
            *counted.lock() += 1;
            Err("invalid URL".to_owned())
        }));
        let heard = HeardNode {
            announcement: Arc::new(Announcement {
                role: Role::Counter,
                name: "c1".to_owned(),
                ..Announcement::default()
            }),
            seen_at: Instant::now(),
        };
        let nodes = Nodes::from([("c1".to_owned(), heard)]);
        for _ in 0..2 {
            assert!(remotes.update(&nodes).added.is_empty());
        }
        assert!(remotes.others("c2").is_empty());
        assert_eq!(*attempts.lock(), 1);
    }
}

//! The counters whose generation queues show which nodes of the broker carry the cluster.
//!
//! Invariant: the name of a nonexistent counter is harmless, because it has no queue.

use std::sync::Arc;

use parking_lot::Mutex;

use super::announcement::{Announcement, Role};
use headcount_replication::CounterName;

/// Maximum names to keep. Without a secret, anyone who can publish on the broker can invent names.
const WITNESSES_MAX: usize = 64;

/// The counter names that a node knows from its settings and from announcements; shared by clones.
///
/// One non-empty generation queue proves that a broker node carries the cluster. A single name is
/// not enough, because the queue of a counter that has just joined is still empty.
#[derive(Debug, Clone, Default)]
pub struct Witnesses(Arc<Mutex<Vec<CounterName>>>);

impl From<Vec<CounterName>> for Witnesses {
    fn from(named: Vec<CounterName>) -> Self {
        Self(Arc::new(Mutex::new(named)))
    }
}

impl Witnesses {
    /// All names; those from the settings come first.
    pub(crate) fn all(&self) -> Vec<CounterName> {
        self.0.lock().clone()
    }

    /// Adds the counters that a node announces.
    pub(crate) fn hear(&self, announcement: &Announcement) {
        let own = (announcement.role == Role::Counter).then_some(&announcement.name);
        let mut known = self.0.lock();
        let known_there = announcement.named.iter().chain(&announcement.former);
        for name in own.into_iter().chain(known_there) {
            let is_known = known.iter().any(|known| known.as_str() == name);
            if !is_known && known.len() < WITNESSES_MAX {
                known.extend(CounterName::new(name));
            }
        }
    }
}

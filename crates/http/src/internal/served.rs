//! The counters for which a node answers. They change while partitions move.
//!
//! Invariant: a counter whose partition has moved answers until its owner drops it, and no longer:
//! nothing here keeps its store open.

use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use headcount_rpc::Peer;

/// The counters of a node. Clones share them.
#[derive(Clone, Default)]
pub struct ServedCounters(Arc<RwLock<Served>>);

#[derive(Default)]
struct Served {
    present: Vec<Arc<dyn Peer>>,
    /// The counters of partitions that have moved away. They still answer, but no probe depends on
    /// them.
    former: Vec<Weak<dyn Peer>>,
}

impl From<Vec<Arc<dyn Peer>>> for ServedCounters {
    fn from(present: Vec<Arc<dyn Peer>>) -> Self {
        let served = Self::default();
        served.set(present, &[]);
        served
    }
}

impl ServedCounters {
    /// Sets the counters. `former` are the counters of partitions that have moved to other nodes.
    pub fn set(&self, present: Vec<Arc<dyn Peer>>, former: &[Arc<dyn Peer>]) {
        let former = former.iter().map(Arc::downgrade).collect();
        *self.0.write() = Served { present, former };
    }

    pub(crate) fn present(&self) -> Vec<Arc<dyn Peer>> {
        self.0.read().present.clone()
    }

    /// Whether the node has neither current nor former counters.
    pub(crate) fn is_empty(&self) -> bool {
        let served = self.0.read();
        served.present.is_empty()
            && served
                .former
                .iter()
                .all(|counter| counter.strong_count() == 0)
    }

    pub(crate) fn named(&self, name: &[u8]) -> Option<Arc<dyn Peer>> {
        let served = self.0.read();
        let is_named = |counter: &Arc<dyn Peer>| counter.name().as_bytes() == name;
        let present = served.present.iter().find(|counter| is_named(counter));
        let former = || {
            served
                .former
                .iter()
                .filter_map(Weak::upgrade)
                .find(is_named)
        };
        present.cloned().or_else(former)
    }
}

//! What the tasks of the appending end share, and what they report.
//!
//! Invariant: a counter is reported as reached only once every partition publishes to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lapin::Connection;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::options::{AmqpOptions, NamedCounters};
use crate::peers::Nodes;
use headcount_log::{Agreement, AppendError};
use headcount_model::{Batch, CounterName, Partition};
use headcount_runtime::timers::TIMERS;
use headcount_telemetry as telemetry;

/// The role of the node that appends.
#[derive(Clone)]
pub enum AmqpRole {
    /// Declares what its counters need before it publishes.
    Coordinator {
        /// The counters that its settings name; it declares at least their queues.
        counters: Vec<CounterName>,
        /// The counters whose place others have taken, according to its settings. It publishes to
        /// those that have a queue when it starts, until they are removed.
        former: Vec<CounterName>,
        /// The nodes that announced themselves. Counters among them are declared again and watched
        /// too.
        nodes: watch::Receiver<Arc<Nodes>>,
    },
    /// Publishes its own barriers, after a coordinator has declared everything: to its queue, and
    /// to those of the counters that announced themselves. A barrier proves nothing about a queue
    /// that does not exist.
    Counter {
        /// The counter's own name.
        name: CounterName,
        /// The nodes that announced themselves.
        nodes: watch::Receiver<Arc<Nodes>>,
    },
}

/// When a coordinator takes other names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rename {
    /// As soon as it can.
    Now,
    /// Only if it can't go on with the present ones: it has not declared for them yet, or another
    /// coordinator has stored a later change, after which it could not repair a queue.
    IfNeeded,
}

/// The state of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// Whether it is connected and everything is declared.
    pub connected: bool,
    /// Whether the broker accepts no messages: a memory or disk alarm.
    pub blocked: bool,
    /// Why nothing can ever be appended with these settings.
    pub fatal: Option<String>,
    /// The number of ready messages in each counter's queues.
    pub depths: Vec<(CounterName, u64)>,
    /// Counters without a queue.
    pub missing: Vec<CounterName>,
    /// Counters that were removed from the cluster while this node knew them, and when it noticed.
    pub removed: BTreeMap<CounterName, Instant>,
    /// The counters to whose queues every batch is published from now on. All batches that were
    /// appended without one of them are confirmed.
    pub reached: BTreeSet<CounterName>,
    /// The names that a coordinator uses, once they are declared and reached.
    pub named: Option<NamedCounters>,
    /// Which batch formats a coordinator may append.
    pub agreement: Agreement,
}

pub(super) struct Append {
    pub batch: Arc<Batch>,
    pub done: oneshot::Sender<Result<(), AppendError>>,
}

/// State that the publishers of all partitions share.
pub(super) struct Publishing {
    pub options: Arc<AmqpOptions>,
    pub is_coordinator: bool,
    /// The open connection, if there is one.
    pub connection: watch::Receiver<Option<Arc<Connection>>>,
    pub status: watch::Sender<LogStatus>,
    /// Whether everything was declared since the start.
    pub declared: watch::Sender<bool>,
    /// When the monitor of the queues was last in touch with the broker.
    pub attended_at: watch::Sender<Instant>,
    /// The counters to whose queues batches are published.
    pub targets: watch::Sender<BTreeSet<CounterName>>,
    /// The counters that each partition's batches are published to.
    pub reached: Mutex<BTreeMap<Partition, BTreeSet<CounterName>>>,
    /// Requests another connection.
    pub reconnect: Notify,
    /// Requests a new declaration.
    pub declare_again: mpsc::Sender<oneshot::Sender<()>>,
}

/// Sets a part of a watched value; its receivers are notified only if the part changes.
pub(super) fn set<T, V: PartialEq>(
    watched: &watch::Sender<T>,
    part: impl FnOnce(&mut T) -> &mut V,
    new: V,
) {
    watched.send_if_modified(|value| {
        let part = part(value);
        let changed = *part != new;
        *part = new;
        changed
    });
}

impl Publishing {
    /// Publishes to the queues of these counters from the next attempt on.
    pub(crate) fn set_targets(&self, counters: BTreeSet<CounterName>) {
        set(&self.targets, |targets| targets, counters);
    }

    /// Records which counters a partition's batches are published to, and reports those that all
    /// partitions' batches are published to.
    pub(crate) fn note_reached(&self, partition: Partition, counters: &BTreeSet<CounterName>) {
        let mut reached = self.reached.lock();
        reached.insert(partition, counters.clone());
        let mut by_all = counters.clone();
        for partition in self.options.partitioning.all() {
            let by_it = reached.get(&partition);
            by_all.retain(|counter| by_it.is_some_and(|counters| counters.contains(counter)));
        }
        set(&self.status, |status| &mut status.reached, by_all);
    }

    /// Whether a partition may have moved away from the counters of this node since `attended_at`.
    pub(super) fn was_away(&self, attended_at: Instant) -> bool {
        self.is_coordinator
            && self.options.layout.is_some()
            && attended_at.elapsed() > TIMERS.away_max
    }

    /// Waits until a coordinator that was away has checked its settings.
    pub(super) async fn attended(&self) {
        // Does not fail: the sender lives as long as the publishers.
        let mut attended_at = self.attended_at.subscribe();
        let _ = attended_at.wait_for(|at| !self.was_away(*at)).await;
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.status.borrow().blocked
    }

    pub(super) fn set_blocked(&self, blocked: bool) {
        metrics::gauge!(telemetry::BROKER_BLOCKED).set(f64::from(u8::from(blocked)));
        set(&self.status, |status| &mut status.blocked, blocked);
    }

    pub(super) fn report_connected(&self, connected: bool) {
        metrics::gauge!(telemetry::BROKER_CONNECTED).set(f64::from(u8::from(connected)));
        set(&self.status, |status| &mut status.connected, connected);
    }
}

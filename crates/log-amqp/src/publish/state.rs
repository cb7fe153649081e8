//! The shared state of the publishing tasks, and the status that they report.
//!
//! Invariant: a counter is reported as reached only once every later batch is published to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lapin::Connection;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::options::{AmqpOptions, NamedCounters};
use crate::peers::Nodes;
use headcount_log::{AppendError, Recipients};
use headcount_replication::{Batch, CounterName};
use headcount_runtime::timers::TIMERS;
use headcount_telemetry as telemetry;

/// After this time without a confirmation, the broker counts as silent. It normally confirms within
/// milliseconds.
const CONFIRMATION_OVERDUE: Duration = Duration::from_secs(3);

/// The role of the node that appends.
#[derive(Clone)]
pub enum AmqpRole {
    /// Declares what its counters need before it publishes.
    Coordinator {
        /// The counters named in the settings, whose queues are always declared.
        counters: Vec<CounterName>,
        /// The counters that have been replaced, according to the settings. If such a counter has a
        /// queue at startup, it receives batches until it is removed.
        former: Vec<CounterName>,
        /// The nodes that announced themselves. The queues of these counters are also watched and
        /// redeclared.
        nodes: watch::Receiver<Arc<Nodes>>,
    },
    /// Publishes barriers to its own queue and to the queues of announced counters, once a
    /// coordinator has declared everything. A barrier proves nothing about a queue that does not
    /// exist.
    Counter {
        /// The counter's own name.
        name: CounterName,
        /// The nodes that announced themselves.
        nodes: watch::Receiver<Arc<Nodes>>,
    },
}

/// When a coordinator switches to a new set of counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rename {
    /// As soon as possible.
    Now,
    /// Only if the current set is unusable: either its queues are not declared yet, or another
    /// coordinator has stored a later change, which keeps this coordinator from repairing queues.
    IfNeeded,
}

/// The state of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// Whether the log is connected and everything is declared.
    pub connected: bool,
    /// Whether the broker accepts no messages: a memory or disk alarm.
    pub blocked: bool,
    /// Whether the batch in flight has waited seconds for its confirmation.
    pub unconfirmed: bool,
    /// Why nothing can ever be appended with these settings.
    pub fatal: Option<String>,
    /// The number of ready messages in each counter's queues.
    pub depths: Vec<(CounterName, u64)>,
    /// Counters without a queue.
    pub missing: Vec<CounterName>,
    /// The known counters that were removed from the cluster, and when this node noticed each
    /// removal.
    pub removed: BTreeMap<CounterName, Instant>,
    /// The counters to which every batch is published from now on. No batch that omitted any of
    /// these counters is still in flight.
    pub reached: BTreeSet<CounterName>,
    /// The counters that a coordinator uses; set once their queues are declared and reached.
    pub named: Option<NamedCounters>,
}

pub(super) struct QueuedAppend {
    pub batch: Arc<Batch>,
    pub recipients: Recipients,
    pub done: oneshot::Sender<Result<(), AppendError>>,
}

/// State that the publisher, the monitor and the connection share.
pub(super) struct Publishing {
    pub options: Arc<AmqpOptions>,
    pub is_coordinator: bool,
    /// The open connection, if there is one.
    pub connection: watch::Receiver<Option<Arc<Connection>>>,
    pub status: watch::Sender<LogStatus>,
    /// Whether everything was declared since the start.
    pub declared: watch::Sender<bool>,
    /// When the queue monitor last had contact with the broker.
    pub last_contact: watch::Sender<Instant>,
    /// The counters to whose queues batches are published.
    pub targets: watch::Sender<BTreeSet<CounterName>>,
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

    /// Reports the counters to which every later batch is published.
    pub(crate) fn note_reached(&self, counters: BTreeSet<CounterName>) {
        set(&self.status, |status| &mut status.reached, counters);
    }

    /// Whether the last broker contact is so old that a partition may have moved to other counters
    /// since.
    pub(super) fn is_contact_stale(&self, last_contact: Instant) -> bool {
        self.is_coordinator
            && self.options.layout.is_some()
            && last_contact.elapsed() > TIMERS.away_max
    }

    /// After a long loss of contact, waits until the queue monitor has checked the layout again.
    pub(super) async fn wait_for_layout_check(&self) {
        // Does not fail: the sender lives as long as the publishers.
        let mut last_contact = self.last_contact.subscribe();
        let _ = last_contact
            .wait_for(|at| !self.is_contact_stale(*at))
            .await;
    }

    /// Awaits the `confirmation` of a batch, and reports it while it is overdue.
    pub(super) async fn report_overdue<T>(&self, confirmation: impl Future<Output = T>) -> T {
        let mut confirmation = std::pin::pin!(confirmation);
        if let Ok(outcome) = tokio::time::timeout(CONFIRMATION_OVERDUE, &mut confirmation).await {
            return outcome;
        }
        set(&self.status, |status| &mut status.unconfirmed, true);
        let outcome = confirmation.await;
        set(&self.status, |status| &mut status.unconfirmed, false);
        outcome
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

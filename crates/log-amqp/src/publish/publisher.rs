//! The appending end: it publishes batches to the queues of the counters.
//!
//! Invariant: an accepted batch is published until every queue that it is for has confirmed it,
//! even if nobody waits for it any more. Each partition has one batch in flight, so that a returned
//! message belongs to that batch.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use futures_util::FutureExt;
use lapin::Connection;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::partition_publisher::{self, PartitionPublisher};
use super::queue_monitor::{self, QueueMonitor};
use super::state::{AmqpRole, Append, LogStatus, Publishing, Rename};
use crate::broker::{Broker, BrokerError, Dialer, Link, LinkEvent};
use crate::identity::cluster_probe::{self, OnSilence, ProbeResult};
use crate::options::{AmqpOptions, Layout, NamedCounters};
use headcount_log::{AppendError, Log};
use headcount_model::{Batch, CounterName, NewItems, Partition};
use headcount_runtime::supervisor::{Ended, Task};

/// Appends that may wait for a partition; each epoch has one in flight.
const APPENDS_WAITING_MAX: usize = 64;
/// Requests for a new declaration that may wait; one declaration serves all of them.
const DECLARATIONS_WAITING_MAX: usize = 16;

/// The appending end of a cluster's log; cheap to clone. Its tasks end when the last clone is
/// dropped and all accepted batches are confirmed.
#[derive(Clone)]
pub struct AmqpLog {
    partitions: Arc<BTreeMap<Partition, mpsc::Sender<Append>>>,
    status: watch::Receiver<LogStatus>,
    renames: watch::Sender<Option<(NamedCounters, Rename)>>,
}

impl AmqpLog {
    /// Starts to connect and declare; appends wait for both. Must be called on a Tokio runtime,
    /// which runs its tasks.
    #[must_use]
    pub fn start(options: AmqpOptions, role: AmqpRole) -> Self {
        let options = Arc::new(options);
        let (connected, connection) = watch::channel(None);
        let (status, watching) = watch::channel(LogStatus::default());
        let (declare_again, declarations) = mpsc::channel(DECLARATIONS_WAITING_MAX);
        let publishing = Arc::new(Publishing {
            options: Arc::clone(&options),
            is_coordinator: matches!(role, AmqpRole::Coordinator { .. }),
            connection,
            status,
            declared: watch::channel(false).0,
            attended_at: watch::channel(tokio::time::Instant::now()).0,
            targets: watch::channel(first_targets(&role, options.layout.as_ref())).0,
            reached: Mutex::default(),
            reconnect: Notify::new(),
            declare_again,
        });
        publishing.set_blocked(false);
        publishing.report_connected(false);
        let supervisor = &options.supervisor;
        let link = keep_connected(Arc::clone(&publishing), connected);
        let link = supervisor.spawn(Task::PublisherLink, link);
        let (renames, asked) = watch::channel(None);
        let monitor = QueueMonitor::new(Arc::clone(&publishing), role, declarations, asked);
        let monitor = supervisor.spawn(Task::QueueMonitor, async {
            queue_monitor::run(monitor).await;
            // The publishers have been given the reason why nothing can be appended.
            Ended::Done
        });
        let beside = Arc::new(AbortOnDrop([link, monitor]));
        let mut partitions = BTreeMap::new();
        for partition in options.partitioning.all() {
            let (appends, receiver) = mpsc::channel(APPENDS_WAITING_MAX);
            partitions.insert(partition, appends);
            let publisher = PartitionPublisher::new(Arc::clone(&publishing), partition);
            let publisher = partition_publisher::run(publisher, receiver);
            let beside = Arc::clone(&beside);
            supervisor.spawn(Task::PartitionPublisher, async {
                publisher.await;
                drop(beside);
                Ended::Done
            });
        }
        Self {
            partitions: Arc::new(partitions),
            status: watching,
            renames,
        }
    }

    /// Lets a coordinator use other names, without an interruption. [`LogStatus::named`] shows when
    /// it does. Counters that it no longer names get all batches until they are removed.
    pub fn rename(&self, named: NamedCounters, when: Rename) {
        self.renames.send_replace(Some((named, when)));
    }

    /// The state of the log, and its changes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<LogStatus> {
        self.status.clone()
    }
}

impl Log for AmqpLog {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        let partition = batch.id().partition;
        let appends = self
            .partitions
            .get(&partition)
            .ok_or_else(|| AppendError::Refused(format!("partition {partition} does not exist")))?;
        let (done, confirmed) = oneshot::channel();
        let sent = appends.send(Append { batch, done }).await;
        sent.map_err(|_| AppendError::OutcomeUnknown)?;
        confirmed.await.map_err(|_| AppendError::OutcomeUnknown)??;
        // The counters have not applied it yet, so the new items are unknown.
        Ok(None)
    }
}

/// Tasks that work for the publishers, and end with the last of them.
struct AbortOnDrop([JoinHandle<()>; 2]);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

/// Keeps a connection for publishing open, and reports its state.
async fn keep_connected(
    publishing: Arc<Publishing>,
    connected: watch::Sender<Option<Arc<Connection>>>,
) -> Infallible {
    let mut dialer = Dialer::new(Arc::clone(&publishing.options), "publishing");
    loop {
        let mut link = dialer.dial().await;
        let mut broker = Broker::new(Arc::clone(&publishing.options), &link);
        let here = match may_publish(&mut broker).await {
            Ok(here) => here,
            Err(error) => {
                dialer.note_failure(&error);
                link.close().await;
                continue;
            }
        };
        dialer.clear_error();
        // Requests for another connection from before this one are satisfied by it.
        let _ = publishing.reconnect.notified().now_or_never();
        connected.send_replace(Some(Arc::clone(&link.connection)));
        tokio::select! {
            () = watch_link(&publishing, &mut link) => {}
            () = cluster_probe::found_elsewhere(broker, here) => {}
        }
        connected.send_replace(None);
        publishing.set_blocked(false);
        publishing.report_connected(false);
        // A connection that was in use may be replaced without a pause.
        dialer.worked();
        link.close().await;
    }
}

/// Checks, as far as the broker node knows, that what is published over a connection reaches the
/// counters. With one address there is no alternative, so nothing is checked.
async fn may_publish(broker: &mut Broker) -> Result<ProbeResult, BrokerError> {
    if broker.options.urls.len() < 2 {
        return Ok(ProbeResult::Cluster);
    }
    let here = cluster_probe::check(broker, OnSilence::Refuse).await?;
    if here == ProbeResult::Nothing {
        cluster_probe::wait_or_move_on(&broker.options).await?;
    }
    Ok(here)
}

/// Reports the state of a connection until it is lost or not usable.
async fn watch_link(publishing: &Publishing, link: &mut Link) {
    let mut declared = publishing.declared.subscribe();
    publishing.report_connected(*declared.borrow_and_update());
    loop {
        tokio::select! {
            event = link.event() => match event {
                LinkEvent::Blocked(why) => {
                    tracing::error!(why, "broker blocks publishing");
                    publishing.set_blocked(true);
                }
                LinkEvent::Unblocked => {
                    tracing::info!("broker accepts messages again");
                    publishing.set_blocked(false);
                }
                LinkEvent::Gone => {
                    tracing::warn!("connection for publishing lost; reconnecting");
                    return;
                }
            },
            () = publishing.reconnect.notified() => return,
            _ = declared.changed() => {
                publishing.report_connected(*declared.borrow_and_update());
            }
        }
    }
}

/// The counters that a node publishes to before it has checked the queues. They are announced as
/// reached, which can't be taken back, so none is of a change that may yet be postponed.
fn first_targets(role: &AmqpRole, layout: Option<&Layout>) -> BTreeSet<CounterName> {
    let is_sure = |name: &&CounterName| layout.is_none_or(|layout| !layout.is_added(name));
    match role {
        AmqpRole::Coordinator { counters, .. } => {
            counters.iter().filter(is_sure).cloned().collect()
        }
        AmqpRole::Counter { name, .. } => BTreeSet::from([name.clone()]),
    }
}

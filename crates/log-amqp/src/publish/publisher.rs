//! The producer side of the log, which publishes batches to the counters' queues.
//!
//! Invariant: an accepted batch is retried until every target queue has confirmed it, even if the
//! caller stops waiting. One batch is in flight, so a returned message always belongs to that
//! batch.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt;
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::{Confirmation, Connection};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use super::partition_publisher::{self, PartitionPublisher};
use super::queue_monitor::{self, QueueMonitor};
use super::state::{AmqpRole, LogStatus, Publishing, QueuedAppend, Rename};
use crate::broker::connection::{confirming_channel, publish};
use crate::broker::{Broker, BrokerError, BrokerNames, Dialer, Link, LinkEvent};
use crate::identity::cluster_probe::{self, OnSilence, ProbeResult};
use crate::options::{AmqpOptions, Layout, NamedCounters};
use headcount_log::{AppendError, Log, Recipients, wire};
use headcount_model::NewItems;
use headcount_replication::{Batch, BatchId, CounterName};
use headcount_runtime::supervisor::{Ended, Task};

/// Maximum queued appends. Each epoch has one append in flight.
const APPENDS_WAITING_MAX: usize = 64;
/// Maximum queued requests to redeclare. One declaration serves all of them.
const DECLARATIONS_WAITING_MAX: usize = 16;

/// The producer side of a cluster's log; cheap to clone. The background tasks end when the last
/// clone is dropped and all accepted batches are confirmed.
#[derive(Clone)]
pub struct AmqpLog {
    appends: mpsc::Sender<QueuedAppend>,
    options: Arc<AmqpOptions>,
    connection: watch::Receiver<Option<Arc<Connection>>>,
    status: watch::Receiver<LogStatus>,
    renames: watch::Sender<Option<(NamedCounters, Rename)>>,
}

impl AmqpLog {
    /// Connects and declares in the background; appends wait for both. Must be called on a Tokio
    /// runtime, which runs the background tasks.
    pub fn start(options: AmqpOptions, role: AmqpRole) -> Self {
        let options = Arc::new(options);
        let (connected, connection) = watch::channel(None);
        let (status, watching) = watch::channel(LogStatus::default());
        let (declare_again, declarations) = mpsc::channel(DECLARATIONS_WAITING_MAX);
        let publishing = Arc::new(Publishing {
            options: Arc::clone(&options),
            is_coordinator: matches!(role, AmqpRole::Coordinator { .. }),
            connection: connection.clone(),
            status,
            declared: watch::channel(false).0,
            last_contact: watch::channel(tokio::time::Instant::now()).0,
            targets: watch::channel(first_targets(&role, options.layout.as_ref())).0,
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
            // The publisher learns of the fatal error through `LogStatus::fatal`.
            Ended::Done
        });
        let background = AbortOnDrop([link, monitor]);
        let (appends, receiver) = mpsc::channel(APPENDS_WAITING_MAX);
        let publisher = partition_publisher::run(PartitionPublisher::new(publishing), receiver);
        supervisor.spawn(Task::PartitionPublisher, async {
            publisher.await;
            drop(background);
            Ended::Done
        });
        Self {
            appends,
            options: Arc::clone(&options),
            connection,
            status: watching,
            renames,
        }
    }

    /// Switches a coordinator to another set of counters without interrupting appends.
    /// [`LogStatus::named`] shows when the switch has taken effect. Counters that are no longer
    /// named still receive every batch until they are removed.
    pub fn rename(&self, named: NamedCounters, when: Rename) {
        self.renames.send_replace(Some((named, when)));
    }

    /// Copies a confirmed sentinel to a counter's generation queue. Returns whether the broker has
    /// confirmed that. A counter without that queue reports a loss in any case.
    pub async fn deposit(&self, counter: &CounterName, sentinel: BatchId) -> bool {
        let Some(connection) = self.connection.borrow().clone() else {
            return false;
        };
        let queue = BrokerNames::new(&self.options).generation(counter);
        let bytes = wire::encode(&Batch::sentinel(sentinel));
        let confirmed = async {
            let channel = confirming_channel(&connection).await.ok()?;
            let confirmation = publish(&channel, &queue, &bytes, false).await.ok()?.await;
            channel.close(REPLY_SUCCESS, "OK".into()).await.ok()?;
            confirmation.ok()
        };
        let confirmed = tokio::time::timeout(self.options.confirm_timeout, confirmed).await;
        matches!(confirmed, Ok(Some(Confirmation::Ack(_))))
    }

    /// Subscribes to the log's status.
    pub fn status(&self) -> watch::Receiver<LogStatus> {
        self.status.clone()
    }

    async fn publish(&self, batch: Arc<Batch>, recipients: Recipients) -> Result<(), AppendError> {
        let (done, confirmed) = oneshot::channel();
        let append = QueuedAppend {
            batch,
            recipients,
            done,
        };
        let sent = self.appends.send(append).await;
        sent.map_err(|_| AppendError::OutcomeUnknown)?;
        confirmed.await.map_err(|_| AppendError::OutcomeUnknown)?
    }
}

impl Log for AmqpLog {
    async fn append(&self, batch: Arc<Batch>) -> Result<Option<NewItems>, AppendError> {
        self.publish(batch, Recipients::All).await?;
        // The counters have not applied the batch yet, so the new items are unknown.
        Ok(None)
    }

    async fn append_barrier(
        &self,
        barrier: Arc<Batch>,
        recipients: Recipients,
    ) -> Result<(), AppendError> {
        self.publish(barrier, recipients).await
    }
}

/// Background tasks that are aborted when the publisher ends.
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
) -> ! {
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
        // This connection satisfies any pending request to reconnect.
        let _ = publishing.reconnect.notified().now_or_never();
        connected.send_replace(Some(Arc::clone(&link.connection)));
        tokio::select! {
            () = watch_link(&publishing, &mut link) => {}
            () = cluster_probe::wait_until_isolated(broker, here) => {}
        }
        connected.send_replace(None);
        publishing.set_blocked(false);
        publishing.report_connected(false);
        // A connection that was in use may be replaced without a pause.
        dialer.reset_backoff();
        link.close().await;
    }
}

/// Checks that the connected broker node is not isolated, so that published batches reach the
/// counters. With a single address there is no alternative, so nothing is checked.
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

/// The counters that a node publishes to before it has checked the queues. Announcing a counter as
/// reached is irreversible, so this excludes counters added by a membership change, which may still
/// be postponed.
fn first_targets(role: &AmqpRole, layout: Option<&Layout>) -> BTreeSet<CounterName> {
    let is_sure = |name: &&CounterName| layout.is_none_or(|layout| !layout.is_added(name));
    match role {
        AmqpRole::Coordinator { counters, .. } => {
            counters.iter().filter(is_sure).cloned().collect()
        }
        AmqpRole::Counter { name, .. } => BTreeSet::from([name.clone()]),
    }
}

//! The consumer side of the log, which buffers a session's deliveries for the counter's task.
//!
//! Invariant: an ack covers everything handed to the counter up to its tag, and nothing later.
//! After the counter refuses a delivery, buffered deliveries from earlier sessions are dropped, and
//! the broker redelivers them after the refused one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use lapin::Acker;
use lapin::options::BasicAckOptions;
use tokio::sync::{mpsc, oneshot, watch};

use super::commit_delay::CommitDelay;
use super::flow::{Flow, Outbox, SessionItem};
use super::session::{self, ConsumerSession, ConsumerStatus};
use crate::options::AmqpOptions;
use crate::peers::Nodes;
use headcount_log::{Delivered, Deliveries, Delivery, DeliveryError, DeliveryTag, StoreStatus};
use headcount_replication::{Batch, CounterName};
use headcount_runtime::supervisor::{Ended, Task};

/// Maximum batches in one delivery; they share a commit.
const BATCHES_MAX: usize = 256;
/// Maximum encoded bytes in one delivery. The first batch may exceed this limit.
const BATCHES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The capacity of the channel from the session.
const OUTBOX_ITEMS_MAX: usize = 256;

/// The action to take when the counter acknowledges a delivery.
enum PendingAck {
    /// Acknowledge to the broker the last batch, and with it all earlier ones.
    Batches { last: Option<Acker>, count: usize },
    /// Notify the session that the counter's store has committed the event.
    Event(oneshot::Sender<()>),
}

/// A counter's consumer of the log.
pub struct AmqpDeliveries {
    inbox: mpsc::Receiver<(u64, SessionItem)>,
    flow: watch::Sender<Flow>,
    waiting: VecDeque<SessionItem>,
    last: DeliveryTag,
    delay: CommitDelay,
    /// The deliveries that the counter has received but not acknowledged, in tag order.
    pending: VecDeque<(DeliveryTag, PendingAck)>,
    /// Bounded by the prefetch: there is at most one entry per unacknowledged delivery.
    acks: mpsc::UnboundedSender<Acker>,
    status: watch::Receiver<ConsumerStatus>,
}

impl AmqpDeliveries {
    /// Connects and runs the startup protocol of counter `name` in the background. Must be called
    /// on a Tokio runtime, which runs the tasks; [`Deliveries::next`] may be called on another
    /// runtime.
    ///
    /// `store_status` returns the current status of the counter's store, and `nodes` provides the
    /// announcements. The counter must announce itself too, because an empty counter waits for its
    /// own announcement before it checks its peers.
    pub fn start(
        options: AmqpOptions,
        name: CounterName,
        store_status: Arc<dyn Fn() -> StoreStatus + Send + Sync>,
        nodes: watch::Receiver<Arc<Nodes>>,
    ) -> Self {
        let (sender, inbox) = mpsc::channel(OUTBOX_ITEMS_MAX);
        let (acks, ackers) = mpsc::unbounded_channel();
        let (status, watching) = watch::channel(ConsumerStatus::default());
        let delay = CommitDelay::new(options.partitions_of_cluster(), options.prefetch);
        let options = Arc::new(options);
        let supervisor = options.supervisor.clone();
        let acknowledging = acknowledge_all(Arc::clone(&options), ackers);
        let acknowledging = supervisor.spawn(Task::Acknowledger, async {
            acknowledging.await;
            // The counter has stopped consuming.
            Ended::Done
        });
        let (flow, flow_receiver) = watch::channel(Flow::default());
        let outbox = Outbox::new(sender, options.prefetch);
        let session = ConsumerSession::new(options, name, store_status, nodes, outbox, status);
        let running = session::run(session, flow_receiver, acknowledging);
        supervisor.spawn(Task::Session, async {
            running.await;
            // The counter has stopped consuming, or has been sent a fatal error.
            Ended::Done
        });
        Self {
            inbox,
            flow,
            waiting: VecDeque::new(),
            last: DeliveryTag::default(),
            delay,
            pending: VecDeque::new(),
            acks,
            status: watching,
        }
    }

    /// Subscribes to the consumer's status.
    pub fn status(&self) -> watch::Receiver<ConsumerStatus> {
        self.status.clone()
    }

    /// Buffers `item`, unless the deliveries of its round have been requeued.
    fn keep(&mut self, round: u64, item: SessionItem) {
        let is_current = round == self.flow.borrow().round;
        // A failure is reported in any case, because only an operator can resolve it.
        if is_current || matches!(item, SessionItem::Failed(_)) {
            self.waiting.push_back(item);
        }
    }

    /// The next delivery from the waiting entries, if there is one.
    fn take_waiting(&mut self) -> Option<Result<Delivery, DeliveryError>> {
        let (delivered, pending) = match self.waiting.pop_front()? {
            SessionItem::Failed(error) => {
                // The failure stays, so that the next call returns it again.
                self.waiting.push_front(SessionItem::Failed(error.clone()));
                return Some(Err(error));
            }
            SessionItem::Event { event, remembered } => (event, PendingAck::Event(remembered)),
            first @ SessionItem::Batch { .. } => {
                self.waiting.push_front(first);
                let (batches, last) = self.take_batches();
                let count = batches.len();
                (
                    Delivered::Batches(batches),
                    PendingAck::Batches { last, count },
                )
            }
        };
        self.last = self.last.next();
        let tag = self.last;
        self.pending.push_back((tag, pending));
        Some(Ok(Delivery { tag, delivered }))
    }

    fn take_batches(&mut self) -> (Vec<Arc<Batch>>, Option<Acker>) {
        let mut batches = Vec::new();
        let mut last = None;
        let mut bytes_taken = 0;
        while let Some(SessionItem::Batch { bytes, .. }) = self.waiting.front() {
            if !fits(batches.len(), bytes_taken, *bytes) {
                break;
            }
            bytes_taken += bytes;
            if let Some(SessionItem::Batch { batch, acker, .. }) = self.waiting.pop_front() {
                last = Some(acker);
                batches.push(batch);
            }
        }
        (batches, last)
    }
}

/// Whether a batch of `bytes` fits into a delivery that has `taken` batches. The first always fits.
fn fits(taken: usize, bytes_taken: usize, bytes: usize) -> bool {
    taken == 0 || taken < BATCHES_MAX && bytes_taken.saturating_add(bytes) <= BATCHES_BYTES_MAX
}

impl Deliveries for AmqpDeliveries {
    async fn next(&mut self) -> Result<Option<Delivery>, DeliveryError> {
        loop {
            while self.waiting.len() < BATCHES_MAX {
                match self.inbox.try_recv() {
                    Ok((round, item)) => self.keep(round, item),
                    Err(_) => break,
                }
            }
            if let Some(ready) = self.take_waiting() {
                return ready.map(Some);
            }
            // `recv` is cancel-safe, so dropping this future loses no item.
            match self.inbox.recv().await {
                Some((round, item)) => self.keep(round, item),
                None => return Ok(None),
            }
        }
    }

    fn commit_delay_max(&self) -> Duration {
        let batches = self.pending.iter().map(|(_, pending)| match pending {
            PendingAck::Batches { count, .. } => *count,
            PendingAck::Event(_) => 0,
        });
        self.delay.with_unacknowledged(batches.sum())
    }

    async fn acknowledge(&mut self, up_to: DeliveryTag) {
        let covered = self.pending.partition_point(|(tag, _)| *tag <= up_to);
        // An acknowledgement to the broker covers all earlier deliveries of the same channel.
        let mut last = None;
        for (_, pending) in self.pending.drain(..covered) {
            match pending {
                PendingAck::Batches { last: acker, .. } => last = acker.or(last),
                PendingAck::Event(remembered) => {
                    let _ = remembered.send(());
                }
            }
        }
        if let Some(acker) = last {
            let _ = self.acks.send(acker);
        }
    }

    fn refuse(&mut self, _: DeliveryTag, _: &str) -> bool {
        // Update the flow before dropping the senders that the session waits on. Otherwise the
        // session would mistake the refusal for a shutdown.
        self.flow.send_modify(|flow| {
            flow.round += 1;
            flow.is_paused = true;
        });
        self.waiting
            .retain(|item| matches!(item, SessionItem::Failed(_)));
        self.pending.clear();
        false
    }

    fn resume(&mut self) {
        self.flow.send_modify(|flow| flow.is_paused = false);
    }

    fn leave(&mut self) {
        // The session ends when the receiver is closed. Before it closes the connection, it waits
        // for the acknowledgements.
        self.inbox.close();
        while self.inbox.try_recv().is_ok() {}
        self.waiting.clear();
        self.pending.clear();
        (self.acks, _) = mpsc::unbounded_channel();
    }
}

/// Sends acks from a separate task, so that a slow broker does not delay the counter. If an ack
/// fails, the broker redelivers.
async fn acknowledge_all(options: Arc<AmqpOptions>, mut ackers: mpsc::UnboundedReceiver<Acker>) {
    while let Some(acker) = ackers.recv().await {
        let all_before = BasicAckOptions { multiple: true };
        match tokio::time::timeout(options.confirm_timeout, acker.ack(all_before)).await {
            Ok(Ok(true)) => {}
            Ok(Ok(false)) => tracing::debug!("acknowledgement not sent: its channel is closed"),
            Ok(Err(error)) => tracing::warn!(%error, "acknowledgement failed"),
            Err(_) => tracing::warn!("acknowledgement timed out"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_returned_at_once_are_bounded() {
        assert!(fits(0, 0, BATCHES_BYTES_MAX + 1), "a batch is never split");
        assert!(fits(1, 100, 200));
        assert!(fits(1, 0, BATCHES_BYTES_MAX));
        assert!(!fits(1, 1, BATCHES_BYTES_MAX));
        assert!(!fits(BATCHES_MAX, 0, 1));
    }

    /// Returns a session's outbox and the consumer that is connected to it.
    fn connected() -> (Outbox, AmqpDeliveries) {
        let (sender, inbox) = mpsc::channel(OUTBOX_ITEMS_MAX);
        let deliveries = AmqpDeliveries {
            inbox,
            flow: watch::Sender::new(Flow::default()),
            waiting: VecDeque::new(),
            last: DeliveryTag::default(),
            delay: CommitDelay::new(1, 64),
            pending: VecDeque::new(),
            acks: mpsc::unbounded_channel().0,
            status: watch::channel(ConsumerStatus::default()).1,
        };
        (Outbox::new(sender, 64), deliveries)
    }

    /// Reports a possible loss. The returned receiver resolves once the store has committed the
    /// loss.
    async fn report(outbox: &Outbox, why: &str) -> oneshot::Receiver<()> {
        let (remembered, committed) = oneshot::channel();
        let event = Delivered::PossibleLoss { why: why.into() };
        let sent = outbox.send(SessionItem::Event { event, remembered }).await;
        sent.expect("accepted");
        committed
    }

    async fn next(deliveries: &mut AmqpDeliveries) -> (DeliveryTag, Delivered) {
        let delivery = deliveries.next().await.expect("the log goes on");
        let Delivery { tag, delivered } = delivery.expect("more to come");
        (tag, delivered)
    }

    #[tokio::test]
    async fn an_acknowledgement_covers_no_event_that_was_returned_later() {
        let (outbox, mut deliveries) = connected();
        let mut first = report(&outbox, "first").await;
        let mut second = report(&outbox, "second").await;
        let (first_tag, _) = next(&mut deliveries).await;
        let (second_tag, _) = next(&mut deliveries).await;
        deliveries.acknowledge(first_tag).await;
        assert_eq!(first.try_recv(), Ok(()));
        assert!(second.try_recv().is_err(), "its commit has not returned");
        deliveries.acknowledge(second_tag).await;
        assert_eq!(second.try_recv(), Ok(()));
    }

    #[tokio::test]
    async fn after_a_refusal_nothing_from_an_earlier_session_is_returned() {
        let (outbox, mut deliveries) = connected();
        let _refused = report(&outbox, "refused").await;
        let (tag, _) = next(&mut deliveries).await;
        let _late = report(&outbox, "sent before the session noticed").await;
        deliveries.refuse(tag, "no room");
        let mut next_session = outbox.clone();
        next_session.round += 1;
        let _again = report(&next_session, "again").await;
        let again = Delivered::PossibleLoss {
            why: "again".into(),
        };
        assert_eq!(next(&mut deliveries).await.1, again);
    }
}

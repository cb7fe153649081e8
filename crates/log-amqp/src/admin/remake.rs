//! `remake-queue`: replacing a counter's queue that is beyond repair, such as a quorum queue whose
//! members are lost with their disks.
//!
//! Invariant: nothing is deleted before the loss is marked, and the marker exists when the new
//! queue is declared. A working queue is deleted only on demand.

use std::sync::Arc;
use std::time::Duration;

use lapin::protocol::constants::REPLY_SUCCESS;
use tokio::time::Instant;

use super::operator::{OperatorError, connect};
use crate::broker::{Broker, BrokerError, Marker, timed};
use crate::identity::generation_queue;
use crate::options::AmqpOptions;
use headcount_replication::CounterName;

/// How long a queue must be unavailable before it counts as beyond repair: its members may be
/// electing a leader.
const TRY_FOR: Duration = Duration::from_secs(15);
/// The pause between two attempts.
const TRY_PAUSE: Duration = Duration::from_secs(5);

/// A fault of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueFault {
    /// The name of the queue.
    pub queue: String,
    /// The error of the broker.
    pub detail: String,
}

/// Deletes, redeclares and rebinds a counter's broken queues, losing their content. If none is
/// broken and `force` is set, replaces all of the counter's queues. The `lost` marker is declared
/// first, so the counter is incomplete until it has caught up from a complete peer. Returns whether
/// the queues were replaced.
///
/// `confirm` receives the faults, which are empty for a forced replacement, and returns whether to
/// continue. `confirm` may block.
///
/// # Errors
/// [`OperatorError::Refused`] when nothing is wrong and `force` is not set, when the cluster was
/// never bootstrapped here, or when the counter was removed. [`OperatorError::Broker`] when an
/// operation of the broker fails; if it cannot delete a queue, the text names the command that can.
pub async fn remake_queue(
    options: AmqpOptions,
    name: &CounterName,
    force: bool,
    confirm: impl FnOnce(&[QueueFault]) -> bool + Send + 'static,
) -> Result<bool, OperatorError> {
    let options = Arc::new(options);
    let (link, mut broker) = connect(&options, "remake-queue").await?;
    let refusal = why_not(&mut broker, name).await?;
    link.close().await;
    if let Some(why) = refusal {
        return Err(OperatorError::Refused(why));
    }
    let mut faults = Vec::new();
    for queue in options.queues(name) {
        if let Some(detail) = fault_of(&options, name, &queue).await? {
            faults.push(QueueFault { queue, detail });
        }
    }
    if faults.is_empty() && !force {
        return Err(OperatorError::Refused(format!(
            "nothing is wrong with the queue of counter {name}: it can be consumed. To replace it \
             anyway and lose its content, add --force"
        )));
    }
    let mut beyond_repair: Vec<String> = faults.iter().map(|fault| fault.queue.clone()).collect();
    let is_faulty = !faults.is_empty();
    if !is_faulty {
        beyond_repair = options.queues(name);
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "an operator's command, which waits for it"
    )]
    let agreed = tokio::task::spawn_blocking(move || confirm(&faults)).await;
    if !agreed.unwrap_or(false) {
        return Ok(false);
    }
    if is_faulty {
        beyond_repair = still_faulty(&options, name, beyond_repair).await?;
        if beyond_repair.is_empty() {
            return Err(OperatorError::Refused(format!(
                "the queue of counter {name} can be consumed again: nothing was replaced"
            )));
        }
    }
    let (link, mut broker) = connect(&options, "remake-queue").await?;
    let made = remake(&mut broker, name, &beyond_repair).await;
    link.close().await;
    made.map(|()| true)
}

/// Why the counter has no queue to replace; none if it has one.
async fn why_not(broker: &mut Broker, name: &CounterName) -> Result<Option<String>, BrokerError> {
    if broker.has(&Marker::Removed(name.clone())).await? {
        return Ok(Some(format!(
            "counter {name} was removed from this cluster, and its name cannot be used again"
        )));
    }
    let known = broker.knows_counter(name).await?;
    Ok((!known).then(|| format!("counter {name} never had a queue on this broker")))
}

/// The error of a queue that stays unavailable; none if the queue can be consumed.
async fn fault_of(
    options: &Arc<AmqpOptions>,
    name: &CounterName,
    queue: &str,
) -> Result<Option<String>, OperatorError> {
    let begun = Instant::now();
    loop {
        // Use a new connection each time, because a failed attempt can close the connection.
        let (link, mut broker) = connect(options, "remake-queue").await?;
        let tried = try_to_consume(&mut broker, name, queue).await;
        link.close().await;
        match tried {
            Ok(()) => return Ok(None),
            Err(error) if begun.elapsed() >= TRY_FOR => return Ok(Some(error.to_string())),
            Err(error) => {
                tracing::info!(queue, %error, "consuming the queue failed; retrying");
                tokio::time::sleep(TRY_PAUSE).await;
            }
        }
    }
}

/// Returns the queues that are still unavailable. The operator may have started their broker nodes
/// before confirming.
async fn still_faulty(
    options: &Arc<AmqpOptions>,
    name: &CounterName,
    queues: Vec<String>,
) -> Result<Vec<String>, OperatorError> {
    let mut faulty = Vec::new();
    for queue in queues {
        let (link, mut broker) = connect(options, "remake-queue").await?;
        let tried = try_to_consume(&mut broker, name, &queue).await;
        link.close().await;
        if tried.is_err() {
            faulty.push(queue);
        }
    }
    Ok(faulty)
}

/// Starts a consumer, which requires a majority of a quorum queue's members. Closing the channel
/// requeues any deliveries.
async fn try_to_consume(
    broker: &mut Broker,
    name: &CounterName,
    queue: &str,
) -> Result<(), BrokerError> {
    if queue == broker.names.generation(name) {
        // Without the lock, the counter would mistake the messages held by this consumer for lost
        // ones.
        generation_queue::lock(broker, name).await?;
    }
    let (channel, _consumer) = broker.consume(queue, "remake-queue", 1).await?;
    timed(channel.close(REPLY_SUCCESS, "OK".into())).await
}

async fn remake(
    broker: &mut Broker,
    name: &CounterName,
    queues: &[String],
) -> Result<(), OperatorError> {
    let lost = Marker::Lost(name.clone());
    broker.lock().await?;
    if let Some(why) = why_not(broker, name).await? {
        // The counter was removed after the first check. Closing the connection releases the lock.
        return Err(OperatorError::Refused(why));
    }
    broker.mark(&lost).await?;
    for queue in queues {
        if let Err(error) = broker.delete_queue(queue).await {
            let advice = manual_delete_advice(&broker.options, queue);
            return Err(OperatorError::Broker(format!("{error}\n{advice}")));
        }
    }
    // Declare the marker again: the counter may have handled the first one while the old queue
    // still existed.
    broker.mark(&lost).await?;
    // The generation queue is not declared here: the counter creates it when it finds it missing.
    broker.declare_queue(name).await?;
    broker.unlock().await?;
    Ok(())
}

/// Returns instructions for deleting a queue with `rabbitmqctl`, which has no timeout, after
/// deleting it over AMQP has failed.
fn manual_delete_advice(options: &AmqpOptions, queue: &str) -> String {
    let vhost = options.vhost();
    format!(
        "The loss is marked for the counter, but the broker did not delete the queue. On a running \
         node of RabbitMQ, run: rabbitmqctl delete_queue --vhost '{vhost}' {queue}. Then run this \
         command again"
    )
}

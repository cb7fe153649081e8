//! Operations that only an operator starts: removing a counter, and skipping a batch that does not
//! decode.
//!
//! Invariant: each operation checks first, and destroys nothing that is still needed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use lapin::message::Delivery;
use lapin::options::BasicAckOptions;
use lapin::{Channel, Consumer};
use thiserror::Error;

use crate::broker::{Broker, BrokerError, Dialer, Link, Marker, timed};
use crate::discovery::presence::{LISTEN_INTERVALS, Presence};
use crate::identity::cluster_probe::{self, ProbeResult};
use crate::options::AmqpOptions;
use crate::peers::{Nodes, Role};
use headcount_log::wire;
use headcount_replication::CounterName;

/// The error text for a broker that does not carry the cluster.
const NOT_FOUNDED: &str = "no cluster was bootstrapped on this virtual host; check that it is the \
                           right one. A coordinator declares the first queues when it starts";

/// The error text for using a partitioned cluster's prefix instead of one partition's prefix.
const DIVIDED: &str = "this cluster has several partitions: use the prefix of one, such as \
                       --prefix headcount.p3of8 for the counter c1-p3";

/// How long to wait for a delivery before the queue counts as empty.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum number of deliveries to scan. Requeued deliveries come first, but in any order.
const HELD_MIN: u16 = 128;

/// Why an operator's command did nothing.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OperatorError {
    /// The broker cannot be reached, or an operation failed.
    #[error("broker operation failed: {0}")]
    Broker(String),
    /// The operation would be unsafe.
    #[error("{0}")]
    Refused(String),
}

impl From<BrokerError> for OperatorError {
    fn from(error: BrokerError) -> Self {
        Self::Broker(error.to_string())
    }
}

/// Connects to a host that carries the cluster, with at most one attempt for each host. Operations
/// on a broker node that lost its disk, and has not joined the others again, would have no effect.
pub(super) async fn connect(
    options: &Arc<AmqpOptions>,
    purpose: &str,
) -> Result<(Link, Broker), OperatorError> {
    let mut dialer = Dialer::new(Arc::clone(options), purpose);
    let mut imported = None;
    let mut last = OperatorError::Broker("no broker address is configured".to_owned());
    for _ in 0..options.urls.len() {
        let link = match dialer.dial_once().await {
            Ok(link) => link,
            Err((url, error)) => {
                last = OperatorError::Broker(format!("{url}: {error}"));
                continue;
            }
        };
        let mut broker = Broker::new(Arc::clone(options), &link);
        match cluster_probe::probe(&mut broker).await {
            Ok(ProbeResult::Cluster) => return Ok((link, broker)),
            Ok(ProbeResult::Markers) => imported = imported.or(Some((link, broker))),
            Ok(ProbeResult::Nothing) => {
                let is_divided = broker.has(&Marker::Partitions).await.unwrap_or(false);
                let why = if is_divided { DIVIDED } else { NOT_FOUNDED };
                last = OperatorError::Refused(why.to_owned());
            }
            Err(error) => last = error.into(),
        }
    }
    imported.ok_or(last)
}

/// Ready messages in each counter's queues; none if a queue is missing.
///
/// # Errors
/// When the broker cannot be reached.
pub async fn depths(
    options: AmqpOptions,
    counters: &[CounterName],
) -> Result<Vec<(CounterName, Option<u64>)>, OperatorError> {
    let (link, mut broker) = connect(&Arc::new(options), "depths").await?;
    let mut depths = Vec::with_capacity(counters.len());
    for counter in counters {
        depths.push((counter.clone(), broker.depth(counter).await?));
    }
    link.close().await;
    Ok(depths)
}

/// Callback that can veto an operation, given the announced nodes, by returning a reason.
type WhyNot<'a> = dyn Fn(&Nodes) -> Option<String> + Sync + 'a;

/// Removes a dead counter permanently: deletes its queues, which would otherwise grow, and marks
/// its name as removed. Returns the number of messages in its queues; `None` if the broker never
/// knew the counter.
///
/// # Errors
/// [`OperatorError::Refused`] while the counter runs, while the settings of a node name it, while
/// no other counter has renewed its generation, and while `why_not` gives a reason.
pub async fn remove_counter(
    options: AmqpOptions,
    name: &CounterName,
    why_not: &WhyNot<'_>,
) -> Result<Option<u64>, OperatorError> {
    let options = Arc::new(options);
    let presence = Presence::listen_only(Arc::clone(&options));
    let (link, mut broker) = connect(&options, "remove-counter").await?;
    let why_not = |nodes: &Nodes| why_needed(nodes, name).or_else(|| why_not(nodes));
    let removed = remove(&options, &mut broker, &presence, &why_not, name).await;
    link.close().await;
    removed
}

async fn remove(
    options: &AmqpOptions,
    broker: &mut Broker,
    presence: &Presence,
    why_not: &WhyNot<'_>,
    name: &CounterName,
) -> Result<Option<u64>, OperatorError> {
    presence.listening().await;
    tokio::time::sleep(options.presence_interval * LISTEN_INTERVALS).await;
    if let Some(end) = options.supervisor.unasked() {
        // Without a listener, silence proves nothing.
        return Err(OperatorError::Broker(end.to_string()));
    }
    // Lock before the checks, which could go stale during the wait. The lock also keeps a
    // coordinator that has already checked the queue from redeclaring it. On an early return,
    // closing the connection releases the lock.
    broker.lock().await?;
    if let Some(why) = why_not(&presence.nodes().borrow()) {
        return Err(OperatorError::Refused(why));
    }
    // Check for consumers too: during a memory or disk alarm, a running counter cannot announce
    // itself.
    check_stopped(broker, &broker.names.queue(name), name).await?;
    let is_known = broker.knows_counter(name).await?;
    if has_last_generation(broker, name).await? {
        return Err(OperatorError::Refused(format!(
            "no other counter has renewed its generation yet. Without the one of {name}, a broker \
             node that lost its disk could not be told from the others. Wait until another counter \
             has run for a minute, then run the command again"
        )));
    }
    // Before the queues are deleted: coordinators look for the marker when a queue is missing.
    broker.mark(&Marker::Removed(name.clone())).await?;
    let messages = broker.delete_queues(name).await?;
    broker.unlock().await?;
    Ok(is_known.then_some(messages))
}

/// Whether `name` is the only known counter with a message in its generation queue. Such a message
/// is needed to identify the broker nodes that carry the cluster.
async fn has_last_generation(broker: &mut Broker, name: &CounterName) -> Result<bool, BrokerError> {
    let known = broker.options.witnesses.all();
    let others: Vec<_> = known.iter().filter(|other| *other != name).collect();
    let own = broker.names.generation(name);
    if others.is_empty() || broker.messages(&own).await?.unwrap_or(0) == 0 {
        return Ok(false);
    }
    for other in others {
        let queue = broker.names.generation(other);
        if broker.messages(&queue).await?.unwrap_or(0) > 0 {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Refuses an operation on a queue that its counter consumes.
async fn check_stopped(
    broker: &mut Broker,
    queue: &str,
    name: &CounterName,
) -> Result<(), OperatorError> {
    match broker.consumers(queue).await? {
        0 => Ok(()),
        _ => Err(OperatorError::Refused(format!(
            "counter {name} is running: stop it first"
        ))),
    }
}

/// Why a counter can't be removed; none if it can.
fn why_needed(nodes: &Nodes, name: &CounterName) -> Option<String> {
    for (node, peer) in nodes {
        let announcement = &peer.announcement;
        if announcement.role == Role::Counter && announcement.name == name.as_str() {
            return Some(format!(
                "counter {name} is running ({}): stop it first",
                announcement.url
            ));
        }
        if announcement
            .named
            .iter()
            .any(|named| named == name.as_str())
        {
            return Some(format!(
                "the settings of {} ({node}) name counter {name}: remove it from them first, and \
                 restart that node unless it follows a file",
                announcement.name
            ));
        }
    }
    None
}

/// A delivery that does not decode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poison {
    /// The name of the queue.
    pub queue: String,
    /// Why the delivery does not decode.
    pub detail: String,
    /// The size of the delivery in bytes.
    pub bytes: usize,
}

/// The result of [`skip_poison`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SkipOutcome {
    /// Every delivery that the counter may have held decodes: nothing was changed.
    NothingToSkip,
    /// The delivery was left in its queue.
    Left(Poison),
    /// The delivery was removed.
    Skipped(Poison),
}

/// Searches the head of a stopped counter's queues for a delivery that does not decode, and
/// acknowledges it if `confirm` returns true. `confirm` may block. Before returning true, `confirm`
/// must durably mark the counter's store as incomplete, because the delivery's content is lost to
/// the counter.
///
/// # Errors
/// [`OperatorError::Refused`] while the counter runs, and for an intact batch of a later release.
pub async fn skip_poison(
    options: AmqpOptions,
    name: &CounterName,
    confirm: impl FnOnce(&Poison) -> bool + Send + 'static,
) -> Result<SkipOutcome, OperatorError> {
    let options = Arc::new(options);
    let (link, mut broker) = connect(&options, "skip-poison").await?;
    let outcome = match first_poison(&mut broker, name).await {
        Ok(Some(held)) => skip(held, confirm).await,
        Ok(None) => Ok(SkipOutcome::NothingToSkip),
        Err(error) => Err(error),
    };
    // Closing the connection requeues the unacknowledged deliveries.
    link.close().await;
    outcome
}

/// A delivery that does not decode. It stays in the queue until it is acknowledged.
struct HeldPoison {
    poison: Poison,
    delivery: Delivery,
    /// Kept alive, because dropping them would requeue the delivery before it can be acknowledged.
    _consuming: (Channel, Consumer),
}

/// Finds the first undecodable delivery among the messages that the counter may have prefetched.
async fn first_poison(
    broker: &mut Broker,
    name: &CounterName,
) -> Result<Option<HeldPoison>, OperatorError> {
    let queue = broker.names.queue(name);
    check_stopped(broker, &queue, name).await?;
    let held_max = broker.options.prefetch.saturating_mul(2).max(HELD_MIN);
    let tag = format!("skip-poison-{name}");
    let (channel, mut consumer) = broker.consume(&queue, &tag, held_max).await?;
    for _ in 0..held_max {
        let delivery = match tokio::time::timeout(DELIVERY_TIMEOUT, consumer.next()).await {
            Err(_) | Ok(None) => break,
            Ok(Some(Err(error))) => return Err(BrokerError::from(error).into()),
            Ok(Some(Ok(delivery))) => delivery,
        };
        if wire::is_of_later_release(&delivery.data) {
            return Err(OperatorError::Refused(format!(
                "the batch in {queue} is intact, and a later release wrote it: upgrade this \
                 counter. Nothing was skipped"
            )));
        }
        if let Err(error) = wire::decode(&delivery.data) {
            let poison = Poison {
                queue,
                detail: error.to_string(),
                bytes: delivery.data.len(),
            };
            return Ok(Some(HeldPoison {
                poison,
                delivery,
                _consuming: (channel, consumer),
            }));
        }
    }
    Ok(None)
}

async fn skip(
    held: HeldPoison,
    confirm: impl FnOnce(&Poison) -> bool + Send + 'static,
) -> Result<SkipOutcome, OperatorError> {
    let asked = held.poison.clone();
    #[expect(
        clippy::disallowed_methods,
        reason = "an operator's command, which waits for it"
    )]
    let agreed = tokio::task::spawn_blocking(move || confirm(&asked)).await;
    if !agreed.unwrap_or(false) {
        return Ok(SkipOutcome::Left(held.poison));
    }
    if timed(held.delivery.acker.ack(BasicAckOptions::default())).await? {
        Ok(SkipOutcome::Skipped(held.poison))
    } else {
        Err(OperatorError::Broker(
            "the connection was lost before the acknowledgement; run the command again".to_owned(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::peers::{Announcement, HeardNode};

    fn node(role: Role, name: &str, named: &[&str]) -> HeardNode {
        HeardNode {
            announcement: Announcement {
                role,
                name: name.to_owned(),
                named: named.iter().map(ToString::to_string).collect(),
                ..Announcement::default()
            }
            .into(),
            seen_at: Instant::now(),
        }
    }

    #[test]
    fn a_counter_that_runs_or_is_named_is_not_removed() {
        let name = CounterName::new("c2").expect("valid");
        let mut nodes = Nodes::default();
        nodes.insert("1".to_owned(), node(Role::Counter, "c1", &[]));
        nodes.insert("2".to_owned(), node(Role::Coordinator, "c2", &["c1"]));
        assert_eq!(why_needed(&nodes, &name), None);
        nodes.insert("3".to_owned(), node(Role::Coordinator, "k", &["c1", "c2"]));
        assert!(why_needed(&nodes, &name).is_some_and(|why| why.contains("settings of k")));
        nodes.remove("3");
        nodes.insert("4".to_owned(), node(Role::Counter, "c2", &[]));
        assert!(why_needed(&nodes, &name).is_some_and(|why| why.contains("stop it first")));
    }
}

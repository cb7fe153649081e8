//! Finds out which nodes of a multi-node broker *carry* the cluster, that is, hold its markers,
//! queues and messages. A broker node that lost its disk and has not rejoined the others is
//! *isolated*: it is empty, or has only imported definitions.
//!
//! Invariant: a broker node that does not carry the cluster is not used to bootstrap, publish or
//! wait while another node carries it. Nor is it used to bootstrap or publish while another address
//! is unreachable.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::generation_queue;
use crate::broker::connection::connect;
use crate::broker::{Broker, BrokerError, Marker};
use crate::options::{AmqpOptions, AmqpUrl};
use headcount_replication::CounterName;

/// How long a counter waits before it checks again whether the cluster is bootstrapped.
const FOUNDED_INTERVAL: Duration = Duration::from_millis(500);
/// The wait grows by one [`FOUNDED_INTERVAL`] per this many partitions, because every replica
/// polls.
const PARTITIONS_PER_INTERVAL: u16 = 12;
/// How many times [`wait_for_bootstrap`] polls the `founded` marker before it returns.
const MARKER_CHECKS: usize = 8;
/// How often the other addresses are checked while this one does not carry the cluster.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How often generation queues are checked before they count as empty: a counter that reads its own
/// queue holds the messages for a moment.
const CHECKS: usize = 3;
/// The pause between two of these checks.
const CHECK_PAUSE: Duration = Duration::from_millis(500);

/// How much of the cluster's state a broker node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The node carries the cluster, as far as can be determined.
    Cluster,
    /// The node has markers and queues, but lacks the messages that generation queues always hold.
    /// Its objects therefore come from imported definitions.
    Markers,
    /// No cluster was bootstrapped there.
    Nothing,
}

/// How to treat another broker address that does not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnSilence {
    /// Fail until the address responds, because its node may carry the cluster.
    Refuse,
    /// Continue, because the caller's operation is harmless on an isolated node.
    Ignore,
}

/// The result of probing one address.
#[derive(Debug)]
enum AddressCheck {
    Answered(ProbeResult),
    Silent(BrokerError),
}

/// Probes the connected broker node and, if it does not carry the cluster, the other addresses.
///
/// # Errors
/// If another node carries the cluster, or is unreachable and `on_silence` is `Refuse`. The rest of
/// the cluster might then never see changes made on the connected node.
pub(crate) async fn check(
    broker: &mut Broker,
    on_silence: OnSilence,
) -> Result<ProbeResult, BrokerError> {
    let here = probe(broker).await?;
    if here == ProbeResult::Cluster || broker.options.urls.len() < 2 {
        return Ok(here);
    }
    let options = Arc::clone(&broker.options);
    let seen = probe_others(&options, broker.address).await;
    if let Some(why) = refusal(&seen, on_silence) {
        // The cluster may have been bootstrapped since the first probe.
        return match probe(broker).await? {
            ProbeResult::Cluster => Ok(ProbeResult::Cluster),
            ProbeResult::Markers | ProbeResult::Nothing => Err(BrokerError::Undone(why)),
        };
    }
    match first_if_other(broker) {
        // Two nodes that imported definitions, and have not joined each other, look alike.
        Some(first) if here == ProbeResult::Markers && on_silence == OnSilence::Refuse => {
            Err(BrokerError::Undone(format!(
                "no node of the broker has the messages of the cluster; until a counter has \
                 renewed its generation, only {first} is used. Trying the next address"
            )))
        }
        _ => Ok(here),
    }
}

/// Runs [`check`] with [`OnSilence::Refuse`], unless the broker has only one address.
///
/// # Errors
/// The same as [`check`].
pub(crate) async fn refuse_isolated(broker: &mut Broker) -> Result<(), BrokerError> {
    if broker.options.urls.len() >= 2 {
        check(broker, OnSilence::Refuse).await?;
    }
    Ok(())
}

/// Checks that the connected node may be used for a bootstrap, and returns whether the cluster is
/// already bootstrapped. Only the first address, sorted by host, port and virtual host, may be
/// bootstrapped. Otherwise two broker nodes that have not joined each other could both be.
///
/// # Errors
/// If [`check`] with [`OnSilence::Refuse`] fails, or a bootstrap is needed at another address.
pub(crate) async fn check_founding(broker: &mut Broker) -> Result<bool, BrokerError> {
    if check(broker, OnSilence::Refuse).await? != ProbeResult::Nothing {
        return Ok(true);
    }
    match first_if_other(broker) {
        Some(first) => Err(BrokerError::Undone(format!(
            "the cluster is not bootstrapped yet, and must be bootstrapped at {first}; trying the \
             next address"
        ))),
        None => Ok(false),
    }
}

/// Returns the first address, sorted by host, port and virtual host, unless `broker` is connected
/// to that address.
fn first_if_other(broker: &Broker) -> Option<&AmqpUrl> {
    let urls = &broker.options.urls;
    let own = urls.get(broker.address)?;
    let first = urls.iter().min_by_key(|url| url.place())?;
    Some(first).filter(|first| first.place() != own.place())
}

/// Waits before a counter checks again whether the cluster is bootstrapped.
///
/// # Errors
/// If the broker has several addresses, so that the caller reconnects: the cluster may be
/// bootstrapped at the next address.
pub(crate) async fn wait_or_move_on(options: &AmqpOptions) -> Result<(), BrokerError> {
    let partitions = options.partitions_of_cluster();
    let intervals = partitions.div_ceil(PARTITIONS_PER_INTERVAL);
    tokio::time::sleep(FOUNDED_INTERVAL * u32::from(intervals)).await;
    match options.urls.len() {
        0 | 1 => Ok(()),
        _ => Err(BrokerError::Undone(
            "this broker node does not know the cluster; a coordinator must bootstrap it. Trying \
             the next address"
                .to_owned(),
        )),
    }
}

/// Waits before a counter repeats its startup checks.
///
/// Each lookup of an absent marker costs a channel and a line in the broker's log, so full checks
/// by the replicas of many partitions would slow the bootstrap down. Replicas therefore poll only
/// the `founded` marker. The polling is bounded: with a wrong number of partitions the marker never
/// appears, and only the full checks detect that mistake.
///
/// # Errors
/// Like [`wait_or_move_on`], or if the broker fails.
pub(crate) async fn wait_for_bootstrap(broker: &mut Broker) -> Result<(), BrokerError> {
    for _ in 0..MARKER_CHECKS {
        wait_or_move_on(&broker.options).await?;
        if broker.options.layout.is_none() || broker.has(&Marker::Founded).await? {
            break;
        }
    }
    Ok(())
}

/// Resolves once the connected broker node turns out to be isolated: another address carries the
/// cluster and this one does not. `here` is the result of an earlier [`check`].
pub(crate) async fn wait_until_isolated(mut broker: Broker, mut here: ProbeResult) {
    let options = Arc::clone(&broker.options);
    while options.urls.len() >= 2 && here != ProbeResult::Cluster {
        tokio::time::sleep(PROBE_INTERVAL).await;
        match probe(&mut broker).await {
            Ok(seen) => here = seen,
            // Handling a lost connection is left to the connection's owner.
            Err(error) => {
                tracing::debug!(%error, "checking whether the node carries the cluster failed");
                continue;
            }
        }
        if here != ProbeResult::Cluster {
            let seen = probe_others(&options, broker.address).await;
            // The cluster may have been bootstrapped since the first probe.
            if refusal(&seen, OnSilence::Ignore).is_some()
                && probe(&mut broker)
                    .await
                    .is_ok_and(|here| here != ProbeResult::Cluster)
            {
                return;
            }
        }
    }
    std::future::pending().await
}

/// Probes the connected broker node. With a single address, only checks the `founded` marker.
pub(crate) async fn probe(broker: &mut Broker) -> Result<ProbeResult, BrokerError> {
    if !broker.has(&Marker::Founded).await? {
        return Ok(ProbeResult::Nothing);
    }
    let options = Arc::clone(&broker.options);
    if options.urls.len() < 2 {
        return Ok(ProbeResult::Cluster);
    }
    let mut empty = Vec::new();
    for attempt in 1..=CHECKS {
        empty.clear();
        for counter in &options.witnesses.all() {
            let queue = broker.names.generation(counter);
            match broker.messages(&queue).await {
                Ok(Some(0)) => empty.push(counter.clone()),
                Ok(None) => {}
                Ok(Some(_)) => return Ok(ProbeResult::Cluster),
                Err(_) => return probe_unclear_queues(broker).await,
            }
        }
        if empty.is_empty() {
            // No known counter has a generation queue. Either a release without generations
            // bootstrapped the cluster, which is then unsealed, or the imported definitions predate
            // all known counters.
            return Ok(if broker.has(&Marker::Sealed).await? {
                ProbeResult::Markers
            } else {
                ProbeResult::Cluster
            });
        }
        if attempt < CHECKS {
            tokio::time::sleep(CHECK_PAUSE).await;
        }
    }
    for counter in &empty {
        if !is_surely_empty(&options, broker.address, counter).await? {
            return probe_unclear_queues(broker).await;
        }
    }
    Ok(ProbeResult::Markers)
}

/// Whether the connected broker node has the generation queue of any known counter. Without such a
/// queue, an unsealed cluster looks the same on every broker node.
pub(crate) async fn has_witness(broker: &mut Broker) -> bool {
    for counter in &broker.options.witnesses.all() {
        let queue = broker.names.generation(counter);
        // An error counts as an existing queue. A lost connection also fails the next operation.
        if !matches!(broker.messages(&queue).await, Ok(None)) {
            return true;
        }
    }
    false
}

/// Classifies a broker node whose generation queue exists but is currently unreadable. A freshly
/// imported queue would be readable, so the node carries the cluster.
///
/// # Errors
/// If the connection was lost. The queue may then be unreadable only because the node is
/// restarting, and the node may come back with different state.
async fn probe_unclear_queues(broker: &mut Broker) -> Result<ProbeResult, BrokerError> {
    Ok(if broker.has(&Marker::Founded).await? {
        ProbeResult::Cluster
    } else {
        ProbeResult::Nothing
    })
}

/// Confirms that a generation queue is empty by trying to fetch a message. RabbitMQ also reports
/// zero messages for a queue that has lost its quorum, but does not answer a fetch from it. Uses a
/// separate connection, because the fetch can break the connection.
async fn is_surely_empty(
    options: &Arc<AmqpOptions>,
    address: usize,
    counter: &CounterName,
) -> Result<bool, BrokerError> {
    let Some(url) = options.urls.get(address) else {
        return Ok(false);
    };
    let link = connect(options, url, address, "looking into a queue").await?;
    let mut reader = Broker::new(Arc::clone(options), &link);
    let looking = generation_queue::signal_inspection(&mut reader, counter).await;
    let taken = match &looking {
        Ok(_) => generation_queue::take_one(&reader, counter).await,
        Err(_) => Ok(false),
    };
    // Closing the connection requeues any fetched message.
    link.close().await;
    looking?;
    match taken {
        Ok(is_there) => Ok(!is_there),
        // Only an AMQP error or a timeout says something about the queue itself.
        Err(error) if error.refusal().is_some() || error.is_timeout() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Checks all addresses except `own` concurrently, until one of them proves to carry the cluster.
async fn probe_others(options: &Arc<AmqpOptions>, own: usize) -> Vec<(&AmqpUrl, AddressCheck)> {
    let others = options.urls.iter().enumerate();
    let others = others.filter(|(address, _)| *address != own);
    let mut probes: FuturesUnordered<_> = others
        .map(async |(address, url)| (url, probe_address(options, address, url).await))
        .collect();
    let mut seen = Vec::with_capacity(options.urls.len());
    while let Some((url, one)) = probes.next().await {
        let carries = matches!(one, AddressCheck::Answered(ProbeResult::Cluster));
        seen.push((url, one));
        if carries {
            break;
        }
    }
    seen
}

async fn probe_address(options: &Arc<AmqpOptions>, address: usize, url: &AmqpUrl) -> AddressCheck {
    let probed = async {
        let link = connect(options, url, address, "looking for the cluster").await?;
        let seen = probe(&mut Broker::new(Arc::clone(options), &link)).await;
        link.close().await;
        seen
    };
    match probed.await {
        Ok(probe) => AddressCheck::Answered(probe),
        Err(error) => AddressCheck::Silent(error),
    }
}

/// Returns why the connected node must not be used, given the probes of the other addresses.
fn refusal(seen: &[(impl Display, AddressCheck)], on_silence: OnSilence) -> Option<String> {
    for (url, seen) in seen {
        if matches!(seen, AddressCheck::Answered(ProbeResult::Cluster)) {
            return Some(format!(
                "this broker node does not carry the cluster, but the node at {url} does; this \
                 node may have lost its disk, or not have joined the others yet. Trying the next \
                 address"
            ));
        }
    }
    if on_silence == OnSilence::Ignore {
        return None;
    }
    seen.iter().find_map(|(url, seen)| match seen {
        AddressCheck::Silent(error) => Some(format!(
            "this broker node does not carry the cluster, and the node at {url} does not respond \
             ({error}). Nothing is bootstrapped or published here until that node responds or is \
             removed from --amqp-url"
        )),
        AddressCheck::Answered(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_done_where_the_cluster_is_not_while_it_may_be_elsewhere() {
        let on_silence = || {
            (
                "three",
                AddressCheck::Silent(BrokerError::Undone("refused".to_owned())),
            )
        };
        let probe = |probe| ("two", AddressCheck::Answered(probe));
        for unfounded in [ProbeResult::Nothing, ProbeResult::Markers] {
            assert_eq!(refusal(&[probe(unfounded)], OnSilence::Refuse), None);
            let why =
                refusal(&[probe(unfounded), on_silence()], OnSilence::Refuse).expect("silent");
            assert!(why.contains("refused") && why.contains("at three"), "{why}");
            assert_eq!(
                refusal(&[probe(unfounded), on_silence()], OnSilence::Ignore),
                None
            );
        }
        for matters in [OnSilence::Refuse, OnSilence::Ignore] {
            let why =
                refusal(&[on_silence(), probe(ProbeResult::Cluster)], matters).expect("elsewhere");
            assert!(why.contains("at two does"), "{why}");
        }
    }
}

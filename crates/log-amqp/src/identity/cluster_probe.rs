//! Finding the cluster on a broker with several addresses. A broker node that lost its disk and has
//! not joined the others again knows nothing of the cluster, or only imported definitions.
//!
//! Invariant: behind an address of a node that does not carry the cluster, nothing is bootstrapped,
//! published or waited for while another node carries it; and nothing is bootstrapped or published
//! there while another address is silent.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::generation_queue;
use crate::broker::connection::connect;
use crate::broker::{Broker, BrokerError, Marker};
use crate::options::{AmqpOptions, AmqpUrl};
use headcount_model::CounterName;

/// How long a counter waits before it checks again whether the cluster is bootstrapped.
const FOUNDED_INTERVAL: Duration = Duration::from_millis(500);
/// Each so many partitions add one such interval, since each of their replicas checks.
const PARTITIONS_OF_AN_INTERVAL: u16 = 12;
/// Number of checks of the bootstrap's marker alone; see [`wait_for_bootstrap`].
const MARKER_CHECKS: usize = 8;
/// How often the other addresses are checked while this one does not carry the cluster.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How often generation queues are checked before they count as empty: a counter that reads its own
/// queue holds the messages for a moment.
const CHECKS: usize = 3;
/// The pause between two of these checks.
const CHECK_PAUSE: Duration = Duration::from_millis(500);

/// What a node of the broker knows of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// It carries the cluster, as far as can be determined.
    Cluster,
    /// It has markers and queues, but none of the messages that stay in generation queues for the
    /// lifetime of the cluster: they were imported with definitions.
    Markers,
    /// No cluster was bootstrapped there.
    Nothing,
}

/// What to do about a silent address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnSilence {
    /// Its node may carry the cluster: nothing is done here until it responds.
    Refuse,
    /// Nothing, because what is done here does no harm.
    Ignore,
}

/// What a check of an address found.
#[derive(Debug)]
enum AddressCheck {
    Answered(ProbeResult),
    Silent(BrokerError),
}

/// Checks what the node of `broker` knows and, if it does not carry the cluster, what the nodes at
/// the other addresses know.
///
/// # Errors
/// When another node carries the cluster, or is silent and that matters: then nobody would see what
/// is done here.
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

/// Like [`check`] where a silent address matters. With one address nothing is asked.
///
/// # Errors
/// Those of `check`.
pub(crate) async fn refuse_isolated(broker: &mut Broker) -> Result<(), BrokerError> {
    if broker.options.urls.len() >= 2 {
        check(broker, OnSilence::Refuse).await?;
    }
    Ok(())
}

/// Like [`check`], before the bootstrap; returns whether the cluster is bootstrapped already. With
/// several addresses, the bootstrap is done at the first one in the order of host, port and virtual
/// host. Otherwise two nodes that have not joined each other could both be bootstrapped.
///
/// # Errors
/// Like [`check`] where a silent address matters, and at any address but the first.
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

/// The first address in the order of host, port and virtual host, if that is not the one of
/// `broker`.
fn first_if_other(broker: &Broker) -> Option<&AmqpUrl> {
    let urls = &broker.options.urls;
    let own = urls.get(broker.address)?;
    let first = urls.iter().min_by_key(|url| url.place())?;
    Some(first).filter(|first| first.place() != own.place())
}

/// Waits before a counter checks again whether the cluster is bootstrapped.
///
/// # Errors
/// When the broker has more addresses, because the cluster may be bootstrapped at the next one.
pub(crate) async fn wait_or_move_on(options: &AmqpOptions) -> Result<(), BrokerError> {
    let partitions = options.partitions_of_cluster();
    let intervals = partitions.div_ceil(PARTITIONS_OF_AN_INTERVAL);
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

/// Waits before a counter reads all facts again that it needs to start. Each absent marker costs a
/// channel and a line in the broker's log, so the replicas of many partitions would delay the
/// bootstrap that they wait for. They look at its marker alone, but not for ever: with a wrong
/// number of partitions it never comes, and only the other facts tell so.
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

/// Waits until another address proves to carry the cluster while the address of `broker` does not.
/// Then a node that listens or publishes here is isolated. `here` is the result of a [`check`].
pub(crate) async fn found_elsewhere(mut broker: Broker, mut here: ProbeResult) {
    let options = Arc::clone(&broker.options);
    while options.urls.len() >= 2 && here != ProbeResult::Cluster {
        tokio::time::sleep(PROBE_INTERVAL).await;
        match probe(&mut broker).await {
            Ok(seen) => here = seen,
            // The user of the connection notices if it is lost.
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

/// What the node of `broker` knows. If the broker has one address, only the marker is checked.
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
            // A release without generations bootstrapped the cluster, which is not sealed then, or
            // the definitions are older than all known counters.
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

/// Whether the node of `broker` has the generation queue of a known counter. Without one, a cluster
/// that is not sealed looks the same at every node.
pub(crate) async fn has_witness(broker: &mut Broker) -> bool {
    for counter in &broker.options.witnesses.all() {
        let queue = broker.names.generation(counter);
        // A queue that fails exists. If the connection fails, so does the next operation.
        if !matches!(broker.messages(&queue).await, Ok(None)) {
            return true;
        }
    }
    false
}

/// What a node knows that has a queue but cannot tell what it holds for now: such a queue was not
/// just imported, so the node carries the cluster.
///
/// # Errors
/// When the connection was lost: then the queue may be unclear only because its node restarts, and
/// that node may know something else afterwards.
async fn probe_unclear_queues(broker: &mut Broker) -> Result<ProbeResult, BrokerError> {
    Ok(if broker.has(&Marker::Founded).await? {
        ProbeResult::Cluster
    } else {
        ProbeResult::Nothing
    })
}

/// Whether a generation queue that reports no messages also delivers none. For a queue that has
/// lost the majority of its members, RabbitMQ reports no messages, but does not respond when one is
/// requested. The request has its own connection, because it can end the connection.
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
    // A message that was taken returns to the queue with the end of the connection.
    link.close().await;
    looking?;
    match taken {
        Ok(is_there) => Ok(!is_there),
        // Only the broker's word, or its silence, is about the queue.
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

/// Why nothing may be done at this address; none if it may.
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

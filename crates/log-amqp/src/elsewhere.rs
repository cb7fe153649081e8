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

use super::broker_error::BrokerError;
use super::connection::{Link, connect};
use super::names::Marker;
use super::topology::Broker;
use super::{AmqpOptions, AmqpUrl, generation_queue};
use headcount_model::CounterName;

/// How long a counter waits before it checks again whether the cluster is bootstrapped.
const FOUNDED_INTERVAL: Duration = Duration::from_millis(500);
/// Each so many partitions add one such interval, since each of their replicas checks.
const PARTITIONS_OF_AN_INTERVAL: u16 = 12;
/// Number of checks of the bootstrap's marker alone; see [`wait_for_bootstrap`].
const MARKER_LOOKS: usize = 8;
/// How often the other addresses are checked while this one does not carry the cluster.
const ELSEWHERE_INTERVAL: Duration = Duration::from_secs(2);
/// How often generation queues are checked before they count as empty: a counter that reads its own
/// queue holds the messages for a moment.
const LOOKS: usize = 3;
/// The pause between two of these checks.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// What a node of the broker knows of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Knows {
    /// It carries the cluster, as far as can be determined.
    Cluster,
    /// It has markers and queues, but none of the messages that stay in generation queues for the
    /// lifetime of the cluster: they were imported with definitions.
    Markers,
    /// No cluster was bootstrapped there.
    Nothing,
}

/// What a silent address means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Silent {
    /// Its node may carry the cluster: nothing is done here until it responds.
    MayKnow,
    /// Nothing, because what is done here does no harm.
    Passes,
}

/// What a check of an address found.
#[derive(Debug)]
enum AddressCheck {
    Knows(Knows),
    Silent(BrokerError),
}

/// Checks what the node of `broker` knows and, if it does not carry the cluster, what the nodes at
/// the other addresses know.
///
/// # Errors
/// When another node carries the cluster, or is silent and that matters: then nobody would see what
/// is done here.
pub(super) async fn check(broker: &mut Broker, silent: Silent) -> Result<Knows, BrokerError> {
    let here = knows(broker).await?;
    if here == Knows::Cluster || broker.options.urls.len() < 2 {
        return Ok(here);
    }
    let options = Arc::clone(&broker.options);
    let seen = look_around(&options, broker.address).await;
    if let Some(why) = refusal(&seen, silent) {
        // The cluster may have been bootstrapped since the first look.
        return match knows(broker).await? {
            Knows::Cluster => Ok(Knows::Cluster),
            Knows::Markers | Knows::Nothing => Err(BrokerError::Undone(why)),
        };
    }
    match first_if_other(broker) {
        // Two nodes that imported definitions, and have not joined each other, look alike.
        Some(first) if here == Knows::Markers && silent == Silent::MayKnow => {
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
pub(super) async fn refuse_isolated(broker: &mut Broker) -> Result<(), BrokerError> {
    if broker.options.urls.len() >= 2 {
        check(broker, Silent::MayKnow).await?;
    }
    Ok(())
}

/// Like [`check`], before the bootstrap; returns whether the cluster is bootstrapped already. With
/// several addresses, the bootstrap is done at the first one in the order of host, port and virtual
/// host. Otherwise two nodes that have not joined each other could both be bootstrapped.
///
/// # Errors
/// Like [`check`] where a silent address matters, and at any address but the first.
pub(super) async fn check_founding(broker: &mut Broker) -> Result<bool, BrokerError> {
    if check(broker, Silent::MayKnow).await? != Knows::Nothing {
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
pub(super) async fn wait_or_move_on(options: &AmqpOptions) -> Result<(), BrokerError> {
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
pub(super) async fn wait_for_bootstrap(broker: &mut Broker) -> Result<(), BrokerError> {
    for _ in 0..MARKER_LOOKS {
        wait_or_move_on(&broker.options).await?;
        if broker.options.layout.is_none() || broker.has(&Marker::Founded).await? {
            break;
        }
    }
    Ok(())
}

/// Waits until another address proves to carry the cluster while the address of `broker` does not.
/// Then a node that listens or publishes here is isolated. `here` is the result of a [`check`].
pub(super) async fn turns_up(mut broker: Broker, mut here: Knows) {
    let options = Arc::clone(&broker.options);
    while options.urls.len() >= 2 && here != Knows::Cluster {
        tokio::time::sleep(ELSEWHERE_INTERVAL).await;
        match knows(&mut broker).await {
            Ok(seen) => here = seen,
            // The user of the connection notices if it is lost.
            Err(error) => {
                tracing::debug!(%error, "checking whether the node carries the cluster failed");
                continue;
            }
        }
        if here != Knows::Cluster {
            let seen = look_around(&options, broker.address).await;
            // The cluster may have been bootstrapped since the first look.
            if refusal(&seen, Silent::Passes).is_some()
                && knows(&mut broker)
                    .await
                    .is_ok_and(|here| here != Knows::Cluster)
            {
                return;
            }
        }
    }
    std::future::pending().await
}

/// What the node of `broker` knows. If the broker has one address, only the marker is checked.
pub(super) async fn knows(broker: &mut Broker) -> Result<Knows, BrokerError> {
    if !broker.has(&Marker::Founded).await? {
        return Ok(Knows::Nothing);
    }
    let options = Arc::clone(&broker.options);
    if options.urls.len() < 2 {
        return Ok(Knows::Cluster);
    }
    let mut empty = Vec::new();
    for look in 1..=LOOKS {
        empty.clear();
        for counter in &options.witnesses.all() {
            let queue = broker.names.generation(counter);
            match broker.messages(&queue).await {
                Ok(Some(0)) => empty.push(counter.clone()),
                Ok(None) => {}
                Ok(Some(_)) => return Ok(Knows::Cluster),
                Err(_) => return knows_unclear_queues(broker).await,
            }
        }
        if empty.is_empty() {
            // A release without generations bootstrapped the cluster, which is not sealed then, or
            // the definitions are older than all known counters.
            return Ok(match broker.has(&Marker::Sealed).await? {
                true => Knows::Markers,
                false => Knows::Cluster,
            });
        }
        if look < LOOKS {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }
    for counter in &empty {
        if !is_surely_empty(&options, broker.address, counter).await? {
            return knows_unclear_queues(broker).await;
        }
    }
    Ok(Knows::Markers)
}

/// Whether the node of `broker` has the generation queue of a known counter. Without one, a cluster
/// that is not sealed looks the same at every node.
pub(super) async fn has_witness(broker: &mut Broker) -> bool {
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
async fn knows_unclear_queues(broker: &mut Broker) -> Result<Knows, BrokerError> {
    Ok(match broker.has(&Marker::Founded).await? {
        true => Knows::Cluster,
        false => Knows::Nothing,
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
    let link = Link::new(
        connect(options, url, "looking into a queue").await?,
        address,
    );
    let mut reader = Broker::new(Arc::clone(options), &link);
    let looking = generation_queue::tell_look(&mut reader, counter).await;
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
        Err(error) if error.refusal().is_some() || matches!(error, BrokerError::Timeout(_)) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Checks all addresses except `own` concurrently, until one of them proves to carry the cluster.
async fn look_around(options: &Arc<AmqpOptions>, own: usize) -> Vec<(&AmqpUrl, AddressCheck)> {
    let others = options.urls.iter().enumerate();
    let others = others.filter(|(address, _)| *address != own);
    let mut looks: FuturesUnordered<_> = others
        .map(async |(address, url)| (url, look(options, address, url).await))
        .collect();
    let mut seen = Vec::with_capacity(options.urls.len());
    while let Some((url, one)) = looks.next().await {
        let carries = matches!(one, AddressCheck::Knows(Knows::Cluster));
        seen.push((url, one));
        if carries {
            break;
        }
    }
    seen
}

async fn look(options: &Arc<AmqpOptions>, address: usize, url: &AmqpUrl) -> AddressCheck {
    let looked = async {
        let connection = connect(options, url, "looking for the cluster").await?;
        let link = Link::new(connection, address);
        let seen = knows(&mut Broker::new(Arc::clone(options), &link)).await;
        link.close().await;
        seen
    };
    match looked.await {
        Ok(knows) => AddressCheck::Knows(knows),
        Err(error) => AddressCheck::Silent(error),
    }
}

/// Why nothing may be done at this address; none if it may.
fn refusal(seen: &[(impl Display, AddressCheck)], silent: Silent) -> Option<String> {
    for (url, seen) in seen {
        if matches!(seen, AddressCheck::Knows(Knows::Cluster)) {
            return Some(format!(
                "this broker node does not carry the cluster, but the node at {url} does; this \
                 node may have lost its disk, or not have joined the others yet. Trying the next \
                 address"
            ));
        }
    }
    if silent == Silent::Passes {
        return None;
    }
    seen.iter().find_map(|(url, seen)| match seen {
        AddressCheck::Silent(error) => Some(format!(
            "this broker node does not carry the cluster, and the node at {url} does not respond \
             ({error}). Nothing is bootstrapped or published here until that node responds or is \
             removed from --amqp-url"
        )),
        AddressCheck::Knows(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_done_where_the_cluster_is_not_while_it_may_be_elsewhere() {
        let silent = || {
            (
                "three",
                AddressCheck::Silent(BrokerError::Undone("refused".to_owned())),
            )
        };
        let knows = |knows| ("two", AddressCheck::Knows(knows));
        for unfounded in [Knows::Nothing, Knows::Markers] {
            assert_eq!(refusal(&[knows(unfounded)], Silent::MayKnow), None);
            let why = refusal(&[knows(unfounded), silent()], Silent::MayKnow).expect("silent");
            assert!(why.contains("refused") && why.contains("at three"), "{why}");
            assert_eq!(refusal(&[knows(unfounded), silent()], Silent::Passes), None);
        }
        for matters in [Silent::MayKnow, Silent::Passes] {
            let why = refusal(&[silent(), knows(Knows::Cluster)], matters).expect("elsewhere");
            assert!(why.contains("at two does"), "{why}");
        }
    }
}

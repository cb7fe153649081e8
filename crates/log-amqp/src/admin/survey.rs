//! Discovers the counters of a partition, which the calling node need not hold itself.
//!
//! Invariant: a silent counter is never assumed to be empty. The result includes either a complete
//! counter or every named counter that has ever consumed.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::{sleep, timeout};

use super::operator::{OperatorError, connect};
use crate::broker::{Broker, Marker};
use crate::discovery::presence::{LISTEN_INTERVALS, Presence};
use crate::options::AmqpOptions;
use crate::peers::{Announcement, Role};
use headcount_replication::CounterName;

/// Returns the announcements of the running counters.
///
/// # Errors
/// [`OperatorError::Refused`] if a silent counter may have items that the running counters lack.
pub async fn survey_counters(
    options: AmqpOptions,
) -> Result<Vec<Arc<Announcement>>, OperatorError> {
    let options = Arc::new(options);
    let presence = Presence::listen_only(Arc::clone(&options));
    let listening = timeout(options.connect_timeout, presence.listening()).await;
    listening.map_err(|_| OperatorError::Broker("no announcements are received".to_owned()))?;
    sleep(options.presence_interval * LISTEN_INTERVALS).await;
    let nodes = Arc::clone(&presence.nodes().borrow());
    let heard = nodes.values().map(|node| Arc::clone(&node.announcement));
    let (counters, others): (Vec<_>, Vec<_>) = heard.partition(|node| node.role == Role::Counter);
    if counters
        .iter()
        .any(|counter| counter.complete && !counter.is_arriving())
    {
        return Ok(counters);
    }
    let placed = options
        .layout
        .iter()
        .flat_map(|layout| layout.replicas_now.iter());
    let placed = placed.filter(|replica| replica.prefix == options.prefix);
    let named = others.iter().flat_map(|coordinator| &coordinator.named);
    let mut silent = BTreeSet::from_iter(named.filter_map(|name| CounterName::new(name)));
    silent.extend(placed.map(|replica| replica.name.clone()));
    if silent.is_empty() {
        let why = "no coordinator tells which counters there are";
        return Err(OperatorError::Refused(why.to_owned()));
    }
    silent.retain(|name| counters.iter().all(|counter| counter.name != name.as_str()));
    if !silent.is_empty() {
        let (link, mut broker) = connect(&options, "survey").await?;
        let checked = refuse_started(&mut broker, silent).await;
        link.close().await;
        checked?;
    }
    Ok(counters)
}

async fn refuse_started(
    broker: &mut Broker,
    silent: BTreeSet<CounterName>,
) -> Result<(), OperatorError> {
    for name in silent {
        if broker.has(&Marker::Started(name.clone())).await? {
            let why = format!("counter {name} has run before, and is not heard");
            return Err(OperatorError::Refused(why));
        }
    }
    Ok(())
}

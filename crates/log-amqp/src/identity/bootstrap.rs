//! Declares a cluster's queues, exchanges and markers. A coordinator does so before it publishes,
//! and again when the broker returns a message. A counter creates only its own queues.
//!
//! Invariant: no node publishes before the bootstrap is complete. A queue that goes missing later
//! is redeclared only after a marker has recorded the loss for its counter. A queue that a check
//! found is only bound, never created. One node declares at a time.

use std::time::Duration;

use super::sealing::{self, Sealing};
use super::{cluster_probe, generation_queue, layout};
use crate::broker::{Broker, BrokerError, Marker};
use headcount_replication::CounterName;

/// The pause before the next check if a queue disappeared after the last one: RabbitMQ may still be
/// deleting it.
const VANISHED_PAUSE: Duration = Duration::from_secs(1);
/// How many times in a row a queue may vanish after a check before the connection is abandoned.
const CHECKS_MAX: usize = 8;

/// What the broker stores about one counter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CounterFacts {
    pub name: CounterName,
    /// Whether the settings name the counter. A named counter must exist and must not have been
    /// removed.
    pub named: bool,
    pub removed: bool,
    pub queues: bool,
}

/// What to declare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Declaration {
    /// Bootstrap, because nothing was ever published: declare the queues of every counter and its
    /// `founding` marker, and the `founded` marker last.
    Bootstrap(Vec<CounterName>),
    /// Bind the existing queues. For each missing queue, declare the `lost` marker and then the
    /// queue.
    Repair {
        existing: Vec<CounterName>,
        lost: Vec<CounterName>,
    },
    /// Refuse, because a named counter was removed and its name cannot be used again.
    Refuse(String),
}

/// Decides what to declare.
pub(super) fn declaration(founded: bool, facts: &[CounterFacts]) -> Declaration {
    if let Some(removed) = facts
        .iter()
        .find(|counter| counter.named && counter.removed)
    {
        let name = &removed.name;
        return Declaration::Refuse(format!(
            "counter {name} was removed from this cluster, and its name cannot be used again; \
             remove it from --counters, or give its successor a new name"
        ));
    }
    let present = facts.iter().filter(|counter| !counter.removed);
    let named = |counters: Vec<&CounterFacts>| -> Vec<CounterName> {
        let names = counters.iter().map(|counter| counter.name.clone());
        names.collect()
    };
    if !founded {
        return Declaration::Bootstrap(named(present.collect()));
    }
    let (existing, lost) = present.partition(|counter| counter.queues);
    Declaration::Repair {
        existing: named(existing),
        lost: named(lost),
    }
}

/// Declares everything that the `named` and `known` counters need. The inner error is permanent.
pub(crate) async fn declare(
    broker: &mut Broker,
    named: &[CounterName],
    known: &[CounterName],
) -> Result<Result<(), String>, BrokerError> {
    broker.lock().await?;
    let declared = declare_locked(broker, named, known).await;
    // If unlocking fails, closing the connection releases the lock.
    broker.unlock().await?;
    declared
}

/// Records that a counter is about to consume, after which its queue no longer holds every batch
/// since the bootstrap. `is_founding` is whether the counter's `founding` marker exists.
pub(crate) async fn mark_started(
    broker: &mut Broker,
    counter: &CounterName,
    is_founding: bool,
) -> Result<(), BrokerError> {
    broker.mark(&Marker::Started(counter.clone())).await?;
    if is_founding {
        // Otherwise an empty store would trust the stale `founding` marker if `started` were
        // deleted before the first renewal.
        broker.unmark(&Marker::Founding(counter.clone())).await?;
    }
    Ok(())
}

/// The queues that a counter may create without a coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Creation {
    /// Its item queues, after it has reported a possible loss.
    Items,
    /// Its generation queue.
    Generation,
}

/// Creates a counter's queues. Returns false if the counter was removed. Holds the lock, so that a
/// concurrent `remove-counter` cannot leave newly created queues behind.
pub(crate) async fn create(
    broker: &mut Broker,
    counter: &CounterName,
    what: Creation,
) -> Result<bool, BrokerError> {
    broker.lock().await?;
    let created = create_locked(broker, counter, what).await;
    broker.unlock().await?;
    created
}

async fn create_locked(
    broker: &mut Broker,
    counter: &CounterName,
    what: Creation,
) -> Result<bool, BrokerError> {
    if broker.has(&Marker::Removed(counter.clone())).await? {
        return Ok(false);
    }
    match what {
        Creation::Items => broker.declare_queue(counter).await?,
        Creation::Generation => broker.declare_generation(counter).await?,
    }
    Ok(true)
}

async fn declare_locked(
    broker: &mut Broker,
    named: &[CounterName],
    known: &[CounterName],
) -> Result<Result<(), String>, BrokerError> {
    let mut checks = 0;
    loop {
        let declaration = inspect(broker, named, known).await?;
        checks += 1;
        match carry_out(broker, declaration).await {
            Err(error) if error.missing().is_some() && checks < CHECKS_MAX => {
                tracing::warn!(%error, "queue or exchange disappeared; checking again");
                tokio::time::sleep(VANISHED_PAUSE).await;
            }
            done => return done,
        }
    }
}

/// Checks the broker and decides what to declare.
async fn inspect(
    broker: &mut Broker,
    named: &[CounterName],
    known: &[CounterName],
) -> Result<Declaration, BrokerError> {
    let founded = cluster_probe::check_founding(broker).await?;
    // Check the seal only after the probe, because an isolated broker node may have a stale seal.
    if sealing::inspect(broker).await? == Sealing::OtherSecret {
        return Ok(Declaration::Refuse(
            sealing::SEALED_WITH_OTHER_SECRET.to_owned(),
        ));
    }
    if let Some(why) = layout::store(broker, founded).await? {
        return Ok(Declaration::Refuse(why));
    }
    let mut facts = Vec::new();
    let others = known.iter().filter(|name| !named.contains(name));
    for (name, is_named) in named
        .iter()
        .map(|name| (name, true))
        .chain(others.map(|name| (name, false)))
    {
        facts.push(CounterFacts {
            name: name.clone(),
            named: is_named,
            removed: broker.has(&Marker::Removed(name.clone())).await?,
            queues: broker.depth(name).await?.is_some(),
        });
    }
    Ok(declaration(founded, &facts))
}

/// Declares a counter's queues during a bootstrap. If the counter has already started, the
/// `founded` marker of an earlier bootstrap was deleted. In that case an existing queue lacks the
/// consumed batches, and a missing queue is a loss.
async fn bootstrap_counter(broker: &mut Broker, counter: &CounterName) -> Result<(), BrokerError> {
    let has_started = broker.has(&Marker::Started(counter.clone())).await?;
    if has_started && broker.depth(counter).await?.is_none() {
        broker.mark(&Marker::Lost(counter.clone())).await?;
    }
    broker.declare_queue(counter).await?;
    if !has_started {
        broker.mark(&Marker::Founding(counter.clone())).await?;
    }
    Ok(())
}

/// Executes `declaration`. If an expected object is [missing](BrokerError::missing), the caller
/// must inspect the broker again. The inner error is permanent.
async fn carry_out(
    broker: &mut Broker,
    declaration: Declaration,
) -> Result<Result<(), String>, BrokerError> {
    match declaration {
        Declaration::Bootstrap(counters) => {
            broker.declare_items().await?;
            for counter in &counters {
                broker.declare_generation(counter).await?;
            }
            // Publish before declaring the markers: a counter that found its `founding` marker
            // without this message would report a loss.
            generation_queue::publish_bootstrap(broker, &counters).await?;
            for counter in &counters {
                bootstrap_counter(broker, counter).await?;
            }
            sealing::seal_new(broker).await?;
            broker.mark(&Marker::Founded).await?;
            tracing::info!(?counters, "cluster bootstrapped");
        }
        Declaration::Repair { existing, lost } => {
            broker.declare_items().await?;
            for counter in &existing {
                broker.bind_queue(counter).await?;
            }
            for counter in &lost {
                tracing::error!(
                    %counter,
                    "counter's queue is missing; declaring it again and marking the loss"
                );
                broker.mark(&Marker::Lost(counter.clone())).await?;
                broker.declare_queue(counter).await?;
            }
        }
        Declaration::Refuse(why) => return Ok(Err(why)),
    }
    Ok(Ok(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counter(name: &str, named: bool, removed: bool, queues: bool) -> CounterFacts {
        let name = CounterName::new(name).expect("valid");
        CounterFacts {
            name,
            named,
            removed,
            queues,
        }
    }

    fn names(names: &[&str]) -> Vec<CounterName> {
        names
            .iter()
            .map(|name| CounterName::new(name).expect("valid"))
            .collect()
    }

    #[test]
    fn the_first_coordinator_founds_also_after_half_a_founding() {
        let facts = [
            counter("c1", true, false, true),
            counter("c2", true, false, false),
        ];
        assert_eq!(
            declaration(false, &facts),
            Declaration::Bootstrap(names(&["c1", "c2"]))
        );
    }

    #[test]
    fn a_missing_queue_is_declared_with_word_of_the_loss() {
        let facts = [
            counter("c1", true, false, true),
            counter("c2", true, false, false),
            counter("c4", false, false, false),
        ];
        let expected = Declaration::Repair {
            existing: names(&["c1"]),
            lost: names(&["c2", "c4"]),
        };
        assert_eq!(declaration(true, &facts), expected);
    }

    /// A coordinator reconnects after `remove-counter`. If it recreated the removed counter's
    /// queue, that queue would grow forever.
    #[test]
    fn a_removed_counter_is_never_declared_again() {
        let named = [
            counter("c1", true, false, true),
            counter("c2", true, true, false),
        ];
        for founded in [false, true] {
            let refused = declaration(founded, &named);
            assert!(matches!(refused, Declaration::Refuse(why) if why.contains("c2")));
        }
        let seen = [
            counter("c1", true, false, true),
            counter("c2", false, true, false),
        ];
        let expected = Declaration::Repair {
            existing: names(&["c1"]),
            lost: Vec::new(),
        };
        assert_eq!(declaration(true, &seen), expected);
    }
}

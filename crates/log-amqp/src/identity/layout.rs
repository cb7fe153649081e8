//! Stores the layout of a partitioned cluster on the broker, and checks settings against it.
//!
//! Each partition is a separate cluster with its own prefix. Nodes with different layouts would not
//! discover each other: they would leave items in queues that nobody reads, and count items twice.
//!
//! Invariant: nothing is published before the broker has stored this node's layout. A prefix has
//! exactly one layout, or none if the cluster has a single partition.
//!
//! The layout is stored in the `alternate-exchange` argument of the item exchange that a
//! single-partition cluster would declare first. This is the only argument that RabbitMQ compares
//! when an exchange is redeclared (`assert_args_equivalence` in `rabbit_exchange`). If two nodes
//! disagree, the broker therefore refuses one, whatever releases they run. Nothing is published to
//! the exchange, so the alternate exchange need not exist.

use std::collections::BTreeSet;

use lapin::types::{AMQPValue, FieldTable};

use crate::broker::{Broker, BrokerError, BrokerNames, Marker};
use crate::options::Layout;
use headcount_model::ItemHash;
use headcount_replication::FirstPlacement;

const LAYOUT_REQUIRED: &str = "\
    this cluster has several partitions: set --partitions, --replicas and --counters as on its \
    other nodes, or none of them to follow its coordinators, for which a counter needs an empty \
    data directory";
const LAYOUT_MISMATCH: &str = "\
    this cluster has one partition, or was founded with other settings of --partitions, \
    --replicas, --placement and --counters, which cannot change: set them as on its other nodes";

const NEW_NAME_ADVICE: &str = "\
    in --counters, let a counter with a new name join instead, or append +NEW,-NEW before the \
    change";

const NOT_BEGUN: &str = "\
    no counter has started with the last change of --counters: start the counters that get \
    partitions by it, or those that give them up. If it is wrong, append its opposite (headcount \
    placement revert), because nodes that follow may have it already";

const LAYOUT_OUTDATED: &str = "\
    the counters of this cluster have changed: append the later changes to --counters or to the \
    --counters-file, as on its other nodes";

impl Layout {
    /// Encodes the layout after the first `changes` as an exchange name. The name starts with the
    /// prefix, so every node has permission to use it.
    fn text(&self, changes: usize) -> String {
        let prefix = &self.prefix;
        let division = &self.division;
        let first = match division.placement {
            FirstPlacement::Balanced => division.counters.founding(),
            FirstPlacement::Neighbours => format!("neighbours {}", division.counters.founding()),
        };
        let changes = division.counters.changes().iter().take(changes);
        let counters = changes.fold(first, |all, change| format!("{all},{change}"));
        let counters = ItemHash::of_id(&counters);
        let partitions = division.partitioning.count();
        let replicas = division.replicas;
        format!("{prefix}.partitions.{partitions}.{replicas}.{counters:?}")
    }

    /// The number of membership changes.
    fn changes(&self) -> usize {
        self.division.counters.changes().len()
    }

    /// The name of the exchange that stores the layout after the first `changes`.
    fn exchange(&self, changes: usize) -> String {
        match changes {
            0 => BrokerNames::of_prefix(&self.prefix).items(),
            _ => format!("{}.partitions.change-{changes}", self.prefix),
        }
    }
}

/// Returns why this node's settings conflict with the stored layout, if they do. Settings that only
/// lack the latest membership changes are accepted.
pub(crate) async fn check(broker: &mut Broker) -> Result<Option<String>, BrokerError> {
    let Some(layout) = broker.options.layout.clone() else {
        let has_several = broker.has(&Marker::Partitions).await?;
        return Ok(has_several.then(|| LAYOUT_REQUIRED.to_owned()));
    };
    for changes in 0..=layout.changes() {
        if !broker.has_exchange(&layout.exchange(changes)).await? {
            return Ok(None);
        }
        if let Some(why) = declare(broker, &layout, changes).await? {
            return Ok(Some(why));
        }
    }
    Ok(None)
}

/// Like [`check`], but also requires the latest changes. A coordinator that missed a change would
/// acknowledge items without publishing them to the partition's current counters.
pub(crate) async fn check_all(broker: &mut Broker) -> Result<Option<String>, BrokerError> {
    if let Some(why) = check(broker).await? {
        return Ok(Some(why));
    }
    Ok(lacks_change(broker)
        .await?
        .then(|| LAYOUT_OUTDATED.to_owned()))
}

/// Whether the broker has more changes than the settings of this node.
pub(crate) async fn lacks_change(broker: &mut Broker) -> Result<bool, BrokerError> {
    let layout = broker.options.layout.as_ref();
    match layout.map(|layout| layout.exchange(layout.changes() + 1)) {
        Some(next) => broker.has_exchange(&next).await,
        None => Ok(false),
    }
}

/// Whether [`store`] failed because no counter has started with a change.
pub(crate) fn is_not_begun(error: &BrokerError) -> bool {
    matches!(error, BrokerError::Undone(why) if why == NOT_BEGUN)
}

/// Runs [`check_all`] for a coordinator, then stores the parts of the layout that the broker lacks.
pub(super) async fn store(
    broker: &mut Broker,
    is_founded: bool,
) -> Result<Option<String>, BrokerError> {
    if let Some(why) = check_all(broker).await? {
        return Ok(Some(why));
    }
    let Some(layout) = broker.options.layout.clone() else {
        return Ok(None);
    };
    let known = layout.changes();
    if is_founded
        && !broker.has_exchange(&layout.exchange(known)).await?
        && let Some(why) = check_new(broker, &layout).await?
    {
        return Ok(Some(why));
    }
    for changes in 0..=known {
        if let Some(why) = declare(broker, &layout, changes).await? {
            return Ok(Some(why));
        }
    }
    // These markers stop nodes and commands that have no layout, whether they use the cluster's
    // prefix or the partition's.
    let whole = BrokerNames::of_prefix(&layout.prefix).marker(&Marker::Partitions);
    broker.declare_with(&whole, FieldTable::default()).await?;
    broker.mark(&Marker::Partitions).await?;
    Ok(None)
}

/// How many changes of `layout` the broker has.
pub(crate) async fn stored_changes(
    broker: &mut Broker,
    layout: &Layout,
) -> Result<usize, BrokerError> {
    let mut stored = 0;
    while stored < layout.changes() && broker.has_exchange(&layout.exchange(stored + 1)).await? {
        stored += 1;
    }
    Ok(stored)
}

/// Validates new membership changes before any partition stores them, because storing is
/// irreversible. Returns why a change is invalid, if one is. Fails with a retryable error while no
/// counter has started with some change, which may indicate a mistyped name.
async fn check_new(broker: &mut Broker, layout: &Layout) -> Result<Option<String>, BrokerError> {
    let stored = stored_changes(broker, layout).await?;
    let new = layout
        .replicas_now
        .iter()
        .filter(|replica| replica.since > stored);
    let mut not_begun: BTreeSet<usize> = new.clone().map(|replica| replica.since).collect();
    for replica in new {
        let names = BrokerNames::of_prefix(&replica.prefix);
        let name = &replica.name;
        let removed = names.marker(&Marker::Removed(name.clone()));
        if broker.has_exchange(&removed).await? {
            return Ok(Some(format!(
                "{name} was removed from this cluster, and its name cannot be used again: \
                 {NEW_NAME_ADVICE}"
            )));
        }
        let started = names.marker(&Marker::Started(name.clone()));
        if not_begun.contains(&replica.since) && broker.has_exchange(&started).await? {
            not_begun.remove(&replica.since);
        }
    }
    if not_begun.is_empty() {
        Ok(None)
    } else {
        Err(BrokerError::undone(NOT_BEGUN))
    }
}

/// Declares the exchange that stores the layout after the first `changes`. Returns an explanation
/// if the exchange already exists with a different layout.
async fn declare(
    broker: &mut Broker,
    layout: &Layout,
    changes: usize,
) -> Result<Option<String>, BrokerError> {
    let mut arguments = FieldTable::default();
    let text = AMQPValue::LongString(layout.text(changes).into());
    arguments.insert("alternate-exchange".into(), text);
    match broker
        .declare_with(&layout.exchange(changes), arguments)
        .await
    {
        Ok(()) => Ok(None),
        Err(error) if error.is_declaration_conflict() => {
            Ok(Some(format!("{LAYOUT_MISMATCH} ({error})")))
        }
        Err(error) => Err(error),
    }
}

//! The startup protocol: what a counter does at every connect, before it consumes.
//!
//! Invariant: a counter considers itself complete only if its queue is certain to have received
//! everything ever published. Otherwise the counter reports a possible loss, which its store
//! commits before any state on the broker changes. A queue is created only after such a report,
//! because even a queue that a check has just found may have been deleted since.

use crate::identity::generation::QueueContent;
use crate::identity::sealing::SEALED_WITH_OTHER_SECRET;
use crate::peers::{Announcement, HeardNode, Nodes, Role};
use headcount_log::StoreStatus;
use headcount_replication::{CounterName, Generation};

/// Stands for the named counters in [`Peers::unheard`], until a coordinator has said who they are.
const ANY_COORDINATOR: &str = "a coordinator";

/// What the broker stores about one counter, and what happened to its consumer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct StartupFacts {
    pub founded: bool,
    pub founding: bool,
    pub started: bool,
    pub lost: bool,
    pub replaced: bool,
    pub removed: bool,
    /// Whether all of the counter's queues exist.
    pub queues: bool,
    /// Whether the broker cancelled the consumer, and the store has not committed that loss yet.
    pub cancelled: bool,
    /// Whether a queue vanished between a check and the start of consuming, and the store has not
    /// committed that loss yet.
    pub vanished: bool,
    /// Whether this incarnation has yet to start consuming.
    pub first: bool,
    /// Whether this incarnation has consumed since the bootstrap without a loss, and is incomplete
    /// only because of [`Peers::unheard`].
    pub awaits_peers: bool,
    /// Whether some coordinator lists this counter as neither current nor former, and this
    /// incarnation has not yet committed that the counter may have missed batches while offline.
    pub unnamed: bool,
    /// The content of the counter's generation queue.
    pub generation: QueueContent,
    /// Whether the cluster is sealed with a secret that this node does not have.
    pub sealed_with_other_secret: bool,
}

/// What the announcements of the other counters show, after listening for long enough.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Peers {
    /// A counter that holds a position but has no `started` marker, so its items predate this
    /// broker.
    pub older_than_broker: Option<String>,
    /// A counter that has not checked its `started` marker yet.
    pub unsure: Option<String>,
    /// The named counters that have never started, and so may hold items that predate this broker.
    pub unheard: Vec<String>,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StartupStep {
    /// Wait, then check again: no coordinator has bootstrapped the cluster yet.
    Wait {
        /// Whether to declare the `replaced` marker first.
        replaced: bool,
    },
    /// Listen to the other counters, then check everything again.
    Listen,
    /// Stop.
    Refuse(String),
    /// Consume.
    Consume,
    /// Declare the `replaced` marker, then consume. The store stays complete.
    Adopt,
    /// Report that the queue has everything from the beginning, then consume.
    Begin,
    /// Consume, and decide again when one of these counters is heard. The store stays incomplete.
    Await(Vec<String>),
    /// Report a possible loss, then consume.
    Lose {
        why: String,
        /// Whether to declare the `replaced` marker first.
        replaced: bool,
    },
}

impl StartupStep {
    /// Whether the counter may create its queues before it consumes. Otherwise, if a queue is
    /// missing by then, the counter checks everything again.
    pub(crate) fn may_create(&self) -> bool {
        match self {
            Self::Lose { .. } => true,
            Self::Consume | Self::Adopt | Self::Begin | Self::Await(_) => false,
            Self::Wait { .. } | Self::Listen | Self::Refuse(_) => false,
        }
    }

    /// Chooses the generation that the store commits after any loss report and before consuming.
    pub(crate) fn generation_choice(&self, facts: &StartupFacts) -> GenerationChoice {
        let found = facts.generation;
        match self {
            Self::Adopt => GenerationChoice::New,
            Self::Consume | Self::Begin | Self::Await(_) if !found.queue => GenerationChoice::New,
            // Take over the queue's generation. Otherwise the next connect would report the same
            // loss again if no renewal succeeds in between.
            Self::Lose { .. } if !found.own => found
                .last
                .map_or(GenerationChoice::New, GenerationChoice::Present),
            _ => GenerationChoice::Own,
        }
    }
}

/// Which generation a store uses when it starts consuming.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GenerationChoice {
    /// Keep the store's current generation, if any.
    Own,
    /// Take over this generation from the generation queue.
    Present(Generation),
    /// Create a new generation, which the next renewal publishes.
    New,
}

/// Decides what to do next; `peers` is none until the counter has listened to them.
pub(super) fn decide(
    name: &CounterName,
    facts: StartupFacts,
    store_status: StoreStatus,
    peers: Option<&Peers>,
) -> StartupStep {
    if facts.removed {
        return StartupStep::Refuse(format!(
            "counter {name} was removed from this cluster, and its name cannot be used again; \
             start its successor under a new name with an empty data directory, or, if there are \
             several partitions, set --counters as on the other nodes, and delete the \
             directory of a partition that has moved"
        ));
    }
    if facts.sealed_with_other_secret {
        return StartupStep::Refuse(SEALED_WITH_OTHER_SECRET.to_owned());
    }
    if store_status.has_history() && !facts.started {
        return decide_on_younger_broker(name, facts, store_status);
    }
    if !facts.founded {
        return StartupStep::Wait { replaced: false };
    }
    if let Some(why) = loss(name, facts) {
        return lose(why);
    }
    let is_empty = !store_status.has_history() && !store_status.complete;
    if facts.started && is_empty && facts.first && !facts.awaits_peers {
        let why = format!("counter {name} has consumed before, but its store is empty");
        return lose(why);
    }
    if let Some(why) = facts.generation.mismatch(store_status.generation) {
        return StartupStep::Lose {
            why: format!("counter {name}: {why}"),
            // If a published generation is gone, this is not the broker that the store last used.
            // The marker warns counters that never consumed from the old broker and so cannot
            // detect the replacement.
            replaced: store_status.generation.is_some_and(|kept| kept.is_placed),
        };
    }
    if facts.started && (store_status.complete || !facts.awaits_peers) {
        return StartupStep::Consume;
    }
    decide_first_start(name, facts, store_status.adopted, peers)
}

/// Decides for a store whose items did not come through this broker.
fn decide_on_younger_broker(
    name: &CounterName,
    facts: StartupFacts,
    store_status: StoreStatus,
) -> StartupStep {
    if !store_status.adopted {
        if !facts.founded {
            return StartupStep::Wait { replaced: true };
        }
        return StartupStep::Lose {
            why: format!(
                "counter {name} has a history but has never consumed from this broker: the broker \
                 was replaced, or the data directory comes from elsewhere"
            ),
            replaced: true,
        };
    }
    if !facts.founded {
        return StartupStep::Wait { replaced: true };
    }
    if let Some(why) = loss(name, facts) {
        return StartupStep::Lose {
            why,
            replaced: true,
        };
    }
    if !facts.founding {
        let why = format!(
            "counter {name} was not part of the bootstrap: items may have been posted before its \
             queue existed"
        );
        return StartupStep::Lose {
            why,
            replaced: true,
        };
    }
    StartupStep::Adopt
}

/// Decides for a store that was empty, without a sign that it had ever consumed.
fn decide_first_start(
    name: &CounterName,
    facts: StartupFacts,
    is_restored: bool,
    peers: Option<&Peers>,
) -> StartupStep {
    if !facts.founding && !facts.awaits_peers {
        return lose(format!(
            "counter {name} joins a cluster that is already in operation"
        ));
    }
    if facts.replaced {
        return lose(format!(
            "counter {name} began empty, and other counters have items that did not come through \
             this broker"
        ));
    }
    if is_restored {
        // Another counter holds the restored history, and the broker shows no sign of that history
        // until that counter connects.
        return StartupStep::Wait { replaced: false };
    }
    let Some(peers) = peers.filter(|peers| peers.unsure.is_none()) else {
        return StartupStep::Listen;
    };
    match &peers.older_than_broker {
        Some(other) => lose(format!(
            "counter {name} began empty, and counter {other} holds items that did not come through \
             this broker"
        )),
        None if peers.unheard.is_empty() => StartupStep::Begin,
        // Without a coordinator, nobody asks for counts. Waiting keeps the store empty, so that a
        // restart needs no catch-up.
        None if peers.unheard == [ANY_COORDINATOR] && !facts.awaits_peers => StartupStep::Listen,
        None => StartupStep::Await(peers.unheard.clone()),
    }
}

/// Returns why the counter's queue may have lost batches, or `None` if there is no sign of a loss.
fn loss(name: &CounterName, facts: StartupFacts) -> Option<String> {
    if !facts.queues {
        Some(format!("the queue of counter {name} does not exist"))
    } else if facts.lost {
        Some(format!(
            "the queue of counter {name} was missing and was declared again"
        ))
    } else if facts.vanished {
        Some(format!(
            "the queue of counter {name} disappeared before it could be consumed"
        ))
    } else if facts.cancelled {
        Some(format!(
            "the broker cancelled the consumer of counter {name}; its queue may have been deleted"
        ))
    } else if facts.unnamed {
        Some(format!(
            "a coordinator does not name counter {name}: its queue may lack batches that were \
             appended while the counter was away. Name the counter in --counters of all \
             coordinators, so that its queue receives every batch"
        ))
    } else {
        None
    }
}

fn lose(why: String) -> StartupStep {
    StartupStep::Lose {
        why,
        replaced: false,
    }
}

/// Summarizes the peers of counter `name`, using only the announcements that satisfy `is_fresh`.
pub(super) fn judge_peers(
    name: &CounterName,
    nodes: &Nodes,
    is_fresh: impl Fn(&HeardNode) -> bool,
) -> Peers {
    let mut peers = Peers::default();
    let fresh = nodes.values().filter(|peer| is_fresh(peer));
    for announcement in fresh.map(|peer| &peer.announcement) {
        if announcement.role != Role::Counter || announcement.name == name.as_str() {
            continue;
        }
        let slot = match announcement.started {
            Some(false) if announcement.holds_position => &mut peers.older_than_broker,
            Some(_) => continue,
            None => &mut peers.unsure,
        };
        slot.get_or_insert_with(|| announcement.name.clone());
    }
    peers
}

/// The counters that a coordinator names, and that have never said whether they hold items. A
/// complete peer has heard all of them, or has declared `replaced`.
pub(super) fn unheard(name: &CounterName, nodes: &Nodes) -> Vec<String> {
    let all = || nodes.values().map(|node| &*node.announcement);
    let has_spoken = |node: &&Announcement| node.role == Role::Counter && node.started.is_some();
    if all()
        .filter(has_spoken)
        .any(|node| node.complete && node.started == Some(true))
    {
        return Vec::new();
    }
    // The settings of a coordinator that has stopped may have been corrected since.
    let coordinators = nodes
        .values()
        .filter(|node| node.announcement.role == Role::Coordinator);
    let Some(latest) = coordinators.max_by_key(|node| node.seen_at) else {
        return vec![ANY_COORDINATOR.to_owned()];
    };
    let is_heard = |other: &&String| {
        *other == name.as_str() || all().filter(has_spoken).any(|node| node.name == **other)
    };
    let named = latest.announcement.named.iter();
    named.filter(|other| !is_heard(other)).cloned().collect()
}

#[cfg(test)]
mod tests;

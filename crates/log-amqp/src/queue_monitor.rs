//! Monitoring of queues by the appending end: it declares what publishing needs, and watches the
//! queues. It has its own connection, because a blocked broker stops to read from a connection that
//! publishes.
//!
//! Invariant: a coordinator declares after its start, when a message was returned, and when it
//! finds a queue or an exchange missing.

#[path = "queue_monitor_renaming.rs"]
mod renaming;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::announcement::known_counters;
use super::bootstrap;
use super::broker_error::BrokerError;
use super::connection::Dialer;
use super::elsewhere::{self, Knows, Silent};
use super::layout;
use super::names::Marker;
use super::publisher::{LogStatus, NamedCounters, Publishing, Rename, set};
use super::sealing::{self, SealKeeper, Sealing};
use super::topology::Broker;
use super::{AmqpOptions, AmqpRole};
use headcount_model::CounterName;
use renaming::Renaming;

/// How long a coordinator may be without a connection in which no partition moves away: its former
/// counter waits for a minute in which it hears no coordinator with earlier settings.
const AWAY_MAX: Duration = Duration::from_secs(40);

/// State of the control task.
pub(super) struct Control {
    publishing: Arc<Publishing>,
    role: AmqpRole,
    declarations: mpsc::Receiver<oneshot::Sender<()>>,
    /// The counters without a queue that the log has named.
    told_missing: Mutex<Vec<CounterName>>,
    /// Since when there is no connection; `None` while there is one.
    lost_at: Option<Instant>,
    /// With the layout of the names in `role`.
    options: Arc<AmqpOptions>,
    renaming: Renaming,
}

impl Control {
    pub(crate) fn new(
        publishing: Arc<Publishing>,
        role: AmqpRole,
        declarations: mpsc::Receiver<oneshot::Sender<()>>,
        renames: watch::Receiver<Option<(NamedCounters, Rename)>>,
    ) -> Self {
        Self {
            options: Arc::clone(&publishing.options),
            renaming: Renaming::new(renames),
            publishing,
            role,
            declarations,
            told_missing: Mutex::default(),
            lost_at: None,
        }
    }

    /// Logs which counters still have no queue. One that has just joined declares it itself.
    fn tell_missing(&self, before: &[CounterName], missing: &[CounterName]) {
        let lasting = missing.iter().filter(|counter| before.contains(counter));
        let lasting: Vec<CounterName> = lasting.cloned().collect();
        let told = std::mem::replace(&mut *self.told_missing.lock(), lasting.clone());
        if lasting.iter().any(|counter| !told.contains(counter)) {
            tracing::error!(
                missing = ?lasting,
                "counters have no queue; batches do not reach them"
            );
        }
    }

    /// The removed counters that have announced themselves since their removal.
    fn removed_that_announced(&self) -> Vec<CounterName> {
        let AmqpRole::Coordinator { nodes, .. } = &self.role else {
            return Vec::new();
        };
        let (nodes, status) = (nodes.borrow(), self.publishing.status.borrow());
        let is_back = |name: &str, removed_at: Instant| {
            let mut nodes = nodes.values();
            nodes.any(|node| node.announcement.name == name && node.seen_at > removed_at)
        };
        let removed = status.removed.iter();
        let back = removed.filter(|(name, at)| is_back(name.as_str(), **at));
        back.map(|(name, _)| name.clone()).collect()
    }

    /// Whether a partition may have moved while this coordinator could not be heard. It would
    /// publish to the former counters alone until it hears the others.
    fn may_have_missed_a_move(&self) -> bool {
        let was_away = self.lost_at.is_some_and(|at| at.elapsed() > AWAY_MAX);
        was_away && matches!(self.role, AmqpRole::Coordinator { .. })
    }

    fn is_declared(&self) -> bool {
        *self.publishing.declared.borrow()
    }

    /// Declares the `replaced` marker if this broker replaced another one: the cluster was
    /// bootstrapped when this node declared, and is not any more.
    async fn leave_word(&self, broker: &mut Broker) -> Result<(), BrokerError> {
        if self.is_declared() && !broker.has(&Marker::Founded).await? {
            // Otherwise this broker node may be about to join the others, which carry the cluster.
            elsewhere::check_founding(broker).await?;
            broker.mark(&Marker::Replaced).await?;
        }
        Ok(())
    }

    fn refuse(&self, why: String) {
        tracing::error!(why, "publishing stopped: no batch can be appended");
        self.publishing
            .status
            .send_modify(|status| status.fatal = Some(why));
    }
}

/// Declares, then watches the queues; reconnects whenever the connection is lost.
pub(super) async fn run(mut control: Control) {
    let mut dialer = Dialer::new(Arc::clone(&control.options), "control");
    while control.publishing.status.borrow().fatal.is_none() {
        let link = dialer.dial().await;
        let mut broker = Broker::new(Arc::clone(&control.options), &link);
        match work(&mut control, &mut broker, &mut dialer).await {
            Ok(()) => return,
            Err(error) if error.is_of_other_arguments() => {
                control.refuse(error.against_settings());
            }
            Err(error) => dialer.note_failure(&error),
        }
        control.lost_at.get_or_insert_with(Instant::now);
        link.close().await;
    }
}

async fn work(
    control: &mut Control,
    broker: &mut Broker,
    dialer: &mut Dialer,
) -> Result<(), BrokerError> {
    match control.is_declared() {
        false => prepare(control, broker).await?,
        true => {
            elsewhere::check(broker, Silent::MayKnow).await?;
            // The broker may have been replaced, and others may have bootstrapped it.
            let why = match control.may_have_missed_a_move() {
                true => {
                    control.catch_up(broker).await?;
                    layout::check_all(broker).await?
                }
                false => layout::check(broker).await?,
            };
            if let Some(why) = why {
                control.refuse(why);
            }
        }
    }
    control.lost_at = None;
    let removed = control.publishing.status.borrow().removed.clone();
    let queues = look_at(broker, &removed.into_keys().collect()).await?;
    recheck_removed(control, broker, queues.existing()).await?;
    let mut seal = SealKeeper::default();
    let mut ticks = tokio::time::interval(broker.options.depth_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while control.publishing.status.borrow().fatal.is_none() {
        tokio::select! {
            asked = control.declarations.recv() => {
                let Some(asked) = asked else { return Ok(()) };
                let mut all = vec![asked];
                while let Ok(another) = control.declarations.try_recv() {
                    all.push(another);
                }
                watch_queues(control, broker, Declaring::Now).await?;
                for asked in all {
                    let _ = asked.send(());
                }
            }
            _ = ticks.tick() => {
                let back = control.removed_that_announced();
                recheck_removed(control, broker, back).await?;
                watch_queues(control, broker, Declaring::WhenMissing).await?;
                control.rename(broker).await?;
                if seal.keep(broker).await? == Sealing::ByAnother {
                    control.refuse(sealing::OF_ANOTHER.to_owned());
                }
                // Only after the check, because a temporarily unavailable queue fails each check.
                dialer.worked();
            }
        }
    }
    Ok(())
}

/// Declares as a coordinator; waits for the bootstrap as a counter.
async fn prepare(control: &mut Control, broker: &mut Broker) -> Result<(), BrokerError> {
    control.begin_renamed(broker);
    match &control.role {
        AmqpRole::Coordinator {
            counters,
            former,
            nodes,
        } => {
            let known = known_counters(&nodes.borrow());
            let declared = match bootstrap::declare(broker, counters, &known).await {
                Err(why) if layout::is_not_begun(&why) => {
                    return control.postpone(broker, why).await;
                }
                declared => declared?,
            };
            if let Err(why) = declared {
                control.refuse(why);
                return Ok(());
            }
            // Without a queue, a former counter was removed, perhaps from an earlier broker.
            let queues = look_at(broker, &former.iter().cloned().collect()).await?;
            let targets = counters.iter().cloned().chain(queues.existing());
            control.publishing.set_targets(targets.collect());
        }
        AmqpRole::Counter { .. } => {
            while elsewhere::check(broker, Silent::Passes).await? == Knows::Nothing {
                elsewhere::wait_or_move_on(&broker.options).await?;
            }
        }
    }
    control.publishing.declared.send_replace(true);
    Ok(())
}

/// When a check of the queues declares missing ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Declaring {
    /// At once, because a message was returned.
    Now,
    /// If they were missing in the check before too, because RabbitMQ may still be deleting them.
    WhenMissing,
}

/// The state of the counters' queues.
#[derive(Debug, Default)]
struct Queues {
    depths: Vec<(CounterName, u64)>,
    missing: Vec<CounterName>,
    out_of_reach: Vec<CounterName>,
}

impl Queues {
    /// The counters that have a queue.
    fn existing(&self) -> Vec<CounterName> {
        let there = self.depths.iter().map(|(counter, _)| counter);
        there.chain(&self.out_of_reach).cloned().collect()
    }
}

/// Reads the lengths of the queues and declares the missing ones of named counters, because those
/// may wait for it, as they wait for the bootstrap of a broker that was replaced. A missing
/// exchange that counters wait for is declared too, with all bindings. From then on, batches are
/// published to the named counters and to the others that have queues.
async fn watch_queues(
    control: &Control,
    broker: &mut Broker,
    declaring: Declaring,
) -> Result<(), BrokerError> {
    let (counters, nodes) = match &control.role {
        AmqpRole::Coordinator {
            counters, nodes, ..
        } => (counters, nodes),
        AmqpRole::Counter { name, nodes } => {
            let mut targets = BTreeSet::from([name.clone()]);
            targets.extend(known_counters(&nodes.borrow()));
            control.publishing.set_targets(targets);
            return Ok(());
        }
    };
    let mut known = known_counters(&nodes.borrow());
    let mut watched: BTreeSet<CounterName> = counters.iter().cloned().collect();
    watched.extend(known.iter().cloned());
    // Counters that have become silent still receive their batches.
    watched.extend(control.publishing.status.borrow().reached.iter().cloned());
    // Nothing may have been published to former counters yet.
    watched.extend(control.publishing.targets.borrow().iter().cloned());
    let status = &control.publishing.status;
    let stays = |counter: &CounterName| !status.borrow().removed.contains_key(counter);
    let before = status.borrow().missing.clone();
    watched.retain(stays);
    let mut queues = look_at(broker, &watched).await?;
    note_removed(status, broker, &mut queues.missing).await?;
    watched.retain(stays);
    known.retain(stays);
    control.tell_missing(&before, &queues.missing);
    // A removed counter in the settings prevents a coordinator from starting, but does not stop a
    // running one.
    let mut named = counters.clone();
    named.retain(stays);
    let again = |counter| {
        named.contains(counter) && (declaring == Declaring::Now || before.contains(counter))
    };
    let lacks_exchange = lacks_exchange(broker).await?;
    if queues.missing.iter().any(again) || lacks_exchange {
        control.leave_word(broker).await?;
        match bootstrap::declare(broker, &named, &known).await? {
            Ok(()) => queues = look_at(broker, &watched).await?,
            Err(why) => tracing::error!(why, "missing queues were not declared"),
        }
    }
    let targets = named.into_iter().chain(queues.existing());
    control.publishing.set_targets(targets.collect());
    set(status, |status| &mut status.missing, queues.missing);
    set(status, |status| &mut status.depths, queues.depths);
    Ok(())
}

/// Whether an exchange is missing that counters wait for: one for items, or the marker of the
/// bootstrap. A copy of the broker's disk that was made during the bootstrap has all queues, but
/// not that marker.
async fn lacks_exchange(broker: &mut Broker) -> Result<bool, BrokerError> {
    let has_items = broker.has_items().await?;
    if !has_items {
        tracing::warn!(
            "an exchange for items is missing and is declared again with all bindings; no \
             acknowledged item depends on it, but other objects may have been deleted with it"
        );
    }
    let is_founded = broker.has(&Marker::Founded).await?;
    if !is_founded {
        tracing::warn!("the marker of the bootstrap is missing; bootstrapping the cluster again");
    }
    Ok(!has_items || !is_founded)
}

/// Forgets the removal of those of these counters whose marker is gone. They are there again: they
/// have a queue, because the broker was restored from a copy that was made before, or have
/// announced themselves. A broker that lost everything does not bring a removed counter back.
async fn recheck_removed(
    control: &Control,
    broker: &mut Broker,
    counters: impl IntoIterator<Item = CounterName>,
) -> Result<(), BrokerError> {
    let status = &control.publishing.status;
    for counter in counters {
        if !broker.has(&Marker::Removed(counter.clone())).await? {
            status.send_modify(|status| {
                status.removed.remove(&counter);
            });
        }
    }
    Ok(())
}

/// Takes those counters out of `missing` that have no queue because they were removed, and reports
/// them.
async fn note_removed(
    status: &watch::Sender<LogStatus>,
    broker: &mut Broker,
    missing: &mut Vec<CounterName>,
) -> Result<(), BrokerError> {
    let mut removed = Vec::new();
    for counter in &*missing {
        if broker.has(&Marker::Removed(counter.clone())).await? {
            removed.push(counter.clone());
        }
    }
    if !removed.is_empty() {
        missing.retain(|counter| !removed.contains(counter));
        tracing::info!(counters = ?removed, "counters were removed from the cluster");
        let removed = removed.into_iter().map(|counter| (counter, Instant::now()));
        status.send_modify(|status| status.removed.extend(removed));
    }
    Ok(())
}

/// Checks the queues of these counters.
async fn look_at(
    broker: &mut Broker,
    counters: &BTreeSet<CounterName>,
) -> Result<Queues, BrokerError> {
    let mut queues = Queues::default();
    for counter in counters {
        let depth = match broker.depth(counter).await {
            // The queue exists, but its length is unknown for now; the others are still checked.
            Err(error) if error.is_out_of_reach() => {
                tracing::debug!(%error, %counter, "queue is temporarily unavailable");
                queues.out_of_reach.push(counter.clone());
                continue;
            }
            depth => depth?,
        };
        match depth {
            Some(messages) => queues.depths.push((counter.clone(), messages)),
            None => queues.missing.push(counter.clone()),
        }
    }
    Ok(queues)
}

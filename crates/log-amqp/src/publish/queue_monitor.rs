//! Declares the objects that publishing needs, and watches the counters' queues. The monitor has
//! its own connection, because a blocked broker stops reading from connections that publish.
//!
//! Invariant: a coordinator declares after its start, when a message was returned, and when it
//! finds a queue or an exchange missing.
//!
//! When partitions move, a running coordinator switches to a new set of counters (a *rename*). The
//! monitor declares their queues as it would at startup, and switches the layout together with the
//! counters, never earlier. It reports the new set only once every batch goes to each new counter
//! and to each former counter that still has a queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, timeout};

use super::state::{AmqpRole, LogStatus, Publishing, Rename, set};
use crate::broker::{Broker, BrokerError, Dialer, Marker};
use crate::identity::cluster_probe::{self, OnSilence, ProbeResult};
use crate::identity::sealing::{self, SealKeeper, Sealing};
use crate::identity::{bootstrap, layout};
use crate::options::{AmqpOptions, NamedCounters};
use crate::peers::announcement::known_counters;
use crate::peers::{Nodes, Role};
use headcount_replication::CounterName;

/// How often a coordinator with a deferred rename checks whether another coordinator has stored the
/// change. Each miss costs a channel and a line in the broker's log.
const STORED_INTERVAL: Duration = Duration::from_secs(10);

/// How long a starting coordinator waits to hear from the replicas that a membership change would
/// replace. Replicas announce themselves every second.
const REPLACED_WAIT: Duration = Duration::from_secs(5);

/// The state of the monitor task.
pub(super) struct QueueMonitor {
    publishing: Arc<Publishing>,
    role: AmqpRole,
    declarations: mpsc::Receiver<oneshot::Sender<()>>,
    /// The counters whose missing queue has already been logged.
    logged_missing: Mutex<Vec<CounterName>>,
    /// The options, with the layout that matches the counters in `role`.
    options: Arc<AmqpOptions>,
    renaming: Renaming,
}

impl QueueMonitor {
    pub(crate) fn new(
        publishing: Arc<Publishing>,
        role: AmqpRole,
        declarations: mpsc::Receiver<oneshot::Sender<()>>,
        renames: watch::Receiver<Option<(NamedCounters, Rename)>>,
    ) -> Self {
        Self {
            options: Arc::clone(&publishing.options),
            renaming: Renaming {
                asked: renames,
                checked_at: None,
                logged_refusal: None,
            },
            publishing,
            role,
            declarations,
            logged_missing: Mutex::default(),
        }
    }

    /// Logs the counters whose queue was missing in two consecutive checks. A single miss is
    /// normal, because a counter that has just joined declares its own queue.
    fn log_missing(&self, before: &[CounterName], missing: &[CounterName]) {
        let lasting = missing.iter().filter(|counter| before.contains(counter));
        let lasting: Vec<CounterName> = lasting.cloned().collect();
        let logged = std::mem::replace(&mut *self.logged_missing.lock(), lasting.clone());
        if lasting.iter().any(|counter| !logged.contains(counter)) {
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
        let nodes = nodes.borrow();
        let status = self.publishing.status.borrow();
        let is_back = |name: &str, removed_at: Instant| {
            let mut nodes = nodes.values();
            nodes.any(|node| node.announcement.name == name && node.seen_at > removed_at)
        };
        let removed = status.removed.iter();
        let back = removed.filter(|(name, at)| is_back(name.as_str(), **at));
        back.map(|(name, _)| name.clone()).collect()
    }

    /// Records contact with the broker. A coordinator that was disconnected or paused long enough
    /// for a partition to move must first check that it knows all membership changes. Otherwise it
    /// could publish to queues that are about to be deleted.
    async fn record_contact(&mut self, broker: &mut Broker) -> Result<(), BrokerError> {
        let is_contact_stale = self
            .publishing
            .is_contact_stale(*self.publishing.last_contact.borrow());
        if is_contact_stale {
            self.catch_up(broker).await?;
            if let Some(why) = layout::check_all(broker).await? {
                self.refuse(why);
                return Ok(());
            }
        }
        self.publishing.last_contact.send_replace(Instant::now());
        Ok(())
    }

    fn is_declared(&self) -> bool {
        *self.publishing.declared.borrow()
    }

    /// Lets publishing begin.
    fn report_declared(&self) {
        self.publishing.declared.send_replace(true);
    }

    /// Declares the `replaced` marker if the `founded` marker has vanished since this node
    /// declared, which means that the broker was replaced.
    async fn mark_if_replaced(&self, broker: &mut Broker) -> Result<(), BrokerError> {
        if self.is_declared() && !broker.has(&Marker::Founded).await? {
            // Rule out an isolated broker node that has yet to rejoin the others.
            cluster_probe::check_founding(broker).await?;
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

    /// The counters that this coordinator currently uses; `None` if this node is a counter.
    fn named(&self) -> Option<NamedCounters> {
        match &self.role {
            AmqpRole::Coordinator {
                counters, former, ..
            } => Some(NamedCounters {
                counters: counters.clone(),
                former: former.clone(),
                layout: self.options.layout.clone(),
            }),
            AmqpRole::Counter { .. } => None,
        }
    }

    /// The requested set of counters, if it differs from the current set.
    fn next_named(&self) -> Option<(NamedCounters, Rename)> {
        let asked = self.renaming.asked.borrow().clone();
        asked.filter(|(asked, _)| self.named().is_some_and(|named| named != *asked))
    }

    fn options_for(&self, named: &NamedCounters) -> Arc<AmqpOptions> {
        Arc::new(AmqpOptions {
            layout: named.layout.clone(),
            ..AmqpOptions::clone(&self.options)
        })
    }

    fn take(&mut self, next: NamedCounters, broker: &mut Broker) {
        self.options = self.options_for(&next);
        broker.options = Arc::clone(&self.options);
        if let AmqpRole::Coordinator {
            counters, former, ..
        } = &mut self.role
        {
            (*counters, *former) = (next.counters, next.former);
        }
    }

    /// Switches to the latest requested counters before the first declaration, as a restart would.
    /// The current set may be the reason why declaring fails.
    fn begin_renamed(&mut self, broker: &mut Broker) {
        if let Some((next, _)) = self.next_named() {
            self.take(next, broker);
        }
    }

    /// Starts with the membership stored on the broker, because no counter has started with a later
    /// change yet. The coordinator then behaves as if it had read that change while running. Fails
    /// with `why` if this fallback is not possible.
    ///
    /// The replicas that the change replaces must be running. A broker restored from a copy may
    /// also lack changes that were completed, and nobody consumes the queues of those former
    /// replicas.
    async fn postpone(&mut self, broker: &mut Broker, why: BrokerError) -> Result<(), BrokerError> {
        let (
            AmqpRole::Coordinator {
                counters, nodes, ..
            },
            Some(layout),
        ) = (&self.role, &self.options.layout)
        else {
            return Err(why);
        };
        let changes = layout::stored_changes(broker, layout).await?;
        let Some(stored) = layout.named_after(changes, &self.options.prefix) else {
            return Err(why);
        };
        let mut nodes = nodes.clone();
        let since = Instant::now();
        let replaced = || {
            stored
                .counters
                .iter()
                .filter(|name| !counters.contains(name))
        };
        let heard = nodes.wait_for(|nodes| replaced().all(|name| is_heard(nodes, name, since)));
        let are_heard = matches!(timeout(REPLACED_WAIT, heard).await, Ok(Ok(_)));
        // A refusal is not final: another coordinator may just have stored the change.
        if !are_heard || self.declare_for(&stored, broker).await?.is_err() {
            return Err(why);
        }
        if replaced().next().is_some() {
            tracing::warn!(
                ?counters,
                "no counter has started with the last change of the counters; the previous ones \
                 stay in use until these are complete. If a name is wrong, run headcount \
                 placement revert"
            );
        }
        self.take(stored, broker);
        // Report the counters before the first batch, because reads must rely on the counters that
        // receive it.
        set(
            &self.publishing.status,
            |status| &mut status.named,
            self.named(),
        );
        self.report_declared();
        Ok(())
    }

    /// Retries a pending rename at once, because the stored layout may have changed during a long
    /// loss of contact.
    async fn catch_up(&mut self, broker: &mut Broker) -> Result<(), BrokerError> {
        self.renaming.checked_at = None;
        self.rename(broker).await
    }

    /// Switches to the requested counters if the rename is due, and reports the counters in use.
    async fn rename(&mut self, broker: &mut Broker) -> Result<(), BrokerError> {
        if let Some((next, when)) = self.next_named()
            && (when == Rename::Now || self.renaming.is_overtaken(broker).await?)
        {
            match self.declare_for(&next, broker).await {
                Ok(Ok(())) => self.take(next, broker),
                Ok(Err(why)) => self.renaming.log_refusal(why),
                Err(error) if layout::is_not_begun(&error) => {
                    self.renaming.log_refusal(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        let status = &self.publishing.status;
        let targets = &self.publishing.targets;
        let reached = status.borrow().reached.clone();
        if targets.borrow().is_subset(&reached) {
            set(status, |status| &mut status.named, self.named());
        }
        Ok(())
    }

    /// Declares the queues for `next`, and publishes to them from the next attempt on. The inner
    /// error explains why the change is refused.
    async fn declare_for(
        &self,
        next: &NamedCounters,
        broker: &Broker,
    ) -> Result<Result<(), String>, BrokerError> {
        let (AmqpRole::Coordinator { nodes, .. } | AmqpRole::Counter { nodes, .. }) = &self.role;
        let mut known = known_counters(&nodes.borrow());
        let status = &self.publishing.status;
        known.retain(|counter| !status.borrow().removed.contains_key(counter));
        let mut broker = broker.with_own_channel();
        broker.options = self.options_for(next);
        self.mark_if_replaced(&mut broker).await?;
        if let Err(why) = bootstrap::declare(&mut broker, &next.counters, &known).await? {
            return Ok(Err(why));
        }
        let former = inspect_queues(&mut broker, &next.former.iter().cloned().collect()).await?;
        let mut targets = self.publishing.targets.borrow().clone();
        targets.extend(next.counters.iter().cloned().chain(former.existing()));
        self.publishing.set_targets(targets);
        Ok(Ok(()))
    }
}

/// Declares, then watches the queues; reconnects whenever the connection is lost.
pub(super) async fn run(mut monitor: QueueMonitor) {
    let mut dialer = Dialer::new(Arc::clone(&monitor.options), "control");
    while monitor.publishing.status.borrow().fatal.is_none() {
        let link = dialer.dial().await;
        let mut broker = Broker::new(Arc::clone(&monitor.options), &link);
        match work(&mut monitor, &mut broker, &mut dialer).await {
            Ok(()) => return,
            Err(error) if error.is_declaration_conflict() => {
                monitor.refuse(error.explain_conflict());
            }
            Err(error) => dialer.note_failure(&error),
        }
        link.close().await;
    }
}

async fn work(
    monitor: &mut QueueMonitor,
    broker: &mut Broker,
    dialer: &mut Dialer,
) -> Result<(), BrokerError> {
    if monitor.is_declared() {
        cluster_probe::check(broker, OnSilence::Refuse).await?;
        // The broker may have been replaced, and others may have bootstrapped it.
        monitor.record_contact(broker).await?;
        if let Some(why) = layout::check(broker).await? {
            monitor.refuse(why);
        }
    } else {
        prepare(monitor, broker).await?;
    }
    let removed = monitor.publishing.status.borrow().removed.clone();
    let queues = inspect_queues(broker, &removed.into_keys().collect()).await?;
    recheck_removed(monitor, broker, queues.existing()).await?;
    let mut seal = SealKeeper::default();
    let mut ticks = tokio::time::interval(broker.options.depth_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while monitor.publishing.status.borrow().fatal.is_none() {
        tokio::select! {
            asked = monitor.declarations.recv() => {
                let Some(asked) = asked else { return Ok(()) };
                let mut all = vec![asked];
                while let Ok(another) = monitor.declarations.try_recv() {
                    all.push(another);
                }
                watch_queues(monitor, broker, Declaring::Now).await?;
                for asked in all {
                    let _ = asked.send(());
                }
            }
            _ = ticks.tick() => {
                let back = monitor.removed_that_announced();
                recheck_removed(monitor, broker, back).await?;
                watch_queues(monitor, broker, Declaring::WhenMissing).await?;
                monitor.record_contact(broker).await?;
                monitor.rename(broker).await?;
                if seal.keep(broker).await? == Sealing::OtherSecret {
                    monitor.refuse(sealing::SEALED_WITH_OTHER_SECRET.to_owned());
                }
                // Reset the backoff only after a successful check, because a temporarily
                // unavailable queue fails every check.
                dialer.reset_backoff();
            }
        }
    }
    Ok(())
}

/// Declares as a coordinator; waits for the bootstrap as a counter.
async fn prepare(monitor: &mut QueueMonitor, broker: &mut Broker) -> Result<(), BrokerError> {
    monitor.begin_renamed(broker);
    match &monitor.role {
        AmqpRole::Coordinator {
            counters,
            former,
            nodes,
        } => {
            let known = known_counters(&nodes.borrow());
            let declared = match bootstrap::declare(broker, counters, &known).await {
                Err(why) if layout::is_not_begun(&why) => {
                    return monitor.postpone(broker, why).await;
                }
                declared => declared?,
            };
            if let Err(why) = declared {
                monitor.refuse(why);
                return Ok(());
            }
            // Without a queue, a former counter was removed, perhaps from an earlier broker.
            let queues = inspect_queues(broker, &former.iter().cloned().collect()).await?;
            let targets = counters.iter().cloned().chain(queues.existing());
            monitor.publishing.set_targets(targets.collect());
        }
        AmqpRole::Counter { .. } => {
            while cluster_probe::check(broker, OnSilence::Ignore).await? == ProbeResult::Nothing {
                cluster_probe::wait_or_move_on(&broker.options).await?;
            }
        }
    }
    monitor.report_declared();
    Ok(())
}

/// When to redeclare missing queues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Declaring {
    /// At once, because a message was returned.
    Now,
    /// Only after two consecutive misses, because RabbitMQ may still be deleting the queue.
    WhenMissing,
}

/// The state of the counters' queues.
#[derive(Debug, Default)]
struct Queues {
    depths: Vec<(CounterName, u64)>,
    missing: Vec<CounterName>,
    unavailable: Vec<CounterName>,
}

impl Queues {
    /// The counters that have a queue.
    fn existing(&self) -> Vec<CounterName> {
        let there = self.depths.iter().map(|(counter, _)| counter);
        there.chain(&self.unavailable).cloned().collect()
    }
}

/// Reads the queue depths and redeclares the missing queues of named counters, which may be waiting
/// for a coordinator, for example to bootstrap a replaced broker. Also redeclares missing exchanges
/// with all bindings. Afterwards, batches go to the named counters and to every other known counter
/// that has a queue.
async fn watch_queues(
    monitor: &QueueMonitor,
    broker: &mut Broker,
    declaring: Declaring,
) -> Result<(), BrokerError> {
    let (counters, nodes) = match &monitor.role {
        AmqpRole::Coordinator {
            counters, nodes, ..
        } => (counters, nodes),
        AmqpRole::Counter { name, nodes } => {
            let mut targets = BTreeSet::from([name.clone()]);
            targets.extend(known_counters(&nodes.borrow()));
            monitor.publishing.set_targets(targets);
            return Ok(());
        }
    };
    let mut known = known_counters(&nodes.borrow());
    let mut watched: BTreeSet<CounterName> = counters.iter().cloned().collect();
    watched.extend(known.iter().cloned());
    // Counters that have become silent still receive their batches.
    watched.extend(monitor.publishing.status.borrow().reached.iter().cloned());
    // Former counters may be targets without having been reached yet.
    watched.extend(monitor.publishing.targets.borrow().iter().cloned());
    let status = &monitor.publishing.status;
    let stays = |counter: &CounterName| !status.borrow().removed.contains_key(counter);
    let before = status.borrow().missing.clone();
    watched.retain(stays);
    let mut queues = inspect_queues(broker, &watched).await?;
    note_removed(status, broker, &mut queues.missing).await?;
    watched.retain(stays);
    known.retain(stays);
    monitor.log_missing(&before, &queues.missing);
    // A removed counter in the settings prevents a coordinator from starting, but does not stop a
    // running one.
    let mut named = counters.clone();
    named.retain(stays);
    let again = |counter| {
        named.contains(counter) && (declaring == Declaring::Now || before.contains(counter))
    };
    let lacks_exchange = lacks_exchange(broker).await?;
    if queues.missing.iter().any(again) || lacks_exchange {
        monitor.mark_if_replaced(broker).await?;
        match bootstrap::declare(broker, &named, &known).await? {
            Ok(()) => queues = inspect_queues(broker, &watched).await?,
            Err(why) => tracing::error!(why, "missing queues were not declared"),
        }
    }
    let targets = named.into_iter().chain(queues.existing());
    monitor.publishing.set_targets(targets.collect());
    set(status, |status| &mut status.missing, queues.missing);
    set(status, |status| &mut status.depths, queues.depths);
    Ok(())
}

/// Whether an item exchange or the `founded` marker is missing; counters wait for both. A copy of
/// the broker's disk taken during the bootstrap can have all queues but no `founded` marker.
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

/// Reinstates each of `counters` whose `removed` marker is gone. Callers pass only counters that
/// have reappeared, either by announcing themselves or because an older copy of the broker still
/// has their queue. A broker that lost all its state therefore does not revive a removed counter.
async fn recheck_removed(
    monitor: &QueueMonitor,
    broker: &mut Broker,
    counters: impl IntoIterator<Item = CounterName>,
) -> Result<(), BrokerError> {
    let status = &monitor.publishing.status;
    for counter in counters {
        if !broker.has(&Marker::Removed(counter.clone())).await? {
            status.send_modify(|status| {
                status.removed.remove(&counter);
            });
        }
    }
    Ok(())
}

/// Moves the counters that have a `removed` marker from `missing` to [`LogStatus::removed`].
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
async fn inspect_queues(
    broker: &mut Broker,
    counters: &BTreeSet<CounterName>,
) -> Result<Queues, BrokerError> {
    let mut queues = Queues::default();
    for counter in counters {
        let depth = match broker.depth(counter).await {
            // The queue exists, but its length is unknown for now; the others are still checked.
            Err(error) if error.is_unavailable() => {
                tracing::debug!(%error, %counter, "queue is temporarily unavailable");
                queues.unavailable.push(counter.clone());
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

/// The state of a requested switch to another set of counters.
struct Renaming {
    asked: watch::Receiver<Option<(NamedCounters, Rename)>>,
    /// When the broker was last checked for a newer membership change.
    checked_at: Option<Instant>,
    logged_refusal: Option<String>,
}

impl Renaming {
    /// Whether the broker has a membership change that the current layout lacks. Rate-limited:
    /// returns false between checks.
    async fn is_overtaken(&mut self, broker: &mut Broker) -> Result<bool, BrokerError> {
        if self
            .checked_at
            .is_some_and(|at| at.elapsed() < STORED_INTERVAL)
        {
            return Ok(false);
        }
        self.checked_at = Some(Instant::now());
        layout::lacks_change(broker).await
    }

    fn log_refusal(&mut self, why: String) {
        if self.logged_refusal.as_ref() != Some(&why) {
            tracing::error!(why, "change of counters refused; the previous ones stay");
            self.logged_refusal = Some(why);
        }
    }
}

/// Whether counter `name` has announced itself at or after `since`.
fn is_heard(nodes: &Nodes, name: &CounterName, since: Instant) -> bool {
    nodes.values().any(|peer| {
        let node = &peer.announcement;
        let is_match = node.role == Role::Counter && node.name == name.as_str();
        is_match && !node.is_unmet && peer.seen_at >= since
    })
}

//! A running coordinator takes other counters from its settings, because partitions move.
//!
//! Invariant: it declares for them as a coordinator that starts would, and its layout changes with
//! its names, never before. It reports names only once every batch has a copy for each of them, and
//! for each former counter that has a queue.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{Control, bootstrap, known_counters, layout, look_at};
use crate::broker_error::BrokerError;
use crate::publisher::{NamedCounters, Rename, set};
use crate::topology::Broker;
use crate::{AmqpOptions, AmqpRole, Nodes, Role};
use headcount_model::CounterName;

/// Interval at which a coordinator with names that are not due looks whether another one has stored
/// them. Each look in vain costs a channel and a line in the broker's log.
const STORED_INTERVAL: Duration = Duration::from_secs(10);

/// How long a coordinator that starts listens for the replicas that a change would replace. They
/// announce themselves each second.
const REPLACED_WAIT: Duration = Duration::from_secs(5);

/// The names that the settings ask for.
pub(super) struct Renaming {
    asked: watch::Receiver<Option<(NamedCounters, Rename)>>,
    /// When it last looked whether they are stored, on this connection.
    looked_at: Option<Instant>,
    told_refusal: Option<String>,
}

impl Renaming {
    pub(super) fn new(asked: watch::Receiver<Option<(NamedCounters, Rename)>>) -> Self {
        Self {
            asked,
            looked_at: None,
            told_refusal: None,
        }
    }

    /// Whether the broker has a change that the names in use lack.
    async fn is_overtaken(&mut self, broker: &mut Broker) -> Result<bool, BrokerError> {
        if self
            .looked_at
            .is_some_and(|at| at.elapsed() < STORED_INTERVAL)
        {
            return Ok(false);
        }
        self.looked_at = Some(Instant::now());
        layout::lacks_change(broker).await
    }

    fn tell_refusal(&mut self, why: String) {
        if self.told_refusal.as_ref() != Some(&why) {
            tracing::error!(why, "change of counters refused; the previous ones stay");
            self.told_refusal = Some(why);
        }
    }
}

/// Whether a counter has announced itself `since` then.
fn is_heard(nodes: &Nodes, name: &CounterName, since: Instant) -> bool {
    nodes.values().any(|sighting| {
        let node = &sighting.announcement;
        let is_it = node.role == Role::Counter && node.name == name.as_str();
        is_it && !node.is_unmet && sighting.seen_at >= since
    })
}

impl Control {
    /// The names in use; `None` for a counter.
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

    /// The names that were asked for, unless they are in use.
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

    /// Before anything is declared: begins with the names that were asked for last, as after a
    /// restart. The present ones may be why it can't declare.
    pub(super) fn begin_renamed(&mut self, broker: &mut Broker) {
        if let Some((next, _)) = self.next_named() {
            self.take(next, broker);
        }
    }

    /// Starts with the names that the broker has, because no counter has begun with a later change.
    /// It is then a coordinator that read that change while it ran. Fails with `why` if it can't.
    ///
    /// The replicas that the change replaces must be heard. A broker that was restored from a copy
    /// also lacks changes that were finished, and nobody reads the queues of their former replicas.
    pub(super) async fn postpone(
        &mut self,
        broker: &mut Broker,
        why: BrokerError,
    ) -> Result<(), BrokerError> {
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
        let (mut nodes, since) = (nodes.clone(), Instant::now());
        let replaced = || stored.counters.iter().filter(|it| !counters.contains(it));
        let heard = nodes.wait_for(|nodes| replaced().all(|it| is_heard(nodes, it, since)));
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
        // Before the first batch, because reads must count on the counters that get it.
        set(&self.publishing.status, |it| &mut it.named, self.named());
        self.publishing.declared.send_replace(true);
        Ok(())
    }

    /// After a long absence: takes the names that were asked for, if the broker has moved on.
    pub(super) async fn catch_up(&mut self, broker: &mut Broker) -> Result<(), BrokerError> {
        self.renaming.looked_at = None;
        self.rename(broker).await
    }

    /// Takes the names that were asked for if it is time, and reports those in use.
    pub(super) async fn rename(&mut self, broker: &mut Broker) -> Result<(), BrokerError> {
        if let Some((next, when)) = self.next_named()
            && (when == Rename::Now || self.renaming.is_overtaken(broker).await?)
        {
            match self.declare_for(&next, broker).await {
                Ok(Ok(())) => self.take(next, broker),
                Ok(Err(why)) => self.renaming.tell_refusal(why),
                Err(error) if layout::is_not_begun(&error) => {
                    self.renaming.tell_refusal(error.to_string());
                }
                Err(error) => return Err(error),
            }
        }
        let (status, targets) = (&self.publishing.status, &self.publishing.targets);
        let reached = status.borrow().reached.clone();
        if targets.borrow().is_subset(&reached) {
            set(status, |status| &mut status.named, self.named());
        }
        Ok(())
    }

    /// Declares for other names, and publishes to them from the next attempt on. The inner error
    /// says why the broker refuses them.
    async fn declare_for(
        &self,
        next: &NamedCounters,
        broker: &Broker,
    ) -> Result<Result<(), String>, BrokerError> {
        let (AmqpRole::Coordinator { nodes, .. } | AmqpRole::Counter { nodes, .. }) = &self.role;
        let mut known = known_counters(&nodes.borrow());
        let status = &self.publishing.status;
        known.retain(|counter| !status.borrow().removed.contains_key(counter));
        let mut broker = broker.again();
        broker.options = self.options_for(next);
        self.leave_word(&mut broker).await?;
        if let Err(why) = bootstrap::declare(&mut broker, &next.counters, &known).await? {
            return Ok(Err(why));
        }
        let former = look_at(&mut broker, &next.former.iter().cloned().collect()).await?;
        let mut targets = self.publishing.targets.borrow().clone();
        targets.extend(next.counters.iter().cloned().chain(former.existing()));
        self.publishing.set_targets(targets);
        Ok(Ok(()))
    }
}

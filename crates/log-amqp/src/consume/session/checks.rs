//! The checks that a session runs before and while it consumes.
//!
//! Invariant: checks are read-only.

use std::sync::Arc;

use tokio::time::{Instant, timeout};

use super::ConsumerSession;
use crate::broker::{Broker, BrokerError, Dialer, Marker};
use crate::consume::startup::StartupFacts;
use crate::discovery::presence::{LISTEN_INTERVALS, has_coordinator, wait_for};
use crate::identity::cluster_probe::{self, OnSilence, ProbeResult};
use crate::identity::generation::QueueContent;
use crate::identity::generation_queue;
use crate::identity::sealing::{self, Sealing};
use crate::peers::announcement;
use headcount_replication::{BatchId, CounterName, KeptGeneration};

impl ConsumerSession {
    /// Checks whether the connected broker node carries the cluster. Finding no generation on any
    /// broker node is inconclusive until a coordinator has announced which counters exist.
    /// Otherwise a new counter could place its generation at a broker node that answers alone.
    ///
    /// # Errors
    /// When another node carries the cluster, or may carry it.
    pub(super) async fn find_cluster(
        &mut self,
        broker: &mut Broker,
    ) -> Result<ProbeResult, BrokerError> {
        if let Some(here) = self.try_to_find_cluster(broker).await? {
            return Ok(here);
        }
        let wait = self.options.presence_interval * LISTEN_INTERVALS;
        // Try again even after a timeout: announcements from other counters may be enough.
        let _ = timeout(wait, wait_for(&mut self.nodes, has_coordinator)).await;
        self.try_to_find_cluster(broker).await?.ok_or_else(|| {
            BrokerError::undone(
                "this counter cannot tell which node of the broker carries the cluster until it \
                 hears a coordinator; start one if none runs. Trying the next address",
            )
        })
    }

    /// Returns `None` if the counter names known so far are not enough to decide.
    async fn try_to_find_cluster(
        &self,
        broker: &mut Broker,
    ) -> Result<Option<ProbeResult>, BrokerError> {
        // Evaluate this before the probe, which uses only the names known by then.
        let knows_all = self.options.urls.len() < 2 || has_coordinator(&self.nodes.borrow());
        let may_be_proven = knows_all || cluster_probe::has_witness(broker).await;
        let here = cluster_probe::check(broker, OnSilence::Ignore).await?;
        let is_decided = match here {
            ProbeResult::Nothing => true,
            ProbeResult::Markers => knows_all,
            ProbeResult::Cluster => may_be_proven,
        };
        Ok(is_decided.then_some(here))
    }

    /// Gathers the inputs of the startup protocol, and the counter's sentinels. `kept` is the
    /// store's generation, and `here` is the result of [`Self::find_cluster`].
    pub(super) async fn inspect(
        &self,
        broker: &mut Broker,
        kept: Option<KeptGeneration>,
        here: ProbeResult,
    ) -> Result<(StartupFacts, Vec<BatchId>), BrokerError> {
        let name = &self.name;
        let founded = broker.has(&Marker::Founded).await?;
        if founded && here == ProbeResult::Nothing && self.options.urls.len() >= 2 {
            return Err(BrokerError::undone(
                "this broker node has just learnt of the cluster, maybe from imported definitions; \
                 checking again",
            ));
        }
        let (generation, sentinels) = if founded {
            generation_queue::inspect(broker, name, kept).await?
        } else {
            (QueueContent::default(), Vec::new())
        };
        // Read `founding` before `started`. A counter declares `started` before it deletes
        // `founding`, so in this order even a lagging broker node shows at least one of them.
        let founding = broker.has(&Marker::Founding(name.clone())).await?;
        // Finding the store's own generation also proves that the counter has used this broker.
        let started = generation.own || broker.has(&Marker::Started(name.clone())).await?;
        let awaits_peers = !self.status.borrow().awaited.is_empty();
        let facts = StartupFacts {
            founded,
            founding,
            started,
            lost: broker.has(&Marker::Lost(name.clone())).await?,
            replaced: broker.has(&Marker::Replaced).await?,
            removed: broker.has(&Marker::Removed(name.clone())).await?,
            queues: broker.depth(name).await?.is_some(),
            cancelled: self.cancelled,
            vanished: self.vanished,
            first: self.first,
            awaits_peers,
            unnamed: self.is_unnamed(),
            generation,
            sealed_with_other_secret: sealing::inspect(broker).await? == Sealing::OtherSecret,
        };
        Ok((facts, sentinels))
    }

    /// Whether the queues still have their consumer, no coordinator omits this counter, and, if
    /// `may_be_marked`, no marker reports a new loss. The removal of the counter needs no check: it
    /// ends the consumer.
    pub(super) async fn may_keep_consuming(
        &self,
        broker: &mut Broker,
        may_be_marked: bool,
    ) -> Result<bool, BrokerError> {
        let is_consumed = is_consumed(broker, &self.name).await?;
        let is_marked_lost = may_be_marked && broker.has(&Marker::Lost(self.name.clone())).await?;
        Ok(is_consumed && !is_marked_lost && !self.is_unnamed())
    }

    /// Whether a coordinator that does not name this counter may have acknowledged batches while
    /// the counter was away. This is reported at most once in an incarnation, because coordinators
    /// publish to a counter whose announcements they receive.
    fn is_unnamed(&self) -> bool {
        !self.has_reported_history
            && announcement::is_unnamed(&self.nodes.borrow(), &self.name, Instant::now())
    }

    /// Whether the counter has a `lost` or `removed` marker. No deliveries are consumed during this
    /// check, so if the reply is stuck behind a large backlog, the check uses a second connection.
    pub(super) async fn is_marked_lost_or_removed(
        &self,
        broker: &Broker,
    ) -> Result<bool, BrokerError> {
        // Use a separate channel, because the request may be abandoned.
        let mut own = broker.with_own_channel();
        tokio::select! {
            biased;
            is_marked = self.has_marker(&mut own) => return is_marked,
            () = broker.window.exhausted() => {}
        }
        let mut dialer = Dialer::new(Arc::clone(&self.options), "checking markers");
        let dialed = dialer.dial_once_at(broker.address).await;
        let link = dialed.map_err(|(_, error)| error)?;
        let mut other = Broker::new(Arc::clone(&self.options), &link);
        let is_marked = self.has_marker(&mut other).await;
        link.close().await;
        is_marked
    }

    async fn has_marker(&self, broker: &mut Broker) -> Result<bool, BrokerError> {
        let lost = Marker::Lost(self.name.clone());
        Ok(broker.has(&lost).await? || broker.has(&Marker::Removed(self.name.clone())).await?)
    }
}

/// Whether the broker reports a consumer for the queue. If it does not, that is no proof of a
/// loss: the next run of the startup protocol detects losses.
async fn is_consumed(broker: &mut Broker, name: &CounterName) -> Result<bool, BrokerError> {
    Ok(broker.consumers(&broker.names.queue(name)).await? > 0)
}

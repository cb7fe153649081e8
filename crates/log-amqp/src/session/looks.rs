//! The checks of a session: before it consumes, and while it consumes.
//!
//! Invariant: a check changes nothing.

use tokio::time::{Instant, timeout};

use super::super::broker_error::BrokerError;
use super::super::discovery::wait_for;
use super::super::elsewhere::{self, Knows, Silent};
use super::super::generation::QueueContent;
use super::super::listening::{LISTEN_INTERVALS, has_coordinator};
use super::super::names::Marker;
use super::super::sealing::{self, Sealing};
use super::super::startup::Facts;
use super::super::topology::Broker;
use super::super::{announcement, delivery_streams, generation_queue};
use super::ConsumerSession;
use headcount_model::KeptGeneration;

/// One of so many checks also looks for the `lost` marker. It is not done every time because
/// RabbitMQ logs an error when the marker does not exist.
const TOLD_LOOKS: u32 = 4;

impl ConsumerSession {
    /// Checks what the node of `broker` knows of the cluster. That no node has a generation means
    /// nothing until a coordinator has told which counters there are
    /// (`docs/testing/schedules.md`, 35).
    ///
    /// # Errors
    /// When another node carries the cluster, or may carry it.
    pub(super) async fn find_cluster(&mut self, broker: &mut Broker) -> Result<Knows, BrokerError> {
        if let Some(here) = self.try_to_find_cluster(broker).await? {
            return Ok(here);
        }
        let wait = self.options.presence_interval * LISTEN_INTERVALS;
        // The names of other counters may be enough.
        let _ = timeout(wait, wait_for(&mut self.nodes, has_coordinator)).await;
        self.try_to_find_cluster(broker).await?.ok_or_else(|| {
            BrokerError::undone(
                "this counter cannot tell which node of the broker carries the cluster until it \
                 hears a coordinator; start one if none runs. Trying the next address",
            )
        })
    }

    /// `None` if the names that this counter has heard do not decide it.
    async fn try_to_find_cluster(&self, broker: &mut Broker) -> Result<Option<Knows>, BrokerError> {
        // Before the check, which uses the names that were heard until then.
        let knows_all = self.options.urls.len() < 2 || has_coordinator(&self.nodes.borrow());
        let may_be_proven = knows_all || elsewhere::has_witness(broker).await;
        let here = elsewhere::check(broker, Silent::Passes).await?;
        let is_decided = match here {
            Knows::Nothing => true,
            Knows::Markers => knows_all,
            Knows::Cluster => may_be_proven,
        };
        Ok(is_decided.then_some(here))
    }

    /// Reads all facts that decide what to do before consuming. `kept` is the store's generation,
    /// `here` the result of [`Self::find_cluster`].
    pub(super) async fn look(
        &self,
        broker: &mut Broker,
        kept: Option<KeptGeneration>,
        here: Knows,
    ) -> Result<Facts, BrokerError> {
        let name = &self.name;
        let founded = broker.has(&Marker::Founded).await?;
        if founded && here == Knows::Nothing && self.options.urls.len() >= 2 {
            return Err(BrokerError::undone(
                "this broker node has just learnt of the cluster, maybe from imported definitions; \
                 checking again",
            ));
        }
        let generation = match founded {
            true => generation_queue::look(broker, name, kept).await?,
            false => QueueContent::default(),
        };
        // Before `started`, which is declared before this one is deleted: a node that lags must not
        // show neither.
        let founding = broker.has(&Marker::Founding(name.clone())).await?;
        // The queue holds what this store placed there, so it has consumed from this broker.
        let started = generation.own || broker.has(&Marker::Started(name.clone())).await?;
        Ok(Facts {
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
            unnamed: self.is_unnamed(),
            generation,
            is_of_another: sealing::look(broker).await? == Sealing::ByAnother,
        })
    }

    /// Whether the queues still have their consumer, no coordinator omits this counter, and, in one
    /// of [`TOLD_LOOKS`] checks, no marker reports a new loss. The removal of the counter needs no
    /// check: it ends the consumer.
    pub(super) async fn is_as_settled(
        &self,
        broker: &mut Broker,
        looked: u32,
    ) -> Result<bool, BrokerError> {
        let is_consumed = delivery_streams::is_consumed(broker, &self.name).await?;
        let looks = looked.is_multiple_of(TOLD_LOOKS);
        let is_told = looks && broker.has(&Marker::Lost(self.name.clone())).await?;
        Ok(is_consumed && !is_told && !self.is_unnamed())
    }

    /// Whether a coordinator that does not name this counter may have acknowledged batches while
    /// the counter was away. This is reported at most once in an incarnation, because coordinators
    /// publish to a counter whose announcements they receive.
    fn is_unnamed(&self) -> bool {
        !self.told && announcement::is_unnamed(&self.nodes.borrow(), &self.name, Instant::now())
    }

    /// Whether a marker reports a loss, or the counter's removal.
    pub(super) async fn is_told_of(&self, broker: &mut Broker) -> Result<bool, BrokerError> {
        let lost = Marker::Lost(self.name.clone());
        Ok(broker.has(&lost).await? || broker.has(&Marker::Removed(self.name.clone())).await?)
    }
}

//! The state that the handlers of a coordinator share.
//!
//! Invariant: the configuration is immutable once the routes are built.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use tokio::sync::watch;

use crate::backup::Backups;
use crate::body::parsers::Parsers;
use crate::body::{Bodies, BodyLimits};
use crate::connection::auth::Guard;
use crate::connection::tls::Certificate;
use crate::error::Problem;
use crate::flagged::Flagged;
use crate::history::Live;
use crate::json::to_json;
use crate::request::grant::Grant;
use crate::response::{Whole, whole};
use crate::slow_spends::RecentSpends;
use headcount_auth::ClusterSecret;
use headcount_coordinator::plan::Planner;
use headcount_coordinator::spend::{Lock, Spends};
use headcount_coordinator::{CounterInfo, PartitionedCoordinator};
use headcount_keys::Keys;
use headcount_replication::Service;
use headcount_rpc::{ErasureNotifier, SpendForwarder};

/// Limits on requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HttpLimits {
    /// Maximum number of items in one request.
    pub items_max: usize,
    /// Size and time limits of bodies.
    pub bodies: BodyLimits,
}

/// The state that the handlers of a coordinator share.
pub struct App {
    pub(crate) coordinator: PartitionedCoordinator,
    pub(crate) limits: HttpLimits,
    /// Which service this is.
    pub(crate) service: watch::Receiver<Service>,
    /// Whether posted items become events, timestamped with the current time.
    pub(crate) dates_items: bool,
    /// Whether the ids of readings are kept as text, not only as hashes.
    pub(crate) keeps_reading_ids: bool,
    pub(crate) bodies: Bodies,
    pub(crate) parsers: Parsers,
    /// Guards the endpoint with which operators accept losses, if there is one.
    pub(crate) loss: Option<Guard>,
    /// Answers requests for backups.
    pub(crate) backups: Option<Arc<Backups>>,
    /// The API keys that requests need, if there are any.
    pub(crate) keys: Keys,
    /// Returns the broker's current error, if any.
    pub(crate) refusal: BrokerRefusal,
    /// A guarantee that the counters' queue type does not provide.
    pub(crate) caveat: Option<&'static str>,
    pub(crate) certificate: Option<Certificate>,
    pub(crate) render_metrics: Box<dyn Fn() -> String + Send + Sync>,
    pub(crate) live: Live,
    pub(crate) flagged: Flagged,
    pub(crate) recent_spends: RecentSpends,
    pub(crate) spends: Arc<Spends>,
    /// Guards the endpoint for forwarded spends; `None` on a single node.
    pub(crate) forwarded_spends: Option<Guard>,
    /// `None` on a single node.
    pub(crate) erasure_notices: Option<ErasureNotices>,
}

/// Tells other coordinators of erasures, and guards the endpoint that receives their notices.
pub(crate) struct ErasureNotices {
    pub(crate) client: Arc<dyn ErasureNotifier>,
    pub(crate) guard: Guard,
}

impl App {
    /// Creates the state of the handlers for a coordinator.
    pub fn new(
        coordinator: impl Into<PartitionedCoordinator>,
        limits: HttpLimits,
        render_metrics: Box<dyn Fn() -> String + Send + Sync>,
    ) -> Self {
        // Makes the metric appear with 0, so that its first increase is visible.
        Problem::count_bodies_in_flight(0);
        let coordinator = coordinator.into();
        Self {
            spends: Arc::new(Spends::new(coordinator.clone())),
            coordinator,
            limits,
            service: watch::Sender::default().subscribe(),
            dates_items: false,
            keeps_reading_ids: true,
            bodies: Bodies::new(limits.bodies),
            parsers: Parsers::default(),
            keys: Keys::default(),
            refusal: Box::new(|| None),
            caveat: None,
            certificate: None,
            loss: None,
            backups: None,
            render_metrics,
            live: Live::default(),
            flagged: Flagged::new(),
            recent_spends: RecentSpends::new(),
            forwarded_spends: None,
            erasure_notices: None,
        }
    }

    /// Decides spends only while holding `lock`, and otherwise forwards them with `client`. Every
    /// coordinator of a cluster needs this. Forwarded spends must be signed with `secret`.
    pub fn with_spend_lock(
        self,
        lock: Arc<dyn Lock>,
        client: Arc<dyn SpendForwarder>,
        secret: Option<ClusterSecret>,
    ) -> Self {
        Self {
            spends: Arc::new(Spends::in_cluster(self.coordinator.clone(), lock, client)),
            forwarded_spends: Some(Guard::new(secret)),
            ..self
        }
    }

    /// Acknowledges an erasure only after telling the other coordinators with `client`. Their
    /// notices must be signed with `secret`.
    pub fn with_erasure_notices(
        self,
        client: Arc<dyn ErasureNotifier>,
        secret: Option<ClusterSecret>,
    ) -> Self {
        let guard = Guard::new(secret);
        Self {
            erasure_notices: Some(ErasureNotices { client, guard }),
            ..self
        }
    }

    /// Returns a future for the shutdown, which finishes the waiting spends and releases the lock.
    pub fn close_spends(&self) -> impl Future<Output = ()> + Send + use<> {
        let spends = Arc::clone(&self.spends);
        async move { spends.close().await }
    }

    /// Returns a future that releases the estimates of reservations as they become overdue.
    pub fn keep_sweeping(&self) -> impl Future<Output = !> + Send + use<> {
        let spends = Arc::clone(&self.spends);
        async move { spends.keep_sweeping().await }
    }

    /// Sets which service this is. A coordinator learns that from its counters.
    pub fn with_service(self, service: watch::Receiver<Service>) -> Self {
        Self { service, ..self }
    }

    /// Sets the note on a guarantee that the queue type does not provide; `/counters` reports it.
    pub fn with_caveat(self, caveat: Option<&'static str>) -> Self {
        Self { caveat, ..self }
    }

    /// Sets the node's certificate; `/counters` reports its expiry.
    pub fn with_certificate(self, certificate: Option<Certificate>) -> Self {
        Self {
            certificate,
            ..self
        }
    }

    /// Sets the callback that returns the broker's current error, for `/readyz`.
    pub fn with_refusal(
        self,
        refusal: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        Self {
            refusal: Box::new(refusal),
            ..self
        }
    }

    /// Sets whether `POST /items` turns items into events, timestamped with the current time.
    pub fn with_dated_items(self, dates_items: bool) -> Self {
        Self {
            dates_items,
            ..self
        }
    }

    /// Sets whether the ids of readings are kept as text, so that lists show them.
    pub fn with_reading_ids(self, keeps_reading_ids: bool) -> Self {
        Self {
            keeps_reading_ids,
            ..self
        }
    }

    /// Sets the API keys that requests need.
    pub fn with_keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    /// Plans reads in the share of the request's key.
    pub(crate) fn planner<'a>(&'a self, grant: &'a Grant) -> Planner<'a> {
        Planner::new(&self.coordinator, grant.key_name())
    }

    /// When the last complete backup began, as far as this node and its `counters` know.
    pub(crate) fn last_backup_ms(&self, counters: &[CounterInfo]) -> Option<u64> {
        let statuses = counters
            .iter()
            .filter_map(|counter| counter.status.as_ref().ok());
        let own = self.backups.as_deref().and_then(Backups::last_ms);
        statuses
            .filter_map(|status| status.last_backup_ms)
            .chain(own)
            .max()
    }

    /// How current a follower's backup was at its last report.
    pub(crate) fn followed_backup_ms(&self) -> Option<u64> {
        self.backups.as_deref()?.followed_to_ms()
    }

    /// Whether a tenant is erased, as far as the coordinator has learned from reads.
    pub(crate) async fn is_erased(&self, tenant: &str) -> bool {
        let erased = self.coordinator.learn_erased().await;
        erased.is_some() && self.coordinator.is_erased(tenant)
    }

    /// Creates a JSON response that counts against the memory budget if it is large, because a slow
    /// client keeps the response in memory.
    pub(crate) fn large_answer(
        &self,
        grant: &Grant,
        value: &impl Serialize,
    ) -> Result<Whole, Problem> {
        self.large_json(grant, to_json(value))
    }

    /// Like [`Self::large_answer`], for a value that is serialized already.
    pub(crate) fn large_json(&self, grant: &Grant, json: Bytes) -> Result<Whole, Problem> {
        self.bodies.hold(grant.client(), json).map(whole)
    }

    /// Adds the endpoint from which operators get backups.
    pub fn with_backups(self, backups: Backups) -> Self {
        Self {
            backups: Some(Arc::new(backups)),
            ..self
        }
    }

    /// Adds the endpoint with which operators accept losses. Its requests must present `secret`;
    /// without a secret, all requests are allowed.
    pub fn with_loss_acceptance(self, secret: Option<ClusterSecret>) -> Self {
        Self {
            loss: Some(Guard::new(secret)),
            ..self
        }
    }
}

/// A callback that returns the broker's current error, if any.
pub(crate) type BrokerRefusal = Box<dyn Fn() -> Option<String> + Send + Sync>;

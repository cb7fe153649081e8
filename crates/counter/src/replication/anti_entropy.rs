//! Anti-entropy: carries out what [`catch_up`](crate::catch_up) decides. It queries peers, sends
//! barriers and fetches snapshots.
//!
//! Invariant: anti-entropy never blocks consumption. One round runs at a time, and a failed round
//! leaves no changes other than fully ingested snapshots.
//!
//! A snapshot that is fetched takes effect as a whole, or not at all.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use thiserror::Error;
use tokio::time::Instant;

use super::barriers::{Barriers, NoBarrier};
use super::peer_position::ask_position;
use crate::LocalCounter;
use crate::catch_up::{CatchUpAction, Holding, PeerInfo, next, notice};
use crate::snapshot::{SnapshotDecoder, SnapshotError};
use crate::task::control::{Command, ControlError, CounterControl, SnapshotCollector};
use headcount_log::Log;
use headcount_replication::{BatchId, Requirement};
use headcount_rpc::{Coverage, Peer, QueryError, ReadRequirement, Replica, Revision};
use headcount_runtime::supervisor::Ended;
use headcount_store::StoreReader;
use headcount_telemetry as telemetry;
use headcount_telemetry::GaugeShare;

/// How long a counter waits for all coordinators to publish to its queue. After that, the counter
/// fetches a snapshot anyway, and needs a second snapshot to become complete.
const REACHED_PATIENCE: Duration = Duration::from_secs(15);

/// How long after a loss a counter waits for a complete peer to apply its barrier. After that, the
/// counter fetches a snapshot anyway, and needs a second snapshot to become complete.
const BARRIER_PATIENCE: Duration = Duration::from_secs(30);

/// How long to keep a barrier that a complete counter has not applied yet. A counter that always
/// lags by a few seconds misses the current round's barrier, but applies an earlier round's. After
/// a restart or a purge of its queue, it never applies the barrier.
const KEPT_MAX: Duration = Duration::from_secs(600);

/// Delay after a snapshot ran out of disk space. Long, because a retry transfers everything again.
const FULL_PAUSE: Duration = Duration::from_secs(60);

/// Intervals and timeouts of [`AntiEntropy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AntiEntropyOptions {
    /// Interval at which a counter that is not complete looks for a complete one.
    pub incomplete_interval: Duration,
    /// Interval at which a complete counter compares itself with its peers.
    pub complete_interval: Duration,
    /// Timeout for a peer to report what it holds, if its position is short.
    pub ask_timeout: Duration,
    /// Timeout for the next bytes of a snapshot.
    pub snapshot_idle_timeout: Duration,
}

impl Default for AntiEntropyOptions {
    fn default() -> Self {
        Self {
            incomplete_interval: Duration::from_secs(1),
            complete_interval: Duration::from_secs(3),
            ask_timeout: Duration::from_secs(2),
            snapshot_idle_timeout: Duration::from_secs(30),
        }
    }
}

/// The peers that are reachable now.
pub type Peers = Arc<dyn Fn() -> Vec<Arc<dyn Peer>> + Send + Sync>;

/// Why batches appended from now on may not reach this counter's queue, according to announcements
/// since the given moment; `None` if all reach it.
pub type NotReached = Arc<dyn Fn(Instant) -> Option<String> + Send + Sync>;

/// Why the counter with this name may lack acknowledged batches although it is complete; `None` if
/// it is trusted.
pub type Distrust = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// What anti-entropy knows about its cluster.
#[derive(Clone)]
pub struct Cluster {
    /// The peers.
    pub peers: Peers,
    /// Whether the coordinators publish to this counter's queue.
    pub not_reached: NotReached,
}

/// Detects and fetches the batches that one counter misses.
pub struct AntiEntropy<R, L> {
    pub(crate) own: LocalCounter<R>,
    pub(crate) control: CounterControl,
    barriers: Barriers<R, L>,
    pub(crate) cluster: Cluster,
    distrust: Distrust,
    pub(crate) options: AntiEntropyOptions,
    reported: Option<(bool, u64)>,
    waits_for: Option<String>,
    /// How often the log had reported a possible loss, and when that number was noticed.
    lost: (u64, Instant),
    /// Barriers of an earlier round, when they passed, and how many losses there were. Since then,
    /// all batches have reached this counter.
    kept: Option<(Vec<BatchId>, Instant, u64)>,
    /// For each peer, the last revision at which this counter had all of the peer's batches.
    compared: HashMap<String, Revision>,
    /// The forks of each peer.
    pub(crate) forks: HashMap<String, PeerForks>,
    /// The missing batches that no reachable counter has.
    unfillable: GaugeShare,
}

/// Why a round ended early. The next round starts from the beginning.
#[derive(Debug, Error)]
pub(crate) enum RoundError {
    #[error(transparent)]
    NoBarrier(#[from] NoBarrier),
    #[error("the snapshot of {peer} failed: {detail}")]
    Peer { peer: String, detail: String },
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Own(#[from] QueryError),
}

impl<R: StoreReader, L: Log> AntiEntropy<R, L> {
    /// Creates anti-entropy for `own`. `barriers` must use the same counter's queue.
    pub fn new(
        own: LocalCounter<R>,
        control: CounterControl,
        barriers: Barriers<R, L>,
        cluster: Cluster,
        options: AntiEntropyOptions,
    ) -> Self {
        Self {
            own,
            control,
            barriers,
            cluster,
            distrust: Arc::new(|_| None),
            options,
            reported: None,
            waits_for: None,
            lost: (0, Instant::now()),
            kept: None,
            compared: HashMap::new(),
            forks: HashMap::new(),
            unfillable: GaugeShare::of(telemetry::HOLES_UNFILLABLE),
        }
    }

    /// Sets which peers can't make this counter complete.
    pub fn distrusting(self, distrust: Distrust) -> Self {
        Self { distrust, ..self }
    }

    /// Runs rounds until the counter's task ends.
    pub async fn run(mut self) -> Ended {
        while !self.control.has_ended() {
            let span = tracing::info_span!("catch_up", counter = self.own.name());
            let complete = match telemetry::traced(span, || self.run_once()).await {
                Ok(complete) => complete,
                Err(RoundError::Control(ControlError::Ended)) => return Ended::Done,
                Err(RoundError::Control(error)) => {
                    tracing::error!(
                        %error,
                        "catch-up failed: the disk is full; free about as much space as the peer's \
                         data directory takes, in addition to the space in use"
                    );
                    tokio::time::sleep(FULL_PAUSE).await;
                    false
                }
                Err(error) => {
                    tracing::warn!(%error, "catch-up round failed; retrying");
                    false
                }
            };
            let pause = if complete {
                self.options.complete_interval
            } else {
                self.options.incomplete_interval
            };
            tokio::time::sleep(pause).await;
        }
        Ended::Done
    }

    /// Runs one round, and fetches forks if nothing else is missing. Returns whether this counter
    /// is complete.
    async fn run_once(&mut self) -> Result<bool, RoundError> {
        let is_complete = self.round().await?;
        if is_complete {
            self.fetch_forks().await?;
        }
        Ok(is_complete)
    }

    /// Runs one round. Returns whether this counter is complete.
    async fn round(&mut self) -> Result<bool, RoundError> {
        if self.own.is_halted() {
            // A halted counter receives no barriers, so a round could prove nothing.
            return Ok(false);
        }
        // Read this first: a loss that is reported later requires a round of its own.
        let losses = self.own.losses();
        let views = self.ask_peers(None).await;
        // A peer that has restarted lists its whole position, for which it may have lacked time.
        let has_answered = |name: &String| views.iter().any(|view| view.name == *name);
        self.compared.retain(|name, _| has_answered(name));
        let own = self.own_holding(&named_by(&views));
        let Some(noticed) = notice(&own, &views) else {
            let compared = views.into_iter().map(|view| (view.name, view.revision));
            self.compared.extend(compared);
            self.report(true, &Requirement::default());
            return Ok(true);
        };
        let reached = own.complete || !self.waits_to_be_reached();
        self.kept
            .take_if(|(_, at, of)| !reached || *of != losses || at.elapsed() > KEPT_MAX);
        let is_soon = has_complete(&views) && self.lost.1.elapsed() < REACHED_PATIENCE;
        if !reached && (noticed.is_empty() || is_soon) {
            return Ok(false);
        }
        if !own.complete && noticed.is_empty() && !has_complete(&views) {
            // No peer can help, and the barrier would stay in the queue of a peer that is down.
            self.report(false, &noticed);
            return Ok(false);
        }
        self.tell_waiting("waits for a barrier to pass through its queue");
        let barriers = self.barriers.pass().await?;
        self.fetch_missing(&noticed, barriers, losses, reached)
            .await
    }

    /// The rest of a round, once its barriers have passed. `losses` were reported before they were
    /// sent. Returns whether this counter is complete.
    async fn fetch_missing(
        &mut self,
        noticed: &Requirement,
        barriers: Vec<BatchId>,
        losses: u64,
        reached: bool,
    ) -> Result<bool, RoundError> {
        let mut tried = Vec::new();
        loop {
            let own = self.own_holding(noticed);
            let missing = noticed.minus(&own.position);
            if own.complete && missing.is_empty() {
                self.report(true, &Requirement::default());
                return Ok(true);
            }
            let views = self.ask_peers_behind(&barriers).await;
            if self.own.losses() != losses {
                // No snapshot of this round could make the counter complete. An empty store reports
                // its loss only once it consumes, which a slow broker delays into the first round.
                tracing::info!("catch-up begins again: the log has reported a possible loss");
                return Ok(false);
            }
            let awaits_peer = !own.complete && has_complete(&views);
            let is_patient = awaits_peer && reached && self.lost.1.elapsed() < BARRIER_PATIENCE;
            match next(&own, noticed, &views, &tried, reached) {
                CatchUpAction::Fetch {
                    peer,
                    holding,
                    completes,
                } if completes || !is_patient => {
                    if own.complete {
                        log_missed(&missing);
                    }
                    let why = why_fetched(&own, completes, reached);
                    let completes = completes.then_some(losses);
                    self.fetch_if_possible(&peer, why, &holding, completes)
                        .await?;
                    tried.push(peer);
                }
                CatchUpAction::Done {
                    unfillable,
                    complete,
                } if !awaits_peer => {
                    self.report(complete, &unfillable);
                    return Ok(complete && unfillable.is_empty());
                }
                CatchUpAction::Fetch { .. } | CatchUpAction::Done { .. } => {
                    self.tell("waits until a complete counter has applied all batches");
                    let passed = reached.then(|| (barriers, Instant::now(), losses));
                    self.kept = self.kept.take().or(passed);
                    return Ok(false);
                }
            }
        }
    }

    /// Whether a coordinator may append batches that do not reach this counter's queue. A counter
    /// that became complete then would miss them. Call this before the barrier: batches that were
    /// appended so far without this counter precede the barrier in the queues of its peers.
    fn waits_to_be_reached(&mut self) -> bool {
        if self.lost.0 != self.own.losses() {
            self.lost = (self.own.losses(), Instant::now());
        }
        let why = (self.cluster.not_reached)(self.lost.1);
        if let Some(why) = why.as_ref().filter(|_| self.waits_for != why) {
            tracing::info!(
                why,
                "catch-up deferred: new batches may not reach this counter's queue"
            );
        }
        if let Some(why) = &why {
            self.tell(format!(
                "waits until all new batches reach its queue: {why}"
            ));
        }
        self.waits_for = why;
        self.waits_for.is_some()
    }

    /// Records what this counter does, or waits for, to become complete.
    pub(crate) fn tell(&self, what: impl Into<String>) {
        self.own.set_catch_up(Some(what.into()));
    }

    /// Like `tell`, but adds why a peer that may be complete is distrusted.
    fn tell_waiting(&self, what: &str) {
        let mut peers = (self.cluster.peers)().into_iter();
        match peers.find_map(|peer| (self.distrust)(peer.name())) {
            Some(why) => self.tell(format!("{what}, and needs an older replica: {why}")),
            None => self.tell(what),
        }
    }

    /// What each reachable peer holds, once `barriers` have passed through its queue or the wait is
    /// over. With `None`, peers leave out what did not change since they were compared.
    async fn ask_peers(&self, barriers: Option<&[BatchId]>) -> Vec<PeerInfo> {
        let wait = match barriers {
            Some(_) => self.options.ask_timeout,
            None => Duration::ZERO,
        };
        self.ask_peers_within(barriers, wait).await
    }

    /// What each reachable peer holds once `barriers`, or the barriers kept from earlier rounds,
    /// have passed through its queue.
    async fn ask_peers_behind(&self, barriers: &[BatchId]) -> Vec<PeerInfo> {
        let mut views = self.ask_peers(Some(barriers)).await;
        if let Some((kept, ..)) = &self.kept {
            for now in self.ask_peers_within(Some(kept), Duration::ZERO).await {
                let behind = |view: &&mut PeerInfo| view.name == now.name && !view.barrier;
                if let Some(view) = views.iter_mut().find(behind) {
                    *view = now;
                }
            }
        }
        views
    }

    async fn ask_peers_within(
        &self,
        barriers: Option<&[BatchId]>,
        wait: Duration,
    ) -> Vec<PeerInfo> {
        let compared = &self.compared;
        let distrust = &self.distrust;
        let peers = (self.cluster.peers)();
        let asked = peers.iter().map(|peer| async move {
            let since = compared.get(peer.name()).copied();
            let requirement = ReadRequirement {
                since: since.filter(|_| barriers.is_none()),
                barriers: barriers.unwrap_or_default().to_vec(),
                wait,
                ..ReadRequirement::whole()
            };
            let coverage = ask_position(&**peer, &requirement, self.options.ask_timeout).await?;
            Some(PeerInfo {
                name: peer.name().to_owned(),
                barrier: coverage.barriers,
                revision: coverage.revision(),
                holding: holding(coverage, distrust(peer.name()).is_none()),
            })
        });
        let views = futures_util::future::join_all(asked).await;
        views.into_iter().flatten().collect()
    }

    /// This counter's position, restricted to the epochs in `named` and the epochs with holes.
    fn own_holding(&self, named: &Requirement) -> Holding {
        let committed = self.own.reader.committed();
        let mut position = Requirement::default();
        for (epoch, _) in named.iter() {
            if let Some(part) = committed.position().get(epoch) {
                position.add_all(epoch, &part.sequences);
            }
        }
        position.union_with(&committed.position().with_holes());
        Holding {
            complete: committed.complete(),
            position,
        }
    }

    /// Logs what keeps this counter from being complete, when that changes.
    fn report(&mut self, complete: bool, unfillable: &Requirement) {
        if complete {
            self.own.set_catch_up(None);
        } else {
            self.tell_waiting("waits for a complete counter");
        }
        let state = (complete, unfillable.count());
        self.unfillable.set(unfillable.count() as f64);
        if self.reported == Some(state) {
            return;
        }
        let first = self.reported.is_none();
        self.reported = Some(state);
        match state {
            (true, 0) if first => {}
            (true, 0) => tracing::info!("catch-up finished: this counter is complete"),
            (true, missing) => tracing::warn!(
                missing,
                "no reachable counter has these batches; see headcount accept-loss --help"
            ),
            (false, _) => tracing::warn!(
                "this counter is not complete and no complete counter answers; no count is exact \
                 until one does (if none ever will, see headcount accept-loss --help)"
            ),
        }
    }
}

/// Why a snapshot is fetched, and why it is not the last one, for the log.
fn why_fetched(own: &Holding, completes: bool, reached: bool) -> &'static str {
    if own.complete {
        "batches are missing"
    } else if completes {
        "this counter is not complete"
    } else if reached {
        "no complete counter has applied this counter's barrier, so another snapshot will follow"
    } else {
        "new batches may not reach this counter's queue, so another snapshot will follow"
    }
}

fn log_missed(missing: &Requirement) {
    tracing::warn!(
        batches = missing.count(),
        "batches did not come through this counter's queue, which may have been purged; fetching \
         them from a peer"
    );
}

/// The epochs that any peer names.
fn named_by(peers: &[PeerInfo]) -> Requirement {
    let mut named = Requirement::default();
    for peer in peers {
        named.union_with(&peer.holding.position);
    }
    named
}

fn has_complete(peers: &[PeerInfo]) -> bool {
    peers.iter().any(|peer| peer.holding.complete)
}

/// What a counter holds, according to an answer for which no batch was required.
fn holding(coverage: Coverage, is_trusted: bool) -> Holding {
    Holding {
        // No batch was required, so only an incomplete counter reports that it lacks some.
        complete: is_trusted && coverage.has_batches,
        position: coverage.covered,
    }
}

/// How many forks a peer has reported.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PeerForks {
    seen: u64,
    /// The number of forks as of the last snapshot fetched because of forks.
    fetched: u64,
}

impl PeerForks {
    /// Notes what a peer reports now. Returns whether it has forks that are not fetched yet, and no
    /// new ones since the last report: while two coordinators share an epoch, more may follow.
    fn note(&mut self, forks: u64) -> bool {
        let is_settled = std::mem::replace(&mut self.seen, forks) == forks;
        // A peer that was restarted counts from 0.
        self.fetched = self.fetched.min(forks);
        is_settled && forks > self.fetched
    }
}

impl<R: StoreReader, L: Log> AntiEntropy<R, L> {
    /// Fetches forks from peers: two different batches with the same sequence. Positions do not
    /// show that a counter has only one of the two, if its coordinator died before all queues had
    /// both.
    pub(crate) async fn fetch_forks(&mut self) -> Result<(), RoundError> {
        for peer in (self.cluster.peers)() {
            let status = tokio::time::timeout(self.options.ask_timeout, peer.status());
            let Ok(Ok(status)) = status.await else {
                continue;
            };
            let forks = self.forks.entry(peer.name().to_owned()).or_default();
            let is_due = forks.note(status.forks);
            let holding = Requirement::default();
            let why = "the peer has two batches with one sequence";
            if is_due
                && self
                    .fetch_if_possible(peer.name(), why, &holding, None)
                    .await?
            {
                let forks = self.forks.entry(peer.name().to_owned()).or_default();
                forks.fetched = status.forks;
            }
        }
        Ok(())
    }

    /// Tries to ingest a snapshot. Returns `false` if the peer or the transfer fails.
    pub(crate) async fn fetch_if_possible(
        &self,
        peer: &str,
        why: &str,
        holding: &Requirement,
        completes: Option<u64>,
    ) -> Result<bool, RoundError> {
        tracing::info!(peer, why, "fetching snapshot");
        let Err(error) = self.fetch(peer, holding, completes).await else {
            return Ok(true);
        };
        self.control.send(Command::Abandon).await?;
        match error {
            RoundError::Control(_) => Err(error),
            error => {
                tracing::warn!(%error, "snapshot ingest failed");
                Ok(false)
            }
        }
    }

    /// Passes the snapshot of the peer `name` to the counter, except for the keys that the returned
    /// collector still holds.
    async fn receive(&self, name: &str) -> Result<SnapshotCollector, RoundError> {
        let fault = |detail: String| RoundError::Peer {
            peer: name.to_owned(),
            detail,
        };
        let mut peers = (self.cluster.peers)().into_iter();
        let peer = peers.find(|peer| peer.name() == name);
        let peer = peer.ok_or_else(|| fault("the peer is no longer reachable".into()))?;
        self.tell(format!("receives a snapshot of {name}"));
        let mut stream = peer
            .snapshot()
            .await
            .map_err(|error| fault(error.to_string()))?;
        self.control.send(Command::Begin).await?;
        let mut decoder = SnapshotDecoder::default();
        let mut collector = SnapshotCollector::default();
        let broken = |error: SnapshotError| fault(error.to_string());
        loop {
            let idle = self.options.snapshot_idle_timeout;
            let bytes = tokio::time::timeout(idle, stream.next())
                .await
                .map_err(|_| fault("the stream stalled".into()))?;
            let Some(bytes) = bytes else { break };
            let bytes = bytes.map_err(|error| fault(error.to_string()))?;
            decoder.push(&bytes).map_err(broken)?;
            while let Some(part) = decoder.next().map_err(broken)? {
                if let Some(keys) = collector.take(part) {
                    let arrived = collector.progress();
                    self.tell(format!("receives a snapshot of {name}: {arrived} so far"));
                    self.control.send(Command::Keys(keys)).await?;
                }
            }
        }
        decoder.finish().map_err(broken)?;
        Ok(collector)
    }

    /// Ingests the snapshot of the peer `name`, which must hold at least `holding`. The counter
    /// becomes complete if `completes` still equals the number of losses that its log has reported.
    async fn fetch(
        &self,
        name: &str,
        holding: &Requirement,
        completes: Option<u64>,
    ) -> Result<(), RoundError> {
        let started = Instant::now();
        let collector = self.receive(name).await?;
        let received = collector.progress();
        self.control.send(Command::Keys(collector.keys)).await?;
        let position = collector.position.unwrap_or_default();
        // Otherwise the peer has lost batches since it reported them.
        if !holding.minus(&position.requirement()).is_empty() {
            return Err(RoundError::Peer {
                peer: name.to_owned(),
                detail: "it lacks batches that the peer had reported".into(),
            });
        }
        let finish = Command::Finish {
            position,
            completes,
        };
        self.tell(format!(
            "has received a snapshot of {name} with {received}, and merges it; they count when \
             the merge ends, which may take longer than the transfer"
        ));
        self.control.send(finish).await?;
        let after_loss = completes.is_some();
        self.own.has_caught_up(name, &received, after_loss);
        telemetry::count(telemetry::SNAPSHOTS_INGESTED, 1);
        let took_ms = started.elapsed().as_millis() as u64;
        tracing::info!(
            peer = name,
            items = collector.items,
            events = collector.sightings,
            readings = collector.readings,
            took_ms,
            "snapshot ingested"
        );
        Ok(())
    }
}

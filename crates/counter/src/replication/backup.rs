//! Backups of a counter while it runs.
//!
//! Invariant: a backup has everything that was acknowledged before it was requested. A counter that
//! may lack something refuses.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::{Semaphore, oneshot};

use super::barriers::NoBarrier;
use super::peer::stream;
use super::peer_position::ask_position;
use crate::task::control::{Command, ControlError, CounterControl};
use crate::{Distrust, LocalCounter, Peers};
use headcount_replication::{BatchId, Requirement};
use headcount_rpc::{
    AllEpochs, BackupObstacle, BackupRefused, BackupSource, QueryError, ReadRequirement, Replica,
    SnapshotStream, Status,
};
use headcount_runtime::clock::now_ms;
use headcount_store::{StoreError, StoreReader};

/// Chunks of a backup, in order.
pub type BackupChunks = Box<dyn Iterator<Item = Result<Vec<u8>, StoreError>> + Send>;

/// Copies the store's files: all but the runs with these fingerprints, as of a time in milliseconds
/// since the Unix epoch.
pub type CopyFiles = Arc<dyn Fn(&[String], u64) -> Result<BackupChunks, StoreError> + Send + Sync>;

/// Passes barriers through the counter's queue, and returns them.
pub type PassBarriers =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<BatchId>, NoBarrier>> + Send + Sync>;

/// Returns the batches that the counter has heard to be confirmed, and lacks.
pub type Lacking = Arc<dyn Fn() -> Requirement + Send + Sync>;

/// Timeout for a peer to apply a barrier, and then to report a short position.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the counter to get batches that it knows of.
const COVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes backups of one counter, one at a time.
pub struct Backups<R> {
    counter: LocalCounter<R>,
    control: CounterControl,
    copy: CopyFiles,
    pass_barriers: PassBarriers,
    peers: Peers,
    distrust: Distrust,
    lacking: Lacking,
    /// Whether the counter is standalone: all acknowledged data is committed, even on a full disk.
    is_alone: bool,
    one: Arc<Semaphore>,
}

impl<R: StoreReader> Backups<R> {
    /// Backups of `counter`, whose store `copy` copies. Without a cluster, everything acknowledged
    /// is committed, and there are no peers.
    pub fn new(counter: LocalCounter<R>, control: CounterControl, copy: CopyFiles) -> Self {
        Self {
            counter,
            control,
            copy,
            pass_barriers: Arc::new(|| async { Ok(Vec::new()) }.boxed()),
            peers: Arc::new(Vec::new),
            distrust: Arc::new(|_| None),
            lacking: Arc::new(Requirement::default),
            is_alone: true,
            one: Arc::new(Semaphore::new(1)),
        }
    }

    /// Sets how a counter of a cluster proves that it has everything.
    pub fn in_cluster(mut self, pass: PassBarriers, peers: Peers, lacking: Lacking) -> Self {
        (self.pass_barriers, self.peers, self.lacking) = (pass, peers, lacking);
        self.is_alone = false;
        self
    }

    /// Sets which counters cannot vouch for completeness. If this counter is distrusted, it needs a
    /// trusted peer.
    pub fn distrusting(self, distrust: Distrust) -> Self {
        Self { distrust, ..self }
    }

    /// Waits until a copy of the store has everything that was acknowledged before.
    ///
    /// # Errors
    /// The counter may be incomplete, or is in a cluster and cannot write a checkpoint.
    pub async fn prepare(&self) -> Result<(), BackupRefused> {
        tracing::info!(counter = self.counter.name(), "backup requested");
        // A hole counts only after the barriers: a sentinel makes one of a mere backlog.
        self.check(|status| status.complete).await?;
        let passed = (self.pass_barriers)().await;
        let barriers = passed.map_err(|error| {
            BackupRefused::NotComplete(
                BackupObstacle::Outage,
                format!("{error}; the counter is far behind, or the broker is not reachable"),
            )
        })?;
        self.get_what_peers_have(&barriers).await?;
        self.check(Status::is_whole).await?;
        self.get_what_was_confirmed().await?;
        match self.control.send(Command::Checkpoint).await {
            Ok(()) => {}
            // The backup reads the unflushed commits from memory.
            Err(ControlError::Full(_)) if self.is_alone => {}
            Err(ControlError::Full(what)) => return Err(BackupRefused::Full(what)),
            Err(error) => return Err(QueryError::Unreachable(error.to_string()).into()),
        }
        // Check again: the checkpoint includes any loss reported in the meantime.
        self.check(Status::is_whole).await
    }

    async fn begin(&self, has: Vec<String>) -> Result<SnapshotStream, BackupRefused> {
        let one = Arc::clone(&self.one).try_acquire_owned();
        let permit = one.map_err(|_| BackupRefused::Busy)?;
        let taken_at_ms = now_ms();
        self.prepare().await?;
        let copy = Arc::clone(&self.copy);
        let (full, mut was_full) = oneshot::channel();
        let chunks = move || {
            let chunks = copy(&has, taken_at_ms).inspect_err(|error| {
                if error.is_full() {
                    let _ = full.send(format!("{error}{}", error.remedy()));
                }
            })?;
            // Held until the last chunk was read.
            Ok(chunks.inspect(move |_| {
                let _held = &permit;
            }))
        };
        let begun = stream(chunks).await;
        begun.map_err(|error| {
            was_full
                .try_recv()
                .map_or(error.into(), BackupRefused::Full)
        })
    }

    /// Waits until the counter has every batch that any peer had after the barriers. A coordinator
    /// that does not list this counter may have acknowledged batches without publishing them to
    /// this counter's queue, and a queue may have lost its last batches.
    async fn get_what_peers_have(&self, barriers: &[BatchId]) -> Result<(), BackupRefused> {
        let after = ReadRequirement {
            barriers: barriers.to_vec(),
            wait: PEER_TIMEOUT,
            ..ReadRequirement::whole()
        };
        let peers = (self.peers)();
        let asked = peers
            .iter()
            .map(|peer| ask_position(&**peer, &after, PEER_TIMEOUT));
        let mut batches = Requirement::default();
        let mut doubt = (self.distrust)(self.counter.name());
        for (peer, answer) in peers.iter().zip(join_all(asked).await) {
            let Some(compared) = answer else {
                continue;
            };
            doubt.take_if(|_| compared.is_full() && (self.distrust)(peer.name()).is_none());
            batches.union_with(&compared.covered);
        }
        if let Some(why) = doubt {
            return Err(BackupRefused::NotComplete(BackupObstacle::Unready, why));
        }
        if self.gets(batches).await? {
            Ok(())
        } else {
            let why = format!(
                "the counter {} lacks batches that others have, and gets them soon; run the \
                 command again",
                self.counter.name()
            );
            Err(BackupRefused::NotComplete(BackupObstacle::Outage, why))
        }
    }

    /// Waits for the batches that other nodes have announced. If the queue has lost its last
    /// batches and the peers are down, neither a hole nor a comparison shows them.
    async fn get_what_was_confirmed(&self) -> Result<(), BackupRefused> {
        if self.gets((self.lacking)()).await? {
            return Ok(());
        }
        let why = format!(
            "the counter {} may lack items: confirmed batches have not come through its queue; \
             start the other counters, and see headcount status",
            self.counter.name()
        );
        Err(BackupRefused::NotComplete(BackupObstacle::Unready, why))
    }

    /// Whether the counter has `batches` within [`COVER_TIMEOUT`].
    async fn gets(&self, batches: Requirement) -> Result<bool, QueryError> {
        let all = ReadRequirement {
            batches,
            wait: COVER_TIMEOUT,
            all_epochs: AllEpochs::Omitted,
            ..ReadRequirement::default()
        };
        Ok(self.counter.coverage(&all).await?.has_batches)
    }

    /// Refuses with the cause and the remedy, unless the counter consumes and `suffices` holds.
    async fn check(&self, suffices: fn(&Status) -> bool) -> Result<(), BackupRefused> {
        let name = self.counter.name();
        let status = self.counter.status().await?;
        if let Some(problem) = status.problem.as_ref().filter(|_| !self.is_alone) {
            let why = format!("the counter {name} takes nothing from its queue: {problem}");
            return Err(BackupRefused::NotComplete(BackupObstacle::Lasting, why));
        }
        if suffices(&status) {
            return Ok(());
        }
        let why = status.lack().map(|why| format!(": {why}"));
        let why = why.unwrap_or_default();
        let others = self.complete_peers().await;
        let advice = match others.as_slice() {
            [] => "no other counter has everything; wait until one has, or run headcount \
                 accept-loss if that is not possible, which cannot be undone"
                .to_owned(),
            others => format!("back up a complete counter: {}", others.join(", ")),
        };
        let obstacle = if self.is_alone {
            BackupObstacle::Lasting
        } else {
            BackupObstacle::Unready
        };
        let why = format!("the counter {name} may lack items{why}; {advice}");
        Err(BackupRefused::NotComplete(obstacle, why))
    }

    /// The names of the peers that have everything.
    async fn complete_peers(&self) -> Vec<String> {
        let asked = (self.peers)().into_iter().map(|peer| async move {
            let status = peer.status().await.ok()?;
            status.is_whole().then(|| peer.name().to_owned())
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

impl<R: StoreReader> BackupSource for Backups<R> {
    fn backup(&self, has: Vec<String>) -> BoxFuture<'_, Result<SnapshotStream, BackupRefused>> {
        self.begin(has).boxed()
    }
}

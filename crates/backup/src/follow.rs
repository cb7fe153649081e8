//! `backup --follow`: keeps the backup of a single node current, in rounds over its partitions.
//!
//! Invariant: the partitions of one *generation* fit together, and the newest generation that all
//! partitions have is never deleted. Only a reopening can tear partitions apart, so the generation
//! is the service's count of reopenings, which was the same before and after their files were read.

use std::io::ErrorKind::{QuotaExceeded, StorageFull};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::client::origin_of;
use crate::{CopyError, keys, set, unusable};
use headcount_auth::ClusterSecret;
use headcount_data_dir::partition_dirs::{named_dirs, refuse_file};
use headcount_data_dir::system::raise_files_limit;
use headcount_model::Partitioning;
use headcount_replication::Service;
use headcount_rpc::messages::BackupPlan;
use headcount_rpc_client::{BackupClient, BackupFailure, FollowClient};
use headcount_store::StoreError;
use headcount_store::disk::{BackupError, FollowedDir, StoreHead};
use headcount_store::origin::OriginFile;

/// The time from one round to the next. A loss of the service's disk takes what came since.
const ROUND: Duration = Duration::from_millis(500);
/// The pause after the directory has failed. Each attempt may fill its disk again.
const TARGET_PAUSE: Duration = Duration::from_secs(5);
/// The least bytes of runs that a partition may receive in a round, whatever the rate.
const PARTITION_BYTES_MIN: usize = 256 << 10;

const CLUSTER: &str = "only a single node can be followed. A cluster has its replicas, so a lost \
                       disk loses nothing; back it up without --follow";

/// What a follower tells its operator.
pub enum FollowEvent<'e> {
    /// The backup is behind, and this many bytes were received since it was last current.
    Receiving(u64),
    /// The backup has become current, at the start or after a failure.
    Current(&'e Service),
    /// The follower waits, because of this failure.
    Waiting(&'e CopyError),
}

/// Why a round has failed.
enum Failure {
    Service(CopyError),
    Target(CopyError),
    /// Waiting does not help.
    Lasting(CopyError),
}

impl From<BackupFailure> for Failure {
    fn from(failure: BackupFailure) -> Self {
        Self::Service(failure.error.into())
    }
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Store(StoreError::Io(_) | StoreError::Full(_)) => {
                Self::Target(error.into())
            }
            BackupError::Store(StoreError::Damaged { .. }) => Self::Target(error.into()),
            _ => Self::Lasting(error.into()),
        }
    }
}

/// The backup of one partition.
struct Target {
    dir: FollowedDir,
    origin: OriginFile,
}

struct Follower<'a> {
    node: BackupClient<'a>,
    url: &'a str,
    to: &'a Path,
    bytes_per_s: usize,
    client: Option<FollowClient>,
    /// The first plan, whose service and partitions all later ones must have.
    first: Option<BackupPlan>,
    targets: Vec<Target>,
    /// Whether the last failure was a lack of space.
    is_full: bool,
    /// Whether there is a backup, and the last round has left it behind.
    is_lagging: bool,
    /// Whether the directory's times are older than its content.
    is_unstamped: bool,
    /// The time up to which the last round has copied everything.
    as_of_ms: Option<u64>,
    received_bytes: u64,
}

/// The plan of a single node, and a client for it.
async fn connect(node: BackupClient<'_>, url: &str) -> Result<(FollowClient, BackupPlan), Failure> {
    let plan = node.plan().await?;
    if plan.reopenings.is_none() {
        return Err(Failure::Lasting(unusable(url, CLUSTER)));
    }
    Ok((node.following().await?, plan))
}

/// The directory of each partition.
fn dirs_of(to: &Path, plan: &BackupPlan) -> Vec<PathBuf> {
    match Partitioning::new(plan.partitions).filter(|of| of.only().is_none()) {
        Some(of) => Vec::from_iter(of.all().map(|it| set::dir_to_read(to, (it, of)))),
        None => vec![to.to_owned()],
    }
}

impl Follower<'_> {
    fn open(&self, plan: &BackupPlan) -> Result<Vec<Target>, CopyError> {
        raise_files_limit();
        if let Some(of) = Partitioning::new(plan.partitions).filter(|of| of.only().is_none()) {
            let _lock = set::open(self.to, of)?;
            for partition in of.all() {
                let prepared = set::dir_to_write(self.to, (partition, of));
                prepared.map_err(|error| unusable(self.to.display(), error))?;
            }
        }
        let each = plan.stores.iter().zip(dirs_of(self.to, plan));
        let target = |(store, path): (_, PathBuf)| {
            let origin = origin_of(plan, store)?.ok_or_else(|| unusable(self.url, CLUSTER))?;
            let dir = FollowedDir::open(&path)?;
            Ok(Target { dir, origin })
        };
        each.map(target).collect()
    }

    /// Reports the last round, and returns the plan for the next one.
    async fn begin_round(&mut self) -> Result<(FollowClient, BackupPlan), Failure> {
        let client = match &self.client {
            Some(client) => client.clone(),
            None => connect(self.node, self.url).await?.0,
        };
        let plan = client.report(self.as_of_ms.take()).await?;
        let first = self.first.get_or_insert_with(|| plan.clone());
        if !first.service.is_same(&plan.service) || first.partitions != plan.partitions {
            let why = format!(
                "the service {} answers now, not {}. The backup is unchanged; follow this service \
                 into an empty directory",
                plan.service, first.service
            );
            return Err(Failure::Lasting(unusable(self.url, why)));
        }
        if self.targets.is_empty() {
            self.targets = self.open(&plan).map_err(Failure::Target)?;
        }
        if self.is_full {
            self.tidy()?;
            self.is_full = false;
        }
        self.client = Some(client.clone());
        Ok((client, plan))
    }

    /// Copies what is new. Returns how long after its beginning the next round is due.
    async fn round(&mut self) -> Result<Duration, Failure> {
        let (client, plan) = self.begin_round().await?;
        let share = ROUND.mul_f64(self.bytes_per_s as f64).as_secs() as usize / self.targets.len();
        let share = u32::try_from(share.max(PARTITION_BYTES_MIN)).unwrap_or(u32::MAX);
        // After a purge or a restart, no new commit can be restored until all runs have come.
        let share = if self.is_lagging { u32::MAX } else { share };
        let mut file_bytes = 0;
        for (store, Target { dir, .. }) in plan.stores.iter().zip(&mut self.targets) {
            let answer = client.changes(&store.counter, dir.request(share)?).await?;
            let [of_journal, of_files] = dir.take(&answer)?;
            self.is_unstamped |= of_journal > 0;
            self.received_bytes += (of_journal + of_files) as u64;
            file_bytes += of_files;
        }
        let has_several = self.targets.len() > 1;
        let generation = plan.reopenings.filter(|_| has_several).unwrap_or(0);
        if self.targets.iter().any(|it| it.dir.is_due(generation))
            && (!has_several || client.report(None).await?.reopenings == plan.reopenings)
        {
            for Target { dir, origin } in &mut self.targets {
                origin.needs_keys = plan.needs_keys;
                dir.install(generation, origin)?;
            }
            self.is_unstamped = true;
        }
        self.end_round(&plan, generation)?;
        let has_backup = |it: &Target| !it.dir.generations().is_empty();
        self.is_lagging = self.as_of_ms.is_none() && self.targets.iter().all(has_backup);
        if self.targets.iter().any(|it| it.dir.is_behind()) {
            // The rate limits only runs. The journal must keep up with the service.
            let paced = Duration::from_secs_f64(file_bytes as f64 / self.bytes_per_s as f64);
            return Ok(paced.min(if self.is_lagging {
                Duration::ZERO
            } else {
                ROUND
            }));
        }
        Ok(ROUND)
    }

    fn end_round(&mut self, plan: &BackupPlan, generation: u64) -> Result<(), Failure> {
        if self.targets.iter().all(|it| it.dir.has_lineage()) {
            for Target { dir, origin } in &mut self.targets {
                origin.needs_keys = plan.needs_keys;
                dir.keep_origin(origin)?;
            }
            keys::keep(self.to, plan).map_err(Failure::Target)?;
        }
        if self.targets.iter().all(|it| it.dir.is_current(generation)) {
            if std::mem::take(&mut self.is_unstamped) {
                (self.targets.iter_mut()).try_for_each(|it| it.dir.stamp(plan.now_ms))?;
            }
            set::set_torn(self.to, false).map_err(|error| self.target_failure(error))?;
            (self.as_of_ms, self.received_bytes) = (Some(plan.now_ms), 0);
        }
        self.tidy()
    }

    fn tidy(&mut self) -> Result<(), Failure> {
        let lock = set::lock_to_delete(self.to).map_err(|error| self.target_failure(error))?;
        if lock.is_some() {
            let each = Vec::from_iter(self.targets.iter().map(|it| it.dir.generations()));
            let generation = set::common_generation(&each);
            (self.targets.iter_mut()).try_for_each(|it| it.dir.tidy(generation, self.is_full))?;
        }
        Ok(())
    }

    fn target_failure(&self, error: std::io::Error) -> Failure {
        Failure::Target(unusable(self.to.display(), error))
    }
}

/// A network mount may report that only at a sync, which is never [`StoreError::Full`].
fn lacks_space(error: &CopyError) -> bool {
    let CopyError::Backup(BackupError::Store(StoreError::Io(error) | StoreError::Full(error))) =
        error
    else {
        return false;
    };
    matches!(error.source.kind(), StorageFull | QuotaExceeded)
}

/// Backs up the single node at `url` in the directory `to`, and keeps that backup current. Runs are
/// copied at `bytes_per_s`, unless the backup waits for them. Once it has begun, it waits out
/// failures of the node and of the disk.
///
/// Returns the failure that waiting cannot cure. The directory then has its last backup.
pub async fn follow(
    url: &str,
    secret: Option<&ClusterSecret>,
    bytes_per_s: usize,
    to: &Path,
    mut tell: impl FnMut(FollowEvent<'_>),
) -> CopyError {
    if let Err(error) = refuse_file(to, "--to") {
        return error.into();
    }
    let mut follower = Follower {
        node: BackupClient::new(url, secret),
        url,
        to,
        bytes_per_s,
        client: None,
        first: None,
        targets: Vec::new(),
        is_full: false,
        is_lagging: false,
        is_unstamped: false,
        as_of_ms: None,
        received_bytes: 0,
    };
    let mut has_begun = false;
    let mut is_told_current = false;
    let mut is_told_waiting = false;
    loop {
        let begun = Instant::now();
        let round = follower.round().await;
        // A wrong URL or directory must fail quickly.
        has_begun |= !follower.targets.is_empty();
        let (error, pause) = match round {
            Ok(due) => {
                match follower.as_of_ms.and(follower.first.as_ref()) {
                    Some(_) if is_told_current => {}
                    Some(plan) => {
                        tell(FollowEvent::Current(&plan.service));
                        (is_told_current, is_told_waiting) = (true, false);
                    }
                    None => tell(FollowEvent::Receiving(follower.received_bytes)),
                }
                tokio::time::sleep_until(begun + due).await;
                continue;
            }
            Err(Failure::Service(error)) if has_begun => {
                follower.client = None;
                (error, ROUND)
            }
            // Without its volume, the directory would be made again on another disk.
            Err(Failure::Target(error)) if has_begun && to.is_dir() => {
                follower.is_full = lacks_space(&error);
                follower.targets.clear();
                (error, TARGET_PAUSE)
            }
            Err(Failure::Service(error) | Failure::Target(error) | Failure::Lasting(error)) => {
                return error;
            }
        };
        if !is_told_waiting {
            tell(FollowEvent::Waiting(&error));
        }
        (is_told_current, is_told_waiting) = (false, true);
        sleep(pause).await;
    }
}

/// Whether a follower keeps the backup in `dir`.
pub fn is_followed(dir: &Path) -> bool {
    (named_dirs(dir).chain([dir.to_owned()])).any(|dir| FollowedDir::is_followed(&dir))
}

/// Waits at most `wait_max` until the follower of `to` has everything that was acknowledged before,
/// and then verifies the backup's checksums. Returns that time, in Unix milliseconds.
///
/// # Errors
/// The node does not answer, the follower stays behind, or the backup is damaged.
pub async fn await_follower(
    url: &str,
    secret: Option<&ClusterSecret>,
    to: &Path,
    wait_max: Duration,
) -> Result<u64, CopyError> {
    let connected = connect(BackupClient::new(url, secret), url).await;
    let (client, plan) = connected.map_err(|failure| match failure {
        Failure::Service(error) | Failure::Target(error) | Failure::Lasting(error) => error,
    })?;
    let deadline = Instant::now() + wait_max;
    let dirs = dirs_of(to, &plan);
    let mut heads = Vec::new();
    for store in &plan.stores {
        let answer = client.changes(&store.counter, StoreHead::request()).await;
        heads.push(StoreHead::of_answer(&answer.map_err(|it| it.error)?)?);
    }
    loop {
        // A revocation may come after the first plan, so that the follower never has that one.
        let now = client.report(None).await.map_err(|it| it.error)?;
        // The follower deletes purged text only between two of these looks.
        let held = set::hold(to)?;
        let mut is_there = keys::has_keys_of(to, &now);
        for (head, dir) in heads.iter().zip(&dirs) {
            is_there &= head.is_in(dir)?;
        }
        if is_there {
            dirs.iter().try_for_each(|dir| FollowedDir::verify(dir))?;
            return Ok(plan.now_ms);
        } else if Instant::now() >= deadline {
            let why = "its follower is behind; see the output of headcount backup --follow";
            return Err(unusable(to.display(), why));
        }
        drop(held);
        sleep(ROUND / 5).await;
    }
}

//! Assigns and persists each store's origin: the service and partition that the store belongs to.
//!
//! Invariant: in a cluster, service ids never pass between a restored store and its siblings.
//! Sharing an id would vouch for history that the cluster has not admitted.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tokio::sync::watch;

use crate::DirError;
use crate::consistency::{is_identified, place_of};
use crate::partition_dirs::{named_dirs, whole_of};
use crate::system::new_epoch;
use headcount_replication::{Origin, Restored, Service, ServiceId};
use headcount_runtime::clock::now_ms;
use headcount_store::data_dir::{DataDir, Identity, LOCAL_COUNTER};
use headcount_store::disk::{DiskReader, DiskStore};
use headcount_store::origin::of_dir;
use headcount_store::{Store, StoreError};

/// The origin of a store in `dir`.
pub fn origin_at(dir: &Path, service: Service, restored: Option<Restored>) -> Origin {
    let (partition, partitioning) = place_of(dir);
    Origin {
        service,
        partition,
        partitioning,
        restored,
    }
}

/// History that no other store is known to have.
pub fn new_history(taken_at_ms: u64, is_identified: bool) -> Result<Restored, DirError> {
    Ok(Restored {
        epoch: new_epoch()?,
        taken_at_ms,
        is_identified,
    })
}

/// All ids of these services.
pub fn union<'s>(services: impl IntoIterator<Item = &'s Service>) -> Service {
    Vec::from_iter(services.into_iter().flat_map(Service::ids).copied()).into()
}

/// The service of sibling stores: their recorded ids, or else an id derived from the oldest store.
/// The result is the same at every start, even if a full disk prevents saving it.
pub(crate) fn service_of(stores: &[(Identity, Option<Origin>)]) -> Service {
    let known = union(
        stores
            .iter()
            .filter_map(|(_, origin)| Some(&origin.as_ref()?.service)),
    );
    let own = stores
        .iter()
        .map(|(identity, _)| ServiceId::new(identity.created_at_ms, identity.cluster));
    match known.name() {
        Some(_) => known,
        None => Vec::from_iter(own.min()).into(),
    }
}

/// Assigns the open stores of `serve` to one service, and clears their restored state.
pub fn settle_local(dirs: &[PathBuf], stores: &[DiskStore]) -> Result<Vec<Origin>, DirError> {
    let found: Vec<_> = dirs
        .iter()
        .map(|dir| of_dir(dir))
        .collect::<Result<_, _>>()?;
    let service = service_of(&found);
    let mut origins = Vec::new();
    for ((dir, store), (_, before)) in dirs.iter().zip(stores).zip(found) {
        let origin = origin_at(dir, service.clone(), None);
        match before {
            Some(before) if before == origin => {}
            Some(before) if before.restored.is_some() => store.reader().keep_origin(&origin)?,
            _ => keep(&store.reader(), &origin),
        }
        origins.push(origin);
    }
    Ok(origins)
}

/// The origin of a counter's open store, which gets the node's id if it has none.
pub fn settle_replica(dir: &Path, reader: &DiskReader) -> Result<Origin, StoreError> {
    let restored = match of_dir(dir)?.1 {
        Some(origin) if origin.service.name().is_some() => return Ok(origin),
        origin => origin.and_then(|origin| origin.restored),
    };
    let kind = |restored: Option<Restored>| restored.map(|restored| restored.is_identified);
    let beside = whole_of(dir)
        .into_iter()
        .flat_map(|(whole, _)| Vec::from_iter(named_dirs(&whole)));
    let found = beside
        .chain([dir.to_owned()])
        .filter_map(|dir| of_dir(&dir).ok());
    let alike = found.filter(|(_, origin)| {
        kind(origin.as_ref().and_then(|origin| origin.restored)) == kind(restored)
    });
    let origin = origin_at(dir, service_of(&Vec::from_iter(alike)), restored);
    keep(reader, &origin);
    Ok(origin)
}

/// Persists each change of an origin.
pub async fn keep_changes(reader: DiskReader, mut origin: watch::Receiver<Origin>) -> ! {
    while origin.changed().await.is_ok() {
        let origin = origin.borrow_and_update().clone();
        keep(&reader, &origin);
    }
    std::future::pending().await
}

/// Persists an origin. A failure only warns: the node must run on a full disk, and derives the same
/// ids at the next start.
fn keep(reader: &DiskReader, origin: &Origin) {
    if let Err(error) = reader.keep_origin(origin) {
        tracing::warn!(%error, "the identity of the service was not kept");
    }
}

/// Whether the history of the store in `dir` came from a backup or from `serve`.
pub fn is_restored(dir: &Path) -> bool {
    of_dir(dir).is_ok_and(|(_, origin)| origin.is_some_and(|origin| origin.restored.is_some()))
}

/// Whether `dir` is restored, and no node has taken it yet.
pub fn is_unclaimed(dir: &Path) -> bool {
    is_local(dir) && is_restored(dir)
}

fn is_local(dir: &Path) -> bool {
    of_dir(dir).is_ok_and(|(identity, _)| identity.counter == LOCAL_COUNTER)
}

/// The origin with which the store of a stopped `serve` enters a cluster.
pub fn as_history(dir: &Path, stopped_at_ms: u64) -> Result<Origin, DirError> {
    let known = of_dir(dir)?.1;
    let history = new_history(stopped_at_ms, known.as_ref().is_some_and(is_identified))?;
    let mut origin = known.unwrap_or_else(|| origin_at(dir, Service::default(), None));
    origin.restored.get_or_insert(history);
    Ok(origin)
}

/// When a file of these stores was last written, in milliseconds since the Unix epoch.
pub fn last_written_ms(dirs: &[PathBuf]) -> u64 {
    let files = dirs.iter().flat_map(std::fs::read_dir).flatten().flatten();
    let last = files
        .filter_map(|file| file.metadata().ok()?.modified().ok())
        .max();
    let since = last.and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok());
    since.map_or_else(now_ms, |since| since.as_millis() as u64)
}

/// Marks the stores that `serve` has used as restored, so that a counter can claim them.
pub fn adopt(dirs: &[PathBuf]) -> Result<(), DirError> {
    let stopped_at_ms = last_written_ms(dirs);
    for dir in dirs {
        if is_local(dir) {
            DataDir::open_existing(dir)?.keep_origin(&as_history(dir, stopped_at_ms)?)?;
        }
    }
    Ok(())
}

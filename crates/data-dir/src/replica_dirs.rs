//! Checks that a data directory holds the replicas that the settings assign to the counter.
//!
//! Invariant: a store is used only for the partition that its items belong to.

use std::path::Path;

use crate::DirError;
use crate::partition_dirs::{another_dir, refuse_part, refuse_undivided};
use headcount_cluster::partitions::{ClusterPart, OwnReplica, place};
use headcount_model::{Partition, Partitioning};
use headcount_replication::CounterName;
use headcount_store::{Store, StoreReader};

/// Number of groups of items that are checked when a store is opened.
const GROUPS_CHECKED: usize = 1_000;

/// Checks that a sample of a store's items belongs to `partition`. This detects a restored backup
/// of another partition, whose items would count twice.
pub fn check_items(
    store: &impl Store,
    partition: Partition,
    partitioning: Partitioning,
) -> Result<(), DirError> {
    for group in store.reader().snapshot()?.items.take(GROUPS_CHECKED) {
        let group = group?;
        let of_tenant = partitioning.of_tenant(group.tenant.as_str());
        let mut hashes = group.hashes.iter();
        if hashes.any(|hash| of_tenant.of(hash) != partition) {
            return Err(DirError::Setting {
                key: "data-dir",
                detail: format!(
                    "its directory {} has items of another partition: restore the backup of a \
                     replica of partition {partition} there, or start with an empty one",
                    place(partition, partitioning)
                ),
            });
        }
    }
    Ok(())
}

/// A counter's replicas, current before former.
///
/// # Errors
/// The data directory has items that these settings never assigned to the counter. Those items
/// would be missing or count twice.
pub fn own_replicas<'p>(
    parts: &'p [ClusterPart],
    counter: &CounterName,
    data_dir: &Path,
) -> Result<Vec<OwnReplica<'p>>, DirError> {
    match parts.len() {
        1 => refuse_part(data_dir)?,
        _ => refuse_undivided(data_dir)?,
    }
    let replicas = parts.iter();
    let replicas = replicas.flat_map(|part| part.replicas_of(counter, data_dir, Path::exists));
    let mut replicas: Vec<OwnReplica<'_>> = replicas.collect();
    replicas.sort_by_key(|replica| replica.state);
    let is_known = |path: &Path| replicas.iter().any(|replica| replica.dir == path);
    match another_dir(data_dir, is_known) {
        None => Ok(replicas),
        Some(other) => Err(DirError::Setting {
            key: "partitions",
            detail: format!(
                "by these settings, this counter never held {}: set partitions, replicas and \
                 counters as before, or move the directory away if its cluster was given up; \
                 headcount restore --name {counter} makes a directory with only its partitions",
                other.display()
            ),
        }),
    }
}

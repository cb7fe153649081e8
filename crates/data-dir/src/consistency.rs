//! Checks that stores or backups belong to one service, and are in their partitions' directories.
//!
//! Invariant: only known mismatches are refused. Nothing here writes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::DirError;
use crate::partition_dirs::{named_dirs, part_of};
use headcount_cluster::partitions::place;
use headcount_model::{Partition, Partitioning};
use headcount_replication::Origin;
use headcount_store::data_dir::LOCAL_COUNTER;
use headcount_store::{StoreError, origin};

/// A partition and the total partition count.
pub type PartitionOf = (Partition, Partitioning);

/// The only partition of an unpartitioned store.
pub const WHOLE: PartitionOf = (Partition(0), Partitioning::SINGLE);

/// The last second that a date can show, in milliseconds since the Unix epoch.
const DATE_MAX_MS: u64 = 253_402_300_799_000;

/// A store or backup with a recorded origin.
pub struct Piece {
    /// Its directory or file.
    pub path: PathBuf,
    /// The service and partition that it records.
    pub origin: Origin,
    /// Whether a counter of a cluster owns it.
    pub is_of_counter: bool,
}

/// The partition that a directory's name implies.
pub fn place_of(dir: &Path) -> PartitionOf {
    part_of(dir).unwrap_or(WHOLE)
}

/// Whether the origin names the service that the items really came from.
pub fn is_identified(origin: &Origin) -> bool {
    origin
        .restored
        .is_none_or(|restored| restored.is_identified)
}

/// The stores in a data directory that have a recorded origin.
pub fn pieces(data_dir: &Path) -> Vec<Piece> {
    let dirs: BTreeSet<_> = named_dirs(data_dir).chain([data_dir.to_owned()]).collect();
    let piece = |path: PathBuf| {
        // Whoever opens the store reports why it can't be read.
        let (identity, origin) = origin::of_dir(&path).ok()?;
        let is_of_counter = identity.counter != LOCAL_COUNTER;
        Some(Piece {
            path,
            origin: origin?,
            is_of_counter,
        })
    };
    dirs.into_iter().filter_map(piece).collect()
}

/// Checks the stores of a data directory. Returns a warning, if any.
///
/// # Errors
/// A store is in the wrong directory, or belongs to another service.
pub fn check_dir(data_dir: &Path) -> Result<Option<String>, DirError> {
    let pieces = pieces(data_dir);
    check(&pieces, false).map_err(as_setting)?;
    Ok(different_backups(&pieces))
}

/// Reports a mismatched directory as an invalid `data-dir` setting.
pub fn as_setting(error: StoreError) -> DirError {
    DirError::Setting {
        key: "data-dir",
        detail: error.to_string(),
    }
}

/// Checks that pieces can be used together. With `adopts`, restored history may come from a
/// different service than the cluster's.
pub fn check(pieces: &[Piece], adopts: bool) -> Result<(), StoreError> {
    for (at, piece) in pieces.iter().enumerate() {
        let origin = &piece.origin;
        check_place(&piece.path, (origin.partition, origin.partitioning))?;
        let fits = |other: &Piece| may_join(piece, other, adopts) || may_join(other, piece, adopts);
        if let Some(other) = pieces[..at].iter().find(|other| !fits(other)) {
            return Err(StoreError::Foreign {
                path: piece.path.clone(),
                detail: format!(
                    "is of the service {}, but {} of another service, {}; use the partitions of \
                     one service",
                    origin.service,
                    other.path.display(),
                    other.origin.service
                ),
            });
        }
    }
    Ok(())
}

fn may_join(piece: &Piece, other: &Piece, adopts: bool) -> bool {
    let ours = &piece.origin;
    let theirs = &other.origin;
    if !is_identified(ours) || ours.service.is_same(&theirs.service) {
        return true;
    }
    // A cluster started before the restore has generated its own service id.
    let began_at_ms = theirs.service.name().map(|id| id.began_at_ms());
    let precedes = ours
        .restored
        .is_some_and(|restored| Some(restored.taken_at_ms) < began_at_ms);
    other.is_of_counter && theirs.restored.is_none() && (adopts || precedes)
}

/// Checks that `dir` is the right directory for the partition `is`.
pub fn check_place(dir: &Path, is: PartitionOf) -> Result<(), StoreError> {
    let passes_for = place_of(dir);
    let name = place(is.0, is.1);
    let count = is.1.count();
    let detail = if is == passes_for {
        return Ok(());
    } else if is == WHOLE {
        "its items are a whole service, not one partition; headcount repartition divides it".into()
    } else if passes_for == WHOLE {
        format!(
            "its items are one of {count} partitions, not a whole service; they belong in a \
             directory {name}, beside the others"
        )
    } else if is.1 == passes_for.1 {
        format!("has items of another partition; they belong in a directory {name}")
    } else {
        format!(
            "its items are of a service with {count} partitions, and belong in a directory {name}; \
             headcount repartition changes that number"
        )
    };
    Err(StoreError::Foreign {
        path: dir.to_owned(),
        detail,
    })
}

/// Names the oldest and the newest of the pieces, if they are from different backups.
pub fn different_backups(pieces: &[Piece]) -> Option<String> {
    let times = pieces
        .iter()
        .filter_map(|piece| Some((piece.origin.restored?.taken_at_ms, &piece.path)));
    let oldest = times.clone().min()?;
    let newest = times.max()?;
    (oldest.0 != newest.0).then(|| {
        format!(
            "the partitions are from different backups: {} is as of {}, {} as of {}; post again \
             what was acknowledged since the first, after repeating the voids, erasures, \
             expiries and reopenings since then",
            oldest.1.display(),
            date(oldest.0),
            newest.1.display(),
            date(newest.0)
        )
    })
}

/// Formats a time as an HTTP date, for messages.
pub fn date(at_ms: u64) -> String {
    httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms.min(DATE_MAX_MS)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_replication::{Epoch, Restored, ServiceId};

    /// A piece of a service that began at a time, with the traits that `words` name.
    fn piece(began_at_ms: u64, words: &str) -> Piece {
        let restored = Restored {
            epoch: Epoch(1),
            taken_at_ms: 50,
            is_identified: !words.contains("old"),
        };
        Piece {
            path: "data".into(),
            origin: Origin {
                service: vec![ServiceId::new(began_at_ms, 0)].into(),
                partition: WHOLE.0,
                partitioning: WHOLE.1,
                restored: words.contains("restored").then_some(restored),
            },
            is_of_counter: words.contains("counter"),
        }
    }

    #[test]
    fn restored_store_matches_its_service_or_a_cluster_started_before_the_restore() {
        for (began_at_ms, words, fits) in [
            (10, "", true),
            (20, "old restored", true),
            (60, "counter", true),
            (20, "counter adopts", true),
            (20, "counter", false),
            (60, "", false),
            (60, "restored counter adopts", false),
        ] {
            let mut pieces = [piece(10, "restored"), piece(began_at_ms, words)];
            for _ in 0..2 {
                let checked = check(&pieces, words.contains("adopts"));
                assert_eq!(checked.is_ok(), fits, "{began_at_ms} {words}");
                pieces.reverse();
            }
        }
    }
}

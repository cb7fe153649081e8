//! Creates a node's data directory from a backup, or from the directory of a stopped `serve`.
//!
//! Invariant: known mismatches are refused before anything is written, and a failure removes the
//! newly created stores.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::{AFTER_DAMAGE, COUNTER_FILE_NAME, Copied, CopyError, set, unusable};
use headcount_cluster::partitions::{ReplicaState, partitions, place};
use headcount_data_dir::consistency::{self, Piece, WHOLE, is_identified, place_of};
use headcount_data_dir::key_markers::{has_keys, mark_missing, supply};
use headcount_data_dir::last_backup::LastBackupFile;
use headcount_data_dir::origins::{as_history, last_written_ms, origin_at, union};
use headcount_data_dir::owner::Owner;
use headcount_data_dir::partition_dirs::{
    is_used, local_dirs, partitioning_of, refuse_file, whole_of,
};
use headcount_data_dir::repair::verify;
use headcount_data_dir::repartition::{SourceStore, open_sources};
use headcount_data_dir::replica_dirs::own_replicas;
use headcount_data_dir::stored_scheme;
use headcount_data_dir::stores::options;
use headcount_data_dir::system::raise_files_limit;
use headcount_model::plural::counted;
use headcount_model::{Horizon, ItemHash, KEYS_FILE, Partitioning};
use headcount_replication::{CounterName, Division, Epoch, Origin, Restored, Service};
use headcount_runtime::clock::now_ms;
use headcount_store::data_dir::{DataDir, ExpectedOwner, LOCAL_COUNTER};
use headcount_store::disk::{
    BACKUP_KEYS_FILE, BackupCheck, BackupDir, BackupError, BackupLabel, BackupSummary, RestoredDir,
    salvage,
};
use headcount_store::verify::Recount;
use headcount_store::{StoreError, StoreReader, origin};

/// Read size for a single-file backup, in bytes.
const INPUT_BYTES: usize = 256 * 1024;

const UNIDENTIFIED: &str = "this is of an earlier release, and does not name its service: check \
                            yourself that it is of the right one";
pub(crate) const TORN: &str = "the last backup did not end, and a tenant was reopened while it \
    ran, so that tenant may have items from before and from after";
const AFTER_TORN: &str = "Restore another copy, or add --accept-torn; then erase that tenant with \
    --reopen, and load it again";
const IS_USED: &str = "is a data directory already; name an empty one. Keep this one: it may have \
                       acknowledged items that the backup lacks";

/// The counter to restore for, with the partition settings that were given.
#[derive(Clone, Copy)]
pub struct ForCounter<'a> {
    /// The counter's name.
    pub name: &'a CounterName,
    /// Whether the settings are complete without those that the backup keeps.
    pub has_all_settings: bool,
    /// Completes the settings with the backup's. The error says which setting does not fit.
    pub division: &'a dyn Fn(Partitioning, Option<Division>) -> Result<Division, String>,
}

type Chunks<'a> = Box<dyn Iterator<Item = Result<Vec<u8>, CopyError>> + 'a>;

/// The source of a store's items.
enum Content<'a> {
    /// A backup directory, with the generation to restore if a follower wrote it.
    Dir(PathBuf, Option<u64>),
    /// The name of a file or a pipe, and its content.
    Stream(PathBuf, Chunks<'a>),
    Stopped(SourceStore),
}

/// What one store is made from.
struct Input<'a> {
    label: BackupLabel,
    content: Content<'a>,
}

/// What to do with a backup whose partitions are from before and from after a reopening.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TornBackup {
    /// Restore nothing.
    Refuse,
    /// Restore the partitions as they are.
    Accept,
}

/// Makes the data directory of a `counter`, or one with all partitions. Without `from`, the backup
/// is read from standard input.
pub fn restore(
    from: Option<&Path>,
    to: &Path,
    memory_bytes: usize,
    counter: Option<ForCounter<'_>>,
    torn: TornBackup,
) -> Result<Copied, CopyError> {
    let Some(from) = from else {
        let input = of_stream(io::stdin().lock(), "standard input".to_owned())?;
        return restore_all(
            Path::new("the backup"),
            vec![Ok(input)],
            to,
            memory_bytes,
            counter,
        );
    };
    // The directory of a service has a lock of its own.
    let _held = (!is_used(from)).then(|| set::hold(from)).transpose()?;
    if torn == TornBackup::Refuse && set::is_torn(from) {
        return Err(unusable(from.display(), format!("{TORN}. {AFTER_TORN}")));
    }
    let inputs = if !from.is_dir() {
        let file = File::open(from).map_err(|error| unusable(from.display(), error))?;
        vec![Ok(of_stream(file, from.display().to_string())?)]
    } else if is_used(from) {
        raise_files_limit();
        of_stopped(open_sources(from)?)
    } else if let Some(of) = set::partitioning(from)? {
        of_set(from, of)
    } else {
        let why = "not a backup directory: it has no file BACKUP, and no partitions";
        vec![Ok(
            of_dir(from, None)?.ok_or_else(|| unusable(from.display(), why))?
        )]
    };
    restore_all(from, inputs, to, memory_bytes, counter)
}

/// Restores from one input per partition. Errors in partitions that the node does not hold are
/// ignored.
fn restore_all(
    from: &Path,
    inputs: Vec<Result<Input<'_>, CopyError>>,
    data_dir: &Path,
    memory_bytes: usize,
    counter: Option<ForCounter<'_>>,
) -> Result<Copied, CopyError> {
    refuse_file(data_dir, "--data-dir")?;
    if is_used(data_dir) {
        return Err(unusable(data_dir.display(), IS_USED));
    }
    let of = Partitioning::new(inputs.len() as u16).unwrap_or(Partitioning::SINGLE);
    let mut copied = Copied::default();
    let mut stores = Vec::new();
    let targets = targets(from, of, data_dir, counter, &mut copied)?;
    let mut pieces = beside(data_dir)?;
    for (input, target) in inputs.into_iter().zip(targets) {
        let Some((path, owner)) = target else {
            continue;
        };
        let input = input?;
        let origin = origin_of(&input.label, &path, &mut copied.warnings)?;
        copied.needs_keys |= input.label.needs_keys;
        stores.push((input, owner, pieces.len()));
        pieces.push(Piece {
            path,
            origin,
            is_of_counter: false,
        });
    }
    consistency::check(&pieces, false)?;
    copied.warnings.dedup();
    copied
        .warnings
        .extend(consistency::different_backups(&pieces));
    copied.service = union(stores.iter().map(|(.., at)| &pieces[*at].origin.service));
    let owner = Owner::of(data_dir);
    let mut made = Made::default();
    made.watch(data_dir);
    let keys = from.join(BACKUP_KEYS_FILE);
    copied.needs_keys |= keys.is_file();
    if copied.needs_keys {
        let failed = |error| unusable(data_dir.display(), error);
        mark_missing(data_dir).map_err(failed)?;
        // Of a cluster, only the coordinators read keys.
        if counter.is_none() && keys.is_file() {
            supply(&keys, data_dir).map_err(failed)?;
            copied.has_keys = data_dir.join(KEYS_FILE).is_file();
        }
    }
    if let Some(division) = &copied.division {
        stored_scheme::write(data_dir, division)?;
    }
    for (input, counter, at) in stores {
        made.watch(&pieces[at].path);
        copied.stores.push(make(input, &pieces[at], memory_bytes)?);
        // Claim the store, so that no other node can use it.
        let owner = ExpectedOwner {
            cluster: None,
            counter,
            adopt: true,
            now_ms: now_ms(),
        };
        DataDir::open(&pieces[at].path, &owner)?;
    }
    // The alert must fire if no backup follows, as when the old directory refuses the new stores.
    if is_used(from) {
        LastBackupFile::carry_over(from, data_dir);
    } else if whole_of(data_dir).is_none() {
        LastBackupFile::open(data_dir).record(copied.total().taken_at_ms);
    }
    made.0.clear();
    let dir = data_dir.to_owned();
    owner
        .take(data_dir)
        .map_err(|source| CopyError::Owner { dir, source })?;
    Ok(copied)
}

/// A guard that resets directories to missing or empty on drop, so that a failed restore does not
/// block the next attempt.
#[derive(Default)]
struct Made(Vec<(PathBuf, bool)>);

impl Made {
    fn watch(&mut self, dir: &Path) {
        let is_empty = |mut entries: fs::ReadDir| {
            entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found"))
        };
        match fs::read_dir(dir).map(is_empty) {
            Ok(true) => self.0.push((dir.to_owned(), true)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.0.push((dir.to_owned(), false))
            }
            _ => {}
        }
    }
}

impl Drop for Made {
    fn drop(&mut self) {
        for (dir, existed) in self.0.iter().rev() {
            // A node may have started there meanwhile.
            let held = DataDir::open_existing(dir);
            if matches!(held, Err(StoreError::InUse { .. })) {
                return;
            }
            for file in fs::read_dir(dir).into_iter().flatten().flatten() {
                let _ = fs::remove_file(file.path());
            }
            if !existed {
                let _ = fs::remove_dir(dir);
            }
        }
    }
}

/// The sibling partitions, if `dir` is a partition's directory.
fn beside(dir: &Path) -> Result<Vec<Piece>, CopyError> {
    let Some((whole, count)) = whole_of(dir) else {
        return Ok(Vec::new());
    };
    match partitioning_of(&whole).map(Partitioning::count) {
        Some(found) if found != count => Err(unusable(
            whole.display(),
            format!(
                "it is of a service with {}, not {count}; name an empty one",
                counted(found, "partition")
            ),
        )),
        _ => Ok(consistency::pieces(&whole)),
    }
}

/// For each partition, its directory and the name of its counter, if the node holds it.
fn targets(
    from: &Path,
    of: Partitioning,
    data_dir: &Path,
    counter: Option<ForCounter<'_>>,
    copied: &mut Copied,
) -> Result<Vec<Option<(PathBuf, String)>>, CopyError> {
    if place_of(data_dir) != WHOLE && (counter.is_some() || of.only().is_none()) {
        let why = "it is called like one partition; name the directory of all";
        return Err(unusable(data_dir.display(), why));
    }
    let Some(counter @ ForCounter { name, .. }) = counter else {
        let dirs = local_dirs(data_dir, of)?.into_iter();
        return Ok(dirs
            .map(|dir| Some((dir, LOCAL_COUNTER.to_owned())))
            .collect());
    };
    let kept = if of.only().is_some() || counter.has_all_settings {
        stored_scheme::read(from).unwrap_or_default()
    } else {
        stored_scheme::read(from)?
    };
    let division = (counter.division)(of, kept).map_err(|why| unusable(from.display(), why))?;
    let parts = partitions(&division, "");
    let mut targets = vec![None; of.count().into()];
    for own in own_replicas(&parts, name, data_dir)? {
        if own.state == ReplicaState::Present {
            targets[own.part.number()] = Some((own.dir, own.name.to_string()));
        }
    }
    if targets.iter().all(Option::is_none) {
        let counters = &division.counters;
        let why = format!("it is none of the counters {counters}; correct --name or --counters");
        return Err(unusable(name, why));
    }
    copied.division = of.only().is_none().then_some(division);
    Ok(targets)
}

/// The origin for the store in `dir`. In an old backup, the counter's name is the only clue.
fn origin_of(
    label: &BackupLabel,
    dir: &Path,
    warnings: &mut Vec<String>,
) -> Result<Origin, CopyError> {
    if !label.origin.as_ref().is_some_and(is_identified) {
        warnings.push(UNIDENTIFIED.to_owned());
    }
    if let Some(origin) = label
        .origin
        .as_ref()
        .filter(|origin| origin.restored.is_some())
    {
        return Ok(origin.clone());
    }
    let name = &label.counter;
    let is_replica = CounterName::new(name).is_some_and(|name| name.may_be_of_partition());
    if let Some((node, rest)) = name.rsplit_once("-p").filter(|_| is_replica) {
        let number = rest.split('-').next().unwrap_or(rest);
        let part = place_of(dir);
        let advice = format!("its backup belongs in a directory p{number}ofN, beside the others");
        if part == WHOLE && node != LOCAL_COUNTER {
            // An unpartitioned counter could have such a name too, so only warn.
            warnings.push(format!(
                "{name} is the name of a replica of one of several partitions. If it is one, do \
                 not start a service with this directory: {advice}"
            ));
        } else if part == WHOLE || part.0.to_string() != number {
            let why = format!("{name} is the name of a replica of partition {number}; {advice}");
            return Err(unusable(dir.display(), why));
        }
    }
    Ok(origin_at(
        dir,
        Service::default(),
        Some(Restored {
            epoch: epoch_of(&format!("{name} {}", label.taken_at_ms), label.keys),
            taken_at_ms: label.taken_at_ms,
            is_identified: false,
        }),
    ))
}

/// Derives an epoch for a store that has none. Every restore of the store gets the same epoch, so
/// the replicas need not exchange snapshots. The hash covers the number of `keys`, not of items,
/// because an event for a known id changes the history without adding an item.
fn epoch_of(store: &str, keys: u64) -> Epoch {
    let hash = ItemHash::of_id(&format!("{store} {keys}")).0;
    Epoch(
        hash.iter()
            .fold(0, |all, &byte| all << 8 | u128::from(byte)),
    )
}

/// Makes one store.
fn make(input: Input<'_>, to: &Piece, memory_bytes: usize) -> Result<BackupSummary, CopyError> {
    let (backup, chunks): (_, Chunks<'_>) = match input.content {
        Content::Stopped(source) => return copy(&source, input.label, to, memory_bytes),
        Content::Dir(dir, generation) => {
            let chunks = BackupDir::read_of(&dir, generation).map_err(|error| match error {
                BackupError::Store(StoreError::Io(failed))
                    if failed.source.kind() == io::ErrorKind::NotFound =>
                {
                    CopyError::Damaged(StoreError::Io(failed))
                }
                error => blame_backup(&dir, error),
            })?;
            (
                dir,
                Box::new(chunks.map(|chunk| chunk.map_err(CopyError::Damaged))),
            )
        }
        Content::Stream(name, chunks) => (name, chunks),
    };
    let mut dir = RestoredDir::create(&to.path, now_ms())?;
    dir.keep_origin(&to.origin)?;
    for chunk in chunks {
        dir.push(&chunk?)?;
    }
    let finished = dir.finish(options(memory_bytes));
    let summary = finished.map_err(|error| blame_backup(&backup, error))?;
    if !is_identified(&to.origin) {
        recount(&to.path, memory_bytes)?;
    }
    Ok(BackupSummary {
        counter: input.label.counter,
        ..summary
    })
}

/// Reports damage by the file's path in `backup`. The copy in which it was found is removed.
fn blame_backup(backup: &Path, error: BackupError) -> CopyError {
    let BackupError::Store(mut error) = error else {
        return error.into();
    };
    let (StoreError::Damaged { path, .. } | StoreError::Version { path, .. }) = &mut error else {
        return error.into();
    };
    *path = backup.join(path.file_name().unwrap_or_default());
    CopyError::Damaged(error)
}

/// Copies a store of a stopped service.
fn copy(
    from: &SourceStore,
    label: BackupLabel,
    to: &Piece,
    memory_bytes: usize,
) -> Result<BackupSummary, CopyError> {
    let before = recount(&from.path, memory_bytes)?;
    salvage(&from.dir, &to.path, &options(memory_bytes))?;
    if recount(&to.path, memory_bytes)? != before {
        return Err(unusable(
            to.path.display(),
            "it differs from its source; check the disks",
        ));
    }
    DataDir::open_existing(&to.path)?.keep_origin(&to.origin)?;
    let files = fs::read_dir(&to.path).into_iter().flatten().flatten();
    let bytes = files
        .filter_map(|file| Some(file.metadata().ok()?.len()))
        .sum();
    let erased = from.reader.committed().erased().clone();
    Ok(BackupSummary {
        erased: (erased.len(), erased.digest()),
        taken_at_ms: label.taken_at_ms,
        counter: label.counter,
        tenants: before.tenants,
        items: before.items,
        sightings: before.sightings,
        reading_ids: before.reading_ids,
        bytes,
        received_bytes: bytes,
    })
}

/// Recounts a store, and checks that the items belong to the partition that `dir` names.
fn recount(dir: &Path, memory_bytes: usize) -> Result<Recount, CopyError> {
    let why = match verify(dir, memory_bytes)? {
        Ok(found) if found.is_right() => return Ok(found),
        Ok(found) if found.misplaced > 0 => {
            "has items of another partition; check the name of the directory"
        }
        _ => "it is damaged; headcount verify tells more",
    };
    Err(unusable(dir.display(), why))
}

/// A name that, with the key count, identifies a stopped store's state. Once keys have been taken
/// back, the count can fall, so the name must depend on the keys themselves.
fn name_of(source: &SourceStore) -> Result<String, StoreError> {
    let cluster = source.dir.identity().cluster;
    if !source.reader.has_taken_back() {
        return Ok(cluster.to_string());
    }
    let checksum = headcount_store::verify::recount(&source.reader)?.checksum;
    let committed = source.reader.committed();
    let name = format!("{cluster} {checksum} {}", committed.erased().digest());
    Ok(match committed.horizon() {
        Horizon::NONE => name,
        horizon => format!("{name} {}", horizon.ms()),
    })
}

fn of_stopped(sources: Vec<SourceStore>) -> Vec<Result<Input<'static>, CopyError>> {
    let stopped_at_ms = last_written_ms(&Vec::from_iter(
        sources.iter().map(|source| source.path.clone()),
    ));
    let input = |source: SourceStore| {
        let mut origin = as_history(&source.path, stopped_at_ms)?;
        let keys = source.reader.committed().keys();
        if let Some(restored) = &mut origin.restored {
            restored.epoch = epoch_of(&name_of(&source)?, keys);
        }
        let label = BackupLabel {
            taken_at_ms: origin
                .restored
                .map_or(stopped_at_ms, |restored| restored.taken_at_ms),
            counter: LOCAL_COUNTER.to_owned(),
            keys,
            origin: Some(origin),
            needs_keys: has_keys(&source.path),
        };
        Ok(Input {
            label,
            content: Content::Stopped(source),
        })
    };
    sources.into_iter().map(input).collect()
}

fn of_set(set: &Path, of: Partitioning) -> Vec<Result<Input<'static>, CopyError>> {
    let dirs = Vec::from_iter(
        of.all()
            .map(|partition| set::dir_to_read(set, (partition, of))),
    );
    let generations = Vec::from_iter(dirs.iter().map(|dir| BackupDir::generations(dir)));
    let generation = set::common_generation(&generations);
    let input = |(partition, dir): (_, &PathBuf)| {
        of_dir(dir, generation)?.ok_or_else(|| {
            let name = place(partition, of);
            let why = format!("not restored: it has no backup of {name}; put one there");
            unusable(set.display(), why)
        })
    };
    let mut inputs = Vec::from_iter(of.all().zip(&dirs).map(input));
    if generation.is_some() {
        // A follower copies the partitions one after the other, but they are one backup.
        let times = inputs.iter().flatten().map(|input| input.label.taken_at_ms);
        let as_of_ms = times.min().unwrap_or_default();
        let origins = inputs
            .iter_mut()
            .flatten()
            .flat_map(|it| &mut it.label.origin);
        (origins.flat_map(|it| &mut it.restored)).for_each(|it| it.taken_at_ms = as_of_ms);
    }
    inputs
}

fn of_dir(dir: &Path, generation: Option<u64>) -> Result<Option<Input<'static>>, CopyError> {
    let label = BackupDir::label_of(dir, generation).map_err(|error| blame_backup(dir, error))?;
    Ok(label.map(|mut label| {
        label.counter = fs::read_to_string(dir.join(COUNTER_FILE_NAME)).unwrap_or(label.counter);
        Input {
            label,
            content: Content::Dir(dir.to_owned(), generation),
        }
    }))
}

/// Reads a backup from a stream, validating along the way so that errors can cite `name`.
fn of_stream<'a>(mut input: impl Read + 'a, name: String) -> Result<Input<'a>, CopyError> {
    let mut read = move |name: &str| {
        let mut chunk = Vec::with_capacity(INPUT_BYTES);
        let filled = input
            .by_ref()
            .take(INPUT_BYTES as u64)
            .read_to_end(&mut chunk);
        filled.map(|_| chunk).map_err(|error| unusable(name, error))
    };
    let damaged = |name: &str, error| unusable(name, format!("{error}; {AFTER_DAMAGE}"));
    let head = read(&name)?;
    let (origin, first) = origin::split(&head)
        .filter(|(_, rest)| !rest.is_empty())
        .unzip();
    let first = first.unwrap_or(&head).to_vec();
    if let Some(why) = why_no_backup(&first) {
        return Err(unusable(
            name,
            format!("{}: {why}", BackupError::NotABackup),
        ));
    }
    let mut check = BackupCheck::default();
    let label = check
        .push(&first)
        .and_then(|()| check.label().ok_or(BackupError::Truncated));
    let label = label
        .map_err(|error| damaged(&name, error))?
        .with_origin(origin);
    let path = PathBuf::from(&name);
    let mut next = move || {
        let chunk = read(&name)?;
        let checked = if chunk.is_empty() {
            std::mem::take(&mut check).finish().map(|()| None)
        } else {
            check.push(&chunk).map(|()| Some(chunk))
        };
        checked.map_err(|error| damaged(&name, error))
    };
    let chunks = std::iter::once(Ok(first)).chain(std::iter::from_fn(move || next().transpose()));
    Ok(Input {
        label,
        content: Content::Stream(path, Box::new(chunks)),
    })
}

/// Explains why a file that begins with `head` is not a backup, with a remedy; `None` for a backup.
fn why_no_backup(head: &[u8]) -> Option<&'static str> {
    Some(match head {
        [b'H', b'C', b'B', b'K', ..] => return None,
        [b'H', b'C', b'B', b'I', ..] => "it is one file of a backup directory; name the directory",
        [b'H', b'C', b'O', b'R', ..] => "it is damaged, or of a later release; use another copy",
        [] => "it is empty; check the command that wrote it",
        [0x1f, 0x8b, ..] => "it is compressed; unpack it with gzip -d first",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed; unpack it with zstd -d first",
        _ if head.get(257..262) == Some(b"ustar") => "it is an archive; unpack it with tar first",
        _ => {
            "name a directory or a file that headcount backup wrote; a file of items is for \
             headcount load"
        }
    })
}

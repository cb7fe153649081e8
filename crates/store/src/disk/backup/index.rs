//! The index of a backup: of which store it is, and which files it has.
//!
//! Invariant: an index that decodes has an identity and a manifest that decode.

use std::path::Path;

use super::{BackupError, BackupFile, BackupLabel};
use crate::StoreError;
use crate::data_dir::Identity;
use crate::disk::files::manifest::Manifest;
use crate::fs::vfs::Files;
use crate::util::bytes::{FileSignature, append_checksum, layout};

/// The name of the file in a backup directory.
pub(super) const NAME: &str = "BACKUP";
/// A second copy, without which one flipped bit would make all other files useless. Earlier
/// releases ignore hidden files.
pub(super) const SPARE: &str = ".BACKUP-spare";
const FORMAT: FileSignature = FileSignature {
    magic: b"HCBI",
    version: 1,
    what: "an index of a backup",
};
const FOLLOWED: FileSignature = FileSignature {
    version: 2,
    ..FORMAT
};
/// Maximum length in bytes, above that of the largest identity and manifest.
pub(super) const BYTES_MAX: u64 = 2 << 20;

/// No store has counted that far.
const NUMBER_MAX: u64 = 1 << 62;

layout! {
    /// What a follower's index adds.
    pub(super) struct Following {
        /// Names the copies of the journal that continue the index's files.
        lineage: u64,
        /// If an older index has another mark, its files may have purged text.
        purge_mark: u64,
        /// The backups of partitions fit together if they have the same generation.
        generation: u64,
    }
}

/// The name of a follower's index.
pub(super) fn numbered_name(number: u64) -> String {
    format!("{NAME}-{number:016x}")
}

/// The inverse of [`numbered_name`].
pub(super) fn number_of(name: &str) -> Option<u64> {
    let number = u64::from_str_radix(name.strip_prefix(NAME)?.strip_prefix('-')?, 16).ok()?;
    (numbered_name(number) == name).then_some(number)
}

/// The names of a directory's indexes, the newest first.
pub(super) fn names_in(files: &dyn Files) -> Result<Vec<String>, StoreError> {
    let mut names = files.names()?;
    names.retain(|name| name == NAME || number_of(name).is_some());
    names.sort_unstable_by(|one, other| other.cmp(one));
    Ok(names)
}

/// See the [module](super).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::disk) struct BackupIndex {
    pub(super) taken_at_ms: u64,
    pub(super) identity: Identity,
    pub(super) manifest: Manifest,
    pub(super) following: Option<Following>,
}

impl BackupIndex {
    pub(super) fn encode(&self) -> Result<Vec<u8>, StoreError> {
        let mut out = self.following.map_or(FORMAT, |_| FOLLOWED).start();
        out.extend_from_slice(&self.taken_at_ms.to_le_bytes());
        for part in [
            self.identity.encode(Path::new(NAME))?,
            self.manifest.encode(),
        ] {
            out.extend_from_slice(&(part.len() as u32).to_le_bytes());
            out.extend_from_slice(&part);
        }
        out.extend(self.following.iter().flat_map(Following::encode));
        append_checksum(&mut out);
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let is_followed = bytes.starts_with(&FOLLOWED.start());
        let mut cursor = if is_followed { FOLLOWED } else { FORMAT }.fields(bytes)?;
        let taken_at_ms = cursor.u64()?;
        let identity_bytes = cursor.count(1)?;
        let identity = Identity::decode(cursor.take(identity_bytes)?)?;
        let manifest_bytes = cursor.count(1)?;
        let manifest = Manifest::decode(cursor.take(manifest_bytes)?)?;
        let following = if is_followed {
            Some(Following::decode(&mut cursor)?)
        } else {
            None
        };
        let index = Self {
            taken_at_ms,
            identity,
            manifest,
            following,
        };
        (cursor.remaining() == 0 && index.is_plausible()).then_some(index)
    }

    /// Whether a store can continue from here: the numbers that it takes next are free.
    fn is_plausible(&self) -> bool {
        let manifest = &self.manifest;
        let numbers = self.files().map(|file| file.entry().1);
        let counters = [
            manifest.commit,
            manifest.first_segment,
            manifest.next_number,
        ];
        numbers.max() < Some(manifest.next_number)
            && counters.iter().all(|number| *number < NUMBER_MAX)
    }

    /// Reads the newest index of a backup directory; `None` if it has none.
    pub(super) fn read(files: &dyn Files) -> Result<Option<Self>, StoreError> {
        Self::read_of(files, None)
    }

    /// Like [`Self::read`], among the indexes of `generation` if that is given.
    pub(super) fn read_of(
        files: &dyn Files,
        generation: Option<u64>,
    ) -> Result<Option<Self>, StoreError> {
        for name in names_in(files)? {
            let index = Self::read_named(files, &name)?;
            let is_wanted = |index: &Self| generation.is_none() || generation == index.generation();
            if let Some(index) = index.filter(is_wanted) {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }

    /// Reads one of [`names_in`]; `None` if a follower has not written its content yet.
    pub(super) fn read_named(files: &dyn Files, name: &str) -> Result<Option<Self>, StoreError> {
        if name == NAME {
            return Self::read_file(files, name).map(Some);
        }
        let file = files.open_file(name)?;
        let mut bytes = vec![0; file.len()?.min(2 * BYTES_MAX) as usize];
        file.read_at(&mut bytes, 0)?;
        if bytes.iter().take(FORMAT.magic.len()).all(|byte| *byte == 0) {
            return Ok(None);
        }
        let (first, second) = bytes.split_at(bytes.len() / 2);
        let index = Self::decode(first).or_else(|| Self::decode(second));
        (index.map(Some)).ok_or_else(|| file.damaged(0, "both copies of the index are corrupt"))
    }

    /// Durably writes a follower's index as the new file `name`.
    pub(super) fn write_named(&self, files: &dyn Files, name: &str) -> Result<(), StoreError> {
        let bytes = self.encode()?.repeat(2);
        let (magic, rest) = bytes.split_at(FORMAT.magic.len());
        let file = files.create_file(name)?;
        file.write_at(rest, magic.len() as u64)?;
        file.sync()?;
        file.write_at(magic, 0)?;
        file.sync()?;
        files.sync_names()
    }

    pub(super) fn generation(&self) -> Option<u64> {
        self.following.map(|following| following.generation)
    }

    /// Whether a stream with this index may have `file`.
    pub(super) fn may_have(&self, file: BackupFile) -> bool {
        match file {
            BackupFile::Segment(number) => {
                self.following.is_some() && number >= self.manifest.first_segment
            }
            _ => self.files().any(|own| own == file),
        }
    }

    /// Reads the spare copy. `None` if it is missing, damaged, or left from an earlier backup,
    /// whose checkpoint is gone.
    pub(super) fn read_spare(files: &dyn Files) -> Option<Self> {
        let spare = Self::read_file(files, SPARE).ok()?;
        let names = files.names().ok()?;
        let is_current = spare.manifest.checkpoint != 0
            && names.iter().all(|name| number_of(name).is_none())
            && spare.files().all(|file| names.contains(&file.name()));
        is_current.then_some(spare)
    }

    fn read_file(files: &dyn Files, name: &str) -> Result<Self, StoreError> {
        let file = files.open_file(name)?;
        file.read_small(&FORMAT, BYTES_MAX, Self::decode)
    }

    pub(super) fn label(&self) -> BackupLabel {
        let keys = self.manifest.runs.iter().map(|run| run.keys);
        BackupLabel {
            taken_at_ms: self.taken_at_ms,
            counter: self.identity.counter.clone(),
            keys: keys.fold(0, u64::saturating_add),
            origin: None,
            needs_keys: false,
        }
    }

    /// The files of the backup, without any journal.
    pub(super) fn files(&self) -> impl Iterator<Item = BackupFile> {
        let runs = self.manifest.runs.iter();
        let checkpoint = Some(self.manifest.checkpoint).filter(|number| *number != 0);
        let epochs = Some(self.manifest.epochs).filter(|number| *number != 0);
        runs.map(|run| BackupFile::Run(run.number))
            .chain(checkpoint.map(BackupFile::Checkpoint))
            .chain(epochs.map(BackupFile::Epochs))
    }

    /// Checks that both are backups of one store.
    pub(super) fn check_same_store(&self, ours: &Self, path: &Path) -> Result<(), BackupError> {
        let of = |index: &Self| {
            let Identity {
                cluster,
                counter,
                created_at_ms,
                ..
            } = &index.identity;
            (*cluster, counter.clone(), *created_at_ms)
        };
        if of(self) == of(ours) {
            return Ok(());
        }
        let told = |index: &Self| {
            let (cluster, counter, created_at_ms) = of(index);
            format!("the counter {counter} (cluster {cluster:032x}, created at {created_at_ms})")
        };
        Err(BackupError::OtherStore {
            path: path.to_owned(),
            theirs: told(self),
            ours: told(ours),
        })
    }
}

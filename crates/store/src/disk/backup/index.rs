//! The index of a backup: of which store it is, and which files it has.
//!
//! Invariant: an index that decodes has an identity and a manifest that decode.

use std::path::Path;

use super::{BackupError, BackupFile, BackupLabel};
use crate::StoreError;
use crate::data_dir::Identity;
use crate::disk::files::manifest::Manifest;
use crate::fs::vfs::Files;
use crate::util::bytes::{FileSignature, append_checksum};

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
/// Maximum length in bytes, above that of the largest identity and manifest.
pub(super) const BYTES_MAX: u64 = 2 << 20;

/// No store has counted that far.
const NUMBER_MAX: u64 = 1 << 62;

/// See the [module](super).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::disk) struct BackupIndex {
    pub(super) taken_at_ms: u64,
    pub(super) identity: Identity,
    pub(super) manifest: Manifest,
}

impl BackupIndex {
    pub(super) fn encode(&self) -> Result<Vec<u8>, StoreError> {
        let mut out = FORMAT.start();
        out.extend_from_slice(&self.taken_at_ms.to_le_bytes());
        for part in [
            self.identity.encode(Path::new(NAME))?,
            self.manifest.encode(),
        ] {
            out.extend_from_slice(&(part.len() as u32).to_le_bytes());
            out.extend_from_slice(&part);
        }
        append_checksum(&mut out);
        Ok(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut cursor = FORMAT.fields(bytes)?;
        let taken_at_ms = cursor.u64()?;
        let identity_bytes = cursor.count(1)?;
        let identity = Identity::decode(cursor.take(identity_bytes)?)?;
        let manifest_bytes = cursor.count(1)?;
        let manifest = Manifest::decode(cursor.take(manifest_bytes)?)?;
        let index = Self {
            taken_at_ms,
            identity,
            manifest,
        };
        (cursor.remaining() == 0 && index.is_plausible()).then_some(index)
    }

    /// Whether a store can continue from here: the numbers that it takes next are free.
    fn is_plausible(&self) -> bool {
        let manifest = &self.manifest;
        let numbers = self.files().map(|file| match file {
            BackupFile::Run(number)
            | BackupFile::Checkpoint(number)
            | BackupFile::Epochs(number) => number,
        });
        let counters = [
            manifest.commit,
            manifest.first_segment,
            manifest.next_number,
        ];
        numbers.max() < Some(manifest.next_number)
            && counters.iter().all(|number| *number < NUMBER_MAX)
    }

    /// Reads the index of a backup directory; `None` if it has none.
    pub(super) fn read(files: &dyn Files) -> Result<Option<Self>, StoreError> {
        let read = || Self::read_file(files, NAME);
        files.has(NAME)?.then(read).transpose()
    }

    /// Reads the spare copy. `None` if it is missing, damaged, or left from an earlier backup,
    /// whose checkpoint is gone.
    pub(super) fn read_spare(files: &dyn Files) -> Option<Self> {
        let spare = Self::read_file(files, SPARE).ok()?;
        let names = files.names().ok()?;
        let is_current = spare.manifest.checkpoint != 0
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

    /// The files of the backup.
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

//! The manifest: the list of the files that make up the store.
//!
//! Invariant: the manifest is replaced atomically, after everything that it contains is on disk,
//! and before any file that it no longer contains is removed.
//!
//! Layout of the file `MANIFEST`, little-endian: magic `HCMF`, version (u32), partitions (u16, 1),
//! commit (u64: the last one in runs and checkpoint), checkpoint (u64, 0 for none), first segment
//! (u64), next number (u64), runs (u32 count; each its number u64 and keys u64), from version 3
//! on the file of epochs (u64; in version 3 not 0), from version 6 on whether there may be
//! voids, marks or readings (u8) and the last commit that needs no replay for the ledger (u64),
//! from version 7 on the same commit for lines (u64) and a flag that is written as 1 and ignored
//! (u8), from version 8 on the horizon (u64, Unix milliseconds), in version 9 whether there may be
//! a horizon (u8), CRC-32 (u32) of all preceding bytes. From version 8 on, either commit may be
//! [`NOT_DERIVED`].

use crate::StoreError;
use crate::disk::run::Run;
use crate::fs::vfs::Files;
use crate::util::bytes::{FileSignature, append_checksum, layout};
use headcount_model::{GroupKind, Horizon, SolePartition};

/// The name of the file.
pub(crate) use crate::data_dir::MANIFEST as NAME;
/// Version 2: tenants are in runs, and checkpoints have none.
const FORMAT: FileSignature = FileSignature {
    magic: b"HCMF",
    version: 2,
    what: "a manifest",
};
/// Version 3: there is a file of cold epochs.
const WITH_EPOCHS: FileSignature = FileSignature {
    version: 3,
    ..FORMAT
};
/// Version 4: runs and journal may have sightings, which earlier releases would take for damage.
const WITH_SIGHTINGS: FileSignature = FileSignature {
    version: 4,
    ..FORMAT
};
/// Version 5: they may also have voids and marks, and the totals are read from the runs.
const WITH_DELETIONS: FileSignature = FileSignature {
    version: 5,
    ..FORMAT
};
/// Version 6: runs have ledger rows, and journal records have the data to replay them.
const WITH_LEDGER: FileSignature = FileSignature {
    version: 6,
    ..FORMAT
};
/// Version 7: readings are in chunks, and have lines.
const WITH_LINES: FileSignature = FileSignature {
    version: 7,
    ..FORMAT
};
/// Version 8: runs and journal may have a horizon.
const WITH_HORIZON: FileSignature = FileSignature {
    version: 8,
    ..FORMAT
};
/// Version 9: readings may be provisional, which earlier releases would rank as other readings.
const WITH_RESERVATIONS: FileSignature = FileSignature {
    version: 9,
    ..FORMAT
};
/// Stands for a missing ledger or missing lines, as after a salvage.
const NOT_DERIVED: u64 = u64::MAX;
/// The format of stores and backups that wait for their
/// [upgrade](crate::disk::engine::migrations::numbered_tenants).
const FORMER: FileSignature = FileSignature {
    version: 1,
    ..FORMAT
};
/// All versions, in ascending order.
const FORMATS: [FileSignature; 9] = [
    FORMER,
    FORMAT,
    WITH_EPOCHS,
    WITH_SIGHTINGS,
    WITH_DELETIONS,
    WITH_LEDGER,
    WITH_LINES,
    WITH_HORIZON,
    WITH_RESERVATIONS,
];
/// Size in bytes above which the manifest is damaged: compaction keeps the number of runs far below
/// that.
const BYTES_MAX: u64 = 1 << 20;

layout! {
    /// A run in the manifest.
    pub(crate) struct RunEntry {
        number: u64,
        keys: u64,
    }
}

impl From<&Run> for RunEntry {
    fn from(run: &Run) -> Self {
        Self {
            number: run.number,
            keys: run.keys,
        }
    }
}

/// The content of the manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// Whether all files are those of version 1.
    pub(crate) is_former: bool,
    /// Whether the store may have sightings. It is set before the first one is written.
    pub(crate) is_dated: bool,
    /// Whether the store may have voids, erasure marks or readings, all of which can delete or
    /// supersede data. Set before the first is written. Implies `is_dated`.
    pub(crate) has_deletions: bool,
    /// The last commit whose ledger rows were derived
    /// [in bulk](crate::disk::engine::migrations::first_ledger), or 0; `None` if the store has no
    /// ledger. It implies `is_dated`.
    pub(crate) derived: Option<u64>,
    /// Like `derived`, for [lines](crate::disk::engine::migrations::first_lines); `None` if the
    /// store has none.
    pub(crate) lines_derived: Option<u64>,
    /// Whether readings may be provisional. It is set
    /// before the first one is written. Implies `has_deletions`.
    pub(crate) has_provisional: bool,
    /// Whether the store may have a horizon. Set before the first is written. Implies
    /// `has_deletions`.
    pub(crate) has_horizon: bool,
    /// The greatest horizon in the runs. A salvage that loses its key thus still refuses expired
    /// periods, instead of adding up their stubs to 0.
    pub(crate) horizon: Horizon,
    /// The last commit that the runs and the checkpoint contain; 0 for none.
    pub(crate) commit: u64,
    /// The number of the checkpoint; 0 if there is none yet.
    pub(crate) checkpoint: u64,
    /// The number of the file of cold epochs; 0 if there is none.
    pub(crate) epochs: u64,
    /// The segment that starts with the next commit.
    pub(crate) first_segment: u64,
    /// Greater than the number of every run and checkpoint that a manifest ever contained.
    pub(crate) next_number: u64,
    pub(crate) runs: Vec<RunEntry>,
}

impl Manifest {
    /// Makes the manifest of a new store.
    pub(crate) fn new() -> Self {
        Self {
            is_former: false,
            is_dated: false,
            has_deletions: false,
            derived: None,
            lines_derived: None,
            has_provisional: false,
            has_horizon: false,
            horizon: Horizon::NONE,
            commit: 0,
            checkpoint: 0,
            epochs: 0,
            first_segment: 1,
            next_number: 1,
            runs: Vec::new(),
        }
    }

    /// The kinds of keys that the store may have.
    pub(crate) fn allowed(&self) -> Vec<GroupKind> {
        let changes_nothing = |kind: &GroupKind| {
            let mut raised = self.clone();
            raised.allow(*kind);
            raised == *self
        };
        GroupKind::ALL
            .iter()
            .copied()
            .filter(changes_nothing)
            .collect()
    }

    /// Whether the ledger must be built before the store is written to.
    pub(crate) fn lacks_ledger(&self) -> bool {
        self.is_dated && self.derived.is_none()
    }

    /// Whether lines must be built for any readings before the store is written to.
    pub(crate) fn may_lack_lines(&self) -> bool {
        self.has_deletions && self.lines_derived.is_none()
    }

    /// The last commit whose rows may be in runs while its keys are still only in the journal.
    pub(crate) fn last_derived(&self) -> u64 {
        self.derived.max(self.lines_derived).unwrap_or(0)
    }

    /// Raises the format version so that it allows keys of this kind.
    pub(crate) fn allow(&mut self, kind: GroupKind) {
        if !self.is_dated && kind != GroupKind::Ids {
            self.derived = Some(0);
        }
        self.has_horizon |= kind == GroupKind::Horizon;
        match kind {
            GroupKind::Horizon | GroupKind::Mark | GroupKind::Voids => {
                (self.is_dated, self.has_deletions) = (true, true)
            }
            GroupKind::ReadingIds => {
                (self.is_dated, self.has_deletions) = (true, true);
                self.lines_derived.get_or_insert(0);
            }
            GroupKind::Sightings => self.is_dated = true,
            GroupKind::Ids => {}
        }
    }

    /// Records a new checkpoint and its horizon. The checkpoint has all epochs.
    pub(crate) fn set_checkpoint(&mut self, number: u64, horizon: Horizon) {
        self.checkpoint = number;
        self.horizon = horizon;
        self.epochs = 0;
    }

    /// The invariant that this manifest would break by replacing `previous`, if any.
    pub(crate) fn broken_invariant(&self, previous: &Self) -> Option<&'static str> {
        let mut runs = Vec::from_iter(self.runs.iter().map(|run| run.number));
        runs.sort_unstable();
        let mut files = runs.iter().chain([&self.checkpoint, &self.epochs]);
        if self.commit < previous.commit || self.first_segment < previous.first_segment {
            Some("its position in the journal went back")
        } else if self.commit > previous.commit
            && (self.checkpoint == previous.checkpoint
                || self.first_segment == previous.first_segment)
        {
            Some("its commit advanced without a new checkpoint and segment")
        } else if self.horizon < previous.horizon {
            Some("its horizon went back")
        } else if !runs.is_sorted_by(|one, next| one < next) {
            Some("it lists a run twice")
        } else if files.any(|number| *number >= self.next_number) {
            Some("it lists a file whose number would be used again")
        } else {
            None
        }
    }

    /// Replaces the manifest on disk.
    pub(crate) fn write(&self, files: &dyn Files) -> Result<(), StoreError> {
        // The names of the files in the manifest must be durable before the name of the manifest
        // is.
        files.sync_names()?;
        files.replace(NAME, &self.encode())
    }

    /// Reads the manifest from disk.
    pub(crate) fn read(files: &dyn Files) -> Result<Self, StoreError> {
        let file = files.open_file(NAME)?;
        match file.read_small(&FORMAT, BYTES_MAX, Self::decode) {
            Err(StoreError::Version { found, .. }) => {
                // For an unknown version, the error names the newest version that can be read.
                let [.., newest] = &FORMATS;
                let known = FORMATS.iter().find(|format| format.version == found);
                file.read_small(known.unwrap_or(newest), BYTES_MAX, Self::decode)
            }
            read => read,
        }
    }

    /// Refuses a store that was not converted yet.
    pub(crate) fn refuse_former(&self, files: &dyn Files) -> Result<(), StoreError> {
        if !self.is_former {
            return Ok(());
        }
        let detail =
            "an earlier release wrote this store; start the service once, which converts it";
        Err(StoreError::Foreign {
            path: files.path(NAME),
            detail: detail.to_owned(),
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let format = match (self.is_former, self.epochs) {
            (true, _) => FORMER,
            (false, _) if self.has_provisional => WITH_RESERVATIONS,
            (false, _) if self.has_horizon => WITH_HORIZON,
            (false, _) if self.derived.and(self.lines_derived).is_some() => WITH_LINES,
            (false, _) if self.derived.is_some() => WITH_LEDGER,
            (false, _) if self.has_deletions => WITH_DELETIONS,
            (false, _) if self.is_dated => WITH_SIGHTINGS,
            (false, 0) => FORMAT,
            (false, _) => WITH_EPOCHS,
        };
        let mut out = format.start();
        out.extend_from_slice(&SolePartition::COUNT.to_le_bytes());
        out.extend_from_slice(&self.commit.to_le_bytes());
        out.extend_from_slice(&self.checkpoint.to_le_bytes());
        out.extend_from_slice(&self.first_segment.to_le_bytes());
        out.extend_from_slice(&self.next_number.to_le_bytes());
        out.extend_from_slice(&(self.runs.len() as u32).to_le_bytes());
        for run in &self.runs {
            out.extend_from_slice(&run.encode());
        }
        if self.epochs != 0 || self.is_dated {
            out.extend_from_slice(&self.epochs.to_le_bytes());
        }
        let has_all_fields = format.version >= WITH_HORIZON.version;
        let not_derived = has_all_fields.then_some(NOT_DERIVED);
        if let Some(derived) = self.derived.or(not_derived) {
            out.push(self.has_deletions.into());
            out.extend_from_slice(&derived.to_le_bytes());
        }
        if let Some(derived) = self.derived.and(self.lines_derived).or(not_derived) {
            out.extend_from_slice(&derived.to_le_bytes());
            out.push(1);
        }
        if has_all_fields {
            out.extend_from_slice(&self.horizon.ms().to_le_bytes());
        }
        if self.has_provisional {
            out.push(self.has_horizon.into());
        }
        append_checksum(&mut out);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut formats = FORMATS.iter();
        let (version, mut cursor) =
            formats.find_map(|format| Some((format.version, format.fields(bytes)?)))?;
        cursor.partition_count()?;
        let mut manifest = Self {
            is_former: version == FORMER.version,
            is_dated: version >= WITH_SIGHTINGS.version,
            has_deletions: version == WITH_DELETIONS.version,
            derived: None,
            lines_derived: None,
            has_provisional: version == WITH_RESERVATIONS.version,
            has_horizon: version == WITH_HORIZON.version,
            horizon: Horizon::NONE,
            commit: cursor.u64()?,
            checkpoint: cursor.u64()?,
            epochs: 0,
            first_segment: cursor.u64()?,
            next_number: cursor.u64()?,
            runs: Vec::new(),
        };
        for _ in 0..cursor.count(RunEntry::BYTES)? {
            manifest.runs.push(RunEntry::decode(&mut cursor)?);
        }
        if version == WITH_EPOCHS.version {
            manifest.epochs = cursor.u64().filter(|number| *number != 0)?;
        } else if manifest.is_dated {
            manifest.epochs = cursor.u64()?;
        }
        if version >= WITH_LEDGER.version {
            (manifest.has_deletions, manifest.derived) = (cursor.bool()?, Some(cursor.u64()?));
        }
        if version >= WITH_LINES.version {
            manifest.lines_derived = Some(cursor.u64()?);
            cursor.bool()?;
        }
        if version >= WITH_HORIZON.version {
            manifest.horizon = Horizon::at_ms(cursor.u64()?);
            for derived in [&mut manifest.derived, &mut manifest.lines_derived] {
                derived.take_if(|commit| *commit == NOT_DERIVED);
            }
        }
        if manifest.has_provisional {
            manifest.has_horizon = cursor.bool()?;
        }
        (cursor.remaining() == 0).then_some(manifest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn manifests_survive_the_round_trip_and_damage_is_noticed(
            numbers: [u64; 4],
            [is_former, is_dated, has_deletions, has_horizon] in any::<[bool; 4]>(),
            has_provisional: bool,
            epochs in 0_u64..3,
            (derived, lines) in any::<(Option<u64>, Option<u64>)>(),
            runs in prop::collection::vec((any::<u64>(), any::<u64>()), 0..5),
            at: prop::sample::Index,
            flip in 1_u8..=255,
        ) {
            let [commit, checkpoint, first_segment, next_number] = numbers;
            let runs = runs.into_iter().map(|(number, keys)| RunEntry { number, keys }).collect();
            let epochs = if is_former { 0 } else { epochs };
            let lines = lines.filter(|_| derived.is_some() && is_dated && !is_former);
            let has_horizon = has_horizon && has_deletions && is_dated && !is_former;
            let manifest = Manifest {
                lines_derived: lines,
                has_provisional: has_provisional && has_deletions && is_dated && !is_former,
                is_former, commit, checkpoint, epochs, first_segment, next_number,
                runs, is_dated: is_dated && !is_former,
                has_deletions: has_deletions && is_dated && !is_former,
                has_horizon, horizon: Horizon::at_ms(if has_horizon { commit / 3 } else { 0 }),
                derived: derived.filter(|_| is_dated && !is_former),
            };
            let mut bytes = manifest.encode();
            prop_assert_eq!(Manifest::decode(&bytes), Some(manifest));
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            prop_assert_eq!(Manifest::decode(&bytes), None);
        }
    }
}

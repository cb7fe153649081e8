//! The position of a store: its live epochs in memory, and its cold ones in a file.
//!
//! Invariant: an epoch is live or cold, never both, and no epoch is forgotten. A live one has all
//! its sequences in memory; what the file has of it is ignored. A cold one has no holes, and
//! becomes live before it changes.

use std::sync::Arc;

use super::epoch_file::{EpochFile, LoadedFrame, ReadEpoch};
use crate::StoreError;
use crate::fs::vfs::Files;
use headcount_replication::{Epoch, EpochPosition, EpochsDigest, Position, Requirement};

/// The applied batches of one commit. Copies share most of it.
///
/// Methods that return a [`StoreError`] may read the disk: see
/// [`StoreReader::read_position`](crate::StoreReader::read_position).
#[derive(Debug, Clone, Default)]
pub struct StoredPosition {
    pub(crate) live: Position,
    pub(crate) file: Option<Arc<EpochFile>>,
    cold: EpochsDigest,
}

/// A move of epochs from memory to a new file.
pub(crate) struct EpochSpill {
    /// Has all epochs of some commit but those of `kept`.
    pub(crate) file: Arc<EpochFile>,
    /// The live epochs of that commit.
    pub(crate) before: Position,
    /// Those of them that stay live.
    pub(crate) kept: Position,
}

impl From<Position> for StoredPosition {
    fn from(live: Position) -> Self {
        Self {
            live,
            ..Self::default()
        }
    }
}

impl StoredPosition {
    /// The live epochs: at least those with holes, and those that changed last.
    pub fn live(&self) -> &Position {
        &self.live
    }

    /// The digest of the cold epochs; `None` if there are none.
    pub fn cold(&self) -> Option<EpochsDigest> {
        (self.cold.epochs() > 0).then_some(self.cold)
    }

    /// The number of epochs.
    pub fn len(&self) -> u64 {
        self.live.len() as u64 + self.cold.epochs()
    }

    /// Whether no batch was ever applied.
    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.cold.epochs() == 0
    }

    /// Whether an epoch is live.
    pub fn is_live(&self, epoch: Epoch) -> bool {
        self.live.get(epoch).is_some()
    }

    /// The part of one epoch.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn get(&self, epoch: Epoch) -> Result<Option<EpochPosition>, StoreError> {
        self.look_up(epoch, &mut LoadedFrame::default())
    }

    fn look_up(
        &self,
        epoch: Epoch,
        loaded: &mut LoadedFrame,
    ) -> Result<Option<EpochPosition>, StoreError> {
        match (self.live.get(epoch), &self.file) {
            (Some(part), _) => Ok(Some(part.into_owned())),
            (None, Some(file)) => file.get(epoch, loaded),
            (None, None) => Ok(None),
        }
    }

    /// The parts of the epochs that `named` has.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn part_of(&self, named: &Requirement) -> Result<Requirement, StoreError> {
        let mut held = Requirement::default();
        let mut loaded = LoadedFrame::default();
        for (epoch, _) in named.iter() {
            if let Some(part) = self.look_up(epoch, &mut loaded)? {
                held.add_all(epoch, &part.sequences);
            }
        }
        Ok(held)
    }

    /// The digest of all epochs but those that `named` has. If these are the live epochs of a store
    /// that agrees with this one in all others, it is the digest of that store's cold epochs.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn digest_without(&self, named: &Requirement) -> Result<EpochsDigest, StoreError> {
        let mut digest = self.cold;
        digest.add_all(&self.live.requirement());
        for (epoch, sequences) in self.part_of(named)?.iter() {
            digest.remove(epoch, sequences);
        }
        Ok(digest)
    }

    /// The first `limit` cold epochs that follow `after`.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn cold_page(&self, after: Option<Epoch>, limit: usize) -> Result<Requirement, StoreError> {
        let mut page = Requirement::default();
        for epoch in self.cold_after(after).take(limit) {
            let (epoch, part) = epoch?;
            page.add_all(epoch, &part.sequences);
        }
        Ok(page)
    }

    fn cold_after(&self, after: Option<Epoch>) -> impl Iterator<Item = ReadEpoch> + use<> {
        let file = self.file.clone();
        let position = self.clone();
        let stored = file.into_iter().flat_map(move |file| file.after(after));
        stored.filter(move |epoch| {
            !epoch
                .as_ref()
                .is_ok_and(|(epoch, _)| position.is_live(*epoch))
        })
    }

    /// All epochs, ascending.
    pub fn epochs(&self) -> impl Iterator<Item = ReadEpoch> + Send + use<> {
        let live = self.live.iter();
        let live = live.map(|(epoch, part)| (epoch, part.into_owned()));
        let mut live = live.collect::<Vec<_>>().into_iter().peekable();
        let mut cold = self.cold_after(None).peekable();
        std::iter::from_fn(move || match (live.peek(), cold.peek()) {
            (Some((of_live, _)), Some(Ok((of_cold, _)))) if of_live < of_cold => {
                live.next().map(Ok)
            }
            (_, Some(_)) => cold.next(),
            (_, None) => live.next().map(Ok),
        })
    }

    /// Reads all epochs into memory.
    ///
    /// # Errors
    /// When the disk cannot be read.
    pub fn whole(&self) -> Result<Position, StoreError> {
        let mut whole = self.live.clone();
        for epoch in self.cold_after(None) {
            let (epoch, part) = epoch?;
            whole.set(epoch, part);
        }
        Ok(whole)
    }

    /// Adds the cold epochs of the file `number` to the live ones of its manifest's checkpoint.
    pub(crate) fn open_cold(&mut self, files: &dyn Files, number: u64) -> Result<(), StoreError> {
        let file = EpochFile::open(files, number, |epoch, part| {
            if !self.is_live(epoch) {
                self.cold.add(epoch, &part.sequences);
            }
        })?;
        self.file = Some(Arc::new(file));
        Ok(())
    }

    /// Makes an epoch live, unless it is. `part` is what [`Self::get`] returns for it.
    pub(crate) fn revive(&mut self, epoch: Epoch, part: EpochPosition) {
        if !self.is_live(epoch) {
            tracing::debug!(epoch = %epoch, "cold epoch is live again");
            self.cold.remove(epoch, &part.sequences);
            self.live.set(epoch, part);
        }
    }

    /// Adds everything that `other` contains. Returns the epochs that changed, which are live.
    pub(crate) fn union_with(&mut self, other: &Position) -> Result<Position, StoreError> {
        let mut changed = Position::default();
        let mut loaded = LoadedFrame::default();
        for (epoch, theirs) in other.iter() {
            match self.look_up(epoch, &mut loaded)? {
                Some(ours) if ours.sequences.includes(&theirs.sequences) => continue,
                Some(ours) => self.revive(epoch, ours),
                None => {}
            }
            changed.set(epoch, theirs.into_owned());
        }
        self.live.union_with(&changed);
        Ok(changed)
    }

    /// Frees the epochs that a new file has, unless they changed while it was written.
    pub(crate) fn note_spill(&mut self, spill: &EpochSpill) {
        self.live = self.live.filtered(|epoch, part| {
            let is_unchanged = spill.before.get(epoch).as_deref() == Some(part);
            let is_cold = is_unchanged && spill.kept.get(epoch).is_none();
            if is_cold {
                self.cold.add(epoch, &part.sequences);
            }
            !is_cold
        });
        self.file = Some(Arc::clone(&spill.file));
    }
}

//! The spill of epochs: moves epochs from memory to a file when a checkpoint would have too many.
//!
//! Invariant: every epoch of a manifest's commit is in its checkpoint or in its file of epochs. An
//! epoch leaves memory only after that manifest is on disk. No flush fails for lack of space for
//! the file: then the epochs stay live.

use std::sync::Arc;

use super::Shared;
use crate::state::checkpoint::Image;
use crate::state::epoch_file::{self, COLD_EPOCH_BYTES, EpochFile};
use crate::state::stored_position::EpochSpill;
use crate::{CommittedState, StoreError};

impl Shared {
    /// Writes the checkpoint `number`, and before it a file of epochs with that number if there are
    /// too many live ones. Returns the length of the checkpoint, and the epochs that moved.
    pub(crate) fn write_checkpoint(
        &self,
        image: &Image,
        number: u64,
    ) -> Result<(u64, Option<EpochSpill>), StoreError> {
        let spill = match self.write_cold(&image.committed, number) {
            Err(error) if error.is_full() => {
                self.discard(&epoch_file::name(number))?;
                None
            }
            written => written?,
        };
        let Some(spill) = spill else {
            return Ok((image.write(&*self.files, number)?, None));
        };
        let mut image = Image::of(&image.committed, image.commit);
        image.committed.note_spill(&spill);
        Ok((image.write(&*self.files, number)?, Some(spill)))
    }

    fn write_cold(
        &self,
        committed: &CommittedState,
        number: u64,
    ) -> Result<Option<EpochSpill>, StoreError> {
        let position = committed.position();
        let live_max = self.options.live_epochs_max;
        let live = position.live();
        if live.len() - live.with_holes().len() <= live_max
            || self.is_full()
            || !self.has_space(position.len() * COLD_EPOCH_BYTES + self.flush_bytes(0))?
        {
            return Ok(None);
        }
        // The file is written anew each time, so most epochs move at once.
        let kept = committed.active_epochs(live_max.div_ceil(4));
        let is_kept = |epoch| kept.get(epoch).is_some();
        let cold = position
            .epochs()
            .filter(|epoch| !matches!(epoch, Ok((key, _)) if is_kept(*key)));
        let epochs = position.len() - kept.len() as u64;
        let file = Arc::new(EpochFile::write(&*self.files, number, epochs, cold)?);
        tracing::debug!(epochs, "cold epochs written");
        let before = live.clone();
        Ok(Some(EpochSpill { file, before, kept }))
    }
}

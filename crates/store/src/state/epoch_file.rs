//! The file of cold epochs: those that have no holes and have not changed for long.
//!
//! Invariant: the file never changes, and its epochs ascend. Memory has one key of each frame.
//!
//! Layout, little-endian: frames (see [`super::frames`]) with the magic `HCEP`. The first frame has
//! the number of epochs (u64). Each other one has whole epochs, as a
//! [checkpoint](super::checkpoint) has them, without ranges.

use std::fmt;
use std::sync::Arc;

use super::checkpoint::{encode_epoch, next_epoch};
use super::frames::{FrameReader, FrameWriter};
use crate::StoreError;
use crate::fs::vfs::Files;
use crate::util::bytes::{Cursor, Format};
use headcount_replication::{Epoch, EpochPosition};

const FORMAT: Format = Format {
    magic: b"HCEP",
    version: 1,
    what: "a file of epochs",
};

/// Size in bytes at which a frame ends: a look-up reads one frame.
const FRAME_BYTES: usize = 4_096;

/// Bytes of an epoch in the file, with its share of the frame.
pub(crate) const COLD_EPOCH_BYTES: u64 = 35;

/// Returns the name of a file of epochs.
pub(crate) fn name(number: u64) -> String {
    format!("epochs-{number:016x}")
}

/// An epoch with its part of the position, or why it can't be read.
pub type ReadEpoch = Result<(Epoch, EpochPosition), StoreError>;

/// An open file of epochs. It stays readable after it was removed.
pub(crate) struct EpochFile {
    pub(crate) number: u64,
    frames: FrameReader,
    /// The first epoch of each frame, and the offset of the frame.
    index: Vec<(Epoch, u64)>,
}

impl fmt::Debug for EpochFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&name(self.number))
    }
}

impl EpochFile {
    /// Writes and syncs the file `number` with `count` ascending epochs.
    pub(crate) fn write(
        files: &dyn Files,
        number: u64,
        count: u64,
        epochs: impl Iterator<Item = ReadEpoch>,
    ) -> Result<Self, StoreError> {
        let mut out = FrameWriter::create(files, &name(number), number, &FORMAT)?;
        out.frame.extend_from_slice(&count.to_le_bytes());
        out.end_frame()?;
        for epoch in epochs {
            let (epoch, part) = epoch?;
            encode_epoch(&mut out.frame, epoch, &part);
            if out.frame.len() >= FRAME_BYTES {
                out.end_frame()?;
            }
        }
        out.finish()?;
        Self::open(files, number, |_, _| {})
    }

    /// Opens the file `number`, checks all of it, and shows each epoch to `visit`.
    pub(crate) fn open(
        files: &dyn Files,
        number: u64,
        mut visit: impl FnMut(Epoch, &EpochPosition),
    ) -> Result<Self, StoreError> {
        let mut frames = FrameReader::open(files, &name(number), number, &FORMAT)?;
        frames.load()?;
        let stated = frames.frame.as_slice().try_into().map(u64::from_le_bytes);
        let stated = stated.map_err(|_| frames.bad("the number of epochs is missing"))?;
        let mut index = Vec::new();
        let mut count = 0;
        let mut last = None;
        while frames.load()? {
            let epochs = decode(&frames)?;
            index.extend(epochs.first().map(|(key, _)| (*key, frames.at)));
            for (key, part) in epochs {
                if last.replace(key) >= Some(key) {
                    return Err(frames.bad("the epochs do not ascend"));
                }
                visit(key, &part);
                count += 1;
            }
        }
        if count != stated {
            return Err(frames.bad("the file is truncated"));
        }
        index.shrink_to_fit();
        Ok(Self {
            number,
            frames,
            index,
        })
    }

    /// The length of the file, in bytes.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.frames.len
    }

    /// The only frame that can have an epoch.
    fn frame_of(&self, key: Epoch) -> usize {
        let after = self.index.partition_point(|(first, _)| *first <= key);
        after.saturating_sub(1)
    }

    fn read(&self, frame: usize) -> Result<Vec<(Epoch, EpochPosition)>, StoreError> {
        let Some(&(_, offset)) = self.index.get(frame) else {
            return Ok(Vec::new());
        };
        let mut frames = self.frames.starting_at(offset);
        frames.load()?;
        decode(&frames)
    }

    /// Looks an epoch up. Epochs that are looked up in ascending order read each frame once.
    pub(crate) fn get(
        &self,
        key: Epoch,
        loaded: &mut LoadedFrame,
    ) -> Result<Option<EpochPosition>, StoreError> {
        let frame = self.frame_of(key);
        if loaded.frame != Some(frame) {
            (loaded.frame, loaded.epochs) = (Some(frame), self.read(frame)?);
        }
        let at = loaded.epochs.binary_search_by_key(&key, |(key, _)| *key);
        Ok(at.ok().map(|at| loaded.epochs[at].1.clone()))
    }

    /// The epochs that follow `after`, ascending.
    pub(crate) fn after(self: Arc<Self>, after: Option<Epoch>) -> impl Iterator<Item = ReadEpoch> {
        let first = after.map_or(0, |key| self.frame_of(key));
        (first..self.index.len()).flat_map(move |frame| {
            let (epochs, error) = match self.read(frame) {
                Ok(epochs) => (epochs, None),
                Err(error) => (Vec::new(), Some(Err(error))),
            };
            let later = epochs
                .into_iter()
                .filter(move |(key, _)| Some(*key) > after);
            later.map(Ok).chain(error)
        })
    }
}

/// The frame of one file that was read last.
#[derive(Default)]
pub(crate) struct LoadedFrame {
    frame: Option<usize>,
    epochs: Vec<(Epoch, EpochPosition)>,
}

/// The epochs of the frame that was loaded last.
fn decode(frames: &FrameReader) -> Result<Vec<(Epoch, EpochPosition)>, StoreError> {
    let mut cursor = Cursor::new(&frames.frame);
    let mut epochs = Vec::new();
    while cursor.remaining() > 0 {
        let epoch = next_epoch(&mut cursor).filter(|(_, part)| part.sequences.beyond().is_empty());
        epochs.push(epoch.ok_or_else(|| frames.bad("a frame has an invalid field"))?);
    }
    Ok(epochs)
}

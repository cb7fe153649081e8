//! Reads the file `epochs-N`, to which releases up to 0.11 moved old epochs. The next checkpoint
//! has all epochs, and replaces the file.
//!
//! Invariant: an epoch of the checkpoint overrides the same epoch in this file.
//!
//! Layout, little-endian: frames (see [`super::frames`]) with the magic `HCEP`. The first frame has
//! the number of epochs (u64). The others have whole epochs in ascending order, as a
//! [checkpoint](super::checkpoint) has them, without ranges.

use super::checkpoint::next_epoch;
use super::frames::FrameReader;
use crate::StoreError;
use crate::fs::vfs::Files;
use crate::util::bytes::{ByteCursor, FileSignature};
use headcount_replication::Position;

const FORMAT: FileSignature = FileSignature {
    magic: b"HCEP",
    version: 1,
    what: "a file of epochs",
};

/// Returns the name of a file of epochs.
pub(crate) fn name(number: u64) -> String {
    format!("epochs-{number:016x}")
}

/// Adds the epochs of the file `number` to the `position` of its checkpoint. Number 0 is no file.
pub(crate) fn read(
    files: &dyn Files,
    number: u64,
    position: &mut Position,
) -> Result<(), StoreError> {
    if number == 0 {
        return Ok(());
    }
    let mut frames = FrameReader::open(files, &name(number), number, &FORMAT)?;
    frames.load()?;
    let stated = frames.frame.as_slice().try_into().map(u64::from_le_bytes);
    let stated = stated.map_err(|_| frames.bad("the number of epochs is missing"))?;
    let mut count = 0;
    let mut last = None;
    while frames.load()? {
        let mut cursor = ByteCursor::new(&frames.frame);
        while cursor.remaining() > 0 {
            let (epoch, part) = next_epoch(&mut cursor)
                .filter(|(_, part)| part.sequences.beyond().is_empty())
                .ok_or_else(|| frames.bad("a frame has an invalid field"))?;
            if last.replace(epoch) >= Some(epoch) {
                return Err(frames.bad("the epochs do not ascend"));
            }
            if position.get(epoch).is_none() {
                position.set(epoch, part);
            }
            count += 1;
        }
    }
    if count == stated {
        Ok(())
    } else {
        Err(frames.bad("the file is truncated"))
    }
}

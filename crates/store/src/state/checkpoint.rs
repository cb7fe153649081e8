//! The checkpoint: totals, position and completeness as of one commit.
//!
//! Invariant: a checkpoint and the runs of the same manifest contain the same commits.
//!
//! Layout, little-endian: frames (see [`super::frames`]). The first frame: commit u64, partitions
//! u16 (1), complete u8, items u64, tenants u32, epochs u32. Then frames of the name hashes that
//! count distinct tenants (u64 each, see [`super::distinct`]), then frames of whole epochs
//! (partition u16 (0), epoch u128, prefix u64, last checksum u32, ranges u32; each range two u64).

use super::distinct::DistinctNames;
use super::frames::{FORMAT, FrameReader, FrameWriter};
use crate::fs::vfs::Files;
use crate::util::bytes::{ByteCursor, layout};
use crate::{CommittedState, StoreError};
use headcount_model::SolePartition;
use headcount_replication::{Epoch, EpochPosition, Position, SEQUENCE_MAX, Sequences};

layout! {
    /// The first frame.
    pub(crate) struct CheckpointHead {
        commit: u64,
        partitions: u16,
        complete: u8,
        items: u64,
        /// How many numbers of tenants follow. Until version 1: tenants.
        tenants: u32,
        epochs: u32,
    }
}

layout! {
    /// An epoch, without its ranges.
    struct EpochHead {
        partition: u16,
        epoch: u128,
        prefix: u64,
        last_checksum: u32,
    }
}

/// Returns the file name of a checkpoint.
pub(crate) fn name(number: u64) -> String {
    format!("checkpoint-{number:016x}")
}

/// The committed state at one commit.
pub(crate) struct Image {
    pub(crate) commit: u64,
    pub(crate) committed: CommittedState,
}

impl Image {
    /// Copies `committed` as of `commit`.
    pub(crate) fn of(committed: &CommittedState, commit: u64) -> Self {
        Self {
            commit,
            committed: committed.clone(),
        }
    }

    /// Writes and syncs the checkpoint `number`. Returns the length of the file.
    pub(crate) fn write(&self, files: &dyn Files, number: u64) -> Result<u64, StoreError> {
        let mut out = FrameWriter::create(files, &name(number), number, &FORMAT)?;
        let committed = &self.committed;
        let tenants = committed.distinct_tenants();
        let tenants = tenants.hashes();
        let head = CheckpointHead {
            commit: self.commit,
            partitions: SolePartition::COUNT,
            complete: u8::from(committed.complete()),
            items: committed.totals.ids,
            tenants: tenants.len() as u32,
            epochs: committed.position().len() as u32,
        };
        out.frame.extend_from_slice(&head.encode());
        out.end_frame()?;
        for tenant in tenants {
            out.frame.extend_from_slice(&tenant.to_le_bytes());
            out.end_full_frame()?;
        }
        out.end_frame()?;
        for (epoch, part) in committed.position().iter() {
            encode_epoch(&mut out.frame, epoch, &part);
            out.end_full_frame()?;
        }
        out.finish()
    }
}

/// Appends an epoch.
fn encode_epoch(out: &mut Vec<u8>, epoch: Epoch, part: &EpochPosition) {
    let head = EpochHead {
        partition: SolePartition::NUMBER,
        epoch: epoch.0,
        prefix: part.sequences.prefix(),
        last_checksum: part.last_checksum,
    };
    out.extend_from_slice(&head.encode());
    out.extend_from_slice(&(part.sequences.beyond().len() as u32).to_le_bytes());
    for (first, last) in part.sequences.beyond() {
        out.extend_from_slice(&first.to_le_bytes());
        out.extend_from_slice(&last.to_le_bytes());
    }
}

/// Reads the checkpoint `number`, which must be of `commit`.
pub(crate) fn read(
    files: &dyn Files,
    number: u64,
    commit: u64,
) -> Result<CommittedState, StoreError> {
    let mut frames = FrameReader::open(files, &name(number), number, &FORMAT)?;
    let head = read_head(&mut frames, commit)?;
    let mut tenants = Vec::new();
    let mut position = Position::default();
    while frames.load()? {
        let mut cursor = ByteCursor::new(&frames.frame);
        while cursor.remaining() > 0 {
            let read = if tenants.len() < head.tenants as usize {
                cursor.u64().map(|tenant| tenants.push(tenant))
            } else {
                decode_epoch(&mut cursor, &mut position)
            };
            read.ok_or_else(|| frames.bad("a frame has an invalid field"))?;
        }
    }
    let totals = (tenants.len() as u64, position.len() as u64);
    if totals != (u64::from(head.tenants), u64::from(head.epochs)) {
        return Err(frames.bad("the file is truncated"));
    }
    let tenants = DistinctNames::restored(tenants)
        .ok_or_else(|| frames.bad("the numbers of the tenants are invalid"))?;
    let complete = head.complete == 1;
    Ok(CommittedState::restored(
        tenants, head.items, position, complete,
    ))
}

/// Reads the first frame.
pub(crate) fn read_head(
    frames: &mut FrameReader,
    commit: u64,
) -> Result<CheckpointHead, StoreError> {
    let found = frames.load()?;
    CheckpointHead::decode(&mut ByteCursor::new(&frames.frame))
        .filter(|_| frames.frame.len() == CheckpointHead::BYTES)
        .filter(|head| found && head.commit == commit && head.partitions == SolePartition::COUNT)
        .ok_or_else(|| frames.bad("the first frame does not match the manifest"))
}

/// Decodes the next epoch into `position`. Returns `None` if it is invalid.
pub(crate) fn decode_epoch(cursor: &mut ByteCursor<'_>, position: &mut Position) -> Option<()> {
    let (epoch, part) = next_epoch(cursor)?;
    position.set(epoch, part);
    Some(())
}

/// Decodes the next epoch. Returns `None` if it is invalid.
pub(crate) fn next_epoch(cursor: &mut ByteCursor<'_>) -> Option<(Epoch, EpochPosition)> {
    let head = EpochHead::decode(cursor)?;
    SolePartition::try_from(head.partition).ok()?;
    let count = cursor.count(16)?;
    let mut beyond = Vec::with_capacity(count);
    for _ in 0..count {
        let first = cursor.u64()?;
        let last = cursor.u64()?;
        // Earlier releases accepted a batch with the greatest sequence. Its items are counted, but
        // it need not be known as applied.
        if first <= SEQUENCE_MAX {
            beyond.push((first, last.min(SEQUENCE_MAX)));
        }
    }
    let sequences = Sequences::from_parts(head.prefix, beyond)?;
    let part = EpochPosition {
        sequences,
        last_checksum: head.last_checksum,
    };
    Some((Epoch(head.epoch), part))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Before sequences had a limit, a batch with the greatest sequence could be applied. Data
    /// directories with such a batch must open.
    #[test]
    fn a_sequence_that_no_batch_can_have_is_left_out() {
        let (checksum, none): (u32, u64) = (7, u64::MAX);
        for (first, kept) in [(none, 0), (none - 1, none - 1)] {
            let mut bytes = Vec::new();
            bytes.extend_from_slice(&0_u16.to_le_bytes());
            bytes.extend_from_slice(&1_u128.to_le_bytes());
            bytes.extend_from_slice(&0_u64.to_le_bytes());
            bytes.extend_from_slice(&checksum.to_le_bytes());
            bytes.extend_from_slice(&1_u32.to_le_bytes());
            for sequence in [first, none] {
                bytes.extend_from_slice(&sequence.to_le_bytes());
            }
            let mut position = Position::default();
            decode_epoch(&mut ByteCursor::new(&bytes), &mut position).expect("read");
            let part = position.get(Epoch(1)).expect("known");
            assert_eq!(part.sequences.last(), kept);
        }
    }
}

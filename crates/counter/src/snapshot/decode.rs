//! Decodes the bytes of a snapshot into its parts.
//!
//! Invariant: memory is bounded by one frame, the bytes pushed at once and the position; a length
//! is not trusted before the bytes that it covers have arrived; after an error the decoder only
//! repeats that error.

use std::collections::VecDeque;

use super::encode::checksum;
use super::{
    FRAME_BYTES_MAX, FRAME_HEAD_BYTES, KIND_END, KIND_HEAD, KIND_KEYS, KIND_POSITION, MAGIC,
    POSITION_BYTES_MAX, PREAMBLE_BYTES, Part, RANGES_MAX, SnapshotError, VERSION_RESERVATIONS,
};
use headcount_model::{
    FieldReader, ItemHash, ReadingBatch, SolePartition, group_named, is_reading_name,
};
use headcount_replication::{Epoch, EpochPosition, Position, Sequence, Sequences};

/// Decodes the bytes of a snapshot, pushed in pieces of any size, into its parts.
///
/// After each [`push`](Self::push), call [`next`](Self::next) until it returns `None`. When the
/// bytes have ended, [`finish`](Self::finish) checks whether the snapshot has ended too.
#[derive(Default)]
pub struct SnapshotDecoder {
    buffer: Vec<u8>,
    /// Bytes of the buffer that are consumed.
    taken: usize,
    /// Parts of the last frame that are not taken yet.
    parts: VecDeque<Part>,
    /// Number of the next frame.
    frame: u64,
    all: crc32fast::Hasher,
    preamble_read: bool,
    stage: Stage,
    tenants: u64,
    items: u64,
    /// The tenant of the last group, and its last hash.
    last: Option<(String, ItemHash)>,
    failed: Option<SnapshotError>,
}

/// Which frame may follow.
#[derive(Default)]
enum Stage {
    #[default]
    Head,
    Position(PositionDecoder),
    Keys,
    Nothing,
}

impl SnapshotDecoder {
    /// Adds the next bytes.
    ///
    /// # Errors
    /// If bytes follow the end, or with [`SnapshotError::NotDrained`]. The decoder is unusable
    /// then.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        if let Some(failed) = self.failed {
            return Err(failed);
        }
        if bytes.is_empty() {
            return Ok(());
        }
        if matches!(self.stage, Stage::Nothing) {
            return self.fail(SnapshotError::Malformed("bytes follow the end"));
        }
        self.buffer.drain(..self.taken);
        self.taken = 0;
        if !self.parts.is_empty() || self.buffer.len() >= FRAME_HEAD_BYTES + FRAME_BYTES_MAX {
            return self.fail(SnapshotError::NotDrained);
        }
        // Release the memory of an unusually large piece.
        self.buffer.shrink_to(FRAME_HEAD_BYTES + FRAME_BYTES_MAX);
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// The next part; `None` if it needs more bytes, or the end was returned.
    ///
    /// # Errors
    /// If the bytes are not what an encoder made.
    #[expect(
        clippy::should_implement_trait,
        reason = "`None` is not the end: the next push may bring more"
    )]
    pub fn next(&mut self) -> Result<Option<Part>, SnapshotError> {
        if let Some(failed) = self.failed {
            return Err(failed);
        }
        loop {
            if let Some(part) = self.parts.pop_front() {
                return Ok(Some(part));
            }
            match self.read_frame() {
                Ok(true) => {}
                Ok(false) => return Ok(None),
                Err(error) => return self.fail(error),
            }
        }
    }

    /// Ends the input: no more bytes will arrive.
    ///
    /// # Errors
    /// [`SnapshotError::Truncated`] if the end was not returned, and any earlier error.
    pub fn finish(self) -> Result<(), SnapshotError> {
        match (self.failed, self.stage) {
            (Some(failed), _) => Err(failed),
            (None, Stage::Nothing) if self.parts.is_empty() => Ok(()),
            _ => Err(SnapshotError::Truncated),
        }
    }

    fn fail<T>(&mut self, error: SnapshotError) -> Result<T, SnapshotError> {
        self.failed = Some(error);
        self.buffer = Vec::new();
        self.taken = 0;
        self.parts.clear();
        Err(error)
    }

    /// Reads one frame into parts. Returns `false` if it is not complete yet.
    fn read_frame(&mut self) -> Result<bool, SnapshotError> {
        if !self.preamble_read && !self.read_preamble()? {
            return Ok(false);
        }
        let rest = self.buffer.get(self.taken..).unwrap_or_default();
        let Some((head, rest)) = rest.split_first_chunk::<FRAME_HEAD_BYTES>() else {
            return Ok(false);
        };
        if matches!(self.stage, Stage::Nothing) {
            return Err(SnapshotError::Malformed("bytes follow the end"));
        }
        let mut fields = FieldReader(head);
        let length = u32::from_le_bytes(fields.take()?) as usize;
        let crc = u32::from_le_bytes(fields.take()?);
        if length == 0 || length > FRAME_BYTES_MAX {
            return Err(SnapshotError::Malformed("a frame has an invalid length"));
        }
        let Some(content) = rest.get(..length) else {
            return Ok(false);
        };
        if crc != checksum(self.frame, content) {
            return Err(SnapshotError::Checksum { frame: self.frame });
        }
        let content = content.to_vec();
        let all_before = self.all.clone().finalize();
        self.all.update(head);
        self.all.update(&content);
        self.taken += FRAME_HEAD_BYTES + length;
        self.frame += 1;
        self.read_content(&content, all_before)?;
        if matches!(self.stage, Stage::Nothing) && self.taken < self.buffer.len() {
            return Err(SnapshotError::Malformed("bytes follow the end"));
        }
        Ok(true)
    }

    fn read_preamble(&mut self) -> Result<bool, SnapshotError> {
        let start = self.buffer.get(..MAGIC.len().min(self.buffer.len()));
        if !start.is_some_and(|start| MAGIC.starts_with(start)) {
            return Err(SnapshotError::NotASnapshot);
        }
        let Some(preamble) = self.buffer.get(..PREAMBLE_BYTES) else {
            return Ok(false);
        };
        let mut fields = FieldReader(&preamble[MAGIC.len()..]);
        let version = u32::from_le_bytes(fields.take()?);
        if !(1..=VERSION_RESERVATIONS).contains(&version) {
            return Err(SnapshotError::Version(version));
        }
        self.all.update(preamble);
        self.taken = PREAMBLE_BYTES;
        self.preamble_read = true;
        Ok(true)
    }

    fn read_content(&mut self, content: &[u8], all_before: u32) -> Result<(), SnapshotError> {
        let (kind, rest) = content.split_first().ok_or(SnapshotError::Truncated)?;
        let mut fields = FieldReader(rest);
        match (*kind, &mut self.stage) {
            (KIND_HEAD, Stage::Head) => {
                let position = PositionDecoder::new(&mut fields)?;
                fields.end()?;
                self.stage = Stage::Position(position);
                self.end_position();
                Ok(())
            }
            (KIND_POSITION, Stage::Position(position)) => {
                position.read(&mut fields)?;
                self.end_position();
                Ok(())
            }
            (KIND_KEYS, Stage::Keys) => self.read_keys(&mut fields),
            (KIND_END, Stage::Keys) => {
                let tenants = u64::from_le_bytes(fields.take()?);
                let items = u64::from_le_bytes(fields.take()?);
                let all = u32::from_le_bytes(fields.take()?);
                fields.end()?;
                if (tenants, items, all) != (self.tenants, self.items, all_before) {
                    return Err(SnapshotError::Malformed(
                        "the totals do not match the content",
                    ));
                }
                self.stage = Stage::Nothing;
                self.parts.push_back(Part::End);
                Ok(())
            }
            _ => Err(SnapshotError::Malformed("a frame is out of order")),
        }
    }

    /// Emits the head once the position is complete.
    fn end_position(&mut self) {
        if let Stage::Position(decoder) = &mut self.stage
            && decoder.entries_left == 0
        {
            let position = std::mem::take(&mut decoder.position);
            self.parts.push_back(Part::Head { position });
            self.stage = Stage::Keys;
        }
    }

    fn read_keys(&mut self, fields: &mut FieldReader<'_>) -> Result<(), SnapshotError> {
        let mut readings = ReadingBatch::new();
        loop {
            let (name, hashes) = fields.take_named()?;
            let first = hashes.first();
            let greatest = hashes.last().copied();
            let ascend = hashes.is_sorted_by(|one, next| one < next);
            let continues = match &self.last {
                Some((last, hash)) if last == name => Some(Some(hash) < first),
                _ => None,
            };
            if !ascend || continues == Some(false) {
                return Err(SnapshotError::Malformed(
                    "a tenant's items are not ascending",
                ));
            }
            self.tenants += u64::from(continues.is_none());
            self.items += hashes.len() as u64;
            self.last = greatest.map(|greatest| (name.to_owned(), greatest));
            if is_reading_name(name) {
                readings.add_named(name, hashes)?;
            } else {
                self.parts.push_back(Part::Keys {
                    tenant: group_named(name)?,
                    hashes: hashes.into_vec(),
                });
            }
            if fields.0.is_empty() {
                break;
            }
        }
        (self.parts).extend((!readings.is_empty()).then(|| Part::Readings(Box::new(readings))));
        Ok(())
    }
}

/// Collects the entries of the position.
struct PositionDecoder {
    entries_left: u32,
    bytes: usize,
    position: Position,
    /// The epoch that the next entry may continue, and its ranges so far.
    open: Option<(Entry, Vec<(Sequence, Sequence)>)>,
}

/// The fields that all entries of one epoch share.
#[derive(PartialEq, Eq)]
struct Entry {
    of: Epoch,
    prefix: Sequence,
    last_checksum: u32,
}

impl PositionDecoder {
    fn new(fields: &mut FieldReader<'_>) -> Result<Self, SnapshotError> {
        if u16::from_le_bytes(fields.take()?) != SolePartition::COUNT {
            return Err(SnapshotError::Malformed(
                "the number of partitions is not 1",
            ));
        }
        Ok(Self {
            entries_left: u32::from_le_bytes(fields.take()?),
            bytes: 0,
            position: Position::default(),
            open: None,
        })
    }

    /// Reads a frame of entries.
    fn read(&mut self, fields: &mut FieldReader<'_>) -> Result<(), SnapshotError> {
        self.bytes += fields.0.len();
        if self.bytes > POSITION_BYTES_MAX {
            return Err(SnapshotError::Malformed(
                "the position exceeds its size limit",
            ));
        }
        loop {
            self.entries_left = self
                .entries_left
                .checked_sub(1)
                .ok_or(SnapshotError::Malformed("the position has surplus entries"))?;
            self.read_entry(fields)?;
            if self.entries_left == 0 {
                self.end_epoch()?;
            }
            if fields.0.is_empty() {
                return Ok(());
            }
        }
    }

    fn read_entry(&mut self, fields: &mut FieldReader<'_>) -> Result<(), SnapshotError> {
        let partition = u16::from_le_bytes(fields.take()?);
        let entry = Entry {
            of: Epoch(u128::from_le_bytes(fields.take()?)),
            prefix: u64::from_le_bytes(fields.take()?),
            last_checksum: u32::from_le_bytes(fields.take()?),
        };
        let count = u32::from_le_bytes(fields.take()?) as usize;
        if count > RANGES_MAX || partition != SolePartition::NUMBER {
            return Err(SnapshotError::Malformed(
                "the position has an invalid entry",
            ));
        }
        let mut ranges = Vec::with_capacity(count);
        for _ in 0..count {
            let first = u64::from_le_bytes(fields.take()?);
            ranges.push((first, u64::from_le_bytes(fields.take()?)));
        }
        match &mut self.open {
            // A full entry may continue in the next one; a shorter entry is the last of its epoch.
            Some((last, open)) if *last == entry => {
                if count == 0 || open.len() % RANGES_MAX != 0 || open.is_empty() {
                    return Err(SnapshotError::Malformed("the position repeats an epoch"));
                }
                open.append(&mut ranges);
                Ok(())
            }
            Some((last, _)) if last.of >= entry.of => {
                Err(SnapshotError::Malformed("the position is not ascending"))
            }
            _ => {
                self.end_epoch()?;
                self.open = Some((entry, ranges));
                Ok(())
            }
        }
    }

    fn end_epoch(&mut self) -> Result<(), SnapshotError> {
        if let Some((entry, ranges)) = self.open.take() {
            let sequences = Sequences::from_parts(entry.prefix, ranges).ok_or(
                SnapshotError::Malformed("the position has invalid sequences"),
            )?;
            let part = EpochPosition {
                sequences,
                last_checksum: entry.last_checksum,
            };
            self.position.set(entry.of, part);
        }
        Ok(())
    }
}

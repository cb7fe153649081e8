//! Encodes a snapshot.
//!
//! Invariant: a frame never has more content than [`FRAME_BYTES_MAX`]; nothing follows an error, so
//! a snapshot that could not be read is never mistaken for a whole one.

use std::iter::Peekable;
use std::vec;

use super::{
    FRAME_BYTES_MAX, FRAME_HEAD_BYTES, KIND_END, KIND_HEAD, KIND_KEYS, KIND_POSITION, MAGIC,
    RANGES_MAX, VERSION, VERSION_RESERVATIONS,
};
use headcount_model::{
    ITEM_HASH_BYTES, ItemHash, ItemHashes, SolePartition, is_reading_name, reading_name,
};
use headcount_replication::{Epoch, EpochPosition, Position, Sequence};
use headcount_store::{AllItems, AllReadings, CommittedState, Snapshot, StoreError};

/// Bytes of an entry of the position before its ranges.
const ENTRY_BYTES: usize = 34;
/// Bytes of a range.
const RANGE_BYTES: usize = 16;

/// The name of a group or of a reading, with its hashes.
type Named = (String, ItemHashes);

fn named(
    items: AllItems,
    readings: AllReadings,
) -> impl Iterator<Item = Result<Named, StoreError>> {
    let keys = items.map(|read| read.map(|it| (it.tenant.as_str().to_owned(), it.hashes)));
    keys.chain(readings.flat_map(|read| match read {
        Ok(some) => Vec::from_iter(
            (some.iter()).map(|(tenant, row)| Ok((reading_name(tenant, &row), [row.hash].into()))),
        ),
        Err(error) => vec![Err(error)],
    }))
}

/// Encodes one snapshot frame by frame, in the format of the [module](super).
pub struct SnapshotEncoder {
    committed: CommittedState,
    groups: Box<dyn Iterator<Item = Result<Named, StoreError>> + Send>,
    /// Items that were read and are not encoded yet.
    held: Option<Named>,
    /// The epochs that are not wholly encoded yet.
    epochs: Peekable<vec::IntoIter<(Epoch, EpochPosition)>>,
    /// The number of encoded ranges of the first remaining epoch.
    ranges_done: usize,
    frames: Frames,
    /// The group of the last key.
    group: Option<String>,
    /// Tenants and items so far.
    tenants: u64,
    items: u64,
    /// How many of the items are readings, which do not count as keys of the store.
    readings: u64,
    stage: Stage,
}

/// Which frame comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Head,
    Position,
    Keys,
    Nothing,
}

impl SnapshotEncoder {
    /// An encoder of `snapshot`.
    pub fn new(snapshot: Snapshot) -> Self {
        let Snapshot {
            committed,
            items,
            readings,
            ..
        } = snapshot;
        let epochs = committed.position().iter();
        let epochs = Vec::from_iter(epochs.map(|(epoch, part)| (epoch, part.into_owned())));
        Self {
            epochs: epochs.into_iter().peekable(),
            ranges_done: 0,
            committed,
            groups: Box::new(named(items, readings)),
            held: None,
            frames: Frames::default(),
            group: None,
            tenants: 0,
            items: 0,
            readings: 0,
            stage: Stage::Head,
        }
    }

    fn head(&mut self) -> Vec<u8> {
        let mut content = vec![KIND_HEAD];
        content.extend_from_slice(&SolePartition::COUNT.to_le_bytes());
        content.extend_from_slice(&(entries(self.committed.position()) as u32).to_le_bytes());
        let mut out = MAGIC.to_vec();
        let version = if self.committed.has_provisional() {
            VERSION_RESERVATIONS
        } else {
            VERSION
        };
        out.extend_from_slice(&version.to_le_bytes());
        self.frames.put_raw(&out);
        out.extend_from_slice(&self.frames.frame(&content));
        out
    }

    /// The next frame of the position; `None` if there are no more entries.
    fn position(&mut self) -> Option<Vec<u8>> {
        let mut content = vec![KIND_POSITION];
        while let Some((key, part)) = self.epochs.peek() {
            let ranges = ranges_of(part, self.ranges_done);
            if content.len() + ENTRY_BYTES + ranges.len() * RANGE_BYTES > FRAME_BYTES_MAX {
                break;
            }
            put_entry(&mut content, *key, part, ranges);
            self.ranges_done += ranges.len();
            if self.ranges_done == part.sequences.beyond().len() {
                self.ranges_done = 0;
                self.epochs.next();
            }
        }
        (content.len() > 1).then(|| self.frames.frame(&content))
    }

    /// The next frame of keys; `None` if there are no more.
    fn keys(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        let mut content = Vec::with_capacity(FRAME_BYTES_MAX);
        content.push(KIND_KEYS);
        // The open group: the offset of its number of hashes, and that number.
        let mut open: Option<(usize, u32)> = None;
        loop {
            let next = self.held.take().map(Ok).or_else(|| self.groups.next());
            let Some((group, hashes)) = next.transpose()? else {
                break;
            };
            let continues = self.group.as_ref() == Some(&group);
            if open.is_none() || !continues {
                let name = group.as_bytes();
                if content.len() + 2 + name.len() + 4 + ITEM_HASH_BYTES > FRAME_BYTES_MAX {
                    self.held = Some((group, hashes));
                    break;
                }
                content.extend_from_slice(&(name.len() as u16).to_le_bytes());
                content.extend_from_slice(name);
                open = Some((content.len(), 0));
                content.extend_from_slice(&0_u32.to_le_bytes());
                self.tenants += u64::from(!continues);
                self.group = Some(group.clone());
            }
            let room = (FRAME_BYTES_MAX - content.len()) / ITEM_HASH_BYTES;
            let (fitting, rest) = hashes.split_at(room.min(hashes.len()));
            ItemHash::append_all(fitting, &mut content);
            self.items += fitting.len() as u64;
            if is_reading_name(&group) {
                self.readings += fitting.len() as u64;
            }
            if let Some((at, count)) = &mut open {
                *count += fitting.len() as u32;
                content[*at..*at + 4].copy_from_slice(&count.to_le_bytes());
            }
            if !rest.is_empty() {
                self.held = Some((group, rest.into()));
                break;
            }
        }
        Ok(open.map(|_| self.frames.frame(&content)))
    }

    fn end(&mut self) -> Result<Vec<u8>, StoreError> {
        if self.items - self.readings != self.committed.keys() {
            // Do not replicate a store whose counts and keys disagree. Verifying the store locates
            // the mismatch.
            return Err(StoreError::Poisoned);
        }
        let mut content = vec![KIND_END];
        content.extend_from_slice(&self.tenants.to_le_bytes());
        content.extend_from_slice(&self.items.to_le_bytes());
        let checksum = self.frames.all.clone().finalize();
        content.extend_from_slice(&checksum.to_le_bytes());
        Ok(self.frames.frame(&content))
    }
}

impl Iterator for SnapshotEncoder {
    type Item = Result<Vec<u8>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.stage == Stage::Head {
            self.stage = Stage::Position;
            return Some(Ok(self.head()));
        }
        if self.stage == Stage::Position {
            if let Some(frame) = self.position() {
                return Some(Ok(frame));
            }
            self.stage = Stage::Keys;
        }
        if self.stage == Stage::Nothing {
            return None;
        }
        let next = match self.keys() {
            Ok(Some(frame)) => return Some(Ok(frame)),
            Ok(None) => self.end(),
            Err(error) => Err(error),
        };
        self.stage = Stage::Nothing;
        Some(next)
    }
}

/// Numbers the frames and computes the checksum of the stream.
#[derive(Default)]
struct Frames {
    number: u64,
    all: crc32fast::Hasher,
}

impl Frames {
    fn put_raw(&mut self, bytes: &[u8]) {
        self.all.update(bytes);
    }

    fn frame(&mut self, content: &[u8]) -> Vec<u8> {
        assert!(
            content.len() <= FRAME_BYTES_MAX,
            "a frame must fit the decoder's limit"
        );
        let mut out = Vec::with_capacity(FRAME_HEAD_BYTES + content.len());
        out.extend_from_slice(&(content.len() as u32).to_le_bytes());
        out.extend_from_slice(&checksum(self.number, content).to_le_bytes());
        out.extend_from_slice(content);
        self.number += 1;
        self.all.update(&out);
        out
    }
}

/// The checksum of the frame `number`.
pub(super) fn checksum(number: u64, content: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&number.to_le_bytes());
    crc.update(&(content.len() as u32).to_le_bytes());
    crc.update(content);
    crc.finalize()
}

/// The number of entries: one for each epoch, and more for one with very many holes.
fn entries(position: &Position) -> usize {
    let ranges = position
        .iter()
        .map(|(.., part)| part.sequences.beyond().len());
    let more = ranges.map(|ranges| ranges.saturating_sub(1) / RANGES_MAX);
    position.len() + more.sum::<usize>()
}

/// At most [`RANGES_MAX`] ranges, starting at the range `first`.
fn ranges_of(part: &EpochPosition, first: usize) -> &[(Sequence, Sequence)] {
    let rest = part.sequences.beyond().get(first..).unwrap_or_default();
    rest.get(..RANGES_MAX).unwrap_or(rest)
}

fn put_entry(
    out: &mut Vec<u8>,
    epoch: Epoch,
    part: &EpochPosition,
    ranges: &[(Sequence, Sequence)],
) {
    out.extend_from_slice(&SolePartition::NUMBER.to_le_bytes());
    out.extend_from_slice(&epoch.0.to_le_bytes());
    out.extend_from_slice(&part.sequences.prefix().to_le_bytes());
    out.extend_from_slice(&part.last_checksum.to_le_bytes());
    out.extend_from_slice(&(ranges.len() as u32).to_le_bytes());
    for (first, last) in ranges {
        out.extend_from_slice(&first.to_le_bytes());
        out.extend_from_slice(&last.to_le_bytes());
    }
}

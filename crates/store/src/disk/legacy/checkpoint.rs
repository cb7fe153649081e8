//! Reads a checkpoint of the former format: it has the names and counts of all tenants.
//!
//! Invariant: a checkpoint that is truncated or of another commit is refused.
//!
//! Layout, little-endian: frames. The first one is that of later formats; then frames of whole
//! tenants in order of their numbers (name: u16 length in bytes, UTF-8; its count in LEB128), then
//! frames of whole epochs.

use super::LegacyState;
use crate::disk::files::manifest::Manifest;
use crate::disk::files::record::decode_name;
use crate::fs::vfs::Files;
use crate::state::checkpoint::{decode_epoch, name, read_head};
use crate::state::frames::{self, FrameReader};
use crate::util::bytes::{ByteCursor, FileSignature};
use crate::{StoreError, TenantNumber};
use headcount_model::GroupName;
use headcount_replication::Position;

const FORMAT: FileSignature = FileSignature {
    version: 1,
    ..frames::FORMAT
};

/// Reads the checkpoint of `manifest`, and keeps all but its names.
pub(crate) fn read(files: &dyn Files, manifest: &Manifest) -> Result<LegacyState, StoreError> {
    let mut frames = open(files, manifest)?;
    let head = read_head(&mut frames, manifest.commit)?;
    let mut tenants = 0;
    let mut items = 0_u64;
    let mut position = Position::default();
    while frames.load()? {
        let mut cursor = ByteCursor::new(&frames.frame);
        while cursor.remaining() > 0 {
            let read = if tenants < head.tenants {
                tenant(&mut cursor).map(|(_, count)| {
                    items = items.saturating_add(count);
                    tenants += 1;
                })
            } else {
                decode_epoch(&mut cursor, &mut position)
            };
            read.ok_or_else(|| frames.bad("a frame has an invalid field"))?;
        }
    }
    let totals = (tenants, position.len() as u64, items);
    if totals != (head.tenants, u64::from(head.epochs), head.items) {
        return Err(frames.bad("the file is truncated"));
    }
    Ok(LegacyState {
        checkpoint_tenants: tenants,
        journal_tenants: Vec::new(),
        keys: Vec::new(),
        items,
        position,
        complete: head.complete == 1,
        commit: manifest.commit,
    })
}

fn open(files: &dyn Files, manifest: &Manifest) -> Result<FrameReader, StoreError> {
    let number = manifest.checkpoint;
    FrameReader::open(files, &name(number), number, &FORMAT)
}

/// The names of tenants for ascending numbers. It holds one frame of the checkpoint.
pub(crate) struct NumberedNames<'a> {
    store: &'a LegacyState,
    /// `None` if the store has no checkpoint.
    frames: Option<FrameReader>,
    /// The names of the frame that was read last, and the number of the first one.
    names: Vec<GroupName>,
    first: usize,
}

impl<'a> NumberedNames<'a> {
    /// Starts at the first tenant of `store`, which is that of `manifest`.
    pub(crate) fn open(
        files: &dyn Files,
        manifest: &Manifest,
        store: &'a LegacyState,
    ) -> Result<Self, StoreError> {
        let frames = (manifest.checkpoint != 0).then(|| open(files, manifest));
        let mut frames = frames.transpose()?;
        if let Some(frames) = &mut frames {
            read_head(frames, manifest.commit)?;
        }
        Ok(Self {
            store,
            frames,
            names: Vec::new(),
            first: 0,
        })
    }

    /// The name of a tenant, or `None` if no tenant has the number or its frame has passed.
    pub(crate) fn get(&mut self, number: TenantNumber) -> Result<Option<&GroupName>, StoreError> {
        let number = number.0 as usize;
        let tenants = self.store.checkpoint_tenants as usize;
        let Some(frames) = self.frames.as_mut().filter(|_| number < tenants) else {
            let place = number.checked_sub(tenants);
            return Ok(place.and_then(|place| self.store.journal_tenants.get(place)));
        };
        while number >= self.first + self.names.len() && frames.load()? {
            self.first += self.names.len();
            self.names.clear();
            let mut cursor = ByteCursor::new(&frames.frame);
            while cursor.remaining() > 0 && self.first + self.names.len() < tenants {
                let read = tenant(&mut cursor);
                let (name, _) = read.ok_or_else(|| frames.bad("a frame has an invalid field"))?;
                self.names.push(name);
            }
        }
        let place = number.checked_sub(self.first);
        Ok(place.and_then(|place| self.names.get(place)))
    }
}

/// Decodes a tenant with its count.
fn tenant(cursor: &mut ByteCursor<'_>) -> Option<(GroupName, u64)> {
    Some((decode_name(cursor)?, cursor.varint()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim_disk::SimFiles;
    use crate::state::checkpoint::CheckpointHead;
    use crate::state::frames::FrameWriter;

    const TENANTS: u32 = 30_000;

    fn tenant_name(number: u32) -> GroupName {
        GroupName::new(&format!("tenant-{number}")).expect("valid")
    }

    /// Writes a checkpoint of several frames, with one item for each tenant.
    fn write(files: &SimFiles) -> Manifest {
        let manifest = Manifest {
            checkpoint: 1,
            ..Manifest::new()
        };
        let mut frames = FrameWriter::create(files, &name(1), 1, &FORMAT).expect("made");
        let head = CheckpointHead {
            commit: manifest.commit,
            partitions: 1,
            items: TENANTS.into(),
            complete: 1,
            tenants: TENANTS,
            epochs: 0,
        };
        frames.frame.extend(head.encode());
        frames.end_frame().expect("written");
        for group in (0..TENANTS).map(tenant_name) {
            let name = group.as_str().as_bytes();
            frames.frame.extend((name.len() as u16).to_le_bytes());
            frames.frame.extend(name.iter().chain(&[1]));
            frames.end_full_frame().expect("written");
        }
        frames.finish().expect("written");
        manifest
    }

    #[test]
    fn names_are_read_a_frame_at_a_time() {
        let files = SimFiles::new();
        let manifest = write(&files);
        let mut store = read(&files, &manifest).expect("intact");
        store.journal_tenants.push(tenant_name(TENANTS));
        // A run may lack any tenant, and all of a frame.
        for step in [1, 15_000] {
            let mut names = NumberedNames::open(&files, &manifest, &store).expect("intact");
            for number in (0..=TENANTS).step_by(step).flat_map(|number| [number; 2]) {
                let name = names.get(TenantNumber(number)).expect("intact");
                assert_eq!(name, Some(&tenant_name(number)));
                assert!(names.names.len() < TENANTS as usize / 4);
            }
            for unknown in [0, TENANTS + 1] {
                assert_eq!(names.get(TenantNumber(unknown)).expect("intact"), None);
            }
        }
    }
}

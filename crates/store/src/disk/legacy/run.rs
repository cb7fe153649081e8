//! Reads a run of the former format: tenants are numbers.
//!
//! Invariant: every block is verified before its keys are used.
//!
//! Layout, little-endian: a header block (magic `HCRN`, version 2 u32, run u64, CRC-32 of these,
//! zeros); the blocks; the first key of each; the filter; the footer: magic `HCRF`, run u64, blocks
//! u64, keys u64, filter bytes u64, CRC-32 of the first keys, CRC-32 of the filter, CRC-32 of the
//! preceding footer bytes. A block begins like those of later formats. Its groups: tenant (u32),
//! number of hashes (u16), the hashes.

use crate::disk::files::manifest::RunEntry;
use crate::disk::run;
use crate::disk::run::block::{BLOCK_BYTES, is_intact};
use crate::fs::vfs::{DiskFile, Files};
use crate::util::bytes::{ByteCursor, FileSignature, layout};
use crate::{StoreError, TenantNumber};
use headcount_model::{ITEM_HASH_BYTES, ItemHash};

const FORMAT: FileSignature = FileSignature {
    version: 2,
    ..run::head::FORMAT
};
const FOOT_MAGIC: [u8; 4] = *b"HCRF";
pub(in crate::disk) const FOOT_BYTES: usize = FOOT_MAGIC.len() + Foot::BYTES + 4;

layout! {
    /// The footer, without its magic bytes and its checksum.
    struct Foot {
        run: u64,
        blocks: u64,
        keys: u64,
        filter_bytes: u64,
        index_crc: u32,
        filter_crc: u32,
    }
}

/// An open run.
pub(crate) struct LegacyRun {
    file: DiskFile,
    foot: Foot,
}

impl LegacyRun {
    /// Opens a run of a manifest.
    pub(crate) fn open(files: &dyn Files, entry: &RunEntry) -> Result<Self, StoreError> {
        let file = files.open_file(&run::name(entry.number))?;
        file.check_numbered_head(&FORMAT, entry.number)?;
        let foot_at = file.len()?.saturating_sub(FOOT_BYTES as u64);
        let mut bytes = [0; FOOT_BYTES];
        file.read_at(&mut bytes, foot_at)?;
        let foot = ByteCursor::checked(&bytes).and_then(|mut cursor| {
            cursor.array().filter(|magic| *magic == FOOT_MAGIC)?;
            Foot::decode(&mut cursor)
        });
        let foot = foot
            .filter(|foot| (foot.run, foot.keys) == (entry.number, entry.keys))
            .ok_or_else(|| file.damaged(foot_at, "the footer is corrupt"))?;
        Ok(Self { file, foot })
    }

    /// Reads all keys: calls `push` for each tenant of each block.
    pub(crate) fn read(
        &self,
        push: &mut impl FnMut(TenantNumber, &[ItemHash]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut bytes = vec![0; BLOCK_BYTES];
        let mut keys = 0;
        for number in 0..self.foot.blocks {
            let at = (number + 1) * BLOCK_BYTES as u64;
            let bad = || self.file.damaged(at, "a block does not match its checksum");
            self.file.read_at(&mut bytes, at)?;
            let mut cursor = ByteCursor::new(&bytes);
            let groups = if is_intact(&bytes, self.foot.run, number) {
                cursor.u32().and_then(|_| cursor.u16())
            } else {
                None
            };
            let groups = groups.zip(cursor.u16()).ok_or_else(bad)?.0;
            for _ in 0..groups {
                let (tenant, hashes) = group(&mut cursor).ok_or_else(bad)?;
                keys += hashes.len() as u64;
                push(tenant, &hashes)?;
            }
        }
        if keys == self.foot.keys {
            Ok(())
        } else {
            Err(self.file.damaged(0, "the run lacks keys"))
        }
    }
}

fn group(cursor: &mut ByteCursor<'_>) -> Option<(TenantNumber, Vec<ItemHash>)> {
    let tenant = TenantNumber(cursor.u32()?);
    let hashes = usize::from(cursor.u16()?);
    let (hashes, _) = cursor.take(hashes * ITEM_HASH_BYTES)?.as_chunks();
    Some((tenant, hashes.iter().copied().map(ItemHash).collect()))
}

//! The header of a run, which tells whether its filter has its sightings.
//!
//! Invariant: a run has no sighting that its filter lacks and that is later than its header says.
//!
//! Sightings soon outnumber ids. In the filters they would displace these, and every plain post
//! would read blocks. So only small runs have them there. Large runs are old, and a present event
//! is later than all of their sightings: only a late one costs a block of each.
//!
//! Layout, little-endian: magic `HCRN`, version (u32), run (u64), CRC-32 of these; in version 4
//! also the latest quarter-hour of its sightings (u32), and CRC-32 of all preceding bytes.

use crate::StoreError;
use crate::fs::vfs::DiskFile;
use crate::util::bytes::{Format, append_checksum};
use headcount_model::Quarter;

/// Version 2: the bits of filters are fields of the fingerprint. Version 3: blocks have the names
/// of tenants instead of their numbers.
pub(crate) const FORMAT: Format = Format {
    magic: b"HCRN",
    version: 3,
    what: "a run",
};
/// Version 4: the filter has only ids.
const IDS_ONLY: Format = Format {
    version: 4,
    ..FORMAT
};

/// Which keys the filter of a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filtered {
    /// All of them.
    All,
    /// Only ids. No sighting is later than this.
    Ids(Quarter),
}

impl Filtered {
    /// Encodes the header of the run `number`.
    pub(crate) fn encode(self, number: u64) -> Vec<u8> {
        let Self::Ids(latest) = self else {
            return FORMAT.numbered_head(number);
        };
        let mut head = IDS_ONLY.numbered_head(number);
        head.extend_from_slice(&latest.number().to_le_bytes());
        append_checksum(&mut head);
        head
    }

    /// Reads the header of the run `number`.
    pub(crate) fn read(file: &DiskFile, number: u64) -> Result<Self, StoreError> {
        match file.check_numbered_head(&FORMAT, number) {
            Err(StoreError::Version { found, .. }) if found >= IDS_ONLY.version => {}
            checked => return checked.map(|()| Self::All),
        }
        file.check_numbered_head(&IDS_ONLY, number)?;
        let mut head = Self::Ids(Quarter::FIRST).encode(number);
        file.read_at(&mut head, 0)?;
        let latest = head.as_chunks().0.iter().nth_back(1).copied();
        let latest = latest.and_then(|bytes| Quarter::new(u32::from_le_bytes(bytes)));
        let read = latest.map(Self::Ids).filter(|it| it.encode(number) == head);
        read.ok_or_else(|| file.damaged(0, "the header is corrupt"))
    }
}

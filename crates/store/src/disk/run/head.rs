//! The header of a run, which tells whether its filter has its sightings, and whether it has rows.
//!
//! Invariant: a run has no sighting that its filter lacks and that is later than its header says.
//!
//! Sightings soon outnumber ids. In the filters they would displace these, and every plain post
//! would read blocks. So only small runs have them there. Large runs are old, and a present event
//! is later than all of their sightings: only a late one costs a block of each.
//!
//! Layout, little-endian: magic `HCRN`, version (u32), run (u64), CRC-32 of these; in version 4
//! and 5 also the latest quarter-hour of its sightings (u32; all ones if the filter has them), and
//! CRC-32 of all preceding bytes.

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

/// Version 5: it has rows.
const WITH_ROWS: Format = Format {
    version: 5,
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

/// See the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) filtered: Filtered,
    pub(crate) has_rows: bool,
}

impl Head {
    /// That of version 3.
    pub(crate) const PLAIN: Self = Self {
        filtered: Filtered::All,
        has_rows: false,
    };

    /// Encodes the header of the run `number`.
    pub(crate) fn encode(self, number: u64) -> Vec<u8> {
        if self == Self::PLAIN {
            return FORMAT.numbered_head(number);
        }
        let mut head = if self.has_rows { WITH_ROWS } else { IDS_ONLY }.numbered_head(number);
        let latest = match self.filtered {
            Filtered::Ids(latest) => latest.number(),
            Filtered::All => u32::MAX,
        };
        head.extend_from_slice(&latest.to_le_bytes());
        append_checksum(&mut head);
        head
    }

    /// Reads the header of the run `number`.
    pub(crate) fn read(file: &DiskFile, number: u64) -> Result<Self, StoreError> {
        let has_rows = match file.check_numbered_head(&FORMAT, number) {
            Err(StoreError::Version { found, .. }) if found >= IDS_ONLY.version => {
                found > IDS_ONLY.version
            }
            checked => return checked.map(|()| Self::PLAIN),
        };
        file.check_numbered_head(if has_rows { &WITH_ROWS } else { &IDS_ONLY }, number)?;
        let mut head = Self {
            has_rows: true,
            ..Self::PLAIN
        }
        .encode(number);
        file.read_at(&mut head, 0)?;
        let latest = head.as_chunks().0.iter().nth_back(1).copied();
        let latest = latest.and_then(|bytes| Quarter::new(u32::from_le_bytes(bytes)));
        let read = Self {
            filtered: latest.map_or(Filtered::All, Filtered::Ids),
            has_rows,
        };
        match read.encode(number) == head {
            true => Ok(read),
            false => Err(file.damaged(0, "the header is corrupt")),
        }
    }
}

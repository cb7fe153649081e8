//! The header of a run, which tells whether the filter covers the run's sightings (event keys), and
//! whether the run has rows (key-value pairs of the ledger or of readings).
//!
//! Invariant: each sighting of a run is in its filter, or no later than the time in its header.
//!
//! Sightings soon outnumber ids. They would crowd ids out of the filters, and every plain post
//! would read blocks. So only the filters of small runs cover sightings. Large runs are old, and a
//! current event is later than all their sightings: only a late event costs a block read per run.
//!
//! Layout, little-endian: magic `HCRN`, version (u32), run (u64), CRC-32 of these; from version 4
//! on also the latest quarter-hour of its sightings (u32; all ones if the filter has them), and
//! CRC-32 of all preceding bytes.

use crate::StoreError;
use crate::fs::vfs::DiskFile;
use crate::util::bytes::{FileSignature, append_checksum};
use headcount_model::Quarter;

/// Version 2: the bits of filters are fields of the fingerprint. Version 3: blocks have the names
/// of tenants instead of their numbers.
pub(crate) const FORMAT: FileSignature = FileSignature {
    magic: b"HCRN",
    version: 3,
    what: "a run",
};
/// Version 4: the filter has only ids.
const IDS_ONLY: FileSignature = FileSignature {
    version: 4,
    ..FORMAT
};

/// Version 5: the run has rows.
const WITH_ROWS: FileSignature = FileSignature {
    version: 5,
    ..FORMAT
};

/// Version 6: the run has chunks of readings.
const WITH_CHUNKS: FileSignature = FileSignature {
    version: 6,
    ..FORMAT
};

/// Version 7: its chunks have a column per dimension.
const WITH_COLUMNS: FileSignature = FileSignature {
    version: 7,
    ..FORMAT
};

/// Version 8: first versions are only lines, and small tenants share chunks.
const WITH_FIRST_VERSIONS: FileSignature = FileSignature {
    version: 8,
    ..FORMAT
};

/// Which rows a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RunRowKinds {
    None,
    /// Ledger rows, shapes, or readings in the format of release 0.4.
    Plain,
    /// Also chunks of readings, in the format of release 0.5.
    LegacyChunks,
    /// Also chunks of readings, with a record of every id.
    Columns,
    /// Also chunks of readings.
    Chunks,
}

impl RunRowKinds {
    fn format(self) -> FileSignature {
        match self {
            Self::None => IDS_ONLY,
            Self::Plain => WITH_ROWS,
            Self::LegacyChunks => WITH_CHUNKS,
            Self::Columns => WITH_COLUMNS,
            Self::Chunks => WITH_FIRST_VERSIONS,
        }
    }
}

/// Which keys the filter of a run covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Filtered {
    /// All keys, including sightings.
    All,
    /// All keys but sightings. No sighting is later than this quarter-hour.
    Ids(Quarter),
}

/// See the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunHead {
    pub(crate) filtered: Filtered,
    pub(crate) rows: RunRowKinds,
}

impl RunHead {
    /// The header of a version 3 run.
    pub(crate) const PLAIN: Self = Self {
        filtered: Filtered::All,
        rows: RunRowKinds::None,
    };

    /// Encodes the header of the run `number`.
    pub(crate) fn encode(self, number: u64) -> Vec<u8> {
        if self == Self::PLAIN {
            return FORMAT.numbered_head(number);
        }
        let mut head = self.rows.format().numbered_head(number);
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
        let rows = match file.check_numbered_head(&FORMAT, number) {
            Err(StoreError::Version { found, .. }) if found == IDS_ONLY.version => {
                RunRowKinds::None
            }
            Err(StoreError::Version { found, .. }) if found == WITH_ROWS.version => {
                RunRowKinds::Plain
            }
            Err(StoreError::Version { found, .. }) if found == WITH_CHUNKS.version => {
                RunRowKinds::LegacyChunks
            }
            Err(StoreError::Version { found, .. }) if found == WITH_COLUMNS.version => {
                RunRowKinds::Columns
            }
            Err(StoreError::Version { found, .. }) if found > WITH_COLUMNS.version => {
                RunRowKinds::Chunks
            }
            checked => return checked.map(|()| Self::PLAIN),
        };
        file.check_numbered_head(&rows.format(), number)?;
        let mut head = Self {
            rows: RunRowKinds::Plain,
            ..Self::PLAIN
        }
        .encode(number);
        file.read_at(&mut head, 0)?;
        let latest = head.as_chunks().0.iter().nth_back(1).copied();
        let latest = latest.and_then(|bytes| Quarter::new(u32::from_le_bytes(bytes)));
        let read = Self {
            filtered: latest.map_or(Filtered::All, Filtered::Ids),
            rows,
        };
        if read.encode(number) == head {
            Ok(read)
        } else {
            Err(file.damaged(0, "the header is corrupt"))
        }
    }
}

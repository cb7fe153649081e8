//! The origin of a store or backup: the service and partition that it belongs to. It is kept in a
//! separate file, which earlier releases ignore.
//!
//! Invariant: the file is replaced atomically, so it can be read without the directory's lock.
//!
//! Layout of the file `ORIGIN`, little-endian:
//!
//! | field | bytes |
//! |---|---|
//! | magic `HCOR`, format version (1 or 2) | 4, 4 |
//! | partition, number of partitions | 2, 2 |
//! | number of the service's ids, then the ids, ascending | 1, 16 each |
//! | whether it is restored (0 or 1) | 1 |
//! | if so: epoch, time of the backup (Unix ms), whether the backup named its service | 16, 8, 1 |
//! | only in version 2: whether the service has API keys (always 1) | 1 |
//! | CRC-32 (IEEE) of all of the above | 4 |
//!
//! Only the backup of a service with API keys has version 2. Releases up to 0.10 refuse that
//! version, because they would restore an open service.

use std::path::Path;

use crate::StoreError;
use crate::data_dir::{DataDir, Identity, open_ours};
use crate::fs::open_dir::Access;
use crate::fs::vfs::Files;
use crate::util::bytes::{ByteCursor, FileSignature, append_checksum};
use headcount_model::{Partition, Partitioning};
use headcount_replication::{Epoch, Origin, Restored, ServiceId};

pub(crate) const NAME: &str = "ORIGIN";
const FORMAT: FileSignature = FileSignature {
    magic: b"HCOR",
    version: 1,
    what: "an origin",
};
const WITH_KEYS: FileSignature = FileSignature {
    version: 2,
    ..FORMAT
};
/// Size in bytes above which the file is damaged.
pub(crate) const BYTES_MAX: u64 = 1024;

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginFile {
    /// The service and the partition.
    pub origin: Origin,
    /// Only in a backup: whether the service had API keys.
    pub needs_keys: bool,
}

impl From<&Origin> for OriginFile {
    fn from(origin: &Origin) -> Self {
        Self {
            origin: origin.clone(),
            needs_keys: false,
        }
    }
}

fn format_of(needs_keys: bool) -> &'static FileSignature {
    if needs_keys { &WITH_KEYS } else { &FORMAT }
}

/// The bytes of the file.
pub fn encode(OriginFile { origin, needs_keys }: &OriginFile) -> Vec<u8> {
    let mut out = format_of(*needs_keys).start();
    out.extend(origin.partition.0.to_le_bytes());
    out.extend(origin.partitioning.count().to_le_bytes());
    let ids = origin.service.ids();
    out.push(ids.len() as u8);
    out.extend(ids.iter().flat_map(|id| id.0.to_le_bytes()));
    out.push(u8::from(origin.restored.is_some()));
    if let Some(restored) = origin.restored {
        out.extend(restored.epoch.0.to_le_bytes());
        out.extend(restored.taken_at_ms.to_le_bytes());
        out.push(u8::from(restored.is_identified));
    }
    out.extend(needs_keys.then_some(1));
    append_checksum(&mut out);
    out
}

/// Decodes the origin at the start of `bytes`. Returns it and the remaining bytes.
pub fn split(bytes: &[u8]) -> Option<(OriginFile, &[u8])> {
    let needs_keys = bytes.starts_with(&WITH_KEYS.start());
    let mut cursor = ByteCursor::new(bytes.strip_prefix(&*format_of(needs_keys).start())?);
    let partition = Partition(cursor.u16()?);
    let partitioning = Partitioning::new(cursor.u16()?)?;
    let ids = (0..cursor.u8()?).map(|_| cursor.u128().map(ServiceId));
    let service = ids.collect::<Option<Vec<_>>>()?.into();
    let restored = if cursor.bool()? {
        Some(Restored {
            epoch: Epoch(cursor.u128()?),
            taken_at_ms: cursor.u64()?,
            is_identified: cursor.bool()?,
        })
    } else {
        None
    };
    let origin = Origin {
        service,
        partition,
        partitioning,
        restored,
    };
    let file = OriginFile { origin, needs_keys };
    // Re-encoding verifies the checksum, the flag of the keys and the order of the ids.
    let rest = bytes.strip_prefix(&*encode(&file))?;
    (partition.0 < partitioning.count()).then_some((file, rest))
}

pub(crate) fn read(files: &dyn Files) -> Result<Option<OriginFile>, StoreError> {
    if !files.has(NAME)? {
        return Ok(None);
    }
    let whole = |bytes: &[u8]| Some(split(bytes).filter(|(_, rest)| rest.is_empty())?.0);
    let file = files.open_file(NAME)?;
    let mut read = match file.read_small(&WITH_KEYS, BYTES_MAX, whole) {
        Err(StoreError::Version { found: 1, .. }) => file.read_small(&FORMAT, BYTES_MAX, whole),
        read => read,
    };
    if let Err(StoreError::Damaged { detail, .. }) = &mut read {
        detail.push_str("; it has no items: delete it if this directory is in its right place");
    }
    read.map(Some)
}

pub(crate) fn write(files: &dyn Files, file: &OriginFile) -> Result<(), StoreError> {
    files.replace(NAME, &encode(file))
}

/// Reads the identity and origin of the data directory at `path`, which may be in use.
///
/// # Errors
/// [`StoreError::Foreign`] if it is no data directory; others if one of the files can't be read.
pub fn of_dir(path: &Path) -> Result<(Identity, Option<Origin>), StoreError> {
    let dir = open_ours(path, Access::ReadOnly)?;
    let identity = Identity::read_from(&dir)?;
    Ok((identity, read(&dir)?.map(|file| file.origin)))
}

impl DataDir {
    /// Durably records the origin of the store.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn keep_origin(&self, origin: &Origin) -> Result<(), StoreError> {
        write(&*self.files(), &origin.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn origins_survive_the_round_trip_and_damage_is_noticed(
            ids: Vec<u128>,
            needs_keys: bool,
            restored: Option<(u128, u64, bool)>,
            count in 1_u16..=256,
            at: prop::sample::Index,
            flip in 1_u8..=255,
            rest: Vec<u8>,
        ) {
            let origin = Origin {
                service: Vec::from_iter(ids.into_iter().map(ServiceId)).into(),
                partition: Partition(at.index(count.into()) as u16),
                partitioning: Partitioning::new(count).expect("valid"),
                restored: restored.map(|(epoch, taken_at_ms, is_identified)| {
                    Restored { epoch: Epoch(epoch), taken_at_ms, is_identified }
                }),
            };
            let origin = OriginFile { origin, needs_keys };
            let mut bytes = encode(&origin);
            let at = at.index(bytes.len());
            bytes.extend(&rest);
            prop_assert_eq!(split(&bytes), Some((origin, &*rest)));
            bytes[at] ^= flip;
            prop_assert_eq!(split(&bytes), None);
            prop_assert!(split(&[FORMAT.start(), rest].concat()).is_none());
        }
    }
}

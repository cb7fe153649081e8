//! The generation of the store, in a file of its own.
//!
//! Invariant: the file is replaced atomically. After a crash it has its old or its new content.
//!
//! Layout of the file `GENERATION`, little-endian: magic `HCGN`, version (u32, 1), the generation
//! (16 bytes), whether the broker had it (u8, 0 or 1), CRC-32 (u32) of all preceding bytes. The
//! data directory of a store that was never behind a broker does not have this file.

use crate::StoreError;
use crate::fs::vfs::Files;
use crate::util::bytes::{FileSignature, append_checksum};
use headcount_replication::{Generation, KeptGeneration};

/// The name of the file.
pub(crate) const NAME: &str = "GENERATION";
const FORMAT: FileSignature = FileSignature {
    magic: b"HCGN",
    version: 1,
    what: "a generation",
};
/// Size in bytes above which the file is damaged.
const BYTES_MAX: u64 = 64;

/// Replaces the file.
pub(crate) fn write(files: &dyn Files, kept: KeptGeneration) -> Result<(), StoreError> {
    files.replace(NAME, &encode(kept))
}

/// Reads the file. Returns `None` if it does not exist.
pub(crate) fn read(files: &dyn Files) -> Result<Option<KeptGeneration>, StoreError> {
    if !files.has(NAME)? {
        return Ok(None);
    }
    let file = files.open_file(NAME)?;
    file.read_small(&FORMAT, BYTES_MAX, decode).map(Some)
}

fn encode(kept: KeptGeneration) -> Vec<u8> {
    let mut out = FORMAT.start();
    out.extend_from_slice(&kept.generation.0);
    out.push(u8::from(kept.is_placed));
    append_checksum(&mut out);
    out
}

fn decode(bytes: &[u8]) -> Option<KeptGeneration> {
    let mut cursor = FORMAT.fields(bytes)?;
    let kept = KeptGeneration {
        generation: Generation(cursor.array()?),
        is_placed: cursor.bool()?,
    };
    (cursor.remaining() == 0).then_some(kept)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn generations_survive_the_round_trip_and_damage_is_noticed(
            bytes: [u8; 16],
            is_placed: bool,
            at: prop::sample::Index,
            flip in 1_u8..=255,
        ) {
            let kept = KeptGeneration { generation: Generation(bytes), is_placed };
            let mut bytes = encode(kept);
            prop_assert_eq!(decode(&bytes), Some(kept));
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            prop_assert_eq!(decode(&bytes), None);
        }

        #[test]
        fn the_encoding_is_canonical(body: Vec<u8>) {
            for start in [Vec::new(), FORMAT.start()] {
                let body = [start, body.clone()].concat();
                let bytes = [&body[..], &crc32fast::hash(&body).to_le_bytes()].concat();
                if let Some(kept) = decode(&bytes) {
                    prop_assert_eq!(encode(kept), bytes);
                }
            }
        }
    }

    #[test]
    fn the_encoding_matches_the_documented_layout() {
        let kept = KeptGeneration {
            generation: Generation(*b"the generation's"),
            is_placed: true,
        };
        let body = b"HCGN\x01\0\0\0the generation's\x01";
        assert_eq!(encode(kept)[..body.len()], body[..]);
        assert_eq!(encode(kept).len(), body.len() + 4);
    }
}

//! Reads records (an id's versions) in the format of release 0.4. Startup converts them, but
//! backups and stopped stores are read in place.
//!
//! Invariant: a record is passed on whole or not at all.
//!
//! A record is a row. Its key is 0xF8, the tenant, a zero byte and the hash of the id. Its value
//! has the texts of its versions, with zero bytes between them. A value of [`PIECE_BYTES`]
//! continues in the next row, whose key ends with the number of the piece, a big-endian u32.

use crate::StoreError;
use crate::disk::chunk::SortKey;
use crate::disk::run::chunk_rows::Bounds;
use crate::disk::run::row_reader::RowReader;
use headcount_model::{Chunk, ChunkRow, ItemHash, Version};

pub(crate) const PIECE_BYTES: usize = 2_048;
/// The row count at which a chunk of legacy records is full.
const CHUNK_ROWS: usize = 128;

/// Appends a record to a chunk; `None` if invalid. `hash` is the row key without its prefix.
pub(crate) fn push(hash: &[u8], value: &[u8], chunk: &mut Chunk) -> Option<ItemHash> {
    let hash = ItemHash(hash.try_into().ok()?);
    let mut buffer = Vec::new();
    for text in str::from_utf8(value).ok()?.split('\0') {
        let version = Version::trusted(text);
        chunk.push(&ChunkRow::new(hash, "", &version, &mut buffer));
    }
    Some(hash)
}

/// Reads one chunk of the records whose keys begin with `prefix`, starting at the current row.
pub(crate) fn read_chunk(
    rows: &mut RowReader<'_>,
    prefix: &[u8],
) -> Result<(Chunk, Bounds), StoreError> {
    let mut chunk = Chunk::default();
    let mut bounds = Bounds::default();
    while chunk.len() < CHUNK_ROWS
        && let Some((key, piece)) = rows.bytes().filter(|(key, _)| key.starts_with(prefix))
    {
        let key = key.to_vec();
        let mut value = piece.to_vec();
        let mut last_bytes = piece.len();
        while last_bytes == PIECE_BYTES {
            rows.advance()?;
            let piece = rows.bytes().filter(|(its, _)| its.starts_with(&key));
            let (_, piece) = piece.ok_or_else(|| rows.bad_row())?;
            value.extend_from_slice(piece);
            last_bytes = piece.len();
        }
        let hash = push(&key[prefix.len()..], &value, &mut chunk).ok_or_else(|| rows.bad_row())?;
        bounds.last = Some(SortKey { time_ms: 0, hash });
        rows.advance()?;
    }
    Ok((chunk, bounds))
}

//! Decodes the chunks of release 0.5 (run version 6). Compactions rewrite them in the current
//! format.
//!
//! Invariant: no input causes a panic, and what is allocated is bounded by the input's length.
//!
//! Numbers are LEB128, signed ones zigzag. The columns follow each other:
//!
//! | column | content |
//! |---|---|
//! | head | the number of rows; 1 if there are revisions, plus 2 if there are counts |
//! | dictionary | a list of texts: the distinct labels, `meters/names/dimensions` |
//! | labels | for each row, an index of the dictionary |
//! | times | for each row, the signed difference from the time before, in milliseconds |
//! | revisions, counts | for each row; left out if all are 0, or all are 1 |
//! | amounts | their length in bytes, then the [packed amounts](amounts) of each row |
//! | ids | not in summaries. A list of texts: for each row its id, or an empty one |
//! | hashes | not in summaries. 12 bytes for each row without an id; other hashes are recomputed |
//!
//! A list of texts is a sequence of NUL-terminated strings. It is stored as its plain length, its
//! compressed length (0 if uncompressed), and the zstd frame or the plain bytes.
//!
//! A summary has only the sum of each meter. Its revision is 4 times the range's milliseconds,
//! plus its [`Detail`].

use super::numbers::{length, take_bytes};
use super::summary::{Detail, SummaryRange, put_fields};
use super::texts::take_compressed;
use super::{ChunkKind, ID_BYTES_MAX};
use crate::util::bytes::ByteCursor;
use headcount_model::{
    Chunk, ChunkRow, Decimal, Digest, ItemHash, Labels, NO_HASH, VERSION_BYTES_MAX, amounts,
    names_in,
};

const HAS_REVISIONS: u64 = 1;
const HAS_COUNTS: u64 = 2;
/// The minimum size of an encoded row: its dictionary index and its time.
const ROW_BYTES_MIN: usize = 2;

pub(super) fn decode(bytes: &[u8], kind: ChunkKind, with_ids: bool) -> Option<Chunk> {
    let cursor = &mut ByteCursor::new(bytes);
    let rows_max = bytes.len() / ROW_BYTES_MIN;
    let count = length(cursor).filter(|rows| (1..=rows_max).contains(rows))?;
    let flags = cursor.varint()?;
    let labels = take_texts(cursor, count * VERSION_BYTES_MAX)?;
    let labels = Vec::from_iter(labels.split_terminator('\0').map(row_with));
    let rows = (0..count).map(|_| labels.get(length(cursor)?).copied());
    let (mut rows, meters): (Vec<_>, Vec<_>) = rows.collect::<Option<_>>()?;
    let mut time_ms = 0_u64;
    for row in &mut rows {
        time_ms = time_ms.wrapping_add_signed(cursor.signed_64()?);
        row.time_ms = time_ms;
    }
    for row in rows.iter_mut().take_while(|_| flags & HAS_REVISIONS != 0) {
        row.revision = cursor.varint()?;
    }
    for row in rows.iter_mut().take_while(|_| flags & HAS_COUNTS != 0) {
        row.count = cursor.signed_64()?;
    }
    let mut packed = take_bytes(cursor)?;
    let ids = if with_ids {
        take_texts(cursor, count * (ID_BYTES_MAX + 1))?
    } else {
        String::new()
    };
    let mut ids = ids.split_terminator('\0');
    let mut chunk = Chunk::with_capacity(count, 0, 0);
    let mut buffer = Vec::new();
    for (mut row, meters) in rows.into_iter().zip(meters) {
        row.amounts = amounts::split_off(&mut packed, meters)?;
        if with_ids {
            row.id = ids.next()?;
            if row.id.is_empty() {
                row.hash = ItemHash(cursor.array()?);
            }
        }
        match kind {
            ChunkKind::Summary => chunk.push(&upgraded_summary(row, &mut buffer)),
            ChunkKind::Record | ChunkKind::Line | ChunkKind::Pointer => chunk.push(&row),
        }
        u32::try_from(chunk.content_bytes()).ok()?;
    }
    let is_whole = !with_ids || ids.next().is_none() && cursor.remaining() == 0;
    (packed.is_empty() && is_whole).then_some(chunk)
}

/// A row with these labels and default numbers, and the number of its meters.
fn row_with(labels: &str) -> (ChunkRow<'_>, usize) {
    let Labels {
        meters,
        names,
        texts,
    } = Labels::of(labels);
    let row = ChunkRow {
        hash: NO_HASH,
        id: "",
        shape: (labels.get(..meters.len() + 1 + names.len())).unwrap_or_default(),
        texts,
        revision: 0,
        time_ms: 0,
        amounts: &[],
        count: 1,
        is_first: false,
    };
    (row, names_in(meters).count())
}

/// The same summary row in the current form, flagged as having neither maxima nor digests.
fn upgraded_summary<'r>(row: ChunkRow<'r>, buffer: &'r mut Vec<u8>) -> ChunkRow<'r> {
    let range = SummaryRange {
        first_ms: row.time_ms.saturating_sub(row.revision >> 2),
        last_ms: row.time_ms,
        detail: Detail::of(row.revision),
        is_positive: false,
        has_digests: false,
        is_unmarked: false,
    };
    buffer.clear();
    for sum in amounts::all(row.amounts) {
        put_fields(buffer, sum, Decimal::ZERO, Digest::default());
    }
    ChunkRow {
        revision: range.revision(),
        amounts: buffer,
        ..row
    }
}

fn take_texts(cursor: &mut ByteCursor<'_>, bytes_max: usize) -> Option<String> {
    let bytes = length(cursor).filter(|bytes| *bytes <= bytes_max)?;
    String::from_utf8(take_compressed(cursor, bytes)?.into_owned()).ok()
}

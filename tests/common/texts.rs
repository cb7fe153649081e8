//! Searches the files of a store or a backup for the texts of readings.
//!
//! Invariant: a text is also found inside a zstd frame, even if the frame spans blocks. A chunk
//! stores the common prefix of a column apart from the rest, so a text must not begin like another
//! text of its column.

use std::fs;
use std::path::Path;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const BLOCK_BYTES: usize = 4096;

/// The `texts` that any file below `dir` has. Include one that must be found, to test the search.
pub fn texts_in<'t>(dir: &Path, texts: &[&'t str]) -> Vec<&'t str> {
    let contents = contents(dir);
    let is_found = |text: &&str| contents.iter().any(|content| content.contains(text));
    texts.iter().copied().filter(is_found).collect()
}

fn contents(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        let paths = entries.map(|entry| entry.expect("listed").path());
        return paths.flat_map(|path| contents(&path)).collect();
    }
    // A running store may have removed the file.
    let bytes = fs::read(path).unwrap_or_default();
    // Reserves and journals end in megabytes of zeros.
    let pages = bytes.chunks(4096).rposition(|page| page != [0; 4096]);
    let used = &bytes[..bytes.len().min(pages.map_or(0, |last| (last + 2) * 4096))];
    let values = used.chunks(BLOCK_BYTES).filter_map(values_of_rows);
    let used = [used, &values.collect::<Vec<_>>().concat()].concat();
    let rests = (0..used.len()).map(|at| &used[at..]);
    let frames = rests.filter(|rest| rest.starts_with(&ZSTD_MAGIC));
    let decoded = frames.filter_map(|rest| {
        let length = zstd::zstd_safe::find_frame_compressed_size(rest).ok()?;
        zstd::decode_all(&rest[..length]).ok()
    });
    let parts = decoded.chain([used.clone()]);
    parts
        .map(|part| String::from_utf8_lossy(&part).into_owned())
        .collect()
}

/// The values of a run's block of rows, joined; `None` for other bytes. The pieces of a chunk are
/// the values of consecutive rows.
fn values_of_rows(block: &[u8]) -> Option<Vec<u8>> {
    let ([_, _, _, _, 0, 0, low, high], mut rest) = block.split_first_chunk()? else {
        return None;
    };
    let mut all = Vec::new();
    let mut value = Vec::new();
    for _ in 0..u16::from_le_bytes([*low, *high]) {
        let (shared, suffix) = match usize::from(*rest.split_off_first()?) {
            0 => {
                let [_, key] = [(); 2].map(|()| leb128(&mut rest));
                rest.split_off(..key?)?;
                (leb128(&mut rest)?, leb128(&mut rest)?)
            }
            nibbles => {
                rest.split_off(..nibbles >> 4)?;
                (value.len().checked_sub(nibbles & 15)?, nibbles & 15)
            }
        };
        value.truncate(shared);
        value.extend(rest.split_off(..suffix)?);
        all.extend(&value);
    }
    Some(all)
}

/// A length within a block, which has at most two bytes.
fn leb128(bytes: &mut &[u8]) -> Option<usize> {
    match usize::from(*bytes.split_off_first()?) {
        low @ ..128 => Some(low),
        low => Some(low - 128 + (usize::from(*bytes.split_off_first()?) << 7)),
    }
}

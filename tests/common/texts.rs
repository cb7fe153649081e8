//! Searches the files of a store or a backup for the texts of readings.
//!
//! Invariant: a text is also found inside a zstd frame. A chunk stores the common prefix of a
//! column apart from the rest, so a text must not begin like another text of its column.

use std::fs;
use std::path::Path;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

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
    let rests = (0..used.len()).map(|at| &used[at..]);
    let frames = rests.filter(|rest| rest.starts_with(&ZSTD_MAGIC));
    let decoded = frames.filter_map(|rest| {
        let length = zstd::zstd_safe::find_frame_compressed_size(rest).ok()?;
        zstd::decode_all(&rest[..length]).ok()
    });
    let parts = decoded.chain([used.to_vec()]);
    parts
        .map(|part| String::from_utf8_lossy(&part).into_owned())
        .collect()
}

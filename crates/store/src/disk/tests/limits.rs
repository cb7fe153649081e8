//! The table of limits in the manual and in the documentation of the engine.
//!
//! Invariant: its numbers are those of the constants.

use crate::disk::engine::background::flush::RUNS_MAX;
use crate::disk::engine::background::tiers::MERGED_MAX;
use crate::disk::files::record::PAYLOAD_BYTES_MAX;
use crate::disk::sorter::RECORD_BYTES;
use crate::disk::{DiskOptions, FILES_MAX, RUN_KEY_BYTES_MAX, SEGMENT_BYTES_MAX_DEFAULT};
use crate::state::distinct::EXACT_MAX;
use headcount_model::ITEM_HASH_BYTES;

/// The numbers of the table of limits in a text.
fn numbers_of_table(text: &str) -> Vec<u64> {
    let rows = text.lines().skip_while(|line| !line.contains("| limit of"));
    let rows = rows.take_while(|line| line.contains('|'));
    let words = rows.flat_map(|row| row.split(|character: char| !character.is_ascii_digit()));
    words.filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn the_documented_limits_are_those_of_the_code() {
    let limits = [
        8 * ITEM_HASH_BYTES as u64,
        RUN_KEY_BYTES_MAX,
        EXACT_MAX as u64,
        SEGMENT_BYTES_MAX_DEFAULT >> 20,
        PAYLOAD_BYTES_MAX as u64 >> 20,
        RUNS_MAX as u64,
        FILES_MAX as u64,
        MERGED_MAX as u64,
        RECORD_BYTES as u64,
    ];
    let manual = include_str!("../../../../../docs/internals/storage.md");
    assert_eq!(
        numbers_of_table(manual),
        limits,
        "docs/internals/storage.md"
    );
    assert_eq!(numbers_of_table(include_str!("../mod.rs")), limits);
}

#[test]
fn more_memory_is_wanted_once_the_filters_have_less_than_half_of_theirs() {
    let options = DiskOptions::default();
    assert_eq!(options.memory_wanted(39_000_000), None);
    let wanted = options.memory_wanted(84_000_000).expect("too little");
    assert_eq!(wanted >> 20, 512);
    let enough = DiskOptions {
        memory_bytes_max: wanted as usize,
        ..options
    };
    assert_eq!(enough.memory_wanted(2 * 84_000_000), None);
}

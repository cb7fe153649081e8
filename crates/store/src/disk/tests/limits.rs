//! The table of limits in the manual and in the documentation of the engine.
//!
//! Invariant: its numbers are those of the constants.

use crate::disk::engine::compaction::MERGED_MAX;
use crate::disk::engine::flush::RUNS_MAX;
use crate::disk::files::record::PAYLOAD_BYTES_MAX;
use crate::disk::{
    COLD_EPOCH_BYTES, DiskOptions, FILES_MAX, LIVE_EPOCHS_MAX_DEFAULT, RUN_KEY_BYTES_MAX,
    SEGMENT_BYTES_MAX_DEFAULT,
};
use crate::state::distinct::EXACT_MAX;
use headcount_model::ITEM_HASH_BYTES;

#[test]
fn the_documented_limits_are_those_of_the_code() {
    let (segment_mib, commit_mib) = (SEGMENT_BYTES_MAX_DEFAULT >> 20, PAYLOAD_BYTES_MAX >> 20);
    let hash_bits = 8 * ITEM_HASH_BYTES;
    let table = format!(
        "\
| what | limit of one store |
|---|---|
| ids | none but the disk: {hash_bits} bits of hash each, up to {RUN_KEY_BYTES_MAX} bytes with \
filter and index |
| tenants | none but the disk: a name in each run; their number is exact up to {EXACT_MAX} |
| epochs | none but the disk: {COLD_EPOCH_BYTES} bytes each; above {LIVE_EPOCHS_MAX_DEFAULT}, a \
flush moves them out of memory |
| a segment of the journal | {segment_mib} MiB and one commit, which has at most {commit_mib} \
MiB |
| runs | {RUNS_MAX}, then commits wait; one run may have all items |
| open files | {FILES_MAX} |
| disk during a compaction | its inputs once more: up to {MERGED_MAX} runs, at worst the whole \
store |
| disk while a snapshot enters | the items that the store lacks, twice |"
    );
    let module = include_str!("../mod.rs").replace("//! ", "");
    for text in [include_str!("../../../../../docs/guarantees.md"), &module] {
        assert!(text.contains(&table), "it should have:\n{table}");
    }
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

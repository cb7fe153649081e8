//! Replays the committed inputs of the fuzz targets, in the build of the other tests.
//!
//! Invariant: each target runs its own code on every file of its corpus.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    clippy::unwrap_used,
    reason = "these are tests"
)]

use std::fs;
use std::path::{Path, PathBuf};

#[path = "../testing/fuzz/fuzz_targets"]
mod targets {
    pub(crate) mod decode_batch;
    pub(crate) mod decode_closing;
    pub(crate) mod decode_exchange;
    pub(crate) mod decode_small;
    pub(crate) mod decode_snapshot;
    pub(crate) mod decode_store;
    pub(crate) mod parse_body;
    pub(crate) mod parse_edge;
    pub(crate) mod parse_events;
    pub(crate) mod parse_like_serde;
    pub(crate) mod parse_readings;
    pub(crate) mod parse_request;
}

/// A function that panics if an input breaks a promise.
type Target = fn(&[u8]);

const TARGETS: [(&str, Target); 12] = [
    ("decode_batch", targets::decode_batch::run),
    ("decode_closing", targets::decode_closing::run),
    ("decode_exchange", targets::decode_exchange::run),
    ("decode_small", targets::decode_small::run),
    ("decode_snapshot", targets::decode_snapshot::run),
    ("decode_store", targets::decode_store::run),
    ("parse_body", targets::parse_body::run),
    ("parse_edge", targets::parse_edge::run),
    ("parse_events", targets::parse_events::run),
    ("parse_like_serde", targets::parse_like_serde::run),
    ("parse_readings", targets::parse_readings::run),
    ("parse_request", targets::parse_request::run),
];

fn files(dir: &str) -> Vec<PathBuf> {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("testing/fuzz");
    let entries = fs::read_dir(fuzz.join(dir)).expect(dir);
    entries
        .map(|entry| entry.expect("an entry").path())
        .collect()
}

#[test]
fn every_fuzz_target_passes_its_corpus() {
    assert_eq!(files("fuzz_targets").len(), TARGETS.len(), "a new target");
    for (name, run) in TARGETS {
        let inputs = files(&format!("corpus/{name}"));
        assert!(!inputs.is_empty(), "{name} has no corpus");
        for input in inputs {
            eprintln!("{}", input.display());
            run(&fs::read(input).expect("read"));
        }
    }
}

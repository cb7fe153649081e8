//! Decodes arbitrary bytes as a batch from a queue: decoding never panics, and a batch that decodes
//! survives the round trip. Without readings, it has exactly one encoding.
//!
//! Each input is tried unchanged, and with its checksum corrected, because random input almost
//! never has a valid checksum.

#![cfg_attr(not(test), no_main)]

use headcount_log::wire::{decode, encode};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(bytes: &[u8]) {
    check(bytes);
    let checksum = crc32fast::hash(bytes);
    check(&[bytes, &checksum.to_le_bytes()].concat());
}

fn check(bytes: &[u8]) {
    if let Ok(batch) = decode(bytes) {
        let again = encode(&batch);
        if batch.items().readings().is_empty() {
            assert_eq!(again, bytes, "two encodings of one batch");
        }
        assert_eq!(decode(&again).expect("decodes").items(), batch.items());
    }
}

//! Decodes arbitrary bytes as a `closing.json`, as an entry, and as the blocks of entries: decoding
//! never panics, and a decoded value is unchanged after it is encoded and decoded again.

#![cfg_attr(not(test), no_main)]

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(input: &[u8]) {
    headcount_books::fuzz(input);
}

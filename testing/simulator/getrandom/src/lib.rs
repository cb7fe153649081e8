//! A seeded replacement for the `getrandom` crate, used by all code that the simulator runs.
//!
//! Invariant: after [`seed`], a thread always draws the same numbers in the same order.

use std::cell::Cell;

/// This generator never fails, but with `!` its callers would have unreachable code.
pub type Error = std::fmt::Error;

thread_local! {
    static STATE: Cell<u64> = const { Cell::new(0) };
}

/// Reseeds this thread's generator.
pub fn seed(seed: u64) {
    STATE.set(seed);
}

/// The next number (splitmix64, <https://prng.di.unimi.it/splitmix64.c>).
fn next() -> u64 {
    let state = STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// A random number below `end`.
pub fn below(end: u64) -> u64 {
    next() % end.max(1)
}

/// Fills `bytes` with random ones.
///
/// # Errors
/// Never.
pub fn fill(bytes: &mut [u8]) -> Result<(), Error> {
    for chunk in bytes.chunks_mut(size_of::<u64>()) {
        let drawn = next().to_le_bytes();
        chunk.copy_from_slice(&drawn[..chunk.len()]);
    }
    Ok(())
}

/// A random number.
///
/// # Errors
/// Never.
pub fn u64() -> Result<u64, Error> {
    Ok(next())
}

/// A random number.
///
/// # Errors
/// Never.
pub fn u32() -> Result<u32, Error> {
    Ok(next() as u32)
}

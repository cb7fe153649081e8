//! The generation of a counter's store. Both the store and the counter's queue on the broker hold
//! it, which reveals when either is replaced by an older copy.
//!
//! Invariant: a generation is drawn at random and used once.

use std::fmt;

/// Size of a generation, in bytes.
pub const GENERATION_BYTES: usize = 16;

/// A generation: random bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Generation(pub [u8; GENERATION_BYTES]);

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Generation({self})")
    }
}

/// A generation as recorded in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeptGeneration {
    /// The generation.
    pub generation: Generation,
    /// Whether the generation was on the broker when the store recorded it. `false` means that the
    /// store had no generation on this broker, and is about to publish its first.
    pub is_placed: bool,
}

//! Random choices for loads.
//!
//! Invariant: the same seed draws the same numbers.

/// A random number generator (xorshift).
pub struct Dice(u64);

impl Dice {
    /// A generator with a new seed from the operating system.
    #[expect(clippy::new_without_default, reason = "two of them differ")]
    pub fn new() -> Self {
        let mut seed = [0; 8];
        getrandom::fill(&mut seed).expect("randomness");
        Self::seeded(u64::from_le_bytes(seed))
    }

    pub fn seeded(seed: u64) -> Self {
        // Xorshift needs a state other than 0, and seeds that are close together must differ.
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// A number below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }

    /// One of these values.
    pub fn of<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as u64) as usize].clone()
    }
}

//! Hash functions for tables, filters and estimates.
//!
//! Invariant: nothing is decided by a hash alone where a mistake would change a count.

use std::hash::{BuildHasher, RandomState};

/// The seeds of everything that is stored, and therefore constant: those of wyhash
/// (<https://github.com/wangyi-fudan/wyhash>).
pub(crate) const STORED_SEEDS: (u64, u64) = (0xa076_1d64_78bd_642f, 0xe703_7ed1_a0b4_28db);

/// Multiplies to 128 bits and folds the halves together, like wyhash.
#[inline]
pub(crate) fn fold(one: u64, other: u64) -> u64 {
    let product = u128::from(one) * u128::from(other);
    (product as u64) ^ ((product >> 64) as u64)
}

/// Hashes a tenant's name. With [`STORED_SEEDS`], the result is the same in every release.
#[inline]
pub(crate) fn name_hash(name: &str, (first, second): (u64, u64)) -> u64 {
    let add = |hash, wide: u128| fold(wide as u64 ^ second, (wide >> 64) as u64 ^ hash);
    let (whole, rest) = name.as_bytes().as_chunks();
    let mut hash = first ^ name.len() as u64;
    for part in whole {
        hash = add(hash, u128::from_le_bytes(*part));
    }
    if !rest.is_empty() {
        hash = add(hash, padded(rest));
    }
    fold(hash ^ first, second)
}

/// Reads less than 16 bytes as a number, little-endian. It copies nothing: most names are short,
/// and a copy of unknown length takes as long as the hash.
#[inline]
fn padded(bytes: &[u8]) -> u128 {
    // The last bytes overlap the first ones, which the shift removes.
    let excess = |of: usize| 8 * (2 * of - bytes.len()) as u32;
    if let (Some(head), Some(tail)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let head = u64::from_le_bytes(*head);
        let tail = u64::from_le_bytes(*tail);
        return u128::from(head) | u128::from(tail.checked_shr(excess(8)).unwrap_or(0)) << 64;
    }
    if let (Some(head), Some(tail)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let head = u32::from_le_bytes(*head);
        let tail = u32::from_le_bytes(*tail);
        return u128::from(head) | u128::from(tail.checked_shr(excess(4)).unwrap_or(0)) << 32;
    }
    let bytes = bytes.iter().rev();
    bytes.fold(0, |sum, byte| sum << 8 | u128::from(*byte))
}

/// Set once seeds repeat.
#[cfg(feature = "test-util")]
static REPEATING: std::sync::Once = std::sync::Once::new();

#[cfg(feature = "test-util")]
thread_local! {
    /// How many numbers that repeat this thread has drawn.
    static DRAWN: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Lets each thread draw the same seeds in every process, so that work can be counted: in a full
/// hash table, the work varies by a tenth with the seeds. The flush thread makes memtables, too.
#[cfg(feature = "test-util")]
pub fn repeat_seeds() {
    REPEATING.call_once(|| ());
}

/// Returns a random number that differs for every process and every call.
pub(crate) fn random() -> u64 {
    #[cfg(feature = "test-util")]
    if REPEATING.is_completed() {
        let drawn = DRAWN.replace(DRAWN.get() + 1);
        return std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::new().hash_one(drawn);
    }
    // Uses the random state of the standard library, because that cannot fail.
    RandomState::new().hash_one(0_u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_is_padded_with_zeros() {
        let name = b"0123456789abcdef";
        for length in 1..name.len() {
            let mut all = [0; 16];
            all[..length].copy_from_slice(&name[..length]);
            assert_eq!(
                padded(&name[..length]),
                u128::from_le_bytes(all),
                "{length}"
            );
        }
    }

    #[test]
    fn stored_hashes_never_change() {
        for (name, hash) in [
            ("a", 2442438697980503658),
            ("asd", 5575934400109405657),
            ("user1", 18026761446393242278),
            ("user00000001", 6146298749138943345),
            ("sixteen bytes ..", 546489895742150780),
            ("a name of 24 bytes, abcd", 17271117253917131962),
        ] {
            assert_eq!(name_hash(name, STORED_SEEDS), hash, "{name}");
        }
    }
}

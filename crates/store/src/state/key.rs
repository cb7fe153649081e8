//! The key of an item in memory.
//!
//! Invariant: keys are ordered by the number of their tenant, then by their hash.

use std::cmp::Ordering;

use crate::TenantNumber;
use headcount_model::ItemHash;

/// Bytes in a [`Key`].
pub const KEY_BYTES: usize = 16;

/// A key of the seen-set in memory, one per item: the tenant's number (4 bytes, big-endian, so that
/// a tenant's keys are adjacent when sorted) followed by the item's hash (12 bytes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Key(pub [u8; KEY_BYTES]);

impl Ord for Key {
    /// Compares the bytes as one big-endian number, which takes two instructions instead of a call.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        u128::from_be_bytes(self.0).cmp(&u128::from_be_bytes(other.0))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Key {
    /// Makes the key of one item of a tenant.
    #[inline]
    pub fn new(tenant: TenantNumber, hash: &ItemHash) -> Self {
        let mut bytes = [0; KEY_BYTES];
        let (head, tail) = bytes.split_at_mut(4);
        head.copy_from_slice(&tenant.0.to_be_bytes());
        tail.copy_from_slice(&hash.0);
        Self(bytes)
    }

    /// The key of the same item under another number.
    #[inline]
    pub(crate) fn with(&self, tenant: TenantNumber) -> Self {
        let hash = u128::from_be_bytes(self.0) & (u128::MAX >> 32);
        Self((u128::from(tenant.0) << 96 | hash).to_be_bytes())
    }

    /// The tenant's number.
    #[inline]
    pub fn tenant(&self) -> TenantNumber {
        let [a, b, c, d, ..] = self.0;
        TenantNumber(u32::from_be_bytes([a, b, c, d]))
    }

    /// The item's hash.
    #[inline]
    pub fn hash(&self) -> ItemHash {
        let [_, _, _, _, hash @ ..] = self.0;
        ItemHash(hash)
    }
}

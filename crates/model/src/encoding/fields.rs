//! Decodes the little-endian fields of messages, snapshots and tokens.
//!
//! Invariant: no input causes a panic, and nothing is allocated for bytes that have not arrived.
//!
//! The files of a store have a decoder of their own, `bytes.rs` in `headcount-store`: their formats
//! have checksums and variable-length integers, and their errors name a place in a file.

use crate::{GroupName, ITEM_HASH_BYTES, ItemHash, ItemHashes};

/// Why bytes violate their format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

/// The bytes that are not decoded yet.
pub struct FieldReader<'b>(pub &'b [u8]);

impl<'b> FieldReader<'b> {
    /// Takes the next `N` bytes.
    ///
    /// # Errors
    /// If fewer bytes remain.
    pub fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.0.split_first_chunk().ok_or(SHORT)?;
        self.0 = rest;
        Ok(*head)
    }

    /// Takes the next `count` bytes.
    ///
    /// # Errors
    /// If fewer bytes remain.
    pub fn take_slice(&mut self, count: usize) -> Result<&'b [u8], Malformed> {
        let (head, rest) = self.0.split_at_checked(count).ok_or(SHORT)?;
        self.0 = rest;
        Ok(head)
    }

    /// Takes one group of items: the length of its name (u16), the name, the number of hashes (u32,
    /// at least 1), and the hashes. The name is [that of readings](crate::is_reading_name), or else
    /// must be [checked](group_named).
    ///
    /// # Errors
    /// If the input is truncated, the name is not UTF-8, or there are no hashes.
    pub fn take_named(&mut self) -> Result<(&'b str, ItemHashes), Malformed> {
        let name_bytes = usize::from(u16::from_le_bytes(self.take()?));
        let name = std::str::from_utf8(self.take_slice(name_bytes)?)
            .map_err(|_| Malformed("tenant name is not UTF-8"))?;
        let count = u32::from_le_bytes(self.take()?) as usize;
        let hashes = self.take_slice(count.saturating_mul(ITEM_HASH_BYTES))?;
        match hashes.as_chunks() {
            ([], _) => Err(Malformed("tenant without items")),
            ([one], _) => Ok((name, ItemHashes::inline([ItemHash(*one)]))),
            // Collecting into a vector is faster, because its length is known.
            (many, _) => Ok((
                name,
                Vec::from_iter(many.iter().copied().map(ItemHash)).into(),
            )),
        }
    }

    /// Checks that nothing is left.
    ///
    /// # Errors
    /// If there are more bytes.
    pub fn end(&self) -> Result<(), Malformed> {
        match self.0 {
            [] => Ok(()),
            _ => Err(Malformed("trailing bytes")),
        }
    }
}

/// The group of keys with a stored name.
///
/// # Errors
/// If the name is not valid.
pub fn group_named(name: &str) -> Result<GroupName, Malformed> {
    GroupName::new(name).map_err(|_| Malformed("invalid tenant name"))
}

const SHORT: Malformed = Malformed("unexpected end");

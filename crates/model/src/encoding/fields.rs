//! Decodes the little-endian fields of messages, snapshots and tokens.
//!
//! Invariant: no input causes a panic, and nothing is allocated for bytes that have not arrived.
//!
//! The files of a store have a decoder of their own, `bytes.rs` in `headcount-store`: their formats
//! have checksums and variable-length integers, and their errors name a place in a file.

use crate::{GroupName, ITEM_HASH_BYTES};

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

    /// Takes one group of items: the length of the group's name (u16), the name, the number of
    /// hashes (u32, at least 1), and the hashes.
    ///
    /// # Errors
    /// If the input is truncated, the name is not valid, or there are no hashes.
    pub fn take_tenant(&mut self) -> Result<(GroupName, &'b [[u8; ITEM_HASH_BYTES]]), Malformed> {
        let name_bytes = usize::from(u16::from_le_bytes(self.take()?));
        let name = std::str::from_utf8(self.take_slice(name_bytes)?)
            .map_err(|_| Malformed("tenant name is not UTF-8"))?;
        let group = GroupName::new(name).map_err(|_| Malformed("invalid tenant name"))?;
        let count = u32::from_le_bytes(self.take()?) as usize;
        let hashes = self.take_slice(count.saturating_mul(ITEM_HASH_BYTES))?;
        match hashes.as_chunks() {
            ([], _) => Err(Malformed("tenant without items")),
            (hashes, _) => Ok((group, hashes)),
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

const SHORT: Malformed = Malformed("unexpected end");

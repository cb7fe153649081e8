//! An item: the tenant that it counts for, and its id. The pair is the item's identity.
//!
//! Invariant: names and ids have a limited number of characters, no control characters, and are
//! never `.` or `..`. They are compared byte for byte; they are not trimmed, folded or normalised.
//! Only readings store the text of their id; other items store just its [`ItemHash`]. An id has the
//! same hash on every node and in every release, because the hash is part of the formats.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

use thiserror::Error;

use crate::{GroupName, Quarter};

/// The maximum number of characters (Unicode scalar values) in an item's id.
pub const ITEM_ID_CHARS_MAX: usize = 512;

/// The maximum number of characters (Unicode scalar values) in a tenant's name.
pub const TENANT_CHARS_MAX: usize = 256;

/// Size of an [`ItemHash`], in bytes.
pub const ITEM_HASH_BYTES: usize = 12;

/// Why a text is not a valid tenant name or item id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NameError {
    /// The text is empty.
    #[error("must not be empty")]
    Empty,
    /// The text has more characters (Unicode scalar values) than allowed.
    #[error("must have at most {chars_max} characters")]
    TooLong {
        /// The maximum number of characters.
        chars_max: usize,
    },
    /// The text contains a control character (Unicode category Cc).
    #[error("must not contain control characters")]
    Control,
    /// The text is `.` or `..`, which URL libraries remove from paths.
    #[error("must not be \".\" or \"..\"")]
    Dots,
}

/// Checks the rule for tenant names and item ids: 1 to `chars_max` characters, no control
/// characters, not `.` or `..`.
fn check_name(text: &str, chars_max: usize) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    // A character takes one to four bytes, so for most names the length in bytes is sufficient to
    // decide.
    if text.len() > chars_max && text.chars().nth(chars_max).is_some() {
        return Err(NameError::TooLong { chars_max });
    }
    if text == "." || text == ".." {
        return Err(NameError::Dots);
    }
    // Without an early exit, the loop compiles to vector instructions.
    let is_plain = |byte| (0x20..0x7f).contains(&byte);
    let plain_ascii = text.bytes().fold(true, |all, byte| all & is_plain(byte));
    if !plain_ascii && text.chars().any(char::is_control) {
        return Err(NameError::Control);
    }
    Ok(())
}

/// Checks whether `text` is a valid item id.
///
/// # Errors
/// The first rule that `text` breaks.
pub fn check_item_id(text: &str) -> Result<(), NameError> {
    check_name(text, ITEM_ID_CHARS_MAX)
}

/// The first 12 bytes of the BLAKE3 hash of an item's id.
///
/// With 96 bits, the probability that any two ids of a tenant with 10 billion items collide is
/// about 6 in 10 billion (birthday bound, n²/2⁹⁷). To make two ids collide on purpose, a client
/// needs about 2⁴⁸ hash computations: BLAKE3 (<https://github.com/BLAKE3-team/BLAKE3-specs>)
/// permits no faster way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemHash(pub [u8; ITEM_HASH_BYTES]);

impl ItemHash {
    /// Hashes an item's id.
    #[inline]
    pub fn of_id(id: &str) -> Self {
        let digest = blake3::hash(id.as_bytes());
        let mut bytes = [0; ITEM_HASH_BYTES];
        bytes.copy_from_slice(&digest.as_bytes()[..ITEM_HASH_BYTES]);
        Self(bytes)
    }

    /// Appends the bytes of `hashes` to `bytes`. Resizing once is several times faster than
    /// appending each hash separately.
    #[inline]
    pub fn append_all(hashes: &[Self], bytes: &mut Vec<u8>) {
        let begin = bytes.len();
        bytes.resize(begin + hashes.len() * ITEM_HASH_BYTES, 0);
        let places = bytes[begin..].as_chunks_mut().0;
        for (place, hash) in places.iter_mut().zip(hashes) {
            *place = hash.0;
        }
    }
}

impl fmt::Debug for ItemHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A valid tenant name; cheap to clone. It is also the name of the group of the tenant's ids.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TenantName(pub(crate) GroupName);

impl Deref for TenantName {
    type Target = GroupName;

    #[inline]
    fn deref(&self) -> &GroupName {
        &self.0
    }
}

/// A text that is a valid tenant name. It becomes a [`TenantName`] without a second check.
#[derive(Debug, Clone, Copy)]
pub struct CheckedTenant<'t>(pub(crate) &'t str);

impl<'t> CheckedTenant<'t> {
    /// Checks `text`.
    ///
    /// # Errors
    /// The first rule that `text` breaks.
    pub fn new(text: &'t str) -> Result<Self, NameError> {
        check_name(text, TENANT_CHARS_MAX).map(|()| Self(text))
    }

    /// The checked text.
    pub fn as_str(self) -> &'t str {
        self.0
    }
}

impl From<CheckedTenant<'_>> for TenantName {
    fn from(checked: CheckedTenant<'_>) -> Self {
        Self(checked.into())
    }
}

impl TenantName {
    /// Makes a name from `text`.
    ///
    /// # Errors
    /// The first rule that `text` breaks.
    pub fn new(text: &str) -> Result<Self, NameError> {
        CheckedTenant::new(text).map(Self::from)
    }

    /// The valid name that sorts first.
    pub fn least() -> Self {
        CheckedTenant(" ").into()
    }

    /// The group of the tenant's voids.
    pub fn voids(&self) -> GroupName {
        GroupName::of_voids(self.tenant())
    }

    /// The name as the client wrote it.
    #[inline]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// The group of the tenant's sightings in a quarter-hour.
    pub fn sightings(&self, quarter: Quarter) -> GroupName {
        GroupName::of_sightings(CheckedTenant(self.as_str()), quarter)
    }
}

impl Borrow<str> for TenantName {
    #[inline]
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Debug for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for TenantName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_by_characters_not_bytes() {
        assert!(TenantName::new(&"é".repeat(256)).is_ok());
        assert_eq!(
            TenantName::new(&"é".repeat(257)),
            Err(NameError::TooLong { chars_max: 256 })
        );
        assert_eq!(TenantName::new(""), Err(NameError::Empty));
    }

    #[test]
    fn control_characters_and_dots_are_refused() {
        for bad in ["a\u{0}", "\n", "a\u{7f}b", "é\u{85}"] {
            assert_eq!(TenantName::new(bad), Err(NameError::Control), "{bad:?}");
        }
        assert_eq!(TenantName::new("."), Err(NameError::Dots));
        assert_eq!(TenantName::new(".."), Err(NameError::Dots));
        assert!(TenantName::new("...").is_ok());
    }

    #[test]
    fn names_are_compared_byte_for_byte() {
        let composed = TenantName::new("\u{e9}");
        let decomposed = TenantName::new("e\u{301}");
        assert_ne!(composed, decomposed);
        assert_ne!(TenantName::new("a "), TenantName::new("a"));
        assert_ne!(TenantName::new("A"), TenantName::new("a"));
    }

    #[test]
    fn hash_is_the_published_blake3() {
        // The BLAKE3 test vector for the empty input, truncated to 12 bytes.
        assert_eq!(
            format!("{:?}", ItemHash::of_id("")),
            "af1349b9f5f9a1a6a0404dea"
        );
    }
}

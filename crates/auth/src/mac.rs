//! Message authentication codes: keyed BLAKE3 (<https://github.com/BLAKE3-team/BLAKE3-specs>).
//!
//! Invariant: a code for one purpose is never valid for another, and the parts of a message can't
//! be moved into each other.

use std::fmt;

/// Size of a code in bytes.
const MAC_BYTES: usize = blake3::OUT_LEN;

/// Maximum size of a message that is copied before it is hashed: a chunk of BLAKE3.
const SHORT_MESSAGE_BYTES: usize = blake3::CHUNK_LEN;

/// The context of the key derivation. It must never change.
const CONTEXT: &str = "headcount 2026-12-21 cluster secret to MAC key";

/// What a code is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MacPurpose {
    /// An announcement of a node.
    Announcement = 1,
    /// A request to a node.
    Request = 2,
    /// A response to such a request.
    Answer = 3,
    /// The name of a cluster's secret, which does not reveal the secret.
    Name = 4,
}

/// A message authentication code. Comparing two takes the same time wherever they differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mac(blake3::Hash);

impl Mac {
    /// The code with these bytes; none if there are more or fewer than a code has.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: [u8; MAC_BYTES] = bytes.try_into().ok()?;
        Some(Self(bytes.into()))
    }

    /// The bytes of the code.
    pub fn as_bytes(&self) -> &[u8; MAC_BYTES] {
        self.0.as_bytes()
    }
}

/// A key that was derived from a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct MacKey([u8; blake3::KEY_LEN]);

impl MacKey {
    pub(crate) fn of(secret: &str) -> Self {
        Self(blake3::derive_key(CONTEXT, secret.as_bytes()))
    }

    /// The code of a message of several parts.
    ///
    /// It is over the purpose (1 byte) and, for each part, its length (8 bytes, little-endian) and
    /// its bytes.
    pub fn mac(&self, purpose: MacPurpose, parts: &[&[u8]]) -> Mac {
        let length = parts.iter().map(|part| 8 + part.len()).sum::<usize>() + 1;
        // Many short updates take as long as the hashing, so a short message is gathered first.
        if length <= SHORT_MESSAGE_BYTES {
            let mut message = [0; SHORT_MESSAGE_BYTES];
            let mut end = 0;
            write_message(purpose, parts, |bytes| {
                message[end..][..bytes.len()].copy_from_slice(bytes);
                end += bytes.len();
            });
            return Mac(blake3::keyed_hash(&self.0, &message[..end]));
        }
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        write_message(purpose, parts, |bytes| {
            hasher.update(bytes);
        });
        Mac(hasher.finalize())
    }
}

/// Passes the bytes that a code is over to `write`, in their order.
fn write_message(purpose: MacPurpose, parts: &[&[u8]], mut write: impl FnMut(&[u8])) {
    write(&[purpose as u8]);
    for part in parts {
        write(&(part.len() as u64).to_le_bytes());
        write(part);
    }
}

impl fmt::Debug for MacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MacKey(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_for_one_key_one_purpose_and_one_division_of_the_message() {
        let [key, other] = ["0123456789abcdef", "0123456789abcdeg"].map(MacKey::of);
        let code = key.mac(MacPurpose::Request, &[b"ab", b"c"]);
        assert_eq!(code, key.mac(MacPurpose::Request, &[b"ab", b"c"]));
        for different in [
            key.mac(MacPurpose::Answer, &[b"ab", b"c"]),
            key.mac(MacPurpose::Request, &[b"a", b"bc"]),
            key.mac(MacPurpose::Request, &[b"abc"]),
            key.mac(MacPurpose::Request, &[b"ab", b"c", b""]),
            other.mac(MacPurpose::Request, &[b"ab", b"c"]),
        ] {
            assert_ne!(code, different);
        }
        assert_eq!(Mac::from_bytes(code.as_bytes()), Some(code));
        assert_eq!(Mac::from_bytes(&code.as_bytes()[1..]), None);
        assert!(!format!("{key:?}").contains(char::is_numeric));
    }

    /// Nodes of different releases must agree.
    #[test]
    fn a_code_never_changes() {
        let code = MacKey::of("0123456789abcdef").mac(MacPurpose::Name, &[b"headcount"]);
        let text = data_encoding::HEXLOWER.encode(&code.as_bytes()[..8]);
        assert_eq!(text, "9e8091062dda8084");
    }

    #[test]
    fn short_and_long_messages_have_codes_of_one_definition() {
        let key = MacKey::of("0123456789abcdef");
        for length in SHORT_MESSAGE_BYTES - 20..SHORT_MESSAGE_BYTES + 3 {
            let body = vec![7; length];
            let mut hasher = blake3::Hasher::new_keyed(&key.0);
            hasher.update(&[MacPurpose::Answer as u8]);
            hasher.update(&1_u64.to_le_bytes()).update(b"a");
            hasher.update(&(length as u64).to_le_bytes()).update(&body);
            let code = key.mac(MacPurpose::Answer, &[b"a", &body]);
            assert_eq!(code.as_bytes(), hasher.finalize().as_bytes(), "{length}");
        }
    }
}

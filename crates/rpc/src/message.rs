//! The encoding of all bodies between nodes.
//!
//! Invariant: any bytes are either decoded or rejected; nothing panics.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A body of the internal API.
pub trait Message: Serialize + DeserializeOwned {
    /// Encodes the message as JSON, which can represent every message.
    fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Decodes what [`encode`](Self::encode) made.
    ///
    /// # Errors
    /// If the bytes are anything else, contradict themselves, or request more than one request may.
    fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }
}

impl<T: Serialize + DeserializeOwned> Message for T {}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
pub(crate) fn is_zero(number: &u64) -> bool {
    *number == 0
}

//! Serializes responses as JSON.
//!
//! Invariant: here a Tokio worker serializes at most [`SHORT_JSON_BYTES_MAX`] of a response.

use std::io;

use bytes::Bytes;
use serde::Serialize;

use headcount_runtime::workers::{SHORT_JSON_BYTES_MAX, off_workers_if};

/// Serializes a response. Serialization of the API's types never fails, so the empty fallback is
/// never sent.
pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    /// Size of the buffer on the stack that a response is written to first. Most responses fit, and
    /// then need a single allocation of their exact length. Writing to a slice does not check
    /// whether it must grow.
    const SHORT_BYTES: usize = 256;
    let mut text = [0; SHORT_BYTES];
    let mut room = text.as_mut_slice();
    match serde_json::to_writer(&mut room, value) {
        Ok(()) => {
            let written = SHORT_BYTES - room.len();
            Bytes::copy_from_slice(&text[..written])
        }
        Err(_) => to_long_json(value).into(),
    }
}

/// Serializes a value of unknown size. A large value is begun again off the workers.
pub(crate) fn to_long_json(value: &impl Serialize) -> Vec<u8> {
    to_short_json(value)
        .unwrap_or_else(|| off_workers_if(true, || serde_json::to_vec(value).unwrap_or_default()))
}

/// Serializes a value, unless it takes more than [`SHORT_JSON_BYTES_MAX`].
pub(crate) fn to_short_json(value: &impl Serialize) -> Option<Vec<u8>> {
    let mut short = ShortJson(Vec::with_capacity(512));
    serde_json::to_writer(&mut short, value).ok()?;
    Some(short.0)
}

/// The length of a value's JSON, including its escapes. Allocates nothing, and returns `None` as
/// soon as the length exceeds `bytes_max`.
pub(crate) fn json_bytes(value: &impl Serialize, bytes_max: usize) -> Option<usize> {
    let mut left = BytesLeft(bytes_max);
    serde_json::to_writer(&mut left, value).ok()?;
    Some(bytes_max - left.0)
}

/// A writer that only counts bytes down, and fails below zero.
struct BytesLeft(usize);

impl io::Write for BytesLeft {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = (self.0.checked_sub(bytes.len())).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A buffer that refuses more than [`SHORT_JSON_BYTES_MAX`].
struct ShortJson(Vec<u8>);

impl io::Write for ShortJson {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > SHORT_JSON_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

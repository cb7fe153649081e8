//! Serializes responses as JSON.
//!
//! Invariant: here a Tokio worker serializes at most [`SHORT_JSON_BYTES_MAX`] of a response.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use serde::Serialize;

use headcount_model::{MeterPage, TenantCells};
use headcount_runtime::workers::{SHORT_JSON_BYTES_MAX, off_workers_if};

/// Building and writing this many rows or buckets takes a worker about 0.1 ms.
pub(crate) const SHORT_ROWS_MAX: usize = 256;

/// The buckets of a tenant and of its groups, and its distinct values.
pub(crate) fn rows_of_tenant(cells: &TenantCells) -> usize {
    cells.buckets.len() * (1 + cells.groups.len()) + cells.values.members().len()
}

/// Whether a page is too large to be processed on a worker.
pub(crate) fn is_long(page: &MeterPage) -> bool {
    page.tenants.values().map(rows_of_tenant).sum::<usize>() > SHORT_ROWS_MAX
}

/// Whether there are too many names of meters and dimensions to process or free them on a worker.
pub(crate) fn has_many_names(names: &BTreeMap<String, BTreeSet<String>>) -> bool {
    names.len() > SHORT_ROWS_MAX
        || names.values().map(BTreeSet::len).sum::<usize>() > SHORT_ROWS_MAX
}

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
    let mut short = ShortJson(Vec::with_capacity(512));
    match serde_json::to_writer(&mut short, value) {
        Ok(()) => short.0,
        Err(_) => off_workers_if(true, || serde_json::to_vec(value).unwrap_or_default()),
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

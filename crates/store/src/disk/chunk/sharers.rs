//! The tenants of a shared chunk, which has all the records or all the lines that some small
//! tenants have in a run.
//!
//! Invariant: the names ascend, each tenant has at least one row, and each row has one tenant.
//!
//! Layout: the number of tenants (LEB128), their names as [texts](super::texts), and the [numbers]
//! of their rows. The [encoded](super::codec) chunk follows, with one tenant's rows after another.

use std::ops::Range;

use super::codec::{Encoder, rows_in};
use super::numbers::{self, length};
use super::texts::Texts;
use crate::util::bytes::ByteCursor;
use headcount_model::{TENANT_CHARS_MAX, TenantName, put_varint};

/// The row count at which a shared chunk is full. A read of one tenant decodes the whole chunk.
/// Tests reach several chunks.
pub(crate) const SHARED_ROWS_MAX: usize = if cfg!(test) { 12 } else { 96 };

/// Each tenant with the positions of its rows.
pub(crate) type Sharers = Vec<(TenantName, Range<usize>)>;

impl Encoder {
    pub(crate) fn put_sharers(&mut self, sharers: &Sharers, out: &mut Vec<u8>) {
        assert!(
            sharers.is_sorted_by(|one, next| one.0 < next.0 && one.1.end == next.1.start),
            "the tenants of a chunk must ascend, and each row must have one"
        );
        put_varint(out, sharers.len() as u64);
        let names = sharers.iter().map(|(name, _)| name.as_str());
        self.texts.put(out, names);
        self.put_numbers(out, sharers.iter().map(|(_, rows)| rows.len() as u64));
    }
}

/// Splits a shared chunk into its tenants and its encoded rows; `None` if it is malformed.
pub(crate) fn split(bytes: &[u8]) -> Option<(Sharers, &[u8])> {
    let cursor = &mut ByteCursor::new(bytes);
    let count = length(cursor).filter(|count| (1..=bytes.len()).contains(count))?;
    let names = Texts::take(cursor, count, 4 * TENANT_CHARS_MAX)?;
    let mut sharers = Sharers::with_capacity(count);
    let mut end = 0_usize;
    for (name, rows) in names
        .iter()
        .zip(numbers::take_below(cursor, count, usize::MAX)?)
    {
        let ascends = sharers.last().is_none_or(|(last, _)| last.as_str() < name);
        let start = end;
        end = start.checked_add(rows).filter(|_| ascends && rows > 0)?;
        sharers.push((TenantName::new(name).ok()?, start..end));
    }
    let encoded = cursor.take(cursor.remaining())?;
    (rows_in(encoded)? == end).then_some((sharers, encoded))
}

//! The sparse index of the rows of a run: a separator key for each block, and the time range of the
//! run's ledger totals and lines (readings by time).
//!
//! Invariant: the index finds the only block that can contain a row. A separator is the shortest
//! prefix of a block's first key that sorts after the previous row. A tenant's name is kept once.
//!
//! Layout in the file, little-endian, after the [index of the keys](super::index), and only if
//! there are rows: [`MARK`], the first and the last quarter-hour of the totals and lines (u32
//! each), and for each separator the length of its tenant (u16; 0 repeats the previous tenant), the
//! tenant, the length of the rest of the key (u16), and the rest.

use std::ops::{Range, RangeInclusive};

use super::block::common;
use super::section::Section;
use super::section::split;
use crate::util::bytes::ByteCursor;
use headcount_model::Quarter;

/// Marks the start of the row index. No entry of the key index begins with these bytes.
pub(super) const MARK: [u8; 2] = [0xff; 2];

/// See the module documentation.
#[derive(Default)]
pub(crate) struct RowIndex {
    tenants: Vec<Box<[u8]>>,
    tenants_bytes: usize,
    /// Each block's separator: its tenant's index, and the range of its remaining bytes in `rests`.
    begins: Vec<(u32, Range<u32>)>,
    rests: Vec<u8>,
    /// The first and the last quarter-hour that has a total or a line.
    span: Option<(Quarter, Quarter)>,
}

impl RowIndex {
    /// Adds a block that begins with `key`, after the key `before`.
    pub(super) fn push_between(&mut self, before: &[u8], key: &[u8]) {
        let (tenant, rest) = split(&key[..key.len().min(common(before, key) + 1)]);
        self.push(tenant, rest);
    }

    fn push(&mut self, tenant: &[u8], rest: &[u8]) {
        if self.tenants.last().is_none_or(|last| **last != *tenant) {
            self.tenants.push(tenant.into());
            self.tenants_bytes += tenant.len();
        }
        let start = self.rests.len() as u32;
        self.rests.extend_from_slice(rest);
        self.begins.push((
            self.tenants.len() as u32 - 1,
            start..self.rests.len() as u32,
        ));
    }

    pub(super) fn add_total(&mut self, at: Quarter) {
        let (first, last) = self.span.unwrap_or((at, at));
        self.span = Some((first.min(at), last.max(at)));
    }

    /// Whether the run may have a total or a line in `range`. For a recent month, most runs do not.
    pub(crate) fn may_have_totals(&self, range: &Range<Quarter>) -> bool {
        self.span
            .is_some_and(|(first, last)| first < range.end && range.start <= last)
    }

    /// Whole quarter-hours that contain all totals and lines of the run, in Unix milliseconds.
    pub(crate) fn times_ms(&self) -> Range<u64> {
        self.span.map_or(0..0, |(first, last)| {
            first.start_ms()..Quarter::new(last.number() + 1).map_or(u64::MAX, Quarter::start_ms)
        })
    }

    pub(crate) fn blocks(&self) -> u64 {
        self.begins.len() as u64
    }

    fn parts(&self, (tenant, rest): &(u32, Range<u32>)) -> (&[u8], &[u8]) {
        let rest = rest.start as usize..rest.end as usize;
        (&self.tenants[*tenant as usize], &self.rests[rest])
    }

    /// The last block that begins at `key` or before, or else the first.
    pub(crate) fn block_of(&self, key: &[u8]) -> u64 {
        let key = split(key);
        let begun = self
            .begins
            .partition_point(|begin| self.parts(begin) <= key);
        begun.saturating_sub(1) as u64
    }

    /// Whether `key` belongs to a later block than `block`.
    #[inline]
    pub(super) fn is_past(&self, key: &[u8], block: u64) -> bool {
        let next = self.begins.get(block as usize + 1);
        next.is_some_and(|begin| self.parts(begin) <= split(key))
    }

    /// The blocks that may have rows of a section: at least one block in any run with rows.
    pub(crate) fn blocks_of(&self, section: Section) -> RangeInclusive<u64> {
        self.block_of(&[section as u8])..=self.block_of(&[section as u8 + 1])
    }

    /// Memory that the index takes, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let tenants = size_of_val(&self.tenants[..]) + self.tenants_bytes;
        (tenants + size_of_val(&self.begins[..]) + self.rests.len()) as u64
    }

    /// Releases spare capacity.
    pub(super) fn finish(&mut self) {
        self.tenants.shrink_to_fit();
        self.begins.shrink_to_fit();
        self.rests.shrink_to_fit();
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        if self.begins.is_empty() {
            return Vec::new();
        }
        let mut out = MARK.to_vec();
        let (first, last) = self.span.unwrap_or((Quarter::LAST, Quarter::FIRST));
        out.extend(
            [first, last]
                .iter()
                .flat_map(|quarter| quarter.number().to_le_bytes()),
        );
        let mut before = None;
        for begin in &self.begins {
            let (tenant, rest) = self.parts(begin);
            let is_same = before.replace(begin.0) == Some(begin.0);
            for part in [if is_same { &[] } else { tenant }, rest] {
                out.extend_from_slice(&(part.len() as u16).to_le_bytes());
                out.extend_from_slice(part);
            }
        }
        out
    }

    /// Returns `None` if the bytes are invalid.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut index = Self::default();
        if bytes.is_empty() {
            return Some(index);
        }
        let mut cursor = ByteCursor::new(bytes.strip_prefix(&MARK)?);
        let first = Quarter::new(cursor.u32()?)?;
        let last = Quarter::new(cursor.u32()?)?;
        index.span = (first <= last).then_some((first, last));
        let mut before: (&[u8], &[u8]) = (&[], &[]);
        while cursor.remaining() > 0 {
            let mut part = || cursor.u16().and_then(|bytes| cursor.take(bytes.into()));
            let begin = (
                part().map(|bytes| if bytes.is_empty() { before.0 } else { bytes })?,
                part()?,
            );
            (before < begin).then_some(())?;
            index.push(begin.0, begin.1);
            before = begin;
        }
        index.finish();
        Some(index)
    }
}

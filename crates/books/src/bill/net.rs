//! What lines of the books still bill, after their refunds.
//!
//! Invariant: a refund cancels one billed value with the same content, whatever their ids. Memory
//! does not grow with the number of lines.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use headcount_model::Version;
use headcount_runtime::sort::{RecordSorter, SORT_BYTES_MAX};

use crate::format::line::Line;

/// The most times of refunds that are remembered.
const REFUND_TIMES_MAX: usize = 1 << 16;

/// The times of a stretch's refunds. A refund has the time of the line that it cancels, so the
/// lines of all other times are still billed.
#[derive(Default)]
pub(crate) struct RefundTimes(BTreeSet<u64>);

impl RefundTimes {
    pub(crate) fn add(&mut self, time_ms: u64) {
        if self.0.len() < REFUND_TIMES_MAX {
            self.0.insert(time_ms);
        }
    }

    pub(crate) fn may_contain(&self, time_ms: u64) -> bool {
        self.0.len() == REFUND_TIMES_MAX || self.0.contains(&time_ms)
    }
}

/// Whether a line refunds or bills a version. The refunds of a version sort first.
#[derive(Clone, Copy)]
enum Side {
    Refunded = 0,
    Billed = 1,
}

impl Side {
    fn of(line: &Line) -> Self {
        if line.sign > 0 {
            Self::Billed
        } else {
            Self::Refunded
        }
    }

    /// What follows the version in a sort key. The zero byte keeps the keys of a version together,
    /// even if a longer version begins with the same text.
    fn suffix(self) -> [u8; 2] {
        [0, self as u8]
    }

    /// Splits a sort key into its version and its side.
    fn split(key: &[u8]) -> Option<(&[u8], Self)> {
        let mut sides = [Self::Billed, Self::Refunded].into_iter();
        sides.find_map(|side| Some((key.strip_suffix(&side.suffix())?, side)))
    }
}

/// Cancels refunds against billed lines, by sorting each meter's version with its [`Side`]. Refunds
/// can cover some meters of an entry, and so the meters are matched separately.
pub(crate) struct Net<'a>(RecordSorter<'a>);

impl<'a> Net<'a> {
    pub(crate) fn new(scratch: &'a Path) -> Self {
        Self(RecordSorter::new(scratch, SORT_BYTES_MAX))
    }

    pub(crate) fn add(&mut self, line: &Line) -> io::Result<()> {
        let version = &line.version;
        let suffix = Side::of(line).suffix();
        let meters = version.meters();
        meters
            .filter_map(|meter| version.only_in(|other| other == meter))
            .try_for_each(|one| self.0.push(&[one.as_str().as_bytes(), &suffix]))
    }

    /// Calls `each` with every value that is still billed, as a version of one meter.
    pub(crate) fn finish(self, mut each: impl FnMut(&Version)) -> io::Result<()> {
        // A version's refunds come before its billed lines, which are at least as many.
        let mut refunds = 0_u64;
        for key in self.0.finish()? {
            let key = key?;
            let (version, side) = Side::split(&key).ok_or(io::ErrorKind::InvalidData)?;
            match side {
                Side::Refunded => refunds += 1,
                Side::Billed if refunds > 0 => refunds -= 1,
                Side::Billed => {
                    let version = str::from_utf8(version).map_err(io::Error::other)?;
                    each(&Version::trusted(version));
                }
            }
        }
        Ok(())
    }
}

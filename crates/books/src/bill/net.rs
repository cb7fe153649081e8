//! What lines of the books still bill, after their refunds.
//!
//! Invariant: a refund cancels one billed value with the same content, whatever their ids. Memory
//! does not grow with the number of lines.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use headcount_model::Version;

use crate::format::line::Line;
use crate::sort::{SORT_BYTES_MAX, Sorter};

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

/// Sorts each meter's version, followed by a zero byte and by 0 if it is refunded or 1 if billed.
/// Refunds can cover some meters of an entry, and so the meters are matched separately.
pub(crate) struct Net<'a>(Sorter<'a>);

impl<'a> Net<'a> {
    pub(crate) fn new(scratch: &'a Path) -> Self {
        Self(Sorter::new(scratch, SORT_BYTES_MAX))
    }

    pub(crate) fn add(&mut self, Line { version, sign, .. }: &Line) -> io::Result<()> {
        let meters = version.meters();
        meters
            .filter_map(|meter| version.only_in(|other| other == meter))
            .try_for_each(|one| {
                self.0
                    .push(&[one.as_str().as_bytes(), &[0, (*sign > 0).into()]])
            })
    }

    /// Calls `each` with every value that is still billed, as a version of one meter.
    pub(crate) fn finish(self, mut each: impl FnMut(&Version)) -> io::Result<()> {
        // A version's refunds come before its billed lines, which are at least as many.
        let mut refunds = 0_u64;
        for sorted in self.0.finish()? {
            match &sorted?[..] {
                [version @ .., 0, 1] if refunds == 0 => {
                    each(&Version::trusted(
                        str::from_utf8(version).map_err(io::Error::other)?,
                    ));
                }
                [.., 1] => refunds = refunds.saturating_sub(1),
                _ => refunds += 1,
            }
        }
        Ok(())
    }
}

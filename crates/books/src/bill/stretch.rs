//! Divides a tenant's period into stretches, so that a change costs one stretch and not the period.
//!
//! Invariant: the stretches cover the period, and meet at full hours of UTC. The closing that first
//! bills the period chooses them, and later closings keep them. Their number follows the entries,
//! so a small tenant has one.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::format::index::{Digests, StretchRecord};

/// After this many entries, the next entry in a later hour ends the stretch, at the start of that
/// entry's hour. Smaller stretches would cost more in requests than they save in entries.
const ENTRIES_MIN: usize = 3_000;
/// The service answers fastest for whole hours, which it has summed up already.
const HOUR_MS: u64 = 3_600_000;

/// The start of the hour.
pub(crate) fn hour_of(time_ms: u64) -> u64 {
    time_ms - time_ms % HOUR_MS
}

/// A block of entries in the books.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Block {
    pub closing: usize,
    /// The byte range in the closing's entries file.
    pub bytes: Range<u64>,
}

/// What the books have of a stretch.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Stretch {
    pub times_ms: Range<u64>,
    pub digests: Digests,
    /// Oldest first.
    pub blocks: Vec<Block>,
}

impl Stretch {
    /// The stretches of a period with these `records`, in the order of time. One record of the
    /// whole period, as older releases write them, makes the period one stretch.
    pub(crate) fn all(period_ms: &Range<u64>, records: &[StretchRecord]) -> Vec<Self> {
        let is_within = |start| period_ms.contains(&start);
        let is_divided = records
            .iter()
            .all(|record| record.stretch.is_some_and(is_within));
        let mut by_start = BTreeMap::from([(period_ms.start, Self::default())]);
        for record in records {
            let start = record.stretch.filter(|_| is_divided);
            let stretch = by_start
                .entry(start.unwrap_or(period_ms.start))
                .or_default();
            stretch.digests.add_all(&record.digests);
            if !record.block.is_empty() {
                let closing = record.closing;
                let bytes = record.block.clone();
                stretch.blocks.push(Block { closing, bytes });
            }
        }
        let mut end = period_ms.end;
        for (&start, stretch) in by_start.iter_mut().rev() {
            stretch.times_ms = start..std::mem::replace(&mut end, start);
        }
        by_start.into_values().collect()
    }

    /// Splits the blocks into those before, of and after the closing that wrote the most. That is
    /// the first closing, unless the stretch was backfilled.
    pub(crate) fn around_largest_closing(&self) -> [&[Block]; 3] {
        let bytes = |blocks: &&[Block]| -> u64 {
            blocks
                .iter()
                .map(|block| block.bytes.end - block.bytes.start)
                .sum()
        };
        let closings = self
            .blocks
            .chunk_by(|one, next| one.closing == next.closing);
        let largest = closings.max_by_key(bytes).unwrap_or_default();
        let before = self
            .blocks
            .partition_point(|block| block.closing < largest[0].closing);
        let after = before + largest.len();
        [&self.blocks[..before], largest, &self.blocks[after..]]
    }

    /// The blocks that may have refunds: all but those of the first closing.
    pub(crate) fn later_blocks(&self) -> &[Block] {
        let is_first = |block: &Block| block.closing == self.blocks[0].closing;
        &self.blocks[self.blocks.partition_point(is_first)..]
    }
}

/// Assigns the lines that a closing writes to stretches.
pub(crate) struct Divider {
    /// The starts of the stretches, ascending.
    starts: Vec<u64>,
    end_ms: u64,
    /// Whether the period is billed for the first time, so that stretches may be added.
    is_new: bool,
    /// The number of entries since the last stretch began, and their latest hour.
    entries: usize,
    latest_hour: u64,
}

impl Divider {
    pub(crate) fn new(period_ms: &Range<u64>, records: &[StretchRecord]) -> Self {
        let stretches = Stretch::all(period_ms, records);
        Self {
            starts: stretches
                .iter()
                .map(|stretch| stretch.times_ms.start)
                .collect(),
            end_ms: period_ms.end,
            is_new: records.is_empty(),
            entries: 0,
            latest_hour: period_ms.start,
        }
    }

    /// Returns the start of the stretch that gets the next line, which has this time.
    pub(crate) fn assign(&mut self, time_ms: u64) -> u64 {
        let hour = hour_of(time_ms);
        if self.is_new && self.entries >= ENTRIES_MIN && hour > self.latest_hour {
            self.starts.push(hour);
            self.entries = 0;
        }
        self.entries += 1;
        self.latest_hour = self.latest_hour.max(hour);
        let later = self.starts.partition_point(|start| *start <= time_ms);
        self.starts[later.saturating_sub(1)]
    }

    pub(crate) fn is_divided(&self) -> bool {
        self.starts.len() > 1
    }

    /// The times of the stretches that begin within `times_ms`.
    pub(crate) fn within(&self, times_ms: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let first = self.starts.partition_point(|start| *start < times_ms.start);
        let starts = self.starts[first..].iter().copied();
        let ends = starts.clone().skip(1).chain([self.end_ms]);
        let all = starts.zip(ends).map(|(start, end)| start..end);
        all.take_while(|stretch| stretch.start < times_ms.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Neither end is a full hour.
    const PERIOD: Range<u64> = HOUR_MS / 2..100 * HOUR_MS + 1;

    fn record(closing: usize, hour: Option<u64>) -> StretchRecord {
        StretchRecord {
            closing,
            stretch: hour.map(|hour| PERIOD.start.max(hour * HOUR_MS)),
            block: 0..1,
            ..StretchRecord::default()
        }
    }

    /// The hours in which stretches begin, after `count` entries in each of `hours`.
    fn divided(records: &[StretchRecord], hours: &[u64], count: usize) -> Vec<u64> {
        let mut divider = Divider::new(&PERIOD, records);
        for hour in hours.iter().flat_map(|hour| vec![hour; count]) {
            divider.assign((hour + 1) * HOUR_MS - 1);
        }
        let stretches = divider.within(&PERIOD);
        stretches.map(|times| times.start / HOUR_MS).collect()
    }

    #[test]
    fn the_number_of_stretches_follows_the_entries_and_not_the_hours() {
        assert_eq!(divided(&[], &Vec::from_iter(0..100), 30), [0]);
        assert_eq!(divided(&[], &[0, 1, 2, 5, 7], ENTRIES_MIN / 2), [0, 2, 7]);
        assert_eq!(divided(&[], &[0, 0, 0, 9, 4], ENTRIES_MIN), [0, 9]);
    }

    #[test]
    fn a_later_closing_keeps_the_stretches() {
        let records = [record(0, Some(0)), record(0, Some(9))];
        assert_eq!(divided(&records, &[1, 2, 20, 30], ENTRIES_MIN), [0, 9]);
    }

    #[test]
    fn an_adjustment_by_an_older_release_joins_the_stretches() {
        let shape = |records: &[StretchRecord]| {
            let all = Stretch::all(&PERIOD, records).into_iter();
            Vec::from_iter(all.map(|stretch| (stretch.times_ms, stretch.blocks.len())))
        };
        let mut records = vec![record(0, Some(0)), record(0, Some(9)), record(1, Some(9))];
        let cut = 9 * HOUR_MS;
        assert_eq!(
            shape(&records),
            [(PERIOD.start..cut, 1), (cut..PERIOD.end, 2)]
        );
        records.push(record(2, None));
        assert_eq!(shape(&records), [(PERIOD, 4)]);
    }
}

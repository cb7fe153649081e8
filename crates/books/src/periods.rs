//! The periods of a folder, numbered from 0. The last one is being closed.
//!
//! Invariant: a meter that one period bills is billed by all later periods, and final periods come
//! first. So the open periods of a meter are one range.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, Range};

use crate::manifest::{Manifest, Period, instant};

pub(crate) struct Periods {
    all: Vec<Period>,
    /// For each meter, the first period that bills it with any measure.
    starts: BTreeMap<String, usize>,
    /// The periods that were not final before this closing.
    pub open: Range<usize>,
}

impl Index<usize> for Periods {
    type Output = Period;

    fn index(&self, number: usize) -> &Period {
        &self.all[number]
    }
}

impl Periods {
    pub(crate) fn new(closed: &[&Manifest], new: &Period) -> Self {
        let all = Vec::from_iter(
            closed
                .iter()
                .map(|closing| &closing.period)
                .chain([new])
                .cloned(),
        );
        let mut starts = BTreeMap::new();
        for (number, period) in all.iter().enumerate().rev() {
            starts.extend(
                period
                    .charges()
                    .map(|charge| (charge.meter.to_owned(), number)),
            );
        }
        let is_final =
            |period: &Period| closed.last().is_some_and(|last| last.is_final(&period.to));
        Self {
            open: all[..closed.len()].partition_point(is_final)..all.len(),
            all,
            starts,
        }
    }

    /// The number of the period that is being closed.
    pub(crate) fn newest(&self) -> usize {
        self.all.len() - 1
    }

    pub(crate) fn open(&self) -> &[Period] {
        &self.all[self.open.clone()]
    }

    /// Each meter that is billed within `periods`, with the subrange in which it is billed.
    pub(crate) fn meters_in(
        &self,
        periods: Range<usize>,
    ) -> impl Iterator<Item = (&str, Range<usize>)> {
        let each = self.starts.iter();
        each.map(move |(meter, start)| (&**meter, periods.start.max(*start)..periods.end))
            .filter(|(_, billed)| !billed.is_empty())
    }

    /// The start and end of a range of periods.
    pub(crate) fn span(&self, periods: &Range<usize>) -> [&str; 2] {
        [&self.all[periods.start].from, &self.all[periods.end - 1].to]
    }

    /// The times of a period, in Unix milliseconds.
    pub(crate) fn times_ms(&self, number: usize) -> Range<u64> {
        let in_ms = |boundary| instant(boundary).as_millisecond().max(0).cast_unsigned();
        in_ms(&self.all[number].from)..in_ms(&self.all[number].to)
    }

    /// Joins adjacent periods with the same meters, which one list can cover.
    pub(crate) fn joined(&self, numbers: &BTreeSet<usize>) -> Vec<Range<usize>> {
        let numbers = Vec::from_iter(numbers.iter().copied());
        let ranges = numbers.chunk_by(|one, next| {
            one + 1 == *next && self.all[*one].meters == self.all[*next].meters
        });
        ranges
            .map(|range| range[0]..range[0] + range.len())
            .collect()
    }
}

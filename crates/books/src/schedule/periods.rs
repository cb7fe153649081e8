//! The periods of a folder, numbered from 0. The last one is being closed.
//!
//! Invariant: final periods come first. A meter's digest covers only the periods that bill the
//! meter, and skips the gaps in which the meter was stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, Range};

use headcount_model::Digest;

use crate::format::manifest::{ClosingManifest, Period, instant};

/// One of the reads that add up to a meter's digest.
pub(crate) struct Term {
    pub periods: Range<usize>,
    is_gap: bool,
}

impl Term {
    /// What the service's digest of these periods adds to the sum.
    pub(crate) fn signed(&self, digest: Digest) -> Digest {
        if self.is_gap { -digest } else { digest }
    }
}

pub(crate) struct Periods {
    all: Vec<Period>,
    /// For each meter, the ranges of periods that bill it with any measure, in order.
    billed: BTreeMap<String, Vec<Range<usize>>>,
    /// The periods that were not final before this closing, and have not expired.
    pub open: Range<usize>,
    /// The number of periods that begin before the service's horizon.
    pub expired: usize,
}

impl Index<usize> for Periods {
    type Output = Period;

    fn index(&self, number: usize) -> &Period {
        &self.all[number]
    }
}

impl Periods {
    pub(crate) fn new(closed: &[&ClosingManifest], new: &Period) -> Self {
        let all = Vec::from_iter(
            closed
                .iter()
                .map(|closing| &closing.period)
                .chain([new])
                .cloned(),
        );
        let mut billed = BTreeMap::<_, Vec<Range<usize>>>::new();
        for (number, period) in all.iter().enumerate() {
            for meter in period.meter_names() {
                let ranges = billed.entry(meter.to_owned()).or_default();
                match ranges.last_mut() {
                    Some(last) if last.end == number => last.end += 1,
                    _ => ranges.push(number..number + 1),
                }
            }
        }
        let is_final =
            |period: &Period| closed.last().is_some_and(|last| last.is_final(&period.to));
        Self {
            open: all[..closed.len()].partition_point(is_final)..all.len(),
            expired: 0,
            all,
            billed,
        }
    }

    /// The number of the period that is being closed.
    pub(crate) fn newest(&self) -> usize {
        self.all.len() - 1
    }

    /// Whether no period before the newest bills the meter.
    pub(crate) fn is_new(&self, meter: &str) -> bool {
        let first = self.billed.get(meter).and_then(|ranges| ranges.first());
        first.is_none_or(|range| range.start == self.newest())
    }

    pub(crate) fn open(&self) -> &[Period] {
        &self.all[self.open.clone()]
    }

    /// The meters that any period bills.
    pub(crate) fn meters(&self) -> impl Iterator<Item = &str> {
        self.billed.keys().map(String::as_str)
    }

    /// The reads for a meter's digest within `periods`: one from its first to its last billed
    /// period, minus one for each gap. There are none if no period bills the meter.
    ///
    /// Adding up the billed ranges instead would count a reading twice if it crossed a gap between
    /// two reads. Here a race yields a digest that matches no books, so the tenant is read again.
    pub(crate) fn terms(&self, meter: &str, periods: &Range<usize>) -> Vec<Term> {
        let billed: Vec<_> = (self.billed.get(meter).into_iter().flatten())
            .map(|range| range.start.max(periods.start)..range.end.min(periods.end))
            .filter(|range| !range.is_empty())
            .collect();
        let whole = billed.first().zip(billed.last()).map(|(first, last)| Term {
            periods: first.start..last.end,
            is_gap: false,
        });
        let gaps = billed.windows(2).map(|pair| Term {
            periods: pair[0].end..pair[1].start,
            is_gap: true,
        });
        whole.into_iter().chain(gaps).collect()
    }

    /// Each meter that is billed within `periods`, with the range from its first to its last billed
    /// period there.
    pub(crate) fn meters_in(
        &self,
        periods: Range<usize>,
    ) -> impl Iterator<Item = (&str, Range<usize>)> {
        self.meters().filter_map(move |meter| {
            let whole = self.terms(meter, &periods).into_iter().next()?;
            Some((meter, whole.periods))
        })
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

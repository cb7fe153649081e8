//! Turns the sightings (event keys) of one hash slice into counts in the requested shape: plain
//! buckets, rolling windows or cohorts.
//!
//! Invariant: an id counts once in a bucket, however often it is seen there, unless it is void.
//!
//! Buckets are numbered from 1. A sighting's contribution depends only on its bucket and on its
//! id's first and last bucket so far, so all shapes take the same single pass.

use headcount_model::{Period, Usage, UsageKind};

/// What was known of an id before a sighting.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Before {
    /// The id's first bucket; for a new id, the sighting's bucket.
    pub(super) first: u16,
    /// Its last bucket; 0 if it was unknown.
    pub(super) last: u16,
}

/// The last bucket of an id that never counts: no sighting comes after it.
pub(super) const NEVER: u16 = u16::MAX;

/// See the module documentation.
pub(super) struct Tally {
    shape: UsageKind,
    buckets: usize,
    total: u64,
    sightings: u64,
    /// For windows, a difference array indexed by a window's last bucket: its id count minus the
    /// previous window's, wrapping. For cohorts, a matrix indexed by the sighting's bucket, then by
    /// the id's first bucket.
    cells: Vec<u64>,
}

impl Tally {
    pub(super) fn new(period: &Period, shape: UsageKind) -> Self {
        let buckets = period.buckets();
        let cells = match shape {
            UsageKind::Cohorts => (buckets + 1) * (buckets + 1),
            UsageKind::Plain | UsageKind::Rolling(_) => buckets + shape.window() + 1,
        };
        Self {
            shape,
            buckets,
            total: 0,
            sightings: 0,
            cells: vec![0; cells],
        }
    }

    /// Adds to the number of sightings read.
    pub(super) fn read(&mut self, sightings: usize) {
        self.sightings += sightings as u64;
    }

    /// Counts sightings in the bucket `now`. The loops are branchless, to avoid mispredictions.
    #[inline]
    pub(super) fn add(&mut self, now: u16, sightings: &[Before]) {
        let last_before = |end: u16| {
            sightings
                .iter()
                .filter(|sighting| sighting.last < end)
                .count() as u64
        };
        let at = usize::from(now);
        let window = self.shape.window();
        if at >= window {
            self.total += last_before(window as u16);
        }
        if self.shape == UsageKind::Cohorts {
            let cohorts = &mut self.cells[at * (self.buckets + 1)..];
            for sighting in sightings {
                cohorts[usize::from(sighting.first.min(now))] += u64::from(sighting.last < now);
            }
            return;
        }
        // Add the id to the windows that contain this bucket but not the id's previous bucket.
        let seen = last_before(now);
        let mut add = |at: usize, ids| self.cells[at] = self.cells[at].wrapping_add(ids);
        add(at + window, seen.wrapping_neg());
        if self.shape == UsageKind::Plain {
            return add(at, seen);
        }
        for sighting in sightings {
            let first = usize::from(sighting.last.min(now)) + window;
            add(first.max(at), u64::from(sighting.last < now));
        }
    }

    pub(super) fn finish(self) -> Usage {
        let cells = &self.cells;
        let last = self.buckets;
        let buckets = if self.shape == UsageKind::Cohorts {
            let cohort = |first| (first..=last).map(move |now| cells[now * (last + 1) + first]);
            (1..=last).flat_map(cohort).collect()
        } else {
            let sums = cells[..=last].iter().scan(0_u64, |sum, ids| {
                *sum = sum.wrapping_add(*ids);
                Some(*sum)
            });
            sums.skip(self.shape.window()).collect()
        };
        Usage {
            total: self.total,
            buckets,
            sightings: self.sightings,
        }
    }
}

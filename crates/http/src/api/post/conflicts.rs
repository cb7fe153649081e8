//! Finds the readings of a post that do not count as their sender meant, by their indexes.
//!
//! Invariant: a correction is no conflict if the sender has replaced it later in the same post. So
//! a retry of a whole post reports no correction that the first attempt did not report.

use std::collections::HashMap;

use serde::Serialize;
use utoipa::ToSchema;

use headcount_model::{Conflict, MissedReading, ReadingBatch};
use headcount_parse::{PostedReading, Rival};
use headcount_runtime::workers::off_workers_if;

/// The most conflicts that a response lists.
const LISTED_MAX: usize = 1_000;

/// The most readings that a worker looks up, in about 0.1 ms.
const SHORT_READINGS_MAX: usize = 1_024;

/// A reading that is stored, but does not count as it was meant.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
pub(super) struct ReadingConflict {
    /// The index of the reading in the array or, in NDJSON, of its line. It starts at 0.
    index: usize,
    /// `conflicting`: the id has other values or dimensions under the same revision, and only one
    /// of the versions counts. `outranked`: the reading is a correction, but its id has a greater
    /// revision. `voided`: it is a correction, but its id is voided.
    #[schema(value_type = String)]
    code: Conflict,
}

/// The readings of a post, each with its place in the body. A post of voids has no places.
#[derive(Clone, Copy)]
pub(super) struct Posted<'p> {
    pub(super) readings: &'p ReadingBatch,
    pub(super) places: &'p [PostedReading],
}

impl<'p> Posted<'p> {
    /// Whether a correction has lost to a reading before it in its own post.
    fn is_outranked(self, at: usize) -> bool {
        let version = || self.readings.chunk().row(at).version();
        self.places[at].rival == Some(Rival::Earlier) && version().parts().is_correction()
    }

    /// The tenant of each correction that [is outranked](Self::is_outranked) in its post.
    pub(super) fn outranked_tenants(self) -> impl Iterator<Item = &'p str> {
        let lost = (0..self.places.len()).filter(move |at| self.is_outranked(*at));
        lost.map(move |at| self.readings.get(at).0.as_str())
    }

    /// The first conflicts among the readings, of which the store has reported `misses`.
    pub(super) fn conflicts(self, misses: &[MissedReading]) -> Vec<ReadingConflict> {
        let is_long = !misses.is_empty() && self.places.len() > SHORT_READINGS_MAX;
        off_workers_if(is_long, || {
            let stored = misses.iter().filter_map(|missed| {
                let identity = (missed.tenant.as_str(), missed.hash, missed.version.clone());
                Some((identity, missed.conflict()?))
            });
            let stored = HashMap::<_, _>::from_iter(stored);
            let conflict = |(at, place): (usize, &PostedReading)| {
                let identity = (!stored.is_empty()).then(|| {
                    let (tenant, row) = self.readings.get(at);
                    (tenant.as_str(), row.hash, row.version())
                });
                let code = match identity.and_then(|identity| stored.get(&identity)) {
                    _ if self.is_outranked(at) => Conflict::Outranked,
                    Some(Conflict::Outranked) if place.rival == Some(Rival::Later) => return None,
                    code => *code?,
                };
                let index = place.index;
                Some(ReadingConflict { index, code })
            };
            let all = self.places.iter().enumerate().filter_map(conflict);
            all.take(LISTED_MAX).collect()
        })
    }
}

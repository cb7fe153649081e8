//! Finds the readings of a post that do not count as their sender meant, by their indexes.
//!
//! Invariant: a correction is no conflict if the sender has replaced it later in the same post. So
//! a retry of a whole post reports no correction that the first attempt did not report.

use std::collections::HashMap;

use serde::Serialize;
use utoipa::ToSchema;

use headcount_model::{Conflict, GroupName, ItemHash, MissedReading, VersionParts};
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

/// Whether a correction has lost to a reading before it in its own post.
pub(super) fn is_outranked_in_post(reading: &PostedReading) -> bool {
    let is_correction = || {
        reading
            .group
            .parts()
            .is_some_and(VersionParts::is_correction)
    };
    reading.rival == Some(Rival::Earlier) && is_correction()
}

/// Identifies a reading, whether its group has kept the text of the id or not.
fn identity(group: &GroupName, hash: ItemHash) -> (&str, Option<&str>, ItemHash) {
    let version = group.reading_texts().map(|(version, _)| version);
    (group.tenant().as_str(), version, hash)
}

/// The first conflicts among `readings`, of which the store has reported `misses`.
pub(super) fn conflicts(
    readings: &[PostedReading],
    misses: &[MissedReading],
) -> Vec<ReadingConflict> {
    off_workers_if(
        !misses.is_empty() && readings.len() > SHORT_READINGS_MAX,
        || {
            let stored = misses.iter().filter_map(|missed| {
                Some((identity(&missed.group, missed.hash), missed.conflict()?))
            });
            let stored = HashMap::<_, _>::from_iter(stored);
            let conflict = |reading: &PostedReading| {
                let found = (!stored.is_empty()).then(|| identity(&reading.group, reading.hash));
                let code = match found.and_then(|identity| stored.get(&identity)) {
                    _ if is_outranked_in_post(reading) => Conflict::Outranked,
                    Some(Conflict::Outranked) if reading.rival == Some(Rival::Later) => {
                        return None;
                    }
                    code => *code?,
                };
                let index = reading.index;
                Some(ReadingConflict { index, code })
            };
            let all = readings.iter().filter_map(conflict);
            all.take(LISTED_MAX).collect()
        },
    )
}
